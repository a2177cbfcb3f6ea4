//! What will happen at a protected server, as its files and its pins say. It is not started.

use super::{
    named::NOT_PROTECTED,
    registry::Applicable,
    rules::{BaselineFile, CompiledRules},
    server::{ProtectedServer, Scope, StartedSetup},
    targets::PresentTarget,
    wraps::{answers::WrapAnswers, block_on},
};
use anyhow::{Context as _, anyhow, ensure};
use daemon_base::clock;
use daemon_core::{servers::catalog::pinned_tools, state::pins::PinStore};
use proto::{
    admin::{pins::Settlement, servers::Tool},
    policy::{
        Policy, Posture, Risk,
        ir::Guards,
        outlook::{ExceptionState, ListedException, Outcome, ServerOutlook, ToolOutlook},
        report::guard_sentences,
    },
    tool_risk::{Guess, ToolDefinition},
};
use std::collections::BTreeSet;

impl ProtectedServer {
    pub fn pins(&self) -> anyhow::Result<PinStore> {
        let command = self
            .command
            .as_deref()
            .or(self.is_hooked().then_some(super::hook::PINS));
        let command = command.context("it has not run under protection yet: start its client")?;
        Ok(PinStore::by_fingerprint(&self.state(), command, &self.name))
    }

    /// The tools that its client has last listed.
    pub fn tools(&self) -> anyhow::Result<Vec<Tool>> {
        tools_in(&self.pins()?)
    }

    /// Settles the doubt about a definition, for each entry with the command that was last started.
    pub(super) fn settle(&self, tool: &str, digest: &str) -> anyhow::Result<()> {
        let answer = Settlement::new(tool, digest, clock::now().unix_ms);
        WrapAnswers::open(&self.state(), self.pins()?)?.settle(answer.map_err(|why| anyhow!(why))?)
    }

    /// What will happen at the target with this key, or else at the first.
    pub(super) fn outlook(
        &self,
        targets: &[PresentTarget],
        key: Option<&str>,
        tools: &[Tool],
    ) -> anyhow::Result<ServerOutlook> {
        let is_chosen = |own: &&PresentTarget| key.is_none_or(|key| own.listed.key == key);
        let Some(chosen) = targets.iter().find(is_chosen) else {
            ensure!(
                key.is_none(),
                "this entry is no longer there: open the server again"
            );
            ensure!(
                self.scope == Scope::Unknown,
                "`{}` {NOT_PROTECTED}",
                self.name
            );
            return self.outlook_under(self.restrictions()?, tools);
        };
        Ok(ServerOutlook {
            target: Some(chosen.listed.clone()),
            targets: targets.iter().map(|own| own.listed.clone()).collect(),
            exception_clients: chosen.clients_among(targets),
            reach_under_hook: chosen.reach_under_hook(),
            ..self.outlook_under(chosen.rules.clone(), tools)?
        })
    }

    pub(super) fn outlook_under(
        &self,
        mut rules: Applicable,
        tools: &[Tool],
    ) -> anyhow::Result<ServerOutlook> {
        let texts = rules.texts()?;
        let compiled = rules.compiled(&texts)?;
        let of_tool = |tool: &Tool| {
            rules.outlook_of(
                &compiled.policy,
                &tool.clone().into(),
                &Guess::of_shown(tool),
            )
        };
        Ok(ServerOutlook {
            posture: compiled.baseline.posture,
            masks: !compiled.baseline.guards.masks.is_empty(),
            masks_in_force: masks_in_force(&compiled),
            files: rules.policy_paths(),
            target: None,
            targets: Vec::new(),
            exception_clients: Vec::new(),
            reach_under_hook: None,
            tools: rules.as_judged(tools).iter().map(of_tool).collect(),
            exceptions: self.exceptions()?,
        })
    }

    /// Its exceptions for all clones, also those that have lapsed.
    pub fn exceptions(&self) -> anyhow::Result<Vec<ListedException>> {
        let stored = self.stored_exceptions()?;
        if stored.is_empty() {
            return Ok(Vec::new());
        }
        let baseline = BaselineFile::new()?;
        let is_read_only = baseline.parse(&baseline.text()?)?.posture == Posture::ReadOnly;
        let targets = self.targets()?;
        // A copy of an entry that has never started would match the exceptions of all values.
        let setups = targets.iter().filter_map(|own| own.rules.setup.as_ref());
        let started = BTreeSet::from_iter(setups.map(|own| Some(own.target.entry.clone())));
        let is_telling = |own: &&PresentTarget| {
            own.rules.setup.is_some() || !started.contains(&own.rules.entry_hash)
        };
        let listed = stored.iter().map(|own| {
            let mut listed = own.listed(ExceptionState::Lapsed);
            let holding = targets
                .iter()
                .filter(is_telling)
                .filter(|target| own.holds_for(self, &target.rules));
            // It may have lapsed where it was given, and still hold in a worktree.
            let closest = holding.min_by_key(|target| {
                (
                    target.listed.project != listed.project,
                    Some(&target.listed.client) != listed.client.as_ref(),
                )
            });
            if let Some(target) = closest {
                listed.client = Some(target.listed.client.clone());
                listed.clients = target.clients_among(&targets);
                if self.scope != Scope::User {
                    listed.project.clone_from(&target.listed.project);
                }
                listed.state = if is_read_only && listed.what.tool().is_some() {
                    ExceptionState::Suspended
                } else {
                    ExceptionState::InForce
                };
            }
            listed
        });
        Ok(listed.collect())
    }
}

pub(super) fn tools_in(pins: &PinStore) -> anyhow::Result<Vec<Tool>> {
    let (document, _) = block_on(pins.read(""))?.map_err(|why| anyhow!(why))?;
    ensure!(
        document.has_pins(),
        "its client has not asked for its tools yet"
    );
    Ok(pinned_tools(&document))
}

fn masks_in_force(rules: &CompiledRules) -> Vec<String> {
    let clauses = |guards: &Guards| {
        let only_masks = Guards {
            masks: guards.masks.clone(),
            ..Guards::default()
        };
        guard_sentences("", &only_masks)
            .into_iter()
            .map(|(_, clause)| clause)
    };
    let mut all = BTreeSet::new();
    for source in &rules.sources {
        let policy = rules
            .baseline
            .over(&source.policy, daemon_base::view::WRAP_NAME);
        if policy.shadows_guards() || policy.shadow != rules.policy.is_shadow() {
            continue;
        }
        all.extend(clauses(&policy.guards));
        for entry in policy.parts().flat_map(|part| &part.tools) {
            all.extend(clauses(&entry.guards).map(|own| format!("{own} of `{}`", entry.name)));
        }
    }
    all.into_iter().collect()
}

impl PresentTarget {
    /// The clients that share its exceptions whenever they start their entry as it was started.
    pub(super) fn clients_among(&self, all: &[Self]) -> Vec<String> {
        let alike = all
            .iter()
            .filter(|own| own.rules.entry_hash == self.rules.entry_hash);
        let clients: BTreeSet<_> = alike.chain([self]).map(|own| &own.listed.client).collect();
        clients.into_iter().cloned().collect()
    }

    /// How far an exception reaches, if only the hook judges this target.
    pub(super) fn reach_under_hook(&self) -> Option<String> {
        let setup = self.rules.setup.as_ref().filter(|own| own.is_of_hook())?;
        let client = &setup.client;
        Some(if setup.follows_only_name() {
            format!(
                "Tollgate can read no entry of this server, so an exception holds for whatever server has its name in {client}."
            )
        } else {
            format!(
                "An exception holds only in {client}, until an entry of this name changes. It follows the entry as it is written, whatever its variables and its working directory are."
            )
        })
    }
}

impl Applicable {
    /// `policy` is compiled from these rules.
    pub(super) fn outlook_of(
        &self,
        policy: &Policy,
        tool: &ToolDefinition,
        guess: &Guess,
    ) -> ToolOutlook {
        let risk = guess.settled.worst().risk;
        // The exception for a tool that calls others covers none of those.
        let calls_others = guess.dispatch.is_some();
        let runs_any_code = risk >= Risk::High && !calls_others && tool.runs_any_code();
        let mut outlook = policy.outlook(&tool.name, &guess.risk(), runs_any_code);
        outlook.varies |= calls_others && outlook.outcome != Outcome::Denied;
        if outlook.outcome == Outcome::Asks
            && guess.is_not_sure()
            && self.can_settle()
            && policy.outlook(&tool.name, &guess.settled, false).outcome == Outcome::Passes
        {
            outlook.doubt = guess.digest.as_deref().map(str::to_owned);
        }
        outlook
    }

    /// Doubts are settled for the command that was last started, and a target with other values may
    /// have another command. Under the hook, a definition changes with the arguments of each call.
    pub(super) fn can_settle(&self) -> bool {
        let last = self.servers[0].setups.iter().rfind(|own| !own.is_of_hook());
        let both = self.setup.as_ref().zip(last);
        !self.is_of_hook() && both.is_none_or(|(own, last)| own.target.values == last.target.values)
    }

    pub(super) fn is_of_hook(&self) -> bool {
        self.setup.as_ref().is_some_and(StartedSetup::is_of_hook)
    }

    /// The hook knows a tool by its last call, even if another client lists it through `wrap`.
    pub(super) fn as_judged(&self, listed: &[Tool]) -> Vec<Tool> {
        let server = &self.servers[0];
        let pins = PinStore::by_fingerprint(&server.state(), super::hook::PINS, &server.name);
        let called = self.is_of_hook().then(|| tools_in(&pins).ok());
        let called = called.flatten().unwrap_or_default();
        let judged = |tool: &Tool| {
            let found = called.iter().find(|own| own.name == tool.name);
            found.unwrap_or(tool).clone()
        };
        let is_unlisted = |tool: &&Tool| listed.iter().all(|own| own.name != tool.name);
        let unlisted = called.iter().filter(is_unlisted).cloned();
        listed.iter().map(judged).chain(unlisted).collect()
    }
}

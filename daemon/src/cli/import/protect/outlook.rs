//! What will happen at a protected server, as its files and its pins say. It is not started.

use super::{
    registry::Registry,
    rules::{BaselineFile, CompiledRules},
    server::ProtectedServer,
    shown,
};
use crate::{
    catalog::{Guess, ToolDefinition, pinned_tools},
    cli::wrap::block_on,
    pins::PinStore,
};
use anyhow::{Context as _, anyhow, ensure};
use proto::{
    admin::servers::Tool,
    policy::{
        Policy, Posture, Risk,
        ir::Guards,
        outlook::{ExceptionState, ListedException, Outcome, ServerOutlook, ToolOutlook},
        report::guard_sentences,
    },
};
use std::collections::BTreeSet;

impl ProtectedServer {
    pub(in crate::cli) fn pins(&self) -> anyhow::Result<PinStore> {
        let command = self.command.as_ref();
        let command = command.context("it has not run under protection yet: start its client")?;
        Ok(PinStore::by_fingerprint(&self.state(), command, &self.name))
    }

    /// The tools that its client has last listed.
    pub(in crate::cli) fn tools(&self) -> anyhow::Result<Vec<Tool>> {
        let (document, _) = block_on(self.pins()?.read(""))?.map_err(|why| anyhow!(why))?;
        ensure!(
            document.has_pins(),
            "its client has not asked for its tools yet"
        );
        Ok(pinned_tools(&document))
    }

    /// What it would do if it were started as it last was.
    pub(in crate::cli) fn outlook(&self, tools: &[Tool]) -> anyhow::Result<ServerOutlook> {
        let mut rules = self.present_rules()?;
        let texts = rules.texts()?;
        let compiled = rules.compiled(&texts)?;
        let of_tool = |tool: &Tool| {
            of_tool(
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
            project: self
                .setups
                .last()
                .and_then(|own| own.project.as_deref())
                .map(shown),
            tools: tools.iter().map(of_tool).collect(),
            exceptions: self.exceptions()?,
        })
    }

    /// Its exceptions for all clones, also those that have lapsed.
    pub(in crate::cli) fn exceptions(&self) -> anyhow::Result<Vec<ListedException>> {
        let stored = self.stored_exceptions()?;
        if stored.is_empty() {
            return Ok(Vec::new());
        }
        let baseline = BaselineFile::new()?;
        let is_read_only = baseline.parse(&baseline.text()?)?.posture == Posture::ReadOnly;
        let mut registry = Registry::load()?;
        let entries = registry.present_entries(self);
        let server = registry.updated(self);
        let listed = stored.iter().map(|own| {
            let holds = entries
                .iter()
                .any(|found| own.holds_for_entry(server, &registry, found));
            own.listed(if !holds {
                ExceptionState::Lapsed
            } else if is_read_only && own.what().tool().is_some() {
                ExceptionState::Suspended
            } else {
                ExceptionState::InForce
            })
        });
        Ok(listed.collect())
    }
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
        let policy = rules.baseline.over(&source.policy, crate::wrap::NAME);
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

pub(super) fn of_tool(policy: &Policy, tool: &ToolDefinition, guess: &Guess) -> ToolOutlook {
    let risk = guess.settled.worst().risk;
    // The exception for a tool that calls others covers none of those.
    let calls_others = guess.dispatch.is_some();
    let runs_any_code = risk >= Risk::High && !calls_others && tool.runs_any_code();
    let mut outlook = policy.outlook(&tool.name, &guess.risk(), runs_any_code);
    outlook.varies |= calls_others && outlook.outcome != Outcome::Denied;
    outlook
}

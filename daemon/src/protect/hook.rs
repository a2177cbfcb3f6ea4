//! `tollgate hook`: judges the MCP calls of a client whose servers were not started through `wrap`
//! (docs/src/hook.md).
//!
//! `report` reads what the client says, and `names` undoes its spelling. `proof` finds out whether a
//! `wrap` will judge the call. Otherwise `server` finds the rules, the gateway of `wrap` decides by
//! them, and `answer` tells the client. `observed` keeps what `status` needs to know of all that.

mod answer;
mod names;
mod near_rules;
mod observed;
mod proof;
mod report;
mod saved;
mod server;

pub(crate) use answer::{Answer, refusal};
pub(super) use names::within_plugin;
pub(super) use near_rules::near_rules;
pub(super) use observed::Observations;
pub(crate) use report::INPUT_BYTES_MAX;
pub(super) use server::{HookedServer, has_own_rules};

use super::{
    registry::{Applicable, Registry},
    release,
    repository::Project,
    rules::CompiledRules,
    wraps::rule_files::denying_all,
};
use crate::{
    audit::DirectoryTrail,
    catalog::NAME_ONLY,
    client_files::{
        hooks::{HookClient, Phase, Rivalry},
        startup::HookSettings,
    },
    pins::PinStore,
    view::{PinMode, ServerRules},
    wrap::{
        RuleSetup, Setup,
        hook::{Judgement, ReportedCall, judge, screen},
    },
};
use anyhow::{Context as _, ensure};
use names::ReportedTool;
use proto::policy::Policy;
use report::Report;
use serde_json::{Map, Value, json};
use server::EntryDoubt;
use std::time::Duration;

/// The name of the pins that have the tools which the hook has been told of.
pub(super) const PINS: &str = "hook";

/// What to print for a client's message. `None`: Tollgate has no objection.
pub(crate) fn answer(
    client: HookClient,
    phase: Phase,
    input: &[u8],
    hold: Duration,
) -> anyhow::Result<Option<Answer>> {
    let Some(report) = Report::read(client, input)? else {
        return Ok(None);
    };
    let answer = answer_to(&report, phase, hold);
    if phase == Phase::Before {
        let objects =
            |own: &Option<Answer>| own.as_ref().is_some_and(|own| own.objection.is_some());
        observed::note_judgement(&report, answer.as_ref().map_or(true, objects));
    }
    answer
}

fn answer_to(report: &Report<'_>, phase: Phase, hold: Duration) -> anyhow::Result<Option<Answer>> {
    let client = report.client;
    let is_disobeyed = phase == Phase::After && observed::note_end(report);
    let (server, tool) = HookedServer::of_call(report)?;
    if !is_disobeyed && proof::is_judged_by_wrap(report, &server) {
        return Ok(None);
    }
    ensure!(
        !server.is_renamed,
        "{} has shortened its name or added a hash, so no rule can be found for it: give its server a short name that differs from others in more than punctuation, and run `tollgate protect`",
        client.name()
    );
    if server.is_exempt() {
        return Ok(None);
    }
    let mut rules = Registry::load()?.update(|registry| registry.note_hooked(&server));
    if is_disobeyed {
        // The result must be masked even if this cannot be recorded.
        let what = format!("{} ran {tool} although it was denied", client.name());
        let _ = rules.servers[0].record("hook.disobeyed", what);
    }
    let reported = ReportedTool {
        client,
        server: &server.name,
        name: &tool,
    };
    let prepared =
        compile(&mut rules).and_then(|compiled| Ok((name_of(&reported, &compiled)?, compiled)));
    if prepared.is_err() && phase == Phase::Before {
        // The agent is told the mistake itself. This only gives the denial its record.
        let _ = denying_all("Its rules have a mistake")
            .map(|policy| judge(&report.call_of(&tool), setup(report, &rules, policy, hold)?));
    }
    let (tool, compiled) = prepared?;
    let state = rules.servers[0].state();
    match phase {
        Phase::Before => {
            let call = report.call_of(&tool);
            let mut judgement = judge(&call, setup(report, &rules, compiled.policy, hold)?)?;
            if matches!(judgement, Judgement::Deny(_)) {
                let _ = report.id.end(&state);
            }
            if let Some(advice) = server.doubt.as_ref().and_then(EntryDoubt::advice)
                && let Judgement::Ask(text) | Judgement::Deny(text) = &mut judgement
            {
                *text += &format!("\n{advice}");
            }
            Ok(answer::before(judgement))
        }
        Phase::After => {
            // The call's places are given back later anyway, and its result must still be masked.
            let _ = report.id.end(&state);
            let Some(result) = report.result() else {
                return Ok(None);
            };
            let mut screened = screen(&compiled.policy, &tool, &result)?;
            let notes = saved::screen_files(report, &compiled.policy, &tool, &result)?;
            if screened.is_none() && !notes.is_empty() {
                let mut noted: Value = serde_json::from_str(&result)?;
                let blocks = noted["content"].as_array_mut();
                blocks.context("it has no content")?.extend(notes);
                screened = Some(noted);
            }
            Ok(screened.map(|result| answer::replacing(client, &result)))
        }
    }
}

impl Report<'_> {
    fn call_of<'c>(&'c self, tool: &'c str) -> ReportedCall<'c> {
        ReportedCall {
            id: self.id.clone(),
            tool,
            arguments: self.arguments,
            definition: definition(tool, self.arguments.get()),
            can_ask: self.can_ask && !self.has_other_answerer(),
        }
    }

    /// Whether somebody else's hook could answer the client's question in its user's place.
    fn has_other_answerer(&self) -> bool {
        let main = Project::at(&self.folder).folder_in_clone;
        let rivals = HookSettings::default().rivals(self.client, &self.folder, &main);
        rivals.iter().any(|own| own.rivalry == Rivalry::AnswersHook)
    }
}

/// The name under which the rules know a tool. An exception may have the client's own spelling.
fn name_of(tool: &ReportedTool<'_>, rules: &CompiledRules) -> anyhow::Result<String> {
    let baseline = &rules.baseline;
    let of_calls = baseline.except_calls.iter().map(|own| &*own.tool);
    let excepted = baseline.except.iter().map(|own| &*own.tool).chain(of_calls);
    let preferred = excepted.filter(|own| *own == tool.name);
    tool.name_under(names::patterns(&rules.sources), preferred)
}

/// A hook has no last good rules, since each is a new process.
fn compile(rules: &mut Applicable) -> anyhow::Result<CompiledRules> {
    let compiled = rules.texts().and_then(|texts| rules.compiled(&texts));
    if compiled.is_err() && release::is_superseded() {
        return compiled.context(
            "its rules may need the newer Tollgate that has run here: run `tollgate protect --hooks` with that, and restart this client",
        );
    }
    compiled
}

/// All that is known of a tool: its name, and the names and types of this call's arguments.
fn definition(tool: &str, arguments: &str) -> Value {
    let arguments = proto::scan::Object::read(arguments.as_bytes()).unwrap_or_default();
    let mut properties = Map::new();
    for (name, json) in arguments.members() {
        let kind = match json.first() {
            Some(b'"') => "string",
            Some(b'{') => "object",
            Some(b'[') => "array",
            Some(b't' | b'f') => "boolean",
            Some(b'n') | None => "null",
            Some(_) => "number",
        };
        properties.insert(name.to_owned(), json!({ "type": kind }));
    }
    json!({
        "name": tool,
        "inputSchema": { "type": "object", "properties": properties },
        "_meta": { NAME_ONLY: true },
    })
}

/// The state of the server is that of its `wrap`, if it ever has one.
fn setup(
    report: &Report<'_>,
    rules: &Applicable,
    policy: Policy,
    hold: Duration,
) -> anyhow::Result<Setup> {
    let server = &rules.servers[0];
    let started = rules.setup.as_ref().context("the server is not listed")?;
    let state = server.state();
    let client = report.client.name();
    let project = report.folder.display().to_string();
    let mut trail = DirectoryTrail::open(&state, &server.name, &policy.limits)
        .with_context(|| format!("it cannot be recorded in {}", state.display()))?;
    trail.verb = "hook";
    trail.origin = Some((client.to_owned(), project.clone()));
    Ok(Setup {
        policy,
        extra_methods: Some(Vec::new()),
        trail: Some(trail),
        hold,
        // An approval must cover the repeated call, which another process judges.
        server_identity: format!("{:?} {project}", started.target),
        server_label: format!("{} of {client} in {project}", server.name_with(started)),
        rules: Some(RuleSetup {
            server: ServerRules {
                pin: PinMode::Off,
                ..ServerRules::default()
            },
            pins: PinStore::by_fingerprint(&state, PINS, &server.name),
            shared_directory: super::wraps::default_states(),
            later_policies: None,
            is_protected: true,
        }),
        state_directory: state,
    })
}

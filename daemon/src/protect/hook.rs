//! `tollgate hook`: judges the MCP calls of a client whose servers were not started through `wrap`
//! (docs/src/hook.md).
//!
//! `report` reads what the client says, and `names` undoes its spelling. `proof` finds out whether a
//! `wrap` will judge the call. Otherwise `server` finds the rules, the gateway of `wrap` decides by
//! them, and `answer` tells the client.

mod answer;
mod names;
mod proof;
mod report;
mod saved;
mod server;

pub(crate) use answer::refusal;
pub(super) use names::within_plugin;
pub(crate) use report::INPUT_BYTES_MAX;
pub(super) use server::{HookedServer, has_own_rules};

use super::{
    registry::{Applicable, Registry},
    release,
    rules::CompiledRules,
    wraps::rule_files::denying_all,
};
use crate::{
    audit::DirectoryTrail,
    catalog::NAME_ONLY,
    client_files::hooks::{HookClient, Phase},
    pins::PinStore,
    view::{PinMode, ServerRules},
    wrap::{
        RuleSetup, Setup,
        hook::{Judgement, ReportedCall, judge, screen},
    },
};
use anyhow::Context as _;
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
) -> anyhow::Result<Option<Value>> {
    let Some(report) = Report::read(client, input)? else {
        return Ok(None);
    };
    if proof::is_judged_by_wrap(&report) {
        return Ok(None);
    }
    let (server, tool) = HookedServer::of_call(&report)?;
    if server.is_exempt() {
        return Ok(None);
    }
    let mut rules = Registry::load()?.update(|registry| registry.note_hooked(&server));
    let prepared = compile(&mut rules)
        .and_then(|compiled| Ok((names::of_tool(client, &tool, &compiled.sources)?, compiled)));
    if prepared.is_err() && phase == Phase::Before {
        // The agent is told the mistake itself. This only gives the denial its record.
        let _ = denying_all("Its rules have a mistake").map(|policy| {
            judge(
                &report.call_of(&tool),
                setup(&report, &rules, policy, hold)?,
            )
        });
    }
    let (tool, compiled) = prepared?;
    let state = rules.servers[0].state();
    match phase {
        Phase::Before => {
            let call = report.call_of(&tool);
            let mut judgement = judge(&call, setup(&report, &rules, compiled.policy, hold)?)?;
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
            let notes = saved::screen_files(&report, &compiled.policy, &tool, &result)?;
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
            can_ask: self.can_ask,
        }
    }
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

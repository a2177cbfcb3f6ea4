//! `tollgate hook`: judges the MCP calls of a client whose servers were not started through `wrap`
//! (docs/src/hook.md).
//!
//! `report` reads what the client says, and `names` undoes its spelling. `claims` says whether a
//! `wrap` will judge the call. Otherwise `server` finds the rules, `listed` the definitions, the
//! gateway of `wrap` decides by them, and `answer` tells the client. `receipts` keeps a `wrap` from
//! counting that call again, and `observed` keeps what `status` reports.

pub mod answer;
mod claims;
mod listed;
mod names;
mod near_rules;
mod observed;
mod receipts;
mod report;
mod saved;
mod server;

pub use answer::{Answer, refusal};
pub(super) use claims::receipts_for;
pub use listed::ListableEntry;
pub(super) use names::within_plugin;
pub(super) use near_rules::near_rules;
pub(super) use observed::{Moment, Observations};
pub use report::INPUT_BYTES_MAX;
pub(super) use server::HookedServer;

use super::{
    guards::has_rival,
    program::Program,
    registry::{Applicable, Registry},
    release,
    rules::CompiledRules,
    wraps::rule_files::denying_all,
};
use anyhow::{Context as _, ensure};
use daemon_base::{
    audit::DirectoryTrail,
    sys::programs::shell_word,
    view::{PinMode, ServerRules},
};
use daemon_config::client_files::{
    hooks::{HookClient, Phase, Rivalry, TOOL_PREFIX},
    probe,
};
use daemon_core::{
    front::wrap::{
        RuleSetup, Setup,
        hook::{Judgement, Remedies, ReportedCall, ResultRules, judge, screen},
    },
    state::pins::PinStore,
};
use names::ReportedTool;
use proto::{policy::Policy, tool_risk::NAME_ONLY};
use receipts::{CallFile, CallNote};
use report::Report;
use serde_json::{Map, Value, json};
use server::EntryDoubt;
use std::time::Duration;

/// The name of the pins that have the tools which the hook has been told of.
pub(super) const PINS: &str = "hook";

const NOT_LISTED: &str = "The hook knows this server's tools only by name, until `tollgate protect --list-tools` \
    has listed them. ";

/// What to print for a client's message. `None`: Tollgate has no objection.
pub fn answer(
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
    let file = CallFile::new(client, &report.id.call, &server.name, &tool);
    let mut note = CallNote::new();
    match phase {
        // The client may have started the server anew, and left the earlier `wrap` running.
        Phase::Before if !server.would_start_in_wrap(report) => {
            claims::withdraw(report, &server, &tool)
        }
        Phase::Before => {
            note.session = Some(report.session.clone());
            if claims::is_claimed(report, &server, &tool) {
                file.and_then(|file| file.leave(&note));
                return Ok(None);
            }
        }
        Phase::After => match file.as_ref().and_then(CallFile::close) {
            Some(taken) if !is_disobeyed => {
                let _ = taken.state.map(|state| report.id.end(&state));
                return Ok(None);
            }
            Some(_) | None => claims::withdraw(report, &server, &tool),
        },
    }
    ensure!(
        !server.is_renamed,
        "{} has shortened its name or added a hash, so no rule can be found for it: give its server a short name that differs from others in more than punctuation, and run `tollgate protect`",
        client.name()
    );
    let (mut rules, precedes_wrap) =
        Registry::load()?.update(|registry| match registry.rules_of_wrap(&server) {
            Some(rules) => (rules, true),
            None => (registry.note_hooked(&server), false),
        });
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
    let prepared = compile(&mut rules).and_then(|compiled| {
        let mut definitions = if precedes_wrap {
            listed::definitions_of_wrap(&rules)?
        } else {
            listed::definitions(&rules)?
        };
        let name = name_of(&reported, &compiled, &mut definitions)?;
        Ok((name, compiled, definitions))
    });
    if prepared.is_err() && phase == Phase::Before {
        // The agent is told the mistake itself. This only gives the denial its record.
        let _ = denying_all("Its rules have a mistake").map(|policy| {
            let call = report.call_of(&tool, Vec::new(), remedies(&server, &rules, &tool)?);
            judge(&call, setup(report, &rules, policy, hold)?)
        });
    }
    let (name, compiled, definitions) = prepared?;
    let state = rules.servers[0].state();
    match phase {
        Phase::Before => {
            let mut remedies = remedies(&server, &rules, &name)?;
            if definitions.is_empty() && !precedes_wrap && server.has_one_certain_entry() {
                remedies.for_baseline.insert_str(0, NOT_LISTED);
            }
            let mut call = report.call_of(&name, definitions, remedies);
            call.is_answer_garbled = precedes_wrap
                && compiled.policy.uses.edits_arguments
                && client.habits().needs_exit_status
                && probe::shell_prints();
            let mut setup = setup(report, &rules, compiled.policy, hold)?;
            if let Some(own) = setup.rules.as_mut().filter(|_| precedes_wrap) {
                own.pins = rules.servers[0].pins()?;
                call.precedes_wrap = true;
            }
            match judge(&call, setup)? {
                Judgement::Deny(mut why) => {
                    let _ = report.id.end(&state);
                    if let Some(advice) = server.doubt.as_ref().and_then(EntryDoubt::advice) {
                        why += &format!("\n{advice}");
                    }
                    Ok(Some(answer::denial(&why)))
                }
                Judgement::Admit(admission) => {
                    let changed = admission.arguments.as_ref().map(Value::to_string);
                    let arguments = changed.as_deref().unwrap_or(report.arguments.get());
                    note.add_receipt(admission.receipt.clone(), arguments.as_bytes());
                    note.state = Some(state);
                    file.and_then(|file| file.leave(&note));
                    Ok(answer::admitting(client, admission))
                }
            }
        }
        Phase::After => {
            // The call's places are given back later anyway, and its result must still be masked.
            let _ = report.id.end(&state);
            let Some(result) = report.result() else {
                return Ok(None);
            };
            let rules = ResultRules::of(&compiled.policy, &name, report.arguments, &definitions);
            let mut screened = screen(&rules, &result)?;
            let notes = saved::screen_files(report, &rules, &result)?;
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
    fn call_of<'c>(
        &'c self,
        tool: &'c str,
        mut definitions: Vec<Value>,
        remedies: Remedies,
    ) -> ReportedCall<'c> {
        if definitions.iter().all(|own| own["name"] != tool) {
            definitions.push(definition(tool, self.arguments.get()));
        }
        let app = self.client.app();
        let name = format!("{TOOL_PREFIX}{}", self.name);
        ReportedCall {
            id: self.id.clone(),
            tool,
            arguments: self.arguments,
            definitions,
            remedies,
            precedes_wrap: false,
            is_answer_garbled: false,
            can_ask: self.can_ask
                && !has_rival(app, &self.folder, Rivalry::AnswersHook, Some(&name)),
        }
    }
}

/// The name under which the rules know a tool, which its listed definition gets too. An exception
/// or a rule may have the client's own spelling.
fn name_of(
    tool: &ReportedTool<'_>,
    rules: &CompiledRules,
    definitions: &mut Vec<Value>,
) -> anyhow::Result<String> {
    let is_meant = |own: &mut Value| {
        let name = own["name"].as_str().unwrap_or_default();
        names::spelled(tool.client, name) == tool.name
    };
    let mut meant: Vec<_> = definitions.extract_if(.., is_meant).collect();
    // Nothing tells which of several tools with one spelling has been called.
    let listed = meant.pop().filter(|_| meant.is_empty());
    let baseline = &rules.baseline;
    let of_calls = baseline.except_calls.iter().map(|own| &*own.tool);
    let excepted = baseline.except.iter().map(|own| &*own.tool).chain(of_calls);
    let as_listed = listed.as_ref().and_then(|own| own["name"].as_str());
    let preferred = excepted.filter(|own| *own == tool.name).chain(as_listed);
    let name = tool.name_under(names::patterns(&rules.sources), preferred)?;
    if let Some(mut definition) = listed {
        definition["name"] = json!(name);
        definitions.push(definition);
    }
    Ok(name)
}

/// The command names its target, so that it works in any folder and beside any namesake.
fn remedies(server: &HookedServer, rules: &Applicable, tool: &str) -> anyhow::Result<Remedies> {
    let for_baseline = match &server.doubt {
        Some(doubt) => doubt.advice().unwrap_or_else(|| {
            "No exception holds until this client is restarted with an entry that it trusts."
                .to_owned()
        }),
        None if server.is_rewritten() => format!(
            "To stop being asked about this tool, run in this folder: {} protect --allow={}",
            Program::find()?.as_typed(),
            shell_word(&format!("{}/{tool}", server.name)),
        ),
        None => format!(
            "To stop being asked about this tool, run: {} protect --allow={} --target {}",
            Program::find()?.as_typed(),
            shell_word(&format!("{}/{tool}", server.name)),
            rules
                .setup
                .as_ref()
                .context("the server is not listed")?
                .target
                .id()
        ),
    };
    Ok(Remedies {
        for_baseline,
        policies: rules.policy_paths().join(" or "),
    })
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

/// All that is known of a tool that is not listed: its name, and the names and types of this call's
/// arguments.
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
    let started = rules.setup.as_ref();
    let name = started.map_or(server.name.clone(), |started| server.name_with(started));
    let state = server.state();
    let client = report.client.name();
    let project = report.folder.display().to_string();
    let mut trail = DirectoryTrail::open(&state, &server.name, &policy.limits)
        .with_context(|| format!("it cannot be recorded in {}", state.display()))?;
    trail.verb = "hook";
    trail.origin = Some((client.to_owned(), project.clone()));
    Ok(Setup {
        hold_max: None,
        advice_after_401: None,
        policy,
        extra_methods: Some(Vec::new()),
        trail: Some(trail),
        hold,
        // An approval must cover the repeated call, which another process judges.
        server_identity: format!("{:?} {project}", started.map(|started| &started.target)),
        server_label: format!("{name} of {client} in {project}"),
        rules: Some(RuleSetup {
            server: ServerRules {
                pin: PinMode::Off,
                ..ServerRules::default()
            },
            pins: PinStore::by_fingerprint(&state, PINS, &server.name),
            shared_directory: super::wraps::default_states(),
            later_policies: None,
            receipts: None,
            is_protected: true,
            has_other_answerer: false,
        }),
        state_directory: state,
    })
}

//! One line of the audit trail in words: what was called, how it ended, and why.

use super::{
    reasons,
    ui::{self, Tone},
};
use daemon_base::audit::read::{posture_clause, rule_summary};
use maud::Markup;
use proto::{admin::trail::AuditLine, held};
use serde_json::{Map, Value};

/// Most characters of the arguments in a row.
const ARGUMENT_COLUMNS: usize = 52;

pub(super) fn other<'l>(line: &'l AuditLine, name: &str) -> Option<&'l str> {
    line.rest.get(name).and_then(Value::as_str)
}

pub(super) fn decision(line: &AuditLine) -> Markup {
    match (
        line.decision.as_deref().or(other(line, "outcome")),
        line.code.as_deref(),
    ) {
        (Some("allow"), _) => match other(line, "result") {
            Some("tool_error") => ui::state(Tone::Warn, "tool error"),
            Some("rpc_error") => ui::state(Tone::Warn, "error"),
            Some("failure") => ui::state(Tone::Warn, "failed"),
            None if other(line, "end") == Some("unknown") => ui::state(Tone::Warn, "unknown"),
            _ if matches!(other(line, "end"), Some("cut" | "timeout")) => {
                ui::state(Tone::Warn, "cut off")
            }
            _ if other(line, "end") == Some("cancelled") => ui::state(Tone::Plain, "cancelled"),
            // A hook does not hear the answer to the question that its client asks.
            _ if other(line, "consent") == Some("asked") => ui::state(Tone::Warn, "asked"),
            _ if line.has_waited() => ui::state(Tone::Good, "approved"),
            _ if line.rest.contains_key("waited_us") => ui::state(Tone::Warn, "delayed"),
            _ => ui::state(Tone::Good, "allowed"),
        },
        (Some("deny"), Some("approval")) => match other(line, "consent") {
            Some("refused") => ui::state(Tone::Bad, "refused"),
            Some("open") => ui::state(Tone::Warn, "waiting"),
            _ => ui::state(Tone::Warn, "not approved"),
        },
        (Some("deny"), _) => ui::state(Tone::Bad, "denied"),
        (Some("shadow"), _) => ui::state(Tone::Warn, "shadow"),
        (Some("refuse"), Some("legacy_only" | "nothing_to_end")) => {
            ui::state(Tone::Plain, "answered")
        }
        (Some("refuse"), _) => ui::state(Tone::Bad, "rejected"),
        (Some("error"), _) => ui::state(Tone::Warn, "failed"),
        (Some("done"), _) => ui::state(Tone::Accent, "changed"),
        (Some("refused"), _) => ui::state(Tone::Bad, "refused"),
        (Some(word), _) => ui::state(Tone::Plain, word),
        (None, _) => ui::state(Tone::Plain, &line.event),
    }
}

/// The tool, resource or prompt that was asked for, or else what the line is about.
pub(super) fn subject(line: &AuditLine) -> &str {
    let called = line
        .tool
        .as_deref()
        .or(other(line, "resource"))
        .or(other(line, "prompt"))
        .or(other(line, "event_name"))
        .or(line.method.as_deref());
    let done = other(line, "action")
        .or(other(line, "path"))
        .or(other(line, "verb").map(|verb| match verb {
            "DELETE" => "end of a session",
            "GET" => "stream of notifications",
            other => other,
        }));
    called.or(done).unwrap_or(&line.event)
}

/// The arguments that matter most. A row names its project, so they do not repeat that.
pub(super) fn arguments(line: &AuditLine) -> String {
    let json = other(line, "arguments").unwrap_or_default();
    let shorter = other(line, "project").and_then(|project| below_project(json, project));
    // Nobody decides by a row, and it opens to all arguments, so a quiet mark is enough.
    held::summary_with_mark(shorter.as_deref().unwrap_or(json), ARGUMENT_COLUMNS, " …")
}

fn below_project(json: &str, project: &str) -> Option<String> {
    let mut arguments: Map<String, Value> = serde_json::from_str(json).ok()?;
    for value in arguments.values_mut() {
        let rest = value.as_str().and_then(|text| text.strip_prefix(project));
        if let Some(rest) = rest.filter(|rest| rest.is_empty() || rest.starts_with(['/', '\\'])) {
            *value = format!(".{rest}").into();
        }
    }
    Some(Value::Object(arguments).to_string())
}

/// The end of a sentence, with the name of the limit that has denied a call.
fn of_counter(line: &AuditLine) -> String {
    let parts = line
        .rule
        .as_deref()
        .and_then(|rule| rule.split_once("/limits/"));
    parts.map_or_else(String::new, |(_, name)| format!(". Counter: {name}"))
}

/// Why it ended as it did, and what the rules have done to it. It is empty for most calls.
pub(super) fn why(line: &AuditLine) -> String {
    let of_event = other(line, "reason").filter(|_| line.decision.is_none());
    let is_allowed = line.decision.as_deref() == Some("allow");
    let why = match (line.code.as_deref().or(of_event), other(line, "consent")) {
        // The client has ended its session itself.
        (Some("session_ended"), _) if is_allowed && line.method.is_none() => String::new(),
        (Some("approval"), Some("refused")) => return "A person said no.".to_owned(),
        (Some("approval"), Some("expired")) => return "Nobody answered in time.".to_owned(),
        (Some(code), _) => {
            match other(line, "message").filter(|_| matches!(code, "rule" | "limit")) {
                Some(message) => format!("{}{}.", message.trim_end_matches('.'), of_counter(line)),
                None => reasons::sentence(code, line.rule.as_deref().unwrap_or_default()),
            }
        }
        (None, _) => other(line, "detail").unwrap_or_default().to_owned(),
    };
    let decision = line.decision.as_deref();
    match rule_summary(&line.rest, decision) {
        Some(effects) if !is_allowed && posture_clause(&line.rest, decision).is_some() => {
            format!("{}, {effects}.", why.trim_end_matches('.'))
        }
        Some(effects) => format!("{why} {effects}").trim().to_owned(),
        None => why,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_denial_is_worded_by_its_true_cause() {
        for (fields, words) in [
            (
                json!({ "code": "approval", "consent": "refused" }),
                "A person said no.",
            ),
            (
                json!({ "code": "approval", "consent": "expired" }),
                "Nobody answered",
            ),
            (
                json!({ "code": "approval", "consent": "open" }),
                "It needs a person's",
            ),
            (
                json!({ "code": "limit", "message": "Limit of 3 per day reached (grant)." }),
                "Limit of 3 per day",
            ),
            (
                json!({ "code": "limit", "message": "No more.", "rule": "/tools/t/limits/budget" }),
                "No more. Counter: budget.",
            ),
            (
                json!({ "code": "mask", "rule": "(placeholder)" }),
                "It would write a placeholder",
            ),
            (
                json!({ "code": "rule", "message": "Not on Fridays" }),
                "Not on Fridays.",
            ),
        ] {
            let said = why(&serde_json::from_value(fields).unwrap());
            assert!(said.starts_with(words), "{said}");
        }
    }

    #[test]
    fn only_a_path_inside_the_project_loses_its_beginning() {
        for (path, shown) in [
            ("/shop/src/a.rs", "./src/a.rs"),
            ("/shops/a.rs", "/shops/a.rs"),
        ] {
            let line =
                json!({ "project": "/shop", "arguments": json!({ "path": path }).to_string() });
            assert_eq!(arguments(&serde_json::from_value(line).unwrap()), shown);
        }
    }
}

//! Lines of the audit trail as rows that open: who did what, with which arguments, and how it ended.

use super::url;
use crate::{
    audit::read::{rule_effects, rule_summary},
    console::{
        Visit, approvals, grants, policy_url, reasons, servers,
        ui::{self, Icon, Tone, words},
    },
    hash::fingerprint,
};
use maud::{Markup, html};
use proto::{admin::trail::AuditLine, time::parse_rfc3339};
use serde_json::{Map, Value};

/// Most characters of the arguments in a closed row.
const EXCERPT_CHARS: usize = 160;

fn other<'l>(line: &'l AuditLine, name: &str) -> Option<&'l str> {
    line.rest.get(name).and_then(Value::as_str)
}

fn decision(line: &AuditLine) -> Markup {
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
            _ if line.approval.is_some() => ui::state(Tone::Good, "approved"),
            _ => ui::state(Tone::Good, "allowed"),
        },
        (Some("deny"), Some("approval")) => ui::state(Tone::Warn, "not approved"),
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
pub(in crate::console) fn subject(line: &AuditLine) -> &str {
    let called = line
        .tool
        .as_deref()
        .or(other(line, "resource"))
        .or(other(line, "prompt"))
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

pub(super) fn show(visit: &Visit, lines: &[AuditLine]) -> Markup {
    html! {
        div.trail {
            div.trail-head aria-hidden="true" {
                span { "Time" } span { "Outcome" } span { "Who" } span { "What" } span { "Why" } span.num { "Took" }
            }
            @for line in lines { (row(visit, line)) }
        }
    }
}

fn row(visit: &Visit, line: &AuditLine) -> Markup {
    // A protected server has a project, and no grant that its user knows.
    let grant = line
        .grant
        .as_deref()
        .filter(|_| other(line, "project").is_none());
    let of_client = other(line, "client")
        .zip(grant)
        .map(|(client, grant)| format!("{client} ({grant})"));
    let who = line
        .person
        .as_deref()
        .or(of_client.as_deref())
        .or(other(line, "client"))
        .or(line.grant.as_deref())
        .or(other(line, "by"))
        .or(other(line, "source"));
    let place = line.server.as_deref().or(other(line, "target"));
    let code = line
        .code
        .as_deref()
        .or(other(line, "reason").filter(|_| line.decision.is_none()));
    let is_allowed = line.decision.as_deref() == Some("allow");
    let why = match code {
        // The client has ended its session itself.
        Some("session_ended") if is_allowed && line.method.is_none() => String::new(),
        Some(code) => reasons::sentence(code, line.rule.as_deref().unwrap_or_default()),
        None => other(line, "detail").unwrap_or_default().to_owned(),
    };
    let why = match rule_summary(&line.rest, line.decision.as_deref()) {
        Some(effects) if effects.starts_with("because ") => {
            format!("{}, {effects}.", why.trim_end_matches('.'))
        }
        Some(effects) => format!("{why} {effects}"),
        None => why,
    };
    let arguments = other(line, "arguments").map(excerpt).unwrap_or_default();
    // The time of an approved call is mostly that of its approver.
    let latency = line.latency_us.filter(|_| line.approval.is_none());
    html! {
        details id={ "line-" (fingerprint(&serde_json::to_string(line).unwrap_or_default())) } {
            summary {
                span.muted { (parse_rfc3339(&line.time).map(words::time_of_day).unwrap_or_default()) }
                (decision(line))
                span.clip { (ui::text(who.unwrap_or_default())) }
                span {
                    span.clip { (ui::text(subject(line))) @if let Some(place) = place { span.muted { " · " (ui::text(place)) } } }
                    @if !arguments.is_empty() { span.clip.muted.small { (ui::text(&arguments)) } }
                }
                span.why.muted { (ui::text(why.trim())) }
                span.num.muted { (latency.map(words::latency).unwrap_or_default()) }
                (Icon::Forward)
            }
            div { (details(visit, line)) }
        }
    }
}

/// The beginning of recorded arguments, as names with their values.
fn excerpt(arguments: &str) -> String {
    let pair = |(name, value): (String, Value)| match value {
        Value::String(text) => format!("{name}: {text}"),
        other => format!("{name}: {other}"),
    };
    let text = serde_json::from_str::<Map<String, Value>>(arguments).map_or_else(
        |_| arguments.to_owned(),
        |members| Vec::from_iter(members.into_iter().map(pair)).join(", "),
    );
    text.chars().take(EXCERPT_CHARS).collect()
}

fn details(visit: &Visit, line: &AuditLine) -> Markup {
    let server = line.server.as_deref().unwrap_or_default();
    let rule = line.rule.as_deref().unwrap_or_default();
    // A wrap that its user has written has no page here.
    let has_pages = visit.api.has_gateway() || other(line, "client").is_some();
    let effects = rule_effects(&line.rest, line.decision.as_deref());
    let plain = [
        (
            "Method",
            line.method
                .as_deref()
                .filter(|method| line.tool.is_none() && *method != subject(line)),
        ),
        ("Client", other(line, "client")),
        ("Project", other(line, "project")),
        ("Code", line.code.as_deref()),
        ("Result", other(line, "result")),
        ("Issuer", other(line, "issuer")),
        (
            "Reason",
            other(line, "reason").filter(|_| line.decision.is_none()),
        ),
        ("By", other(line, "by")),
        ("Detail", other(line, "detail")),
        ("From", other(line, "source")),
        ("Node", line.node.as_deref()),
    ];
    let keys = line.rest.get("argument_keys").and_then(Value::as_array);
    let keys: Vec<_> = keys
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
        .collect();
    html! {
        dl.facts {
            @if let Some(policy) = &line.policy {
                dt { "Policy" }
                dd {
                    @if has_pages { a href=(policy_url(visit, &policy.name, server, rule)) title=(ui::text(rule)) { (ui::text(&policy.name)) } }
                    @else { (ui::text(&policy.name)) }
                    span.muted { " · revision " code { (ui::text(&policy.revision)) } }
                }
            }
            @if let Some(id) = &line.approval { dt { "Approval" } dd { a href=(approvals::url(visit, id)) { (ui::text(id)) } } }
            @if let Some(grant) = line.grant.as_ref().filter(|_| visit.api.has_gateway()) {
                dt { "Grant" }
                dd { a href=(grants::url(visit, grant)) { (ui::text(grant)) } @if let Some(label) = &line.label { span.muted { " · " (ui::text(label)) } } }
            }
            @if let Some(person) = &line.person { dt { "Person" } dd { a href=(url(visit, "person", person)) { (ui::text(person)) } } }
            @if !server.is_empty() && has_pages {
                dt { "Call" } dd { (ui::text(subject(line))) " on " a href=(servers::url(visit, server)) { (ui::text(server)) } }
            }
            @if let Some(arguments) = other(line, "arguments") { dt { "Arguments" } dd { code { (ui::text(arguments)) } } }
            @else if !keys.is_empty() { dt { "Arguments" } dd { code { (ui::text(&keys.join(", "))) } } }
            @if !effects.is_empty() {
                dt { "Effects" }
                dd { @for effect in &effects { div {
                    (ui::text(&effect.phrase))
                    @if let Some((rule, policy)) = effect.rule.zip(line.policy.as_ref()).filter(|_| has_pages) {
                        " · " a href=(policy_url(visit, &policy.name, server, rule)) title=(ui::text(rule)) { "the rule" }
                    }
                } } }
            }
            @for (name, value) in plain { @if let Some(value) = value { dt { (name) } dd { (ui::message(value)) } } }
            @if let Some(us) = line.latency_us.filter(|_| line.approval.is_some()) { dt { "Took" } dd { (words::latency(us)) ", with the wait for approval" } }
            dt { "Time" } dd { code { (ui::text(&line.time)) } }
            @if let Some(request) = &line.request { dt { "Request" } dd { code { (ui::text(request)) } } }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_are_shown_without_the_syntax_of_json() {
        assert_eq!(
            excerpt(r#"{"path":"a b.md","lines":[1,2]}"#),
            "path: a b.md, lines: [1,2]"
        );
        assert_eq!(excerpt("{}"), "");
        assert_eq!(excerpt(r#"{"cut":"her"#), r#"{"cut":"her"#);
    }
}

//! Lines of the audit trail as rows that open: who did what, with which arguments, and how it ended.

use crate::{
    Visit, approvals,
    calls::{self, decision, other, subject},
    grants, policy_url, servers,
    ui::{self, Icon, words},
};
use daemon_base::{audit::read::rule_effects, hash::fingerprint};
use maud::{Markup, html};
use proto::admin::{approvals::GetApprovals, trail::AuditLine};
use proto_ledger::time::parse_rfc3339;
use serde_json::Value;

/// A record says only that its call has waited for an approval, which may be open still.
pub(super) async fn note_open_approvals(visit: &Visit, lines: &mut [AuditLine]) {
    if lines.iter().all(|line| line.approval.is_none()) {
        return;
    }
    let request = GetApprovals {
        closed: false,
        skip: 0,
        limit: None,
    };
    let open = visit.call(request).await.map(|found| found.approvals);
    for approval in open.unwrap_or_default() {
        let waiting = lines.iter_mut();
        for line in waiting.filter(|line| line.approval.as_ref() == Some(&approval.id)) {
            line.rest.entry("consent").or_insert("open".into());
        }
    }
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
    let who = other(line, "person_name")
        .or(line.person.as_deref())
        .or(of_client.as_deref())
        .or(other(line, "client"))
        .or(line.grant.as_deref())
        .or(other(line, "by"))
        .or(other(line, "source"));
    let place = line.server.as_deref().or(other(line, "target"));
    let arguments = calls::arguments(line);
    html! {
        details id={ "line-" (fingerprint(&serde_json::to_string(line).unwrap_or_default())) } {
            summary {
                span.muted { (parse_rfc3339(&line.time).map(words::time_of_day).unwrap_or_default()) }
                (decision(line))
                span {
                    span.clip { (visit.name_of(who.unwrap_or_default())) }
                    @if let Some(project) = other(line, "project") { span.clip.muted.small { (ui::text(words::folder(project))) } }
                }
                span {
                    span.clip { (ui::text(subject(line))) @if let Some(place) = place { span.muted { " · " (ui::text(place)) } } }
                    @if !arguments.is_empty() { span.argument { (ui::text(&arguments)) } }
                }
                span.why.muted { (ui::message(&ui::text(&calls::why(line)))) }
                span.num.muted { (line.server_latency_us().map(words::latency).unwrap_or_default()) }
                (Icon::Forward)
            }
            div { (details(visit, line)) }
        }
    }
}

fn details(visit: &Visit, line: &AuditLine) -> Markup {
    let server = line.server.as_deref().unwrap_or_default();
    let rule = line.rule.as_deref().unwrap_or_default();
    // A wrap that its user has written has no page here.
    let has_pages = visit.api.has_gateway() || other(line, "client").is_some();
    // Operators look ids up in other systems, which a laptop does not have.
    let has_ids = visit.api.has_gateway();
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
        ("Code", line.code.as_deref().filter(|_| has_ids)),
        ("Result", other(line, "result")),
        ("Issuer", other(line, "issuer")),
        (
            "Reason",
            other(line, "reason").filter(|_| line.decision.is_none()),
        ),
        ("Detail", other(line, "detail")),
        ("From", other(line, "source")),
        ("Node", line.node.as_deref().filter(|_| has_ids)),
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
                    @if has_ids { span.muted { " · revision " code { (ui::text(&policy.revision)) } } }
                }
            }
            @if let Some(id) = &line.approval { dt { "Approval" } dd { a href=(approvals::url(visit, id)) { @if has_ids { (ui::text(id)) } @else { "The question and its answer" } } } }
            @if let Some(grant) = line.grant.as_ref().filter(|_| visit.api.has_gateway()) {
                dt { "Grant" }
                dd { a href=(grants::url(visit, grant)) { (ui::text(grant)) } @if let Some(label) = &line.label { span.muted { " · " (ui::text(label)) } } }
            }
            @if let Some(person) = &line.person { dt { "Person" } dd {
                @for name in ["person_name", "person_email"].into_iter().filter_map(|field| other(line, field)) { (ui::text(name)) " · " }
                (grants::person_link(visit, person, person))
            } }
            @if !server.is_empty() && has_pages {
                dt { "Call" } dd { (ui::text(subject(line))) " on " a href=(servers::url(visit, server)) { (ui::text(server)) } }
            }
            @if let Some(arguments) = other(line, "arguments") { dt { "Arguments" } dd { code { (ui::text(arguments)) } } }
            @else if !keys.is_empty() { dt { "Arguments" } dd { code { (ui::text(&keys.join(", "))) } } }
            @if !effects.is_empty() {
                dt { "Effects" }
                dd { @for effect in &effects { div {
                    (ui::message(&ui::text(&effect.phrase)))
                    @if let Some((rule, policy)) = effect.rule.zip(line.policy.as_ref()).filter(|_| has_pages) {
                        " · " a href=(policy_url(visit, &policy.name, server, rule)) title=(ui::text(rule)) { "the rule" }
                    }
                } } }
            }
            @if let Some(by) = other(line, "by") { dt { "By" } dd { (ui::author(by)) } }
            @for (name, value) in plain { @if let Some(value) = value { dt { (name) } dd { (ui::message(value)) } } }
            @if let Some(us) = line.latency_us.filter(|_| line.has_waited()) { dt { "Took" } dd { (words::latency(us)) ", with the wait for approval" } }
            dt { "Time" } dd { code { (ui::text(&line.time)) } }
            @if let Some(request) = line.request.as_ref().filter(|_| has_ids) { dt { "Request" } dd { code { (ui::text(request)) } } }
        }
    }
}

//! Today: what each agent did in which project, what waited, what was denied, and what is not
//! protected.

use super::{
    client_in, clients_card,
    day::{self, Agent, CallKind},
    unprotected_card,
};
use crate::{
    Failure, Page, Reply, Section, Visit, activity, approvals, calls, followed, servers,
    ui::{
        self, Icon, Tone,
        chart::{Chart, Marks, Series},
        words::{self, count},
    },
};
use daemon_base::{audit::read::when, clock};
use maud::{Markup, html};
use proto::admin::{
    approvals::GetApprovals,
    servers::GetHealth,
    trail::{AuditLine, GetAudit, LINES_MAX},
};
use proto_ledger::time::{parse_rfc3339, rfc3339};

/// Rows of each list, and of an agent's card.
const ROWS: usize = 5;
const AGENT_ROWS: usize = 3;
/// Most agents that get a card.
const AGENTS_MAX: usize = 24;
/// The time of one bar, and the bars by which a chart grows, so that its axis has whole hours.
const SLOT_MS: u64 = 15 * 60_000;
const SLOTS_STEP: usize = 16;

pub(crate) async fn show(visit: Visit) -> Reply {
    let since = rfc3339(when::parse("today", &when::zone()).unwrap_or_default());
    let request = GetAudit {
        tool: Some("*".to_owned()),
        since: Some(since.clone()),
        limit: Some(LINES_MAX),
        ..GetAudit::default()
    };
    let (found, waiting, health, unprotected) = tokio::join!(
        followed::lines(&visit, request),
        visit.call(GetApprovals {
            limit: Some(ROWS as u32),
            ..GetApprovals::default()
        }),
        visit.call(GetHealth::default()),
        visit.local(|local| local.unprotected()),
    );
    let found = found?;
    let all = day::calls(&found.lines);
    let agents = day::agents(&all);
    let of_kind = |kind| {
        Vec::from_iter(
            all.iter()
                .copied()
                .filter(|line| CallKind::of(line) == kind),
        )
    };
    let asked = of_kind(CallKind::Asked);
    let denied = of_kind(CallKind::Denied);
    let answered = |word| {
        asked
            .iter()
            .filter(|line| calls::other(line, "consent") == Some(word))
            .count()
    };
    let unprotected_count = unprotected
        .as_ref()
        .ok()
        .map(|found| count(found.servers.len() as u64));
    let mut clients = unprotected.iter().flat_map(|found| &found.clients);
    let unprotected_note = if clients.all(|own| own.is_whole) {
        "of your clients' servers"
    } else {
        "of the servers that Tollgate can see"
    };
    let link = |path: &str, name: &str| html! { a href=(visit.url(path)) { (name) } };
    let body = html! {
        @for health in health.iter().flat_map(|health| &health.servers) { (servers::changes::notice(&visit, health)) }
        @for why in unprotected.iter().flat_map(|found| &found.outdated) { (ui::notice(Tone::Warn, html! { (ui::text(why)) "." })) }
        (ui::gaps(&found.unheard, &found.remarks))
        @if found.lines.len() >= LINES_MAX as usize || agents.len() > AGENTS_MAX {
            (ui::notice(Tone::Plain, html! { "This page has only the newest " (count(LINES_MAX.into())) " calls and " (AGENTS_MAX) " agents. " (link("activity", "All activity")) }))
        }
        dl.card.figures #totals {
            div { dt { "Calls" } dd { b { (count(all.len() as u64)) } "by " (words::counted(agents.len(), "agent")) } }
            div { dt { "Asked you" } dd { b { (count(asked.len() as u64)) } (answered("approved")) " approved, " (answered("refused")) " refused" } }
            div { dt { "Denied" } dd { b { (count(denied.len() as u64)) } "without a question" } }
            div { dt { "Not protected" } dd { b { (words::or_dash(unprotected_count)) } a.plain href="#unprotected" { (unprotected_note) } } }
        }
        @if !waiting.as_ref().is_ok_and(|waiting| waiting.open == 0) {
            @let list = waiting.as_ref().map_or_else(Failure::part, |waiting| approvals::waiting_list(&visit, waiting));
            div.waiting #waiting { (ui::card("Waiting for you", link("approvals", "All approvals"), list)) }
        }
        @if all.is_empty() {
            div.card { (ui::empty(Icon::Activity, "No tool has been called today", "What your agents do appears here, without a reload.", ui::link_button(&visit.url("activity"), Icon::History, "Earlier activity"))) }
        } @else {
            div.agents #agents { @for agent in agents.iter().take(AGENTS_MAX) { (agent_card(&visit, *agent, &all, &since)) } }
            div.columns #lists {
                (ui::card("Asked you", link("activity", "All activity"), list(&visit, &asked, "No call has asked today.")))
                (ui::card("Denied", link("activity?show=denied", "All denials"), list(&visit, &denied, "Nothing was denied today.")))
            }
        }
        @if let Ok(found) = &unprotected { (clients_card(&found.clients)) }
        (unprotected_card(&unprotected))
    };
    let about = html! { "What your agents have done since midnight." };
    Ok(Page::new(Section::Overview, "Today", body)
        .about(about)
        .live(3_000)
        .into())
}

fn who(agent: Agent<'_>) -> Markup {
    client_in(agent.client.unwrap_or("An agent"), agent.project)
}

/// The first two lines of a row.
fn call(visit: &Visit, line: &AuditLine, beside: Markup) -> Markup {
    html! {
        div.row.unbroken {
            span.clip {
                a.plain href=(activity::url(visit, "request", line.request.as_deref().unwrap_or_default())) { (ui::text(calls::subject(line))) }
                @if let Some(server) = &line.server { span.muted { " · " (ui::text(server)) } }
            }
            span.push.muted.small.nowrap { (beside) }
        }
        span.argument { (ui::text(&calls::arguments(line))) }
    }
}

fn list(visit: &Visit, lines: &[&AuditLine], if_empty: &str) -> Markup {
    html! {
        @if lines.is_empty() { (ui::nothing(if_empty)) }
        ul.items {
            @for line in lines.iter().take(ROWS) {
                @let origin = html! { span.wider { (who(Agent::of(line))) " · " } (words::relative_text(&line.time)) };
                li { div.ended {
                    (call(visit, line, origin))
                    @if CallKind::of(line) == CallKind::Denied { p.call.small { (ui::message(&ui::text(&calls::why(line)))) } }
                    @else { span.small { (calls::decision(line)) } }
                } }
            }
        }
    }
}

fn agent_card(visit: &Visit, agent: Agent<'_>, all: &[&AuditLine], since: &str) -> Markup {
    let own = Vec::from_iter(all.iter().copied().filter(|line| Agent::of(line) == agent));
    let now_ms = clock::now().unix_ms;
    let age = |line: &AuditLine| {
        (now_ms.saturating_sub(parse_rfc3339(&line.time).unwrap_or(now_ms)) / SLOT_MS) as usize
    };
    // The charts of all agents have one axis.
    let oldest = all.iter().copied().map(age).max().unwrap_or(0);
    let slots = (oldest + 1).next_multiple_of(SLOTS_STEP);
    let kinds = [
        (CallKind::Passed, "passed", 0),
        (CallKind::Asked, "asked", 2),
        (CallKind::Denied, "denied", 1),
    ];
    let series = kinds.map(|(kind, name, colour)| {
        let mut calls = vec![0; slots];
        for line in own.iter().filter(|line| CallKind::of(line) == kind) {
            calls[slots - 1 - age(line)] += 1;
        }
        Series {
            name: name.to_owned(),
            colour,
            summary: count(calls.iter().sum()),
            values: calls.into_iter().map(Some).collect(),
        }
    });
    let chart = Chart {
        about: "Calls over the day",
        marks: Marks::StackedBars,
        series: &series,
        slot_s: SLOT_MS / 1_000,
        format: words::compact,
        top_min: 4,
    };
    let search = Vec::from_iter(agent.client.into_iter().chain(agent.project)).join(" ");
    html! {
        section.card {
            header {
                h2 { (who(agent)) }
                a href=(visit.url_with("activity", &[("search", &search), ("since", since)])) { (words::counted(own.len(), "call")) }
            }
            (chart)
            ul.items {
                @for line in own.iter().take(AGENT_ROWS) {
                    @let beside = if CallKind::of(line) == CallKind::Passed { words::relative_text(&line.time) } else { calls::decision(line) };
                    li { div { (call(visit, line, beside)) } }
                }
            }
        }
    }
}

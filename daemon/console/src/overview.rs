//! Overview: what the fleet has done lately, and what needs a person. An empty gateway shows three steps instead.

use super::{
    Failure, Page, Reply, Section, Visit, activity, approvals, calls, laptop, limits, policy_url,
    servers, stops,
    ui::{
        self, Icon, Tone,
        chart::{Chart, Marks, Series},
        words::{self, count},
    },
};
use axum::{Router, routing::get};
use maud::{Markup, html};
use proto::admin::{
    GetLimits, Limits,
    approvals::{Approvals, GetApprovals},
    control::{Put, Search, SearchPage},
    figures::{Figures, GetFigures, Point},
    servers::{GetHealth, HealthList, HealthState},
    stop::StopScope,
    trail::{AuditPage, GetAudit},
    troubles::{RELOAD, RESTART},
};
use proto_ledger::control::Kind;
use serde::Deserialize;
use std::cmp::Reverse;

/// Rows of each small list.
const ROWS: usize = 5;
/// A limit is shown from this fullness, tenths of a percent.
const NEARLY_FULL: u64 = 800;
/// Codes of denials that have a colour of their own. All others share one.
const CODES: [(&str, usize); 4] = [("rule", 1), ("limit", 2), ("approval", 3), ("stopped", 4)];

/// The periods of the charts: each one's name in the address, its label, and its seconds. The
/// last bar is still growing, so all but one second of a bar are left out.
const PERIODS: [(&str, &str, Option<u32>); 5] = [
    ("", "Auto", None),
    ("5m", "5 min", Some(300 - 4)),
    ("15m", "15 min", Some(900 - 14)),
    ("1h", "1 h", Some(3_600 - 59)),
    ("24h", "24 h", Some(86_400 - 1_799)),
];

#[derive(Default, Deserialize)]
#[serde(default)]
struct Choice {
    period: String,
}

pub(super) fn router() -> Router {
    Router::new().route("/", get(show))
}

async fn first(visit: &Visit, kind: Kind) -> Result<SearchPage, Failure> {
    visit
        .call(Search {
            kind,
            text: None,
            skip: 0,
            limit: 1,
        })
        .await
}

async fn show(visit: Visit) -> Reply {
    if !visit.api.has_gateway() {
        return laptop::today::show(visit).await;
    }
    let Choice { period } = visit.query()?;
    let chosen = PERIODS.into_iter().find(|(name, ..)| *name == period);
    let (period, _, seconds) = chosen.unwrap_or(PERIODS[0]);
    let local = false;
    let figures = visit.call(GetFigures { seconds, local }).await;
    let is_quiet = !figures
        .as_ref()
        .is_ok_and(|figures| figures.total.calls > 0);
    if is_quiet && first(&visit, Kind::Grant).await?.total == 0 {
        return steps(&visit).await;
    }
    let denials = GetAudit {
        denied: true,
        event: Some("request".to_owned()),
        since: Some("1h".to_owned()),
        limit: Some(ROWS as u32),
        ..GetAudit::default()
    };
    let (waiting, limits, denials, health) = tokio::join!(
        visit.call(GetApprovals {
            limit: Some(ROWS as u32),
            ..GetApprovals::default()
        }),
        visit.call(GetLimits {
            filter: None,
            top: Some(ROWS)
        }),
        super::followed::lines(&visit, denials),
        visit.call(GetHealth::default()),
    );
    let link = |path: &str, name: &str| html! { a href=(visit.url(path)) { (name) } };
    let changed = health.iter().flat_map(|health| &health.servers);
    let changed: Vec<_> = changed
        .filter(|health| health.changed_definitions > 0)
        .collect();
    let (failing, delayed) = figures
        .as_ref()
        .map_or((&[][..], &[][..]), |own| (&own.failing, &own.delayed));
    let callers = tokio::join!(
        super::callers::failing(&visit, failing),
        super::callers::waiting(&visit, delayed)
    );
    let body = html! {
        // Every page has a banner for the files.
        @for trouble in visit.api.gateway().map_or_default(|gateway| gateway.troubles()).iter().filter(|own| !own.is(RELOAD) && !own.is(RESTART)).take(ROWS) {
            (super::nodes::notice(trouble))
        }
        @if let Ok(health) = &health { (failing_servers(&visit, health)) }
        @for health in changed.iter().take(ROWS) { (servers::changes::notice(&visit, health)) }
        @if changed.len() > ROWS {
            (ui::notice(Tone::Warn, html! { (changed.len()) " servers have changed definitions. " (link("servers", "All servers")) }))
        }
        nav.segments #periods aria-label="Period" {
            @for (name, label, _) in PERIODS {
                a href=(visit.url_with("", &[("period", name)])) aria-current=[(name == period).then_some("page")] { (label) }
            }
            (link("usage", "Longer"))
        }
        @match &figures {
            Ok(figures) => {
                (ui::gaps(&figures.unheard, &[]))
                (totals(figures, waiting.as_ref().ok()))
                (charts(figures))
            }
            Err(failure) => div.card { (failure.part()) },
        }
        div.columns #lists {
            (callers.0) (callers.1)
            (ui::card("Waiting for approval", link("approvals", "All approvals"), part(&visit, &waiting, approvals::waiting_list)))
            (ui::card("Limits over 80%", link("cluster", "All limits"), part(&visit, &limits, limit_list)))
            (ui::card("Last denials", link("activity?show=denied", "All denials"), part(&visit, &denials, denial_list)))
            (ui::card("Servers", link("servers", "All servers"), part(&visit, &health, server_list)))
        }
    };
    let seconds = figures.as_ref().map_or(3_600, |figures| {
        figures.points.len() as u64 * u64::from(figures.step_s)
    });
    let about = html! { @if visit.api.is_alone() { "Over the last " } @else { "All nodes, over the last " } @if seconds >= 86_400 { "24 hours" } @else if seconds >= 3_600 { "hour" } @else if seconds <= 60 { "minute" } @else if seconds < 120 { (seconds) " seconds" } @else { ((seconds + 30) / 60) " minutes" } "."
    @if !period.is_empty() { " Calls from before a node's last restart are only in Usage." } };
    let page = Page::new(Section::Overview, "Overview", body).about(about);
    Ok(page
        .actions(stops::button(&visit, StopScope::All, "", "Stop calls"))
        .live(1_500)
        .into())
}

/// These come before the lists of agents, whose calls fail only because of them.
fn failing_servers(visit: &Visit, health: &HealthList) -> Markup {
    let failing: Vec<_> = (health.servers.iter())
        .filter(|server| server.fails_calls())
        .collect();
    html! {
        @for server in failing.iter().take(ROWS) {
            (ui::notice(Tone::Bad, html! {
                "The server " a href=(servers::url(visit, &server.server)) { b { (ui::text(&server.server)) } } " is " (server.word())
                @if let Some(why) = &server.last_error { ": " (ui::text(why)) }
            }))
        }
        @if failing.len() > ROWS {
            (ui::notice(Tone::Bad, html! { (failing.len()) " servers fail or throttle. " a href=(visit.url("servers")) { "All servers" } }))
        }
    }
}

fn part<T>(visit: &Visit, reply: &Result<T, Failure>, show: fn(&Visit, &T) -> Markup) -> Markup {
    reply
        .as_ref()
        .map_or_else(Failure::part, |reply| show(visit, reply))
}

fn denied(point: &Point) -> u64 {
    point.denied.values().sum()
}

fn totals(figures: &Figures, waiting: Option<&Approvals>) -> Markup {
    let total = &figures.total;
    let time = |us: Option<u64>| words::or_dash(us.map(words::latency));
    html! {
        dl.card.figures #totals {
            div { dt { "Calls" } dd { b { (count(total.calls)) } (count(total.errors)) " failed at a server" @if total.tool_errors > 0 { ", " (words::counted(total.tool_errors as usize, "tool error")) } } }
            div { dt { "Denied" } dd { b { (count(denied(total))) } (words::percent(denied(total), total.calls)) " of all calls" } }
            div { dt { "Latency, p99" } dd { b { (time(total.p99_us)) } "median " (time(total.p50_us)) } }
            div { dt { "Waiting" } dd { b { (words::or_dash(waiting.map(|waiting| count(waiting.open.into())))) } "for a person's approval" } }
        }
    }
}

fn charts(figures: &Figures) -> Markup {
    let series = |name: &str,
                  colour,
                  format: fn(u64) -> String,
                  value: &dyn Fn(&Point) -> Option<u64>| Series {
        name: name.to_owned(),
        colour,
        values: figures.points.iter().map(value).collect(),
        summary: value(&figures.total).map(format).unwrap_or_default(),
    };
    let calls = [
        series("passed", 0, count, &|point| {
            Some(
                point
                    .calls
                    .saturating_sub(denied(point) + point.errors + point.tool_errors),
            )
        }),
        series("denied", 1, count, &|point| Some(denied(point))),
        series("tool errors", 2, count, &|point| Some(point.tool_errors)),
        series("failed", 5, count, &|point| Some(point.errors)),
    ];
    let mut codes: Vec<_> = figures.total.denied.iter().collect();
    codes.sort_by_key(|(_, times)| Reverse(**times));
    let has_colour = |code: &str| CODES.iter().any(|(known, _)| *known == code);
    let others: Vec<_> = codes
        .iter()
        .map(|(code, _)| code.as_str())
        .filter(|code| !has_colour(code))
        .collect();
    let known = CODES
        .iter()
        .filter(|(code, _)| figures.total.denied.contains_key(*code));
    let known = known.map(|(code, colour)| {
        series(code, *colour, count, &|point| {
            point.denied.get(*code).copied()
        })
    });
    let mut denials: Vec<_> = known.collect();
    if let Some(first) = others.first() {
        let name = if others.len() == 1 {
            (*first).to_owned()
        } else {
            format!("{first} and {} more", others.len() - 1)
        };
        denials.push(series(&name, 5, count, &|point| {
            Some(
                others
                    .iter()
                    .filter_map(|code| point.denied.get(*code))
                    .sum(),
            )
        }));
    }
    if denials.is_empty() {
        denials.push(series("none", 5, count, &|_| None));
    }
    let latency = [
        series("p99", 0, words::latency, &|point| point.p99_us),
        series("median", 3, words::latency, &|point| point.p50_us),
    ];
    let slot_s = u64::from(figures.step_s);
    let each = html! { span.muted.small { "per " @match slot_s { 1 => "second", 60 => "minute", 61.. => { (slot_s / 60) " min" }, _ => { (slot_s) " s" } } } };
    let bars = |about, series| Chart {
        about,
        marks: Marks::StackedBars,
        series,
        slot_s,
        format: words::compact,
        top_min: 4,
    };
    let lines = Chart {
        about: "Latency over time",
        marks: Marks::Lines,
        series: &latency,
        slot_s,
        format: words::latency,
        top_min: 1_000,
    };
    html! {
        div.charts #charts {
            (ui::card("Calls", each.clone(), html! { (bars("Calls over time", &calls[..])) }))
            (ui::card("Denials by code", each, html! { (bars("Denials over time", &denials[..])) }))
            (ui::card("Latency", html! {}, html! { (lines) }))
        }
    }
}

fn limit_list(visit: &Visit, limits: &Limits) -> Markup {
    let full: Vec<_> = limits
        .counters
        .iter()
        .filter(|counter| counter.used_permille >= NEARLY_FULL)
        .collect();
    html! {
        @if let Some(why) = &limits.problem { div.pad { (ui::notice(Tone::Bad, html! { b { "No quota can be leased: " } (ui::message(why)) })) } }
        @if full.is_empty() { (ui::nothing("No limit is nearly used up.")) }
        (limits::items(visit, &full, |_| html! {}))
    }
}

fn denial_list(visit: &Visit, denials: &AuditPage) -> Markup {
    html! {
        @if denials.lines.is_empty() { (ui::nothing("Nothing was denied in the last hour.")) }
        ul.items {
            @for line in &denials.lines {
                @let server = line.server.as_deref().unwrap_or_default();
                @let rule = line.rule.as_deref().unwrap_or_default();
                li {
                    div {
                        span.clip {
                            a.plain href=(activity::url(visit, "request", line.request.as_deref().unwrap_or_default())) { (ui::text(calls::subject(line))) }
                            span.muted { " · " (ui::text(line.grant.as_deref().unwrap_or_default())) }
                        }
                        span.clip.muted.small {
                            @match &line.policy {
                                Some(policy) => a.plain href=(policy_url(visit, &policy.name, server, rule)) { (ui::text(&calls::why(line))) },
                                None => (ui::text(server)),
                            }
                        }
                    }
                    (ui::badge(if matches!(line.code.as_deref(), Some("limit" | "approval")) { Tone::Warn } else { Tone::Bad }, line.code.as_deref().unwrap_or("denied")))
                    span.muted.small.when { (words::relative_text(&line.time)) }
                }
            }
        }
    }
}

/// Those that fail, then the busiest.
fn server_list(visit: &Visit, health: &HealthList) -> Markup {
    let mut all: Vec<_> = health.servers.iter().collect();
    let is_ill = |state| matches!(state, HealthState::Failing | HealthState::Degraded);
    all.sort_by_key(|health| {
        (
            health.state != HealthState::Failing,
            !is_ill(health.state),
            Reverse(health.calls),
        )
    });
    let ill = all.iter().filter(|health| is_ill(health.state)).count();
    html! {
        @if all.is_empty() { (ui::nothing("There is no server yet.")) }
        ul.items {
            @for health in all.iter().take(ROWS) {
                li {
                    div {
                        a.plain.clip href=(servers::url(visit, &health.server)) { (ui::text(&health.server)) }
                        span.clip.muted.small {
                            @match health.last_error.as_ref().filter(|_| is_ill(health.state)) {
                                Some(why) => (ui::text(why)),
                                None => {
                                    (words::counted(health.calls as usize, "call"))
                                    @if let Some(us) = health.p99_us { " · p99 " (words::latency(us)) }
                                }
                            }
                        }
                    }
                    (servers::health_state(health))
                }
            }
        }
        @if ill > ROWS { footer.pager { (ill) " servers are not healthy." } }
    }
}

async fn steps(visit: &Visit) -> Reply {
    let (servers, policies) = (
        first(visit, Kind::Server).await?,
        first(visit, Kind::Policy).await?,
    );
    let name = |found: &SearchPage| {
        found
            .resources
            .first()
            .map(|found| found.name.clone())
            .unwrap_or_default()
    };
    let (server, policy) = (name(&servers), name(&policies));
    let steps = [
        (
            "Add a server",
            "Name the MCP server that your agents call. Tollgate lists its tools and rates their risk.",
            visit.url("servers/new"),
            servers.total > 0,
        ),
        (
            "Give it a policy",
            "Choose for each tool: allow, limit, ask a person, deny or hide. A draft from the risks is one click.",
            visit.url_with("policies/new", &[("server", &server)]),
            policies.total > 0,
        ),
        (
            "Connect a client",
            "Create a grant, and paste its block into Claude Code, Cursor, VS Code or any other client.",
            visit.url_with("grants/new", &[("server", &server), ("policy", &policy)]),
            false,
        ),
    ];
    let next = steps.iter().position(|(.., is_done)| !is_done);
    let body = html! {
        ol.card.steps {
            @for (index, (title, advice, url, is_done)) in steps.iter().enumerate() {
                li aria-current=[(next == Some(index)).then_some("step")] {
                    @if *is_done { span.step.done { (Icon::Check) span.unseen { "Done" } } } @else { span.step { (index + 1) } }
                    div { h2 { (title) } p.muted { (advice) } }
                    @if next == Some(index) && visit.may::<Put>() { a.button.primary href=(url) { (title) (Icon::Forward) } }
                }
            }
        }
        p.muted { "Do you have an " code { ".mcp.json" } " already? " code { "tollgate import" } " turns it into servers and grants." }
    };
    let about = html! { "Three steps, and every tool call of your agents passes a policy." };
    Ok(Page::new(Section::Overview, "Welcome to Tollgate", body)
        .about(about)
        .live(3_000)
        .into())
}

//! Servers: their health and their tools.

pub(super) mod changes;
mod conflict;
mod connections;
mod form;
mod limits;
mod pasted;
mod prices;
mod save;

use super::{
    Failure, Page, Reply, Section, Visit, activity, laptop, resources, stops,
    ui::{
        self, Confirm, Icon, Tone,
        field::hidden,
        list::{Listing, table},
        words::{self, count},
    },
};
use axum::{
    Router,
    routing::{get, post},
};
use maud::{Markup, html};
use proto::admin::{
    EndSession, GetSessions, SessionRow,
    control::{Delete, Resource},
    pins::SettleTool,
    servers::{GetHealth, GetTools, Health, HealthState, Risk, TestServer, Tested, Tool, Tools},
    stop::{GetStops, StopScope},
};
use proto_ledger::control::Kind;
use std::time::Duration;
use tokio::time::timeout;

/// Characters of a tool's description that are shown.
const DESCRIPTION_CHARS: usize = 240;
/// Sessions that are listed.
const SESSIONS_MAX: usize = 20;
/// How long a page waits for a server's tools. The gateway goes on asking, and the page shows them when it is refreshed.
const TOOLS_WAIT: Duration = Duration::from_millis(1_500);

pub(super) fn router() -> Router {
    Router::new()
        .route("/servers", get(list))
        .route("/servers/show", get(show))
        .route("/servers/new", get(form::new))
        .route("/servers/change", get(form::change))
        .route("/servers/definitions", get(changes::show))
        .route("/servers/accept", post(changes::accept))
        .route("/servers/settle", post(settle))
        .route("/servers/save", post(save::save))
        .route("/servers/price", post(prices::save))
        .route("/servers/test", post(test))
        .route("/servers/connect", post(connections::connect))
        .route("/servers/disconnect", post(connections::disconnect))
        .route("/servers/delete", post(delete))
        .route("/servers/end-session", post(end_session))
}

pub(super) fn url(visit: &Visit, name: &str) -> String {
    visit.url_with("servers/show", &[("name", name)])
}

pub(super) fn health_state(health: &Health) -> Markup {
    let tone = match health.state {
        HealthState::Unused => Tone::Plain,
        HealthState::Healthy => Tone::Good,
        HealthState::Degraded => Tone::Warn,
        HealthState::Failing => Tone::Bad,
    };
    ui::state(tone, health.word())
}

pub(super) fn state(server: &Resource, health: &Health, is_stopped: bool) -> Markup {
    match server.state.as_str() {
        "active" if is_stopped => ui::state(Tone::Bad, "stopped"),
        "active" => health_state(health),
        other => ui::state(Tone::Bad, other),
    }
}

/// The URL or the program in a summary.
pub(super) fn target(server: &Resource) -> &str {
    server
        .summary
        .split_once(' ')
        .map_or("", |(_transport, target)| target)
}

async fn list(visit: Visit) -> Reply {
    if !visit.api.has_gateway() {
        return laptop::list::show(visit).await;
    }
    let listing: Listing = visit.query()?;
    let (found, health, stops) = tokio::join!(
        resources::search(&visit, Kind::Server, &listing),
        visit.call(GetHealth::default()),
        visit.call(GetStops {}),
    );
    let (found, health, stops) = (
        found?,
        health.unwrap_or_default(),
        stops.unwrap_or_default().stops,
    );
    let unknown = Health::default();
    let rows = html! {
        @for server in &found.resources {
            @let health = health.servers.iter().find(|health| health.server == server.name).unwrap_or(&unknown);
            tr {
                td { a.name href=(url(&visit, &server.name)) { (ui::text(&server.name)) } " " (ui::origin(&server.origin))
                    @if health.changed_definitions > 0 { " " (ui::badge(Tone::Warn, "changed")) }
                }
                td { (state(server, health, stops::covers(&stops, StopScope::Server, &server.name))) }
                td.wide.fill { span.clip.mono.muted { (ui::text(target(server))) } }
                td.num.wide { (words::or_dash(health.tools.map(|tools| count(tools as u64)))) }
                td.num { (count(health.calls)) }
                td.num.wide { (words::or_dash((health.calls > 0).then(|| words::percent(health.errors, health.calls)))) }
                td.num.wider { (words::or_dash(health.p99_us.map(words::latency))) }
            }
        }
    };
    let columns = [
        ("Name", ""),
        ("Health", ""),
        ("Target", "wide"),
        ("Tools", "num wide"),
        ("Calls", "num"),
        ("Errors", "num wide"),
        ("p99", "num wider"),
    ];
    let add = html! { @if visit.may_add() { (ui::primary_link(&visit.url("servers/new"), Icon::Plus, "Add server")) } };
    let is_empty = found.total == 0 && listing.q.is_empty();
    let about = "The MCP servers behind this gateway, and how they did in the last minutes.";
    let advice =
        "Add the MCP servers that your agents call. Each gets an endpoint at this gateway.";
    let body = html! {
        @if is_empty {
            div.card { (ui::empty(Icon::Server, "No servers yet", advice, add.clone())) }
        } @else {
            (listing.search("Search servers", html! {}))
            (ui::gaps(&health.unheard, &[]))
            div.card #list {
                @if found.total == 0 { (ui::nothing("No server has this in its name.")) } @else { (table(&columns, rows)) }
                (listing.pager(&visit, found.total))
            }
        }
    };
    let page = Page::new(Section::Servers, "Servers", body).about(html! { (about) });
    Ok(if is_empty { page } else { page.actions(add) }
        .live(3_000)
        .into())
}

async fn show(visit: Visit) -> Reply {
    if !visit.api.has_gateway() {
        return laptop::server::show(visit).await;
    }
    let (name, listing) = (
        visit.query::<resources::Named>()?.name,
        visit.query::<Listing>()?,
    );
    let (server, document) = resources::one(&visit, Kind::Server, &name).await?;
    let tools = GetTools {
        server: name.clone(),
        search: listing.text(),
        skip: listing.skip(),
        limit: Some(listing.rows),
        ..GetTools::default()
    };
    // First the tools: asking for them is what tells the health of a server that nobody has used.
    let tools = timeout(TOOLS_WAIT, visit.call(tools)).await.ok();
    let (health, sessions, stops, recent, connections, grants) = tokio::join!(
        visit.call(GetHealth {
            server: Some(name.clone()),
            ..GetHealth::default()
        }),
        visit.call(GetSessions {}),
        visit.call(GetStops {}),
        activity::recent(&visit, "server", &name),
        connections::card(&visit, &name),
        super::access::grants_card(&visit, &name),
    );
    let health = health
        .ok()
        .and_then(|found| found.servers.into_iter().next())
        .unwrap_or_default();
    let is_stopped = stops::covers(&stops.unwrap_or_default().stops, StopScope::Server, &name);
    let mut sessions = sessions.map(|held| held.sessions).unwrap_or_default();
    sessions.retain(|session| session.server == name);
    let is_ill = matches!(health.state, HealthState::Failing | HealthState::Degraded);
    let limits = limits::card(&visit, &health).await;
    let unknown = Tools::default();
    let listed = tools.as_ref().and_then(|tools| tools.as_ref().ok());
    let document = document.filter(|_| server.version.is_some());
    let prices = prices::card(
        &visit,
        &name,
        document.as_deref(),
        listed.unwrap_or(&unknown),
    );
    let body = html! {
        (resources::why_not_active(&server))
        @if let Some(why) = health.last_error.as_ref().filter(|_| is_ill) {
            (ui::notice(Tone::Bad, html! { b { "Last error" @if let Some(time) = &health.last_failure { ", " (words::relative_text(time)) } ": " } (ui::message(why)) }))
        }
        @for address in health.addresses.iter().filter(|own| own.is_ill() && health.addresses.len() > 1) {
            (ui::notice(Tone::Warn, ui::message(&format!("The address {}.", address.sentence()))))
        }
        @if health.loses_sessions { (ui::notice(Tone::Warn, ui::message(&format!("This server {}.", Health::HIDDEN_REPLICAS)))) }
        (changes::notice(&visit, &health))
        (figures(&server, &health, is_stopped))
        (limits)
        (connections)
        (grants)
        (tool_card(&visit, &name, &listing, tools))
        (prices)
        (recent)
        @if !sessions.is_empty() { (session_card(&visit, &sessions)) }
    };
    let about =
        html! { code { (ui::text(target(&server))) } " · " (resources::provenance(&server)) };
    let page = Page::new(Section::Servers, &name, body)
        .about(about)
        .back(visit.url("servers"), "Servers");
    Ok(page
        .actions(actions(&visit, &server, is_stopped))
        .live(5_000)
        .into())
}

fn actions(visit: &Visit, server: &Resource, is_stopped: bool) -> Markup {
    let name = server.name.as_str();
    let fields = || html! { (visit.token()) (visit.return_here()) (hidden("name", name)) };
    html! {
        @if visit.may::<TestServer>() {
            form method="post" action=(visit.url("servers/test")) data-in-place { (fields()) button.button { (Icon::Refresh) "Test" } }
        }
        @if visit.may_add() { (ui::link_button(&visit.url_with("servers/change", &[("name", name)]), Icon::Edit, "Change")) }
        @if !is_stopped { (stops::button(visit, StopScope::Server, name, "Stop")) }
        @if visit.may::<Delete>() && server.origin != "file" {
            (Confirm {
                id: "delete",
                verb: "Delete",
                question: &format!("Delete {name}?"),
                consequence: "Its endpoint disappears, with all keys and connections for it. No grant may still name it.",
                action: &visit.url("servers/delete"),
                fields: fields(),
            })
        }
        @if visit.may_add() { (ui::primary_link(&visit.url_with("policies/new", &[("server", name)]), Icon::Policy, "New policy")) }
    }
}

fn figures(server: &Resource, health: &Health, is_stopped: bool) -> Markup {
    html! {
        dl.card.figures #figures {
            div { dt { "Health" } dd {
                b { (state(server, health, is_stopped)) }
                @match &health.last_success { Some(time) => { "last success " (words::relative_text(time)) } None => "no success yet" }
            } }
            div { dt { "Calls" } dd { b { (count(health.calls)) } "in the last minutes" } }
            div { dt { "Errors" } dd { b { (words::percent(health.errors, health.calls)) } (words::counted(health.errors as usize, "call")) @if health.tool_errors > 0 { ", and " (words::counted(health.tool_errors as usize, "tool error")) } } }
            div { dt { "Latency, p99" } dd {
                b { (words::or_dash(health.p99_us.map(words::latency))) } "median " (words::or_dash(health.p50_us.map(words::latency)))
            } }
        }
    }
}

fn tool_card(
    visit: &Visit,
    name: &str,
    listing: &Listing,
    tools: Option<Result<Tools, Failure>>,
) -> Markup {
    let body = match &tools {
        None => ui::nothing("Asking the server for its tools…"),
        Some(Err(failure)) => failure.part(),
        Some(Ok(found)) if found.total == 0 => ui::nothing(if listing.q.is_empty() {
            "It has no tools."
        } else {
            "No tool has this in its name."
        }),
        Some(Ok(found)) => html! {
            @let columns = [("Tool", ""), ("Class", "wide"), ("Risk", ""), ("Why", "wider"), ("Price", "")];
            (table(&columns[..columns.len() - usize::from(found.prices.is_none())], html! { @for tool in &found.tools { (tool_row(visit, name, tool, found)) } }))
            (listing.pager(visit, found.total))
        },
    };
    ui::card(
        "Tools",
        html! { a href=(changes::url(visit, name)) { "Changed definitions" } (listing.search("Search tools", hidden("name", name))) },
        body,
    )
}

fn tool_row(visit: &Visit, server: &str, tool: &Tool, found: &Tools) -> Markup {
    let overrides = found.overrides.get(&tool.name);
    let tone = match tool.risk {
        Risk::Low => Tone::Good,
        Risk::Medium => Tone::Warn,
        Risk::High | Risk::Critical => Tone::Bad,
    };
    let description: String = tool
        .description
        .split_whitespace()
        .flat_map(|word| word.chars().chain([' ']))
        .take(DESCRIPTION_CHARS)
        .collect();
    html! {
        tr {
            td.fill.most {
                b.clip { (ui::text(&tool.name)) }
                (ui::description(tool, &description))
                @if let Some(overrides) = overrides {
                    details.description {
                        summary.muted.small {
                            (ui::badge(Tone::Accent, "override")) " "
                            @match overrides.get("name") {
                                Some(name) => { "Agents call it " code { (ui::text(name)) } }
                                None => "What agents see instead",
                            }
                        }
                        pre { @for (key, text) in overrides { (ui::text(key)) ": " (ui::lines(text)) "\n" } }
                    }
                }
            }
            td.wide.nowrap { (ui::text(&tool.class)) }
            td { div.row.unbroken { (ui::badge(tone, tool.risk.as_str())) (settle_button(visit, server, tool)) } }
            td.wider.muted.small { (ui::message(&tool.reason)) }
            @if let Some(prices) = &found.prices {
                td.key { @match prices.get(&tool.name) { Some(price) => (ui::text(price)), None => span.muted.nowrap { "no price" } } }
            }
        }
    }
}

/// The form has the digest, so that it settles only the definition that was shown.
fn settle_button(visit: &Visit, server: &str, tool: &Tool) -> Markup {
    let digest = tool
        .digest
        .as_ref()
        .filter(|_| tool.not_sure && visit.may::<SettleTool>());
    html! {
        @if let Some(digest) = digest {
            form method="post" action=(visit.url("servers/settle")) data-in-place data-steady id={ "settle-" (digest) } {
                (visit.token()) (visit.return_here())
                (hidden("name", server)) (hidden("tool", &tool.name)) (hidden("digest", digest))
                button.button.small title="The guess is not sure. Say that this definition is harmless" { span { "Settle" span.wide { " as harmless" } } }
            }
        }
    }
}

fn session_card(visit: &Visit, sessions: &[SessionRow]) -> Markup {
    let rows = html! {
        @for session in sessions.iter().take(SESSIONS_MAX) {
            tr {
                td.mono { (session.session) }
                td { (ui::text(session.grant.as_deref().unwrap_or("all grants"))) }
                td.num.wide { (session.in_flight) }
                td.num.wide { (words::span(session.idle_s * 1_000)) }
                td.num {
                    @if visit.may::<EndSession>() {
                        form method="post" action=(visit.url("servers/end-session")) data-in-place {
                            (visit.token()) (visit.return_here())
                            button.button.small name="name" value=(session.session) { "End" }
                        }
                    }
                }
            }
        }
    };
    let columns = [
        ("Session", ""),
        ("Grant", ""),
        ("In flight", "num wide"),
        ("Idle", "num wide"),
        ("", ""),
    ];
    ui::card(
        "Sessions on this node",
        html! { span.muted.small { (count(sessions.len() as u64)) } },
        table(&columns, rows),
    )
}

/// What a test has found, as a sentence.
fn verdict(tested: Tested) -> Result<String, Failure> {
    match tested.error {
        Some(why) => Err(Failure::new(http::StatusCode::BAD_GATEWAY, why)),
        None => Ok(format!(
            "It answered in {} ms, with {}.",
            tested.took_ms,
            words::counted(tested.tools, "tool")
        )),
    }
}

async fn test(visit: Visit) -> Reply {
    let resources::Named { name } = visit.form()?;
    visit.go_back(visit.call(TestServer { name }).await.and_then(verdict))
}

async fn settle(visit: Visit) -> Reply {
    #[derive(serde::Deserialize)]
    struct Form {
        name: String,
        tool: String,
        digest: String,
    }
    let Form {
        name: server,
        tool,
        digest,
    } = visit.form()?;
    let done = visit
        .call(SettleTool {
            server,
            tool,
            digest,
        })
        .await;
    visit
        .go_back(done.map(|_| "The doubt is settled for the definition that was shown.".to_owned()))
}

async fn delete(visit: Visit) -> Reply {
    resources::delete(&visit, Kind::Server, "servers").await
}

async fn end_session(visit: Visit) -> Reply {
    let session = visit.form::<resources::Named>()?.name;
    let done = visit.call(EndSession { session }).await;
    visit.go_back(done.map(|_| "The session is ended.".to_owned()))
}

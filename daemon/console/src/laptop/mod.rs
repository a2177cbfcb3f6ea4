//! The screens of a machine without a gateway.
//!
//! `today` shows a `day` of calls. `list` and `server` show what will happen to the next call, with
//! the baseline, the policies and the exceptions combined, and `change` receives their forms.

mod change;
mod day;
pub(super) mod list;
pub(super) mod server;
pub(super) mod today;

pub(super) use change::{confirm_any_code, router};

use super::{
    Failure, Visit,
    ui::{self, Tone, words},
};
use daemon_api::local::{GuardedClient, Unprotected};
use daemon_base::terminal::capital;
use maud::{Markup, html};
use proto::policy::outlook::{ListedTarget, Outcome, ServerOutlook, exception_reach};

/// For pages that offer an exception, and do not know the server's other entries.
pub(super) const SHARED_EXCEPTIONS: &str = "An exception holds for every client that has the same \
    entry for this server. The server's page names them.";

const OUTCOMES: [Outcome; 3] = [Outcome::Passes, Outcome::Asks, Outcome::Denied];

fn tone(outcome: Outcome) -> Tone {
    match outcome {
        Outcome::Passes => Tone::Good,
        Outcome::Asks => Tone::Warn,
        Outcome::Denied => Tone::Bad,
    }
}

async fn outlook(
    visit: &Visit,
    server: &str,
    entry: Option<String>,
) -> Result<ServerOutlook, Failure> {
    let server = server.to_owned();
    visit
        .local(move |local| local.outlook(&server, entry.as_deref()))
        .await
}

/// Which of a server's entries a change affects, where that is not plain.
fn reach_of_changes(outlook: &ServerOutlook) -> Option<String> {
    let of_entry = (outlook.targets.len() > 1).then(|| {
        let clients = exception_reach(&outlook.exception_clients);
        format!("{clients} It lapses when that entry's values change.")
    });
    let reach = outlook.reach_under_hook.clone().or(of_entry)?;
    Some(format!(
        "Denying a tool, or undoing that, holds for all entries and clones. {reach}"
    ))
}

/// How many tools have each outcome.
fn tally(outlook: &ServerOutlook) -> Markup {
    html! {
        @for outcome in OUTCOMES {
            @let tools = outlook.tools.iter().filter(|tool| tool.outcome == outcome).count();
            @let verb = match (outcome, tools) {
                (Outcome::Passes, 2..) => "pass",
                (Outcome::Asks, 2..) => "ask",
                _ => outcome.as_str(),
            };
            @if tools > 0 { (ui::state(tone(outcome), &format!("{tools} {verb}"))) }
        }
    }
}

/// `Claude Code in shop`
fn client_in(client: &str, project: Option<&str>) -> Markup {
    html! {
        (ui::text(client))
        @if let Some(path) = project { " in " span title=(ui::text(path)) { (ui::text(words::folder(path))) } }
    }
}

fn target_name(target: &ListedTarget) -> Markup {
    html! {
        (client_in(&target.client, target.project.as_deref()))
        @if let Some(name) = &target.reported_name { ", " (ui::text(name)) }
        @if target.is_outside { ", started outside it" }
    }
}

/// How much of each client is guarded.
fn clients_card(clients: &[GuardedClient]) -> Markup {
    let body = html! {
        ul.items {
            @for client in clients {
                @let (tone, word) = if client.is_whole { (Tone::Good, "all guarded") } else { (Tone::Warn, "not all guarded") };
                li {
                    div {
                        span.call { (client_in(client.client, client.project.as_deref())) }
                        span.call.muted.small {
                            (ui::text(&capital(&client.extent))) "."
                            @if let Some(why) = &client.why { " " (ui::message(&capital(why))) "." }
                            @for note in &client.notes { " " (ui::message(&ui::text(note))) }
                        }
                    }
                    span.nowrap { (ui::state(tone, word)) }
                }
            }
        }
    };
    html! { @if !clients.is_empty() { div #clients { (ui::card("Your clients", html! {}, body)) } } }
}

fn unprotected_card(unprotected: &Result<Unprotected, Failure>) -> Markup {
    let body = unprotected.as_ref().map_or_else(Failure::part, |found| html! {
        @if found.servers.is_empty() { (ui::nothing("Every server that Tollgate has found is protected.")) }
        ul.items {
            @for server in &found.servers {
                li { div {
                    span.call { (ui::text(&server.name)) span.muted { " · " (client_in(server.client, server.project.as_deref())) } }
                    span.call.muted.small { (ui::message(&capital(&server.why))) }
                } }
            }
        }
        footer.muted.small { p { (ui::message(found.unseen)) } }
    });
    html! { div #unprotected { (ui::card("Not protected", html! {}, body)) } }
}

//! Counters as the overview, a grant's page and the cluster's page show them, and what an operator does to one.

use super::{
    Failure, Reply, Visit,
    ui::{self, Confirm, Tone, field::hidden, words},
};
use axum::{Router, routing::post};
use maud::{Markup, html};
use proto::{
    admin::{
        Binding, Counter, GetGrant, GetLimits, Limits,
        access::GetGrantCounters,
        members::{Credit, OpenWindows, Reset},
    },
    policy::Budget,
};
use serde::Deserialize;

/// Most grants of a person whose shared limits are shown.
const GRANTS_MAX: usize = 8;
const ITEMS_MAX: usize = 20;

pub(super) fn router() -> Router {
    Router::new()
        .route("/limits/reset", post(reset))
        .route("/limits/credit", post(credit))
        .route("/limits/open", post(open))
}

/// `server/policy/tool/counter` as the tool and its counter, and the server.
fn name(counter: &Counter) -> (String, &str) {
    if let Some(grant) = Budget::grant_of(&counter.limit) {
        let kind = if is_of_grant(counter) {
            "A person's budget in"
        } else {
            "Budget of"
        };
        return (format!("{kind} {grant}"), "");
    }
    let Some((server, rest)) = counter.limit.split_once('/') else {
        return ("A limit in another node's files".to_owned(), "");
    };
    let rest = rest.split_once('/').map_or(rest, |(_policy, rest)| rest);
    let name = match rest.rsplit_once('/') {
        Some(("*", name)) => format!("all tools · {name}"),
        Some(("(all)", "_in_flight")) => "all calls".to_owned(),
        Some(("(all)", name)) => format!("all calls · {name}"),
        Some((tool, name)) if !name.starts_with(['_', '#']) => format!("{tool} · {name}"),
        Some((tool, _)) => tool.to_owned(),
        None => rest.to_owned(),
    };
    (name, server)
}

/// Whether a grant's id may name the counter. A client without a session counts under its grant.
pub(super) fn is_of_grant(counter: &Counter) -> bool {
    matches!(counter.scope.as_str(), "grant" | "caller" | "session")
}

/// The counters that a grant shares with others: those of its policies with `scope: server` or `all`.
pub(super) async fn shared_by(visit: &Visit, grant: &str) -> Result<Vec<Counter>, Failure> {
    let active = visit
        .call(GetGrant {
            id: grant.to_owned(),
        })
        .await;
    let bindings = active.map(|own| own.servers).unwrap_or_default();
    let mut counters = matching(visit, grant).await?;
    counters.retain(|counter| !is_of_grant(counter) && is_bound(counter, grant, &bindings));
    Ok(counters)
}

/// The counters that a grant shares with nobody, or that each of its people has, the fullest first.
pub(super) async fn own_by(
    visit: &Visit,
    grant: &str,
    has_people: bool,
) -> Result<Limits, Failure> {
    if has_people {
        let grant = grant.to_owned();
        return visit.call(GetGrantCounters { grant }).await.map(in_force);
    }
    let request = GetLimits {
        filter: Some(grant.to_owned()),
        top: None,
    };
    let mut found = in_force(visit.call(request).await?);
    found
        .counters
        .retain(|counter| is_of_grant(counter) && grant_of(counter) == grant);
    found
        .counters
        .sort_by_key(|counter| std::cmp::Reverse(counter.used_permille));
    // That remark is about searching by name, which the reader of a grant's page has not done.
    found.incomplete = None;
    Ok(found)
}

/// A person's own counters, and those that their grants share, the fullest first.
pub(super) async fn of_person(
    visit: &Visit,
    key: &str,
    grants: &[&String],
) -> Result<Vec<Counter>, Failure> {
    let mut counters = matching(visit, &format!("person/{key}")).await?;
    for grant in grants.iter().take(GRANTS_MAX) {
        counters.extend(shared_by(visit, grant).await?);
    }
    counters.sort_by_cached_key(|own| (std::cmp::Reverse(own.used_permille), own.counter.clone()));
    counters.dedup_by(|one, other| one.counter == other.counter);
    Ok(counters)
}

pub(super) async fn matching(visit: &Visit, text: &str) -> Result<Vec<Counter>, Failure> {
    let request = GetLimits {
        filter: Some(text.to_owned()),
        top: None,
    };
    Ok(in_force(visit.call(request).await?).counters)
}

/// The pages of a grant and of a person show only what the next call is charged to.
fn in_force(mut limits: Limits) -> Limits {
    limits.counters.retain(|counter| !counter.has_ended());
    limits
}

/// Whether the counter is of this grant's budget, or of one of its policies. One that all servers
/// share has the name of any.
pub(super) fn is_bound(counter: &Counter, grant: &str, bindings: &[Binding]) -> bool {
    if let Some(owner) = Budget::grant_of(&counter.limit) {
        return owner == grant;
    }
    let mut parts = counter.limit.split('/');
    let server = parts.next();
    let policy = parts.next();
    let is_everywhere = matches!(&*counter.scope, "all" | "caller");
    bindings.iter().any(|binding| {
        (is_everywhere || server == Some(&binding.server)) && policy == binding.policy.as_deref()
    })
}

/// A person's counter is named `person`, a slash, and their key.
pub(super) fn grant_of(counter: &Counter) -> &str {
    counter.scope_value.split('/').next().unwrap_or_default()
}

/// The first of these counters, with budgets before all others, and how many are left out.
pub(super) fn list(visit: &Visit, counters: &[Counter]) -> Markup {
    first_items(visit, counters, |counter| actions(visit, counter))
}

/// The same for a person's page, where nobody expects a button to affect the whole team.
pub(super) fn list_of_person(visit: &Visit, counters: &[Counter]) -> Markup {
    first_items(visit, counters, |counter| {
        html! {
            @if is_of_grant(counter) { (actions(visit, counter)) } @else { (ui::badge(Tone::Plain, "shared")) }
        }
    })
}

fn first_items(visit: &Visit, counters: &[Counter], more: impl Fn(&Counter) -> Markup) -> Markup {
    let mut sorted = Vec::from_iter(counters);
    sorted.sort_by_key(|counter| Budget::grant_of(&counter.limit).is_none());
    sorted.truncate(ITEMS_MAX);
    html! {
        (items(visit, &sorted, more))
        @if counters.len() > ITEMS_MAX {
            p.pad.muted.small { "This list leaves out " (counters.len() - ITEMS_MAX) " more. " code { "tollgate limits show" } " has all." }
        }
    }
}

/// A list in which all amounts have the same decimals. Counts of calls stay whole numbers.
pub(super) fn items(
    visit: &Visit,
    counters: &[&Counter],
    more: impl Fn(&Counter) -> Markup,
) -> Markup {
    let used = words::decimals_of(counters.iter().map(|counter| &*counter.used));
    let max = words::decimals_of(counters.iter().map(|counter| &*counter.max));
    // Round limits stay short, as in `9.87 of 10`.
    let max = if max == 0 { 0 } else { max.max(used) };
    html! { ul.items { @for counter in counters { (item(visit, counter, usage(counter, [used, max]), more(counter))) } } }
}

pub(super) fn usage(counter: &Counter, decimals: [usize; 2]) -> Markup {
    let has_fractions = Budget::grant_of(&counter.limit).is_some()
        || counter.used.contains('.')
        || counter.max.contains('.');
    let [used, max] = if has_fractions { decimals } else { [0, 0] };
    let used = words::padded(&counter.used, used);
    html! {
        div.usage {
            @if counter.has_ended() {
                span.num.muted { (used) " used " (ui::badge(Tone::Plain, "ended")) }
            } @else {
                span.num {
                    // Only a node that has the limit knows the unit of its amounts.
                    @if counter.limit.is_empty() { b { (words::percent(counter.used_permille, 1_000)) } }
                    @else { b { (used) } span.muted { " of " (words::padded(&counter.max, max)) } }
                }
                (ui::meter(counter.used_permille))
            }
        }
    }
}

/// The limit, who fills it, and how full it is.
fn item(visit: &Visit, counter: &Counter, usage: Markup, more: Markup) -> Markup {
    let (name, server) = name(counter);
    let who = ui::text(&counter.scope_value);
    html! {
        li id={ "counter-" (counter.counter) } {
            div {
                span.clip title=(ui::text(&counter.limit)) { (ui::text(&name)) }
                span.clip.muted.small {
                    @match counter.scope.as_str() {
                        "grant" | "caller" if counter.scope_value.contains('/') => {
                            @let key = counter.scope_value.rsplit('/').next().unwrap_or_default();
                            (super::grants::person_link(visit, key, counter.person.as_deref().unwrap_or(&who)))
                        }
                        "grant" | "caller" if !who.is_empty() => a.plain href=(super::grants::url(visit, grant_of(counter))) { (who) },
                        "all" if Budget::grant_of(&counter.limit).is_some() => a.plain href=(super::grants::url(visit, &counter.scope_value)) { "the whole grant" },
                        "all" | "server" => "all grants",
                        "session" if !who.is_empty() => { (who) " (per session)" }
                        scope => { (scope) " " (who) },
                    }
                    @if let Some(key) = &counter.key { " · " (ui::text(key)) }
                    @if !server.is_empty() { " on " (ui::text(server)) }
                    " · " (counter.window)
                    @if counter.has_ended() { ", no longer counts calls" }
                    @else if let Some(ms) = counter.ends_ms { ", " (words::span(ms)) @if counter.window.starts_with("rolling") { " until a call leaves it" } @else { " left" } }
                }
            }
            (usage)
            @if !counter.has_ended() { (more) }
        }
    }
}

/// What the person may do to a counter. The browser then returns to this page.
pub(super) fn actions(visit: &Visit, counter: &Counter) -> Markup {
    let fields =
        || html! { (visit.token()) (visit.return_here()) (hidden("counter", &counter.counter)) };
    html! {
        @if visit.may::<Credit>() && counter.lost.contains(|c| matches!(c, '1'..='9')) {
            (Confirm {
                id: &format!("credit-{}", counter.counter),
                verb: "Credit",
                question: &format!("Give back {} that was lost when a node died?", words::amount(&counter.lost)),
                consequence: "The node may have used some of this amount without reporting it. Calls can then exceed the limit by that much.",
                action: &visit.url("limits/credit"),
                fields: fields(),
            })
        }
        @if visit.may::<Reset>() && counter.ends_ms.is_some() {
            (Confirm {
                id: &format!("reset-{}", counter.counter),
                verb: "Reset",
                question: &reset_question(counter),
                consequence: "The count goes back to zero, so the whole limit can be used again.",
                action: &visit.url("limits/reset"),
                fields: fields(),
            })
        }
    }
}

/// Names the limit and whom it counts, since a list has those of single people and of teams.
fn reset_question(counter: &Counter) -> String {
    let (name, server) = name(counter);
    let whom = match Budget::grant_of(&counter.limit) {
        _ if is_of_grant(counter) => counter
            .person
            .as_ref()
            .unwrap_or(&counter.scope_value)
            .clone(),
        Some(grant) => format!("everybody who has the grant {grant}"),
        None => "all grants".to_owned(),
    };
    let place = if server.is_empty() {
        String::new()
    } else {
        format!(" on {server}")
    };
    let whom = if whom.is_empty() { "one caller" } else { &whom };
    format!("Reset “{name}”{place} for {whom}?")
}

#[derive(Deserialize)]
struct Chosen {
    counter: String,
}

async fn reset(visit: Visit) -> Reply {
    let Chosen { counter } = visit.form()?;
    let done = visit.call(Reset { counter }).await;
    visit.go_back(done.map(|_| {
        "The limit is reset. Quota that an unreachable node has reserved still counts as used."
            .to_owned()
    }))
}

async fn credit(visit: Visit) -> Reply {
    let Chosen { counter } = visit.form()?;
    let allow_excess = true;
    let done = visit
        .call(Credit {
            counter,
            allow_excess,
        })
        .await;
    visit.go_back(done.map(|done| format!("{} were given back.", words::amount(&done.credited))))
}

async fn open(visit: Visit) -> Reply {
    let done = visit.call(OpenWindows::default()).await;
    visit.go_back(done.map(|_| "The limits admit calls again, from their last known counts. What was spent after those counts can be spent again.".to_owned()))
}

//! Callers who may need an operator: their calls keep failing, or wait for a limit.

use super::{
    Visit, grants, stops,
    ui::{self, Tone, words},
};
use futures_util::future::join_all;
use maud::{Markup, html};
use proto::admin::{
    figures::{CallerCalls, GetFigures},
    people::GetPerson,
    stop::{GetStops, StopScope},
};

const ROWS: usize = 5;

/// A card with the callers whose calls keep failing, if there are any.
pub(super) async fn failing(visit: &Visit, all: &[CallerCalls]) -> Markup {
    let stops = visit.call(GetStops {}).await.unwrap_or_default().stops;
    card(visit, "Calls that keep failing", all, |own| {
        let (scope, target) = own
            .person
            .as_ref()
            .map_or((StopScope::Grant, &own.grant), |person| {
                (StopScope::Person, person)
            });
        html! {
            (ui::badge(Tone::Warn, &format!("{} in a row", words::count(own.calls))))
            @if stops::covers(&stops, scope, target) { (ui::state(Tone::Bad, "stopped")) } @else { (stops::button(visit, scope, target, "Stop")) }
        }
    })
    .await
}

/// A card with those calls that wait for a limit which `is_shown` accepts, if there are any.
pub(super) async fn delayed(visit: &Visit, is_shown: impl Fn(&CallerCalls) -> bool) -> Markup {
    let request = GetFigures {
        seconds: Some(1),
        local: false,
    };
    let mut all = visit.call(request).await.unwrap_or_default().delayed;
    all.retain(is_shown);
    waiting(visit, &all).await
}

pub(super) async fn waiting(visit: &Visit, all: &[CallerCalls]) -> Markup {
    let now_ms = daemon_base::clock::now().unix_ms;
    card(visit, "Waiting for a limit", all, |own| html! {
        span.muted.small { (words::counted(own.calls as usize, "call")) ", for " (words::span(now_ms.saturating_sub(own.since_ms))) }
        (ui::state(Tone::Warn, "waiting"))
    })
    .await
}

async fn card(
    visit: &Visit,
    title: &str,
    all: &[CallerCalls],
    beside: impl Fn(&CallerCalls) -> Markup,
) -> Markup {
    let name = async |own: &CallerCalls| {
        let person = own.person.clone()?;
        let found = visit
            .call(GetPerson {
                person: person.clone(),
            })
            .await;
        Some(found.map_or(person, |found| found.person.described()))
    };
    let names = join_all(all.iter().take(ROWS).map(name)).await;
    let items = html! {
        ul.items {
            @for (own, name) in all.iter().zip(names) {
                li {
                    div {
                        span.clip { (ui::text(&own.tool)) span.muted { " · " (ui::text(&own.server)) } }
                        span.clip.muted.small {
                            @if let Some((person, name)) = own.person.as_ref().zip(name) { (grants::person_link(visit, person, &name)) " · " }
                            a.plain href=(grants::url(visit, &own.grant)) { (ui::text(&own.grant)) }
                        }
                    }
                    (beside(own))
                }
            }
        }
        @if all.len() > ROWS { footer.pager { (all.len() - ROWS) " more" } }
    };
    html! { @if !all.is_empty() { (ui::card(title, html! {}, items)) } }
}

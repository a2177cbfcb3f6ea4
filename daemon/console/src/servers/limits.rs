//! The card of a server's own limits: how full each is, and who uses most of it.

use crate::{
    Visit, followed, grants, limits,
    ui::{self, words},
};
use maud::{Markup, html};
use proto::{
    admin::{
        servers::{Health, ServerLimit},
        trail::{GetUsage, UsageRow},
    },
    policy::SERVER_RULE,
};
use std::cmp::Reverse;

/// Callers that are named beside one limit.
const NAMED_MAX: usize = 3;
/// Callers whose shares are added up, those with the most calls first.
const CALLERS_MAX: u32 = 200;

/// It is empty for a server without limits.
pub(super) async fn card(visit: &Visit, health: &Health) -> Markup {
    if health.limits.is_empty() {
        return html! {};
    }
    let label = format!("{}/{SERVER_RULE}/", health.server);
    let usage = GetUsage {
        by: "grant,person".to_owned(),
        server: Some(health.server.clone()),
        since: Some("1h".to_owned()),
        limit: Some(CALLERS_MAX),
        ..GetUsage::default()
    };
    let (counters, usage) = tokio::join!(
        limits::matching(visit, &label),
        followed::counts(visit, usage)
    );
    let callers = usage.unwrap_or_default().rows;
    let items = html! { ul.items #limits { @for limit in &health.limits {
        @let counter = counters.iter().flatten().find(|own| own.identity == limit.identity);
        li {
            div {
                span.clip { (ui::text(&limit.terms)) }
                span.muted.small { (heaviest(visit, limit, &callers)) }
            }
            @match counter {
                Some(counter) => { (limits::usage(counter, [0, 0])) (limits::actions(visit, counter)) }
                None if counters.is_ok() => span.muted { "unused now" },
                None => span.muted { "not known now" },
            }
        }
    } } };
    ui::card("Limits", html! {}, items)
}

/// The callers whose tool calls have taken most of a limit in the last hour. The trail's totals
/// have no other requests, and no amounts for calls in flight.
fn heaviest(visit: &Visit, limit: &ServerLimit, callers: &[UsageRow]) -> Markup {
    let taken = |row: &UsageRow| {
        let amount = row
            .amounts
            .iter()
            .find(|own| own.identity == limit.identity);
        amount.map(|amount| amount.units)
    };
    let mut shares: Vec<_> = (callers.iter())
        .filter_map(|row| Some((row, taken(row)?)))
        .collect();
    shares.sort_by_key(|(_, units)| Reverse(*units));
    let total = shares.iter().map(|(_, units)| units).sum();
    html! {
        @for (index, (row, units)) in shares.iter().take(NAMED_MAX).enumerate() {
            @let grant = row.key.first().map_or("", String::as_str);
            @if index == 0 { "Most tool calls in the last hour: " } @else { ", " }
            a.plain href=(grants::url(visit, grant)) { (ui::text(row.person_name.as_deref().unwrap_or(grant))) }
            " (" (words::percent(*units, total)) ")"
        }
    }
}

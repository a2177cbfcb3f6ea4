//! The protected servers, each with the tools that do not simply pass, and the unprotected ones.

use super::{outlook, tally, target_name, unprotected_card};
use crate::{
    Page, Reply, Section, Visit, resources, servers,
    ui::{
        self, Icon, Tone,
        list::{Listing, table},
        words,
    },
};
use futures_util::future::join_all;
use maud::{Markup, html};
use proto::{
    admin::servers::{GetHealth, Health},
    policy::outlook::{ExceptionState, Outcome, ServerOutlook},
};
use proto_ledger::control::Kind;

pub(crate) async fn show(visit: Visit) -> Reply {
    let listing: Listing = visit.query()?;
    let found = resources::search(&visit, Kind::Server, &listing).await?;
    let (outlooks, health, unprotected) = tokio::join!(
        join_all(
            found
                .resources
                .iter()
                .map(|server| outlook(&visit, &server.name, None))
        ),
        visit.call(GetHealth::default()),
        visit.local(|local| local.unprotected()),
    );
    let health = health.unwrap_or_default().servers;
    let unknown = Health::default();
    let rows = html! {
        @for (server, outlook) in found.resources.iter().zip(&outlooks) {
            @let health = health.iter().find(|health| health.server == server.name).unwrap_or(&unknown);
            tr {
                td.fill {
                    a.name href=(servers::url(&visit, &server.name)) { (ui::text(&server.name)) }
                    @if health.changed_definitions > 0 { " " (ui::badge(Tone::Warn, "changed")) }
                    span.clip.muted.small { (ui::text(servers::target(server))) }
                }
                @match outlook {
                    Ok(outlook) => (rule_cells(outlook)),
                    Err(_) => { td.muted { "Its page says what to do." } td.wide {} }
                }
                td { (servers::state(server, health, false)) }
            }
        }
    };
    let columns = [
        ("Server", ""),
        ("Tools", ""),
        ("Exceptions", "wide"),
        ("Health", ""),
    ];
    let body = html! {
        @if found.total == 0 && listing.q.is_empty() {
            div.card { (ui::empty(Icon::Server, "No servers yet", "Run `tollgate protect` in your project.", html! {})) }
        } @else {
            (listing.search("Search servers", html! {}))
            div.card.protected #list {
                @if found.total == 0 { (ui::nothing("No server has this in its name.")) } @else { (table(&columns, rows)) }
                (listing.pager(&visit, found.total))
            }
        }
        (unprotected_card(&unprotected))
    };
    let about =
        html! { "The servers that you have protected, and what will happen to their tools." };
    Ok(Page::new(Section::Servers, "Servers", body)
        .about(about)
        .into())
}

fn rule_cells(outlook: &ServerOutlook) -> Markup {
    let asking = outlook
        .tools
        .iter()
        .filter(|tool| tool.outcome == Outcome::Asks);
    let asking = Vec::from_iter(asking.map(|tool| &*tool.name));
    let states = [
        (ExceptionState::InForce, Tone::Accent),
        (ExceptionState::Lapsed, Tone::Plain),
        (ExceptionState::Suspended, Tone::Plain),
    ];
    html! {
        td.fill {
            @if outlook.tools.is_empty() { span.muted { "Not known before its first start" } }
            div.outcomes { (tally(outlook)) }
            @if let [first, _, ..] = &outlook.targets[..] { span.clip.muted.small { "For " (target_name(first)) } }
            @if !asking.is_empty() { span.clip.muted.small.wide { "Asks about " (ui::text(&asking.join(", "))) } }
        }
        td.wide {
            @for (state, tone) in states {
                @let number = outlook.exceptions.iter().filter(|own| own.state == state).count();
                @if number > 0 { (ui::badge(tone, &format!("{} {}", words::count(number as u64), state.as_str()))) " " }
            }
        }
    }
}

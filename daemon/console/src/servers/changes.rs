//! The changed definitions of a server, whole, and their acceptance.
//!
//! This page never refreshes itself: its forms have the digests of the texts that the person has read.

use crate::{
    Page, Reply, Section, Visit, aside,
    resources::Named,
    ui::{self, Icon, Tone, field::hidden, words},
};
use daemon_api::changed_definition::comparison;
use daemon_base::{hash::fingerprint, terminal::capital};
use maud::{Markup, html};
use proto::admin::{
    pins::{AcceptChanges, ChangedDefinition, GetChanges},
    servers::Health,
};
use serde::Deserialize;

/// Most changes of a page, and the bytes of definitions after which no further one is begun.
const CHANGES_MAX: usize = 200;
const PAGE_BYTES: usize = 1 << 20;

pub(super) fn url(visit: &Visit, server: &str) -> String {
    visit.url_with("servers/definitions", &[("name", server)])
}

/// Says that a server has changes that wait, if it has.
pub(crate) fn notice(visit: &Visit, health: &Health) -> Markup {
    html! {
        @if health.changed_definitions > 0 {
            (ui::notice(Tone::Warn, html! {
                "The server " b { (ui::text(&health.server)) } " has " (words::counted(health.changed_definitions, "new or changed definition")) ". "
                a href=(url(visit, &health.server)) { "Review the changes" span.unseen { " of " (ui::text(&health.server)) } }
            }))
        }
    }
}

pub(super) async fn show(visit: Visit) -> Reply {
    #[derive(Deserialize)]
    struct Position {
        skip: Option<usize>,
    }
    let Named { name } = visit.query()?;
    let mut found = visit
        .call(GetChanges {
            server: name.clone(),
        })
        .await?;
    found.changes.sort_by_key(|change| !change.current);
    let total = found.changes.len();
    let skip = visit
        .query::<Position>()?
        .skip
        .filter(|skip| *skip < total)
        .unwrap_or(0);
    let mut bytes = 0;
    let has_room = move |change: &ChangedDefinition| {
        let before = bytes;
        bytes += change.new.len() + change.old.as_ref().map_or(0, String::len);
        before < PAGE_BYTES
    };
    let shown: Vec<_> = found
        .changes
        .into_iter()
        .skip(skip)
        .take(CHANGES_MAX)
        .take_while(has_room)
        .collect();
    let end = skip + shown.len();
    let cards = aside({
        let visit = visit.clone();
        move || cards(&visit, &found.server, &shown)
    });
    let cards = cards.await?;
    let body = html! {
        @if total == 0 {
            @let advice = match (&*found.pin, found.pinned) {
                ("off", _) => "Give the server `pin: watch` to learn of changes.",
                (_, true) => "Every definition that the server has listed is accepted.",
                (_, false) => "No list of this server has passed yet. The first one is pinned.",
            };
            div.card { (ui::empty(Icon::Check, "No change is waiting", advice, html! {})) }
        } @else if !visit.may::<AcceptChanges>() {
            (ui::notice(Tone::Plain, html! { "Accepting a change needs the role admin." }))
        }
        (cards)
        @if end - skip < total {
            footer.pager {
                span { (skip + 1) "–" (end) " of " (total) }
                span.push {}
                @if skip > 0 { a.button.small href=(url(&visit, &name)) { (Icon::Back) "First" } }
                @if end < total { a.button.small href=(visit.here_with("skip", &end.to_string())) rel="next" { "Next" (Icon::Forward) } }
            }
        }
    };
    let about = match &*found.pin {
        "enforce" => {
            "With `pin: enforce`, agents can neither see nor call what has changed until it is accepted."
        }
        "off" => "With `pin: off`, definitions are not compared.",
        _ => {
            "With `pin: watch`, agents get a changed definition at once. Accepting it ends the warning."
        }
    };
    Ok(
        Page::new(Section::Servers, &format!("Definitions of {name}"), body)
            .about(ui::message(about))
            .back(super::url(&visit, &name), "Server")
            .into(),
    )
}

fn cards(visit: &Visit, server: &str, changes: &[ChangedDefinition]) -> Markup {
    let button = |digests: &str, label: &str| {
        html! {
            @if visit.may::<AcceptChanges>() {
                form method="post" action=(visit.url("servers/accept")) data-in-place data-steady id={ "accept-" (fingerprint(digests)) } {
                    (visit.token()) (visit.return_here()) (hidden("name", server)) (hidden("digests", digests))
                    button.button { (Icon::Check) (label) }
                }
            }
        }
    };
    // A change that the server has taken back is accepted only by its own button.
    let current: Vec<_> = changes
        .iter()
        .filter(|change| change.current)
        .map(|change| &*change.digest)
        .collect();
    html! {
        @for (at, change) in changes.iter().enumerate() {
            @let compared = comparison(change);
            (ui::card(&capital(&compared.heading), button(&change.digest, "Accept"), html! {
                div.diff.unnumbered {
                    @for (sign, line) in &compared.lines {
                        @match sign {
                            '+' => { ins { b { "+" } (line) } }
                            '-' => { del { b { "−" } (line) } }
                            _ => { div { b {} (line) } }
                        }
                    }
                }
            }))
            @if at > 0 && at + 1 == current.len() { (button(&current.join(" "), &format!("Accept the {} above", current.len()))) }
        }
    }
}

pub(super) async fn accept(visit: Visit) -> Reply {
    #[derive(Deserialize)]
    struct Form {
        name: String,
        digests: String,
    }
    let Form { name, digests } = visit.form()?;
    let sentence = format!(
        "Accepted {}.",
        words::counted(digests.split_whitespace().count(), "definition")
    );
    let accepted = visit
        .call_with(AcceptChanges { server: name }, digests)
        .await;
    visit.go_back(accepted.map(|_| sentence))
}

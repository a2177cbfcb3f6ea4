//! Marks: which callers have one, which call set it, and their clearing.

use super::{
    Page, Reply, Section, Visit, activity,
    ui::{
        self, Confirm, Icon, Tone,
        field::hidden,
        list::{Listing, table},
        words::relative_text,
    },
};
use axum::{
    Router,
    routing::{get, post},
};
use daemon_base::hash::fingerprint;
use maud::{Markup, html};
use proto::admin::marks::{ClearMarks, GetMarks, MarkOfCaller};
use serde::Deserialize;

pub(super) fn router() -> Router {
    Router::new()
        .route("/marks", get(list))
        .route("/marks/clear", post(clear))
}

/// A button that leads to the marks of a caller, or with an empty name to all.
pub(super) fn link(visit: &Visit, caller: &str) -> Markup {
    ui::link_button(
        &visit.url_with("marks", &[("q", caller)]),
        Icon::Flag,
        "Marks",
    )
}

async fn list(visit: Visit) -> Reply {
    let listing: Listing = visit.query()?;
    let mut found = visit.call(GetMarks::default()).await?;
    let has_any = !found.marks.is_empty() || found.everybody_until.is_some();
    match listing.text().filter(|_| !found.complete) {
        None => found
            .marks
            .retain(|mark| listing.finds(&[&mark.who, &mark.mark])),
        caller => found.marks = visit.call(GetMarks { caller }).await?.marks,
    }
    let columns = [
        ("Caller", ""),
        ("Mark", ""),
        ("Set by", ""),
        ("Since", "num wide"),
        ("Ends", "num wide"),
        ("", ""),
    ];
    let body = html! {
        @if let Some(until) = &found.everybody_until {
            (ui::notice(Tone::Warn, html! { "A backup was restored, so every caller counts as marked. That ends " (relative_text(until)) "." }))
        }
        @if !found.complete { (ui::notice(Tone::Plain, html! { "More callers have marks than can be listed. Search for the whole name of one." })) }
        (listing.search("Search callers and marks", html! {}))
        div.card #list {
            @if !found.marks.is_empty() { (table(&columns, html! { @for mark in listing.rows(&found.marks) { (row(&visit, mark)) } })) }
            @else if listing.text().is_some() { (ui::nothing("No mark matches.")) }
            @else { (ui::empty(Icon::Flag, "No call has left a mark", "A caller appears here when it calls a tool that has `marks` in its policy.", html! {})) }
            (listing.pager(&visit, found.marks.len()))
        }
    };
    let page = Page::new(Section::Grants, "Marks", body)
        .about(html! { "A policy can mark an agent that calls a certain tool, for example one that reads untrusted text, and then apply stricter rules to that agent. A mark ends once the agent has made no call for a while." })
        .back(visit.url("grants"), "Grants")
        .actions(html! { @if has_any { (clear_button(&visit, "clear-all", "Clear all", "every caller", hidden("all", "true"))) } });
    // A search among very many marks reads them all.
    Ok(if found.complete {
        page.live(5_000)
    } else {
        page
    }
    .into())
}

fn row(visit: &Visit, mark: &MarkOfCaller) -> Markup {
    let id = fingerprint(&format!("{} {}", mark.caller, mark.mark));
    html! {
        tr id={ "mark-" (id) } {
            td { b { (ui::text(&mark.title())) } }
            td { (ui::badge(Tone::Warn, &mark.mark)) }
            @if mark.mark == proto_ledger::marks::PRESUMED {
                td { "A backup was restored. Marks that were set after it are lost, so this caller counts as having every mark." }
            } @else {
                td { a href=(activity::url(visit, "request", &mark.request)) { (ui::text(&mark.target)) } span.muted.wide { " on " (ui::text(&mark.server)) } }
            }
            td.num.wide.muted { (relative_text(&mark.since)) }
            td.num.wide.muted { (relative_text(&mark.until)) }
            td.num { (clear_button(visit, &format!("clear-{id}"), "Clear", &mark.who, hidden("caller", &mark.caller))) }
        }
    }
}

fn clear_button(visit: &Visit, id: &str, verb: &str, whose: &str, field: Markup) -> Markup {
    html! {
        @if visit.may::<ClearMarks>() {
            (Confirm {
                id,
                verb,
                question: &format!("Clear all marks of {whose}?"),
                consequence: "The stricter rules for marked agents stop applying. Do this only after the agent has started a new conversation, without the text that it has read.",
                action: &visit.url("marks/clear"),
                fields: html! { (visit.token()) (visit.return_here()) (field) },
            })
        }
    }
}

async fn clear(visit: Visit) -> Reply {
    #[derive(Deserialize)]
    struct Form {
        caller: Option<String>,
        #[serde(default)]
        all: bool,
    }
    let Form { caller, all } = visit.form()?;
    let caveat = match visit.call(ClearMarks { caller, all }).await {
        Ok(left) if !left.marks.is_empty() => {
            "The marks were cleared, but calls have set some again."
        }
        Ok(left) if left.everybody_until.is_some() => {
            "The marks are cleared, but since the restore every caller counts as marked."
        }
        cleared => {
            return visit
                .go_back(cleared.map(|_| "The marks are cleared on every node.".to_owned()));
        }
    };
    visit.redirect(&visit.url("marks"), Tone::Warn, caveat)
}

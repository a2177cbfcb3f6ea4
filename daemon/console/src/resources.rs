//! What the screens of servers and of grants have in common.

use super::{
    Failure, Reply, Visit,
    ui::{self, Tone, list::Listing, words},
};
use daemon_base::{terminal::capital, view::is_name};
use maud::{Markup, html};
use proto::admin::{
    control::{Delete, Resource, Search, SearchPage, Show, Written, kind_word},
    sentences::{problem_lines, without_place},
};
use proto_ledger::control::Kind;
use serde::Deserialize;

/// A query or a form that names one resource.
#[derive(Deserialize)]
pub(super) struct Named {
    pub name: String,
}

pub(super) async fn search(
    visit: &Visit,
    kind: Kind,
    listing: &Listing,
) -> Result<SearchPage, Failure> {
    let page = |skip| Search {
        kind,
        text: listing.text(),
        skip,
        limit: listing.rows,
    };
    let found = visit.call(page(listing.skip())).await?;
    match listing.offset(found.total) {
        last if last < listing.skip() => visit.call(page(last)).await,
        _ => Ok(found),
    }
}

/// The resource that is in force under this name, and its document if the cluster has one.
pub(super) async fn one(
    visit: &Visit,
    kind: Kind,
    name: &str,
) -> Result<(Resource, Option<String>), Failure> {
    let shown = visit
        .call(Show {
            kind,
            name: name.to_owned(),
        })
        .await?;
    let resource = shown.resources.into_iter().next();
    Ok((
        resource.ok_or_else(|| Failure::missing("It is gone."))?,
        shown.document,
    ))
}

pub(super) async fn delete(visit: &Visit, kind: Kind, list: &str) -> Reply {
    let Named { name } = visit.form()?;
    let sentence = format!("The {} `{name}` is deleted.", kind_word(kind));
    match visit
        .call(Delete {
            kind,
            name,
            if_version: None,
        })
        .await
    {
        Ok(written) => report(visit, &visit.url(list), sentence, &written),
        Err(failure) => visit.go_back(Err(failure)),
    }
}

/// Goes to a page that says what was written, with all that the gateway remarks about it.
pub(super) fn report(visit: &Visit, url: &str, sentence: String, written: &Written) -> Reply {
    match remarks(written) {
        None => visit.done(url, sentence),
        Some(remarks) => visit.redirect(url, Tone::Warn, format!("{sentence} {remarks}")),
    }
}

pub(super) fn remarks(written: &Written) -> Option<String> {
    let waits = (!written.active).then(|| "It is not active on this node yet.".to_owned());
    let of_nodes = written.nodes.iter().flat_map(|nodes| {
        let unheard = (!nodes.unheard.is_empty())
            .then(|| format!("Not confirmed by: {}.", ui::names(&nodes.unheard)));
        unheard
            .into_iter()
            .chain(nodes.remarks.iter().map(|remark| capital(remark)))
    });
    let all: Vec<_> = written
        .remarks
        .iter()
        .take(3)
        .map(|remark| without_places(remark))
        .chain(waits)
        .chain(of_nodes)
        .collect();
    (!all.is_empty()).then(|| all.join("\n"))
}

/// A message about a document that a form has made: the reader has not seen its lines and columns.
pub(super) fn without_places(message: &str) -> String {
    let lines = problem_lines(message).map(without_place);
    lines
        .map(daemon_base::terminal::capital)
        .collect::<Vec<_>>()
        .join("\n")
}

pub(super) fn checked_name(name: &str) -> Result<&str, &'static str> {
    match name.trim() {
        name if is_name(name) => Ok(name),
        _ => Err("Use 1 to 64 letters, digits, dots, hyphens or underscores, without spaces."),
    }
}

/// Where it is defined, and who has changed it last.
pub(super) fn provenance(resource: &Resource) -> Markup {
    html! {
        @match (&resource.changed, &resource.by) {
            (Some(changed), Some(by)) => { "changed " (words::relative_text(changed)) " by " (ui::author(by)) }
            _ if proto::grant::is_imported(resource.label.as_deref()) => "imported from a client's file",
            _ => "from the configuration's files, read-only here",
        }
    }
}

pub(super) fn why_not_active(resource: &Resource) -> Markup {
    html! {
        @if !resource.why.is_empty() {
            (ui::notice(Tone::Bad, html! { b { "Not active on this node: " } (ui::message(&resource.why.join("\n"))) }))
        }
    }
}

/// Stands above the form of what a file defines.
pub(super) fn file_notice(kind: Kind) -> Markup {
    ui::notice(
        Tone::Accent,
        html! {
            "This " (kind_word(kind)) " is defined in a file, which the dashboard does not write. It shows you the changed text to copy."
        },
    )
}

//! Who can call a tool, and why.

use super::{
    Page, Reply, Section, Visit, grants,
    ui::{
        self, Icon, Tone,
        field::Field,
        list::{Listing, table},
        words,
    },
};
use axum::{Router, response::IntoResponse as _, routing::get};
use daemon_api::csv;
use http::header;
use maud::{Markup, html};
use proto::admin::{
    access::{Access, AccessList, AccessRow, CallerKind, GetAccess},
    control::{List, Show},
};
use proto_ledger::control::Kind;
use serde::Deserialize;

pub(super) fn router() -> Router {
    Router::new()
        .route("/access", get(show))
        .route("/access.csv", get(export))
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Choice {
    server: String,
    tool: String,
}

impl Choice {
    fn request(&self) -> GetAccess {
        GetAccess {
            server: self.server.clone(),
            tool: Some(self.tool.trim().to_owned()),
        }
    }
}

async fn show(visit: Visit) -> Reply {
    let choice: Choice = visit.query()?;
    let listing: Listing = visit.query()?;
    let servers = visit.call(List { kind: Kind::Server }).await?.resources;
    let mut options = vec![("", "Choose a server")];
    options.extend(servers.iter().map(|server| (&*server.name, &*server.name)));
    let mut found = None;
    if !choice.server.is_empty() {
        found = Some(visit.call(choice.request()).await);
    }
    let list = found.as_ref().and_then(|found| found.as_ref().ok());
    let body = html! {
        form.filters #filters role="search" aria-label="Filters" data-auto {
            (Field::new("server", "Server", &choice.server).select(&options))
            (Field::new("tool", "Tool", &choice.tool).placeholder("any").suggest("tools"))
            (Field::new("q", "Caller", &listing.q).placeholder("any"))
            button.button.no-script { "Show" }
        }
        datalist #tools { @for tool in list.iter().flat_map(|list| &list.tools) { option value=(tool) {} } }
        @if let Some(list) = list { (ui::gaps(&[], &list.remarks)) }
        div.card #list {
            @match &found {
                None => (ui::nothing("Choose a server to see who can call its tools.")),
                Some(Err(failure)) => (failure.part()),
                Some(Ok(list)) => (rows(&visit, &listing, list)),
            }
        }
    };
    let query = [("server", &*choice.server), ("tool", &*choice.tool)];
    let export = visit.url_with("access.csv", &query);
    Ok(Page::new(Section::Access, "Access", body)
        .about(html! { "Who can call a tool, and why. A person's groups are those from their last sign-in or call." })
        .actions(html! { @if list.is_some() { a.button href=(export) download { (Icon::Download) "Export all as CSV" } } })
        .into())
}

fn rows(visit: &Visit, listing: &Listing, list: &AccessList) -> Markup {
    let is_found = |row: &&AccessRow| {
        let address = row.names.person_email.as_deref().unwrap_or_default();
        listing.finds(&[row.name(), address, &row.caller, &row.grant])
    };
    let found: Vec<_> = list.rows.iter().filter(is_found).collect();
    let columns = [
        ("Caller", ""),
        ("Can call", ""),
        ("Grant", "wide"),
        ("Known as of", "num wide"),
    ];
    html! {
        @if list.rows.is_empty() && !list.is_partial { (ui::nothing("Nobody can call this.")) }
        @else if found.is_empty() { (ui::nothing("No row matches.")) }
        @else { (table(&columns, html! { @for caller in listing.rows(&found) { (row(visit, caller)) } })) }
        (listing.pager(visit, found.len()))
    }
}

fn row(visit: &Visit, row: &AccessRow) -> Markup {
    let tone = match row.access {
        Access::Yes => Tone::Good,
        Access::WithApproval | Access::UnderConditions => Tone::Warn,
    };
    let restricted = match row.kind {
        CallerKind::Who => "may be restricted by ",
        CallerKind::Person | CallerKind::Token => "restricted by ",
    };
    let grant = html! {
        (grants::link(visit, &row.grant))
        @for id in &row.restrictions { div.muted.small { (restricted) (grants::link(visit, id)) } }
    };
    let claims_time = row.claims_time.as_deref().map(words::relative_text);
    html! {
        tr {
            td.caller {
                @match row.kind {
                    CallerKind::Person => {
                        b { (grants::person_link(visit, row.key.as_deref().unwrap_or_default(), row.name())) }
                        div.muted.small { @if let Some(address) = &row.names.person_email { (ui::text(address)) " · " } (ui::text(&row.caller)) }
                    }
                    CallerKind::Who => { code { (ui::text(&row.caller)) } div.muted.small { "anybody who signs in and matches" } }
                    CallerKind::Token => { b { (ui::text(&row.caller)) } div.muted.small { "whoever has its token" } }
                }
            }
            td {
                (ui::state(tone, row.access.as_str()))
                @for detail in &row.details { div.muted.small { (ui::text(detail)) } }
                div.narrow-only.small { "through " (grant) @if let Some(time) = &claims_time { div.muted { "known as of " (time) } } }
            }
            td.wide { (grant) }
            td.num.wide.muted { @if let Some(time) = &claims_time { (time) } }
        }
    }
}

async fn export(visit: Visit) -> Reply {
    let list = visit.call(visit.query::<Choice>()?.request()).await?;
    let attachment = if list.is_partial {
        "attachment; filename=access-incomplete.csv"
    } else {
        "attachment; filename=access.csv"
    };
    let headers = [
        (header::CONTENT_TYPE, "text/csv; charset=utf-8"),
        (header::CONTENT_DISPOSITION, attachment),
    ];
    Ok((headers, csv::of_access(&list)).into_response())
}

/// The card of a server's page that names the grants which have the server.
pub(super) async fn grants_card(visit: &Visit, server: &str) -> Markup {
    let request = Show {
        kind: Kind::Server,
        name: server.to_owned(),
    };
    let body = match visit.call(request).await.map(|shown| shown.grants) {
        Err(failure) => failure.part(),
        Ok(Some(found)) if !found.ids.is_empty() => html! {
            div.pad.row {
                @for id in &found.ids { (grants::link(visit, id)) }
                @if found.more > 0 { span.muted { "and " (words::count(found.more as u64)) " more" } }
            }
        },
        Ok(_) => ui::nothing("No grant has this server."),
    };
    let url = visit.url_with("access", &[("server", server)]);
    ui::card(
        "Grants",
        html! { a href=(url) { "Who can call its tools" } },
        body,
    )
}

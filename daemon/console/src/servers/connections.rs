//! The accounts with which a server is called: the one for all, or everybody's own.

use super::url;
use crate::{
    Page, Reply, Section, Visit,
    resources::Named,
    ui::{
        self, Confirm, Icon, Tone,
        field::hidden,
        list::table,
        words::{self, counted},
    },
};
use maud::{Markup, html};
use proto::admin::connections::{
    ConnectServer, Connection, ConnectionState, DisconnectServer, GetConnections,
};
use serde::Deserialize;

/// Connections that are listed.
const ROWS_MAX: usize = 50;

/// Nothing for a server that keeps no connections.
pub(super) async fn card(visit: &Visit, server: &str) -> Markup {
    let request = GetConnections {
        server: server.to_owned(),
        after: None,
    };
    let found = match visit.call(request).await {
        Ok(found) => found,
        // It is a command, or not active.
        Err(failure) if [400, 404].contains(&failure.status.as_u16()) => return html! {},
        Err(failure) => return ui::card("Connections", html! {}, failure.part()),
    };
    let is_shared = found.oauth.as_deref() == Some("shared");
    if !is_shared && found.oauth.as_deref() != Some("person") && found.personal_headers.is_empty() {
        return html! {};
    }
    let connect = html! {
        @if is_shared && visit.may::<ConnectServer>() {
            form method="post" action=(visit.url("servers/connect")) {
                (visit.token()) (hidden("name", server))
                button.button.small.primary { @if found.connections.is_empty() { "Connect" } @else { "Connect again" } }
            }
        }
    };
    let rows = html! {
        @for (number, connection) in found.connections.iter().take(ROWS_MAX).enumerate() {
            (row(visit, server, number, connection))
        }
    };
    let columns = [
        ("Account of", ""),
        ("State", ""),
        ("Scopes and keys", "wide"),
        ("Since", "num wide"),
        ("", ""),
    ];
    let body = html! {
        @match (found.connections.len(), is_shared) {
            (0, true) => (ui::nothing("No account is connected, so its calls fail.")),
            (0, false) => (ui::nothing("Nobody has connected yet. Each person gets a link with their first call.")),
            _ => (table(&columns, rows)),
        }
        @if found.connections.len() > ROWS_MAX {
            footer.muted.small { (ui::message(&format!("These are the first {}. `tollgate server connections {server}` lists all.", counted(ROWS_MAX, "connection")))) }
        }
    };
    ui::card("Connections", connect, body)
}

fn row(visit: &Visit, server: &str, number: usize, connection: &Connection) -> Markup {
    let tone = match connection.state {
        ConnectionState::Connected if connection.until.is_some() => Tone::Warn,
        ConnectionState::Connected => Tone::Good,
        ConnectionState::NeedsScopes | ConnectionState::Waiting => Tone::Warn,
        ConnectionState::Ended => Tone::Bad,
    };
    let name = Some(connection.name.as_str()).filter(|name| !name.is_empty());
    let name = name.unwrap_or("all callers");
    html! {
        tr {
            td.fill { b.clip { (ui::text(name)) } @if let Some(why) = &connection.remark() { span.clip.muted.small { (ui::text(why)) } } }
            td { (ui::state(tone, connection.state.as_str())) }
            td.wide.muted.small { (ui::text(&[&connection.scopes[..], &connection.keys].concat().join(" "))) }
            td.num.wide { @if let Some(since) = &connection.since { (words::relative_text(since)) } }
            td.num {
                @if visit.may::<DisconnectServer>() {
                    (Confirm {
                        id: &format!("disconnect-{number}"),
                        verb: "Disconnect",
                        question: &format!("Disconnect {server} for {name}?"),
                        consequence: "The gateway forgets its tokens and keys. Calls fail until it is connected again.",
                        action: &visit.url("servers/disconnect"),
                        fields: html! { (visit.token()) (visit.return_here()) (hidden("name", server)) (hidden("holder", &connection.holder)) },
                    })
                }
            }
        }
    }
}

/// Answers with a link, since the page's policy lets no form lead to another site.
pub(super) async fn connect(visit: Visit) -> Reply {
    let Named { name } = visit.form()?;
    let request = ConnectServer {
        server: name.clone(),
        grant: None,
        url: None,
    };
    let link = match visit.call(request).await {
        Ok(made) => made.link,
        Err(failure) => return visit.redirect(&url(&visit, &name), Tone::Bad, failure.message),
    };
    let parsed = ::url::Url::parse(&link).ok();
    let host = parsed.as_ref().and_then(::url::Url::host_str);
    let go_on = ui::primary_link(
        &link,
        Icon::Server,
        &format!("Continue at {}", host.unwrap_or_default()),
    );
    let advice = "Every agent will call this server with the account that you sign in to. The link is good once, for 10 minutes.";
    let body = html! { div.card { (ui::empty(Icon::Server, "Sign in to the server's account", advice, go_on)) } };
    let page = Page::new(Section::Servers, &format!("Connect {name}"), body);
    Ok(page.back(url(&visit, &name), &name).into())
}

pub(super) async fn disconnect(visit: Visit) -> Reply {
    #[derive(Deserialize)]
    struct Form {
        name: String,
        holder: String,
    }
    let Form { name, holder } = visit.form()?;
    let request = DisconnectServer {
        server: name,
        holder: Some(holder),
        all: false,
    };
    let done = visit.call(request).await;
    visit.go_back(done.map(|done| match done.unrevoked { Some(1..) => "It is disconnected. Its token could not be revoked: end its access at the provider.".to_owned(), _ => "It is disconnected.".to_owned() }))
}

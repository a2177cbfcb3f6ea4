//! The pages at which a person connects a server or enters a key, and those to which authorization servers come back.
//!
//! ```text
//! GET /connect/<server> ─► the issuer ─► /oauth/sign-in: the same person? ─► GET /connect/<server>: the form
//! POST /connect/<server> ─► the server's authorization server ─► /oauth/callback: the same browser? ─► connected
//! ```

use super::{
    Credentials, Holder, Problem,
    authorize::parameter,
    checked_key,
    node::{BrowserNonce, CALLBACK, CLIENT_DOCUMENT, KEY_BYTES_MAX},
    person_holder, registration,
    visitor::{Visitor, Visitors},
};
use crate::auth::{
    html::{self, PORTAL, SIGN_IN, redirect, reply as page},
    identity::{Arrival, ConnectionChange, Identities, SignIn, Visit},
    oauth::is_same,
};
use bytes::Bytes;
use daemon_base::{
    net::http_io::Response,
    sign_in::SignInError,
    view::{Hidden, HttpTarget, OAuthMode, ServerAuth, View},
};
use http::{Method, StatusCode};
use maud::html;
use proto::http1::FieldName;
use std::{cell::Cell, sync::Arc};

const LOG: &str = "daemon::credentials::page";

const CONNECT: &str = "/connect/";

type Reply = Response<Bytes>;

/// Whether [`serve`] may have a reply for this path.
pub fn has(path: &str) -> bool {
    path.starts_with(CONNECT) || matches!(path, CALLBACK | CLIENT_DOCUMENT)
}

/// `None`: this configuration has nothing there.
pub async fn serve(
    credentials: &Arc<Credentials>,
    identities: &Identities,
    view: &View,
    visit: &Visit,
) -> Option<(Reply, Option<ConnectionChange>)> {
    let visitors = Visitors {
        credentials,
        identities,
        view,
        visit,
    };
    serve_after(visitors, None).await
}

/// Serves a request. `arrival` is somebody who has just signed in for a server.
pub(in crate::auth) async fn serve_after(
    visitors: Visitors<'_>,
    arrival: Option<&Arrival>,
) -> Option<(Reply, Option<ConnectionChange>)> {
    let Visitors {
        credentials,
        view,
        visit,
        ..
    } = visitors;
    let mut auths = view.servers.values().filter_map(|server| server.auth());
    if !auths.any(ServerAuth::is_stored) {
        return None;
    }
    let pages = Pages {
        change: Cell::default(),
        credentials,
        visitors,
        view,
        visit,
    };
    let server = visit
        .path
        .strip_prefix(CONNECT)
        .map(|name| name.trim_end_matches('/'));
    let served = match (&visit.method, &*visit.path, server) {
        (&Method::GET, CLIENT_DOCUMENT, _) => Ok(pages.client_document()),
        (&Method::GET, CALLBACK, _) => pages.callback().await,
        (&Method::GET, SIGN_IN, _) => pages.arrive(arrival?),
        (&Method::GET, _, Some(server)) => pages.show(server).await,
        (&Method::POST, _, Some(server)) => pages.submit(server).await,
        _ => return None,
    };
    let reply = served.unwrap_or_else(|(status, why)| {
        let overview = format!("{}{PORTAL}", visit.base);
        let notice = match view.auth.for_browsers() {
            Some(_) => html::notice_with_link("Not connected", &why, "Try again", &overview),
            None => html::notice("Not connected", &why),
        };
        page(status, notice)
    });
    Some((reply, pages.change.take()))
}

/// A status, and a sentence for the visitor.
type Failure = (StatusCode, String);

fn forbidden(why: &str) -> Failure {
    (StatusCode::FORBIDDEN, why.to_owned())
}

fn unanswered(why: String) -> Failure {
    (StatusCode::SERVICE_UNAVAILABLE, why)
}

fn failed(problem: Problem) -> Failure {
    match problem {
        Problem::NotConnected(why) => (StatusCode::BAD_REQUEST, why),
        why @ (Problem::Failed(_)
        | Problem::Refused(_)
        | Problem::SignInNeeded(_)
        | Problem::ProviderDown(_)
        | Problem::NoVaultKey) => {
            tracing::warn!(target: LOG, "a server was not connected: {why}");
            (
                StatusCode::BAD_GATEWAY,
                format!("The server could not be connected: {why}"),
            )
        }
    }
}

fn not_signed_in(error: SignInError) -> Failure {
    let status = error.status();
    (status, error.to_string())
}

struct Pages<'a> {
    credentials: &'a Arc<super::Credentials>,
    visitors: Visitors<'a>,
    view: &'a View,
    visit: &'a Visit,
    change: Cell<Option<ConnectionChange>>,
}

impl Pages<'_> {
    fn url(&self, path: &str) -> String {
        format!("{}{path}", self.visit.base)
    }

    fn note(&self, action: &'static str, server: &str, visitor: Option<&Visitor>) {
        self.change.set(Some(ConnectionChange {
            by: visitor
                .map_or("link", |visitor| &visitor.subject)
                .to_owned(),
            name: None,
            action,
            server: server.to_owned(),
            holder: visitor.map(|visitor| person_holder(&visitor.key)),
        }));
    }

    fn client_document(&self) -> Reply {
        let mut document = registration::description(&self.url(CALLBACK), "none");
        document["client_id"] = self.url(CLIENT_DOCUMENT).into();
        let mut reply = Response::new(Bytes::from(document.to_string()));
        reply
            .headers
            .insert(FieldName::ContentType, "application/json");
        reply
    }

    /// A stranger learns nothing about the server before signing in, not even whether it exists.
    async fn show(&self, server: &str) -> Result<Reply, Failure> {
        let tag = parameter(&self.visit.query, "for").unwrap_or_default();
        let is_meant = |visitor: &Visitor| {
            tag.is_empty() || self.credentials.is_for(&tag, server, &visitor.key)
        };
        if let Some(visitor) = self
            .visitors
            .at_server(server, is_meant)
            .await
            .map_err(unanswered)?
        {
            return self.form(&visitor, server, None).await;
        }
        let back = self.url(SIGN_IN);
        let sign_in =
            SignIn::new(self.visitors.identities, self.view, &back).map_err(not_signed_in)?;
        let departure = sign_in
            .begin(&format!("{server} {tag}"))
            .await
            .map_err(not_signed_in)?;
        Ok(redirect(&departure.location, &[&departure.set_cookie]))
    }

    fn arrive(&self, arrival: &Arrival) -> Result<Reply, Failure> {
        let (identity, (server, tag)) = (
            &arrival.identity,
            arrival.carried.split_once(' ').unwrap_or_default(),
        );
        let mut visitor = self.visitors.admit(identity, server);
        let shown = &visitor.shown;
        if tag.is_empty() {
            if !self.visitors.has_access(identity, server) {
                return Err(forbidden(
                    "Your sign-in shows no access to such a server. If your agent can use it, open the link that it gives you.",
                ));
            }
        } else if !self.credentials.is_for(tag, server, &identity.key) {
            return Err(forbidden(&format!(
                "This link was made for somebody else, and you are signed in as {shown}. Nothing was stored. Ask your own \
                 agent for a link, or sign in with the account that it uses."
            )));
        }
        self.target(server)?;
        let cookies = [&*arrival.set_cookie, &self.cookie(&mut visitor)?];
        Ok(redirect(&self.url(&format!("{CONNECT}{server}")), &cookies))
    }

    fn target(&self, server: &str) -> Result<(&HttpTarget, &ServerAuth), Failure> {
        let found = self
            .view
            .servers
            .get(server)
            .and_then(|server| server.http().zip(server.auth()));
        let why = "This server needs no connection or key of your own.";
        found
            .filter(|(_, auth)| auth.is_personal())
            .ok_or_else(|| (StatusCode::NOT_FOUND, why.to_owned()))
    }

    async fn form(
        &self,
        visitor: &Visitor,
        server: &str,
        problem: Option<&str>,
    ) -> Result<Reply, Failure> {
        let (target, auth) = self.target(server)?;
        let outlook = self
            .credentials
            .outlook(target, person_holder(&visitor.key))
            .await
            .map_err(failed)?;
        let signs_in = auth.mode() == Some(OAuthMode::Person);
        let content = html! {
            p { "Your agents will use " strong { (server) } " in your name. They never see your "
                (if signs_in { "tokens" } else { "key" }) "." }
            dl {
                dt { "You" } dd { (visitor.shown) }
                dt { "Server" } dd { (target.host) }
                @if let Some(issuer) = &outlook.issuer {
                    dt { "Sign-in at" } dd { (issuer) }
                    dt { "Scopes" }
                    dd { @if outlook.scopes.is_empty() { "the server’s default" } @else { (outlook.scopes.join(", ")) } }
                }
                dt { "State" } dd { (if outlook.is_connected { "Connected" } else { "Not connected" }) }
                @if let Some(remark) = &outlook.remark { dt { "Note" } dd { (remark) } }
            }
            form method="post" action=(self.url(&format!("{CONNECT}{server}"))) {
                input type="hidden" name="csrf" value=(visitor.nonce);
                @for header in &auth.personal {
                    label {
                        (header.source)
                        input type="password" name={ "key-" (header.name.as_str()) } required autocomplete="off" maxlength=(KEY_BYTES_MAX);
                    }
                }
                button { (if signs_in { "Connect" } else { "Save" }) }
                @if outlook.is_stored {
                    button.quiet name="disconnect" value="yes" formnovalidate { "Disconnect" }
                }
            }
            @if let Some(problem) = problem { p.problem role="alert" { "Nothing was stored: " (problem) "." } }
            p.note { a href=(self.url(PORTAL)) { "All your servers" } }
        };
        let status = problem.map_or(StatusCode::OK, |_| StatusCode::BAD_REQUEST);
        Ok(page(
            status,
            html::page(&format!("Connect {server}"), &content),
        ))
    }

    async fn submit(&self, server: &str) -> Result<Reply, Failure> {
        let form = String::from_utf8_lossy(&self.visit.body);
        let csrf = parameter(&form, "csrf").unwrap_or_default();
        let is_own =
            |visitor: &Visitor| is_same(&visitor.nonce, &csrf) && self.visit.is_same_origin();
        let visitor = self
            .visitors
            .at_server(server, is_own)
            .await
            .map_err(unanswered)?;
        let mut visitor = visitor.ok_or_else(|| {
            forbidden("This form is over ten minutes old, or was not sent from its own page. Open the link again.")
        })?;
        let (target, auth) = self.target(server)?;
        let holder = Holder {
            key: person_holder(&visitor.key),
            name: visitor.subject.clone(),
        };
        if parameter(&form, "disconnect").is_some() {
            self.credentials
                .disconnect(target, &holder.key)
                .await
                .map_err(failed)?;
            self.note("person.disconnect", server, Some(&visitor));
            let notice = html::notice(
                &format!("{server} is disconnected"),
                "Your agents can no longer use it in your name.",
            );
            return Ok(self.done(Some(&visitor), notice));
        }
        let mut keys = Vec::new();
        for header in &auth.personal {
            match checked_key(
                &parameter(&form, &format!("key-{}", header.name)).unwrap_or_default(),
            ) {
                Ok(key) => keys.push((header.name.to_string(), key)),
                Err(why) => return self.form(&visitor, server, Some(&why)).await,
            }
        }
        if !keys.is_empty() {
            self.credentials
                .enter_keys(target, holder.clone(), keys)
                .await
                .map_err(failed)?;
            self.note("person.secret", server, Some(&visitor));
            self.note_names(target, &visitor).await?;
        }
        if auth.mode() != Some(OAuthMode::Person) {
            return Ok(self.done(Some(&visitor), html::connected(server, None)));
        }
        let browser = Some(Hidden(visitor.nonce.clone()));
        let link = self
            .credentials
            .begin(target, holder, &self.visit.base, browser)
            .await
            .map_err(failed)?;
        self.note_names(target, &visitor).await?;
        Ok(redirect(&link, &[&self.cookie(&mut visitor)?]))
    }

    async fn note_names(&self, target: &HttpTarget, visitor: &Visitor) -> Result<(), Failure> {
        let holder = person_holder(&visitor.key);
        self.credentials
            .note_names(target, holder, visitor.names.clone())
            .await
            .map_err(failed)
    }

    async fn callback(&self) -> Result<Reply, Failure> {
        let nonces = self
            .visitors
            .all()
            .map(|visitor| BrowserNonce {
                is_current: self.visitors.is_current(&visitor),
                nonce: visitor.nonce,
            })
            .collect();
        let finished = self
            .credentials
            .finish(self.view, self.visit.query.clone(), nonces)
            .await;
        let new = finished.map_err(failed)?;
        let visitor = self
            .visitors
            .current()
            .find(|visitor| person_holder(&visitor.key) == new.holder);
        self.note("person.connect", &new.server, visitor.as_ref());
        let notice = html::connected(&new.server, new.warning.as_deref());
        Ok(self.done(visitor.as_ref().filter(|_| new.warning.is_none()), notice))
    }

    /// Whoever has come from the page for people goes back there, and all others get the notice.
    fn done(&self, visitor: Option<&Visitor>, notice: String) -> Reply {
        if visitor.is_some_and(|visitor| visitor.server.is_empty()) {
            redirect(&self.url(PORTAL), &[])
        } else {
            page(StatusCode::OK, notice)
        }
    }

    fn cookie(&self, visitor: &mut Visitor) -> Result<String, Failure> {
        self.visitors.cookie(visitor).map_err(failed)
    }
}

//! The pages at which a person connects a server or enters a key, and those to which authorization servers come back.
//!
//! ```text
//! GET /connect/<server> ─► the issuer ─► /oauth/sign-in: the same person? ─► GET /connect/<server>: the form
//! POST /connect/<server> ─► the server's authorization server ─► /oauth/callback: the same browser? ─► connected
//! ```

use super::{
    Credentials, Holder, Problem,
    authorize::{LINK_LIFE, is_same, parameter},
    checked_key, html,
    node::{BrowserNonce, CALLBACK, CLIENT_DOCUMENT, KEY_BYTES_MAX},
    person_holder, registration,
};
use crate::{
    auth::{
        identity::{Identities, SignIn, SignInError, Visit},
        oauth::random_text,
    },
    base::{
        clock,
        view::{AccessDenied, Hidden, HttpTarget, OAuthMode, ServerAuth, View},
    },
    net::http_io::Response,
};
use bytes::Bytes;
use http::{Method, StatusCode};
use maud::html;
use proto::{http1::FieldName, identity::Claims};
use serde::{Deserialize, Serialize};
use std::cell::Cell;
use std::sync::Arc;

const LOG: &str = "daemon::credentials::page";

const CONNECT: &str = "/connect/";
/// Where the gateway's own issuer sends a browser back.
const SIGN_IN: &str = "/oauth/sign-in";
const COOKIE: &str = "tollgate-connect-";

type Reply = Response<Bytes>;

/// Whether [`serve`] may have a reply for this path.
pub fn has(path: &str) -> bool {
    path.starts_with(CONNECT) || matches!(path, SIGN_IN | CALLBACK | CLIENT_DOCUMENT)
}

/// What a visitor has changed, for the audit trail.
pub struct ConnectionChange {
    /// The person's subject, or `link` for whoever has followed an operator's link.
    pub by: String,
    pub action: &'static str,
    pub server: String,
    pub holder: Option<String>,
}

/// `None`: this configuration has nothing there.
pub async fn serve(
    credentials: &Arc<Credentials>,
    identities: &Identities,
    view: &View,
    visit: &Visit,
) -> Option<(Reply, Option<ConnectionChange>)> {
    let mut auths = view.servers.values().filter_map(|server| server.auth());
    if !has(&visit.path) || !auths.any(ServerAuth::is_stored) {
        return None;
    }
    let pages = Pages {
        change: Cell::default(),
        credentials,
        identities,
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
        (&Method::GET, SIGN_IN, _) => pages.arrive().await,
        (&Method::GET, _, Some(server)) => pages.show(server).await,
        (&Method::POST, _, Some(server)) => pages.submit(server).await,
        _ => return None,
    };
    let reply =
        served.unwrap_or_else(|(status, why)| page(status, html::notice("Not connected", &why)));
    Some((reply, pages.change.take()))
}

/// A status, and a sentence for the visitor.
type Failure = (StatusCode, String);

fn forbidden(why: &str) -> Failure {
    (StatusCode::FORBIDDEN, why.to_owned())
}

fn failed(problem: Problem) -> Failure {
    match problem {
        Problem::NotConnected(why) => (StatusCode::BAD_REQUEST, why),
        why @ (Problem::Failed(_) | Problem::NoVaultKey) => {
            tracing::warn!(target: LOG, "a server was not connected: {why}");
            (
                StatusCode::BAD_GATEWAY,
                format!("The server could not be connected: {why}"),
            )
        }
    }
}

fn not_signed_in(error: SignInError) -> Failure {
    let status = match error {
        SignInError::NotConfigured | SignInError::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::FORBIDDEN,
    };
    (status, error.to_string())
}

/// Who has signed in for one server: the content of a sealed cookie.
#[derive(Serialize, Deserialize)]
struct Visitor {
    server: String,
    key: String,
    subject: String,
    /// What the person calls themselves.
    shown: String,
    /// Forms repeat it, and a sign-in at the server ends only in the browser that has it.
    nonce: String,
    until_ms: u64,
    /// No form extends it beyond this time.
    latest_ms: u64,
    /// [`Pages::revocations`] when the person signed in.
    revocations: String,
    #[serde(default)]
    names: Option<Claims>,
}

struct Pages<'a> {
    credentials: &'a Arc<Credentials>,
    identities: &'a Identities,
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
            visitor.server == server
                && (tag.is_empty() || self.credentials.is_for(&tag, server, &visitor.key))
        };
        if let Some(visitor) = self.visitors().find(is_meant) {
            return self.form(&visitor, None).await;
        }
        let back = self.url(SIGN_IN);
        let sign_in = SignIn::new(self.identities, self.view, &back).map_err(not_signed_in)?;
        let departure = sign_in
            .begin(&format!("{server} {tag}"))
            .await
            .map_err(not_signed_in)?;
        Ok(redirect(&departure.location, &[&departure.set_cookie]))
    }

    async fn arrive(&self) -> Result<Reply, Failure> {
        let back = self.url(SIGN_IN);
        let sign_in = SignIn::new(self.identities, self.view, &back).map_err(not_signed_in)?;
        let arrival = sign_in
            .finish(&self.visit.query, &self.visit.cookies())
            .await
            .map_err(not_signed_in)?;
        let (identity, (server, tag)) = (
            &arrival.identity,
            arrival.carried.split_once(' ').unwrap_or_default(),
        );
        let claims = identity.claims();
        let shown = ["email", "preferred_username", "name"]
            .into_iter()
            .find_map(|name| claims.text(name));
        let shown = format!("{:.100}", shown.unwrap_or(&identity.subject));
        if tag.is_empty() {
            // An ID token has none of the scopes that a grant may ask for.
            let grant = self
                .view
                .grant_of(identity, Some(server), clock::now().unix_ms);
            if !matches!(grant, Ok(_) | Err(AccessDenied::Scope)) {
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
        let names = claims.summary();
        let mut visitor = Visitor {
            server: server.to_owned(),
            key: identity.key.to_string(),
            subject: format!("{:.256}", identity.subject),
            shown,
            nonce: random_text(),
            until_ms: 0,
            latest_ms: clock::now().unix_ms + 2 * LINK_LIFE.as_millis() as u64,
            revocations: self.revocations(names.as_ref()),
            names,
        };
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

    async fn form(&self, visitor: &Visitor, problem: Option<&str>) -> Result<Reply, Failure> {
        let (target, auth) = self.target(&visitor.server)?;
        let outlook = self
            .credentials
            .outlook(target, person_holder(&visitor.key))
            .await
            .map_err(failed)?;
        let (server, signs_in) = (&visitor.server, auth.mode() == Some(OAuthMode::Person));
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
        };
        let status = problem.map_or(StatusCode::OK, |_| StatusCode::BAD_REQUEST);
        Ok(page(
            status,
            html::page(&format!("Connect {server}"), &content),
        ))
    }

    async fn submit(&self, server: &str) -> Result<Reply, Failure> {
        let form = String::from_utf8_lossy(&self.visit.body);
        let (csrf, site) = (
            parameter(&form, "csrf").unwrap_or_default(),
            self.visit.headers.named("sec-fetch-site"),
        );
        let is_own = |visitor: &Visitor| visitor.server == server && is_same(&visitor.nonce, &csrf);
        let visitor = self
            .visitors()
            .find(is_own)
            .filter(|_| site.is_none_or(|site| site == "same-origin"));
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
            return Ok(page(StatusCode::OK, notice));
        }
        let mut keys = Vec::new();
        for header in &auth.personal {
            match checked_key(
                &parameter(&form, &format!("key-{}", header.name)).unwrap_or_default(),
            ) {
                Ok(key) => keys.push((header.name.to_string(), key)),
                Err(why) => return self.form(&visitor, Some(&why)).await,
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
            return Ok(page(StatusCode::OK, html::connected(server, None)));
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
            .all_visitors()
            .map(|visitor| BrowserNonce {
                is_current: self.is_current(&visitor),
                nonce: visitor.nonce,
            })
            .collect();
        let finished = self
            .credentials
            .finish(self.view, self.visit.query.clone(), nonces)
            .await;
        let new = finished.map_err(failed)?;
        let visitor = self
            .visitors()
            .find(|visitor| person_holder(&visitor.key) == new.holder);
        self.note("person.connect", &new.server, visitor.as_ref());
        Ok(page(
            StatusCode::OK,
            html::connected(&new.server, new.warning.as_deref()),
        ))
    }

    /// With `__Host-`, no other host can set the cookie. Browsers take that prefix only over TLS.
    fn guards(&self) -> (&str, &str) {
        match self.visit.base.starts_with("https://") {
            true => ("__Host-", "; Secure"),
            false => ("", ""),
        }
    }

    /// Stands for the revocations that may cover a person, who signs in again when they change.
    fn revocations(&self, names: Option<&Claims>) -> String {
        crate::base::hash::fingerprint(&self.view.revocations_text_for(names))
    }

    fn is_current(&self, visitor: &Visitor) -> bool {
        visitor.until_ms.min(visitor.latest_ms) > clock::now().unix_ms
            && visitor.revocations == self.revocations(visitor.names.as_ref())
    }

    fn visitors(&self) -> impl Iterator<Item = Visitor> {
        self.all_visitors()
            .filter(|visitor| self.is_current(visitor))
    }

    /// Those of all cookies, also the ones whose sign-in has ended.
    fn all_visitors(&self) -> impl Iterator<Item = Visitor> {
        let (cookies, name) = (self.visit.cookies(), format!("{}{COOKIE}", self.guards().0));
        let visitors = cookies.split(';').filter_map(|cookie| {
            let (_, sealed) = cookie.trim().strip_prefix(&name)?.split_once('=')?;
            serde_json::from_str::<Visitor>(&self.credentials.unseal(COOKIE, sealed)?).ok()
        });
        visitors.collect::<Vec<_>>().into_iter()
    }

    /// Gives the visitor ten minutes from now. `Lax`, since the browser comes back from another site.
    fn cookie(&self, visitor: &mut Visitor) -> Result<String, Failure> {
        visitor.until_ms = clock::now().unix_ms + LINK_LIFE.as_millis() as u64;
        let sealed = self
            .credentials
            .seal(COOKIE, &serde_json::json!(visitor).to_string());
        let ((prefix, secure), seconds) = (self.guards(), LINK_LIFE.as_secs());
        Ok(format!(
            "{prefix}{COOKIE}{}={}; Path=/; Max-Age={seconds}; HttpOnly; SameSite=Lax{secure}",
            visitor.server,
            sealed.map_err(failed)?
        ))
    }
}

fn page(status: StatusCode, text: String) -> Reply {
    let mut reply = Response::new(Bytes::from(text));
    reply.status = status;
    for (name, value) in html::headers() {
        reply.headers.insert_named(name, &value);
    }
    reply
}

fn redirect(location: &str, cookies: &[&str]) -> Reply {
    let mut reply = page(StatusCode::SEE_OTHER, String::new());
    reply.headers.insert(FieldName::Location, location);
    for cookie in cookies {
        reply.headers.append_named("set-cookie", cookie);
    }
    reply
}

//! Asks a person whether a client may act for them, before their browser goes to the provider.
//!
//! The provider knows only the gateway, and may let the person pass without a question. Without
//! this page, any link could then sign a stranger's client in as that person.

use super::{
    Endpoint, Reply,
    trips::{ChallengeTrip, Pending},
};
use crate::auth::{
    html,
    identity::is_endpoint,
    oauth::{is_same, random_text},
};
use daemon_base::hash::fingerprint;
use http::StatusCode;
use maud::html;
use proto::{
    identity::quoted,
    oauth::{Authorization, AuthorizeError, Client, ClientList, Form, Identified, OAuthError},
};

/// Where the page's form is sent.
pub const CONSENT: &str = "/oauth/consent";
/// The form repeats this cookie's value, which no other site can read or set. The value's first
/// characters end its name, so that tabs which open at once do not overwrite each other's.
const COOKIE: &str = "tollgate-consent";
const COOKIE_S: u64 = 1_800;
const NONCE_CHARS: usize = 43;

impl Endpoint<'_> {
    pub(super) async fn ask_consent(self) -> Reply {
        let (client, asked) = match self.authorization(&self.visit.query).await {
            Ok(found) => found,
            Err(reply) => return reply,
        };
        let nonce = self.nonces().next().unwrap_or_else(random_text);
        let redirect_uri = &asked.back.redirect_uri;
        let is_web = ClientList::is_web(redirect_uri);
        let site = url::Url::parse(redirect_uri).ok().filter(|_| is_web);
        let site = site.as_ref().and_then(url::Url::host_str);
        let content = html! {
            p {
                @if let Some(site) = site { "An application at " strong { (site) } }
                @else { strong { "A program on this computer" } }
                " wants to use tools through this gateway in your name."
            }
            dl {
                dt { "It calls itself" } dd { (client.name.as_deref().unwrap_or("nothing")) }
                dt { "Access goes to" } dd { (redirect_uri) }
                dt { "For" } dd { (asked.resource) }
            }
            form method="post" action={ (self.visit.base) (CONSENT) } {
                input type="hidden" name="request" value=(self.visit.query);
                input type="hidden" name="csrf" value=(nonce);
                button name="answer" value="allow" { "Allow and sign in" }
                button.quiet name="answer" value="deny" { "Cancel" }
            }
            p.note {
                "Allow this only if you have just begun it in that application yourself."
                @if !is_web { " Any program can give itself any name." }
            }
        };
        let mut reply = html::reply(StatusCode::OK, html::page("Allow access?", &content));
        let cookie = self
            .visit
            .set_cookie(&format!("{COOKIE}-{nonce:.4}"), &nonce, COOKIE_S);
        reply.headers.append_named("set-cookie", &cookie);
        reply
    }

    pub(super) async fn take_consent(self) -> Reply {
        let form = Form::read(&self.visit.body);
        let csrf = form.get("csrf").unwrap_or_default();
        if !self.visit.is_same_origin() || !self.nonces().any(|nonce| is_same(&nonce, csrf)) {
            let why = "This form is too old, or was not sent from its own page. Begin again in your application.";
            return html::failure(StatusCode::FORBIDDEN, why);
        }
        let query = form.get("request").unwrap_or_default();
        let (client, asked) = match self.authorization(query).await {
            Ok(found) => found,
            Err(reply) => return reply,
        };
        let base = &self.visit.base;
        if form.get("answer") != Some("allow") {
            let denied = OAuthError::new("access_denied", "The person has not allowed it");
            return html::redirect(&asked.back.error_link(base, denied), &[]);
        }
        let request = Form::read(query.as_bytes());
        let scopes = self.scopes(request.get("scope").unwrap_or_default());
        let pending = Pending {
            client: fingerprint(request.get("client_id").unwrap_or_default()),
            client_name: client.name,
            scope: scopes.join(" "),
            asked,
            is_offline_refused: false,
            challenge: ChallengeTrip::Before,
        };
        match self.depart(&pending, None).await {
            Ok(departure) => departure,
            Err(error) => {
                self.node.log("a sign-in cannot begin", &error.to_string());
                html::failure(error.status(), &error.to_string())
            }
        }
    }

    fn nonces(self) -> impl Iterator<Item = String> {
        let is_nonce = |own: &String| {
            let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
            own.len() == NONCE_CHARS && own.bytes().all(is_plain)
        };
        self.visit
            .cookies_named(COOKIE)
            .into_iter()
            .filter(is_nonce)
    }

    /// Reads a request for a code. An error is the reply to the browser.
    async fn authorization(self, query: &str) -> Result<(Client, Authorization), Reply> {
        let form = Form::read(query.as_bytes());
        let id = form.get("client_id").unwrap_or_default();
        let refused = |status, why: &str, detail: &str| {
            self.node.log(
                "a client cannot sign anybody in",
                &format!("{why} {detail}"),
            );
            html::failure(status, why)
        };
        let client = match self.clients.identify(id, form.get("redirect_uri")) {
            Some(Identified::Client(client)) => client,
            Some(Identified::Document(url)) => {
                let read = self.node.documents.client(self.issuer, url).await;
                let why =
                    "This application's description cannot be read now. Try again in a minute.";
                read.map_err(|detail| refused(StatusCode::SERVICE_UNAVAILABLE, why, &detail))?
            }
            None => {
                let why = "This gateway does not admit this application. Its operator can add it to `auth.clients`.";
                return Err(refused(
                    StatusCode::BAD_REQUEST,
                    why,
                    &format!("Its id is {}", quoted(id)),
                ));
            }
        };
        match Authorization::read(&form, &client, &self.visit.base, is_endpoint) {
            Ok(asked) => Ok((client, asked)),
            Err(AuthorizeError::ForClient(back, error)) => {
                self.node
                    .log("a client's request is refused", error.error_description);
                Err(html::redirect(
                    &back.error_link(&self.visit.base, error),
                    &[],
                ))
            }
            Err(AuthorizeError::ForeignRedirect) => {
                let why =
                    "This link would send your access to an address that is not the application's.";
                let uri = quoted(form.get("redirect_uri").unwrap_or_default());
                Err(refused(
                    StatusCode::BAD_REQUEST,
                    why,
                    &format!("That is {uri}"),
                ))
            }
        }
    }
}

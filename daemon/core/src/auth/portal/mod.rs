//! The paths that people's browsers visit, and the page on which a person sees their own servers.
//!
//! Every sign-in returns to one path. What it has carried says whom it was for:
//!
//! ```text
//! /authorize ─► own_tokens ─┐                                      ┌─► the client, with a code
//! /connect ─────────────────┼─► the provider ─► /oauth/sign-in ─►──┼─► /connect: the overview
//! /connect/<server> ────────┘                                      └─► credentials::page
//! ```

mod overview;

use super::{
    credentials::{
        page,
        visitor::{Visitor, Visitors},
    },
    html::{self, PORTAL, SIGN_IN},
    identity::{Arrival, ConnectionChange, SignIn, Visit},
    oauth::is_same,
    own_tokens::{CARRIED, CONSENT, Granted, OwnTokens},
};
use crate::auth::{credentials::Credentials, identity::Identities};
use bytes::Bytes;
use cluster::handle::Handle;
use daemon_base::{net::http_io::Response, sign_in::SignInError, view::View};
use http::{Method, StatusCode};
use proto::{http1::FieldName, oauth::Form};
use std::sync::Arc;

/// Keeps the way back to a client, with its code, while the person connects accounts.
const CONTINUE: &str = "tollgate-continue";
const CONTINUE_S: u64 = 600;

type Reply = Response<Bytes>;

/// Whether [`Portal::serve`] may have a reply for this path. No other site may send these a form.
pub fn has(path: &str) -> bool {
    matches!(path, "/" | PORTAL | SIGN_IN | CONSENT) || page::has(path)
}

/// One request, and what its pages need of the node.
#[derive(Clone, Copy)]
pub struct Portal<'a> {
    pub credentials: &'a Arc<Credentials>,
    pub identities: &'a Identities,
    pub own_tokens: &'a Arc<OwnTokens>,
    pub cluster: &'a Handle,
    pub view: &'a Arc<View>,
    pub visit: &'a Visit,
}

impl<'a> Portal<'a> {
    /// The reply, and what the visitor has changed. `None`: this configuration has nothing there.
    pub async fn serve(self) -> Option<(Reply, Option<ConnectionChange>)> {
        if let Some(endpoint) = self.own_tokens.endpoint(self.view, self.visit)
            && let Some(served) = endpoint.serve().await
        {
            return Some(served);
        }
        let can_sign_in = self.view.auth.for_browsers().is_some();
        let accept = self
            .visit
            .headers
            .get(FieldName::Accept)
            .unwrap_or_default();
        let reply = match (&*self.visit.path, &self.visit.method) {
            ("/", &Method::GET) if can_sign_in && accept.contains("text/html") => {
                html::redirect(&self.url(PORTAL), &[])
            }
            (PORTAL | "/connect/", &Method::GET) if can_sign_in => self.show().await,
            (PORTAL, &Method::POST) if can_sign_in => return Some(self.submit().await),
            (SIGN_IN, &Method::GET) if can_sign_in => return self.arrive().await,
            (path, _) if page::has(path) => {
                return page::serve(self.credentials, self.identities, self.view, self.visit).await;
            }
            _ => return None,
        };
        Some((reply, None))
    }

    fn url(self, path: &str) -> String {
        format!("{}{path}", self.visit.base)
    }

    fn visitors(self) -> Visitors<'a> {
        Visitors {
            credentials: self.credentials,
            identities: self.identities,
            view: self.view,
            visit: self.visit,
        }
    }

    /// Tells the person and the operator.
    fn failure(self, error: &SignInError) -> Reply {
        self.own_tokens
            .log("a sign-in has failed", &error.to_string());
        self.with_retry(error.status(), "Not signed in", &error.to_string())
    }

    /// A page that says what has failed, and leads back to the overview.
    fn with_retry(self, status: StatusCode, title: &str, why: &str) -> Reply {
        let page = html::notice_with_link(title, why, "Try again", &self.url(PORTAL));
        html::reply(status, page)
    }

    async fn show(self) -> Reply {
        if let Some(visitor) = self.visitors().current().next() {
            return match self.visitors().identity(&visitor).await {
                Ok(identity) => {
                    let identity = identity.map(Arc::new);
                    let page = self.overview(&visitor, identity.as_ref(), self.way_back(&visitor));
                    html::reply(StatusCode::OK, page.await)
                }
                Err(why) => self.with_retry(StatusCode::SERVICE_UNAVAILABLE, "Your tools", &why),
            };
        }
        let back = self.url(SIGN_IN);
        let departure = async {
            SignIn::new(self.identities, self.view, &back)?
                .begin("")
                .await
        };
        match departure.await {
            Ok(departure) => html::redirect(&departure.location, &[&departure.set_cookie]),
            Err(error) => self.failure(&error),
        }
    }

    async fn arrive(self) -> Option<(Reply, Option<ConnectionChange>)> {
        let back = self.url(SIGN_IN);
        let arrived = async {
            let sign_in = SignIn::new(self.identities, self.view, &back)?;
            let cookies = self.visit.cookies();
            let answer = sign_in.take_answer(&self.visit.query, &cookies, self.visit.source);
            let endpoint = self.own_tokens.endpoint(self.view, self.visit);
            let returned = match (answer.await, endpoint) {
                (Err(error), Some(endpoint)) => {
                    return Ok(Some((endpoint.recover(error).await?, None)));
                }
                (answer, _) => answer?,
            };
            if let Some(endpoint) = endpoint {
                endpoint.note_token(&returned).await;
            }
            let arrival = sign_in.admit(returned).await?;
            if arrival.carried.is_empty() {
                return Ok(Some((self.enter(&arrival)?, None)));
            }
            if !arrival.carried.starts_with(CARRIED) {
                return Ok(page::serve_after(self.visitors(), Some(&arrival)).await);
            }
            let endpoint = endpoint.ok_or(SignInError::Stale)?;
            if let Some(departure) = endpoint.carry_challenge(&arrival).await? {
                return Ok(Some((departure, None)));
            }
            let granted = endpoint.grant(&arrival).await?;
            let change = ConnectionChange::sign_in(&granted.identity, &granted.client);
            Ok(Some((
                self.hand_over(&arrival, &granted).await?,
                Some(change),
            )))
        };
        arrived
            .await
            .unwrap_or_else(|error| Some((self.failure(&error), None)))
    }

    /// Opens the overview.
    fn enter(self, arrival: &Arrival) -> Result<Reply, SignInError> {
        let mut visitor = self.visitors().admit(&arrival.identity, "");
        let cookies = [&*arrival.set_cookie, &self.cookie(&mut visitor)?];
        Ok(html::redirect(&self.url(PORTAL), &cookies))
    }

    /// Sends the code to its client. Hosted clients keep their first list of tools, so a person who
    /// lacks an account sees the overview first.
    async fn hand_over(self, arrival: &Arrival, granted: &Granted) -> Result<Reply, SignInError> {
        let mut visitor = self.visitors().admit(&granted.identity, "");
        let signed_in = self.cookie(&mut visitor)?;
        let accounts = self.accounts(&granted.identity).await;
        if !accounts
            .values()
            .any(|is_connected| *is_connected == Some(false))
        {
            return Ok(html::redirect(
                &granted.link,
                &[&arrival.set_cookie, &signed_in],
            ));
        }
        let link = self
            .visitors()
            .seal(&format!("{CONTINUE} {}", visitor.key), &granted.link);
        let link = link.map_err(|why| SignInError::Ledger(why.to_string()))?;
        let way_back = self.visit.set_cookie(CONTINUE, &link, CONTINUE_S);
        Ok(html::redirect(
            &self.url(PORTAL),
            &[&arrival.set_cookie, &signed_in, &way_back],
        ))
    }

    fn cookie(self, visitor: &mut Visitor) -> Result<String, SignInError> {
        let cookie = self.visitors().cookie(visitor);
        cookie.map_err(|why| SignInError::Ledger(why.to_string()))
    }

    /// The sealed link to the client that waits for this visitor. The page repeats it in its form,
    /// so that each of two tabs goes on to its own client.
    fn way_back(self, visitor: &Visitor) -> Option<String> {
        let mut cookies = self.visit.cookies_named(CONTINUE).into_iter();
        cookies.find(|sealed| self.link_in(visitor, sealed).is_some())
    }

    fn link_in(self, visitor: &Visitor, sealed: &str) -> Option<String> {
        self.visitors()
            .unseal(&format!("{CONTINUE} {}", visitor.key), sealed)
    }

    async fn submit(self) -> (Reply, Option<ConnectionChange>) {
        let form = Form::read(&self.visit.body);
        let mut visitors = self
            .visitors()
            .current()
            .filter(|_| self.visit.is_same_origin());
        if form.get("leave").is_some() && self.visit.is_same_origin() {
            return (self.leave(), None);
        }
        if form.get("sign_out").is_some() {
            let csrf = form.get("csrf").unwrap_or_default();
            return self
                .sign_out(visitors.find(|visitor| is_same(&visitor.nonce, csrf)))
                .await;
        }
        let sealed = form.get("client").unwrap_or_default();
        let reply = match visitors.find_map(|visitor| self.link_in(&visitor, sealed)) {
            Some(link) => html::redirect(&link, &[&self.visit.set_cookie(CONTINUE, "", 0)]),
            None => html::failure(
                StatusCode::FORBIDDEN,
                "This sign-in is over ten minutes old. Begin again in your application: your accounts stay connected.",
            ),
        };
        (reply, None)
    }

    /// Ends the visit in this browser, and nothing else.
    fn leave(self) -> Reply {
        let text = "Your applications keep their access. On a shared computer, also sign out of your company's account.";
        let title = "You are signed out of this page";
        let page = html::notice_with_link(title, text, "Sign in again", &self.url(PORTAL));
        let mut reply = html::reply(StatusCode::OK, page);
        for cookie in self.visitors().removals() {
            reply.headers.append_named("set-cookie", &cookie);
        }
        reply
    }

    async fn sign_out(self, visitor: Option<Visitor>) -> (Reply, Option<ConnectionChange>) {
        let Some(visitor) = visitor else {
            let text =
                "This page has been used, or is over ten minutes old. To sign out, open it again.";
            let reply = self.with_retry(StatusCode::FORBIDDEN, "Nothing was changed", text);
            return (reply, None);
        };
        // Anybody may have an account at a public provider, and must not fill the control plane.
        let ended = async {
            if self.visitors().identity(&visitor).await?.is_some() {
                self.own_tokens
                    .end(self.view, &visitor.key, None, "person")
                    .await?;
            }
            Ok::<_, String>(())
        };
        if let Err(why) = ended.await {
            let why = format!("Try again in a minute: {why}");
            let reply = self.with_retry(StatusCode::SERVICE_UNAVAILABLE, "Not signed out", &why);
            return (reply, None);
        }
        let text = "Each of your applications must sign in again before it can call a tool. Your accounts stay connected.";
        let change =
            ConnectionChange::sign_out(&visitor.subject, "all", "the person has signed out");
        (
            html::reply(StatusCode::OK, html::notice("You are signed out", text)),
            Some(change),
        )
    }
}

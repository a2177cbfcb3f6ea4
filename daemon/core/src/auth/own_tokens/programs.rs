//! Programs that sign in by client credentials (RFC 6749 §4.4). Clients ask only the first
//! authorization server that a resource names, so the gateway passes their request on to the
//! provider. It adds no credential, and returns only a token that opens something here.

use super::{Endpoint, Reply, exchange::unavailable, refusal};
use crate::auth::{
    identity::{
        TokenError, is_endpoint,
        page::{json, oauth_error},
    },
    oauth::{ClientCredentials, ClientProof, Habits, Parameters},
};
use daemon_base::{clock, hash::sha256, net::fetch, view::Issuer};
use http::StatusCode;
use proto::{
    http1::FieldName,
    identity::{Resource, quoted},
    oauth::{Form, OAuthError},
};
use serde_json::json;
use std::sync::Arc;

/// Most requests that wait for the provider at once.
const OPEN_MAX: usize = 64;
/// Most refusals in a minute of one id with one secret. Further requests with those do not reach
/// the provider, so one outdated program cannot use up the refusals of its whole address.
const WRONG_MINUTE_MAX: usize = 10;

fn throttled(why: &str) -> Reply {
    let mut reply = oauth_error(
        StatusCode::TOO_MANY_REQUESTS,
        "temporarily_unavailable",
        why,
    );
    reply.headers.insert(FieldName::RetryAfter, "60");
    reply
}

/// The `scope` for a program that names none.
fn usual_scope(issuer: &Issuer, habits: &Habits) -> String {
    match (habits.ending_of_programs_scope, issuer.audiences.first()) {
        (Some(ending), Some(audience)) if issuer.scopes.is_empty() => format!("{audience}{ending}"),
        _ => issuer.scopes.join(" "),
    }
}

impl Endpoint<'_> {
    pub(super) async fn admit_program(self, form: &Form<'_>) -> Reply {
        let mut issuers = self.view.auth.issuers.iter();
        let issuer = issuers.find(|issuer| issuer.takes_programs == Some(true));
        let usual = Some(self.issuer).filter(|issuer| issuer.takes_programs.is_none());
        let Some(issuer) = issuer.or(usual) else {
            let why = "This gateway admits no programs: its operator has set `programs: false`";
            return oauth_error(StatusCode::BAD_REQUEST, "unsupported_grant_type", why);
        };
        let in_header = self.client_in_header();
        let client = match (&in_header, form.get("client_id"), form.get("client_secret")) {
            (Some((id, secret)), ..) if !secret.is_empty() => {
                Some((id.as_str(), secret.as_str(), true))
            }
            (_, Some(id), Some(secret)) => Some((id, secret, false)),
            _ => None,
        };
        let client = client.filter(|(id, secret, _)| !self.may_name_gateway(id, secret));
        let Some((id, secret, is_basic)) = client else {
            let why = "A program needs a client of its own at the identity provider: send its id and its secret";
            return oauth_error(StatusCode::UNAUTHORIZED, "invalid_client", why);
        };
        let base = &*self.visit.base;
        let Some(resource) = form.resource(base, is_endpoint) else {
            return refusal(OAuthError::FOREIGN_RESOURCE);
        };
        let wrong = &self.node.wrong_credentials;
        let pair = sha256(format!("{id:?}:{secret}").as_bytes());
        if wrong
            .blocked(&pair, WRONG_MINUTE_MAX, clock::now())
            .is_some()
        {
            return throttled(
                "This program was refused again and again: check its id, its secret and its grant",
            );
        }
        if !self.node.strangers.may_ask(self.visit.source) {
            return throttled(
                "Too many programs were refused in this minute: the gateway's log names them",
            );
        }
        let Some(_permit) = self.node.of_programs.try_take(OPEN_MAX) else {
            return unavailable();
        };
        let proof = ClientProof::of_secret(Some(secret), is_basic);
        let client = ClientCredentials { id, proof };
        match self.ask_for_program(issuer, &client, form, &resource).await {
            Ok(reply) if reply.status.is_success() => reply,
            Ok(reply) => {
                self.node.strangers.count(self.visit.source);
                wrong.count(&pair, clock::now());
                let why = format!("{}: {}", quoted(id), String::from_utf8_lossy(&reply.body));
                self.node.log("a program is refused", &why);
                reply
            }
            Err(why) => {
                self.node.log("a token cannot be issued now", &why);
                unavailable()
            }
        }
    }

    /// Whether a provider could read these credentials as those of the gateway's own client. Wrong
    /// guesses at its secret could have the provider lock everybody out.
    fn may_name_gateway(self, id: &str, secret: &str) -> bool {
        let pair = format!("{}:{secret}", id.trim_matches([' ', '+'])).to_lowercase();
        let mut clients = self
            .view
            .auth
            .issuers
            .iter()
            .flat_map(|issuer| &issuer.client);
        id.contains('%')
            || clients.any(|client| pair.starts_with(&format!("{}:", client.id.to_lowercase())))
    }

    /// The reply for the program. Errors: a sentence for the operator about an outage.
    async fn ask_for_program(
        self,
        issuer: &Arc<Issuer>,
        client: &ClientCredentials<'_>,
        form: &Form<'_>,
        resource: &str,
    ) -> Result<Reply, String> {
        let habits = Habits::of(&issuer.name, issuer.provider);
        let takes_resource = !habits.refuses_resource(&issuer.name);
        let of_operator = issuer.params.iter();
        let passed = Parameters::of([
            ("grant_type", "client_credentials"),
            ("scope", &usual_scope(issuer, habits)),
            ("resource", if takes_resource { resource } else { "" }),
        ])
        .with(form.pick(&["scope"]))
        .with(of_operator.filter(|(name, _)| matches!(*name, "resource" | "audience")));
        let provider = self.node.identities.provider(issuer);
        let answer = provider.admit_program(client, passed).await?;
        let body = fetch::json(&answer);
        let is_outage = answer.status.is_server_error() || answer.status == 429;
        let token = match (body["access_token"].as_str(), body["error"].as_str()) {
            (Some(token), _) if answer.status.is_success() => token,
            (_, Some(error)) if !is_outage => {
                let said = quoted(body["error_description"].as_str().unwrap_or(error));
                let why = format!("The identity provider has refused: {said}");
                let status = answer.status.max(StatusCode::BAD_REQUEST);
                return Ok(oauth_error(status, &format!("{error:.64}"), &why));
            }
            _ => return Err(format!("{} answers {}", issuer.name, answer.status)),
        };
        if let Some(why) = self.objection(token, resource).await? {
            let why = format!("The provider's token would open nothing here: {why}");
            return Ok(oauth_error(
                StatusCode::BAD_REQUEST,
                "unauthorized_client",
                &why,
            ));
        }
        let mut tokens = json!({ "access_token": token, "token_type": "Bearer" });
        for name in ["expires_in", "scope"] {
            if !body[name].is_null() {
                tokens[name] = body[name].clone();
            }
        }
        Ok(json(StatusCode::OK, tokens.to_string()))
    }

    /// Why a call with this token at this resource would be rejected.
    async fn objection(self, token: &str, resource: &str) -> Result<Option<String>, String> {
        let auth = &self.view.auth;
        let identities = &self.node.identities;
        let identity = match identities.verify(auth, token, self.node.now_ms()).await {
            Ok(identity) => identity,
            Err(TokenError::Refused(refusal)) => return Ok(Some(refusal.why)),
            Err(other) => return Err(other.to_string()),
        };
        let endpoint = Resource {
            base: Some(&self.visit.base),
            path: resource.strip_prefix(&*self.visit.base).unwrap_or_default(),
        };
        let issuer = auth.issuer(&identity.issuer).unwrap_or(self.issuer);
        let checked = endpoint.check(&identity.audiences, &issuer.audiences);
        let checked = checked.map_err(|refusal| refusal.why);
        Ok(checked.and_then(|()| self.check_access(&identity)).err())
    }
}

//! Clients that come with an ID-JAG of the provider, and need no browser (RFC 7523 §2.1).
//!
//! Each assertion is one sign-in, which is listed and ended like any other. It begins when the
//! provider has issued the assertion, so an end also refuses the assertions from before it.

use super::{
    Endpoint, Reply,
    arrival::token_claims,
    exchange::{OPEN_MAX, tokens, unavailable},
    sign_ins::{Name, SignInRecord, VERSION},
};
use crate::auth::{
    identity::{
        AccessToken, ConnectionChange, Sighting, TokenError, is_endpoint, key_of,
        page::{json, oauth_error},
    },
    oauth::random_text,
};
use daemon_base::{
    hash::{fingerprint, sha256},
    view::{Hidden, Identity, SignInTag},
};
use http::StatusCode;
use proto::{
    identity::{Claims, quoted},
    oauth::{Authorization, Form, Return, Rotation, covers},
};
use std::sync::Arc;

/// How long a token lasts from the issue of its assertion. Providers ration assertions.
pub(super) const LIFE_MS: u64 = 86_400_000;

enum Failure {
    /// An error of OAuth, and a sentence for the client and the operator.
    Refused(&'static str, String),
    Unavailable(String),
}

fn invalid(why: impl Into<String>) -> Failure {
    Failure::Refused("invalid_grant", why.into())
}

impl From<String> for Failure {
    fn from(why: String) -> Self {
        Self::Unavailable(why)
    }
}

impl Endpoint<'_> {
    pub(super) async fn admit_assertion(
        self,
        form: &Form<'_>,
    ) -> (Reply, Option<ConnectionChange>) {
        let Some(_permit) = self.node.of_assertions.try_take(OPEN_MAX) else {
            return (unavailable(), None);
        };
        match self.redeem_assertion(form).await {
            Ok((tokens, change)) => (json(StatusCode::OK, tokens), change),
            Err(Failure::Refused(error, why)) => {
                self.node.log("an assertion is refused", &why);
                (oauth_error(StatusCode::BAD_REQUEST, error, &why), None)
            }
            Err(Failure::Unavailable(why)) => {
                self.node.log("a token cannot be issued now", &why);
                (unavailable(), None)
            }
        }
    }

    /// The JSON of the token, and the sign-in if it is new.
    async fn redeem_assertion(
        self,
        form: &Form<'_>,
    ) -> Result<(String, Option<ConnectionChange>), Failure> {
        let in_header = self.client_in_header().map(|(id, _)| id);
        let client_id = form
            .get("client_id")
            .or(in_header.as_deref())
            .unwrap_or_default();
        let client = self.clients.asserting(client_id).ok_or_else(|| {
            let why = format!(
                "{} may not present assertions: the gateway's operator can add its URL to `auth.clients`",
                quoted(client_id)
            );
            Failure::Refused("invalid_client", why)
        })?;
        let text = form.get("assertion").unwrap_or_default();
        let checked =
            self.node
                .identities
                .verify_assertion(self.issuer, text, &self.visit.base, client_id);
        let asserted = checked.await.map_err(|error| match error {
            TokenError::Refused(refusal) => invalid(refusal.why),
            other => other.to_string().into(),
        })?;
        let resource = self.asserted_resource(form, &asserted)?;
        let id = sha256(asserted.text("jti").unwrap_or_default().as_bytes());
        let name = Name::of_assertion(&key_of(&asserted).unwrap_or_default(), id.as_chunks().0[0]);
        let access = self.asserted_token(asserted, name, client, &resource)?;
        let identity = self.check_asserted(&access).await?;
        let sign_ins = self.node.sign_ins(&self.view.auth)?;
        let now_ms = self.node.now_ms();
        let record = SignInRecord {
            version: VERSION,
            seed: Hidden(random_text()),
            client: fingerprint(client_id),
            client_name: None,
            asked: Authorization {
                back: Return {
                    redirect_uri: client_id.to_owned(),
                    state: None,
                },
                challenge: String::new(),
                resource,
            },
            rotation: Rotation {
                generation: 1,
                rotated_ms: now_ms,
                claimed_until_ms: 0,
                expires_ms: access.expires_ms,
            },
            access_key: fingerprint(&sign_ins.key().0),
            life_ms: LIFE_MS,
            access,
            refresh: None,
            refresh_scope: String::new(),
            challenge: None,
            sources: Default::default(),
            held: Default::default(),
        };
        // A client may show its assertion again until that expires.
        let mut change = None;
        if sign_ins.read(&name.key()).await?.is_none() {
            let sighting = Sighting::of_token(self.view, &identity, now_ms);
            self.node.identities.directory.write(sighting).await;
            self.store(&sign_ins, name, &record).await?;
            change = Some(ConnectionChange::sign_in(&identity, client));
        }
        Ok((tokens(&record, name, sign_ins.key(), now_ms), change))
    }

    /// The resource that the request names, within those to which the assertion is restricted.
    fn asserted_resource(self, form: &Form<'_>, asserted: &Claims) -> Result<String, Failure> {
        let base = &*self.visit.base;
        let granted: Vec<_> = asserted.resources().map_or(vec![base], Iterator::collect);
        let granted = granted
            .into_iter()
            .map(|resource| resource.trim_end_matches('/'));
        let mut ours = granted.filter(|resource| covers(base, resource, is_endpoint));
        let resource = ours.find_map(|resource| form.resource(resource, is_endpoint));
        let why = "the assertion's `resource` is no endpoint of this gateway, or does not cover the request's";
        resource.ok_or_else(|| Failure::Refused("invalid_target", why.into()))
    }

    fn asserted_token(
        self,
        asserted: Claims,
        name: Name,
        client: &str,
        resource: &str,
    ) -> Result<AccessToken, Failure> {
        let now_ms = self.node.now_ms();
        let began_ms = asserted.issued_ms().unwrap_or_default().min(now_ms);
        let scope = asserted.scopes().collect::<Vec<_>>().join(" ");
        let mut claims = asserted.of_person().without(|name| name == "resource");
        claims.set("aud", resource);
        claims.set("scope", &scope);
        claims.set("client_id", client);
        let whos = self.view.with_who().flat_map(|grant| &grant.who);
        claims.leave_to_record(whos.flat_map(|who| who.claims()));
        // Only a record that is newer than the assertion may restore a claim that is too long.
        let claims = token_claims(claims, self.view, now_ms);
        Ok(AccessToken {
            claims: claims
                .ok_or_else(|| invalid("the assertion has too many claims for a token"))?,
            expires_ms: began_ms + LIFE_MS.min(self.issuer.sign_in_max.as_millis() as u64),
            sign_in: Some(SignInTag {
                id: Some(name.id()),
                began_ms,
            }),
        })
    }

    /// The person as a call with this token will show them, if that call could succeed.
    async fn check_asserted(self, access: &AccessToken) -> Result<Arc<Identity>, Failure> {
        let mut completed = access.clone();
        let person = key_of(&access.claims).unwrap_or_default();
        let directory = &self.node.identities.directory;
        directory
            .restore(&self.view.auth, &person, &mut completed.claims)
            .await;
        let identity = completed.identity(self.issuer, Arc::default());
        if self.view.ends.cover(&person, &identity.sign_in) || !identity.lives(self.node.now_ms()) {
            return Err(invalid(
                "the sign-in of this assertion has ended: get a new assertion",
            ));
        }
        let mut objection = self.check_access(&identity).err();
        let is_undecided = self.view.undecided(&identity, None, 0).is_some();
        if is_undecided {
            objection.get_or_insert("a revocation depends on a claim that is not known.".into());
        }
        let lacks_claims = is_undecided || completed.claims.needs_record();
        match objection {
            None => Ok(Arc::new(identity)),
            Some(why) if lacks_claims && !self.view.is_revoked(&identity) => Err(invalid(format!(
                "{why} The gateway knows only the claims in the assertion: sign in at {}/connect, and try again.",
                self.visit.base
            ))),
            Some(why) => Err(invalid(why)),
        }
    }
}

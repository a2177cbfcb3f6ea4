//! Callers with a token of an issuer: which URL they asked, and the challenges that tell their clients how to sign in.
//!
//! A token that is missing or not accepted gets 401. One that lacks only a scope gets 403
//! `insufficient_scope`, with all scopes that are needed. A valid token without a grant gets 403
//! without a challenge, since signing in again would not help. A token that cannot be checked now
//! gets 503, so that its client keeps it.
//!
//! The gateway's URL is `auth.url`, or else follows from the request's `Host` if that is in
//! `hosts`. `X-Forwarded-Host` and `X-Forwarded-Proto` are never read.

use crate::{
    auth::identity::{Base, TokenError, challenge, endpoint_path},
    gateway::{
        reply::body::{ResponseBody, respond},
        request::{
            access::Caller,
            context::ConnectionInfo,
            error::{self, LocalReply, Rejection},
            headers,
            state::SharedState,
        },
    },
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use daemon_base::{
    attempts::source,
    clock, lock,
    net::http_io::Response,
    view::{Identity, Person, View},
};
use http::Uri;
use proto::{
    grant::TOKEN_PREFIX,
    http1::{FieldName, Fields},
    identity::{Resource, is_bearer_token, quoted},
};
use std::{net::SocketAddr, sync::Arc};

/// The bearer token, unless it claims to be a grant's: such a one is shown to no issuer.
pub fn token(headers: &Fields) -> Option<&str> {
    let (scheme, token) = headers.get(FieldName::Authorization)?.split_at_checked(7)?;
    let token = token.trim_ascii();
    (scheme.eq_ignore_ascii_case("bearer ") && !token.starts_with(TOKEN_PREFIX)).then_some(token)
}

/// The gateway's URL as the client knows it. The `Host` of the request has been checked.
pub fn base(view: &View, connection: ConnectionInfo, uri: &Uri, headers: &Fields) -> Base {
    if let Some(url) = connection.via.and_then(|_| headers.named(headers::BASE)) {
        return Base {
            url: url.into(),
            is_trusted: true,
        };
    }
    let host = uri.authority().map(|authority| authority.as_str());
    let host = host
        .or_else(|| headers.get(FieldName::Host))
        .unwrap_or_default();
    let is_loopback = |address: SocketAddr| address.ip().to_canonical().is_loopback();
    let is_local = is_loopback(connection.peer) && is_loopback(connection.local);
    Base::of(
        view,
        host,
        connection.is_tls,
        is_local,
        &[connection.local.port()],
    )
}

/// Checks a token that this node does not know.
pub async fn verify(
    shared: &SharedState,
    view: &View,
    connection: ConnectionInfo,
    token: &str,
) -> Result<Arc<Identity>, Rejection> {
    let log = |rule, why: &str| {
        shared
            .identities
            .log_refusal(rule, why, connection.peer.ip())
    };
    if !is_bearer_token(token) {
        log(
            "form",
            "the token is empty, has over 16 KiB, or has characters that no token has",
        );
        return Err(error::TOKEN_INVALID);
    }
    let (now, source) = (clock::now(), source(connection.peer.ip()));
    let at_ms = shared.freshness.expiry_ms(now);
    // Only these tokens count as failed: a JWT costs the issuer nothing, and an expired token must get its 401 to be renewed.
    let is_strange = shared.identities.is_strange(&view.auth, token);
    let max = view.bounds.failed_tokens_minute;
    let is_suspect = is_strange && shared.failed_tokens.blocked(&source, max, now).is_some();
    let verified = shared
        .identities
        .verify_from(&view.auth, token, at_ms, is_suspect)
        .await;
    if let Ok(identity) = &verified
        && !view.admin_people.is_empty()
    {
        shared
            .views
            .accounts
            .note_operator(view, &identity.claims());
    }
    verified.map_err(|error| match error {
        TokenError::Throttled => error::FAILED_TOKENS,
        TokenError::Refused(refusal) => {
            log(refusal.rule, &refusal.why);
            if is_strange {
                shared.failed_tokens.count(&source, now);
            }
            match refusal.rule {
                _ if is_suspect => error::FAILED_TOKENS,
                "expired" => error::TOKEN_ENDED,
                _ => error::TOKEN_INVALID,
            }
        }
        TokenError::Unavailable(why) => {
            log("provider", &why);
            error::ISSUER
        }
    })
}

/// The person, if the token is meant for this endpoint.
pub fn at_endpoint(
    shared: &SharedState,
    view: &View,
    connection: ConnectionInfo,
    (identity, token): (Arc<Identity>, &str),
    base: Base,
    endpoint: &str,
) -> Result<Arc<Person>, Rejection> {
    let issuer = view
        .auth
        .issuer(&identity.issuer)
        .ok_or(error::TOKEN_INVALID)?;
    let resource = Resource {
        base: base.is_trusted.then_some(&*base.url),
        path: &endpoint_path(endpoint),
    };
    if let Err(refusal) = resource.check(&identity.audiences, &issuer.audiences) {
        let source = connection.peer.ip();
        shared
            .identities
            .log_refusal(refusal.rule, &refusal.why, source);
        return Err(error::TOKEN_INVALID);
    }
    Ok(Arc::new(Person::new(identity, token, base.url)))
}

/// Says why a good token opens nothing at this endpoint.
pub fn log_denial(
    shared: &SharedState,
    connection: ConnectionInfo,
    person: &Person,
    endpoint: &str,
    row: Rejection,
) {
    let reason = match row.label {
        "no_grant" => "no grant's `who` matches it there",
        "person_revoked" => "a revoked grant matches it",
        "signed_out" => "its sign-in has been ended",
        "claim_withheld" => {
            "a grant or a revocation depends on a claim that the provider has left out"
        }
        "insufficient_scope" => "it lacks a scope",
        "grant_unresolved" => "its grant cannot be used on this node",
        "token_unconfirmed" => "no leader has confirmed this node's grants lately",
        _ => "there is no such server",
    };
    let why = format!(
        "the token of {} is good, but opens nothing at {}: {reason}; `tollgate auth explain` says more",
        quoted(&person.subject),
        quoted(&endpoint_path(endpoint))
    );
    shared
        .identities
        .log_refusal(row.label, &why, connection.peer.ip());
}

/// Whether a new sign-in would help.
#[inline]
pub fn needs_challenge(reply: &LocalReply) -> bool {
    reply.authenticate || reply.label == error::SCOPE.label
}

/// Where a request was sent, and by whom if that is known.
pub struct ChallengedRequest<'a> {
    pub base: &'a str,
    pub path: &'a str,
    pub endpoint: &'a str,
    pub identity: Option<&'a Identity>,
}

/// A reply to a caller who was identified, with a challenge if a new sign-in would help them.
pub fn challenged_caller(
    view: &View,
    caller: &Caller,
    reply: LocalReply,
) -> Response<ResponseBody> {
    match &caller.person {
        Some(person) if needs_challenge(&reply) => {
            let asked = ChallengedRequest {
                base: &person.base,
                path: &caller.path(),
                endpoint: &caller.server,
                identity: Some(&*person.identity),
            };
            challenged(view, &asked, reply)
        }
        Some(_) | None => respond(reply),
    }
}

/// A rejection with the challenge that leads to the issuer.
pub fn challenged(
    view: &View,
    asked: &ChallengedRequest<'_>,
    reply: LocalReply,
) -> Response<ResponseBody> {
    let own = asked
        .identity
        .and_then(|identity| view.auth.issuer(&identity.issuer));
    let issuer = own.or(view.auth.for_clients());
    let mut scopes = issuer
        .map(|issuer| issuer.scopes.clone())
        .unwrap_or_default();
    let mut code = (reply.label != error::TOKEN_MISSING.label).then_some("invalid_token");
    if reply.label == error::SCOPE.label {
        code = Some("insufficient_scope");
        let server = view
            .servers
            .contains_key(asked.endpoint)
            .then_some(asked.endpoint);
        let reach = |identity| view.within_reach(identity, server, clock::now().unix_ms);
        let first = asked
            .identity
            .and_then(|identity| reach(identity).into_iter().next());
        let lacking = (reply.rule.clone())
            .or(first.map(|(_, scope)| scope))
            .filter(|scope| !scopes.contains(scope));
        scopes.extend(lacking);
    }
    // This is the form in which Entra has an API pass a challenge on (`claims-challenge.md`).
    let mut claims = String::new();
    if reply.label == error::SIGN_IN_NEEDED.label
        && let Some(identity) = asked.identity
        && let Some(wanted) = &*lock(&identity.challenge)
    {
        code = Some("insufficient_claims");
        claims = format!(", claims=\"{}\"", STANDARD.encode(&**wanted));
    }
    let value = challenge(asked.base, asked.path, code, &scopes) + &claims;
    let mut response = respond(reply);
    response.headers.insert(FieldName::WwwAuthenticate, &value);
    response
}

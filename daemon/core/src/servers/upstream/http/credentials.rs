//! What a server wants that rejects the gateway's credentials, and what its operator can do.

use crate::servers::upstream::{Error, ErrorKind};
use daemon_base::{
    clock, lock,
    view::{HttpTarget, OAuthMode, Server, Transport},
};
use http::{StatusCode, header::AUTHORIZATION};
use proto::http1::{FieldName, Fields};
use std::{sync::atomic::Ordering::Relaxed, time::Duration};

const LOG: &str = "daemon::upstream::http::credentials";

/// A server's rejections are logged once in this time.
const WARNING_PAUSE: Duration = Duration::from_secs(600);

/// Notes a reply with the status 401 or 403.
pub(super) fn note(target: &HttpTarget, request: &Fields, status: StatusCode, headers: &Fields) {
    let names_oauth = headers.all(FieldName::WwwAuthenticate).any(|challenge| {
        let challenge = challenge.to_ascii_lowercase();
        ["resource_metadata", "authorization_uri", "oauth"]
            .iter()
            .any(|word| challenge.contains(word))
    });
    target.observed.wants_oauth.store(names_oauth, Relaxed);
    // Without a challenge the server may mean one call, another transport, or a session that it has lost.
    if !names_oauth
        && (status == StatusCode::FORBIDDEN || request.contains(FieldName::McpSessionId))
    {
        return;
    }
    // A token that is renewed, or a key that its owner must correct, is no matter for the operator.
    if !target
        .auth
        .iter()
        .any(|auth| auth.oauth.is_some() || auth.is_personal())
    {
        warn(target, &rejection(target, status).detail);
    }
}

/// Tells the operator why a server cannot be used.
pub(super) fn warn(target: &HttpTarget, why: &str) {
    let mut warned = lock(&target.observed.warned);
    if warned.is_none_or(|at| clock::since(at) >= WARNING_PAUSE) {
        *warned = Some(clock::instant());
        tracing::warn!(target: LOG, server = %target.server, "{why}");
    }
}

/// How a server's last rejection is reported.
pub fn kind(server: &Server) -> ErrorKind {
    match &server.transport {
        Transport::Http(target) => rejection(target, StatusCode::UNAUTHORIZED).kind,
        Transport::Stdio(_) => ErrorKind::Credentials,
    }
}

/// The error for a rejection with this status.
pub fn rejection(target: &HttpTarget, status: StatusCode) -> Error {
    let has_token = target.headers.iter().any(|(name, _)| name == AUTHORIZATION);
    let (kind, advice) = match (target.observed.wants_oauth.load(Relaxed), has_token) {
        _ if target
            .oauth()
            .is_some_and(|oauth| oauth.mode != OAuthMode::User) =>
        {
            (
                ErrorKind::Credentials,
                "it does not let the account of its `oauth` do this",
            )
        }
        (true, false) => (
            ErrorKind::OAuth,
            "it wants an OAuth sign-in. In a configuration, give it `oauth: shared` and run `tollgate server connect`, or \
             `oauth: person` or `client`; for yourself, run `tollgate login` with its URL",
        ),
        (true, true) => (
            ErrorKind::OAuth,
            "it uses OAuth, and refused the token in its `headers` (--header). Put a new one there, or remove it and let \
             Tollgate sign in (`oauth` in a configuration)",
        ),
        (false, _) if target.headers.is_empty() => (
            ErrorKind::Credentials,
            "it wants credentials, and has no `headers` (--header). Put its key there",
        ),
        (false, _) => (
            ErrorKind::Credentials,
            "it refused its credentials: correct its `headers` (--header)",
        ),
    };
    let proxy = match target.pool.proxy.is_some() && !target.pool.tls && kind != ErrorKind::OAuth {
        true => ". The reply may also be its proxy's: check the credentials in `proxy`",
        false => "",
    };
    Error::unsent(
        kind,
        format!("the server answered {status}: {advice}{proxy}"),
    )
}

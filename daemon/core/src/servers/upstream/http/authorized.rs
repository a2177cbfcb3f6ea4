//! Requests to a server whose credential is fetched: they carry the present one, and are repeated once with the next.

use super::{Sending, credentials::warn};
use crate::{
    auth::credentials::{Challenge, Credentials, Problem, Rejection},
    servers::upstream::{Body, Error, ErrorKind, Reply, SentFlag},
};
use bytes::Bytes;
use daemon_base::view::HttpTarget;
use http::{StatusCode, Uri};
use proto::{
    http1::{FieldName, Fields},
    identity::quoted,
};
use std::sync::Arc;
use tokio::time::timeout_at;

/// Stands between a server's session id and the time at which its account was chosen. That time travels with the id to every
/// node, and is taken off before the server sees it.
const ACCOUNT_MARK: &str = "~account~";
const PROVIDER_DOWN: &str =
    "the identity provider is failing. Try again later: `tollgate status` tells the operator why";

/// Takes the mark off the request's session id, and returns its time.
fn unmark_session(headers: &mut Fields) -> Option<u64> {
    let (id, time) = headers
        .get(FieldName::McpSessionId)?
        .rsplit_once(ACCOUNT_MARK)?;
    let account_ms = time.parse().ok()?;
    let id = id.to_owned();
    headers.insert(FieldName::McpSessionId, &id);
    Some(account_ms)
}

fn mark_session(headers: &mut Fields, account_ms: u64) {
    if let Some(id) = headers
        .get(FieldName::McpSessionId)
        .filter(|_| account_ms > 0)
    {
        let marked = format!("{id}{ACCOUNT_MARK}{account_ms}");
        headers.insert(FieldName::McpSessionId, &marked);
    }
}

/// A server answers 401 or 403 before it reads the message, so a repeat runs no tool twice.
pub(super) async fn send(
    sending: &mut Sending<'_>,
    credentials: &Arc<Credentials>,
    path: Option<&Uri>,
    body: Bytes,
    sent: &SentFlag,
) -> Result<Reply, Error> {
    let (target, deadline) = (sending.target, sending.deadline);
    let late = || Problem::Failed("no credential came in time".into());
    let session_account_ms = unmark_session(&mut sending.request.headers);
    let presenting = async {
        let presented = credentials.present(target).await?;
        if session_account_ms <= Some(presented.account_ms) {
            return Ok(presented);
        }
        // Another node has begun this session with a newer connection than this one knows.
        credentials.read_again(target);
        credentials.present(target).await
    };
    let presented = timeout_at(deadline, presenting).await;
    let presented = presented.unwrap_or_else(|_| Err(late()));
    let mut presented = presented.map_err(|problem| failure(target, problem, true))?;
    for (name, value) in target.account.iter().flat_map(|account| &account.headers) {
        sending.request.headers.insert_named(name.as_str(), value);
    }
    let mut is_repeat = false;
    loop {
        // What a session has gathered for one account must not reach another, so it counts as lost and a new one is begun.
        if presented.account_ms > 0
            && session_account_ms.is_some_and(|began| began != presented.account_ms)
        {
            return Ok(Reply {
                status: StatusCode::NOT_FOUND,
                ..Reply::new(Body::Full(None))
            });
        }
        let headers = &mut sending.request.headers;
        for (name, key) in &presented.keys {
            headers.insert_named(name, &key.0);
            target.note_presented(&key.0);
        }
        if let Some(token) = presented.token() {
            headers.insert(FieldName::Authorization, &format!("Bearer {}", token.0));
            target.note_presented(&token.0);
        }
        let mut reply = sending.send(path, body.clone(), sent).await?;
        if !matches!(
            reply.status,
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN
        ) {
            mark_session(&mut reply.headers, presented.account_ms);
            if presented.was_refused && reply.status.is_success() {
                let _ = timeout_at(deadline, credentials.accepted(target)).await;
            }
            return Ok(reply);
        }
        let rejection = Rejection {
            status: reply.status,
            challenge: Challenge::of(&reply.headers),
            is_repeat,
        };
        let next = timeout_at(deadline, credentials.rejected(target, presented, rejection)).await;
        match next.unwrap_or_else(|_| Err(late())) {
            Ok(Some(next)) if !is_repeat => (presented, is_repeat) = (next, true),
            Ok(_) => return Ok(reply),
            Err(problem) => return Err(failure(target, problem, false)),
        }
    }
}

fn warn_of_refusal(target: &HttpTarget, why: &str) {
    let person = target
        .account
        .iter()
        .find_map(|account| account.identity.as_ref());
    let subject = quoted(person.map_or("", |identity| &identity.subject));
    warn(target, &format!("there is no token for {subject}: {why}"));
}

fn failure(target: &HttpTarget, problem: Problem, unsent: bool) -> Error {
    let (kind, detail) = match problem {
        Problem::NotConnected(why) => (ErrorKind::NotConnected, why),
        Problem::Refused(why) => {
            warn_of_refusal(target, &why);
            (ErrorKind::NotExchanged, why)
        }
        Problem::SignInNeeded(why) => {
            warn_of_refusal(target, &why);
            (ErrorKind::SignInNeeded, why)
        }
        // The reason may name an address, which the caller must not learn.
        Problem::ProviderDown(_) => {
            warn(target, &problem.to_string());
            (ErrorKind::NotExchanged, PROVIDER_DOWN.to_owned())
        }
        Problem::Failed(_) | Problem::NoVaultKey => {
            let why = problem.to_string();
            warn(target, &why);
            (ErrorKind::OAuth, why)
        }
    };
    Error {
        kind,
        unsent,
        detail,
    }
}

//! Waits for a server that cannot be reached, and so has certainly received nothing.

use super::{Attempt, Sending};
use crate::servers::upstream::SentFlag;
use bytes::Bytes;
use daemon_base::{
    clock,
    logs::tell_user,
    net::http_client::{HttpError, HttpErrorKind},
};
use http::Method;
use proto::http1::FieldName;
use std::{sync::atomic::Ordering::Relaxed, time::Duration};
use tokio::time::sleep;

const RECONNECT_PAUSE: Duration = Duration::from_millis(500);

/// Repeats a failed attempt for as long as the target's `restart_wait`, and returns the last one.
pub(super) async fn outlast(
    sending: &mut Sending<'_>,
    mut attempt: Attempt,
    body: Option<&Bytes>,
    sent: &SentFlag,
) -> Attempt {
    let target = sending.target;
    // A server's first reply always comes this way, because its path is not known before.
    let has_answered = target
        .observed
        .has_answered
        .fetch_or(attempt.is_ok(), Relaxed);
    if !has_answered && !target.waits_for_start {
        return attempt;
    }
    let wait = target.restart_wait;
    let request = &sending.request;
    let (Err(error), Some(body)) = (&attempt, body) else {
        return attempt;
    };
    // Whoever reads a session's stream opens it again, and no client waits for that.
    let is_stream =
        request.method == Method::GET && request.headers.contains(FieldName::McpProtocolVersion);
    if wait.is_zero() || is_stream || !may_pass(error) {
        return attempt;
    }
    tell_user(format_args!(
        "The server cannot be reached: {}; trying again for {} s",
        error.detail,
        wait.as_secs()
    ));
    let until = (clock::tokio_instant() + wait).min(sending.deadline);
    while attempt.as_ref().is_err_and(may_pass) && clock::tokio_instant() < until {
        sleep(RECONNECT_PAUSE).await;
        attempt = sending.attempt(body.clone(), false, sent).await;
    }
    attempt
}

fn may_pass(error: &HttpError) -> bool {
    error.unsent
        && matches!(
            error.kind,
            HttpErrorKind::Connect
                | HttpErrorKind::Silent
                | HttpErrorKind::Timeout
                | HttpErrorKind::Descriptors
        )
}

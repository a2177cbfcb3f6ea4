//! Changes that operators make: each leaves an audit line, whatever its result.

use super::AdminState;
use ::cluster::handle::Error;
use daemon_api::{caller::Caller, error::AdminError};
use daemon_base::{audit::OperationPermit, clock};
use http::StatusCode;
use proto::{audit::Operation, grant::without_tokens};
use proto_ledger::control::Refusal;
use std::time::Duration;

/// How long an operator waits until the audit trail accepts a line.
const SLOT_WAIT: Duration = Duration::from_secs(5);
/// The outcome of a change of which certainly nothing was done.
const REFUSED: &str = "refused";

pub(super) struct ChangeResult<T> {
    pub(super) reply: T,
    /// The control plane's version with it.
    pub(super) version: Option<u64>,
    /// Further text for the audit line.
    pub(super) detail: Option<String>,
}

impl<T> ChangeResult<T> {
    pub(super) fn plain(reply: T) -> Self {
        Self {
            reply,
            version: None,
            detail: None,
        }
    }
}

/// Why nothing was done, or may have been.
pub(super) struct ChangeError {
    /// For the audit line: `refused` or `unknown`.
    pub(super) outcome: &'static str,
    pub(super) error: AdminError,
}

impl ChangeError {
    /// Nothing was done.
    pub(super) fn refused(error: AdminError) -> Self {
        Self {
            outcome: REFUSED,
            error,
        }
    }
}

impl From<Error> for ChangeError {
    fn from(error: Error) -> Self {
        Self {
            outcome: match error {
                Error::Unreachable => "unknown",
                _ => REFUSED,
            },
            error: failed(error),
        }
    }
}

/// One of several changes that are made in one step, or not at all.
pub(super) struct ChangePart {
    pub(super) action: &'static str,
    pub(super) target: String,
    pub(super) detail: Option<String>,
}

/// The audit line of a change. It is written when it is dropped: also when the operator's connection ends first.
struct Line {
    slot: Option<OperationPermit>,
    operation: Operation,
    parts: Vec<ChangePart>,
}

impl Drop for Line {
    fn drop(&mut self) {
        if let Some(slot) = self.slot.take() {
            let whole = &self.operation;
            let parts = self.parts.drain(..).map(|part| Operation {
                action: part.action,
                target: Some(without_tokens(&part.target)),
                detail: part.detail,
                ..whole.clone()
            });
            slot.write_all(std::iter::once(whole.clone()).chain(parts).collect());
        }
    }
}

/// Tries a change, which the audit trail records as this action (a word of the code, e.g. `cluster.remove`). It is not
/// tried when its audit line could not be written.
pub(super) fn audited<T>(
    state: &AdminState,
    caller: &Caller,
    action: &'static str,
    target: Option<&str>,
    change: impl Future<Output = Result<ChangeResult<T>, ChangeError>>,
) -> impl Future<Output = Result<T, AdminError>> {
    audited_with_parts(state, caller, action, target, Vec::new(), change)
}

/// Does what [`audited`] does. Unless the change is refused, each of its parts gets a line too,
/// with the outcome of the whole.
pub(super) async fn audited_with_parts<T>(
    state: &AdminState,
    caller: &Caller,
    action: &'static str,
    target: Option<&str>,
    parts: Vec<ChangePart>,
    change: impl Future<Output = Result<ChangeResult<T>, ChangeError>>,
) -> Result<T, AdminError> {
    let unrecorded = || {
        let why = "nothing was changed: it could not be recorded in the audit trail";
        (StatusCode::SERVICE_UNAVAILABLE, why.to_owned())
    };
    let slot = state
        .audit
        .operation_slot(SLOT_WAIT)
        .await
        .map_err(|_| unrecorded())?;
    let mut line = Line {
        slot: Some(slot),
        parts,
        operation: Operation {
            person: caller
                .account
                .as_ref()
                .map(|account| account.subject.to_string()),
            person_name: caller
                .account
                .as_ref()
                .and_then(|account| account.name.clone()),
            unix_ms: clock::now().unix_ms,
            by: caller.name.to_string(),
            action,
            target: target.map(without_tokens),
            outcome: "unknown",
            version: None,
            detail: Some("the operator disconnected before the reply".into()),
        },
    };
    let announced = match &mut line.slot {
        Some(slot) => slot.announce(&line.operation).await,
        None => Ok(()),
    };
    let result = match announced {
        Ok(()) => change.await,
        Err(_) => Err(ChangeError::refused(unrecorded())),
    };
    let operation = &mut line.operation;
    (operation.outcome, operation.version, operation.detail) = match &result {
        Ok(result) => ("done", result.version, result.detail.clone()),
        Err(failed) => (failed.outcome, None, Some(without_tokens(&failed.error.1))),
    };
    if operation.outcome == REFUSED {
        line.parts.clear();
    }
    drop(line);
    result
        .map(|result| result.reply)
        .map_err(|failed| (failed.error.0, without_tokens(&failed.error.1)))
}

/// An error of the cluster as a status and a sentence with what to do.
fn failed(error: Error) -> AdminError {
    match error {
        Error::Unreachable => (
            StatusCode::GATEWAY_TIMEOUT,
            "no leader replied: whether it was done is not known; see `tollgate cluster status`, then try again".into(),
        ),
        Error::Forbidden => (
            StatusCode::FORBIDDEN,
            "the cluster does not allow this node to do that: run the command on a voter".into(),
        ),
        Error::Control(Refusal::TooLarge) => {
            (StatusCode::PAYLOAD_TOO_LARGE, error.to_string())
        }
        Error::Refused(_) | Error::Control(_) | Error::Member(_) => {
            (StatusCode::CONFLICT, error.to_string())
        }
    }
}

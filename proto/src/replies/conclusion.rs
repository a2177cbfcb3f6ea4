//! Finds the end of a call in the reply to a later request: in the state of its task, or as a
//! response on a resumed stream.

use super::{Awaited, Reading, RequestKind};
use crate::scan::{Kind, Object};
use proto_ledger::limit::Outcome;

/// How a task or a polled call has ended.
#[derive(Debug)]
pub struct Conclusion {
    /// The id of the response that tells of it, JSON text.
    pub id: Vec<u8>,
    /// See [`result_label`].
    pub result: &'static str,
}

/// The word for a response in the `result` of an audit record.
#[inline]
pub fn result_label(outcome: Outcome, kind: Kind) -> &'static str {
    match (kind, outcome) {
        (Kind::Error(_), _) => "rpc_error",
        (_, Outcome::ToolError) => "tool_error",
        _ => "ok",
    }
}

#[inline]
pub(super) fn note(
    kind: Kind,
    id: Option<&[u8]>,
    result: Option<&[u8]>,
    awaited: &Awaited<'_>,
    reading: &mut Reading,
) {
    let label = match (awaited.request, kind) {
        (RequestKind::Stream, Kind::Error(_)) => Some("rpc_error"),
        (RequestKind::Stream, _) => result.map(of_result),
        (RequestKind::TaskState, _) => result.and_then(of_task),
        _ => return,
    };
    if let (Some(result), Some(id)) = (label, id) {
        reading.conclusion = Some(
            Conclusion {
                id: id.into(),
                result,
            }
            .into(),
        );
    }
}

/// The id of the task whose state a notification has, if that state is final.
pub(super) fn ended_task(notification: &[u8]) -> Option<String> {
    let notification = Object::of_valid(notification)?;
    of_task(notification.get("params")?)?;
    notification.child("params").text("taskId")
}

fn of_result(result: &[u8]) -> &'static str {
    match Object::of_valid(result).unwrap_or_default().get("isError") {
        Some(b"true") => "tool_error",
        _ => "ok",
    }
}

/// `None`: the task goes on. Only in 2026-07-28 does its state contain its result or its error.
fn of_task(state: &[u8]) -> Option<&'static str> {
    let state = Object::of_valid(state)?;
    match &*state.text("status")? {
        "completed" | "cancelled" => Some(state.get("result").map_or("ok", of_result)),
        "failed" if state.get("error").is_some() => Some("rpc_error"),
        "failed" => Some("tool_error"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_has_a_result_only_in_a_final_state() {
        for (state, expected) in [
            (r#"{"status":"working"}"#, None),
            (r#"{"status":"input_required"}"#, None),
            (r#"{"result":{"status":"failed"}}"#, None),
            ("[]", None),
            (r#"{"status":"cancelled"}"#, Some("ok")),
            (
                r#"{"status":"completed","result":{"isError":false}}"#,
                Some("ok"),
            ),
            (
                r#"{"result":{"isError": true },"status":"completed"}"#,
                Some("tool_error"),
            ),
            (r#"{"status":"failed"}"#, Some("tool_error")),
            (
                r#"{"status":"failed","error":{"code":1}}"#,
                Some("rpc_error"),
            ),
        ] {
            assert_eq!(of_task(state.as_bytes()), expected, "{state}");
        }
    }
}

//! What an agent is told about a call that needs a person, and was not forwarded.

use crate::{
    mcp::{self, Era},
    policy::{Code, Denial, RPC_DENIED},
};
use proto_ledger::{id::RequestId, time::rfc3339};
use serde_json::json;

/// After how long an agent should repeat a call that still waits.
const RETRY_AFTER_MS: u64 = 15_000;

/// The final answer to a held call: a tool result with `isError`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    pub code: Code,
    pub rule: String,
    pub text: String,
    /// The id of the approval, if the agent may know it.
    pub approval: Option<String>,
    /// `open`, `refused`, `expired` or `used`.
    pub state: Option<&'static str>,
    pub until_ms: Option<u64>,
    pub retry_after_ms: Option<u64>,
}

impl From<Denial<'_>> for Notice {
    fn from(denial: Denial<'_>) -> Self {
        Self {
            code: denial.code,
            text: denial.text(),
            rule: denial.rule.into_owned(),
            approval: None,
            state: None,
            until_ms: None,
            retry_after_ms: denial.retry_after_ms,
        }
    }
}

impl Notice {
    fn new(rule: &str, approval: Option<&str>, state: &'static str, text: String) -> Self {
        Self {
            code: Code::Approval,
            rule: rule.to_owned(),
            text,
            approval: approval.map(str::to_owned),
            state: Some(state),
            until_ms: None,
            retry_after_ms: None,
        }
    }

    /// Without an id the agent learns only that its user must approve.
    pub(super) fn open(
        rule: &str,
        message: &str,
        id: Option<&str>,
        until_ms: u64,
        executed_ms: Option<u64>,
    ) -> Self {
        let until = rfc3339(until_ms);
        let time = until.get(11..16).unwrap_or_default();
        let message = message.trim_end().trim_end_matches('.');
        let what = match id {
            Some(id) => format!("{message} ({id})"),
            None => format!(
                "{message}. Your user must approve this call in Tollgate's dashboard or at a terminal"
            ),
        };
        let mut text = format!(
            "[APPROVAL REQUIRED] {what}. Call again with the same arguments; open until {time} UTC."
        );
        if let Some(executed) = executed_ms.map(rfc3339) {
            let time = executed.get(11..19).unwrap_or_default();
            text += &format!(
                " An equal call was approved and sent at {time} UTC: call again only if it must run once more."
            );
        }
        Self {
            until_ms: Some(until_ms),
            retry_after_ms: Some(RETRY_AFTER_MS),
            ..Self::new(rule, id, "open", text)
        }
    }

    pub(super) fn refused(rule: &str, id: Option<&str>, by: &str, note: &str) -> Self {
        let note = note.trim().trim_end_matches('.');
        let colon = if note.is_empty() { "" } else { ": " };
        // The admin socket knows only a user id, which says nothing to an agent or its user.
        let by = if by.starts_with("uid:") {
            "a local admin"
        } else {
            by
        };
        let text = format!("[REFUSED] by {by}{colon}{note}. Do not try again.");
        Self::new(rule, id, "refused", text)
    }

    pub(super) fn expired(rule: &str, id: Option<&str>) -> Self {
        let text = "[APPROVAL EXPIRED] The call was not approved in time, and was not executed. Calling again asks anew.";
        Self::new(rule, id, "expired", text.to_owned())
    }

    pub(super) fn used(rule: &str, id: Option<&str>) -> Self {
        let text = "[APPROVAL USED] Another call with the same arguments has used the approval, so this one was not \
                    executed. Call again only if it must run once more.";
        Self::new(rule, id, "used", text.to_owned())
    }

    /// As a whole JSON-RPC message with a tool's result. `id` is copied byte for byte.
    pub fn to_message(&self, id: &[u8], era: Era, request: RequestId, hide_rule: bool) -> Vec<u8> {
        self.to_response(id, true, era, request, hide_rule)
    }

    /// As a tool's result, or as an error for a request that calls no tool.
    pub fn to_response(
        &self,
        id: &[u8],
        is_tool: bool,
        era: Era,
        request: RequestId,
        hide_rule: bool,
    ) -> Vec<u8> {
        let mut denial = json!({
            "code": self.code.as_str(),
            "rule": (!hide_rule).then_some(&self.rule),
            "approval": self.approval,
            "state": self.state,
            "until": self.until_ms.map(rfc3339),
            "retryAfterMs": self.retry_after_ms,
            "requestId": request.to_string(),
        });
        if let Some(denial) = denial.as_object_mut() {
            denial.retain(|_, value| !value.is_null());
        }
        if !is_tool {
            return mcp::error(Some(id), RPC_DENIED, &self.text, Some(&denial.to_string()));
        }
        let mut result = json!({
            "content": [{ "type": "text", "text": self.text }],
            "isError": true,
            "_meta": { "dev.tollgate/denial": denial },
        });
        if era == Era::Modern {
            result["resultType"] = "complete".into();
        }
        mcp::result(id, result.to_string())
    }
}

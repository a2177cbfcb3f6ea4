//! The part of a result that the exactness test writes.

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
pub struct Limits {
    pub tool: String,
    /// Most calls that a key may have admitted in a window.
    pub max: u64,
    /// The window's length, ms; windows are aligned to the epoch (calendar minutes, hours and days are, too).
    pub window_ms: u64,
    /// Nothing is sent for this long before and after each border, ms: 500 and the largest clock offset.
    pub guard_ms: u64,
    /// Whether the upstream's record was read.
    pub upstream_record: bool,
    /// Audit logs that were read.
    pub audit_logs: Vec<String>,
    /// The limit was judged in every span, and not in fixed windows.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rolling: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sessions: Option<SessionUse>,
    pub keys: Vec<LimitKey>,
    /// Over all windows.
    pub verdict: Verdict,
    pub sentence: String,
}

/// How the agents of a test used sessions.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
pub enum SessionUse {
    /// They kept their sessions, or spoke the version that has none.
    Kept,
    /// The same, because the target offers no sessions.
    Unavailable,
    /// All opened a new session after the calls of `--session-calls`.
    Replaced,
    /// Beside those that kept theirs, some opened a session for each call.
    Both,
}

/// The part of a window's calls that each had a session of their own.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, PartialEq, Eq)]
pub struct Reconnecting {
    pub admitted: u64,
    pub refused: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
pub struct LimitKey {
    /// The grant's name (never its token), with the value of `--key` if there is one.
    pub key: String,
    pub windows: Vec<LimitWindow>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq)]
pub struct LimitWindow {
    /// When it began by the targets' clock.
    pub starts_ms: u64,
    pub ends_ms: u64,
    pub sent: u64,
    /// Calls that were admitted, as the client sees it.
    pub admitted: u64,
    /// Calls refused because of the limit.
    pub refused: u64,
    /// Refusals that were not because of the limit (a ledger that cannot be reached, overload): they do not make a key short.
    pub unavailable: u64,
    /// Neither: errors, timeouts. Each may or may not have been admitted.
    pub unknown: u64,
    /// Calls that the upstream executed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub admitted_upstream: Option<u64>,
    /// Calls charged and not given back, by the audit logs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub admitted_audit: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reconnecting: Option<Reconnecting>,
    /// The admitted calls that counted under the limit, with the milliseconds since `starts_ms`
    /// from which they did.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub admitted_over_time: Vec<(u64, u64)>,
    pub verdict: Verdict,
    /// Why it is inconclusive, or what differs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
}

/// Admitted calls against the maximum.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// As many as the maximum, and more were sent.
    Exact,
    /// Fewer, although more were sent.
    Short,
    Over,
    /// Not a whole window, too few calls, or the views differ because replies were lost.
    #[default]
    #[serde(rename = "not_judged")]
    Inconclusive,
}

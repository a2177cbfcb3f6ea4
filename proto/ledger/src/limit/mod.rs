//! Limits: what is counted, in which windows, and how nodes share the quota.
//!
//! ```text
//! policy ──Charge──► limiter ──try_take──► Bucket ◄──install/top_up── ledger
//!                        └──Ticket──► when the call has ended: keep the charge, or refund it once in its window
//! ```
//!
//! A file imports only files below it in this list (a test checks it):
//!
//! - `lease`: how a node requests, renews and returns quota
//! - `ledger`: who was granted how much
//! - `bucket`, `sync`: leased quota, spent without a lock
//! - `identity`: which limits share a counter
//! - `window`, `amount`: when counting starts over, and in which units

pub mod amount;
pub mod bucket;
pub mod identity;
pub mod lease;
pub mod ledger;
mod sync;
pub mod window;

pub use amount::Scale;
pub use identity::{CounterKey, HashKey, Identity};
pub use window::Window;

use std::sync::Arc;

/// Over what a limit counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Scope {
    /// One MCP session (where there is none: the grant).
    Session,
    Grant,
    /// Every caller of one server.
    Server,
    /// Every call through the gateway.
    All,
    /// One grant or person, over all servers that have the policy.
    Caller,
}

impl Scope {
    /// The scope's name in documents, messages and identities: it must never change.
    pub fn as_str(self) -> &'static str {
        match self {
            Scope::Session => "session",
            Scope::Grant => "grant",
            Scope::Server => "server",
            Scope::All => "all",
            Scope::Caller => "caller",
        }
    }
}

/// What happens to a call when the cluster cannot be reached for quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnUnreachable {
    /// Deny with code `unreachable` (the default).
    Deny,
    /// Admit at most `max` more on this node in the window.
    Allow,
}

/// What a limit counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Amounts in a window.
    Rate(Window),
    /// Calls in flight on this node; freed when the reply's stream ends.
    InFlight,
}

/// Outcomes after which a charge is refunded. The default has all in which no tool can have run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RefundOn {
    /// A rejected request stays charged, because the server's own quota has counted it.
    pub keeps_rejected: bool,
    /// JSON-RPC -32600 or -32602, HTTP 400 or 422.
    pub invalid_params: bool,
    /// Any JSON-RPC error reply, and whatever `invalid_params` includes.
    pub rpc_error: bool,
    /// An HTTP 5xx of the upstream.
    pub http_5xx: bool,
    /// A tool result with `isError: true`.
    pub tool_error: bool,
}

impl RefundOn {
    #[inline]
    pub fn covers(self, outcome: Outcome) -> bool {
        match outcome {
            Outcome::Acted => false,
            Outcome::Unsent | Outcome::OtherEra => true,
            Outcome::Rejected => !self.keeps_rejected,
            Outcome::InvalidParams => self.invalid_params || self.rpc_error,
            Outcome::RpcError => self.rpc_error,
            Outcome::Http5xx => self.http_5xx,
            Outcome::ToolError => self.tool_error,
        }
    }
}

/// One limit of a compiled policy on one server.
#[derive(Clone, Debug)]
pub struct Limit {
    /// Server, policy, tool key, counter, scope, window, scale: hashed with the cluster's secret.
    pub identity: Identity,
    /// The name shown to people: `server/policy/tool/counter`, at most 256 bytes.
    pub label: Arc<str>,
    /// JSON Pointer of the rule in the document as written.
    pub rule: Arc<str>,
    pub kind: Kind,
    pub scope: Scope,
    /// The fixed point of amounts and of `max`.
    pub scale: Scale,
    /// Units that may be charged in a window, or calls in flight.
    pub max: u64,
    /// The author's message for a denial.
    pub on_deny: Option<Arc<str>>,
    pub on_unreachable: OnUnreachable,
    pub refund_on: RefundOn,
    /// Most units refunded in a window on this node. Calls that were never sent are always refunded and do not count.
    pub refund_max: u64,
    /// Counts but never denies (shadow mode, or a `state` rule without a bound).
    pub counts_only: bool,
    /// Each value of an argument has a counter of its own.
    pub has_key: bool,
    /// Its `key` is the call itself, so it has a counter for each distinct call.
    pub counts_equal_calls: bool,
    /// The count decides more than whether this limit denies: a condition reads it, or shadow mode
    /// does. Nodes then keep little of it, because others take what they hold for spent.
    pub is_read: bool,
    /// How long a call may wait for room, milliseconds; 0: it is denied at once. In shadow mode no
    /// call waits.
    pub wait_ms: u64,
    /// Set if it is [a variant](Identity::variant) of another limit.
    pub variant: Option<Variant>,
}

/// What a variant of a limit has beside its `max`.
#[derive(Clone, Copy, Debug)]
pub struct Variant {
    /// What a caller has spent under this identity moves into the counter that the variant charges.
    pub takes_over: Identity,
}

impl Limit {
    pub fn is_rolling(&self) -> bool {
        matches!(self.kind, Kind::Rate(Window::Rolling(_)))
    }

    /// Whether a call waits for room in it.
    pub fn delays(&self) -> bool {
        self.wait_ms > 0 && !self.counts_only
    }

    /// Whether the ledger refuses what exceeds `max`. It does so for a rolling limit in shadow mode
    /// too, because only the ledger knows what has left the span. The call is then not denied.
    pub fn is_bounded_by_ledger(&self) -> bool {
        !self.counts_only || self.is_rolling()
    }

    /// Whether a node may have an allowance of this limit. The ledger must see each new value of a
    /// `key` to count it.
    pub fn takes_allowances(&self) -> bool {
        let is_short = matches!(self.kind, Kind::Rate(window) if window.is_short());
        is_short && !self.has_key && !self.is_read && !self.counts_only
    }

    /// Whether the limit refunds a call with this outcome.
    #[inline]
    pub fn refunds(&self, outcome: Outcome) -> bool {
        self.refund_on.covers(outcome)
    }
}

/// What one call takes from one limit before it is forwarded.
#[derive(Clone, Debug)]
pub struct Charge<'a> {
    pub limit: &'a Arc<Limit>,
    /// Identity, scope value and `key` value, hashed.
    pub key: CounterKey,
    pub amount: u64,
    /// The scope's value as shown to people: grant id, session id, server name or `*`.
    pub scope_value: &'a str,
    /// Who calls. What a table has room for is shared out by grants.
    pub grant: &'a str,
    /// The `key` value as shown to people, if the limit has one.
    pub key_text: Option<String>,
    /// Most distinct keys of the limit, scope value and window, if the limit has a `key`. Those of sessions are counted for
    /// the grant, over all of its sessions.
    pub keys_max: Option<u32>,
}

/// How a forwarded call ended, as far as refunds depend on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The server may have acted. This is assumed whenever it is not certain.
    Acted,
    /// The call certainly did not reach the server: connection refused, or request not fully written.
    Unsent,
    /// The server speaks another era or transport. The gateway sends the call again in that form,
    /// and charges it then.
    OtherEra,
    /// The server rejected the request before any tool ran: HTTP 401, 403, 404, 405, 413, 415 or 429, or JSON-RPC
    /// -32700, -32600, -32601 or -32020 to -32022.
    Rejected,
    /// JSON-RPC -32600 or -32602, HTTP 400 or 422. Some servers send them after the tool ran,
    /// because its result does not match its schema.
    InvalidParams,
    RpcError,
    /// An HTTP 5xx.
    Http5xx,
    /// A tool result with `isError: true`.
    ToolError,
}

/// What happened to a charge, for the audit line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Settled {
    Charged,
    Refunded,
    /// Not refunded, because the window's `refund_max` is used up.
    RefundBound,
}

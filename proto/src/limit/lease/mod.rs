//! The lease client's half of the lease protocol (docs/src/limits.md): what a node requests, receives, returns and
//! remembers.
//!
//! A node has one [`Holder`] and one [`Bucket`](super::bucket::Bucket) for each counter. Calls take units from the
//! bucket without a lock; the holder is a state machine without sockets or clock that fills and empties it:
//!
//! ```text
//!   bucket.try_take ──None──► Holder::wait ──► Admitted | Denied | Pending(call)
//!
//!   driver ◄── Effect ◄── Holder::poll                      (until it returns None; due_ns: when to poll again)
//!      ├ SendRequest ► ledger ► Holder::handle_response     (without a response: Holder::request_failed)
//!      ├ SendReturn ─► ledger ► Holder::return_acknowledged (without one, poll returns the effect again)
//!      ├ Admit, Deny ► the waiting call
//!      └ recalls, new generations and sessions ► Holder::{recall, update_generation, set_session}
//! ```
//!
//! Only the ledger writes `granted_total`, and only the holder writes `returned_total`. Both are absolute and only grow
//! within a window. Messages may therefore be lost, repeated, delayed or reordered, and this always holds: *spent +
//! returned + reserved + bucket ≤ granted*.

mod denied;
mod holder;
mod round_trip;
mod size;
#[cfg(test)]
mod tests;

pub use super::ledger::{LeaseRequest, LeaseReturn, SpentReport};
pub use holder::Holder;
pub use round_trip::{RoundTrip, WAIT_MAX_NS};

use super::{
    CounterKey, Identity, Window,
    bucket::Ticket,
    ledger::{Group, LeaseStatus, NodeSession, Refusal},
};
use serde::{Deserialize, Serialize};

/// The point in the replicated history at which a command was applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogPosition {
    /// Replicated time, milliseconds since 1970.
    pub now_ms: u64,
    pub term: u64,
}

/// The ledger's response to a [`PendingRequest`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseResponse {
    /// The session that sent the request.
    pub session: NodeSession,
    pub at: LogPosition,
    /// The state of the lease, or why nothing was granted.
    pub result: Result<LeaseStatus, Refusal>,
}

/// The counter that a holder leases from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Subject {
    pub identity: Identity,
    pub key: CounterKey,
    pub window: Window,
    /// The bound of distinct keys, where the limit has one.
    pub group: Option<Group>,
}

/// A request to the ledger. Pass it to [`Holder::handle_response`] with the response, or to [`Holder::request_failed`]
/// if there is none. Responses may come late or twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PendingRequest {
    /// Counts this holder's requests.
    pub number: u64,
    /// Boot clock just before the request is sent, nanoseconds: the time to live of the lease is counted from here.
    pub sent_ns: u64,
    pub session: NodeSession,
    pub request: LeaseRequest,
}

/// A call that waits for quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct WaitingCall(pub u64);

/// What happens to a call that found too little in the bucket.
#[derive(Debug, PartialEq, Eq)]
pub enum Wait {
    Admitted(Ticket),
    /// The holder knows that there is no quota: no request is sent.
    Denied(QuotaDenial),
    /// An [`Effect::Admit`] or [`Effect::Deny`] follows, unless [`Holder::cancel`] comes first.
    Pending(WaitingCall),
}

/// Why a call gets no units.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QuotaDenial {
    /// Less than the call needs is left in the window.
    Limit {
        /// Units that were left, according to the last response.
        remaining: u64,
        /// When to try again, replicated milliseconds since 1970: the window's end or, if the call could not wait for
        /// what other nodes return, the time by which that is back.
        end_ms: u64,
    },
    /// The limit already has `keys_max` distinct keys in this window.
    Keys {
        /// The window's end, replicated milliseconds since 1970.
        end_ms: u64,
    },
    /// The ledger's tables or this holder's queue are full.
    Full,
    /// The ledger sent no usable response in time.
    Unreachable,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Effect {
    SendRequest(PendingRequest),
    /// Send this to the ledger for this session, and call [`Holder::return_acknowledged`] once it has replied.
    SendReturn(NodeSession, LeaseReturn),
    Admit(WaitingCall, Ticket),
    Deny(WaitingCall, QuotaDenial),
}

/// What a node knows about a counter without a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CounterView {
    pub window: u64,
    /// The window's end, replicated milliseconds since 1970; 0 before the first response.
    pub end_ms: u64,
    /// Units charged in the window as far as this node knows: spent here, plus those that others used when the ledger
    /// last reported.
    pub charged: u64,
    /// Units refunded on this node in the window, as far as they count towards `refund_max`.
    pub refunded: u64,
}

/// The part of an idle holder that must be kept while its window lasts: see [`Holder::idle_state`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IdleState {
    /// The session to which the totals belong. They mean nothing to another session.
    pub session: NodeSession,
    pub window: u64,
    /// Its end, replicated milliseconds since 1970.
    pub end_ms: u64,
    /// Everything granted in the window.
    pub granted_total: u128,
    /// Everything returned in the window.
    pub returned_total: u128,
    /// Units used by other nodes, as last reported.
    pub others: u64,
    /// Units refunded on this node in the window, as far as they count towards `refund_max`.
    pub refunded: u64,
}

impl IdleState {
    /// Units charged in the window as far as this node knows.
    pub fn charged(&self) -> u64 {
        let spent = self.granted_total.saturating_sub(self.returned_total);
        u64::try_from(spent)
            .unwrap_or(u64::MAX)
            .saturating_add(self.others)
    }
}

const MS: u64 = 1_000_000;
/// A large call that waits may keep the available units from smaller calls for this long, and then not again for the
/// second time.
const RESERVE_NS: u64 = 50 * MS;
const RESERVE_REST_NS: u64 = 500 * MS;
/// A call that is denied as [`QuotaDenial::Unreachable`] is told to try again after this long.
pub const RETRY_MS: u64 = 1_000;
/// Most calls that wait at one holder.
pub const WAITING_MAX: usize = 4_096;
/// Pause after a request without a response: it doubles from the first value to the second.
const FAILED_NS: (u64, u64) = (10 * MS, 500 * MS);
/// After this many failures in a row, calls are refused at once until the pause is over.
const FAILURES_PATIENT: u32 = 3;
/// Pause after a lease that arrived too late to be used because its window was ending.
const USELESS_NS: u64 = 5 * MS;
/// Pause before a return is sent again: it doubles from the first value to the second.
const RESEND_NS: (u64, u64) = (500 * MS, 5_000 * MS);
/// No quota is prefetched for this long after a recall, or after a response that granted nothing.
const SCARCE_NS: u64 = 250 * MS;
/// A lease in use is renewed this long before its end, or in the last quarter of its time.
const RENEW_NS: u64 = 1_000 * MS;
/// Subtracted from every deadline: the clocks of two machines may differ by a thousandth, and a call that took its
/// units in time must also be sent in time.
const MARGIN_NS: u64 = 5 * MS;

/// The moment, on this machine's clock, until which a lease of `ms` certainly holds.
fn until_ns(from_ns: u64, ms: u64) -> u64 {
    let ns = ms.saturating_mul(MS / 1_000 * 999);
    from_ns.saturating_add(ns).saturating_sub(MARGIN_NS)
}

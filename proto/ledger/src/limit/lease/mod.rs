//! The lease client's half of the lease protocol (docs/src/limits.md): what a node requests, receives, returns and
//! remembers.
//!
//! A node has one [`Holder`] and one [`Bucket`](super::bucket::Bucket) for each counter. Calls take units from the
//! bucket without a lock; the holder is a state machine without sockets or clock that fills and empties it:
//!
//! ```text
//!   bucket.try_take ──None──► Allowances::serve ► Holder::adopt_allowance
//!                        └──► Holder::wait ──► Admitted | Denied | Pending(call)
//!
//!   driver ◄── Effect ◄── Holder::poll                      (until it returns None; due_ns: when to poll again)
//!      ├ SendRequest ► ledger ► Holder::handle_response     (without a response: Holder::request_failed)
//!      ├ SendBalance ► ledger ► Holder::balance_recorded    (without one, poll repeats it)
//!      ├ Admit, Deny ► the waiting call
//!      └ recalls, new generations and sessions ► Holder::{recall, update_generation, set_session}
//! ```
//!
//! Only the ledger writes `granted_total`, and only the holder writes `returned_total`. Both are absolute and only grow
//! within a window. Messages may therefore be lost, repeated, delayed or reordered, and this always holds: *spent +
//! returned + reserved + bucket ≤ granted*. An allowance is no exception: it is the first part of
//! `granted_total`, which the node learns for all counters of a limit at once.
//!
//! Work for which no call waits is due at ticks that all holders of a node share, so that the
//! [`Outbox`] can send it in one message.

mod allowances;
mod denied;
mod holder;
mod outbox;
mod round_trip;
mod size;
#[cfg(test)]
mod tests;

pub use super::ledger::{Balance, LeaseRequest, LeaseReturn, SpentReport};
pub use allowances::{Allowance, AllowanceRequest, Allowances};
pub use holder::Holder;
pub use outbox::{Message, Outbox};
pub use round_trip::RoundTrip;

use super::{
    CounterKey, Identity, Window,
    bucket::Ticket,
    ledger::{Group, LeaseOrder, LeaseOutcome, NodeSession},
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
    pub outcome: LeaseOutcome,
}

/// The counter that a holder leases from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Subject {
    pub identity: Identity,
    pub key: CounterKey,
    pub window: Window,
    /// The bound of distinct keys, where the limit has one.
    pub group: Option<Group>,
    /// The limit's `max` on this node. It bounds what the holder keeps ahead of calls.
    pub max: u64,
    /// See [`Limit::is_read`](super::Limit::is_read). A lease then lasts for seconds instead of the
    /// whole window, and goes back after a pause.
    pub is_read: bool,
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
    /// What was spent in the request's window when it was sent.
    pub spent_total: u64,
}

impl PendingRequest {
    pub fn order(&self) -> LeaseOrder {
        LeaseOrder {
            request: self.request,
            spent_total: self.spent_total,
        }
    }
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
        /// Units that were not spent, as far as is known, but lost with a node that has ended.
        lost: u64,
        /// The smaller `max` of another node, if that has applied in place of this node's own.
        max: Option<u64>,
        /// The window's end, or when a rolling limit has room: replicated milliseconds since 1970.
        end_ms: u64,
    },
    /// The ledger answers, but the units that the call needs may be with another node, which has
    /// not returned them in time.
    Held,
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
    /// Send this to the ledger for this session, and call [`Holder::balance_recorded`] once it says
    /// so.
    SendBalance(NodeSession, Balance),
    /// A balance with refunds under a rolling limit, and when the earliest of their calls was
    /// charged, boot clock. It is sent and recorded as any other.
    SendRefund(NodeSession, Balance, u64),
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
    /// The same on the boot clock, nanoseconds; never too late.
    pub end_ns: u64,
    /// Units that the node keeps until then.
    pub held: u64,
    /// How many it asked to keep with its last request.
    pub size: u64,
    /// Everything granted in the window.
    pub granted_total: u128,
    /// Everything returned in the window.
    pub returned_total: u128,
    /// Units used by other nodes, as last reported.
    pub others: u64,
    /// The part of what was spent here that an operator has reset.
    pub forgotten: u64,
    /// Units refunded on this node in the window, as far as they count towards `refund_max`.
    pub refunded: u64,
}

impl IdleState {
    /// Units charged in the window as far as this node knows.
    pub fn charged(&self) -> u64 {
        (self.spent().saturating_add(self.others)).saturating_sub(self.forgotten)
    }

    fn spent(&self) -> u64 {
        units(self.granted_total.saturating_sub(self.returned_total)).saturating_sub(self.held)
    }
}

const MS: u64 = 1_000_000;
/// A large call that waits may keep the available units from smaller calls for this long, and then not again for the
/// second time.
const RESERVE_NS: u64 = 50 * MS;
const RESERVE_REST_NS: u64 = 500 * MS;
/// The longest time that a call waits for quota. It is longer than an election takes.
pub const WAIT_MAX_NS: u64 = 2_000 * MS;
/// A call that is denied as [`QuotaDenial::Unreachable`] or [`QuotaDenial::Held`] is told to try
/// again after this long.
pub const RETRY_MS: u64 = 1_000;
/// Most calls that wait at one holder.
pub const WAITING_MAX: usize = 4_096;
/// Pause after a request without a response: it doubles from the first value to the second.
const FAILED_NS: (u64, u64) = (10 * MS, 500 * MS);
/// The tick at which nodes report what they have spent.
pub const REPORT_TICK_NS: u64 = 2_000 * MS;
/// The tick at which a bucket is refilled, unless it could run empty before.
const REFILL_TICK_NS: u64 = 250 * MS;
/// Pause after a lease that arrived too late to be used because its window was ending.
const USELESS_NS: u64 = 5 * MS;
/// Pause before a balance is sent again: it doubles from the first value to the second.
const RESEND_NS: (u64, u64) = (500 * MS, 5_000 * MS);
/// No quota is prefetched for this long after a recall, or after a response that granted nothing.
const SCARCE_NS: u64 = 250 * MS;
/// A lease that ends before its window is renewed, if it is in use, this long before its end, or in
/// the last quarter of its time.
const RENEW_NS: u64 = 1_000 * MS;
/// Subtracted from every deadline: the clocks of two machines may differ by a thousandth, and a call that took its
/// units in time must also be sent in time.
const MARGIN_NS: u64 = 5 * MS;

/// The moment, on this machine's clock, until which a lease of `ms` certainly holds.
fn until_ns(from_ns: u64, ms: u64) -> u64 {
    let ns = ms.saturating_mul(MS / 1_000 * 999);
    from_ns.saturating_add(ns).saturating_sub(MARGIN_NS)
}

/// The next tick of this length after `now_ns`.
pub fn next_tick_ns(now_ns: u64, tick_ns: u64) -> u64 {
    (now_ns / tick_ns + 1).saturating_mul(tick_ns)
}

fn units(total: u128) -> u64 {
    u64::try_from(total).unwrap_or(u64::MAX)
}

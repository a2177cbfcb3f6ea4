//! Types of the ledger's commands and replies.

use super::super::{CounterKey, Identity, Window};
use crate::id::NodeId;
use serde::{Deserialize, Serialize};

/// Bounds of a ledger. They decide which commands are refused and must therefore be equal on every voter: they belong
/// to the rules' version and cannot be configured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// Most counters with a live window; beyond it [`Refusal::CountersFull`].
    pub counters_max: usize,
    /// Most limits defined at once; beyond it [`Refusal::LimitsFull`].
    pub limits_max: usize,
    /// Most nodes; beyond it [`Refusal::NodesFull`].
    pub nodes_max: usize,
    /// Longest duration of a lease that is not kept until the window ends, milliseconds.
    pub hold_ms: u64,
}

impl Default for Bounds {
    fn default() -> Self {
        Self {
            counters_max: 2_000_000,
            limits_max: 100_000,
            nodes_max: 1_024,
            hold_ms: 5_000,
        }
    }
}

/// One run of one node. Numbers are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NodeSession(pub u64);

/// What the ledger must know about a limit before it can grant leases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Definition {
    pub identity: Identity,
    /// Its window, part of the identity.
    pub window: Window,
    /// Units that may be charged in a window, at most [`super::super::amount::UNITS_MAX`]; `u64::MAX` for a limit that
    /// counts but never refuses.
    pub max: u64,
}

/// Bounds the distinct `key` values of one limit, scope value and window.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    /// Identity and scope value, hashed: the counter's key without its `key` value.
    pub key: CounterKey,
    /// Most distinct counters of the group in a window, perhaps with [`Group::OF_CALLS`].
    pub keys_max: u32,
}

impl Group {
    /// This bit of `keys_max` says that the counters are of distinct calls. Together those take at
    /// most a quarter of the ledger. Rules before [`FLEET_RULES`] read it as a part of the number.
    pub const OF_CALLS: u32 = 1 << 31;
    /// Since [`CHECKED_RULES`], this `keys_max` is no bound. It says that `key` is a counter whose
    /// spending moves into the requested one.
    pub const TAKEN_OVER: u32 = u32::MAX;
}

/// A request for quota. The voter that receives it adds the session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseRequest {
    pub identity: Identity,
    pub key: CounterKey,
    /// The window to which the totals belong.
    pub window_hint: u64,
    /// Units that are wanted.
    pub want: u64,
    /// Fewer units than this are useless to the requester.
    pub min: u64,
    /// The last `granted_total` that the requester received.
    pub seen_granted: u128,
    /// Units returned in the window so far.
    pub returned_total: u128,
    /// The bound of distinct keys, where the limit has one.
    pub group: Option<Group>,
    /// A call waits for the units: the leader recalls unused quota from other nodes.
    pub waiting: bool,
}

/// Quota that is no longer needed. The total is absolute, so repeating it changes nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseReturn {
    pub key: CounterKey,
    /// The window to which the total belongs; totals of other windows are ignored.
    pub window: u64,
    /// Units returned in the window so far.
    pub returned_total: u128,
}

/// What a node has spent of a counter in a window. The total is absolute, so repeating it changes nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpentReport {
    pub key: CounterKey,
    /// The window to which the total belongs; totals of other windows are ignored.
    pub window: u64,
    /// Units charged in the window so far, less those refunded.
    pub spent_total: u64,
}

/// Most reports in one command.
pub const REPORTS_MAX: usize = 512;

/// The version of the rules since which there are allowances and [`LeaseBatch`].
pub const ALLOWANCE_RULES: u32 = 7;
/// The version of the rules since which there are rolling limits, allowances for a window that has
/// begun, and returns that correct what was reported as spent.
pub const ROLLING_RULES: u32 = 8;
/// The version of the rules since which leases follow a node's use of a counter, and there is
/// [`Refund`].
pub const FLEET_RULES: u32 = 9;
/// The version of the rules since which an exhausted window opens at its known count, the rows of
/// removed nodes are folded into one, and rolling limits have allowances.
pub const UPKEEP_RULES: u32 = 10;
/// The version of the rules since which the ledger checks a node's releases, reports and refunds,
/// calls quota lost only once its session has ended, and leases a counter under
/// [a variant](Identity::variant) of its limit.
pub const CHECKED_RULES: u32 = 11;

/// Stands for all removed nodes among the holders of a counter.
pub const REMOVED_NODES: NodeId = NodeId(u64::MAX);
/// An allowance is granted at most this long before its window begins, milliseconds.
pub const ALLOWANCE_LEAD_MS_MAX: u64 = 10_000;
/// Most windows in one command about allowances.
pub const ALLOWANCES_MAX: usize = 1_024;
/// Most balances in one [`LeaseBatch`], most orders, and most refunds before it.
pub const LEASE_BATCH_MAX: usize = 256;

/// One window of one limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LimitWindow {
    pub identity: Identity,
    pub window: u64,
}

/// What a node has done with its quota of a counter. The totals are absolute, so repeating a
/// balance changes nothing. It names the limit, because a counter that has drawn only on an
/// allowance is new to the ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Balance {
    pub identity: Identity,
    pub key: CounterKey,
    /// The window to which the totals belong.
    pub window: u64,
    /// Units returned in the window so far.
    pub returned_total: u128,
    /// Units charged in the window so far, less those refunded.
    pub spent_total: u64,
}

/// A balance that returns refunded units of a rolling limit. It is applied before the
/// [`LeaseBatch`] that has the same balance, which alone would make the ledger remove the oldest
/// dates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refund {
    pub balance: Balance,
    /// No call whose refund is new to the ledger was charged before this replicated time.
    pub charged_ms: u64,
}

/// A request for quota that also says how much the node has spent in the request's window.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseOrder {
    pub request: LeaseRequest,
    pub spent_total: u64,
}

/// What a node has to tell the ledger and to ask of it, about any number of counters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseBatch {
    pub balances: Vec<Balance>,
    pub orders: Vec<LeaseOrder>,
}

impl LeaseBatch {
    pub fn is_within_bounds(&self) -> bool {
        self.balances.len().max(self.orders.len()) <= LEASE_BATCH_MAX
    }
}

/// The results of a [`LeaseBatch`], in its order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseBatchReply {
    /// For each balance, whether the ledger needs to hear no more of it.
    pub recorded: Vec<bool>,
    pub leases: Vec<LeaseOutcome>,
}

/// The result of a request for quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseOutcome {
    /// The state of the lease, or why nothing was granted.
    pub verdict: Result<LeaseStatus, Refusal>,
    /// `None` if the verdict has no status, and before version 7 of the rules.
    pub breakdown: Option<Breakdown>,
}

impl LeaseOutcome {
    /// The state of the lease, also if too little was left for the request.
    pub fn status(&self) -> Option<LeaseStatus> {
        match self.verdict {
            Ok(status) | Err(Refusal::Exhausted(status)) => Some(status),
            Err(_) => None,
        }
    }
}

/// What has become of the units that a [`LeaseStatus`] counts as used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Breakdown {
    /// The `max` that binds the requester. It is smaller than its own if a voter defines it so.
    pub max: u64,
    /// What the ledger takes the requester to have spent.
    pub spent_total: u64,
    /// How much more could be leased if other live nodes returned all that they have not reported
    /// as spent.
    pub held: u64,
    /// How much of that is with nodes that the leader does not hear. The leader adds this to a
    /// refusal; the ledger leaves it at 0.
    pub silent: u64,
    /// What nodes held, and had not reported as spent, when they ended.
    pub lost: u64,
}

/// Quota that a node has taken with it, or holds while it is silent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    pub node: NodeId,
    /// Its session has ended. Otherwise the node can still come back and return the quota.
    pub is_final: bool,
    /// Counters of which it had a lease.
    pub counters: u64,
    /// Limits of which it had an allowance, which is a part of each of their counters.
    pub limits: u64,
    /// The end of the last of these windows, replicated milliseconds since 1970.
    pub end_ms: u64,
}

/// The state of a node's lease after a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseStatus {
    pub window: u64,
    /// That window's end, replicated milliseconds since 1970. If a rolling limit refuses, it is when
    /// enough units will have left the span.
    pub end_ms: u64,
    /// Units granted to the requester in the window so far.
    pub granted_total: u128,
    /// Units that the requester has returned in the window so far.
    pub returned_total: u128,
    /// Units held or spent by any node, including the requester.
    pub used: u128,
    /// Units that can still be leased.
    pub remaining: u64,
    /// Duration of the lease, milliseconds.
    pub ttl_ms: u64,
    /// Grows with every credit and whenever `max` rises: a refusal with an older generation may be out of date.
    pub generation: u64,
}

/// Why a command was not carried out. Nothing was changed, except that a forged return closes its session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// Less than `min` is left. The status may still contain units granted earlier.
    #[error("less than the requested amount is left in the window")]
    Exhausted(LeaseStatus),
    /// The group has `keys_max` distinct keys in this window.
    #[error("too many distinct keys in the window")]
    KeysFull {
        /// When the window ends, milliseconds since 1970.
        end_ms: u64,
    },
    /// `counters_max` counters are live.
    #[error("too many live counters")]
    CountersFull,
    /// `limits_max` limits are defined.
    #[error("too many limits")]
    LimitsFull,
    /// `nodes_max` nodes have opened sessions.
    #[error("too many nodes")]
    NodesFull,
    /// No such limit is defined.
    #[error("the limit is not defined")]
    Undefined,
    /// The identity is defined with another window, or the key is another limit's.
    #[error("the limit is defined with another window, or the counter is another limit's")]
    Conflict,
    /// The session is unknown, or the node has opened a newer one.
    #[error("the session is not current")]
    UnknownSession,
    /// The session claimed to have returned or spent more than it had: its node must open a new one
    /// with a greater nonce.
    #[error("the session returned or spent more than it was granted")]
    Quarantined,
    /// The node hashes identities with another secret than the other nodes: their counters would differ.
    #[error("the node's identity secret is not that of the other nodes")]
    Secret,
    /// The counter has no live window, so there is nothing to credit or to reset.
    #[error("there is no such counter in its present window")]
    UnknownCounter,
    /// A number left its range.
    #[error("a number is out of range")]
    Overflow,
}

/// A query for counters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counters {
    pub key: Option<CounterKey>,
    /// Selects the counters of a limit, also those that belong to a variant of it.
    pub identity: Option<Identity>,
    /// The fullest first; otherwise sorted by key.
    pub fullest: bool,
    /// At most this many, and at most [`ROWS_MAX`].
    pub most: usize,
}

/// Most rows in one reply to a query for counters.
pub const ROWS_MAX: usize = 1_000;

/// A counter in its present window.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Row {
    pub key: CounterKey,
    pub identity: Identity,
    pub window: u64,
    /// Its end, replicated milliseconds since 1970. The row of a rolling limit covers the last span,
    /// and this is when the next unit leaves it.
    pub end_ms: u64,
    /// The active `max`; 0: no node defines the limit any more.
    pub max: u64,
    /// Granted and not returned: spent or still held. `max` if the whole window counts as used up.
    pub used: u128,
    /// The part of `used` that sessions held, and had not reported as spent, when they ended without returning it.
    pub lost: u128,
    /// What each node has, sorted by node.
    pub holders: Vec<Holding>,
}

impl Row {
    /// The part of `used` that nodes have reported as spent, or that counts as spent.
    pub fn spent(&self) -> u128 {
        let unspent = |holding: &Holding| holding.leased.saturating_sub(holding.spent);
        let held: u128 = self.holders.iter().map(unspent).sum();
        self.used.saturating_sub(held).saturating_sub(self.lost)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holding {
    pub node: NodeId,
    /// Leased and not returned by its newest session in the window: spent, or still held. Before version 3 of the rules,
    /// a leader of an earlier build sends what was granted, returned or not.
    pub leased: u128,
    /// The part of `leased` that the session has reported as spent. In the same case, what was returned.
    pub spent: u128,
    /// Held, and not reported as spent, by sessions of this node that ended without returning it.
    pub lost: u64,
}

/// Windows that count as used up, because it is not known what was charged in them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsedUp {
    /// Every window that had begun by this time, replicated milliseconds since 1970.
    pub until_ms: u64,
    /// Limits with such a window at present.
    pub limits: u64,
    /// The end of the last of these windows, replicated milliseconds since 1970.
    pub end_ms: u64,
}

/// A session that holds units of a counter which can be recalled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CounterHolder {
    pub node: NodeId,
    pub session: NodeSession,
    /// Units granted to it in the window so far.
    pub granted_total: u128,
    /// Granted and not returned: spent or held.
    pub out: u64,
}

/// A limit that live sessions define differently. The smallest `max` of the voters is the active one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Conflict {
    pub identity: Identity,
    /// The nodes with the `max` that each defines: up to two for each `max`, the smallest first, at most
    /// [`CONFLICT_SOURCES_MAX`].
    pub sources: Vec<(NodeId, u64)>,
}

/// Most conflicts that are listed.
pub const CONFLICTS_MAX: usize = 100;
/// Most sources of one conflict that are listed.
pub const CONFLICT_SOURCES_MAX: usize = 8;

//! The messages between nodes, except for Raft's own.
//!
//! A node (voter or lease client) has one connection to each voter and sends its requests to the supposed leader. The
//! voter identifies the node by its certificate and refuses requests under another node's session. Responses arrive in
//! any order, matched by id. Pushes may be lost.

pub use proto_ledger::limit::ledger::{
    ALLOWANCES_MAX, Conflict, Counters, Holding, Loss, REPORTS_MAX, ROWS_MAX, Row, UsedUp,
};
use proto_ledger::{
    approval::{self, Approval},
    command::{MemberRefusal, NodeId, Role},
    control::{self, Page, Position},
    limit::{
        CounterKey, Identity,
        lease::{LeaseRequest, LeaseReturn, SpentReport},
        ledger::{
            Definition, LEASE_BATCH_MAX, LeaseBatch, LeaseBatchReply, LeaseStatus, LimitWindow,
            NodeSession, Refund, Refusal,
        },
    },
    location::{Locate, LocationKey},
    marks, vault,
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

pub use proto_ledger::limit::lease::LogPosition;

pub const RETURNS_MAX: usize = 512;
/// The rules of 0.5.0. A leader refuses a node that knows only earlier ones, and a node serves only
/// once its cluster applies these. Logs and snapshots of earlier rules are still read.
pub const RULES_MIN: u32 = 10;

/// The rules that a node must know to serve in a cluster that applies these. A node of rules 10
/// can take a rolling limit for a fixed one.
pub fn rules_required(applied: u32) -> u32 {
    applied.clamp(RULES_MIN, proto_ledger::limit::ledger::CHECKED_RULES)
}
/// The version of the rules since which there are approvals, the vault and the history of policies.
pub const CONSOLE_RULES: u32 = 5;
/// The version of the rules since which approvals have details, several resources change at once, and departures and
/// marks are kept.
pub const DETAILS_RULES: u32 = 6;
/// The version of the rules since which a removal can be cancelled.
pub const CANCEL_RULES: u32 = 11;
pub const DEFINITIONS_MAX: usize = 512;
/// Bytes of resources in one page of the control plane, unless a single one is larger.
pub const PAGE_BYTES: usize = 1 << 20;

/// A request to the leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Opens a session, or returns the open one.
    Hello {
        /// Increases with every start of the node.
        nonce: u64,
        /// Hash of the identity secret.
        secret_check: u64,
        /// The highest rules version that the node knows.
        rules_max: u32,
    },
    /// Defines limits of a view; large views take several requests.
    Define {
        session: NodeSession,
        /// The view's revision on that node.
        revision: u64,
        /// At most [`DEFINITIONS_MAX`].
        definitions: Vec<Definition>,
        /// Whether the view is complete.
        last: bool,
    },
    Lease {
        session: NodeSession,
        request: LeaseRequest,
    },
    Return {
        session: NodeSession,
        /// At most [`RETURNS_MAX`].
        returns: Vec<LeaseReturn>,
        /// Closes the session after the returns are credited.
        close_session: bool,
    },
    /// Requests changes of the control plane. The response confirms that the leader was still leading after it received
    /// the request.
    Fresh {
        /// The part of the control plane that the node has.
        have: Position,
    },
    /// Reads counters of the ledger; linearizable.
    Counters(Counters),
    Status,
    /// The members and their addresses. Any voter responds, with what it has applied.
    Members,
    /// An operator's write, accepted from voters only. The response is sent when it is committed; for
    /// [`Operate::Remove`], when the removal is complete.
    Operate(Operate),
    /// Reports what the node has spent.
    ReportSpent {
        session: NodeSession,
        /// At most [`REPORTS_MAX`].
        reports: Vec<SpentReport>,
    },
    /// Reads which windows count as used up; linearizable.
    UsedUp,
    /// Reads where a client's session is; linearizable.
    Location(LocationKey),
    Locate(Locate),
    /// Changes an approval. An answer is accepted from voters only.
    Approval(approval::Change),
    /// Reads approvals; linearizable.
    Approvals(approval::Query),
    /// Changes a record of the vault.
    Store(vault::Change),
    /// Reads records of the vault; linearizable.
    Vault(vault::Query),
    /// Reads the earlier versions of a policy that are older than `before`; linearizable.
    History {
        name: String,
        before: u64,
    },
    /// Reads approvals with their details; linearizable.
    DetailedApprovals(approval::Query),
    /// Reads the former members; linearizable.
    Departures,
    /// Changes the marks of a caller. A clear is accepted from voters only.
    Mark(marks::Change),
    /// Reads marks; linearizable.
    Marks(marks::Query),
    /// Does the work of [`Request::Lease`], [`Request::Return`] and [`Request::ReportSpent`] for many
    /// counters.
    LeaseBatch {
        session: NodeSession,
        batch: LeaseBatch,
    },
    /// Asks for allowances.
    Allow {
        session: NodeSession,
        /// At most [`ALLOWANCES_MAX`].
        windows: Vec<LimitWindow>,
    },
    /// Gives up allowances. The ledger must have recorded every counter that has drawn on them.
    Release {
        session: NodeSession,
        /// At most [`ALLOWANCES_MAX`].
        windows: Vec<LimitWindow>,
    },
    /// Reads what ended nodes have taken with them, and what silent ones hold; linearizable.
    Losses,
    /// Has the leader recall what nodes hold of a counter. Their answers also report what they have
    /// spent. It writes nothing to the log.
    Recall(CounterKey),
    /// The voters whose disks are too slow to lead. Any voter responds, without waiting for a disk.
    FailingDisks,
    /// A [`Request::LeaseBatch`], and the refunds under rolling limits that are applied before it.
    Refund {
        session: NodeSession,
        /// At most [`LEASE_BATCH_MAX`].
        refunds: Vec<Refund>,
        batch: LeaseBatch,
    },
}

impl Request {
    /// The session that it belongs to.
    pub(crate) fn session(&self) -> Option<NodeSession> {
        match self {
            Request::Define { session, .. }
            | Request::Lease { session, .. }
            | Request::Return { session, .. }
            | Request::LeaseBatch { session, .. }
            | Request::Allow { session, .. }
            | Request::Release { session, .. }
            | Request::Refund { session, .. }
            | Request::ReportSpent { session, .. } => Some(*session),
            _ => None,
        }
    }

    /// The version of the rules since which every voter knows this request. It must not be sent earlier.
    pub fn rules_min(&self) -> u32 {
        match self {
            // With these, an operator can see and remove the voter that holds earlier rules in
            // place.
            Request::Hello { .. }
            | Request::Status
            | Request::Members
            | Request::Operate(
                Operate::AcceptClock
                | Operate::Token { .. }
                | Operate::Join { .. }
                | Operate::Address { .. }
                | Operate::Remove { .. }
                | Operate::Rules { .. },
            ) => 1,
            Request::Operate(Operate::CancelRemoval { .. }) => CANCEL_RULES,
            _ => RULES_MIN,
        }
    }

    /// Whether none of its lists is longer than it may be.
    pub fn is_within_bounds(&self) -> bool {
        match self {
            Request::Return { returns, .. } => returns.len() <= RETURNS_MAX,
            Request::Define { definitions, .. } => definitions.len() <= DEFINITIONS_MAX,
            Request::ReportSpent { reports, .. } => reports.len() <= REPORTS_MAX,
            Request::LeaseBatch { batch, .. } => batch.is_within_bounds(),
            Request::Refund { refunds, batch, .. } => {
                refunds.len() <= LEASE_BATCH_MAX && batch.is_within_bounds()
            }
            Request::Allow { windows, .. } | Request::Release { windows, .. } => {
                windows.len() <= ALLOWANCES_MAX
            }
            _ => true,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operate {
    Credit {
        key: CounterKey,
    },
    Reset {
        key: CounterKey,
    },
    /// See [`proto_ledger::command::Command::SetClock`].
    AcceptClock,
    /// Changes a resource of the control plane.
    Control(control::Change),
    /// Permits one node to join.
    Token {
        /// SHA-256 of the token.
        hash: [u8; 32],
        role: Role,
        /// Validity of the token.
        ttl_ms: u64,
    },
    /// Adds a node. The voter that sends this has checked the node's token and key.
    Join {
        /// SHA-256 of the token.
        token: [u8; 32],
        node: NodeId,
        /// Its name for people.
        name: String,
        /// `host:port`; empty for a lease client.
        address: String,
        role: Role,
    },
    /// Announces a new address of this voter.
    Address {
        /// `host:port`.
        address: String,
    },
    /// Removes nodes; voters among them in one joint change. It is refused as a whole unless
    /// [`judge_removal`](crate::membership::judge_removal) accepts it.
    Remove {
        nodes: Vec<NodeId>,
    },
    /// Switches to these rules. Every voter must have announced that it knows them.
    Rules {
        version: u32,
    },
    /// See [`proto_ledger::command::Command::OpenWindows`].
    OpenWindows {
        limits: Option<Vec<Identity>>,
    },
    /// Makes all of these changes of the control plane, or none.
    ControlAll(Vec<control::Change>),
    /// Notes that these removed nodes no longer run.
    ForgetNodes {
        nodes: Vec<NodeId>,
    },
    /// See [`proto_ledger::command::Member::CancelRemoval`].
    CancelRemoval {
        nodes: Vec<NodeId>,
    },
}

/// A former member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Departure {
    pub node: NodeId,
    pub name: String,
    /// Replicated time of the removal, milliseconds since 1970.
    pub removed_ms: u64,
    /// Nothing has shown that it has stopped.
    pub may_serve: bool,
}

/// The status of the cluster, according to its leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    pub cluster: u128,
    /// The node that responds.
    pub leader: NodeId,
    pub term: u64,
    /// Highest committed index.
    pub committed: u64,
    /// Highest applied index.
    pub applied: u64,
    /// Replicated time, milliseconds since 1970.
    pub now_ms: u64,
    /// The active rules.
    pub rules_version: u32,
    pub members: Vec<MemberStatus>,
    /// Live counters.
    pub counters: u64,
    /// Defined limits.
    pub limits: u64,
    /// Limits that live sessions define differently. The smallest `max` of a voter applies.
    pub conflicts: Vec<Conflict>,
    /// The control plane's version.
    pub control_version: u64,
    /// Why the leader's clock is not trusted.
    pub clock_problem: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberStatus {
    pub node: NodeId,
    pub name: String,
    /// `host:port`; empty for a lease client.
    pub address: String,
    pub role: Role,
    /// Whether this is a future voter: it is catching up, waits for another one so that the number of voters stays odd,
    /// or is being added by a joint change. A voter that a joint change removes has `leaving` instead.
    pub learner: bool,
    /// The leader has heard from it within an election timeout.
    pub reachable: bool,
    /// The highest index that it is known to have (voters).
    pub matched: u64,
    /// Its wall clock minus the leader's, milliseconds, if known.
    pub clock_offset_ms: Option<i64>,
    /// The highest rules version that it announced.
    pub rules_max: u32,
    /// It is being removed.
    pub leaving: bool,
}

/// A member and its address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberAddress {
    pub node: NodeId,
    pub role: Role,
    /// `host:port`; empty for a lease client.
    pub address: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response {
    /// This node does not lead. The request was not applied.
    NotLeader {
        /// The leader, if known.
        leader: Option<NodeId>,
    },
    /// The leader's queue is full, or it is stepping down: the request may or may not be applied. Send it again.
    Unknown,
    /// To [`Request::Hello`].
    Session {
        session: NodeSession,
        at: LogPosition,
    },
    /// To [`Request::Define`], [`Request::Return`] and most of [`Request::Operate`].
    Done {
        at: LogPosition,
    },
    /// To [`Request::Lease`].
    Lease {
        /// The node's quota, or why it has none.
        verdict: Result<LeaseStatus, Refusal>,
        at: LogPosition,
    },
    /// To [`Request::Fresh`].
    Fresh {
        at: LogPosition,
        /// The next changes after [`Request::Fresh`]'s `have`.
        page: Page,
        /// Increases with every change of the members. Send [`Request::Members`] when it does.
        members_version: u64,
    },
    /// To [`Request::Members`].
    Members {
        members: Vec<MemberAddress>,
        /// See [`Response::Fresh`].
        members_version: u64,
        /// The leader, if known.
        leader: Option<NodeId>,
    },
    /// To [`Request::Counters`].
    Counters {
        rows: Vec<Row>,
        /// How many counters match in all.
        total: u64,
        at: LogPosition,
    },
    /// To [`Request::Status`].
    Status(Box<Status>),
    /// To [`Operate::Credit`]: the units credited.
    Credited(u128),
    /// To [`Operate::Control`]: the new version.
    Version(u64),
    Refused(Refusal),
    Control(control::Refusal),
    Member(MemberRefusal),
    /// The sender may not do this: it is no member, the session belongs to another node, or it is a lease client that
    /// sent [`Request::Operate`].
    Forbidden,
    /// The sender was removed from the cluster. Its id is never used again.
    Removed,
    /// To [`Request::UsedUp`].
    UsedUp(Option<UsedUp>),
    /// To [`Request::Location`] and [`Request::Locate`].
    Location(Option<Arc<[u8]>>),
    /// To [`Request::Approval`].
    Approval(Box<Result<Approval, approval::Refusal>>),
    /// To [`Request::Approvals`].
    Approvals(approval::Page),
    /// To [`Request::Store`].
    Stored(Result<Option<vault::Record>, vault::Refusal>),
    /// To [`Request::Vault`].
    Vault(vault::Page),
    /// To [`Request::History`]: newest first; empty after the last.
    History(Vec<control::Resource>),
    /// To [`Request::Approval`], for a change that has details and was made.
    DetailedApproval(Box<(Approval, approval::Details)>),
    /// To [`Request::DetailedApprovals`].
    DetailedApprovals(approval::Page, Vec<approval::Details>),
    /// To [`Request::Departures`].
    Departures(Vec<Departure>),
    /// To [`Request::Mark`].
    Marked(Result<(), marks::Refusal>),
    /// To [`Request::Marks`].
    Marks(marks::Page),
    /// To [`Request::LeaseBatch`].
    LeaseBatch {
        reply: LeaseBatchReply,
        at: LogPosition,
    },
    /// To [`Request::Allow`]: the units of each allowance.
    Allowed {
        units: Vec<u64>,
        at: LogPosition,
    },
    /// To [`Request::Losses`].
    Losses(Vec<Loss>),
    /// To [`Request::FailingDisks`].
    FailingDisks(Vec<NodeId>),
}

/// What voters send each other outside Raft; may be lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Extra {
    /// Requests the receiver's wall clock.
    ClockRequest {
        /// The sender's boot clock, echoed in the response.
        sent_ns: u64,
    },
    ClockResponse {
        sent_ns: u64,
        /// Milliseconds since 1970.
        unix_ms: u64,
    },
    /// The hash of the state at an index.
    Hash {
        /// A multiple of [`HASH_EVERY`].
        index: u64,
        /// The hash of the machine.
        hash: u64,
    },
    /// The sender's disk is too slow to lead. It is repeated while that lasts.
    DiskFailing,
    /// Answers the leader's [`Extra::DiskFailing`]: the sender writes in time.
    CanWrite,
}

/// What a leader sends without a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Push {
    /// Never sent. It holds its place, because variants are numbered by their position.
    Unused,
    /// Quota that was refused may be available again.
    Renewed { key: CounterKey, generation: u64 },
    /// The control plane has a newer version.
    Control { version: u64 },
    /// A call on another node waits for quota: return what is unused. It names the limit, because
    /// the receiver may have an allowance of a counter that it has never seen.
    RecallOf {
        /// The receiver's session that the total belongs to. Ignored in any other session.
        session: NodeSession,
        identity: Identity,
        key: CounterKey,
        window: u64,
        /// Everything granted to the receiver, which must adopt this before it returns anything.
        granted_total: u128,
    },
    /// Another voter defines this limit with a smaller `max`, which now applies: give up what is
    /// held of it.
    Lowered {
        identity: Identity,
        /// A push with the same limit and round as an earlier one repeats it.
        round: u64,
    },
    /// An operator has reset this counter.
    Reset {
        key: CounterKey,
        window: u64,
        generation: u64,
    },
}

/// Entries between two comparisons of hashes.
pub const HASH_EVERY: u64 = 1_024;

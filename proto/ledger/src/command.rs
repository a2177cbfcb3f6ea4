//! Everything that is replicated. One Raft entry is one [`Batch`].
//!
//! Applying a batch is deterministic and never fails as a whole: each command has its own [`Reply`].

use crate::{
    approval::{self, Approval},
    control,
    limit::{
        CounterKey, Identity,
        ledger::{
            Definition, LeaseBatch, LeaseBatchReply, LeaseRequest, LeaseReturn, LeaseStatus,
            LimitWindow, NodeSession, Refund, Refusal, SpentReport,
        },
    },
    location::Locate,
    marks, vault,
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

pub use crate::id::NodeId;

/// The version of the rules in this build. Each batch names its version; a node stops at one that it does not know.
///
/// 1. The first version.
/// 2. The limits that a lease client defines bind only the client itself.
/// 3. Nodes report what they have spent, and windows that count as used up can be opened: [`Command::ReportSpent`] and
///    [`Command::OpenWindows`]. Where amounts are whole, leases are whole.
/// 4. The locations of clients' sessions: [`Command::Locate`].
/// 5. [`Command::Approval`], [`Command::Store`], the history of policies, and the kinds of resources after
///    [`control::Kind::Server`]. The ids of removed nodes make room for later ones.
/// 6. The [details](approval::Details) of approvals, [`Command::ControlAll`], the record of nodes that have left, and
///    [`Command::Mark`].
/// 7. Allowances, and the leases of many counters in one command: [`Command::Allow`],
///    [`Command::Release`] and [`Command::LeaseBatch`].
/// 8. Stored grants may have the keys `rank` and `applied`. Limits may be rolling, a window that
///    has begun may get allowances, and a return corrects what was reported as spent.
/// 9. A lease follows its node's use of the counter, and a refund under a rolling limit removes the
///    date of its own call: [`Command::Refund`].
/// 10. A window that counts as used up keeps its known count, and opens there. What removed nodes
///     have used of a counter is one sum. Short rolling limits have allowances. Stored grants may
///     have the keys `extends` and `lifts`.
/// 11. The ledger ignores an early release of a rolling allowance, and quarantines a session that
///     has spent more than it had. Of a rolling limit, a closed session's rest is credited, a
///     running one's is never lost, and an unheard allowance covers the rest of the one before.
///     A pending removal can be cancelled: [`Member::CancelRemoval`]. A counter may be leased
///     under a variant of its limit, and may take over what another counter has spent.
pub const RULES_VERSION: u32 = 11;
/// Most commands in one batch.
pub const COMMANDS_MAX: usize = 1_024;
/// Most bytes of one encoded batch. A command of the control plane is a batch of its own and may be as large as its
/// document.
pub const BATCH_BYTES_MAX: usize = 64 << 10;

#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    Hash,
    PartialOrd,
    Ord,
    Serialize,
    Deserialize,
    schemars::JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// Stores the ledger and votes.
    Voter,
    /// A lease client: it leases quota and receives the control plane, stores nothing and does not vote.
    Client,
}

/// One entry of the Raft log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// The proposer's clock, milliseconds since 1970.
    pub now_ms: u64,
    /// The version of the rules to apply it with.
    pub rules_version: u32,
    pub commands: Vec<Command>,
}

/// One change. The voter that receives a command with a session has checked that it came over that node's connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Opens a node's session. Repeating it with the same nonce changes nothing; a greater nonce replaces the session.
    OpenSession {
        node: NodeId,
        /// Grows with every start of the node.
        nonce: u64,
        /// Hash of the secret with which identities are hashed. It must be equal on all nodes: otherwise their counters
        /// would differ.
        secret_check: u64,
        /// The highest rules version that the node knows.
        rules_max: u32,
    },
    /// Defines limits, in pieces. With the last piece, the session no longer defines the limits of its older revisions.
    Define {
        session: NodeSession,
        /// Grows with every view of the session.
        revision: u64,
        definitions: Vec<Definition>,
        /// Whether this is the last piece.
        last: bool,
    },
    Lease {
        session: NodeSession,
        request: LeaseRequest,
    },
    Return {
        session: NodeSession,
        lease_return: LeaseReturn,
    },
    CloseSession {
        session: NodeSession,
    },
    /// Ends the session of a node that has not responded for a long time. What it holds is lost until the windows end,
    /// or until it is credited, and it no longer defines limits. If the node returns, it opens a new session with a
    /// greater nonce.
    ExpireSession {
        session: NodeSession,
    },
    /// Credits what ended sessions held of a counter in its present window and had not reported as spent.
    Credit {
        key: CounterKey,
    },
    /// Sets a counter to zero. Live sessions keep what they hold; it is recalled as far as possible.
    Reset {
        key: CounterKey,
    },
    /// Sets the replicated clock, even back; live windows then count as used up.
    SetClock {
        /// Milliseconds since 1970.
        now_ms: u64,
    },
    /// Changes the version of the rules for later batches.
    SetRules {
        version: u32,
    },
    /// Changes a resource of the control plane.
    Control(control::Change),
    /// Changes who belongs to the cluster.
    Member(Member),
    /// Records what a node has spent, so that what it held is known if it dies. Since version 3 of the rules.
    ReportSpent {
        session: NodeSession,
        reports: Vec<SpentReport>,
    },
    /// Opens the windows that count as used up: of these limits, or of all. Since version 3 of the rules.
    OpenWindows {
        limits: Option<Vec<Identity>>,
    },
    /// Records where a client's session is. Since version 4 of the rules.
    Locate(Locate),
    /// Changes an approval. Since version 5 of the rules.
    Approval(approval::Change),
    /// Changes a record of the vault. Since version 5 of the rules.
    Store(vault::Change),
    /// Makes all of these changes of the control plane, or none. Since version 6 of the rules.
    ControlAll(Vec<control::Change>),
    /// Records that a member is being removed. Since version 6 of the rules.
    Depart {
        node: NodeId,
        /// The leader hears it, so it will hear of its removal and stop.
        is_heard: bool,
    },
    /// Notes that a removed node no longer runs. Since version 6 of the rules.
    ForgetNode {
        node: NodeId,
    },
    /// Changes the marks of a caller. Since version 6 of the rules.
    Mark(marks::Change),
    /// Records what a node has returned and spent, and leases quota. Since version 7 of the rules.
    LeaseBatch {
        session: NodeSession,
        batch: LeaseBatch,
    },
    /// Grants a node allowances for windows that are about to begin. Since version 7 of the rules.
    Allow {
        session: NodeSession,
        windows: Vec<LimitWindow>,
    },
    /// Ends a node's allowances for all counters of which it has told the ledger nothing. Since
    /// version 7 of the rules.
    Release {
        session: NodeSession,
        windows: Vec<LimitWindow>,
    },
    /// Records refunds under rolling limits. Since version 9 of the rules.
    Refund {
        session: NodeSession,
        refunds: Vec<Refund>,
    },
}

/// A change of the cluster's members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Member {
    /// Creates a join token for one node.
    Token {
        /// SHA-256 of the token.
        hash: [u8; 32],
        role: Role,
        /// When it expires, replicated milliseconds since 1970.
        expires_ms: u64,
    },
    /// Uses up a join token and adds the node. A voter starts as a learner.
    Join {
        /// SHA-256 of the token; `None`: the first node, at `init`.
        token: Option<[u8; 32]>,
        node: NodeId,
        /// Its name as shown to people.
        name: String,
        /// The `host:port` at which other nodes reach it; only for voters.
        address: String,
        role: Role,
    },
    /// The node has a new address.
    Address {
        node: NodeId,
        /// `host:port`.
        address: String,
    },
    /// Removes a node: its session ends, and its id is never reused.
    Remove { node: NodeId },
    /// Lets all of these nodes stay, or none if Raft has begun to remove one. Since version 11 of
    /// the rules.
    CancelRemoval { nodes: Vec<NodeId> },
}

/// The result of one command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    Done,
    /// `Hello`: the session.
    Session(NodeSession),
    /// `Lease`: the state of the lease.
    Lease(Result<LeaseStatus, Refusal>),
    /// `Credit`: the units that were credited.
    Credited(u128),
    /// `Control`: the new control version.
    Version(u64),
    Refused(Refusal),
    /// The control plane refused a change.
    Control(control::Refusal),
    Member(MemberRefusal),
    /// `Locate`: the location that holds.
    Location(Option<Arc<[u8]>>),
    /// `Approval`: the approval afterwards.
    Approval(Box<Result<Approval, approval::Refusal>>),
    /// `Store`: the record afterwards.
    Stored(Result<Option<vault::Record>, vault::Refusal>),
    /// `Approval`, for a change that has details: the approval afterwards.
    DetailedApproval(Box<(Approval, approval::Details)>),
    Marked(Result<(), marks::Refusal>),
    LeaseBatch(LeaseBatchReply),
    /// `Allow`: the units of each allowance, which may be 0.
    Allowed(Vec<u64>),
}

/// Why a change of the cluster's members was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum MemberRefusal {
    /// The token is unknown, used or expired, or was made for another role.
    #[error("the join token is unknown, used, expired, or for another role")]
    Token,
    /// There is no such node.
    #[error("there is no such node")]
    Unknown,
    /// The id was used before.
    #[error("the node id was used before")]
    Used,
    /// The table is full.
    #[error("the cluster has the most nodes that it can have: remove one first")]
    Full,
    /// The last voter cannot be removed.
    #[error("the last voter cannot be removed")]
    LastVoter,
    /// The name or the address is too long or empty.
    #[error("the name or the address is too long or empty")]
    Name,
    /// The secret that identities are hashed with is another one on that node.
    #[error("the node hashes identities with another secret")]
    Secret,
    /// A voter has not announced that it knows these rules, or they are older than the active ones.
    #[error(
        "these rules are older than the active ones, or not every voter knows them yet: upgrade all voters"
    )]
    Rules,
    /// There are too many unused tokens.
    #[error("too many unused join tokens")]
    TokensFull,
    #[error("the voters that can be reached would be no majority of those that remain")]
    NoMajority,
    #[error("the removal has taken effect, and cannot be cancelled: let the node join anew")]
    TooLate,
    /// The response to a removal that was still waiting.
    #[error("a removal was cancelled meanwhile: `tollgate cluster status` shows who stays")]
    Cancelled,
}

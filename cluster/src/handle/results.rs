//! What a handle returns.

use crate::{
    error::Error,
    replica::{Figures, Stop},
    wire::{LogPosition, Response},
};
use proto_ledger::{
    command::{NodeId, Role},
    limit::{
        lease::RoundTrip,
        ledger::{LeaseStatus, NodeSession, Refusal},
    },
    time::Now,
};
use std::time::Duration;

/// The response to [`super::Handle::lease`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseReply {
    /// The node's quota, or why it has none.
    pub verdict: Result<LeaseStatus, Refusal>,
    /// The position in replicated history.
    pub at: LogPosition,
    /// The session of the request.
    pub session: NodeSession,
    /// Both clocks of this node before the request was first sent. Granted quota is valid from here on.
    pub sent: Now,
}

/// The result of [`super::Handle::operate`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OperateResult {
    Done,
    /// Units credited.
    Credited(u128),
    /// The control plane's new version.
    Version(u64),
}

/// How fresh this node's copy of the control plane is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ControlFreshness {
    /// The version that was complete at `asked_ns`. [`super::Handle::control`] shows at least this one.
    pub version: u64,
    /// Boot clock, nanoseconds, just before the newest request that a majority has confirmed since; 0: never.
    pub asked_ns: u64,
}

/// What a voter that has started still needs before another voter may stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Awaited {
    Leader,
    Rules,
    Voters,
    Vote,
    Log,
}

impl Awaited {
    pub fn text(self) -> &'static str {
        match self {
            Self::Leader => "this voter has not heard a leader since its start",
            Self::Rules => {
                "this voter waits until every voter has the release 0.5.0 or a later one"
            }
            Self::Voters => "this voter is not yet connected with every other voter that runs",
            Self::Vote => "this voter does not have its vote yet",
            Self::Log => "this voter has not caught up with its leader yet",
        }
    }
}

/// What this node knows about the cluster without a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LocalStatus {
    /// The leader, if known.
    pub leader: Option<NodeId>,
    /// Once this is `None`, it stays so. A lease client awaits nothing.
    pub awaited: Option<Awaited>,
    /// Raft's newest known term.
    pub term: u64,
    /// Requests of this node that wait for a response.
    pub outstanding: usize,
    /// How long the leader takes to respond.
    pub round_trip: RoundTrip,
    /// How much longer than the way to the leader this node's latest commits took, if that is long.
    pub slow_commit: Option<Duration>,
    /// How long a sync of this node's log takes, if its disk is slow (voters).
    pub slow_sync: Option<Duration>,
    /// Why the ledger refuses this node, and what to do about it: until then it gets no quota.
    pub refusal: Option<&'static str>,
    pub committed: u64,
    pub applied: u64,
    /// Size of the log on disk (voters).
    pub log_bytes: u64,
    pub figures: Option<Figures>,
}

impl LocalStatus {
    /// What an operator should know about slow disks, with what to do.
    pub fn slow_disk(&self) -> Option<String> {
        let own = self.slow_sync.map(|took| {
            let ms = took.as_millis();
            format!("a sync of this node's Raft log takes {ms} ms: put its `data_dir` on a faster or less busy disk")
        });
        let any = self.slow_commit.map(|took| {
            let ms = took.as_millis();
            format!("a commit takes up to {ms} ms: run `tollgate status` on each node to see whose disk is slow")
        });
        let found = own.or(any)?;
        Some(format!(
            "{found}. A call for which this node has no quota waits for a commit, and is denied after `bounds.quota_wait`"
        ))
    }
}

/// A member of the cluster as this node knows it, with or without a leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownMember {
    pub node: NodeId,
    /// Its name for people; empty if it is not known yet.
    pub name: String,
    /// `host:port`; empty for a lease client.
    pub address: String,
    pub role: Role,
    /// Whether it votes. A lease client does not know which voters are learners, and counts them.
    pub votes: bool,
    /// Whether this node is connected with it, or is it; none: lease clients do not connect to each other.
    pub reachable: Option<bool>,
    /// Whether it has the key of the cluster's CA, as far as this node knows.
    pub has_ca_key: bool,
}

/// Why a node stopped on its own.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The disk is full or failed.
    #[error("{0}")]
    Storage(String),
    #[error(transparent)]
    Stopped(Stop),
}

impl Failure {
    /// The process's exit code, after sysexits: 74 (input or output error) if the log could not be written, 77 (no
    /// permission) if the node was removed, otherwise 70 (internal error).
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Storage(_) => 74,
            Self::Stopped(Stop::Removed) => 77,
            Self::Stopped(_) => 70,
        }
    }
}

/// The error that an unexpected response stands for.
pub(super) fn error_of(response: Response) -> Error {
    match response {
        Response::Refused(refusal) => Error::Refused(refusal),
        Response::Control(refusal) => Error::Control(refusal),
        Response::Member(refusal) => Error::Member(refusal),
        Response::Forbidden | Response::Removed => Error::Forbidden,
        _ => Error::Unreachable,
    }
}

//! Calls about the cluster, its nodes and its counters.
//!
//! Ids are in lower-case hexadecimal: 16 digits for nodes, 32 for clusters and counters.

use proto_ledger::command::Role;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GetCluster {}

/// The state of the cluster as this node knows it and, where it replies, its leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Cluster {
    pub cluster: String,
    /// The node that replies.
    pub node: String,
    pub name: String,
    pub role: Role,
    /// The leader, as far as this node knows.
    pub leader: Option<String>,
    /// Raft's term, as far as this node knows.
    pub term: u64,
    /// Committed index of this node's Raft log (voters).
    pub committed: u64,
    /// Applied index of this node's Raft log (voters).
    pub applied: u64,
    /// Bytes of this node's Raft log on the disk (voters).
    pub log_bytes: u64,
    /// Age of this node's knowledge of the control plane, milliseconds; none: it was never confirmed.
    pub fresh_age_ms: Option<u64>,
    /// The members as this node knows them, with or without a leader.
    pub known: Vec<KnownMember>,
    /// Why no quota can be leased, and what to do; none: it can.
    pub problem: Option<String>,
    /// The voters that have not caught up since their start, or lack a vote that is due. No other
    /// voter should stop while there are any.
    #[serde(default)]
    pub starting: Vec<String>,
    /// How slow the disk of this node or of other voters is, and what to do; none: no disk is known to be slow.
    #[serde(default)]
    pub slow_disk: Option<String>,
    /// What is wrong with the cluster as a whole. `fleet` has the troubles of single nodes.
    #[serde(default)]
    pub troubles: Vec<super::troubles::Trouble>,
    /// What only the leader knows; none: it did not reply in time.
    pub led: Option<Led>,
    /// What each node says of itself; none: the gateway is of an earlier release.
    #[serde(default)]
    pub fleet: Option<super::nodes::Fleet>,
}

/// A member as the node knows it that replies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KnownMember {
    pub node: String,
    /// Its address if the name is not known.
    pub name: String,
    /// `host:port`; empty for a lease client.
    pub address: String,
    pub role: Role,
    pub votes: bool,
    /// Whether the node that replies is connected with it; none: lease clients do not connect to each other.
    pub reachable: Option<bool>,
}

/// What only the leader knows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Led {
    /// Replicated time, milliseconds since 1970.
    pub now_ms: u64,
    /// The version of the rules that all members apply.
    pub rules_version: u32,
    pub counters: u64,
    pub limits: u64,
    /// The control plane's version.
    pub control_version: u64,
    /// Why the leader's clock is not trusted, if that is so.
    pub clock_problem: Option<String>,
    /// Every member, voters first, by name.
    pub members: Vec<Member>,
    /// Limits that nodes define differently: the smallest `max` of a voter applies.
    pub conflicts: Vec<Conflict>,
    /// Former members that may still be running.
    #[serde(default)]
    pub strays: Vec<StrayNode>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Member {
    pub node: String,
    pub name: String,
    /// `host:port`; empty for a lease client.
    pub address: String,
    pub role: Role,
    pub leader: bool,
    /// It will become a voter: it is catching up, or it waits for a second one so that the number of voters stays odd.
    pub learner: bool,
    /// It is being removed.
    pub leaving: bool,
    /// The leader has received something from it lately.
    pub reachable: bool,
    /// The last index of the Raft log that it is known to have (voters).
    pub matched: u64,
    /// The difference of its wall clock from the leader's, milliseconds, if known.
    pub clock_offset_ms: Option<i64>,
    /// The highest rules version that it knows.
    pub rules_max: u32,
    /// Its disk cannot write in time, so it does not lead.
    #[serde(default)]
    pub has_failing_disk: bool,
}

impl Member {
    /// What becomes of a member that is leaving, and how to prevent that.
    pub fn pending_removal(&self) -> Option<String> {
        let name = &self.name;
        self.leaving.then(|| {
            format!(
                "{name} is removed, and exits, as soon as most of the remaining voters are reachable \
                 and any replacement has caught up. To keep it: `tollgate cluster remove --cancel {name}`"
            )
        })
    }
}

/// A limit that nodes define differently.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Conflict {
    /// The limit's name if this node knows it, otherwise its identity.
    pub limit: String,
    pub identity: String,
    /// Names of nodes, each with the `max` that it defines.
    pub sources: Vec<(String, String)>,
}

/// Makes a token with which one node can join.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewToken {
    /// What the node will be.
    pub role: Role,
    /// How long it is valid, seconds, 1 to 86,400.
    pub ttl_s: u64,
}

/// A token with which one node can join. Secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Token {
    pub token: String,
    /// Nodes through which it can join, each `host:port`.
    #[serde(default)]
    pub peers: Vec<String>,
    /// Why no node can join now, and what to do; none: it can.
    pub obstacle: Option<String>,
}

impl std::fmt::Debug for Token {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Token")
            .field("peers", &self.peers)
            .finish_non_exhaustive()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Remove {
    /// Names or ids. A name is refused if several nodes have it.
    pub nodes: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CancelRemoval {
    /// Names or ids of nodes that are leaving.
    pub nodes: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Forget {
    /// Names or ids of nodes that were removed while they were not heard.
    pub nodes: Vec<String>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GetClock {}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClockOffset {
    /// The node's wall clock minus the ledger's time, milliseconds.
    pub offset_ms: i64,
}

/// A node that was removed while it was not heard. It may still serve the grants in its files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StrayNode {
    pub node: String,
    pub name: String,
    /// RFC 3339.
    pub removed: String,
}

/// Copies the state into a file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Snapshot {
    /// The absolute path of a new file on the gateway's machine. Default: one in `backups` in the data directory.
    pub path: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Snapped {
    /// Its path on the gateway's machine.
    pub path: String,
    /// The index in the Raft log up to which it has everything.
    pub index: u64,
    pub bytes: u64,
    /// The time of its state, if no leader has confirmed that it is current. Later changes are missing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unconfirmed_since: Option<String>,
}

/// Lets the cluster go on with the present time.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub struct AcceptClock {}

/// Gives back what dead nodes held of a counter in its present window and had not reported as spent.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Credit {
    pub counter: String,
    /// They may have spent it after their last report: the limit may then be exceeded by as much. Without this nothing is
    /// given back.
    #[serde(default)]
    pub allow_excess: bool,
}

/// Starts a counter's present window anew.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Reset {
    pub counter: String,
}

/// Opens the windows that count as used up after `recover`, `restore` or `accept-clock`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct OpenWindows {
    /// Only those of limits whose name (`server/policy/tool/counter`) contains this.
    pub limit: Option<String>,
}

/// The quota of dead nodes. Amounts are decimal numbers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Credited {
    /// Units that were given back. Up to as many more than before may now be charged in the window.
    pub credited: String,
    /// Units that are still lost.
    pub lost: String,
    /// The limit's maximum.
    pub max: String,
}

/// A reply without content.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Done {}

/// What one node leased of a counter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Holder {
    /// The node's name if it is known, otherwise its id.
    pub node: String,
    /// Leased in the window and not returned, as a decimal number.
    pub leased: String,
    /// The part of it that the node has reported as spent.
    pub spent: String,
    /// `granted` less `returned` is `leased`. The leader reports only that difference, so this is `leased`.
    pub granted: String,
    /// Always 0: see `granted`.
    pub returned: String,
    /// Held, and not reported as spent, by earlier runs of the node that ended without returning it.
    pub lost: String,
}

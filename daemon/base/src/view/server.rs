//! One server, and how it is reached.

use super::{DefinedIn, HttpTarget, ServerRules};
use crate::sys::privileges;
use proto_ledger::id::ServerName;
use serde::{Deserialize, Serialize};
use std::{path::PathBuf, sync::Arc, time::Duration};

/// A server behind the gateway.
#[derive(Clone, Debug, PartialEq)]
pub struct Server {
    /// Its name: the last segment of `/mcp/<name>`.
    pub name: ServerName,
    pub origin: DefinedIn,
    /// How it is reached.
    pub transport: Transport,
    pub state: State,
    /// What the names of its tools begin with at an endpoint for several servers; it may be empty.
    pub prefix: String,
    /// Methods passed although the closed table does not know them.
    pub extra_methods: Vec<String>,
    /// Whether it is told the client's roots.
    pub roots: bool,
    /// Absolute timeout of one call (the bound `upstream_timeout`, or the server's own).
    pub timeout: Duration,
    /// Most calls in flight.
    pub calls: usize,
    pub rules: ServerRules,
}

/// For whom a server remembers something between calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, schemars::JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum State {
    /// For nobody: all grants share one connection or process on each node.
    None,
    /// Each session has its own. Clients without a session share one with the others of their grant.
    Grant,
    /// Each session has its own, and clients must have one. An endpoint for several servers leaves it out for the others.
    Session,
    /// As `session`, but an endpoint for several servers rejects the others, so that they begin a session.
    Client,
}

impl State {
    pub fn needs_session(self) -> bool {
        matches!(self, Self::Session | Self::Client)
    }
}

/// How a server is reached.
#[derive(Clone, Debug, PartialEq)]
pub enum Transport {
    Http(Arc<HttpTarget>),
    /// A child process that speaks JSON-RPC lines.
    Stdio(StdioTarget),
}

impl Transport {
    /// The URL or the command. Either may contain a secret, so this text is for comparing and not for showing.
    pub fn address(&self) -> String {
        match self {
            Self::Http(target) => target.url.to_string(),
            Self::Stdio(target) => format!("{:?}", target.command),
        }
    }

    /// Whether a session that began with `self` still speaks to the same peer after a reload: the same URL, the same
    /// command. Another timeout or another upstream token ends no session.
    pub fn same_peer(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Http(ours), Self::Http(theirs)) => {
                ours.url == theirs.url && ours.is_sse() == theirs.is_sse()
            }
            (Self::Stdio(ours), Self::Stdio(theirs)) => ours == theirs,
            (Self::Http(_), Self::Stdio(_)) | (Self::Stdio(_), Self::Http(_)) => false,
        }
    }
}

/// A command to start.
#[derive(Clone, Debug, PartialEq)]
pub struct StdioTarget {
    pub command: Vec<String>,
    /// Its environment beyond PATH, HOME, LANG, TMPDIR; resolved values, never logged.
    pub env: Vec<(String, String)>,
    pub dir: Option<PathBuf>,
    /// Most processes at once.
    pub processes_max: usize,
    pub run_as: RunAs,
    /// Resource limits of the child.
    pub rlimits: Rlimits,
}

/// The user of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RunAs {
    /// One that no other server has.
    Own,
    /// This one.
    User { uid: u32, gid: u32 },
    /// The gateway's, with everything that the gateway can read.
    Gateway,
}

impl Server {
    /// Whether it is a command that needs another user, and this node may not change users.
    pub fn cannot_start(&self) -> bool {
        matches!(&self.transport, Transport::Stdio(target) if target.run_as != RunAs::Gateway)
            && !privileges::may_change_users()
    }
}

/// Resource limits; `None` = inherited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rlimits {
    /// RLIMIT_DATA on Linux and RLIMIT_AS elsewhere, bytes.
    pub memory_bytes: Option<u64>,
    /// RLIMIT_CPU, seconds.
    pub cpu_seconds: Option<u64>,
    pub files: Option<u64>,
}

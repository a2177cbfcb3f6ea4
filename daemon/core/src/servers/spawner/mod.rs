//! Starts the commands of servers, so that none outlives the process that asked for it. On Unix a
//! process of its own does that, and gives each command its user (`sys/unix`).
//!
//! The gateway passes its capabilities to that process, and gives them up before it accepts
//! connections. That process never starts a command as root or, without `same_user`, as the
//! gateway's user. An assigned user has no further groups and cannot gain privileges, and a server
//! keeps it as long as its home exists.

#[cfg_attr(unix, path = "sys/unix/mod.rs")]
#[cfg_attr(windows, path = "sys/windows.rs")]
mod sys;

pub use sys::{ProcessGroup, Signal, Spawner, launcher, process};

use daemon_base::{
    sys::standard_io::{PipeReader, PipeWriter},
    view::{Rlimits, RunAs},
};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// A command with everything that it gets.
#[derive(Serialize, Deserialize)]
pub struct StartRequest {
    /// The program and its arguments.
    pub command: Vec<String>,
    /// All its variables; a user other than the gateway's gets `HOME`, `TMPDIR`, `USER` and `LOGNAME` unless they are here.
    pub env: Vec<(String, String)>,
    /// Its working directory. Default: the gateway's for the gateway's user, and the home of any other.
    pub dir: Option<PathBuf>,
    /// The server's name, by which it keeps its user and home.
    pub server: String,
    pub run_as: RunAs,
    pub rlimits: Rlimits,
    /// Directory of the homes.
    pub homes: PathBuf,
}

pub struct Pipes {
    /// Requests go in here.
    pub stdin: PipeWriter,
    /// Messages come out here.
    pub stdout: PipeReader,
    /// Its messages for people.
    pub stderr: PipeReader,
}

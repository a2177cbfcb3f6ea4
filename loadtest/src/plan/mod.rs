//! The plan of a run: read from the command line, completed by the checks of the targets.
//!
//! ```text
//! args.rs (clap) ──► text.rs, template.rs, grants.rs ──► Plan ──► drive
//! ```

pub mod args;
pub mod call;
pub mod grants;
pub mod template;
pub mod text;

use self::{
    args::TargetArgs,
    call::{Call, Protocol},
    grants::Grant,
    text::Pause,
};
use crate::target::{Connector, Endpoint};
use http::HeaderMap;
use std::sync::{Arc, atomic::AtomicBool};

/// How requests find a target.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Balance {
    /// Every request goes to the next one
    #[default]
    RoundRobin,
    /// All requests of a grant go to one
    Sticky,
}

/// Everything that every thread of a run must know.
#[derive(Clone, Debug)]
pub struct Plan {
    pub args: TargetArgs,
    pub endpoints: Vec<Endpoint>,
    pub connector: Connector,
    pub calls: Vec<Call>,
    /// The calls of each visit, if the load consists of visits.
    pub visit_calls: Option<u32>,
    /// Empty = without authorization.
    pub grants: Vec<Grant>,
    /// Of every request.
    pub headers: HeaderMap,
    pub protocol: Protocol,
    pub progress: bool,
    pub listens: usize,
    /// Compare texts with those that the test server sends.
    pub check: bool,
    /// Requests that may be in progress at once, in all.
    pub workers: usize,
    /// HTTP/2: connections for each target, in all.
    pub connections: usize,
    /// Open loop: requests that may wait for a worker, in all.
    pub queue_max: usize,
    /// Open loop: exponentially distributed gaps.
    pub poisson: bool,
    /// Open loop: each grant calls after pauses of its own.
    pub pause: Option<Pause>,
    /// Open loop: threads poll instead of sleeping.
    pub busy_poll: bool,
    pub threads: usize,
    pub interrupted: Arc<AtomicBool>,
}

impl Plan {
    /// After so many calls a session is replaced.
    pub fn session_calls(&self) -> Option<u64> {
        self.args.session_calls.filter(|calls| *calls > 0)
    }

    /// Sums of weights, to draw calls by.
    pub fn weights(&self) -> Vec<u64> {
        let mut sum = 0;
        let add = |call: &Call| {
            sum += u64::from(call.weight);
            sum
        };
        self.calls.iter().map(add).collect()
    }

    /// This thread's part of a number that all threads share.
    pub fn share(&self, whole: usize, thread: usize) -> usize {
        whole / self.threads + usize::from(thread < whole % self.threads)
    }
}

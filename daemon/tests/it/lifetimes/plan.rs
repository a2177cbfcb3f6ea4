//! What the clients, the servers and the operator do in the run of one seed.

use std::time::Duration;

pub const GRANTS: usize = 3;
const CALLS: usize = 18;

/// How a server answers.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Shape {
    IdFirst,
    IdLast,
    Event,
    Compressed,
    Task,
    /// The server closes the stream, and the client resumes it until the response comes.
    Polled,
}

/// How a client reads a result.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Reading {
    Fast,
    /// It takes longer for a large result than the server's timeout.
    Slow,
    Pauses,
    /// It keeps its connection, and reads only when all others are done.
    Stuck,
    Leaves,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Disturbance {
    None,
    Reload,
    CutGrant,
    CutTools,
    CutAll,
    Revocation,
    Drain,
}

#[derive(Clone, Debug)]
pub struct Call {
    /// Each call has a tool of its own, by which the server and the audit trail name it.
    pub tool: String,
    pub grant: usize,
    pub has_session: bool,
    /// `legacy` or `modern`, after the only era that it speaks.
    pub server: &'static str,
    pub is_at_endpoint: bool,
    pub shape: Shape,
    pub bytes: usize,
    pub fails: bool,
    pub work: Duration,
    pub reading: Reading,
}

pub struct Plan {
    pub calls: Vec<Call>,
    pub disturbance: Disturbance,
    pub disturbed_after: Duration,
}

pub fn pick<T: Copy>(state: &mut u64, choices: &[T]) -> T {
    choices[proto_ledger::rng::next(state) as usize % choices.len()]
}

impl Plan {
    pub fn generate(seed: u64) -> Self {
        use Disturbance::*;
        let all = [None, Reload, CutGrant, CutTools, CutAll, Revocation, Drain];
        let mut state = seed;
        Self {
            calls: (0..CALLS)
                .map(|at| Call::generate(at, &mut state))
                .collect(),
            disturbance: all[seed as usize % all.len()],
            disturbed_after: Duration::from_millis(
                300 + proto_ledger::rng::next(&mut state) % 4_000,
            ),
        }
    }

    /// Whether the operator ends this call, if it still runs then.
    pub fn cuts(&self, call: &Call) -> bool {
        match self.disturbance {
            Disturbance::None | Disturbance::Reload | Disturbance::Drain => false,
            Disturbance::CutGrant | Disturbance::Revocation => call.grant == 0,
            Disturbance::CutTools => call.server == "legacy",
            Disturbance::CutAll => true,
        }
    }
}

impl Call {
    fn generate(at: usize, state: &mut u64) -> Self {
        use {Reading::*, Shape::*};
        let shapes = [
            IdFirst, IdLast, IdLast, Event, Event, Compressed, Task, Polled,
        ];
        let mut call = Self {
            tool: format!("tool{at}"),
            grant: pick(state, &[0, 0, 0, 1, 2]),
            has_session: pick(state, &[true, false]),
            server: pick(state, &["legacy", "modern"]),
            is_at_endpoint: pick(state, &[true, false, false]),
            shape: pick(state, &shapes),
            bytes: pick(state, &[100, 30_000, 150_000, 400_000, 600_000, 600_000]),
            fails: pick(state, &[true, false]),
            work: Duration::from_secs(pick(state, &[0, 0, 0, 3])),
            reading: pick(state, &[Fast, Fast, Slow, Slow, Pauses, Stuck, Leaves]),
        };
        if call.is_detached() {
            // Neither tasks nor the ids of events pass between the eras.
            call.has_session |= call.shape == Polled;
            call.server = if call.has_session { "legacy" } else { "modern" };
            call.bytes = 100;
            call.work = Duration::from_secs(pick(state, &[1, 20, 20]));
            call.reading = Fast;
        }
        call
    }

    pub fn is_detached(&self) -> bool {
        matches!(self.shape, Shape::Task | Shape::Polled)
    }

    /// The clients of one grant cannot be told apart without sessions.
    pub fn agent(&self) -> String {
        if self.has_session {
            self.tool.clone()
        } else {
            format!("grant {}", self.grant)
        }
    }

    pub fn text(&self) -> String {
        format!("{}{}", "words ".repeat(self.bytes / 6), self.tool)
    }
}

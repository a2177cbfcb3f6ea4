//! Calls that give one caller a mark, calls that ask for it, and operators who clear it, from every node through every
//! disturbance. A node acts as `daemon::marks` does: it skips the write of a mark that is fresh, and waits before it clears.

use super::{
    clock::{MS, SECOND},
    scenes::Scene,
    world::World,
};
use cluster::wire::{Request, Response};
use proto_ledger::marks::{CLEAR_WAIT_MS, Change, FRESH_MS, LAST_MS_MAX, MarkingCall, Query};
use std::collections::BTreeMap;

pub const NO_MARK_MISSED: &str = "no call misses a mark";

const CALLER: &str = "agent";

/// What has happened to the caller's mark. Marking calls and clears are numbered in the order in which they begin.
#[derive(Default)]
pub struct MarkHistory {
    events: u64,
    /// The latest of the marking calls that were forwarded.
    forwarded: u64,
    /// The latest clear that has sent its write. It may remove the mark of an earlier call, but never that of a later one.
    cleared: u64,
    /// By host and start of its process.
    nodes: BTreeMap<(usize, u32), NodeMemory>,
}

/// Times are those of the node's boot clock.
#[derive(Default)]
struct NodeMemory {
    fresh_until_ns: u64,
    /// A clear that waits: when it is due, and the newest write that it has read.
    clear: Option<(u64, u64)>,
}

/// What a request about marks was sent for.
#[derive(Debug)]
pub enum MarkPurpose {
    MarkingCall {
        number: u64,
        sent_ns: u64,
    },
    /// A call under a rule with `after`, which began when the marking call with this number had been forwarded.
    GuardedCall {
        forwarded: u64,
    },
    ClearRead,
    ClearWrite,
}

impl World {
    pub fn call_of_marks(&mut self, host: usize) {
        let now = self.now(host);
        self.marks.events += 1;
        let number = self.marks.events;
        let memory = self.memory_of_marks(host);
        let is_fresh = now.boot_ns < memory.fresh_until_ns;
        let due = memory.clear.take_if(|(due_ns, _)| *due_ns <= now.boot_ns);
        let read = || Request::Marks(Query::Of(CALLER.into()));
        let (request, purpose) = match (due, self.rng.below(200)) {
            (Some((_, write)), _) => {
                self.marks.cleared = number;
                let caller = (self.rng.below(2) == 0).then(|| CALLER.into());
                (
                    Request::Mark(Change::Clear { caller, write }),
                    MarkPurpose::ClearWrite,
                )
            }
            (None, 0) if self.hosts[host].votes => (read(), MarkPurpose::ClearRead),
            (None, 1..=4) if is_fresh => {
                self.marks.forwarded = number;
                return self.note(Scene::MarkWasFresh);
            }
            (None, 1 | 2) => {
                let set = Change::Set {
                    caller: CALLER.into(),
                    names: vec!["untrusted".into()],
                    call: MarkingCall::default(),
                    last_ms: LAST_MS_MAX,
                };
                (
                    Request::Mark(set),
                    MarkPurpose::MarkingCall {
                        number,
                        sent_ns: now.boot_ns,
                    },
                )
            }
            (None, 5..=10) => (
                read(),
                MarkPurpose::GuardedCall {
                    forwarded: self.marks.forwarded,
                },
            ),
            (None, _) => return,
        };
        if let Some(gateway) = self.gateway(host) {
            gateway.ask_marks(request, purpose, 2 * SECOND, now);
        }
    }

    /// Without an answer, a marking call is denied and a guarded call counts as marked.
    pub fn marks_answered(
        &mut self,
        host: usize,
        purpose: MarkPurpose,
        response: Option<Response>,
    ) {
        match (purpose, response) {
            (MarkPurpose::MarkingCall { number, sent_ns }, Some(Response::Marked(Ok(())))) => {
                self.marks.forwarded = self.marks.forwarded.max(number);
                self.memory_of_marks(host).fresh_until_ns = sent_ns + FRESH_MS * MS;
            }
            (MarkPurpose::GuardedCall { forwarded }, Some(Response::Marks(page))) => {
                if page.marks().next().is_some() {
                    self.note(Scene::MarkSeen);
                } else if forwarded > self.marks.cleared {
                    let cleared = self.marks.cleared;
                    self.fail(
                        NO_MARK_MISSED,
                        format!("call {forwarded} has marked after clear {cleared}: {page:?}"),
                    );
                } else if forwarded > 0 {
                    self.note(Scene::MarkCleared);
                }
            }
            (MarkPurpose::ClearRead, Some(Response::Marks(page))) => {
                let waits = !self
                    .faults
                    .has(proto_ledger::faults::Fault::ClearDoesNotWait);
                let due_ns = self.now(host).boot_ns + u64::from(waits) * CLEAR_WAIT_MS * MS;
                self.memory_of_marks(host)
                    .clear
                    .get_or_insert((due_ns, page.head.write));
            }
            _ => {}
        }
    }

    fn memory_of_marks(&mut self, host: usize) -> &mut NodeMemory {
        self.marks
            .nodes
            .entry((host, self.hosts[host].run))
            .or_default()
    }
}

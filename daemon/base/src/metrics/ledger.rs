//! Metrics of the ledger and of what this node leases from it.

use super::{
    Registry, Words,
    histogram::{Histogram, STAGE_BOUNDS_NS},
    table::*,
};
use metrics::Label;
use std::{sync::Arc, time::Duration};

/// Upper bounds for waits on disk and network, nanoseconds: 50 µs to 5 s.
const WAIT_BOUNDS_NS: &[u64] = STAGE_BOUNDS_NS.split_at(21).0.split_at(5).1;

const LEASE_RESULTS: [&str; 7] = [
    "granted",
    "refused",
    "keys",
    "unreachable",
    "undefined",
    "quarantined",
    "other",
];
const UNREACHABLE_REASONS: [&str; 5] = ["no_session", "no_answer", "stopping", "allowed", "held"];

/// The state of the ledger as this node knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LedgerFigures {
    /// A leader is known.
    pub has_leader: bool,
    /// Requests of this node that wait for the leader.
    pub outstanding: usize,
    pub term: u64,
    /// Connections to voters, and of others to this node.
    pub connections: [usize; 2],
    /// Messages lost on the way out: Raft's, and pushes.
    pub lost: [u64; 2],
    /// Connections closed because their node did not read.
    pub slow: u64,
    pub members: MemberFigures,
    pub voter: Option<VoterFigures>,
    pub led: Option<LedFigures>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VoterFigures {
    pub leads: bool,
    /// Indexes of its Raft log: the last, committed, applied, of its newest snapshot.
    pub index: [u64; 4],
    /// Elections that it began.
    pub elections: u64,
    /// Batches that it proposed.
    pub batches: u64,
    pub commands: u64,
    /// Requests that wait for a quorum.
    pub requests: usize,
    /// Requests that it rejected because of the rate or the bound.
    pub refused: u64,
    /// Messages of peers that it ignored.
    pub ignored: u64,
    /// Bytes of its Raft log on the disk.
    pub log_bytes: u64,
    /// Its wall clock less the median of the voters', milliseconds.
    pub clock_offset_ms: i64,
    /// It waits until an operator accepts the clock.
    pub clock_waits: bool,
}

/// The members as this node knows them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberFigures {
    pub voters: usize,
    /// Of those, this node and the ones that it reaches.
    pub voters_reachable: usize,
    pub clients: usize,
}

/// What only the leader knows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LedFigures {
    pub counters: u64,
    /// Limits that nodes define differently.
    pub conflicts: usize,
}

#[derive(Debug)]
pub struct Ledger {
    registry: Arc<Registry>,
    fsync: Histogram,
    lease_wait: Histogram,
    limit_wait: Histogram,
    leases: Words<1>,
    pushes: Words<1>,
    unreachable: Words<1>,
}

impl Ledger {
    pub(super) fn new(registry: &Arc<Registry>) -> Self {
        let words = |name, label| Words::new(registry, name, vec![], [label]);
        let ledger = Self {
            registry: registry.clone(),
            fsync: Histogram::new(WAIT_BOUNDS_NS),
            lease_wait: Histogram::new(WAIT_BOUNDS_NS),
            limit_wait: Histogram::new(super::histogram::REQUEST_BOUNDS_NS),
            leases: words(LEASES, "result"),
            pushes: words(LEASE_PUSHES, "kind"),
            unreachable: words(UNREACHABLE, "reason"),
        };
        // Every series is there from the start: `rate` does not see the first rise of a series that begins with it.
        for (words, known) in [
            (&ledger.leases, &LEASE_RESULTS[..]),
            (&ledger.pushes, &["recall", "renewed"][..]),
            (&ledger.unreachable, &UNREACHABLE_REASONS[..]),
        ] {
            for word in known {
                words.counter([*word]).increment(0);
            }
        }
        ledger.show(&LedgerFigures {
            voter: Some(VoterFigures::default()),
            ..LedgerFigures::default()
        });
        ledger
    }

    /// Sets what is known now.
    pub fn show(&self, figures: &LedgerFigures) {
        let truth = |truth: bool| f64::from(u8::from(truth));
        let set = |name, value| self.registry.set(name, value);
        let total = |name, value| self.registry.total(name, value);
        let set_of = |name, of, value: f64| {
            let of = vec![Label::new("of", of)];
            self.registry.gauge(name, of).set(value);
        };
        set(LEDGER_LEADER, truth(figures.has_leader));
        set(LEDGER_OUTSTANDING, figures.outstanding as f64);
        set(RAFT_TERM, figures.term as f64);
        for (of, count) in ["made", "taken"].into_iter().zip(figures.connections) {
            set_of(PEER_CONNECTIONS, of, count as f64);
        }
        for (kind, count) in ["raft", "pushes"].into_iter().zip(figures.lost) {
            let kind = vec![Label::new("kind", kind)];
            self.registry.counter(PEER_LOST, kind).absolute(count);
        }
        total(PEER_SLOW, figures.slow);
        if let Some(voter) = &figures.voter {
            set(RAFT_LEADS, truth(voter.leads));
            let indexes = ["last", "committed", "applied", "snapshot"];
            for (of, index) in indexes.into_iter().zip(voter.index) {
                set_of(RAFT_INDEX, of, index as f64);
            }
            total(RAFT_ELECTIONS, voter.elections);
            total(RAFT_BATCHES, voter.batches);
            total(RAFT_COMMANDS, voter.commands);
            set(RAFT_REQUESTS, voter.requests as f64);
            total(RAFT_REFUSED, voter.refused);
            total(RAFT_IGNORED, voter.ignored);
            set(RAFT_LOG_BYTES, voter.log_bytes as f64);
            set(CLOCK_OFFSET, voter.clock_offset_ms as f64 / 1e3);
            set(CLOCK_WAITS, truth(voter.clock_waits));
        }
        let MemberFigures {
            voters,
            voters_reachable,
            clients,
        } = figures.members;
        set_of(LEDGER_MEMBERS, "voters", voters as f64);
        set_of(LEDGER_MEMBERS, "voters_reachable", voters_reachable as f64);
        set_of(LEDGER_MEMBERS, "clients", clients as f64);
        // 0 where this node no longer leads.
        let led = figures.led.clone().unwrap_or_default();
        set(LEDGER_COUNTERS, led.counters as f64);
        set(LEDGER_CONFLICTS, led.conflicts as f64);
    }

    /// Counts a write of the Raft log to the disk.
    pub fn synced(&self, took: Duration) {
        self.fsync.record(nanos(took));
    }
    /// Counts a request for quota by its result, by a word of the code: `granted`, `refused`, `unreachable`, ….
    pub fn leased(&self, result: &'static str) {
        self.leases.count([result]);
    }
    /// Counts what the leader sent without a request, by a word of the code: `recall`, `renewed`.
    pub fn pushed(&self, kind: &'static str) {
        self.pushes.count([kind]);
    }
    /// Counts a charge that was denied, or let through, because quota could not be had, by a word of the code.
    pub fn unreachable(&self, reason: &'static str) {
        self.unreachable.count([reason]);
    }
    /// Counts a call that waited for quota.
    pub fn waited(&self, took: Duration) {
        self.lease_wait.record(nanos(took));
    }

    pub(super) fn waits(&self) -> u64 {
        self.lease_wait.counts().sum()
    }

    /// Counts a call that waited for room in a limit.
    pub fn delayed(&self, took: Duration) {
        self.limit_wait.record(nanos(took));
    }

    pub(super) fn render(&self, name: &str, out: &mut String) {
        match name {
            RAFT_FSYNC => self.fsync.render(name, None, out),
            LIMIT_WAIT => self.limit_wait.render(name, None, out),
            LEASE_WAIT => self.lease_wait.render(name, None, out),
            _ => {}
        }
    }
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

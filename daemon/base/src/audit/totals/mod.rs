//! The totals of each day: calls, denials, failures and cost (docs/src/usage.md).
//!
//! ```text
//! a record ─► meter (of its thread) ─► this run's `Part` of its day ─► store ─► report
//!                                          the parts of other nodes ─►─┘
//! ```
//!
//! A run is one process, from its start to its end. Only that run changes its parts, and raises
//! their revision each time, so a node can take any copy that is newer than its own. A part is
//! *open* while its run may still add to it. If that run has gone, its day may be incomplete.
//! Days follow the cluster's clock, as budgets do.

mod backup;
mod day;
mod meter;
mod part;
mod report;
mod store;
mod streaks;

pub use backup::restore;
pub use day::{Day, period};
pub use part::{Header, PART_BYTES_MAX};
pub use report::{AbsentNode, Column, Report, Selection};
pub(crate) use store::Store;
pub use streaks::streak_id;

use crate::{clock, lock};
use meter::Meter;
use part::{Part, first_id, random_id};
use proto::{
    admin::figures::{CallerCalls, Streak},
    audit::Record,
};
use proto_ledger::{id::NodeId, time::Now};
use std::{
    collections::BTreeMap,
    fmt, io,
    path::Path,
    sync::{
        Mutex, OnceLock,
        atomic::{AtomicI64, Ordering::Relaxed},
    },
};
use streaks::Streaks;

/// A day's part is opened this long before the day, so that no call is counted without one. It is
/// closed this long after it, when its calls have ended.
const LEAD_MS: u64 = 60_000;
const LAG_MS: u64 = 3_600_000;
/// A clock that is this close to the cluster's is taken as it is, so that days agree with the
/// trail.
const CLOCK_TOLERANCE_MS: i64 = 5_000;
const FOLDER: &str = "usage";

/// What this run has counted, and the parts that this node has.
pub struct DailyTotals {
    meter: Meter,
    own: Mutex<Own>,
    /// One thread at a time writes this run's parts.
    saving: Mutex<()>,
    /// The cluster's clock minus this node's.
    clock_offset_ms: AtomicI64,
    node: OnceLock<NodeId>,
    pub run: u64,
    pub store: Store,
}

#[derive(Default)]
struct Own {
    /// Those that are open, or not yet saved.
    parts: BTreeMap<Day, Part>,
    streaks: Streaks,
    has_ended: bool,
    /// An earlier release has served calls today, which no part says yet.
    lacks_calls: bool,
}

impl DailyTotals {
    /// Begins a run. `has_run`: a gateway has used this data directory before.
    pub fn open(data_dir: &Path, has_run: bool) -> io::Result<Self> {
        let store = Store::open(data_dir.join(FOLDER))?;
        let own = Own {
            lacks_calls: has_run && store.headers(Day(0)).is_empty(),
            ..Own::default()
        };
        Ok(Self {
            meter: Meter::default(),
            own: own.into(),
            saving: Mutex::default(),
            clock_offset_ms: AtomicI64::new(0),
            node: OnceLock::new(),
            run: random_id(),
            store,
        })
    }

    /// Names the node in the parts that this run opens from now on.
    pub fn belong_to(&self, node: NodeId) {
        let _ = self.node.set(node);
    }

    /// Takes the time that the cluster has just told.
    pub fn follow_clock(&self, cluster_ms: u64, now: Now) {
        let offset_ms = cluster_ms.wrapping_sub(now.unix_ms).cast_signed();
        let is_wrong = offset_ms.abs() > CLOCK_TOLERANCE_MS;
        (self.clock_offset_ms).store(if is_wrong { offset_ms } else { 0 }, Relaxed);
    }

    #[inline]
    fn cluster_ms(&self, own_ms: u64) -> u64 {
        own_ms.saturating_add_signed(self.clock_offset_ms.load(Relaxed))
    }

    pub fn today(&self) -> Day {
        Day::of(self.cluster_ms(clock::now().unix_ms))
    }

    /// Counts a record, if it is that of a tool's call.
    #[inline]
    pub fn count(&self, record: &Record) {
        self.meter.count(record, self.cluster_ms(record.unix_ms));
    }

    /// Whether any part here is known to be of this node.
    pub fn has_part_of(&self, node: NodeId) -> bool {
        (self.store.headers(Day(0)).iter()).any(|header| header.node() == node)
    }

    fn part<'a>(&self, parts: &'a mut BTreeMap<Day, Part>, day: Day) -> &'a mut Part {
        parts.entry(day).or_insert_with(|| {
            let first = self.node.get().map(|node| first_id(*node, self.run, day));
            let id = first.filter(|id| !self.store.has(day, *id));
            Part::new(day, self.run, id.unwrap_or_else(random_id))
        })
    }

    /// The callers whose last calls of a tool on this node have all failed.
    pub fn failing(&self) -> Vec<CallerCalls> {
        let own = &mut *lock(&self.own);
        self.collect(own);
        own.streaks.all()
    }

    /// This node's part of the streaks with these [ids](streak_id).
    pub fn streaks(&self, ids: &[u64]) -> Vec<Streak> {
        let own = &mut *lock(&self.own);
        self.collect(own);
        ids.iter().map(|id| own.streaks.of(*id)).collect()
    }

    fn collect(&self, own: &mut Own) {
        own.streaks
            .forget_old(self.cluster_ms(clock::now().unix_ms));
        self.meter.drain(|day, names, row| {
            self.part(&mut own.parts, day).add(names, row.sums);
            own.streaks.note(names, &row.streak);
        });
    }

    /// Has the next [`Self::save`] close all parts. To be called when no call runs any more.
    pub fn end(&self) {
        lock(&self.own).has_ended = true;
    }

    /// Stores what has changed. This blocks.
    pub fn save(&self) -> io::Result<()> {
        let _saving = lock(&self.saving);
        let changed: Vec<_> = {
            let own = &mut *lock(&self.own);
            self.collect(own);
            let now_ms = self.cluster_ms(clock::now().unix_ms);
            self.part(&mut own.parts, Day::of(now_ms + LEAD_MS));
            let today = self.part(&mut own.parts, Day::of(now_ms));
            today.change(|header| header.lacks_calls |= std::mem::take(&mut own.lacks_calls));
            let oldest_open = Day::of(now_ms.saturating_sub(LAG_MS));
            for (day, part) in &mut own.parts {
                part.change(|header| header.is_open = *day >= oldest_open && !own.has_ended);
            }
            // A later record of a day that is closed begins another part.
            own.parts
                .retain(|day, part| *day >= oldest_open || self.store.wants(part.header()));
            let unsaved = own
                .parts
                .values()
                .filter(|part| self.store.wants(part.header()));
            unsaved.map(Part::encode).collect()
        };
        changed.iter().try_for_each(|bytes| self.store.put(bytes))
    }
}

impl fmt::Debug for DailyTotals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "DailyTotals({:016x})", self.run)
    }
}

//! Memory that is held for others: request bodies that are still coming, events that a client has not read yet. One bound
//! for the process, and a share for each grant, so that no grant can take what the others need.
//!
//! This file counts. `waiting` decides who gets memory first when there is not enough.

mod waiting;

pub use waiting::UnreadReply;

use crate::bounds::{Bound, Bounds};
use bytes::Bytes;
use dashmap::DashMap;
use proto_ledger::id::GrantId;
use std::{
    hash::BuildHasher as _,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};
use waiting::{Contention, Priorities};

/// A message up to this length is covered by the permit of its call, and is not counted: most calls touch no counter.
pub const UNCOUNTED_BYTES: usize = 16 << 10;

/// How often it is tried again while there is no room.
pub const BUDGET_POLL: Duration = Duration::from_millis(20);

/// What the process holds, and each grant of it.
#[derive(Debug, Default)]
pub struct ByteBudget {
    process: Arc<ByteCounts>,
    grants: DashMap<GrantId, Arc<ByteCounts>>,
}

/// What one grant holds, and its place in the budget of the process.
#[derive(Clone, Debug)]
pub struct ByteShare(Arc<Counts>);

/// Behind a count of its own, so that a call does not write the one that all grants share.
#[derive(Debug)]
struct Counts {
    process: Arc<ByteCounts>,
    grant: Arc<ByteCounts>,
    grant_hash: u64,
}

#[derive(Debug, Default)]
struct ByteCounts {
    held: AtomicUsize,
    contention: Contention,
}

/// Bytes that are held now; given back on drop.
#[derive(Debug)]
pub struct HeldBytes {
    share: ByteShare,
    held: usize,
    priorities: Option<Box<Priorities>>,
}

/// Which bound is reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BudgetExceeded {
    /// `bounds.buffers_grant`
    Grant,
    /// `bounds.buffers`
    Process,
}

impl BudgetExceeded {
    pub fn bound(self) -> Bound {
        match self {
            Self::Grant => Bound::BuffersGrant,
            Self::Process => Bound::Buffers,
        }
    }
}

impl ByteBudget {
    pub fn share(&self, grant: &GrantId) -> ByteShare {
        ByteShare(Arc::new(Counts {
            process: self.process.clone(),
            grant: self.grants.entry(grant.clone()).or_default().clone(),
            grant_hash: self.grants.hasher().hash_one(grant),
        }))
    }
    pub fn held(&self) -> usize {
        self.process.held.load(Relaxed)
    }
    /// Forgets grants whose share nobody has.
    pub fn sweep(&self) {
        self.grants.retain(|_, held| Arc::strong_count(held) > 1);
    }
}

impl ByteShare {
    /// Tells its grant from the others of this process.
    #[inline]
    pub fn grant_hash(&self) -> u64 {
        self.0.grant_hash
    }
    pub fn hold(&self) -> HeldBytes {
        HeldBytes {
            share: self.clone(),
            held: 0,
            priorities: None,
        }
    }
    /// The same bytes, counted for as long as anybody has them, even beyond the bounds.
    pub fn counted(&self, bytes: Bytes) -> Bytes {
        let mut held = self.hold();
        held.count(bytes.len());
        held.with(bytes)
    }
    /// Whether the grant holds too much, alone or together with all others. One that holds nothing never does.
    pub fn is_exceeded(&self, bounds: &Bounds) -> bool {
        let held = self.0.grant.held.load(Relaxed);
        held > bounds.buffers_grant
            || held > 0 && self.0.process.held.load(Relaxed) > bounds.buffers
    }
}

impl HeldBytes {
    pub fn is_empty(&self) -> bool {
        self.held == 0
    }

    /// Counts `bytes` that are there already, even beyond the bounds: nothing more should be read until there is room.
    pub fn count(&mut self, bytes: usize) {
        let bytes = if bytes > UNCOUNTED_BYTES { bytes } else { 0 };
        if bytes > self.held {
            let more = bytes - self.held;
            self.share.0.grant.held.fetch_add(more, Relaxed);
            self.share.0.process.held.fetch_add(more, Relaxed);
        } else {
            self.give_back(self.held - bytes);
        }
        self.held = bytes;
    }

    /// Counts `bytes` from now on, whatever was counted before. On an error the count stays as it was.
    pub fn set(&mut self, bytes: usize, bounds: &Bounds) -> Result<(), BudgetExceeded> {
        self.set_within(bytes, bounds.buffers_grant, bounds.buffers)
    }

    fn set_within(
        &mut self,
        bytes: usize,
        grant_max: usize,
        process_max: usize,
    ) -> Result<(), BudgetExceeded> {
        let bytes = if bytes > UNCOUNTED_BYTES { bytes } else { 0 };
        if bytes > self.held {
            let more = bytes - self.held;
            if !take(&self.share.0.grant.held, more, grant_max) {
                return Err(BudgetExceeded::Grant);
            }
            if !take(&self.share.0.process.held, more, process_max) {
                self.share.0.grant.held.fetch_sub(more, Relaxed);
                return Err(BudgetExceeded::Process);
            }
        } else {
            self.give_back(self.held - bytes);
        }
        self.held = bytes;
        Ok(())
    }

    /// The same bytes, counted for as long as anybody has them.
    pub fn with(mut self, bytes: Bytes) -> Bytes {
        struct Owner(
            Bytes,
            #[expect(dead_code, reason = "held until the drop")] HeldBytes,
        );
        impl AsRef<[u8]> for Owner {
            fn as_ref(&self) -> &[u8] {
                &self.0
            }
        }
        self.stop_growing();
        match self.held {
            0 => bytes,
            _ => Bytes::from_owner(Owner(bytes, self)),
        }
    }

    fn give_back(&mut self, bytes: usize) {
        if bytes > 0 {
            self.stop_growing();
            self.share.0.grant.held.fetch_sub(bytes, Relaxed);
            self.share.0.process.held.fetch_sub(bytes, Relaxed);
        }
    }
}

fn take(counter: &AtomicUsize, more: usize, max: usize) -> bool {
    let fits = |held: usize| held.checked_add(more).filter(|sum| *sum <= max);
    counter.try_update(Relaxed, Relaxed, fits).is_ok()
}

impl Drop for HeldBytes {
    fn drop(&mut self) {
        self.give_back(self.held);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KIB: usize = 1 << 10;

    #[test]
    fn a_grant_has_its_share_and_leaves_the_rest_to_others() {
        let bounds = Bounds {
            buffers: 100 * KIB,
            buffers_grant: 60 * KIB,
            ..Bounds::default()
        };
        let budget = ByteBudget::default();
        let share = |grant: &str| budget.share(&GrantId::new(grant));
        let (a, b) = (share("a"), share("b"));
        let (mut first, mut second, mut other) = (a.hold(), a.hold(), b.hold());
        assert_eq!(first.set(16 * KIB, &bounds), Ok(()));
        assert_eq!(budget.held(), 0, "short messages are not counted");
        assert_eq!(first.set(40 * KIB, &bounds), Ok(()));
        assert_eq!(second.set(40 * KIB, &bounds), Err(BudgetExceeded::Grant));
        assert_eq!(other.set(60 * KIB, &bounds), Ok(()));
        assert_eq!(second.set(20 * KIB, &bounds), Err(BudgetExceeded::Process));
        assert_eq!(budget.held(), 100 * KIB);
        let bytes = other.with(Bytes::from(vec![0; 60 * KIB]));
        let part = bytes.slice(1..2);
        drop(bytes);
        assert_eq!(budget.held(), 100 * KIB, "a part keeps the whole");
        drop((part, first));
        assert_eq!(budget.held(), 0);
        let mut there = a.hold();
        there.count(80 * KIB);
        assert!(a.is_exceeded(&bounds) && !b.is_exceeded(&bounds));
        there.count(20 * KIB);
        assert!(!a.is_exceeded(&bounds) && budget.held() == 20 * KIB);
    }
}

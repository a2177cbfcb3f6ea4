//! Who gets memory first when there is not enough.
//!
//! Replies that grow side by side could fill a budget before any of them is complete. So each
//! budget keeps a reserve of `reply_bytes`, which only the reply that has waited longest may use.
//! That one can always finish, and its client frees the memory by reading. A client that does not
//! read has an [`UnreadReply`], which tells when it must give way.
//!
//! If no client can free memory by reading, one reply at a time may exceed the bound after
//! `bounds.body_timeout`. That happens when requests hold the memory, or when a reply needs more
//! than three quarters of it.

use super::{BUDGET_POLL, BudgetExceeded, ByteCounts, ByteShare, HeldBytes};
use crate::{bounds::Bounds, clock, lock};
use futures_util::future::OptionFuture;
use std::{
    pin::pin,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};
use tokio::{sync::OwnedMutexGuard, time::sleep};

/// Memory counts as wanted for this long after a message has last looked for it in vain.
const WANTED: Duration = Duration::from_millis(500);

/// The waits for one budget.
#[derive(Debug, Default)]
pub(super) struct Contention {
    /// Its holder may use the reserve. Tokio's lock is granted in the order of the requests.
    reserve: Arc<tokio::sync::Mutex<()>>,
    /// What the holder of that lock has taken so far.
    reserve_used: AtomicUsize,
    unread_replies: AtomicUsize,
    wanted_at: Mutex<Option<Instant>>,
}

/// The reserves that a reply may use. It takes its grant's first, so no two wait for each other.
#[derive(Debug, Default)]
pub(super) struct Priorities {
    in_grant: Option<Priority>,
    in_process: Option<Priority>,
    /// No client can free memory by reading. It may belong to requests that wait for this reply.
    may_overdraw: bool,
}

#[derive(Debug)]
struct Priority {
    counts: Arc<ByteCounts>,
    _lock: OwnedMutexGuard<()>,
}

impl Priority {
    async fn take(counts: Arc<ByteCounts>) -> Self {
        let _lock = counts.contention.reserve.clone().lock_owned().await;
        Self { counts, _lock }
    }
}

impl Drop for Priority {
    fn drop(&mut self) {
        self.counts.contention.reserve_used.store(0, Relaxed);
    }
}

impl HeldBytes {
    /// Counts `bytes` of a reply that may grow further, if that leaves the reserves alone.
    pub fn try_grow(&mut self, bytes: usize, bounds: &Bounds) -> Result<(), BudgetExceeded> {
        let none = Priorities::default();
        let own = self.priorities.as_deref().unwrap_or(&none);
        let reserve = bounds.reply_bytes.min(bounds.buffers_grant);
        let max = |bound: usize, counts: &ByteCounts, priority: &Option<Priority>| match priority {
            Some(_) if own.may_overdraw => bound.saturating_add(reserve),
            Some(_) => bound,
            None => {
                let unused = reserve.saturating_sub(counts.contention.reserve_used.load(Relaxed));
                // However large `reply_bytes` is, ordinary replies still arrive side by side.
                bound.saturating_sub(unused).max(bound / 4)
            }
        };
        let grant_max = max(bounds.buffers_grant, &self.share.0.grant, &own.in_grant);
        let process_max = max(bounds.buffers, &self.share.0.process, &own.in_process);
        self.set_within(bytes, grant_max, process_max)?;
        if let Some(own) = &self.priorities {
            for priority in own.in_grant.iter().chain(&own.in_process) {
                priority
                    .counts
                    .contention
                    .reserve_used
                    .store(self.held, Relaxed);
            }
        }
        Ok(())
    }

    /// Passes the reserves on to the next reply, because this one is complete.
    #[inline]
    pub fn stop_growing(&mut self) {
        self.priorities = None;
    }

    /// Like [`Self::set`], but for a reply, which waits for room. It gives up before `until` only
    /// if the reply alone is too large.
    pub async fn wait_for(
        &mut self,
        bytes: usize,
        bounds: &Bounds,
        until: Instant,
    ) -> Result<(), BudgetExceeded> {
        match self.try_grow(bytes, bounds) {
            Ok(()) => Ok(()),
            Err(_) if bytes > bounds.buffers_grant => Err(BudgetExceeded::Grant),
            Err(_) if bytes > bounds.buffers => Err(BudgetExceeded::Process),
            Err(_) => Box::pin(self.wait_in_line(bytes, bounds, until)).await,
        }
    }

    async fn wait_in_line(
        &mut self,
        bytes: usize,
        bounds: &Bounds,
        until: Instant,
    ) -> Result<(), BudgetExceeded> {
        let mut taking = pin!(None);
        let mut stuck_since = clock::instant();
        while let Err(exceeded) = self.try_grow(bytes, bounds) {
            if clock::instant() >= until {
                return Err(exceeded);
            }
            let own = self.priorities.get_or_insert_default();
            if taking.is_none() && own.in_grant.is_none() {
                taking.set(Some(Priority::take(self.share.0.grant.clone())));
            } else if taking.is_none()
                && own.in_process.is_none()
                && exceeded == BudgetExceeded::Process
            {
                taking.set(Some(Priority::take(self.share.0.process.clone())));
            }
            if taking.is_some() || self.share.contention(exceeded).unread_replies.load(Relaxed) > 0
            {
                stuck_since = clock::instant();
            }
            own.may_overdraw |= clock::since(stuck_since) >= bounds.body_timeout;
            let taken = tokio::select! {
                biased;
                Some(priority) = OptionFuture::from(taking.as_mut().as_pin_mut()) => priority,
                () = self.share.pause(exceeded) => continue,
            };
            taking.set(None);
            match own.in_grant {
                None => own.in_grant = Some(taken),
                Some(_) => own.in_process = Some(taken),
            }
        }
        Ok(())
    }

    /// Like [`Self::set`], but it waits while replies have the memory. Behind other requests it
    /// does not wait, since a request that is rejected can be sent again.
    pub async fn wait_behind_replies(
        &mut self,
        bytes: usize,
        bounds: &Bounds,
    ) -> Result<(), BudgetExceeded> {
        let until = clock::instant() + bounds.body_timeout / 2;
        while let Err(exceeded) = self.set(bytes, bounds) {
            let contention = self.share.contention(exceeded);
            let has_replies = contention.unread_replies.load(Relaxed) > 0
                || contention.reserve_used.load(Relaxed) > 0;
            if !has_replies || clock::instant() >= until {
                return Err(exceeded);
            }
            self.share.pause(exceeded).await;
        }
        Ok(())
    }
}

impl ByteShare {
    /// Waits for as long as the grant [holds too much](Self::is_exceeded).
    pub async fn room(&self, bounds: &Bounds) {
        while self.is_exceeded(bounds) {
            let is_own = self.0.grant.held.load(Relaxed) > bounds.buffers_grant;
            self.pause(if is_own {
                BudgetExceeded::Grant
            } else {
                BudgetExceeded::Process
            })
            .await;
        }
    }

    /// When a message of this grant has last waited for memory.
    pub fn waited_at(&self) -> Option<Instant> {
        *lock(&self.0.grant.contention.wanted_at)
    }

    /// Notes that memory is wanted, and waits until it is time to look again.
    async fn pause(&self, exceeded: BudgetExceeded) {
        for contention in [&self.0.grant.contention, self.contention(exceeded)] {
            *lock(&contention.wanted_at) = Some(clock::instant());
        }
        sleep(BUDGET_POLL).await;
    }

    fn contention(&self, which: BudgetExceeded) -> &Contention {
        match which {
            BudgetExceeded::Grant => &self.0.grant.contention,
            BudgetExceeded::Process => &self.0.process.contention,
        }
    }
}

/// Exists while a reply keeps memory because its client has yet to read it.
pub struct UnreadReply(ByteShare);

impl UnreadReply {
    pub fn new(share: &ByteShare) -> Self {
        for counts in [&share.0.grant, &share.0.process] {
            counts.contention.unread_replies.fetch_add(1, Relaxed);
        }
        Self(share.clone())
    }

    /// The budget in which another message waits for memory that this reply's grant holds.
    pub fn blocks(&self, bounds: &Bounds) -> Option<BudgetExceeded> {
        // A process that several grants share waits for none of them, so nobody may be waiting.
        if self.0.0.grant.held.load(Relaxed) > bounds.buffers_grant {
            return Some(BudgetExceeded::Grant);
        }
        let is_wanted = |which: &BudgetExceeded| {
            lock(&self.0.contention(*which).wanted_at).is_some_and(|at| clock::since(at) < WANTED)
        };
        let wanted = [BudgetExceeded::Process, BudgetExceeded::Grant]
            .into_iter()
            .find(is_wanted);
        wanted.filter(|_| self.0.0.grant.held.load(Relaxed) > 0)
    }
}

impl Drop for UnreadReply {
    fn drop(&mut self) {
        for counts in [&self.0.0.grant, &self.0.0.process] {
            counts.contention.unread_replies.fetch_sub(1, Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::budget::ByteBudget;
    use futures_util::future::join_all;
    use proto_ledger::id::GrantId;

    fn bounds() -> Bounds {
        Bounds {
            reply_bytes: 600_000,
            buffers_grant: 1_000_000,
            buffers: 1_500_000,
            ..Bounds::default()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn replies_that_grow_side_by_side_all_finish_within_the_bounds() {
        let bounds = bounds();
        for grants in [1, 3, 30] {
            let budget = ByteBudget::default();
            let until = clock::instant() + bounds.body_timeout;
            let grow = async |at: usize| {
                let share = budget.share(&GrantId::new(&(at % grants).to_string()));
                let mut held = share.hold();
                for bytes in (0..=bounds.reply_bytes).step_by(50_000) {
                    held.wait_for(bytes, &bounds, until).await.unwrap();
                    assert!(!share.is_exceeded(&bounds));
                    sleep(Duration::from_millis(1)).await;
                }
            };
            join_all((0..30).map(&grow)).await;
            assert_eq!(budget.held(), 0);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_reply_exceeds_the_bound_only_if_no_client_can_make_room() {
        let bounds = bounds();
        let share = ByteBudget::default().share(&GrantId::new("g"));
        let wait = async |bytes| {
            let until = clock::instant() + 2 * bounds.body_timeout;
            share.hold().wait_for(bytes, &bounds, until).await
        };
        let began = clock::instant();
        assert_eq!(wait(1_000_001).await, Err(BudgetExceeded::Grant));
        assert_eq!(clock::instant(), began, "too large a reply does not wait");

        let mut others = share.hold();
        let unread = UnreadReply::new(&share);
        others.count(1_100_000);
        assert_eq!(unread.blocks(&bounds), Some(BudgetExceeded::Grant));
        others.count(900_000);
        assert_eq!(unread.blocks(&bounds), None);
        assert_eq!(wait(200_000).await, Err(BudgetExceeded::Grant));
        assert_eq!(unread.blocks(&bounds), Some(BudgetExceeded::Grant));
        drop(unread);
        assert_eq!(wait(200_000).await, Ok(()));
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_waits_behind_an_unread_reply_and_not_behind_other_requests() {
        let bounds = bounds();
        let share = ByteBudget::default().share(&GrantId::new("g"));
        let mut others = share.hold();
        others.count(900_000);
        let mut request = share.hold();
        assert!(request.wait_behind_replies(200_000, &bounds).await.is_err());
        let unread = UnreadReply::new(&share);
        let giving_way = async {
            sleep(Duration::from_secs(5)).await;
            assert!(unread.blocks(&bounds).is_some());
            drop(others);
        };
        let (waited, ()) = tokio::join!(request.wait_behind_replies(200_000, &bounds), giving_way);
        assert_eq!(waited, Ok(()));
    }
}

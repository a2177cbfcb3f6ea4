//! The quota of `tollgate wrap`: counters in a state directory, which any number of processes share.
//!
//! A policy reads the counters through [`Usage`], and [`DirectoryQuota::reserve`] then takes the call's charges. Both happen
//! under one lock of the [`CounterFile`], so no other process counts in between. Each charge becomes a [`StoredCharge`], which
//! can be refunded. Calls in flight are counted in memory, by each process for itself.

use super::{
    ReserveError,
    counter_file::{CounterFile, Counters, Receipt},
    reservation::{Charged, HeldCharge, Reservation},
};
use crate::{
    base::{clock, logs::tell_user, permit::PermitsBy, tasks::spawn},
    lock,
};
use proto::{
    limit::{Charge, CounterKey, Kind, Limit, Outcome, Settled},
    policy::{Code, Policy, Usage},
};
use std::{
    io,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

/// The counters while this process has their lock, or why it cannot have them.
type LockedCounters = io::Result<(CounterFile, Counters)>;

#[derive(Debug)]
pub(super) struct DirectoryQuota {
    directory: Arc<Path>,
    /// Whether the policy has a limit with a window. Without one, the directory is never touched.
    has_windows: AtomicBool,
    /// A policy in shadow mode denies nothing, even if its calls cannot be counted.
    is_shadow: AtomicBool,
    locked: Arc<Mutex<Option<LockedCounters>>>,
    in_flight: PermitsBy<u128>,
}

/// What a call has taken of one counter in the directory.
#[derive(Debug)]
pub(super) struct StoredCharge {
    directory: Arc<Path>,
    locked: Arc<Mutex<Option<LockedCounters>>>,
    receipt: Receipt,
}

impl DirectoryQuota {
    pub(super) fn new(directory: PathBuf, policy: &Policy) -> Self {
        let quota = Self {
            directory: directory.into(),
            has_windows: AtomicBool::default(),
            is_shadow: AtomicBool::default(),
            locked: Arc::default(),
            in_flight: PermitsBy::default(),
        };
        quota.follow(policy);
        quota
    }

    pub(super) fn follow(&self, policy: &Policy) {
        let has_windows = policy
            .limits
            .iter()
            .any(|limit| limit.kind != Kind::InFlight);
        self.has_windows.store(has_windows, Relaxed);
        self.is_shadow.store(policy.is_shadow(), Relaxed);
    }

    /// Takes all charges or none, and saves them before it returns.
    pub(super) fn reserve(&self, charges: &[Charge<'_>]) -> Result<Reservation, ReserveError> {
        let locked = lock(&self.locked).take();
        let mut reservation = self.take_permits(charges)?;
        if !self.has_windows.load(Relaxed) {
            return Ok(reservation);
        }
        let locked = locked.unwrap_or_else(|| CounterFile::open(&self.directory));
        let (file, mut counters) = match locked {
            Ok(locked) => locked,
            Err(error) => return self.without_counters(&error),
        };
        let unix_ms = expire(&mut counters);
        let permits = reservation.held.len();
        for (index, charge) in charges.iter().enumerate() {
            let taken = counters.take(charge, unix_ms);
            let refused =
                |error| counters.latest(charges, ReserveError { index, ..error }, unix_ms);
            if let Some(receipt) = taken.map_err(refused)? {
                let stored = StoredCharge {
                    directory: self.directory.clone(),
                    locked: self.locked.clone(),
                    receipt,
                };
                reservation.held.push(HeldCharge::Stored(stored.into()));
            }
        }
        if reservation.held.len() > permits
            && let Err(error) = file.save(&counters)
        {
            return self.without_counters(&error);
        }
        Ok(reservation)
    }

    fn take_permits(&self, charges: &[Charge<'_>]) -> Result<Reservation, ReserveError> {
        let mut reservation = Reservation::default();
        for (index, Charge { limit, key, .. }) in charges.iter().enumerate() {
            if limit.kind != Kind::InFlight || limit.counts_only {
                continue;
            }
            self.in_flight.sweep();
            let max = usize::try_from(limit.max).unwrap_or(usize::MAX);
            let permit = self.in_flight.of(&key.0).try_take(max);
            let permit = permit.ok_or(ReserveError {
                index,
                ..ReserveError::of(Code::Limit)
            })?;
            reservation.held.push(HeldCharge::ProcessPermit(permit));
        }
        Ok(reservation)
    }

    fn without_counters(&self, error: &io::Error) -> Result<Reservation, ReserveError> {
        let directory = self.directory.display();
        tell_user(format_args!(
            "the counters in {directory} cannot be used: {error}"
        ));
        match self.is_shadow.load(Relaxed) {
            true => Ok(Reservation::default()),
            false => Err(ReserveError::of(Code::Unreachable)),
        }
    }

    /// Reads the counters, and keeps their lock for [`Self::reserve`]. If they cannot be read, that call fails.
    fn read<T>(&self, read: impl FnOnce(&Counters, u64) -> T) -> T {
        let mut locked = lock(&self.locked);
        if locked.is_none() && self.has_windows.load(Relaxed) {
            *locked = Some(CounterFile::open(&self.directory));
            // A call that is denied or must wait reserves nothing now. The runtime has one thread, so this task runs when the
            // task of that call has ended or waits.
            let unlock = self.locked.clone();
            spawn(async move { *lock(&unlock) = None });
        }
        match &mut *locked {
            Some(Ok((_, counters))) => {
                let unix_ms = expire(counters);
                read(counters, unix_ms)
            }
            Some(Err(_)) | None => read(&Counters::default(), 0),
        }
    }
}

/// Forgets the windows that have ended, and returns the time. It is read under the lock: an earlier time could begin a window
/// again that another process has ended.
fn expire(counters: &mut Counters) -> u64 {
    let unix_ms = clock::now().unix_ms;
    counters.expire(unix_ms);
    unix_ms
}

impl Usage for DirectoryQuota {
    fn used(&self, limit: &Limit, key: CounterKey, _: u64) -> u64 {
        self.read(|counters, unix_ms| counters.used(limit, key, unix_ms))
    }

    fn known_refusal(
        &self,
        limit: &Limit,
        key: CounterKey,
        amount: u64,
        _: u64,
    ) -> Option<Option<u64>> {
        self.read(|counters, unix_ms| counters.known_refusal(limit, key, amount, unix_ms))
    }
}

impl StoredCharge {
    pub(super) fn settle(&self, outcome: Outcome) -> Charged {
        let settled = match self.receipt.limit.refunds(outcome) {
            true => self.refund(outcome).unwrap_or_else(|error| {
                let directory = self.directory.display();
                tell_user(format_args!(
                    "a call stays charged, because {directory} cannot be used: {error}"
                ));
                Settled::Charged
            }),
            false => Settled::Charged,
        };
        Charged {
            identity: self.receipt.limit.identity.0,
            window: self.receipt.window,
            amount: self.receipt.amount,
            settled,
        }
    }

    fn refund(&self, outcome: Outcome) -> io::Result<Settled> {
        // Another call of this process may have left the counters locked.
        let locked = lock(&self.locked).take();
        let (file, mut counters) = locked.unwrap_or_else(|| CounterFile::open(&self.directory))?;
        let settled = counters.refund(&self.receipt, outcome);
        file.save(&counters)?;
        Ok(settled)
    }
}

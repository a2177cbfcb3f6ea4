//! The quota of `tollgate wrap`: counters in a state directory, which any number of processes share.
//!
//! A policy reads the counters through [`Usage`], and [`DirectoryQuota::reserve`] then takes the call's charges. Both happen
//! under one lock of the [`CounterFile`], so no other process counts in between. Each charge becomes a [`StoredCharge`], which
//! can be refunded. Calls in flight are counted in memory, by each process for itself.
//!
//! Where a server has several policies, each counts in its own directory. A call then locks all of
//! them, in the order of their paths, so that two processes never wait for each other.

use super::{
    ReportedCallId, ReserveError,
    counter_file::{CounterFile, Counters, Receipt},
    reservation::{Charged, HeldCharge, Reservation},
};
use daemon_base::{clock, lock, logs::tell_user, permit::PermitsBy, tasks::spawn};
use proto::policy::{Code, Policy, Usage};
use proto_ledger::limit::{Charge, CounterKey, Kind, Limit, Outcome, Settled};
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

/// The counters while this process has their lock, or why it cannot have them.
type LockedCounters = Result<BTreeMap<Arc<Path>, (CounterFile, Counters)>, UnusableDirectory>;

#[derive(Debug)]
struct UnusableDirectory(Arc<Path>, io::Error);

#[derive(Debug)]
pub(super) struct DirectoryQuota {
    directory: Arc<Path>,
    /// Where each limit with a window is counted, by its identity. No other directory is touched.
    directories: Mutex<BTreeMap<u128, Arc<Path>>>,
    /// A policy in shadow mode denies nothing, even if its calls cannot be counted.
    is_shadow: AtomicBool,
    locked: Arc<Mutex<Option<LockedCounters>>>,
    in_flight: PermitsBy<u128>,
    /// The call of a hook, which stays in flight after this process.
    pub(super) reported: Option<ReportedCallId>,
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
            directories: Mutex::default(),
            is_shadow: AtomicBool::default(),
            locked: Arc::default(),
            in_flight: PermitsBy::default(),
            reported: None,
        };
        quota.follow(policy);
        quota
    }

    pub(super) fn follow(&self, policy: &Policy) {
        // What is still locked may lack a directory of the new policy.
        *lock(&self.locked) = None;
        let mut directories = lock(&self.directories);
        directories.clear();
        for own in policy.each() {
            let directory = own.counted_in.as_ref().unwrap_or(&self.directory);
            for limit in own.limits.iter().filter(|own| own.kind != Kind::InFlight) {
                directories.insert(limit.identity.0, directory.clone());
            }
        }
        self.is_shadow.store(policy.is_shadow(), Relaxed);
    }

    /// Takes all charges or none, and saves them before it returns.
    pub(super) fn reserve(&self, charges: &[Charge<'_>]) -> Result<Reservation, ReserveError> {
        let locked = lock(&self.locked).take();
        let mut reservation = self.take_permits(charges)?;
        if !self.has_windows() {
            return Ok(reservation);
        }
        let mut files = match locked.unwrap_or_else(|| self.open()) {
            Ok(files) => files,
            Err(unusable) => return self.without_counters(&unusable),
        };
        let mut changed = BTreeSet::new();
        let unix_ms = expire(files.values_mut().map(|(_, counters)| counters));
        for (index, charge) in charges.iter().enumerate() {
            let directory = self.directory_of(charge.limit);
            let Some((_, counters)) = files.get_mut(&directory) else {
                continue;
            };
            let taken = counters.take(charge, unix_ms);
            let refused =
                |error| counters.latest(charges, ReserveError { index, ..error }, unix_ms);
            if let Some(receipt) = taken.map_err(refused)? {
                changed.insert(directory.clone());
                let stored = StoredCharge {
                    directory,
                    locked: self.locked.clone(),
                    receipt,
                };
                reservation.held.push(HeldCharge::Stored(stored.into()));
            }
        }
        for (directory, (file, counters)) in files {
            if changed.contains(&directory)
                && let Err(error) = file.save(&counters)
            {
                return self.without_counters(&UnusableDirectory(directory, error));
            }
        }
        Ok(reservation)
    }

    pub(super) fn in_flight(&self, key: CounterKey) -> u64 {
        self.in_flight.of(&key.0).in_use() as u64
    }

    fn has_windows(&self) -> bool {
        !lock(&self.directories).is_empty()
    }

    fn directory_of(&self, limit: &Limit) -> Arc<Path> {
        lock(&self.directories)
            .get(&limit.identity.0)
            .unwrap_or(&self.directory)
            .clone()
    }

    fn open(&self) -> LockedCounters {
        let directories = BTreeSet::from_iter(lock(&self.directories).values().cloned());
        let open = |directory: Arc<Path>| match CounterFile::open(&directory) {
            Ok(file) => Ok((directory, file)),
            Err(error) => Err(UnusableDirectory(directory, error)),
        };
        directories.into_iter().map(open).collect()
    }

    fn take_permits(&self, charges: &[Charge<'_>]) -> Result<Reservation, ReserveError> {
        let mut reservation = Reservation::default();
        if let Some(call) = &self.reported {
            return call.begin(&self.directory, charges).map(|()| reservation);
        }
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

    fn without_counters(
        &self,
        UnusableDirectory(directory, error): &UnusableDirectory,
    ) -> Result<Reservation, ReserveError> {
        let directory = directory.display();
        tell_user(format_args!(
            "the counters in {directory} cannot be used: {error}"
        ));
        match self.is_shadow.load(Relaxed) {
            true => Ok(Reservation::default()),
            false => Err(ReserveError::of(Code::Unreachable)),
        }
    }

    /// Reads the counters, and keeps their lock for [`Self::reserve`]. If they cannot be read, that call fails.
    fn read<T>(&self, limit: &Limit, read: impl FnOnce(&Counters, u64) -> T) -> T {
        let mut locked = lock(&self.locked);
        if locked.is_none() && self.has_windows() {
            *locked = Some(self.open());
            // A call that is denied or must wait reserves nothing now. The runtime has one thread, so this task runs when the
            // task of that call has ended or waits.
            let unlock = self.locked.clone();
            spawn(async move { *lock(&unlock) = None });
        }
        let files = locked.as_mut().and_then(|locked| locked.as_mut().ok());
        match files.and_then(|files| files.get_mut(&self.directory_of(limit))) {
            Some((_, counters)) => {
                let unix_ms = expire([&mut *counters]);
                read(counters, unix_ms)
            }
            None => read(&Counters::default(), 0),
        }
    }
}

/// Forgets the windows that have ended, and returns the time. It is read under the lock: an earlier time could begin a window
/// again that another process has ended.
fn expire<'c>(all: impl IntoIterator<Item = &'c mut Counters>) -> u64 {
    let unix_ms = clock::now().unix_ms;
    for counters in all {
        counters.expire(unix_ms);
    }
    unix_ms
}

impl Usage for DirectoryQuota {
    fn used(&self, limit: &Limit, key: CounterKey, _: u64) -> u64 {
        self.read(limit, |counters, unix_ms| {
            counters.used(limit, key, unix_ms)
        })
    }

    fn known_refusal(
        &self,
        limit: &Limit,
        key: CounterKey,
        amount: u64,
        _: u64,
    ) -> Option<Option<u64>> {
        self.read(limit, |counters, unix_ms| {
            counters.known_refusal(limit, key, amount, unix_ms)
        })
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
        *lock(&self.locked) = None;
        let (file, mut counters) = CounterFile::open(&self.directory)?;
        let settled = counters.refund(&self.receipt, outcome);
        file.save(&counters)?;
        Ok(settled)
    }
}

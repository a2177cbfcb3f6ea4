//! The counters of a policy, in a file. A call locks it, reads it, and writes it before the call is forwarded, so limits
//! hold over any number of processes, whenever they are killed.

use super::ReserveError;
use cluster_platform::atomic_file::AtomicFile;
use daemon_base::{clock, file, sys::files};
use proto::policy::{Code, Usage};
use proto_ledger::limit::{Charge, CounterKey, Identity, Kind, Limit, Outcome, Settled};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    fs::{self, File, TryLockError},
    io::{self, Write as _},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

const FILE_NAME: &str = "counters.json";
/// The format of `counters.json`. Its version is in a file of its own, so that wraps of a release that knows no versions can
/// share the directory; without that file it is 1.
const VERSION: u32 = 1;
/// Most counters in a file; each call reads and writes all of them.
const COUNTERS_MAX: usize = 20_000;
/// A rolling counter with all its dates is as long as this many others.
const ROLLING_SIZE: usize = 16;
/// Longest file: a counter takes less than 256 bytes.
const FILE_BYTES_MAX: u64 = COUNTERS_MAX as u64 * 256;
/// A write within one page is whole or absent when its process is killed.
const PAGE_BYTES: usize = 4_096;
/// How long a call waits for the lock. Its holder may have been suspended.
const LOCK_WAIT: Duration = Duration::from_secs(5);
const LOCK_POLL: Duration = Duration::from_millis(1);

/// Counters whose windows have not ended, by their keys.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Counters(BTreeMap<u128, Counter>);

#[derive(Debug, Serialize, Deserialize)]
struct Counter {
    /// The identity of its limit.
    limit: u128,
    /// The end of its window, milliseconds since 1970.
    end_ms: u64,
    used: u64,
    refunded: u64,
    /// For a rolling limit, parts of `used` and `refunded` that stop counting before `end_ms`, each
    /// after its time. A release that drops them only makes them count for longer.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    dates: Vec<(u64, u64, u64)>,
}

impl Counter {
    /// When this many units will have stopped counting.
    fn room_ms(&self, units: u64) -> u64 {
        let mut gone = 0u64;
        let dated = self.dates.iter().find(|(_, used, _)| {
            gone = gone.saturating_add(*used);
            gone >= units
        });
        dated.map_or(self.end_ms, |(until_ms, ..)| *until_ms)
    }
}

/// What is used of a counter in its present window.
#[derive(Debug)]
pub struct StoredCount {
    pub key: CounterKey,
    pub limit: Identity,
    pub ends_in_ms: u64,
    pub used: u64,
}

impl StoredCount {
    /// The counters of a state directory. One that has none is left as it is.
    pub fn all_in(directory: &Path) -> io::Result<Vec<Self>> {
        if !directory.join(FILE_NAME).try_exists()? {
            return Ok(Vec::new());
        }
        let (_, mut counters) = CounterFile::open(directory)?;
        let unix_ms = clock::now().unix_ms;
        counters.expire(unix_ms);
        let counts = counters.0.into_iter().map(|(key, counter)| Self {
            key: CounterKey(key),
            limit: Identity(counter.limit),
            ends_in_ms: counter.room_ms(1) - unix_ms,
            used: counter.used,
        });
        Ok(counts.collect())
    }
}

/// What a call took of one limit.
#[derive(Debug)]
pub(super) struct Receipt {
    pub limit: Arc<Limit>,
    pub key: CounterKey,
    pub amount: u64,
    pub window: u64,
    /// When it stops counting, milliseconds since 1970.
    pub end_ms: u64,
}

impl Counters {
    /// Forgets the windows that have ended, and what has left a rolling one.
    pub(super) fn expire(&mut self, unix_ms: u64) {
        self.0.retain(|_, counter| unix_ms < counter.end_ms);
        for counter in self.0.values_mut() {
            for (_, used, refunded) in counter.dates.extract_if(.., |date| date.0 <= unix_ms) {
                counter.used = counter.used.saturating_sub(used);
                counter.refunded = counter.refunded.saturating_sub(refunded);
            }
        }
    }

    /// Takes a charge; `None`: there is nothing to count. After a refusal the counters must not be saved, because a call takes
    /// all its charges or none.
    pub(super) fn take(
        &mut self,
        charge: &Charge<'_>,
        unix_ms: u64,
    ) -> Result<Option<Receipt>, ReserveError> {
        let Charge {
            limit, key, amount, ..
        } = *charge;
        let (Kind::Rate(window), 1..) = (limit.kind, amount) else {
            return Ok(None);
        };
        match self.check_room(charge) {
            Err(_) if limit.counts_only => return Ok(None),
            checked => checked.map_err(ReserveError::of)?,
        }
        if !limit.counts_only
            && let Some(retry_after_ms) = self.known_refusal(limit, key, amount, unix_ms)
        {
            return Err(ReserveError {
                remaining: limit.max.saturating_sub(self.used(limit, key, unix_ms)),
                retry_after_ms,
                ..ReserveError::of(Code::Limit)
            });
        }
        let counter = self.0.entry(key.0).or_insert(Counter {
            limit: limit.identity.0,
            end_ms: window.counts_until_ms(unix_ms),
            used: 0,
            refunded: 0,
            dates: Vec::new(),
        });
        if limit.is_rolling() {
            counter.end_ms = counter.end_ms.max(window.counts_until_ms(unix_ms));
            match counter.dates.last_mut() {
                Some((until_ms, used, _)) if *until_ms == counter.end_ms => {
                    *used = used.saturating_add(amount)
                }
                _ => counter.dates.push((counter.end_ms, amount, 0)),
            }
        }
        counter.used = counter.used.saturating_add(amount);
        Ok(Some(Receipt {
            limit: limit.clone(),
            key,
            amount,
            window: window.id(counter.end_ms - 1 - window.span_ms().unwrap_or(0)),
            end_ms: counter.end_ms,
        }))
    }

    /// Replaces a limit's denial by that of a further limit that has no room either and ends later.
    pub(super) fn latest(
        &self,
        charges: &[Charge<'_>],
        mut refused: ReserveError,
        unix_ms: u64,
    ) -> ReserveError {
        for (index, charge) in charges.iter().enumerate().skip(refused.index + 1) {
            let hint = self.known_refusal(charge.limit, charge.key, charge.amount, unix_ms);
            let is_later =
                refused.retry_after_ms.is_some() && hint.flatten() > refused.retry_after_ms;
            if is_later && charge.amount > 0 && !charge.limit.counts_only {
                let used = self.used(charge.limit, charge.key, unix_ms);
                refused = ReserveError {
                    index,
                    remaining: charge.limit.max.saturating_sub(used),
                    retry_after_ms: hint.flatten(),
                    ..refused
                };
            }
        }
        refused
    }

    fn check_room(&self, charge: &Charge<'_>) -> Result<(), Code> {
        if self.0.contains_key(&charge.key.0) {
            return Ok(());
        }
        let keys = self
            .0
            .values()
            .filter(|counter| counter.limit == charge.limit.identity.0);
        if charge
            .keys_max
            .is_some_and(|max| keys.count() >= max as usize)
        {
            return Err(Code::Rule);
        }
        let rolling = self.0.values().filter(|counter| !counter.dates.is_empty());
        match self.0.len() + rolling.count() * ROLLING_SIZE < COUNTERS_MAX {
            true => Ok(()),
            false => Err(Code::Overloaded),
        }
    }

    /// Refunds a charge within its window. Calls that reached the server count towards `refund_max`.
    pub(super) fn refund(&mut self, receipt: &Receipt, outcome: Outcome) -> Settled {
        let counter = self.0.get_mut(&receipt.key.0);
        let Some(counter) = counter else {
            return Settled::Charged;
        };
        let date = (counter.dates.iter_mut()).find(|(until_ms, ..)| *until_ms == receipt.end_ms);
        if date.is_none() && counter.end_ms != receipt.end_ms {
            return Settled::Charged;
        }
        let counted = if outcome == Outcome::Unsent {
            0
        } else {
            receipt.amount
        };
        let refunded = counter.refunded.saturating_add(counted);
        if counted > 0 && refunded > receipt.limit.refund_max {
            return Settled::RefundBound;
        }
        counter.refunded = refunded;
        counter.used = counter.used.saturating_sub(receipt.amount);
        if let Some((_, used, refunded)) = date {
            *used = used.saturating_sub(receipt.amount);
            *refunded = refunded.saturating_add(counted);
        }
        Settled::Refunded
    }
}

impl Usage for Counters {
    fn used(&self, _: &Limit, key: CounterKey, _: u64) -> u64 {
        self.0.get(&key.0).map_or(0, |counter| counter.used)
    }

    fn known_refusal(
        &self,
        limit: &Limit,
        key: CounterKey,
        amount: u64,
        unix_ms: u64,
    ) -> Option<Option<u64>> {
        if amount > limit.max {
            return Some(None);
        }
        let counter = self.0.get(&key.0)?;
        let missing = counter.used.saturating_sub(limit.max - amount);
        (missing > 0).then(|| Some(counter.room_ms(missing).saturating_sub(unix_ms)))
    }
}

/// The file of a directory's counters, which no other process can use until this is dropped.
#[derive(Debug)]
pub(super) struct CounterFile {
    path: PathBuf,
    /// The length of the file as it was read.
    bytes: usize,
    _lock: File,
}

impl CounterFile {
    pub(super) fn open(directory: &Path) -> io::Result<(Self, Counters)> {
        let lock = cluster_platform::sys::directory_lock(directory).or_else(|_| {
            files::create_private_directory(directory)?;
            cluster_platform::sys::directory_lock(directory)
        })?;
        let began = clock::instant();
        loop {
            match lock.try_lock() {
                Ok(()) => break,
                Err(TryLockError::WouldBlock) if clock::since(began) < LOCK_WAIT => {
                    std::thread::sleep(LOCK_POLL)
                }
                Err(TryLockError::WouldBlock) => {
                    return Err(io::Error::other("another process keeps them locked"));
                }
                Err(TryLockError::Error(error)) => return Err(error),
            }
        }
        check_version(&directory.join("counters.version"))?;
        let path = directory.join(FILE_NAME);
        let (counters, bytes) = match file::regular(&path, FILE_BYTES_MAX) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => (Counters::default(), 0),
            read => {
                let text = read?;
                let counters = serde_json::from_slice(&text).map_err(|_| {
                    io::Error::other("counters.json is damaged; delete it to count from zero")
                })?;
                (counters, text.len())
            }
        };
        Ok((
            Self {
                path,
                bytes,
                _lock: lock,
            },
            counters,
        ))
    }

    pub(super) fn save(self, counters: &Counters) -> io::Result<()> {
        let mut text = serde_json::to_vec(counters)?;
        // Replacing a file makes ext4 write it to the disk at once, which takes ten times as long as the call.
        if (text.len()..=PAGE_BYTES).contains(&self.bytes)
            && let Ok(file) = File::options().write(true).open(&self.path)
        {
            text.resize(self.bytes, b' ');
            return files::overwrite_start(&file, &text);
        }
        let mut new = AtomicFile::create(&self.path)?;
        new.file.write_all(&text)?;
        new.commit_unsynced()
    }
}

/// Refuses counters of another format, and marks a directory that has no version yet.
fn check_version(path: &Path) -> io::Result<()> {
    let text = match file::regular(path, FILE_BYTES_MAX) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        read => String::from_utf8_lossy(&read?).into_owned(),
    };
    match text.trim().parse::<u32>() {
        Ok(VERSION) => Ok(()),
        Ok(newer) if newer > VERSION => Err(io::Error::other(format!(
            "a newer Tollgate wrote them, in format {newer}; upgrade this one, or give it another --state"
        ))),
        // A process that is killed while it writes the file leaves it empty.
        _ if text.is_empty() => fs::write(path, format!("{VERSION}\n")),
        _ => Err(io::Error::other("counters.version is damaged; delete it")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rolling_limit_admits_again_as_each_call_leaves_its_span() {
        let limit = Arc::new(Limit {
            kind: Kind::Rate(proto_ledger::limit::Window::Rolling(60_000)),
            ..super::super::tests::plain(1, 2)
        });
        let charge = super::super::tests::charge(&limit, 1);
        let mut counters = Counters::default();
        let hints = [59_500, 70_000, 71_000, 119_999, 120_000, 120_001].map(|unix_ms| {
            counters = serde_json::from_str(&serde_json::to_string(&counters).unwrap()).unwrap();
            counters.expire(unix_ms);
            counters
                .take(&charge, unix_ms)
                .err()
                .and_then(|refused| refused.retry_after_ms)
        });
        assert_eq!(
            hints,
            [None, None, Some(49_000), Some(1), None, Some(10_999)]
        );
    }

    #[test]
    fn counters_are_read_as_they_were_saved_when_the_file_grows_and_shrinks() {
        let directory = tempfile::tempdir().unwrap();
        for count in [1, 2, 2, 0, 1, 200, 3, 2] {
            let counter = |key| Counter {
                limit: key,
                end_ms: 1,
                used: count as u64,
                refunded: 0,
                dates: Vec::new(),
            };
            let saved = Counters((0..count).map(|key| (key, counter(key))).collect());
            let (file, _) = CounterFile::open(directory.path()).unwrap();
            file.save(&saved).unwrap();
            let (_, read) = CounterFile::open(directory.path()).unwrap();
            assert_eq!(format!("{read:?}"), format!("{saved:?}"));
        }
    }
}

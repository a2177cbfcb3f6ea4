//! What `on_unreachable: allow` has admitted on this node. It is kept in the data directory, since
//! a restart during an outage must not admit `max` again.
//!
//! The file has the format's version in its first line. Each further line has a counter's key, the
//! end of its window and its units, and replaces earlier lines of that counter.

use cluster_platform::atomic_file;
use daemon_base::{file, lock};
use proto_ledger::limit::{CounterKey, Settled};
use std::{
    collections::HashMap,
    fs::File,
    io::{self, Write as _},
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
};

const LOG: &str = "daemon::limiter";

const VERSION: &str = "1";
const COUNTERS_MAX: usize = 1_000_000;
/// The file is written anew when it has this many lines beyond twice its counters.
const SURPLUS_MAX: usize = 1_024;
const FILE_BYTES_MAX: u64 = 3 * COUNTERS_MAX as u64 * 80;

#[derive(Clone, Debug, Default)]
pub(super) struct Outages(Arc<Mutex<Counts>>);

#[derive(Debug, Default)]
struct Counts {
    /// The end of each counter's window, and its units.
    admitted: HashMap<CounterKey, (u64, u64)>,
    path: Option<PathBuf>,
    /// The open file, and how many lines may still be appended.
    open: Option<(File, usize)>,
}

/// Units of one call that were admitted without the ledger.
#[derive(Debug)]
pub(super) struct Outage {
    outages: Outages,
    key: CounterKey,
    end_ms: u64,
    pub window: u64,
    pub amount: u64,
}

impl Outages {
    /// Continues the counts of a data directory.
    pub(super) fn keep_in(&self, data_dir: &Path) -> io::Result<()> {
        let path = data_dir.join("outages.txt");
        let mut counts = lock(&self.0);
        match file::regular(&path, FILE_BYTES_MAX) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            read => {
                counts.admitted = parse(&String::from_utf8_lossy(&read?)).ok_or_else(|| {
                    io::Error::other(format!(
                        "{} is damaged, or of a newer Tollgate: delete it to forget what `on_unreachable: allow` has admitted",
                        path.display()
                    ))
                })?;
            }
        }
        counts.path = Some(path);
        Ok(())
    }

    /// Admits units, up to `max` in this window with this end. Units that cannot be stored are not.
    pub(super) fn take(
        &self,
        key: CounterKey,
        (window, end_ms): (u64, u64),
        (amount, max): (u64, u64),
        now_ms: u64,
    ) -> Option<Outage> {
        let mut counts = lock(&self.0);
        let known = counts.admitted.get(&key).copied();
        if known.is_none() && counts.admitted.len() >= COUNTERS_MAX {
            counts.admitted.retain(|_, (end_ms, _)| now_ms < *end_ms);
            (counts.admitted.len() < COUNTERS_MAX).then_some(())?;
        }
        // A clock that was set back does not begin a window anew.
        let (end_ms, used) = known
            .filter(|known| known.0 >= end_ms)
            .unwrap_or((end_ms, 0));
        let used = used.checked_add(amount).filter(|sum| *sum <= max)?;
        counts.set(key, (end_ms, used), now_ms)?;
        Some(Outage {
            outages: self.clone(),
            key,
            end_ms,
            window,
            amount,
        })
    }
}

impl Outage {
    /// Refunds the units within their window.
    pub(super) fn refund(self, now_ms: u64) -> Settled {
        let mut counts = lock(&self.outages.0);
        let known = counts.admitted.get(&self.key).copied();
        let known = known.filter(|(end_ms, _)| *end_ms == self.end_ms && now_ms < *end_ms);
        let lower = known.map(|(end_ms, used)| (end_ms, used.saturating_sub(self.amount)));
        let refunded = lower.and_then(|lower| counts.set(self.key, lower, now_ms));
        refunded.map_or(Settled::Charged, |()| Settled::Refunded)
    }
}

impl Counts {
    fn set(&mut self, key: CounterKey, count: (u64, u64), now_ms: u64) -> Option<()> {
        if let Err(error) = self.append(&line(key, count), now_ms) {
            tracing::warn!(target: LOG, %error, "`on_unreachable: allow` cannot store its count, and admits nothing");
            return None;
        }
        self.admitted.insert(key, count);
        Some(())
    }

    fn append(&mut self, new: &str, now_ms: u64) -> io::Result<()> {
        let Some(path) = &self.path else {
            return Ok(());
        };
        // After a failure the file is written anew, since it may end with a part of a line.
        let (mut file, room) = match self.open.take() {
            Some((file, room @ 1..)) => (file, room),
            _ => {
                self.admitted.retain(|_, (end_ms, _)| now_ms < *end_ms);
                let lines: String = (self.admitted.iter())
                    .map(|(key, own)| line(*key, *own))
                    .collect();
                atomic_file::write(path, format!("{VERSION}\n{lines}").as_bytes())?;
                let file = File::options().append(true).open(path)?;
                (file, self.admitted.len() + SURPLUS_MAX)
            }
        };
        file.write_all(new.as_bytes())?;
        self.open = Some((file, room - 1));
        Ok(())
    }
}

fn line(key: CounterKey, (end_ms, units): (u64, u64)) -> String {
    format!("{:032x} {end_ms} {units}\n", key.0)
}

/// A last line without its end was cut by a crash, before its call was admitted.
fn parse(text: &str) -> Option<HashMap<CounterKey, (u64, u64)>> {
    let mut lines = text.rsplit_once('\n')?.0.lines();
    lines.next().filter(|version| *version == VERSION)?;
    let count = |line: &str| {
        let mut words = line.split(' ');
        let key = CounterKey(u128::from_str_radix(words.next()?, 16).ok()?);
        Some((
            key,
            (words.next()?.parse().ok()?, words.next()?.parse().ok()?),
        ))
    };
    lines.map(count).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: CounterKey = CounterKey(7);

    #[test]
    fn the_count_outlasts_restarts_and_ends_with_its_window() {
        let folder = tempfile::tempdir().unwrap();
        let admitted = |end_ms, tries| {
            let outages = Outages::default();
            outages.keep_in(folder.path()).unwrap();
            let take = || outages.take(KEY, (0, end_ms), (1, 3_000), end_ms - 1);
            if let Some(unsent) = take() {
                assert_eq!(unsent.refund(end_ms - 1), Settled::Refunded);
            }
            (0..tries).filter_map(|_| take()).count()
        };
        assert_eq!(
            [2_500, 2_500, 1].map(|tries| admitted(60, tries)),
            [2_500, 500, 0]
        );
        assert_eq!(admitted(120, 1), 1);
    }

    #[test]
    fn the_first_format_is_read_without_a_line_that_was_cut() {
        let counts = parse(include_str!(
            "../../../../tests/stored/outages-1/outages.txt"
        ));
        assert_eq!(counts, Some([(KEY, (1_800_000_000_000, 4))].into()));
        assert_eq!(parse("2\n"), None);
    }
}

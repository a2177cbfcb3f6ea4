//! The totals in a backup: the parts as they are stored.

use super::{DailyTotals, Day, FOLDER, Header, Store, part::Part};
use std::{io, path::Path, sync::Arc};

/// A backup has the newest parts that fit into this many bytes.
const BYTES_MAX: usize = 1 << 30;

impl DailyTotals {
    /// The parts for a backup, each of which is read when it is needed. A part that is damaged or
    /// does not fit leaves a mark on its day, and earlier days than the first are incomplete
    /// anyway.
    pub fn backup(self: Arc<Self>) -> impl Iterator<Item = Vec<u8>> + Send {
        let newest_first = self.store.headers(Day(0)).into_iter().rev();
        newest_first.scan(0, move |taken, header| {
            if *taken > BYTES_MAX {
                return None;
            }
            let part = self.store.read(&header).unwrap_or_default();
            *taken += part.len();
            let is_whole = *taken <= BYTES_MAX && Header::decode(&part).is_some();
            Some(if is_whole {
                part
            } else {
                Part::lacking(header.day).encode()
            })
        })
    }
}

/// Prepares the data directory of a cluster that begins with an earlier state, and with these parts
/// of a backup. Calls may have been served from that state's day on, so those days are marked.
pub fn restore(data_dir: &Path, parts: &[Vec<u8>], made: Day, today: Day) -> io::Result<()> {
    let store = Store::open(data_dir.join(FOLDER))?;
    parts.iter().try_for_each(|part| store.put(part))?;
    store.mark_incomplete(made, today)
}

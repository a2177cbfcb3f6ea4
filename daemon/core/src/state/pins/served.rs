//! Which readers a node has lately served a changed definition.
//!
//! A server may have two versions at once, such as an old process beside a new one. So a list with
//! another form does not show that a change is gone, unless its reader was the last to have it.

use daemon_base::clock;
use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

/// For how long a reader counts as having the list that it got last.
pub(super) const SERVED_FOR: Duration = Duration::from_secs(3_600);
/// Most readers that are remembered for one change. The newest are kept.
const READERS_MAX: usize = 64;

/// What one result has to do with the changes of a server.
#[derive(Debug, Default)]
pub(super) struct ChangesInResult {
    /// The digests of its forms that are not accepted.
    pub served: Vec<String>,
    /// The changes in whose place it has another form: their digests, and when they were first
    /// seen.
    pub replaced: Vec<(String, u64)>,
}

/// By the digest of a change: the hashes of its readers, and when each got it.
#[derive(Debug, Default)]
pub(super) struct ServedChanges(HashMap<String, Vec<(u64, Instant)>>);

impl ServedChanges {
    /// Notes a result. Returns the digests of the changes that nobody is served any longer.
    pub(super) fn note(
        &mut self,
        reader: u64,
        changes: &ChangesInResult,
        now_ms: u64,
    ) -> Vec<String> {
        for digest in &changes.served {
            let readers = self.0.entry(digest.clone()).or_default();
            readers.retain(|(other, _)| *other != reader);
            readers.drain(..(readers.len() + 1).saturating_sub(READERS_MAX));
            readers.push((reader, clock::instant()));
        }
        let gone = changes.replaced.iter().filter(|(digest, seen_ms)| {
            let Some(readers) = self.0.get_mut(digest) else {
                // Another node may be serving it.
                return is_old(*seen_ms, now_ms);
            };
            readers.retain(|(other, at)| *other != reader && clock::since(*at) < SERVED_FOR);
            readers.is_empty()
        });
        let gone = Vec::from_iter(gone.map(|(digest, _)| digest.clone()));
        gone.iter().for_each(|digest| drop(self.0.remove(digest)));
        gone
    }

    pub(super) fn sweep(&mut self) {
        let is_recent = |(_, at): &(u64, Instant)| clock::since(*at) < SERVED_FOR;
        self.0.retain(|_, readers| readers.iter().any(is_recent));
    }
}

/// Whether those who were served a change when it was first seen no longer count as having it.
pub(super) fn is_old(seen_ms: u64, now_ms: u64) -> bool {
    Duration::from_millis(now_ms.saturating_sub(seen_ms)) >= SERVED_FOR
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_gone_once_its_last_reader_has_the_accepted_form() {
        let changed = ChangesInResult {
            served: vec!["d".into()],
            replaced: Vec::new(),
        };
        let accepted = ChangesInResult {
            served: Vec::new(),
            replaced: vec![("d".into(), 0)],
        };
        let mut served = ServedChanges::default();
        assert!(served.note(3, &accepted, 1_000).is_empty());
        assert_eq!(served.note(3, &accepted, 4_000_000), ["d"]);
        for reader in [1, 2] {
            served.note(reader, &changed, 0);
        }
        for reader in [3, 1] {
            assert!(served.note(reader, &accepted, 4_000_000).is_empty());
        }
        assert_eq!(served.note(2, &accepted, 1_000), ["d"]);
    }
}

//! Tells whether a process that is gone has followed tasks, which a cut can then miss.
//!
//! Each process that follows calls which it cannot store notes that in the ledger now and then.
//! The notes of all nodes are kept in a few values, so that those of a former node can be found.

use super::{Claims, Sessions};
use daemon_base::{clock, tasks::spawn};
use futures_util::future::join_all;
use proto_ledger::{
    id::{GrantId, NodeId, ServerName},
    location::{LOCATION_BYTES_MAX, LocationKey},
};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// A process renews its note at most this often.
const NOTE_PAUSE_MS: u64 = 600_000;
/// No call is followed for longer than this after the note was written.
const LIFE_MS: u64 = 24 * 3_600_000 + NOTE_PAUSE_MS;
const VALUES: u64 = 16;
const NOTE_BYTES: usize = 24;
/// The most notes of one value, beside the stamp that every claim has. The oldest make room.
const NOTES_MAX: usize = LOCATION_BYTES_MAX / NOTE_BYTES - 1;

#[derive(Debug)]
pub(super) struct FollowingProcess {
    id: u64,
    /// When it has last written its note, in milliseconds since 1970.
    noted_ms: AtomicU64,
}

impl Default for FollowingProcess {
    fn default() -> Self {
        Self {
            id: u64::from_le_bytes(clock::random()),
            noted_ms: AtomicU64::new(0),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
struct Note {
    node: u64,
    process: u64,
    unix_ms: u64,
}

/// The notes in a value whose calls may still run.
fn notes(value: &[u8], now_ms: u64) -> impl Iterator<Item = Note> {
    let words = value.as_chunks::<8>().0.as_chunks::<3>().0;
    let notes = words.iter().map(|words| {
        let [node, process, unix_ms] = words.map(u64::from_le_bytes);
        Note {
            node,
            process,
            unix_ms,
        }
    });
    notes.filter(move |note| now_ms < note.unix_ms.saturating_add(LIFE_MS))
}

fn with_note(value: &[u8], new: Note) -> Vec<u8> {
    let others = notes(value, new.unix_ms).filter(|note| note.process != new.process);
    let all = Vec::from_iter(others.chain([new]));
    let kept = &all[all.len().saturating_sub(NOTES_MAX)..];
    let words = (kept.iter()).flat_map(|note| [note.node, note.process, note.unix_ms]);
    words.flat_map(u64::to_le_bytes).collect()
}

impl Sessions {
    /// Notes in the background that this process follows a call that no other can resume.
    pub(crate) fn note_following(&self) {
        let note = Note {
            node: self.peers.own().0,
            process: self.following.id,
            unix_ms: clock::now().unix_ms,
        };
        let noted_ms = &self.following.noted_ms;
        if note.unix_ms.abs_diff(noted_ms.load(Relaxed)) < NOTE_PAUSE_MS {
            return;
        }
        noted_ms.store(note.unix_ms, Relaxed);
        spawn(self.write_note(note));
    }

    /// Notes that a call which this node has stored cannot be resumed.
    pub(crate) async fn note_forgotten(&self, node: NodeId) {
        let note = Note {
            node: node.0,
            process: node.0,
            unix_ms: clock::now().unix_ms,
        };
        self.write_note(note).await;
    }

    fn write_note(&self, note: Note) -> impl Future<Output = Option<()>> + use<> {
        let (claims, key) = self.value_of(note.node);
        async move {
            let renewed = |value: &[u8]| Some((with_note(value, note), ()));
            claims.change(key, LIFE_MS, renewed).await
        }
    }

    /// Whether an earlier process of this node has followed calls that may still run.
    pub async fn may_have_forgotten_calls(&self) -> bool {
        let own = self.peers.own().0;
        let is_earlier = |note: &Note| note.node == own && note.process != self.following.id;
        self.notes_beside(own).await.iter().any(is_earlier)
    }

    /// The nodes that have followed calls which may still run.
    pub async fn following_nodes(&self) -> Vec<NodeId> {
        let all = join_all((0..VALUES).map(|node| self.notes_beside(node))).await;
        all.iter().flatten().map(|note| NodeId(note.node)).collect()
    }

    /// The notes in the value that has those of this node.
    async fn notes_beside(&self, node: u64) -> Vec<Note> {
        let (claims, key) = self.value_of(node);
        let value = claims.read(key).await.unwrap_or_default();
        notes(&value, clock::now().unix_ms).collect()
    }

    fn value_of(&self, node: u64) -> (Claims, LocationKey) {
        let claims = self.claims(&GrantId::new(""), &ServerName::new(""));
        let key = claims.key("following", &(node % VALUES).to_le_bytes());
        (claims, key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_has_the_last_note_of_each_process_for_a_day_and_within_its_bound() {
        let note = |process, unix_ms| Note {
            node: 1,
            process,
            unix_ms,
        };
        let add = |value: Vec<u8>, new| with_note(&value, new);
        let value = [note(7, 1), note(8, 2), note(7, 3)]
            .into_iter()
            .fold(Vec::new(), add);
        assert!(notes(&value, 3).eq([note(8, 2), note(7, 3)]));
        assert!(notes(&value, LIFE_MS + 2).eq([note(7, 3)]));
        let full = (0..1_000).map(|process| note(process, 4)).fold(value, add);
        assert_eq!(full.len(), NOTES_MAX * NOTE_BYTES);
        assert_eq!(notes(&full, 4).last(), Some(note(999, 4)));
    }
}

//! The newest lines of a node whose sink cannot be read back. The writer's thread copies them when the sink has taken them.

use super::{batch::Batch, sink::Out};
use crate::lock;
use std::{
    collections::VecDeque,
    io,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

/// Together 4 MiB: about 8,000 records.
const BLOCKS: usize = 32;
const BLOCK_BYTES: usize = 128 << 10;

/// Blocks of whole lines, oldest first. A reader shares them, so it holds the lock only while it counts references.
#[derive(Debug, Default)]
pub struct Recent {
    blocks: Mutex<VecDeque<Arc<Vec<u8>>>>,
    /// When this process began, if the node has run before.
    restarted_ms: Option<u64>,
    has_overflowed: AtomicBool,
}

impl Recent {
    pub(super) fn new(restarted_ms: Option<u64>) -> Self {
        Self {
            restarted_ms,
            ..Self::default()
        }
    }

    /// The time up to which the node has written lines that are not here. `oldest_ms` is that of
    /// the oldest one that is.
    pub(super) fn forgotten_until_ms(&self, oldest_ms: Option<u64>) -> Option<u64> {
        (oldest_ms.filter(|_| self.has_overflowed.load(Relaxed))).or(self.restarted_ms)
    }

    pub(super) fn blocks(&self) -> Vec<Arc<Vec<u8>>> {
        lock(&self.blocks).iter().cloned().collect()
    }

    fn push(&self, mut lines: &[u8]) {
        let mut blocks = lock(&self.blocks);
        while !lines.is_empty() {
            let used = blocks.back().map_or(BLOCK_BYTES, |block| block.len());
            let room = &lines[..lines.len().min(BLOCK_BYTES.saturating_sub(used))];
            let end = match memchr::memrchr(b'\n', room) {
                None if used == 0 => memchr::memchr(b'\n', lines).or(Some(lines.len() - 1)),
                end => end,
            };
            if let (Some(end), Some(block)) = (end, blocks.back_mut()) {
                Arc::make_mut(block).extend_from_slice(&lines[..=end]);
                lines = &lines[end + 1..];
                continue;
            }
            let oldest = (blocks.len() >= BLOCKS).then(|| blocks.pop_front());
            self.has_overflowed.store(oldest.is_some(), Relaxed);
            let mut block = oldest
                .flatten()
                .and_then(Arc::into_inner)
                .unwrap_or_default();
            block.clear();
            block.reserve_exact(BLOCK_BYTES);
            blocks.push_back(Arc::new(block));
        }
    }
}

/// A sink, and a copy of what it has taken.
pub(super) struct Remembering {
    pub(super) out: Box<dyn Out>,
    pub(super) recent: Arc<Recent>,
}

impl Out for Remembering {
    fn write(&mut self, batch: &mut Batch, unix_ms: u64) -> io::Result<()> {
        let before = batch.written().len();
        let result = self.out.write(batch, unix_ms);
        self.recent.push(&batch.written()[before..]);
        result
    }

    fn tick(&mut self, unix_ms: u64) -> bool {
        self.out.tick(unix_ms)
    }

    fn reopen(&mut self) {
        self.out.reopen();
    }

    fn sync(&mut self) -> io::Result<()> {
        self.out.sync()
    }
}

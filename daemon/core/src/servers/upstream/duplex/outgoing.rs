//! A message on its way to a server.

use super::memory::SessionMemory;
use bytes::Bytes;
use daemon_base::lock;
use std::sync::{
    Arc, Mutex,
    atomic::{AtomicU8, Ordering},
};

/// One line, and how far it has come.
#[derive(Debug)]
pub struct Outgoing {
    /// Empty once it is begun or withdrawn: the rest lasts until the reply.
    line: Mutex<Bytes>,
    state: AtomicU8,
}

const QUEUED: u8 = 0;
const BEGUN: u8 = 1;
const WITHDRAWN: u8 = 2;

impl Outgoing {
    /// A checked message as one line, counted until it is written or withdrawn.
    ///
    /// Invariant: the scanner refuses control characters inside strings, so every CR and LF of a checked message is
    /// white space between tokens, and a space in its place changes no meaning.
    pub fn new(message: &[u8], memory: &SessionMemory) -> Arc<Self> {
        let mut line = Vec::with_capacity(message.len() + 1);
        line.extend(message.iter().map(|&byte| match byte {
            b'\n' | b'\r' => b' ',
            other => other,
        }));
        line.push(b'\n');
        Arc::new(Self {
            line: memory.counted(line.into()).into(),
            state: AtomicU8::new(QUEUED),
        })
    }

    fn step(&self, from: u8, to: u8) -> bool {
        self.state
            .compare_exchange(from, to, Ordering::AcqRel, Ordering::Acquire)
            .is_ok()
    }

    /// The line to write; `None`: it was withdrawn.
    pub fn begin(&self) -> Option<Bytes> {
        self.step(QUEUED, BEGUN).then(|| self.take())
    }

    fn take(&self) -> Bytes {
        std::mem::take(&mut lock(&self.line))
    }

    /// Nothing of it could be written.
    pub fn not_written(&self) {
        self.step(BEGUN, WITHDRAWN);
    }

    /// Takes the line back; true when the server certainly received nothing of it.
    pub fn withdraw(&self) -> bool {
        if self.step(QUEUED, WITHDRAWN) {
            self.take();
        }
        self.state.load(Ordering::Acquire) == WITHDRAWN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_withdrawn_only_before_it_was_begun() {
        let memory = SessionMemory::default();
        let message = Outgoing::new(b"{}", &memory);
        assert!(message.withdraw() && message.withdraw());
        assert!(message.begin().is_none());
        let message = Outgoing::new(b"{\r\n}", &memory);
        assert_eq!(message.begin().unwrap(), "{  }\n");
        assert!(!message.withdraw());
        message.not_written();
        assert!(message.withdraw());
    }
}

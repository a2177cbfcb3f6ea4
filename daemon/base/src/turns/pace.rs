//! Keeps the reader of a peer that never pauses from taking over its thread.

use tokio::task::yield_now;

/// A reader gives way after so many bytes.
const BYTES_PER_TURN: usize = 16 << 10;

/// The bytes that a reader has handled since it last gave way.
///
/// The runtime's own budget counts reads, and not what is in them. It lets thousands of full reads
/// pass before it looks at timers and sockets again, so a server that floods its output would delay
/// every timeout and every other call of the thread by seconds.
#[derive(Default)]
pub struct ReadPace(usize);

impl ReadPace {
    pub async fn count(&mut self, bytes: usize) {
        self.0 += bytes;
        if self.0 >= BYTES_PER_TURN {
            self.0 = 0;
            yield_now().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[test]
    fn a_reader_gives_way_once_for_each_turn_of_bytes() {
        let mut pace = ReadPace::default();
        let gives_way = |_| pace.count(BYTES_PER_TURN / 2).now_or_never().is_none();
        assert_eq!([(); 4].map(gives_way), [false, true, false, true]);
    }
}

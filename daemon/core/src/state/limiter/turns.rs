//! The order of the calls that wait for room in a limit with `wait`. Only the first of a counter's
//! calls is decided again, and a new one lines up behind them.

use dashmap::DashMap;
use proto::limit::CounterKey;
use std::sync::Arc;
use tokio::sync::{Mutex, OwnedMutexGuard};

/// Most calls that wait for one counter on one node.
const WAITING_MAX: usize = 1_024;

/// The mutex of each line is fair, and its holder is the line's first call.
type Lines = DashMap<CounterKey, (Arc<Mutex<()>>, usize), foldhash::fast::RandomState>;

#[derive(Debug, Default)]
pub(crate) struct Turns(Arc<Lines>);

/// A call's place in a line, which it leaves when this is dropped.
#[derive(Debug)]
pub struct Turn {
    lines: Arc<Lines>,
    pub(crate) key: CounterKey,
    _first: Option<OwnedMutexGuard<()>>,
}

impl Turns {
    pub(crate) fn has_line(&self, key: CounterKey) -> bool {
        self.0.contains_key(&key)
    }

    /// Waits until the call is the first of its line; `None`: the line is full.
    pub(crate) async fn take(&self, key: CounterKey) -> Option<Turn> {
        let first = {
            let (first, calls) = &mut *self.0.entry(key).or_default();
            *calls = Some(*calls + 1).filter(|calls| *calls <= WAITING_MAX)?;
            first.clone()
        };
        let mut turn = Turn {
            lines: self.0.clone(),
            key,
            _first: None,
        };
        turn._first = Some(first.lock_owned().await);
        Some(turn)
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.lines.remove_if_mut(&self.key, |_, (_, calls)| {
            *calls -= 1;
            *calls == 0
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    #[test]
    fn calls_get_their_turns_in_order_and_a_full_line_takes_no_more() {
        let (turns, key) = (Turns::default(), CounterKey(1));
        let first = turns.take(key).now_or_never().unwrap();
        let mut line: Vec<_> = (1..WAITING_MAX)
            .map(|_| Box::pin(turns.take(key)))
            .collect();
        assert!(line.iter_mut().all(|call| call.now_or_never().is_none()));
        assert!(turns.take(key).now_or_never().unwrap().is_none());
        drop((first, line.remove(0)));
        assert!((&mut line[1]).now_or_never().is_none());
        assert!((&mut line[0]).now_or_never().is_some());
        drop(line);
        assert!(!turns.has_line(key));
    }
}

//! The order of the calls that wait for room in a limit with `wait`. Only the first of a counter's
//! calls is decided again, and a new one lines up behind them.
//!
//! A call first lines up behind those of its own caller, and only the first of them stands in the
//! counter's line. So callers take turns, and one burst does not get the others denied.

use dashmap::DashMap;
use proto_ledger::limit::CounterKey;
use std::sync::Arc;
use tokio::sync::{Mutex, OwnedMutexGuard};

/// Most calls in one line.
const WAITING_MAX: usize = 1_024;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Line {
    key: CounterKey,
    /// `None`: the line of all callers.
    caller: Option<Box<str>>,
}

/// The mutex of each line is fair, and its holder is the line's first call.
type Lines = DashMap<Line, (Arc<Mutex<()>>, usize), foldhash::fast::RandomState>;

#[derive(Debug, Default)]
pub(crate) struct Turns(Arc<Lines>);

/// A call's turn at a counter, which it gives up when this is dropped.
#[derive(Debug)]
pub struct Turn {
    pub(crate) key: CounterKey,
    _places: [Place; 2],
}

/// A call's place in a line, which it leaves when this is dropped.
#[derive(Debug)]
struct Place {
    lines: Arc<Lines>,
    line: Line,
    _first: Option<OwnedMutexGuard<()>>,
}

impl Turns {
    /// Whether a new call of this caller would overtake one that waits.
    pub(crate) fn has_line(&self, key: CounterKey, caller: &str) -> bool {
        let mut callers = [None, Some(caller)].into_iter();
        let has = |caller: Option<&str>| {
            let caller = caller.map(Into::into);
            self.0.contains_key(&Line { key, caller })
        };
        callers.any(has)
    }

    /// Waits until it is the call's turn; `None`: too many calls wait.
    pub(crate) async fn take(&self, key: CounterKey, caller: &str) -> Option<Turn> {
        let caller = Some(caller.into());
        let own = self.reach_front(Line { key, caller }).await?;
        let shared = self.reach_front(Line { key, caller: None }).await?;
        Some(Turn {
            key,
            _places: [shared, own],
        })
    }

    async fn reach_front(&self, line: Line) -> Option<Place> {
        let first = {
            let (first, calls) = &mut *self.0.entry(line.clone()).or_default();
            *calls = Some(*calls + 1).filter(|calls| *calls <= WAITING_MAX)?;
            first.clone()
        };
        let mut place = Place {
            lines: self.0.clone(),
            line,
            _first: None,
        };
        place._first = Some(first.lock_owned().await);
        Some(place)
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.lines.remove_if_mut(&self.line, |_, (_, calls)| {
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
        let first = turns.take(key, "a").now_or_never().unwrap();
        let mut line: Vec<_> = (1..WAITING_MAX)
            .map(|_| Box::pin(turns.take(key, "a")))
            .collect();
        assert!(line.iter_mut().all(|call| call.now_or_never().is_none()));
        assert!(turns.take(key, "a").now_or_never().unwrap().is_none());
        drop((first, line.remove(0)));
        assert!((&mut line[1]).now_or_never().is_none());
        assert!((&mut line[0]).now_or_never().is_some());
        drop(line);
        assert!(!turns.has_line(key, "a"));
    }

    #[test]
    fn a_quiet_caller_comes_before_the_rest_of_a_burst() {
        let turns = Turns::default();
        let call = |caller| Box::pin(turns.take(CounterKey(1), caller));
        let first = call("burst").now_or_never().unwrap();
        let [mut second, mut quiet] = ["burst", "quiet"].map(call);
        assert!((&mut second).now_or_never().is_none());
        assert!((&mut quiet).now_or_never().is_none());
        drop(first);
        assert!((&mut second).now_or_never().is_none());
        assert!((&mut quiet).now_or_never().is_some());
        assert!((&mut second).now_or_never().is_some());
    }
}

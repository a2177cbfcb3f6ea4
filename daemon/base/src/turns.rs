//! Shares a thread between grants, so that one which sends all it can does not starve the others.
//!
//! The scheduler runs every task that is ready before it asks the kernel for more. A grant with a thousand connections, or with
//! megabytes to read, would make each such round long. So its work takes a [`Turn`] first. In each round a task of the thread
//! lets [`ROUND_UNITS`] of every grant's waiting work go on. Nothing sleeps: on an idle thread the rounds follow at once.
//!
//! A grant's work goes on in the order of its [`Place`]s. A body keeps one place for all its pieces, so that a grant's large
//! bodies are completed one after the other. If they alternated, they would all reach their server at the same moment.

pub mod aside;
mod pace;

pub use aside::{ASIDE_BYTES, aside};
pub use pace::ReadPace;

use crate::tasks::spawn;
use proto_ledger::id::GrantId;
use std::{
    cell::{Cell, RefCell},
    collections::{HashMap, VecDeque},
};
use tokio::sync::oneshot;

/// A unit is about the work of one small call, or of so many bytes.
const UNIT_BYTES: usize = 4 << 10;
const ROUND_UNITS: usize = 16;
/// A grant with no more calls in flight than this begins them without a turn.
pub const CALLS_UNQUEUED: usize = 64;

/// Ready when its work may go on. It holds nothing, so one that is dropped or never polled delays nobody.
pub type Turn = oneshot::Receiver<()>;
/// Places, units and the senders of turns, ordered by place.
type Queue = VecDeque<(Place, usize, oneshot::Sender<()>)>;

/// A position in the queues of this thread. Work that has stood in line for longer has a lower one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place(u64);

impl Place {
    /// The place behind all others.
    pub fn last() -> Self {
        PLACES.set(PLACES.get() + 1);
        Self(PLACES.get())
    }
}

thread_local! {
    /// It is not empty exactly while the task that hands out turns runs.
    static WAITING: RefCell<HashMap<GrantId, Queue>> = RefCell::default();
    static PLACES: Cell<u64> = const { Cell::new(0) };
}

/// Whether work on so many bytes needs a turn.
#[inline]
pub fn is_much(bytes: usize) -> bool {
    bytes > UNIT_BYTES
}

#[cold]
pub fn take(grant: &GrantId, bytes: usize) -> Turn {
    take_at(Place::last(), grant, bytes)
}

/// A turn for the next piece of work that has a bounded size, and so cannot keep its place for ever.
#[cold]
pub fn take_at(place: Place, grant: &GrantId, bytes: usize) -> Turn {
    let (sender, turn) = oneshot::channel();
    let is_first = WAITING.with_borrow_mut(|waiting| {
        let is_first = waiting.is_empty();
        let queue = waiting.entry(grant.clone()).or_default();
        let index = queue.partition_point(|(other, ..)| *other < place);
        queue.insert(index, (place, 1 + bytes / UNIT_BYTES, sender));
        is_first
    });
    if is_first {
        // Each runtime has one thread, so the task sees the same queues.
        spawn(hand_out());
    }
    turn
}

async fn hand_out() {
    while WAITING.with_borrow(|waiting| !waiting.is_empty()) {
        tokio::task::yield_now().await;
        WAITING.with_borrow_mut(|waiting| waiting.retain(|_, queue| release(queue)));
    }
}

/// Lets one round of a grant's work go on, and returns whether more waits.
fn release(queue: &mut Queue) -> bool {
    let mut released = 0;
    while released < ROUND_UNITS
        && let Some((_, units, sender)) = queue.pop_front()
    {
        released += sender.send(()).map_or(0, |()| units);
    }
    !queue.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_grant_waits_for_one_round_of_another_however_much_that_has_queued() {
        let mut small: Vec<_> = (0..1_000)
            .map(|_| take(&GrantId::new("small"), 0))
            .collect();
        let mut large: Vec<_> = (0..10)
            .map(|_| take(&GrantId::new("large"), 64 << 10))
            .collect();
        take(&GrantId::new("quiet"), 0).await.unwrap();
        let released = |turns: &mut [Turn]| {
            turns
                .iter_mut()
                .filter_map(|turn| turn.try_recv().ok())
                .count()
        };
        assert_eq!(
            [released(&mut small), released(&mut large)],
            [ROUND_UNITS, 1]
        );
        small.pop().unwrap().await.unwrap();
        assert!(WAITING.with_borrow(HashMap::is_empty));
    }
}

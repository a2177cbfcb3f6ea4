//! The pacer of an open loop: requests become due at their times, whatever comes back.
//!
//! tokio's timers have steps of a millisecond, in which a rate of 10,000 a second would become bursts of ten: a timerfd
//! wakes within tens of microseconds where the system runs the thread at once. A virtual processor that went idle can take
//! milliseconds to come back; busy polling never lets it.

use super::{
    schedule::Schedule,
    stats::nanos,
    worker::{DueRequest, RoundState},
};
pub use crate::sys::Timer;
use loadtest_server::Rng;
use std::{io, rc::Rc, time::Instant};

/// Requests that may become due in one go before workers get their turn.
const BATCH_MAX: u32 = 32;

/// Makes requests due at `rate` a second until the round ends.
///
/// # Errors
/// There is no timer to be had.
pub async fn run(context: &Rc<RoundState>, rate: f64, rng: &mut Rng) -> io::Result<()> {
    let timer = Timer::new()?;
    let queue_max = context.plan.share(context.plan.queue_max, context.thread);
    let mut schedule = Schedule::new(&context.plan, context.thread, rate, rng);
    let mut batch = 0;
    while let Some((at, grant)) = schedule.next(rng) {
        let due = context.round.start + at;
        if due >= context.round.end || context.stop.get() {
            return Ok(());
        }
        let now = Instant::now();
        if due > now {
            batch = 0;
            match context.plan.busy_poll {
                // A yield lets all other tasks run and looks for input without waiting for any.
                true => {
                    while Instant::now() < due && !context.stop.get() {
                        tokio::task::yield_now().await;
                    }
                }
                false => timer.sleep(due - now).await?,
            }
        } else {
            batch += 1;
            if batch % BATCH_MAX == 0 {
                tokio::task::yield_now().await;
            }
        }
        if context.stop.get() {
            return Ok(());
        }
        if due >= context.round.measure {
            if !context.take_budget() {
                return Ok(());
            }
            let mut stats = context.stats.borrow_mut();
            stats.round.due += 1;
            stats.last_due = due;
            stats.lag.saturating_record(nanos(due.elapsed()));
        }
        context.push(DueRequest { due, grant }, queue_max);
    }
    Ok(())
}

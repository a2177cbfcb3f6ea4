//! A timer that serves many deadlines in turn. Requests rarely reach theirs, so it is set again only when it fires too early
//! or is needed sooner, and not for every request.

use std::{
    future::Future,
    pin::Pin,
    task::{Context, Poll, ready},
};
use tokio::{
    task::coop::unconstrained,
    time::{Instant, Sleep, sleep_until},
};

#[derive(Debug, Default)]
pub struct DeadlineTimer(Option<Pin<Box<Sleep>>>);

impl DeadlineTimer {
    /// Ready once `deadline` has passed; until then the task is woken by then, perhaps before as well.
    pub fn poll(&mut self, cx: &mut Context<'_>, deadline: Instant) -> Poll<()> {
        let sleep = self
            .0
            .get_or_insert_with(|| Box::pin(sleep_until(deadline)));
        loop {
            if sleep.deadline() > deadline {
                sleep.as_mut().reset(deadline);
            }
            // A peer that never pauses uses up the task's budget each time, and would hide the deadline by that.
            ready!(Pin::new(&mut unconstrained(sleep.as_mut())).poll(cx));
            if sleep.deadline() >= deadline {
                return Poll::Ready(());
            }
            sleep.as_mut().reset(deadline);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock;
    use std::{future::poll_fn, time::Duration};

    #[tokio::test]
    async fn a_task_that_always_uses_up_its_budget_sees_its_deadline() {
        let (mut timer, began) = (DeadlineTimer::default(), clock::tokio_instant());
        poll_fn(|cx| {
            assert!(clock::since(began) < Duration::from_secs(30));
            while std::pin::pin!(tokio::task::coop::consume_budget())
                .poll(cx)
                .is_ready()
            {}
            timer.poll(cx, began + Duration::from_millis(5))
        })
        .await;
    }

    #[tokio::test(start_paused = true)]
    async fn an_alarm_that_was_set_for_a_later_or_an_earlier_deadline_goes_off_at_the_one_asked_for()
     {
        let ms = Duration::from_millis;
        let mut alarm = DeadlineTimer::default();
        let begun = clock::tokio_instant();
        for (first_ms, then_ms) in [(3_600_000, 20), (5, 40)] {
            let mut once = Some(clock::tokio_instant() + ms(first_ms));
            let then = clock::tokio_instant() + ms(then_ms);
            poll_fn(|cx| {
                // As a request does that ends before its deadline.
                if let Some(first) = once.take() {
                    let _ = alarm.poll(cx, first);
                }
                alarm.poll(cx, then)
            })
            .await;
            let late = clock::tokio_instant().saturating_duration_since(then);
            assert!(
                clock::tokio_instant() >= then && late < ms(2_000),
                "{late:?}"
            );
        }
        assert!(clock::since(begun) < Duration::from_secs(60));
    }
}

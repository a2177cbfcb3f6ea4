//! Calls that wait for room in a limit with `wait` (docs/src/limits.md). Such a call holds no quota,
//! and is routed and judged anew whenever it wakes.

use crate::{
    gateway::{
        decide,
        request::{
            context::{Awaited, Facts, RequestContext, Room},
            error::LocalReply,
            record::Recorder,
            scan,
            state::SharedState,
            stopped,
        },
        route,
    },
    state::limiter::Turn,
};
use bytes::Bytes;
use daemon_base::{
    clock,
    drain::{Drain, Phase},
};
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// How often the first call of a line looks whether a call in flight has ended.
const FLIGHT_PAUSE: Duration = Duration::from_millis(5);
/// The least pause before a call is decided again. Its hint may be early, and the calls of a hook
/// are in flight in other processes.
const AGAIN_PAUSE: Duration = Duration::from_millis(20);
/// The longest pause. A reset, a refund or a higher `max` can make room before the hinted time.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// What a call keeps from one wait to the next.
#[derive(Default)]
pub(super) struct Waiter {
    since: Option<Instant>,
    turn: Option<Turn>,
}

impl Waiter {
    /// Returns when the call is to be decided again, or with its reply.
    pub(super) async fn wait(
        &mut self,
        shared: &SharedState,
        context: &mut RequestContext,
        room: Room,
        body: &Bytes,
        recorder: &mut Recorder,
    ) -> Result<(), LocalReply> {
        let since = *self.since.get_or_insert_with(clock::tokio_instant);
        if let Some(report) = recorder.report() {
            // The client's later messages must not wait behind this one.
            let _ = report.held.set(());
        }
        let message = scan::read_one(shared, context, body)?;
        let protocol = route::protocol(shared, context, &message)?;
        let (id, request) = (message.request_id(), recorder.request());
        let mut views = shared.views.subscribe();
        let cut_short = async {
            loop {
                decide::check_access(shared, &context.caller).map_err(|row| row.reply(id))?;
                if let Some(view) = shared.views.load() {
                    stopped::check(
                        shared,
                        &view,
                        &context.caller,
                        (&message, protocol.era),
                        request,
                    )?;
                }
                if views.changed().await.is_err() {
                    return Ok::<_, LocalReply>(false);
                }
            }
        };
        let _delay = shared.metrics.delayed.enter(recorder.record());
        let mut phases = shared.drain.subscribe();
        let session = protocol.session.as_ref().map(|session| session.key);
        let mut is_cancelled = false;
        let may_go_on = tokio::select! { biased;
            cut = cut_short => cut,
            () = shared.waiting.cancellation(session, id.unwrap_or_default()) => {
                is_cancelled = true;
                Ok(false)
            }
            () = Drain::reached(&mut phases, Phase::Draining) => Ok(false),
            has_place = self.until_awaited(shared, &room) => Ok(has_place),
            () = sleep_until(since + room.longest + AGAIN_PAUSE) => Ok(false),
        };
        let waited = clock::since(since);
        recorder.notes().waited_us = u64::try_from(waited.as_micros()).ok();
        // Marks and pins may have changed during the wait. Deciders are asked again once there is room.
        let earlier = context.facts.take().unwrap_or_default();
        let facts = Facts {
            answers: earlier.answers,
            scanned: earlier.scanned,
            are_answers_old: true,
            waited: Some(waited),
            ..Facts::default()
        };
        context.facts = Some(facts.into());
        let mut denial = room.denial;
        if is_cancelled {
            // It is the client that has ended this call, and not the limit.
            denial.label = "unsent";
            denial.rule = None;
        }
        may_go_on?.then_some(()).ok_or(denial)
    }

    /// Returns `false` if too many calls wait.
    async fn until_awaited(&mut self, shared: &SharedState, room: &Room) -> bool {
        let limiter = &shared.limiter;
        if self.turn.as_ref().is_none_or(|turn| turn.key != room.key) {
            // A call is in one line at a time, so that no two wait for each other.
            self.turn = None;
            self.turn = limiter.turns.take(room.key, &room.caller).await;
            return self.turn.is_some();
        }
        match room.awaited {
            Awaited::Fewer(max) if limiter.in_flight(room.key) >= max => {
                let since = clock::tokio_instant();
                while limiter.in_flight(room.key) >= max && clock::since(since) < PAUSE_MAX {
                    sleep(FLIGHT_PAUSE).await;
                }
            }
            Awaited::Time(pause) => sleep(pause.clamp(AGAIN_PAUSE, PAUSE_MAX)).await,
            Awaited::Turn | Awaited::Fewer(_) => sleep(AGAIN_PAUSE).await,
        }
        true
    }

    /// The call has been decided.
    pub(super) fn end(self, shared: &SharedState, context: &mut RequestContext) {
        if let Some(since) = self.since {
            shared.metrics.ledger().delayed(clock::since(since));
            context
                .facts
                .iter_mut()
                .for_each(|facts| facts.waited = None);
        }
    }
}

//! A stream's waits for memory, and the deadline that they move.

use super::end::{DRAINED, End};
use crate::gateway::{
    exchange::{AfterClient, Exchange},
    request::{error, state::EventSender},
};
use daemon_base::{budget::HeldBytes, clock, drain::Drain, heap::rarely};
use std::future::poll_fn;

/// Counts bytes in the budget, and waits while others hold too much.
pub(super) async fn hold(
    exchange: &mut Exchange,
    out: &EventSender,
    held: &mut HeldBytes,
    bytes: usize,
) -> Result<(), End> {
    if (held.try_grow(bytes, &exchange.decision.shared().bounds())).is_ok() {
        return Ok(());
    }
    rarely(|| wait_for_memory(exchange, out, held, bytes)).await
}

async fn wait_for_memory(
    exchange: &mut Exchange,
    out: &EventSender,
    held: &mut HeldBytes,
    bytes: usize,
) -> Result<(), End> {
    let shared = exchange.decision.shared();
    let bounds = shared.bounds();
    let mut phases = shared.drain.subscribe();
    let ends_with_client = exchange.after_client() != AfterClient::GoesOn;
    let began = clock::instant();
    let waited = tokio::select! {
        waited = held.wait_for(bytes, &bounds, exchange.decision.latest) => waited,
        () = Drain::reached(&mut phases, exchange.last_phase()) => return Err(End::Closed(DRAINED)),
        () = out.closed(), if ends_with_client => return Err(End::Left),
        cause = poll_fn(|cx| exchange.poll_cut(cx)) => return Err(End::Cut(cause)),
    };
    exchange.excuse_wait(began);
    waited.map_err(|exceeded| {
        let bound = exceeded.bound().key();
        let detail = format!("no memory for an event: budget exceeded ({bound})");
        End::Broken(error::BUFFERS.label, detail)
    })
}

/// Whether the deadline has passed for good. Progress may have moved it, and so may a question to the user.
pub(super) async fn is_late(exchange: &mut Exchange, is_assembled: bool) -> bool {
    let decision = &exchange.decision;
    let deadline = &mut exchange.progress.deadline;
    if clock::instant() < *deadline {
        return false;
    }
    // Another task reads an assembled reply, and may have been the one that waited for memory.
    if is_assembled && let Some(waited_at) = decision.caller.bytes.waited_at() {
        *deadline = (waited_at + decision.timeout)
            .min(decision.latest)
            .max(*deadline);
        if clock::instant() < *deadline {
            return false;
        }
    }
    let extended = Box::pin(decision.extended_deadline()).await;
    *deadline = extended.unwrap_or(*deadline);
    extended.is_none()
}

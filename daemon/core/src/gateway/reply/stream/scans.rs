//! The way of a stream's events past outside scanners.

use super::{
    Relay,
    end::{DRAINED, End, UNSCANNED},
    follow_view,
};
use crate::gateway::{reply::scanned::PendingScan, request::life::CallState};
use bytes::Bytes;
use daemon_base::drain::Drain;
use proto::scan::sse::EventSplitter;
use std::{future::poll_fn, task::Poll};

impl Relay {
    pub(super) fn has_scans(&self) -> bool {
        let rules = self.exchange.progress.rules.as_ref();
        rules.is_some_and(|rules| rules.scans.is_some())
    }

    /// Sends each event as soon as it has its verdict. A client gives up if it has to wait for the
    /// scans of a whole backlog, and then asks for the same backlog again.
    pub(super) async fn deliver_scanned(
        &mut self,
        piece: Bytes,
        has_occurrence: bool,
        earlier: CallState,
    ) -> Result<(), End> {
        let mut events = Vec::new();
        // No event is longer than the piece, so this cannot fail.
        let _ = EventSplitter::new(piece.len()).push(&piece, |event| events.push(event));
        // Each event has its bytes twice, as they were written and as data.
        let mut held = self.exchange.decision.caller.bytes.hold();
        held.count(2 * piece.len());
        drop(piece);
        for event in events {
            if self.exchange.decision.kind.is_endless() && self.out.is_closed() {
                break;
            }
            // A new policy may have come during the last scan.
            if !self.has_scans() {
                self.deliver(event.raw.into(), has_occurrence).await?;
                continue;
            }
            let scan = PendingScan::of_event(event, &self.exchange);
            let scan = scan.ok_or(End::Closed(UNSCANNED))?;
            let (passed, is_interrupted) = self.await_scan(scan, earlier).await?;
            if is_interrupted {
                return Err(End::Closed(UNSCANNED));
            }
            self.deliver(passed, has_occurrence).await?;
        }
        Ok(())
    }

    /// Waits for the scanners. Meanwhile the call is in the `earlier` state, since its client has
    /// not got the answer.
    async fn await_scan(
        &mut self,
        mut scan: PendingScan,
        earlier: CallState,
    ) -> Result<(Bytes, bool), End> {
        let exchange = &mut self.exchange;
        let state = std::mem::replace(&mut exchange.progress.state, earlier);
        let mut phases = exchange.decision.shared().drain.subscribe();
        let last_phase = exchange.last_phase();
        let scanned = poll_fn(|cx| match exchange.poll_cut(cx) {
            Poll::Ready(cause) => Poll::Ready(Err(End::Cut(cause))),
            Poll::Pending => scan.poll(cx, exchange).map(Ok),
        });
        let passed = tokio::select! {
            passed = scanned => passed?,
            () = Drain::reached(&mut phases, last_phase) => return Err(End::Closed(DRAINED)),
        };
        if let Some(event) = follow_view(&mut self.exchange)? {
            self.send(event).await?;
        }
        self.exchange.progress.state = state;
        Ok(passed)
    }
}

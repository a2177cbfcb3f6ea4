//! The ways in which an exchange ends, and what each means for its record, its charges and its server.

use super::{AfterClient, Exchange};
use crate::{
    base::{
        budget::UNCOUNTED_BYTES,
        clock,
        drain::{Drain, Phase},
        tasks::spawn_local,
    },
    gateway::request::{
        cut::CutCause,
        error::{self, LocalReply},
        stopped,
    },
    servers::{
        sessions::RequestInFlight,
        upstream::duplex::{CANCEL_GRACE, message::cancel},
    },
};
use bytes::Bytes;
use proto::{limit::Outcome, policy::Code, tagged_id::tagged};
use std::time::Instant;
use tokio::time::timeout;

impl Exchange {
    /// Ends with the gateway's own reply.
    pub fn reject(mut self, reply: LocalReply) -> LocalReply {
        let upstream = self.recorder.upstream_status();
        self.recorder.answered(&reply);
        if reply.label == Code::Stopped.as_str() || self.terms.cut.cause().is_some() {
            self.recorder.cut();
        }
        self.recorder.status(reply.status.as_u16(), upstream);
        reply
    }
    /// Ends with a whole reply.
    pub fn finish(mut self, bytes: Bytes) -> Bytes {
        self.recorder.sent(bytes.len());
        self.end_whole();
        bytes
    }
    /// The reply is over, whether its client still waits or not.
    pub fn end_whole(mut self) {
        match self.terms.left.get() {
            true => self.recorder.client_left(),
            false => self.recorder.complete(),
        }
        self.end();
    }
    /// The server is done. The record of a long reply waits until the client has read it.
    #[inline]
    pub fn end(mut self) {
        if self.recorder.record().bytes_out <= UNCOUNTED_BYTES as u64 {
            return;
        }
        self.recorder.settle(Outcome::Acted);
        self.terms.permits.clear();
        let calls_max = self.terms.shared.bounds().calls_grant;
        if let Some(permit) = self.terms.caller.calls.grant.try_take(calls_max) {
            self.recorder.await_receipt(permit);
        }
    }
    /// The client has left and the connection to the server is closed.
    #[cold]
    pub fn end_abandoned(mut self) {
        self.recorder.client_left();
        if !self.terms.sent {
            self.recorder.settle(Outcome::Unsent);
        } else if self.terms.after_client() == AfterClient::Cancelled {
            self.keep_permits();
        }
    }
    /// A drain, or the end of its session or grant, ends a stream before its answer.
    #[cold]
    pub fn end_early(&mut self) {
        self.recorder.cut();
        let terms = &mut *self.terms;
        match terms.cut.check(&terms.shared, &terms.caller) {
            Some(_) => self.give_up("stopped", true),
            None => self.keep_permits(),
        }
    }
    /// A stop or a revocation ends the call, and its server is told. Returns the reply for a client that has none yet.
    #[cold]
    pub fn cut(&mut self) -> LocalReply {
        let terms = &*self.terms;
        let (id, request) = (terms.id.as_deref(), self.recorder.request());
        let cause = terms.cut.cause().unwrap_or(CutCause::Stop);
        let reply = match cause {
            CutCause::Stop => stopped::cut_reply(id, terms.calls_tool, terms.era, request),
            CutCause::Revocation => error::SESSION_ENDED.reply(id),
        };
        if let (Some(id), Some(session)) = (id, &terms.session) {
            terms.shared.waiting.cancel(session.key, id);
        }
        self.recorder.cut_by(cause);
        match self.terms.sent {
            true => self.give_up("stopped", true),
            false => self.recorder.settle(Outcome::Unsent),
        }
        reply
    }

    /// The call has missed its deadline. A process is told by its own channel, unless the gateway alone keeps the deadline.
    #[cold]
    pub fn time_out(&mut self) {
        self.give_up("timeout", self.terms.may_be_asked);
    }

    /// In a session a closed connection cancels nothing, so the server is told.
    fn give_up(&mut self, reason: &'static str, tells_process: bool) {
        let terms = &*self.terms;
        if let (Some(client), Some(id)) = (terms.client.clone(), &terms.id)
            && terms.shared.drain.phase() < Phase::Ended
        {
            let context = terms.context();
            if let Some(request) = terms
                .in_session
                .as_ref()
                .filter(|_| !client.connection.is_held())
            {
                let id = request
                    .tag
                    .map_or_else(|| id.to_vec(), |tag| tagged(id, tag));
                client.cancel(&id, &context);
            } else if tells_process && client.connection.is_held() {
                let notice = cancel(id, reason);
                spawn_local(async move {
                    let _ = timeout(CANCEL_GRACE, client.tell(&notice, &context)).await;
                });
            }
        }
        self.keep_permits();
    }

    /// The gateway has ended a call that has no reply, at its deadline or with its session for example. The server may go on
    /// all the same, so the permits stay taken for a while.
    pub fn keep_permits(&mut self) {
        let permits = (
            std::mem::take(&mut self.terms.permits),
            self.recorder.take_permits(),
            self.terms.in_session.take(),
        );
        self.keep(permits, clock::instant() + CANCEL_GRACE);
    }
    /// The stream is over but the call is not: its client may fetch the reply from any node, or never. Limits on calls in flight
    /// count it for as long as it may last.
    pub fn detach(&mut self) {
        self.recorder.is_resumable = true;
        self.follow_polled_call();
        let permits = self
            .recorder
            .take_permits()
            .filter(|taken| !taken.is_empty());
        let request = self
            .terms
            .in_session
            .take()
            .and_then(RequestInFlight::detached);
        if permits.is_some() || request.is_some() {
            self.keep((permits, request), self.terms.deadline);
        }
    }
    fn keep(&self, permits: impl Sized + 'static, until: Instant) {
        let shared = self.terms.shared.clone();
        if shared.drain.phase() >= Phase::Stopping {
            return;
        }
        spawn_local(async move {
            let mut phases = shared.drain.subscribe();
            tokio::select! {
                () = tokio::time::sleep_until(until.into()) => {}
                () = Drain::reached(&mut phases, Phase::Stopping) => {}
            }
            drop(permits);
        });
    }
}

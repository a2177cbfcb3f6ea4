//! Carries out what `request::life` demands when something ends a state of a call.

use super::{AfterClient, Exchange};
use crate::{
    gateway::request::{
        error::{self, LocalReply},
        life::{CutCause, Duty, Ending},
        stopped,
    },
    servers::upstream::duplex::{CANCEL_GRACE, message::cancel},
};
use bytes::Bytes;
use daemon_base::{
    clock,
    drain::{Drain, Phase},
    tasks::spawn_local,
};
use proto::{policy::Code, tagged_id::tagged};
use proto_ledger::limit::Outcome;
use std::{mem::take, time::Instant};
use tokio::time::timeout;

impl Exchange {
    /// Moves the call on, notes the ending in its record, and does what the server and the limits
    /// are owed. It does nothing once the call is over.
    #[inline]
    pub fn end(&mut self, ending: Ending) {
        if self.progress.state.is_over() {
            return;
        }
        let (state, duty) = self.progress.state.after(ending);
        self.progress.state = state;
        self.recorder.ended(self.cause_of(ending));
        if matches!(ending, Ending::Cut(_)) {
            self.name_earlier_tool();
        }
        if duty != Duty::None {
            self.carry_out(duty, ending);
        }
    }

    /// The server's reply has come to its end, whether its client still waits or not.
    #[inline]
    pub fn finish(mut self) {
        self.end(Ending::Replied);
        self.await_delivery();
    }

    /// Ends with the gateway's own reply.
    pub fn reject(mut self, reply: LocalReply) -> LocalReply {
        let upstream = self.recorder.upstream_status();
        self.recorder.answered(&reply);
        if reply.label == Code::Stopped.as_str() || self.progress.cut.cause().is_some() {
            self.recorder.cut();
        }
        self.recorder.status(reply.status.as_u16(), upstream);
        reply
    }

    /// Whether the client has cancelled the request, and no response has come. The server may then
    /// close the request, which is no failure.
    pub fn is_cancelled(&self) -> bool {
        !self.progress.state.is_answered() && self.decision.cancelled_ns().is_some()
    }

    /// The ending of a call whose client has left, once the connection to its server is closed.
    pub fn leaving(&self) -> Ending {
        match self.after_client() {
            AfterClient::Cancelled => Ending::Abandoned,
            AfterClient::GoesOn | AfterClient::Over => Ending::ClientLeft,
        }
    }

    /// What a client that has no response yet gets in its place after a cut.
    #[cold]
    pub fn cut_reply(&self, cause: CutCause) -> LocalReply {
        let decision = &*self.decision;
        let id = decision.id.as_deref();
        let request = self.recorder.request();
        match cause {
            CutCause::Stop => stopped::cut_reply(id, decision.calls_tool, decision.era, request),
            CutCause::Revocation => error::SESSION_ENDED.reply(id),
            CutCause::Drain => error::SHUT_DOWN.reply(id),
        }
    }

    /// The response that tells a client of this ending, unless that client is gone.
    #[cold]
    pub fn error_for(&self, ending: Ending) -> Option<Bytes> {
        let id = Some(self.decision.id.as_deref()?);
        match ending {
            Ending::Cut(cause) => Some(self.cut_reply(cause).body),
            Ending::Deadline => Some(error::TIMEOUT.reply(id).body),
            Ending::Broken(_) => Some(error::PROTOCOL.reply(id).body),
            Ending::Replied
            | Ending::Delivered
            | Ending::ClientLeft
            | Ending::Abandoned
            | Ending::Cancelled
            | Ending::Unread
            | Ending::Closed => None,
        }
    }

    /// The ending as the record has it. To the stages, a delivery that the gateway has ended looks
    /// like a client that has left.
    #[inline]
    fn cause_of(&self, ending: Ending) -> Ending {
        let has_left = matches!(ending, Ending::ClientLeft | Ending::Abandoned)
            || ending == Ending::Replied && self.decision.left.get();
        if !has_left {
            return ending;
        }
        let receipt = self.progress.receipt.as_ref();
        let failure = receipt.and_then(|receipt| receipt.failure());
        failure.unwrap_or(Ending::ClientLeft)
    }

    #[cold]
    fn carry_out(&mut self, duty: Duty, ending: Ending) {
        let decision = &*self.decision;
        if let (Ending::Cut(_), Some(session), Some(id)) =
            (ending, decision.session_key(), &decision.id)
        {
            decision.shared().waiting.cancel(session, id);
        }
        match duty {
            Duty::None => {}
            Duty::Refund => self.recorder.settle(Outcome::Unsent),
            Duty::KeepPermits => self.keep_permits(),
            Duty::Cancel => {
                if matches!(ending, Ending::Cut(_)) {
                    self.report_unknown_task();
                }
                self.cancel_at_server(ending == Ending::Deadline);
                self.keep_permits();
            }
            Duty::Follow => self.detach(),
        }
    }

    /// In a session a closed connection cancels nothing, so the server is told. A process hears of
    /// a timeout through its own channel, unless the gateway alone keeps the deadline.
    fn cancel_at_server(&self, is_late: bool) {
        let decision = &*self.decision;
        let (Some(client), Some(id)) = (decision.path.client.clone(), &decision.id) else {
            return;
        };
        if decision.shared().drain.phase() >= Phase::Ended {
            return;
        }
        let context = decision.context();
        if !client.connection.is_held() {
            if let Some(request) = &self.resources.in_session {
                let id = (request.tag).map_or_else(|| id.to_vec(), |tag| tagged(id, tag));
                client.cancel_for(if is_late { "timeout" } else { "stopped" }, &id, &context);
            }
        } else if !is_late || decision.path.may_be_asked {
            let notice = cancel(id, if is_late { "timeout" } else { "stopped" });
            spawn_local(async move {
                let _ = timeout(CANCEL_GRACE, client.tell(&notice, &context)).await;
            });
        }
    }

    fn keep_permits(&mut self) {
        let permits = (
            take(&mut self.resources.permits),
            self.recorder.take_permits(),
            self.resources.in_session.take(),
        );
        self.keep(permits, clock::instant() + CANCEL_GRACE);
    }

    /// The stream is over but the call is not: its client may fetch the reply from any node, or
    /// never. A call that cannot be followed keeps its places for as long as it may last.
    fn detach(&mut self) {
        self.recorder.is_resumable = true;
        if let Some(unfollowed) = self.follow_polled_call() {
            self.keep(unfollowed, self.progress.deadline);
        }
    }

    fn keep(&self, permits: impl Sized + 'static, until: Instant) {
        let drain = &self.decision.shared().drain;
        if drain.phase() >= Phase::Stopping {
            return;
        }
        let mut phases = drain.subscribe();
        spawn_local(async move {
            tokio::select! {
                () = tokio::time::sleep_until(until.into()) => {}
                () = Drain::reached(&mut phases, Phase::Stopping) => {}
            }
            drop(permits);
        });
    }
}

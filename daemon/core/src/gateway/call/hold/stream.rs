//! A held call whose reply is an event stream, because its client hears something before the answer: progress while it waits
//! for approval, or the question for its own user.

use super::{HeldRequest, Step, cancelled, place};
use crate::{
    gateway::{
        reply::{
            body::{Recipient, ResponseBody, event_stream, pipe},
            stream::KEEP_ALIVE,
        },
        request::{context::RequestContext, cut::CutWatch, state::EventSender},
    },
    servers::{sessions::Ticket, upstream::messages::event},
};
use daemon_base::{
    clock,
    drain::{Drain, Phase},
    net::http_io::Response,
};
use proto::{
    held::{HeldCall, Inquiry},
    mcp::{self, bridge::legacy_question},
    scan::Object,
};
use serde_json::{Value, json};
use std::{cell::Cell, time::Duration};
use tokio::time::{sleep, timeout};

/// Clients that renew their timeout at progress have timeouts of five seconds and more.
const PROGRESS_PAUSE: Duration = Duration::from_secs(2);

/// What a stream begins with.
pub(super) enum FirstStep {
    Wait(Option<Box<HeldCall>>),
    Confirm(Box<Inquiry>),
}

impl HeldRequest {
    /// The reply follows on the same stream.
    pub(super) fn in_stream(
        mut self,
        mut context: Box<RequestContext>,
        first: FirstStep,
    ) -> Response<ResponseBody> {
        let worker = self.worker.clone();
        let (token, is_waiting) = (self.progress_token.clone(), self.is_waiting.clone());
        let cut = CutWatch::new(context.view.revision, self.tool());
        let recipient = Recipient::new(&self.worker, context.caller.clone(), cut);
        let events = ResponseBody::relayed(worker, None, |out| async move {
            let replying = async {
                let mut step = match first {
                    FirstStep::Wait(held) => self.advance(&mut context, held).await,
                    FirstStep::Confirm(inquiry) => Step::Confirm(inquiry),
                };
                loop {
                    match step {
                        Step::Reply(reply) => return reply,
                        Step::Confirm(inquiry) => {
                            if let Err(reply) = self.confirm(&context, &inquiry, &out).await {
                                return reply;
                            }
                        }
                    }
                    step = self.advance(&mut context, None).await;
                }
            };
            let reply = tokio::select! {
                biased;
                () = keep_alive(&out, token, &is_waiting) => return,
                reply = replying => reply,
            };
            tokio::select! {
                () = pipe(reply, &self.id, &context, &out) => {}
                () = out.closed() => {}
            }
        });
        event_stream(recipient.deliver(events))
    }

    /// Asks the user of a session, and notes the answer. `Err`: none came.
    async fn confirm(
        &mut self,
        context: &RequestContext,
        inquiry: &Inquiry,
        out: &EventSender,
    ) -> Result<(), Response<ResponseBody>> {
        let shared = self.worker.shared.clone();
        let session = self.protocol.session.as_ref().map(|session| session.key);
        let (Some(_place), Some(purpose)) =
            (place(&shared, context), session.map(u64::to_le_bytes))
        else {
            return Err(self.overloaded(context, "Too many calls wait for a person"));
        };
        let ticket = Ticket {
            node: shared.peers.own(),
            key: clock::request_id().0,
            server: context.caller.server.to_string(),
        };
        let answer = shared.waiting.answer_to(ticket.key);
        let ticket = ticket.seal(shared.holder(&context.caller, clock::now()), &purpose);
        let question = legacy_question(&inquiry.elicitation(), &ticket);
        self.progress.note_question(inquiry, clock::now().unix_ms);
        let asking = async {
            let _ = out.send(Ok(event(&question).into())).await;
            answer.await
        };
        let mut phases = shared.drain.subscribe();
        let answer = tokio::select! {
            biased;
            () = shared.waiting.cancellation(session, &self.id) => return Err(cancelled()),
            reply = self.cut_short(context) => return Err(self.reply(context, None, reply)),
            answer = asking => Some(answer.message),
            () = sleep(Duration::from_millis(inquiry.life_ms)) => None,
            () = Drain::reached(&mut phases, Phase::Draining) => None,
        };
        let Some(answer) = answer else {
            return Err(self.tell(context, None, &inquiry.unanswered(), self.hides_rule));
        };
        let answer = Object::read(&answer).unwrap_or_default();
        self.progress
            .note_answer(answer.get("result"), clock::now().unix_ms);
        Ok(())
    }
}

/// Returns when the client has left.
async fn keep_alive(out: &EventSender, token: Option<Value>, is_waiting: &Cell<bool>) {
    let pause = if token.is_some() {
        PROGRESS_PAUSE
    } else {
        KEEP_ALIVE
    };
    // Progress must increase, and the server's own follows, so this stays a small fraction.
    let mut millionths = 0_u32;
    while timeout(pause, out.closed()).await.is_err() {
        let sign = match token.as_ref().filter(|_| is_waiting.get()) {
            Some(token) => {
                millionths += 1;
                let params = json!({ "progressToken": token, "progress": f64::from(millionths) / 1e6, "message": "Waiting for approval" });
                event(&mcp::notification("notifications/progress", &params)).into()
            }
            None => ": keep-alive\n\n".into(),
        };
        let _ = out.try_send(Ok(sign));
    }
}

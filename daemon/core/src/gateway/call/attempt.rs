//! One attempt at the server, which goes on without its client if the server does.

use super::{Attempt, Misrouted, hold};
use crate::gateway::{
    caller::person,
    decide::Admitted,
    exchange::{Decision, Exchange},
    reply::{body::ResponseBody, relay::relay},
    request::{
        error::LocalReply,
        life::{CallState, Ending},
        record::Recorder,
    },
    send::forward::{Forwarded, forward},
};
use daemon_base::{
    drain::{Drain, Phase},
    heap::{boxed, rarely},
    net::http_io::Response,
    tasks::spawn_local,
};
use http::StatusCode;
use std::{
    pin::{Pin, pin},
    rc::Rc,
    task::{Context, Poll},
};

/// Forwards the message and relays the reply. If the client leaves before the reply begins, the exchange goes on without it
/// for as long as the server works. `on_unsent` is called if the server has certainly not executed it.
pub(super) fn exchange<F: FnOnce() + 'static>(
    admitted: Admitted,
    recorder: Box<Recorder>,
    on_unsent: F,
) -> impl Future<Output = Attempt> + use<F> {
    let decision = admitted.decision();
    let exchanging = move || async move {
        // `pin!` has a future built in its place, where `.await` alone would copy it twice.
        let (forwarded, mut exchange) = pin!(forward(admitted, recorder)).await;
        if exchange.progress.state == CallState::Admitted
            || matches!(forwarded, Forwarded::NotExecuted)
            || matches!(&forwarded, Forwarded::Reply(reply) if reply.status == StatusCode::TOO_MANY_REQUESTS)
        {
            on_unsent();
        }
        match forwarded {
            Forwarded::Reply(reply) => Ok(pin!(relay(reply, exchange)).await),
            Forwarded::Local(reply) => Ok(exchange.respond_locally(reply)),
            Forwarded::SignInNeeded(reply) => Ok(rarely(|| demand_sign_in(exchange, reply)).await),
            Forwarded::Interrupted(ending) => Ok(exchange.interrupted(ending)),
            Forwarded::Cancelled => {
                let response = hold::cancelled();
                exchange.recorder.returned();
                exchange.recorder.status(response.status.as_u16(), 0);
                exchange.end(Ending::ClientLeft);
                Ok(response)
            }
            Forwarded::NotExecuted => Err(misrouted(exchange, None)),
            Forwarded::SessionLost(reply) => Err(misrouted(exchange, Some(reply))),
        }
    };
    Outliving {
        exchanging: Some(boxed(exchanging).into()),
        decision,
    }
}

#[cold]
fn misrouted(mut exchange: Exchange, final_reply: Option<LocalReply>) -> Misrouted {
    exchange.recorder.returned();
    Misrouted {
        recorder: exchange.recorder,
        id: exchange.decision.id.clone(),
        final_reply: final_reply.map(Box::new),
    }
}

/// Ends a call with a 401 that leads its client to a new sign-in, and not only to a refresh.
async fn demand_sign_in(exchange: Exchange, reply: LocalReply) -> Response<ResponseBody> {
    let decision = exchange.decision.clone();
    let shared = decision.shared();
    let (Some(view), Some(caller)) = (shared.views.load(), &decision.caller.person) else {
        return exchange.respond_locally(reply);
    };
    shared.own_tokens.announce_challenge(&view, caller).await;
    person::challenged_caller(&view, &decision.caller, exchange.reject(reply))
}

/// A future that a task of the worker takes over when it is dropped before its end.
struct Outliving<F: Future<Output = Attempt> + 'static> {
    exchanging: Option<Pin<Box<F>>>,
    decision: Rc<Decision>,
}

impl<F: Future<Output = Attempt>> Future for Outliving<F> {
    type Output = Attempt;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let Some(exchanging) = &mut self.exchanging else {
            return Poll::Pending;
        };
        let polled = exchanging.as_mut().poll(cx);
        if polled.is_ready() {
            self.exchanging = None;
        }
        polled
    }
}

impl<F: Future<Output = Attempt> + 'static> Drop for Outliving<F> {
    fn drop(&mut self) {
        if let Some(exchanging) = self.exchanging.take() {
            self.hand_over(exchanging);
        }
    }
}

impl<F: Future<Output = Attempt> + 'static> Outliving<F> {
    #[cold]
    #[inline(never)]
    fn hand_over(&self, exchanging: Pin<Box<F>>) {
        self.decision.left.set();
        let drain = &self.decision.shared().drain;
        if drain.phase() >= Phase::Stopping {
            return;
        }
        let mut phases = drain.subscribe();
        spawn_local(async move {
            let to_its_end = async {
                // The body sees to the rest of the reply: dropped, it reads on by itself.
                drop(exchanging.await);
            };
            tokio::select! {
                () = to_its_end => {}
                () = Drain::reached(&mut phases, Phase::Stopping) => {}
            }
        });
    }
}

//! One request on a shared connection, with the questions that the server asks before it responds.

use super::{
    Bridge, Requester,
    replies::{INBOX_MAX, Replies, Response, read_ahead},
    responder::Responder,
};
use crate::servers::upstream::{
    Call, Context, Error,
    client::{Client, throttling_advice},
    duplex::{CANCEL_GRACE, message::cancel},
};
use bytes::Bytes;
use daemon_base::{clock, lock, tasks::spawn_local};
use futures_util::{FutureExt, StreamExt, TryFutureExt, stream};
use http::StatusCode;
use proto::{
    mcp::{
        self, Era,
        bridge::{self, LogLevel, QUESTION},
    },
    replies::is_same_id,
    scan::{
        Kind, Object,
        loose::{self, LooseReply},
    },
};
use proto_ledger::limit::Outcome;
use serde_json::json;
use std::{
    cell::RefCell,
    collections::VecDeque,
    pin::pin,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};

/// How long a call stays open for a Modern client's answer.
const ANSWER_WAIT: Duration = Duration::from_secs(5 * 60);
/// How long a response waits for log messages that it may have overtaken, since they travel on another stream.
const LOG_WAIT: Duration = Duration::from_millis(20);

/// Why a call ends without a response.
enum Stop {
    Abandoned,
    Failed(Error),
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

struct BridgedCall {
    bridge: Arc<Bridge>,
    context: Context,
    call: Call,
    requester: Requester,
    /// `None` while a Modern client is asked: its request is answered, and the next has not come.
    responder: Option<Responder>,
    /// The id that the server knows, JSON text.
    id: String,
    /// The last response may mean that the server has lost the session.
    is_doubtful: bool,
    began: Instant,
}

/// The task of one call. It boxes what it seldom awaits, since its future is copied whole into its own box.
pub(super) async fn run(
    bridge: Arc<Bridge>,
    call: Call,
    requester: Requester,
    responder: Responder,
    context: Context,
) {
    let (waiting, session, id) = (
        requester.waiting.clone(),
        requester.session,
        responder.id.clone(),
    );
    let mut call = BridgedCall {
        bridge,
        context,
        call,
        requester,
        responder: Some(responder),
        id: String::new(),
        is_doubtful: false,
        began: clock::instant(),
    };
    let ended = tokio::select! {
        biased;
        () = waiting.cancellation(session, &id) => Err(Stop::Abandoned),
        ended = call.respond() => ended,
    };
    match (ended, call.responder.take()) {
        (Ok((status, response)), Some(responder)) => {
            let doubted = call
                .is_doubtful
                .then(|| (call.bridge.clone(), call.context.clone()));
            // First: the client's next call must find the permits free.
            drop(call);
            responder.finish(status, &response).await;
            if let Some((bridge, context)) = doubted {
                let _ = Box::pin(bridge.confirm(&context)).await;
            }
        }
        (Err(Stop::Failed(error)), Some(responder)) if error.outcome() != Outcome::Acted => {
            drop(call);
            responder.fail(error).await;
        }
        (Err(Stop::Failed(error)), Some(responder)) => {
            responder.fail(error).await;
            Box::pin(call.cancel()).await;
        }
        (_, responder) => {
            // A stream without a response is the reply to a request that was cancelled.
            responder
                .into_iter()
                .for_each(|mut responder| responder.stream());
            Box::pin(call.cancel()).await;
        }
    }
}

impl Drop for BridgedCall {
    fn drop(&mut self) {
        lock(&self.bridge.calls).remove(&self.id);
    }
}

impl BridgedCall {
    /// Tells the server to stop. It may work on, so the call stays under way for a while.
    async fn cancel(self) {
        let grace = sleep(CANCEL_GRACE);
        let client = &self.bridge.client;
        if client.era() == Era::Legacy || client.connection.is_held() {
            let notice = cancel(self.id.as_bytes(), "cancelled");
            let _ = timeout(CANCEL_GRACE, client.tell(&notice, &self.context)).await;
        }
        let (bridge, context) = (self.bridge.clone(), self.context.clone());
        let timeout = self.began + self.call.timeout;
        spawn_local(async move { bridge.retire_if_silent(timeout, &context).await });
        grace.await;
    }

    /// The status and the response for the client.
    async fn respond(&mut self) -> Result<(StatusCode, Vec<u8>), Stop> {
        let server_era = self.bridge.client.era();
        if bridge::may_ask(&self.requester.method) {
            self.bridge.listen_for_call(&self.context).await;
        }
        if server_era == Era::Legacy && self.requester.log_level.is_some() {
            Box::pin(self.request_logs()).await;
        }
        let Response {
            status,
            message,
            kind,
        } = self.exchange().await?;
        let response = match (self.requester.era, server_era) {
            (Era::Modern, Era::Legacy) => {
                bridge::modern_response(&message, &self.requester.method, &self.bridge.description)
            }
            (Era::Legacy | Era::Modern, _) => message,
        };
        // A translation can change an error's code or make a question of it, but a result stays one.
        let kind = match kind == Kind::Result {
            true => Some(kind),
            false => loose::read(&response).map(|read| read.kind),
        };
        self.is_doubtful = self.bridge.is_doubtful(status, kind);
        if self.is_doubtful && proto::mcp::Method::of(&self.requester.method).is_list() {
            // A list can be repeated on a new connection. Any other request may have been executed.
            Box::pin(self.bridge.confirm(&self.context)).await?;
        }
        let status = match (self.requester.era, kind) {
            (Era::Modern, Some(Kind::Error(-32601))) => StatusCode::NOT_FOUND,
            (Era::Modern, Some(Kind::Error(-32022..=-32020))) => StatusCode::BAD_REQUEST,
            (Era::Modern | Era::Legacy, _) => status,
        };
        Ok((status, response))
    }

    /// A Legacy server has one log level for all, so it is asked for everything.
    async fn request_logs(&self) {
        let Bridge {
            client,
            description,
            logs,
            ..
        } = &*self.bridge;
        if description.capabilities["logging"].is_object() {
            let all = json!({ "level": "debug" });
            logs.get_or_init(async || {
                drop(
                    client
                        .request("logging/setLevel", &all, &self.context)
                        .await,
                )
            })
            .await;
        }
    }

    /// Sends the request under an id of the gateway, and passes on what the server sends before its response.
    async fn exchange(&mut self) -> Result<Response, Stop> {
        let mut inbox = self.register();
        let (bridge, context) = (self.bridge.clone(), self.context.clone());
        let call = self.prepare()?;
        let retry_after = RefCell::new(None::<String>);
        let replied = Replies::to(call, &bridge, &context).map_ok(|mut replies| {
            retry_after.replace(replies.retry_after.take());
            stream::try_unfold(replies, |mut replies| async move {
                // The empty message at the end carries the status.
                let message = replies.next().await?.unwrap_or_default();
                Ok(Some(((replies.status, message), replies)))
            })
        });
        let mut replies = pin!(replied.try_flatten_stream());
        let mut ahead = VecDeque::new();
        let response = loop {
            let responder = self.responder.as_mut().ok_or(Stop::Abandoned)?;
            let (status, message) = tokio::select! {
                biased;
                () = responder.abandoned() => return Err(Stop::Abandoned),
                Some(message) = inbox.recv() => (StatusCode::OK, message.into()),
                Some(reply) = async { ahead.pop_front() } => reply?,
                Some(reply) = replies.next() => reply?,
            };
            match loose::read(&message) {
                Some(LooseReply { id, kind, .. })
                    if is_same_id(id, self.id.as_bytes())
                        || kind != Kind::Result && id == b"null" =>
                {
                    break Response {
                        status,
                        message,
                        kind,
                    };
                }
                _ if !status.is_success() => {
                    let advice =
                        throttling_advice(status, retry_after.borrow().as_deref(), &message);
                    let why = format!("The server behind the gateway answered {status}{advice}");
                    break Response::failure(status, &why);
                }
                // The awaited response may still follow.
                Some(_) => {}
                None if message.is_empty() => {
                    return Err(Error::broken("the reply ended without a response").into());
                }
                None if is_request(&message) => tokio::select! {
                    biased;
                    passed = Box::pin(self.pass(&message)) => passed?,
                    // The server no longer waits for the answer.
                    () = read_ahead(&mut replies, &mut ahead) => {}
                },
                None => Box::pin(self.pass(&message)).await?,
            }
        };
        // A connection whose reply was read to its end is used again.
        let _ = replies.next().now_or_never();
        if let Some(responder) = &mut self.responder {
            responder.retry_after = retry_after.take();
        }
        if self.requester.log_level.is_some()
            && (bridge.client.era() == Era::Legacy || bridge.client.connection.is_held())
        {
            sleep(LOG_WAIT).await;
        }
        inbox.close();
        while let Ok(message) = inbox.try_recv() {
            if !is_request(&message) {
                Box::pin(self.pass(&message)).await?;
            }
        }

        Ok(response)
    }

    /// Takes its id. Returns what the server's own stream has for this call.
    fn register(&mut self) -> mpsc::Receiver<Bytes> {
        let (mut calls, (sender, inbox)) = (lock(&self.bridge.calls), mpsc::channel(INBOX_MAX));
        self.id = clock::message_id().to_string();
        if bridge::may_ask(&self.requester.method) {
            calls.insert(self.id.clone(), sender);
        }
        inbox
    }

    fn prepare(&self) -> Result<Call, Error> {
        let client = &self.bridge.client;
        let request = bridge::with_id(&self.call.body, self.id.as_bytes(), |params| {
            if client.era() == Era::Legacy {
                bridge::make_legacy(params, self.requester.has_tasks);
            }
        });
        let mut call = client.call_of(&Client::scan(&request, &self.context)?);
        call.deadline = self.call.deadline;
        call.timeout = self.call.timeout;
        call.latest = self.call.latest;
        let traces = self
            .call
            .headers
            .iter()
            .filter(|field| field.name().starts_with("trace"));
        traces.for_each(|field| call.headers.append(field));
        Ok(call)
    }

    /// A notification or a request of the server.
    async fn pass(&mut self, message: &[u8]) -> Result<(), Stop> {
        let read = Object::read(message).unwrap_or_default();
        let (Some(method), Some(responder)) = (read.text("method"), &mut self.responder) else {
            return Ok(());
        };
        match (&*method, read.get("id")) {
            (_, Some(id)) => {
                // The server would keep roots for all clients, and was promised nothing where all grants share it.
                let is_offered = !self.bridge.is_common
                    && self.requester.capabilities.without_roots().answers(&method);
                let answer = match bridge::may_ask(&self.requester.method) && is_offered {
                    true => {
                        let answer = self.ask(message).await?;
                        Object::edited(&answer, |answer| answer.set("id", id))
                    }
                    false => self.bridge.own_answer(&method, id),
                };
                let told = self.bridge.client.tell(&answer, &self.context).await;
                told.map_err(|error| Error::broken(error.detail))?;
            }
            ("notifications/progress", None) => responder.progress(message).await,
            ("notifications/message", None) => {
                let level = read
                    .child("params")
                    .text("level")
                    .and_then(|level| LogLevel::named(&level));
                if self.requester.log_level.is_some() && level >= self.requester.log_level {
                    responder.send(message).await;
                }
            }
            // The client knows the server's questions by other ids.
            ("notifications/cancelled", None) => {}
            (_, None) if self.bridge.announce(&method, message) => {}
            (_, None) => responder.send(message).await,
        }
        Ok(())
    }

    /// Asks the client, and returns its answer as a response.
    async fn ask(&mut self, question: &[u8]) -> Result<Vec<u8>, Stop> {
        let (key, waiting) = (clock::request_id().0, self.requester.waiting.clone());
        let (answer, ticket) = (waiting.answer_to(key), (self.requester.ticket)(key));

        if self.requester.era == Era::Legacy {
            let responder = self.responder.as_mut().ok_or(Stop::Abandoned)?;
            responder
                .send(&bridge::legacy_question(question, &ticket))
                .await;
            return tokio::select! {
                answer = answer => Ok(answer.message.into()),
                () = responder.abandoned() => Err(Stop::Abandoned),
            };
        }
        let mut questions = Object::default();
        questions.set(QUESTION, bridge::modern_question(question));
        let asking = mcp::result(b"0", bridge::input_required(&questions, Some(&ticket)));
        let responder = self.responder.take().ok_or(Stop::Abandoned)?;
        responder.finish(StatusCode::OK, &asking).await;
        let answer = timeout(ANSWER_WAIT, answer)
            .await
            .map_err(|_| Stop::Abandoned)?;
        self.responder = answer.responder;
        let repeated = Object::read(&answer.message).unwrap_or_default();
        Ok(
            match repeated
                .child("params")
                .child("inputResponses")
                .get(QUESTION)
            {
                Some(result) => mcp::result(b"0", result),
                None => mcp::error(None, -32603, "The client gave no answer", None),
            },
        )
    }
}

fn is_request(message: &[u8]) -> bool {
    Object::read(message).is_some_and(|message| message.get("id").is_some())
}

//! A Modern server asks for input by ending a request, which its client must send again with the answers. A Legacy client does
//! not know that, so the gateway does it in its place. Each further round is a body of events that `relay` reads like any other:
//! first the questions, as requests to the client, and then the server's reply to the repeated request.

use crate::servers::{
    sessions::ServerLink,
    upstream::{
        Body, Call, Context, Error, SentFlag,
        bridge::Requester,
        client::Client,
        messages::{Messages, event},
    },
};
use bytes::Bytes;
use daemon_base::{clock, tasks::spawn_local};
use proto::{
    mcp::{
        self,
        bridge::{self, QUESTIONS_MAX},
    },
    scan::{Object, loose},
};
use std::{net::SocketAddr, rc::Rc, time::Duration};
use tokio::{sync::mpsc, time::sleep};

/// Most requests to a Modern server for one of a Legacy client.
const ROUNDS_MAX: usize = 10;
/// Before a request is repeated whose server asked nothing.
const ROUND_PAUSE: Duration = Duration::from_millis(250);

/// A translated request that may have to be repeated.
pub struct Rounds {
    link: ServerLink,
    call: Call,
    /// How many of its responses have asked for input.
    count: usize,
    /// The response that asks for input, until the next round begins.
    pub question: Option<Vec<u8>>,
}

/// One further round.
struct Round {
    link: ServerLink,
    call: Call,
    requester: Rc<dyn Fn() -> Requester>,
    context: Context,
    events: mpsc::Sender<Result<Bytes, Error>>,
}

/// Why a round ends without the server's response.
enum Failure {
    /// The client gets an error with this sentence.
    Told(String),
    Broken(Error),
}

impl From<Error> for Failure {
    /// The server has executed the first round, whatever became of this one.
    fn from(error: Error) -> Self {
        Self::Broken(Error {
            unsent: false,
            ..error
        })
    }
}

impl Rounds {
    pub fn new(link: ServerLink, call: Call) -> Self {
        Self {
            link,
            call,
            count: 0,
            question: None,
        }
    }

    /// Sends further rounds to the replica that has asked.
    pub fn stay_at(&mut self, address: Option<SocketAddr>) {
        if let ServerLink::Direct(connection) = &mut self.link {
            *connection = connection.at(address);
        }
    }

    /// The body of the next round, if the server has asked for input. Dropping it ends the round.
    pub fn next(&mut self, requester: Rc<dyn Fn() -> Requester>, context: Context) -> Option<Body> {
        let question = self.question.take()?;
        self.count += 1;
        let is_last = self.count == ROUNDS_MAX;
        let (events, body) = mpsc::channel(1);
        let round = Round {
            link: self.link.clone(),
            call: self.call.clone(),
            requester,
            context,
            events,
        };
        spawn_local(async move {
            let running = async {
                if is_last {
                    let why =
                        format!("The server asked for input {ROUNDS_MAX} times without a result");
                    return Err(Failure::Told(why));
                }
                let request = round.answered(&question).await?;
                Box::pin(round.repeat(request)).await
            };
            let ended = tokio::select! {
                ended = running => ended,
                () = round.events.closed() => return,
            };
            match ended {
                Ok(()) => {}
                Err(Failure::Told(why)) => {
                    round
                        .send(&mcp::error(Some(round.id()), -32603, &why, None))
                        .await
                }
                Err(Failure::Broken(error)) => drop(round.events.send(Err(error)).await),
            }
        });
        Some(Body::Channel(body))
    }
}

impl Round {
    fn id(&self) -> &[u8] {
        self.call
            .expects
            .as_ref()
            .map_or(b"null", |expects| &expects.id)
    }

    async fn send(&self, message: &[u8]) {
        let _ = self.events.send(Ok(event(message).into())).await;
    }

    /// Asks the client one question after the other, and returns the request with the answers.
    async fn answered(&self, response: &[u8]) -> Result<Vec<u8>, Failure> {
        let requester = (self.requester)();
        let response = Object::of_valid(response).unwrap_or_default();
        let result = response.child("result");
        let mut answers = Object::default();
        let mut answer_bytes = 0;
        for (key, question) in result.child("inputRequests").members().take(QUESTIONS_MAX) {
            let method = Object::of_valid(question).and_then(|question| question.text("method"));
            let method = method.unwrap_or_default();
            if !requester.capabilities.answers(&method) {
                return Err(Failure::Told(format!(
                    "The server needs {method:.64}, which this client does not offer"
                )));
            }
            let call_key = clock::request_id().0;
            let answer = requester.waiting.answer_to(call_key);
            self.send(&bridge::legacy_question(
                question,
                &(requester.ticket)(call_key),
            ))
            .await;
            let answer = answer.await.message;
            let answer = Object::read(&answer).unwrap_or_default();
            let Some(answer) = answer.get("result") else {
                return Err(Failure::Told(format!(
                    "The client answered {method} with an error"
                )));
            };
            answer_bytes += answer.len();
            if answer_bytes > self.context.bounds.body_bytes {
                return Err(Failure::Told(
                    "The answers are too large (bounds.body_bytes)".into(),
                ));
            }
            answers.set(key, answer);
        }
        if answer_bytes == 0 {
            sleep(ROUND_PAUSE).await;
        }
        Ok(bridge::with_params(&self.call.body, |params| {
            params.retain(|key| !matches!(key, "inputResponses" | "requestState"));
            if answer_bytes > 0 {
                params.set("inputResponses", answers.to_json());
            }
            if let Some(state) = result.get("requestState") {
                params.set("requestState", state);
            }
        }))
    }

    /// Sends the request again, and passes on the messages of its reply.
    async fn repeat(&self, request: Vec<u8>) -> Result<(), Failure> {
        let context = &self.context;
        Client::scan(&request, context)?;
        let call = Call {
            body: request.into(),
            // `relay` keeps the deadline.
            deadline: Some(self.call.latest.max(clock::instant())),
            ..self.call.clone()
        };
        let reply = match &self.link {
            ServerLink::Direct(connection) => {
                connection
                    .call_for(
                        context.pool_user(),
                        &context.upstreams,
                        call,
                        &context.bounds,
                        &SentFlag::default(),
                    )
                    .await?
            }
            ServerLink::Bridge(bridge) => {
                bridge
                    .call(call, (self.requester)(), context.clone())
                    .await?
            }
        };
        let status = reply.status;
        let mut messages = Messages::of(reply, context.bounds.reply_bytes, context.budget());
        if !status.is_success() {
            let error = messages.response().await?.unwrap_or_default();
            let error = loose::with_id(&error, self.id());
            let failed =
                |_| Failure::Told(format!("The server behind the gateway answered {status}"));
            self.send(&error.map_err(failed)?).await;
            return Ok(());
        }
        let mut is_answered = false;
        while let Some(message) = messages.next().await? {
            is_answered |= loose::read(&message).is_some();
            self.send(&message).await;
        }
        match is_answered {
            true => Ok(()),
            false => Err(Error::broken("the reply ended without a response").into()),
        }
    }
}

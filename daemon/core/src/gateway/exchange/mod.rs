//! What lasts until the server is done with a message.
//!
//! `decide` writes the [`Terms`] of a message: who sends it, what its server is sent ([`Outgoing`]), and what it holds meanwhile.
//! Together with the audit record they are an [`Exchange`], which `forward` and then `relay` own. Whatever becomes of the call,
//! dropping the exchange settles its charges, writes its record and frees its permits.

pub mod detached;
mod ending;
pub mod rounds;

use super::{
    request::{access::Caller, cut::CutWatch, record::Recorder, state::SharedState},
    route::OwnMessage,
};
use crate::{
    base::{
        clock,
        drain::Phase,
        heap::boxed,
        permit::Permit,
        view::{Binding, PinMode, Server, View},
    },
    net::http_client::HttpClient,
    servers::{
        sessions::{Claims, RequestInFlight, ServerLink, ServerRoute, Session, Slot, Unavailable},
        upstream::{
            Call, Connection, Context, Upstreams,
            bridge::{Bridge, Requester},
            client::Client,
        },
    },
};
use bytes::Bytes;
use detached::TaskRole;
use proto::{
    admit::PaidCall,
    generation::Generation,
    held::ForwardedCall,
    http1::Fields,
    mcp::{Era, merged::Naming},
    policy::Policy,
    replies::{self, Awaited, Findings, ReplyRules, RequestKind, ResponseKind, outcome_of_status},
    scan::{Envelope, Kind, Value},
};
use rounds::Rounds;
use smallvec::SmallVec;
use std::{
    cell::Cell,
    future::poll_fn,
    pin::Pin,
    rc::Rc,
    sync::Arc,
    task::{self, Poll},
    time::{Duration, Instant},
};

/// What kind of message it is, as far as the reply is concerned.
#[derive(Debug)]
pub enum ExchangeKind {
    /// `initialize`: the reply opens the session.
    Initialize,
    /// `tools/list`: the reply is filtered.
    List,
    /// A session's GET stream.
    Stream,
    /// `subscriptions/listen`
    Listen {
        /// `params.notifications.toolsListChanged`
        tools: bool,
    },
    /// The end of a session.
    Close,
    /// Any other request.
    Request,
    /// A notification or a response: nothing is awaited.
    Other,
}

impl ExchangeKind {
    pub fn of(message: &Envelope<'_>, era: Era) -> Self {
        match (message.method, message.kind) {
            ("initialize", Kind::Request) if era == Era::Legacy => Self::Initialize,
            ("tools/list", Kind::Request) => Self::List,
            ("subscriptions/listen", Kind::Request) => {
                let notifications = message
                    .params
                    .map(Value::new)
                    .and_then(|params| params.get("notifications"));
                let tools = notifications
                    .and_then(|wanted| wanted.get("toolsListChanged"))
                    .and_then(|v| v.as_bool());
                Self::Listen {
                    tools: tools == Some(true),
                }
            }
            (_, Kind::Request) => Self::Request,
            _ => Self::Other,
        }
    }
    /// Whether the reply has no end of its own.
    pub fn is_endless(&self) -> bool {
        matches!(self, Self::Stream | Self::Listen { .. })
    }
}

/// Set when the client has left before the reply was over.
#[derive(Clone, Debug, Default)]
pub struct ClientLeft(Rc<Cell<bool>>);

impl ClientLeft {
    pub fn set(&self) {
        self.0.set(true);
    }
    pub fn get(&self) -> bool {
        self.0.get()
    }
}

/// Waits for something of the server, unless the client leaves and that is the end of it.
pub async fn unless_abandoned<T>(
    left: &ClientLeft,
    after: AfterClient,
    mut waiting: Pin<&mut impl Future<Output = T>>,
) -> Option<T> {
    poll_fn(|cx| match left.get() && after != AfterClient::GoesOn {
        // Whoever sets `left` polls this once more.
        true => Poll::Ready(None),
        false => waiting.as_mut().poll(cx).map(Some),
    })
    .await
}

/// Dropping it settles the charges, writes the record and frees the permits, in this order.
pub struct Exchange {
    pub recorder: Box<Recorder>,
    pub terms: Box<Terms>,
}

/// What was decided about a message. Boxed: the stages hand it on.
pub struct Terms {
    pub shared: Arc<SharedState>,
    pub caller: Rc<Caller>,
    pub kind: ExchangeKind,
    /// JSON text, as the client wrote it.
    pub id: Option<Bytes>,
    pub era: Era,
    /// What the server is sent; taken when it is.
    pub outgoing: Option<Outgoing>,
    /// The server may have received some of it.
    pub sent: bool,
    /// The connection of a session that gets the message directly, and its version.
    pub client: Option<Client>,
    /// See [`ServerRoute::first_call`].
    pub first_call: Option<Arc<Slot>>,
    pub calls_tool: bool,
    /// What a question of the server would let its client continue.
    pub paid: Option<PaidCall>,
    /// What follows if a Modern server asks for input.
    pub continuation: Option<Box<Continuation>>,
    /// The reply may be a task, at a server where other grants could name it.
    pub shares_tasks: bool,
    pub task: TaskRole,
    /// Where a call that may become a task was sent.
    pub link: Option<ServerLink>,
    pub session: Option<Session>,
    /// See [`RequestContext::began_ns`](super::request::context::RequestContext::began_ns).
    pub began_ns: u64,
    /// Of a request on its session's own connection, until it is answered.
    pub in_session: Option<RequestInFlight>,
    /// The connections over which a request is cancelled or continued.
    pub http: Option<Rc<HttpClient>>,
    /// For the reply that begins a session.
    pub session_id: Option<Arc<str>>,
    pub policy: Option<Arc<Policy>>,
    pub rules: Option<Box<ReplyRules>>,
    /// See [`ServerPins::revision`](crate::state::pins::ServerPins::revision), for a stream that tells its client of changed lists.
    pub pins_revision: Option<u64>,
    /// The reply is a list of tools that the catalog needs.
    pub notes_tools: bool,
    /// The client is Legacy and the server Modern.
    pub is_translated: bool,
    /// At an endpoint for several servers: see [`Naming`].
    pub names_in_requests: bool,
    pub names_in_result: bool,
    /// See [`Target::generation`](super::route::Target::generation).
    pub generation: Option<Generation>,
    /// It is a GET that resumes no call.
    pub is_own_stream: bool,
    /// The server may ask the user something while the call is open, so the gateway alone keeps its deadline.
    pub may_be_asked: bool,
    /// The revision of the view that the exchange was last checked by.
    pub view: u64,
    pub scan: proto::scan::Bounds,
    pub reply_bytes: usize,
    pub deadline: Instant,
    /// Progress moves the deadline, up to this time.
    pub latest: Instant,
    /// The server's timeout.
    pub patience: Duration,
    /// The final reply has passed.
    pub answered: bool,
    /// The client has received an event's id and may request the rest of a broken stream.
    pub resumable: bool,
    pub left: ClientLeft,
    pub cut: CutWatch,
    pub permits: SmallVec<[Permit; 4]>,
}

/// What `forward` does with a message.
pub enum Outgoing {
    Call(Connection, Call),
    /// Opens the session's stream.
    Stream(Connection, Fields),
    Bridged(Box<(Arc<Bridge>, Call, Requester)>),
    /// Begins a session.
    Initialize(Call),
    /// Ends a session, which may be lost already.
    End(Option<ServerRoute>),
    /// Brings an answer to the call that waits under this key.
    Answer(u128, Call),
    /// The gateway deals with this message itself.
    Own(OwnMessage, Option<Bytes>),
    Unavailable(Box<Unavailable>),
}

/// What the gateway does with a Modern server's request for input.
pub enum Continuation {
    /// It asks a Legacy client, and repeats the request with the answers.
    Rounds(Rounds),
    /// It gives a Modern client the means to answer once without another approval.
    Approved(ForwardedCall),
}

/// What becomes of an exchange whose client has left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AfterClient {
    /// The server is not notified and works on: the exchange lasts until its reply.
    GoesOn,
    /// The connection to the server is closed, which cancels the call; it may work on for a while all the same.
    Cancelled,
    Over,
}

impl Terms {
    pub fn new(
        shared: &Arc<SharedState>,
        caller: &Rc<Caller>,
        kind: ExchangeKind,
        id: Option<Bytes>,
        era: Era,
        binding: &Binding,
        view: &View,
    ) -> Box<Self> {
        let life = match kind.is_endless() {
            true => view.bounds.session_life,
            false => binding.server.timeout,
        };
        let now = clock::instant();
        boxed(|| Self {
            shared: shared.clone(),
            caller: caller.clone(),
            kind,
            id,
            era,
            outgoing: None,
            sent: false,
            client: None,
            first_call: None,
            continuation: None,
            calls_tool: false,
            paid: None,
            shares_tasks: false,
            task: TaskRole::None,
            link: None,
            session: None,
            began_ns: u64::MAX,
            in_session: None,
            http: None,
            session_id: None,
            notes_tools: false,
            is_translated: false,
            names_in_requests: false,
            names_in_result: false,
            generation: None,
            is_own_stream: false,
            may_be_asked: false,
            policy: binding.policy.clone(),
            rules: None,
            pins_revision: None,
            view: view.revision,
            scan: view.bounds.scan(),
            reply_bytes: view.bounds.reply_bytes,
            deadline: now + life,
            latest: now + life.max(view.bounds.call_life),
            patience: binding.server.timeout,
            answered: false,
            resumable: false,
            left: ClientLeft::default(),
            cut: CutWatch::default(),
            permits: SmallVec::new(),
        })
    }
    /// Whether replies may have ids with tags. On a session's stream they are those of resumed requests.
    pub fn has_tags(&self) -> bool {
        matches!(self.kind, ExchangeKind::Stream)
            || self
                .in_session
                .as_ref()
                .is_some_and(|request| request.tag.is_some())
    }
    pub fn note_pins(&mut self, server: &Server) {
        self.pins_revision = (server.rules.pin == PinMode::Enforce)
            .then(|| self.shared.pins.of(&server.name).revision());
    }
    pub fn claims(&self) -> Claims {
        self.shared
            .sessions
            .claims(&self.caller.grant.id, &self.caller.server)
    }
    /// The name under which a task is claimed: its id as the client knows it.
    pub fn task_name(&self, task: &str) -> String {
        match self.caller.is_member {
            true => format!("{}:{task}", self.caller.server),
            false => task.to_owned(),
        }
    }

    pub fn rounds(&mut self) -> Option<&mut Rounds> {
        match self.continuation.as_deref_mut()? {
            Continuation::Rounds(rounds) => Some(rounds),
            Continuation::Approved(_) => None,
        }
    }

    /// Resolves when its client cancels a translated request. Its server has no session that the notification could go to.
    pub fn cancellation(&self) -> Option<impl Future<Output = ()> + use<>> {
        let session = self.session.as_ref().filter(|_| self.is_translated)?.key;
        let id = self.id.clone()?;
        let waiting = self.shared.waiting.clone();
        Some(async move { waiting.cancellation(Some(session), &id).await })
    }

    /// What decides at the deadline whether the call goes on.
    pub fn question_clock(&self) -> Option<QuestionClock> {
        Some(QuestionClock {
            session: self.session.as_ref().filter(|_| self.may_be_asked)?.key,
            patience: self.patience,
            latest: self.latest,
        })
    }

    /// For a message of the gateway's own to the server.
    pub fn context(&self) -> Context {
        Context {
            upstreams: Upstreams {
                http: self.http.clone().unwrap_or_default(),
                stdio: self.shared.stdio.clone(),
                credentials: self.shared.credentials.clone(),
            },
            bounds: self.shared.bounds(),
            share: Some(self.caller.bytes.clone()),
        }
    }
    /// The server reports progress: it has its whole timeout again.
    pub fn renew_deadline(&mut self) {
        let renewed = (clock::instant() + self.patience).min(self.latest);
        self.deadline = self.deadline.max(renewed);
    }
    /// The server has had to wait for the gateway or the client, which its timeout does not count.
    pub fn excuse_wait(&mut self, since: Instant) {
        self.deadline = (self.deadline + clock::since(since)).min(self.latest);
    }
    /// Ready once a stop or a revocation has ended the call.
    pub fn poll_cut(&mut self, cx: &task::Context<'_>) -> Poll<()> {
        self.cut.poll(cx, &self.shared, &self.caller)
    }
    /// What a client that leaves means for the server (docs/src/protocol.md#cancellation).
    pub fn after_client(&self) -> AfterClient {
        match self.kind {
            ExchangeKind::Request | ExchangeKind::List if self.answered => AfterClient::Over,
            ExchangeKind::Request | ExchangeKind::List => match self.era {
                Era::Legacy if self.shared.sole_client.is_none() => AfterClient::GoesOn,
                // A sole client leaves a request only by cancelling it.
                Era::Legacy | Era::Modern => AfterClient::Cancelled,
            },
            // A cancellation that a client sends before it exits must arrive.
            ExchangeKind::Close | ExchangeKind::Other => AfterClient::GoesOn,
            ExchangeKind::Initialize | ExchangeKind::Stream | ExchangeKind::Listen { .. } => {
                AfterClient::Over
            }
        }
    }
    /// Whether the client has left and the server is to stop.
    pub fn is_abandoned(&self) -> bool {
        self.left.get() && self.after_client() != AfterClient::GoesOn
    }
    /// The phase of a shutdown that ends this exchange: endless streams and calls that nobody waits for end first.
    pub fn last_phase(&self) -> Phase {
        match self.kind.is_endless() || self.left.get() {
            true => Phase::Stopping,
            false => Phase::Ended,
        }
    }
}

/// Keeps a call's timeout from running while its session has a question open at the server.
#[derive(Clone, Copy)]
pub struct QuestionClock {
    session: u64,
    patience: Duration,
    latest: Instant,
}

impl QuestionClock {
    /// The next deadline of a call whose deadline has come; `None`: its time is over. The server has its whole timeout again
    /// after an answer.
    pub async fn extended(self, shared: &SharedState, caller: &Caller) -> Option<Instant> {
        let claims = shared.sessions.claims(&caller.grant.id, &caller.server);
        let since = claims.since_last_question(self.session).await?;
        let now = clock::instant();
        let deadline = (now + self.patience.checked_sub(since)?).min(self.latest);
        (deadline > now).then_some(deadline)
    }
}

impl Exchange {
    /// What the server's messages are read against.
    #[inline]
    pub fn awaited(&self) -> Awaited<'_> {
        let terms = &*self.terms;
        Awaited {
            request: match terms.kind {
                ExchangeKind::Initialize => RequestKind::Initialize,
                ExchangeKind::List => RequestKind::ToolList,
                ExchangeKind::Stream => RequestKind::Stream,
                ExchangeKind::Request if matches!(terms.task, TaskRole::AsksState(_)) => {
                    RequestKind::TaskState
                }
                ExchangeKind::Listen { .. }
                | ExchangeKind::Close
                | ExchangeKind::Request
                | ExchangeKind::Other => RequestKind::Other,
            },
            id: terms.id.as_deref(),
            era: terms.era,
            policy: terms.policy.as_deref(),
            rules: terms.rules.as_deref(),
            status: self.recorder.upstream_status(),
            has_tags: terms.has_tags(),
            notes_sequel: terms.shares_tasks
                || terms.link.is_some()
                || terms.paid.is_some()
                || terms.rules.is_some(),
            notes_tools: terms.notes_tools,
            takes_question: terms.continuation.is_some(),
            is_translated: terms.is_translated,
            naming: terms.caller.is_member.then(|| Naming {
                server: &terms.caller.server,
                in_requests: terms.names_in_requests,
                in_result: terms.names_in_result,
            }),
            generation: terms.generation,
            is_own_stream: terms.is_own_stream,
            bounds: &terms.scan,
            bytes_max: terms.reply_bytes,
        }
    }
    /// The response in the place of one that the masks or `result_max` could not check. `None`: there are no such rules.
    #[cold]
    pub fn withheld(&mut self, detail: &str) -> Option<Vec<u8>> {
        let awaited = self.awaited();
        let id = awaited.id.filter(|_| {
            awaited.screens()
                && !self.terms.answered
                && awaited
                    .rules
                    .is_some_and(|rules| rules.response != ResponseKind::Definitions)
        })?;
        let response = replies::withheld(
            id,
            self.terms.calls_tool,
            self.terms.era,
            &format!("the gateway cannot check it ({detail})"),
        );
        self.recorder.screened(
            Findings {
                is_withheld: true,
                ..Findings::default()
            },
            false,
        );
        Some(response)
    }
    /// Settles if the server's HTTP status alone says what became of the call.
    pub fn settle_by_status(&mut self) {
        if let Some(outcome) = outcome_of_status(self.recorder.upstream_status()) {
            self.recorder.settle(outcome);
        }
    }
}

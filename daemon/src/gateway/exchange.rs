//! What lasts until the server is done with a message: permits, reserved quota, record, deadline.

use super::{
    access::Caller,
    error::LocalReply,
    record::Recorder,
    route::Target,
    state::SharedState,
    stopped::{self, CutWatch},
};
use crate::{
    drain::{Drain, Phase},
    http_client::HttpClient,
    permit::Permit,
    sessions::{Claims, RequestInFlight, Session},
    upstream::{
        Call, Context, Upstreams,
        bridge::Requester,
        client::Client,
        duplex::{CANCEL_GRACE, message::cancel},
    },
    view::{Binding, View},
};
use bytes::Bytes;
use proto::{
    admit::PaidCall,
    http1::Fields,
    id::ServerName,
    limit::Outcome,
    mcp::Era,
    policy::{Code, Policy},
    replies::{Asked, Awaited, outcome_of_status},
    scan::{Envelope, Kind, Value},
    tagged_id::tagged,
};
use smallvec::SmallVec;
use std::{
    cell::Cell,
    future::poll_fn,
    pin::Pin,
    rc::Rc,
    sync::Arc,
    task::{self, Poll, ready},
    time::{Duration, Instant},
};
use tokio::time::timeout;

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
    /// Whether a JSON reply is checked before any of it goes on.
    pub fn is_read_whole(&self) -> bool {
        match self {
            Self::Initialize | Self::List | Self::Stream | Self::Listen { .. } => true,
            Self::Close | Self::Request | Self::Other => false,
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
    pub target: Option<Target>,
    pub calls_tool: bool,
    /// What a question of the server would let its client continue.
    pub paid: Option<PaidCall>,
    /// The reply may be a task, at a server where other grants could name it.
    pub shares_tasks: bool,
    pub session: Option<Session>,
    /// Of a request in a session at an HTTP server, until it is answered.
    pub in_session: Option<RequestInFlight>,
    /// The connections over which such a request is cancelled.
    pub http: Option<Rc<HttpClient>>,
    /// For the reply that begins a session.
    pub session_id: Option<Arc<str>>,
    pub policy: Option<Arc<Policy>>,
    /// The server whose list of tools this is, if the policy names tools or needs the types that they declare.
    pub declares: Option<ServerName>,
    /// The revision of the view that the exchange was last checked by.
    pub view: u64,
    pub scan: proto::scan::Bounds,
    pub reply_bytes: usize,
    pub deadline: Instant,
    /// Progress moves the deadline, up to this time.
    pub latest: Instant,
    /// How long a client may leave a stream unread.
    pub patience: Duration,
    /// The final reply has passed.
    pub answered: bool,
    /// The client has received an event's id and may request the rest of a broken stream.
    pub resumable: bool,
    pub left: ClientLeft,
    pub cut: CutWatch,
    pub permits: SmallVec<[Permit; 4]>,
}

pub enum Outgoing {
    Call(Call),
    /// Opens the session's stream.
    Stream(Fields),
    Bridged(Box<(Call, Requester)>),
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
        let needs_list = |policy: &Arc<Policy>| policy.reads_arguments() || policy.names_tools();
        let declares = (matches!(kind, ExchangeKind::List)
            && binding.policy.as_ref().is_some_and(needs_list))
        .then(|| binding.server.name.clone());
        let now = Instant::now();
        Box::new(Self {
            shared: shared.clone(),
            caller: caller.clone(),
            kind,
            id,
            era,
            outgoing: None,
            sent: false,
            target: None,
            calls_tool: false,
            paid: None,
            shares_tasks: false,
            session: None,
            in_session: None,
            http: None,
            session_id: None,
            declares,
            policy: binding.policy.clone(),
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
    pub fn claims(&self) -> Claims {
        self.shared
            .sessions
            .claims(&self.caller.grant.id, &self.caller.server)
    }
    /// For a message of the gateway's own to the server.
    fn context(&self, http: Rc<HttpClient>) -> Context {
        Context {
            upstreams: Upstreams {
                http,
                stdio: self.shared.stdio.clone(),
                credentials: self.shared.credentials.clone(),
            },
            bounds: self.shared.bounds(),
            share: None,
        }
    }
    /// The server reports progress: it has its whole timeout again.
    pub fn renew_deadline(&mut self) {
        let renewed = (Instant::now() + self.patience).min(self.latest);
        self.deadline = self.deadline.max(renewed);
    }
    /// What a client that leaves means for the server (docs/src/protocol.md#cancellation).
    pub fn after_client(&self) -> AfterClient {
        match self.kind {
            ExchangeKind::Request | ExchangeKind::List if self.answered => AfterClient::Over,
            ExchangeKind::Request | ExchangeKind::List => match self.era {
                Era::Legacy => AfterClient::GoesOn,
                Era::Modern => AfterClient::Cancelled,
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

impl Exchange {
    /// What the server's messages are read against.
    pub fn awaited(&self) -> Awaited<'_> {
        let terms = &*self.terms;
        Awaited {
            asked: match terms.kind {
                ExchangeKind::Initialize => Asked::Initialize,
                ExchangeKind::List => Asked::ToolList,
                ExchangeKind::Stream => Asked::Stream,
                ExchangeKind::Listen { .. }
                | ExchangeKind::Close
                | ExchangeKind::Request
                | ExchangeKind::Other => Asked::Other,
            },
            id: terms.id.as_deref(),
            era: terms.era,
            policy: terms.policy.as_deref(),
            has_failed: self.recorder.upstream_status() >= 400,
            may_go_on: terms.shares_tasks || terms.paid.is_some(),
            bounds: &terms.scan,
        }
    }
    /// Settles if the server's HTTP status alone says what became of the call.
    pub fn settle_by_status(&mut self) {
        if let Some(outcome) = outcome_of_status(self.recorder.upstream_status()) {
            self.recorder.settle(outcome);
        }
    }
    /// Ends with the gateway's own reply.
    pub fn reject(mut self, reply: LocalReply) -> LocalReply {
        let upstream = self.recorder.upstream_status();
        self.recorder.answered(&reply);
        if reply.label == Code::Stopped.as_str() {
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
    }
    /// The client has left and the connection to the server is closed.
    pub fn end_abandoned(mut self) {
        self.recorder.client_left();
        if !self.terms.sent {
            self.recorder.settle(Outcome::Unsent);
        } else if self.terms.after_client() == AfterClient::Cancelled {
            self.keep_permits();
        }
    }
    /// Ready once a stop has cut the exchange.
    pub fn poll_cut(&mut self, cx: &task::Context<'_>) -> Poll<()> {
        let Terms {
            cut,
            shared,
            caller,
            ..
        } = &mut *self.terms;
        ready!(cut.poll(cx, shared, caller));
        self.cut();
        Poll::Ready(())
    }
    /// A stop ends the call, and its server is told. Returns the reply for a client that has none yet.
    #[cold]
    pub fn cut(&mut self) -> LocalReply {
        let terms = &*self.terms;
        let (id, request) = (terms.id.as_deref(), self.recorder.request());
        let reply = stopped::cut_reply(id, terms.calls_tool, terms.era, request);
        if let (Some(id), Some(session)) = (id, &terms.session) {
            let direct = terms.target.as_ref().and_then(Target::direct);
            match (direct, &terms.caller.upstream) {
                (Some(connection), Some((server, _))) if connection.is_held() => {
                    let client = Client::new(connection.clone(), session.version, server);
                    let (notice, context) = (cancel(id, "stopped"), terms.context(Rc::default()));
                    tokio::task::spawn_local(async move {
                        let _ = timeout(CANCEL_GRACE, client.tell(&notice, &context)).await;
                    });
                }
                _ => terms.shared.waiting.cancel(session.key, id),
            }
        }
        self.recorder.stopped();
        match self.terms.sent {
            true => self.time_out(),
            false => self.recorder.settle(Outcome::Unsent),
        }
        reply
    }
    /// The call has missed its deadline. In a session a closed connection cancels nothing, so the server is told.
    #[cold]
    pub fn time_out(&mut self) {
        let terms = &*self.terms;
        if let (Some(request), Some(id), Some(session)) =
            (&terms.in_session, &terms.id, &terms.session)
            && let (Some(http), Some((server, _))) = (terms.http.clone(), &terms.caller.upstream)
            && let Some(connection) = terms.target.as_ref().and_then(Target::direct)
            && terms.shared.drain.phase() < Phase::Ended
        {
            let context = terms.context(http);
            let id = request
                .tag
                .map_or_else(|| id.to_vec(), |tag| tagged(id, tag));
            Client::new(connection.clone(), session.version, server).cancel(&id, &context);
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
        self.keep(permits, Instant::now() + CANCEL_GRACE);
    }
    /// The stream is over but the call is not: its client may fetch the reply from any node, or never. Limits on calls in flight
    /// count it for as long as it may last.
    pub fn detach(&mut self) {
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
        tokio::task::spawn_local(async move {
            let mut phases = shared.drain.subscribe();
            tokio::select! {
                () = tokio::time::sleep_until(until.into()) => {}
                () = Drain::reached(&mut phases, Phase::Stopping) => {}
            }
            drop(permits);
        });
    }
}

//! The front for a client that exchanges lines, on the standard input and output of `tollgate wrap` and `tollgate connect`.
//!
//! [`LineFront::accept`] gives each message a task, which adds the headers that a client of streamable HTTP would send and
//! takes the message through the same stages as any request. The tasks take turns in the order of
//! their messages, and each keeps its turn until its message is on its way or needs a person.
//! The replies become lines again by way of `one_stream`.

mod order;
mod remarks;

use super::one_stream::{self, INTERNAL_ERROR, ReplyPart, ReplyReader, in_session};
use crate::{
    gateway::{
        call::Request,
        caller::identify,
        merge,
        request::{
            account, context::RequestContext, hook_receipt::HookReceipt, record::Recorder,
            sole_client::SoleClient, state::Worker,
        },
    },
    servers::{
        sessions::Session,
        upstream::{
            client,
            duplex::message::RequestKey,
            messages::{add_header, flatten},
        },
    },
};
use bytes::Bytes;
use daemon_base::{
    budget::BUDGET_POLL, drain::Phase, logs::tell_user, tasks::spawn_local, view::Credential,
};
use http::Method;
use proto::{
    http1::{FieldName, Fields},
    mcp::{self, Capabilities, Violation},
    scan::{self, Body, Envelope, IdSearch, Sender, loose},
};
use std::{
    cell::{Cell, RefCell},
    collections::HashMap,
    pin::pin,
    rc::Rc,
    sync::Arc,
};
use tokio::{
    sync::{Mutex, Semaphore, mpsc, watch},
    task::{self, AbortHandle},
    time::sleep,
};

const INVALID_REQUEST: i64 = -32600;

pub struct LineFront {
    worker: Rc<Worker>,
    client: Arc<SoleClient>,
    /// The context that each request gets a copy of.
    caller: Box<RequestContext>,
    out: mpsc::Sender<Vec<u8>>,
    session: watch::Sender<Option<Arc<str>>>,
    /// A server at a URL gets each message on a connection of its own. This is locked during the handshake, so that none
    /// overtakes that.
    handshake: Mutex<()>,
    /// Locked by the message that no later one may overtake yet.
    turn: Mutex<()>,
    /// By id.
    open: RefCell<HashMap<RequestKey, OpenRequest>>,
    /// Bounds the tasks of messages. Without a permit, the client is not read.
    tasks: Arc<Semaphore>,
    /// Each message has a receiver until it is forwarded or answered.
    undecided: watch::Sender<()>,
    has_listed: Cell<bool>,
}

/// A request that its client may cancel.
struct OpenRequest {
    task: AbortHandle,
    /// A cancellation ends its task. In a command's session, the notification itself ends the request.
    is_aborted: bool,
    /// It is a subscription, which has no response while its client is there.
    is_endless: bool,
    is_cancelled: Rc<Cell<bool>>,
}

/// What the front must know of a message after the stages have taken it.
struct Heading {
    /// Of a request, as JSON text.
    id: Option<Vec<u8>>,
    is_handshake: bool,
    /// It is an answer or a cancellation. The message that has the turn may be waiting for it.
    may_overtake: bool,
    is_list: bool,
    receipt: Option<HookReceipt>,
    is_cancelled: Rc<Cell<bool>>,
}

impl LineFront {
    /// Serves the caller with this credential at this server, and sends its lines to `out`, without line ends.
    /// `None`: the worker's gateway has no sole client, or its view does not authorize the caller.
    pub fn start(
        worker: Rc<Worker>,
        credential: Credential,
        server: &str,
        out: mpsc::Sender<Vec<u8>>,
    ) -> Option<Rc<Self>> {
        let caller = identify::without_request(&worker.shared, credential, server)?;
        let front = Rc::new(Self {
            client: worker.shared.sole_client.clone()?,
            worker,
            out,
            session: watch::channel(None).0,
            handshake: Mutex::default(),
            turn: Mutex::default(),
            open: RefCell::default(),
            tasks: Semaphore::new(caller.view.bounds.calls_grant).into(),
            undecided: watch::channel(()).0,
            has_listed: Cell::default(),
            caller,
        });
        spawn_local(front.clone().listen());
        Some(front)
    }

    /// Takes the client's next line. It waits while too many messages, or too many bytes of them, are under way.
    pub async fn accept(self: &Rc<Self>, line: Bytes) {
        let bounds = &self.caller.view.bounds;
        while self.caller.caller.bytes.is_exceeded(bounds) {
            sleep(BUDGET_POLL).await;
        }
        let line = self.caller.caller.bytes.counted(line);
        let refusal = match scan::read(&line, &bounds.scan(), Sender::Client) {
            Ok(Body::One(message)) => return self.begin(&message, line.clone()).await,
            Ok(Body::Batch(_)) => {
                let why = "Batches are not supported: send one message on each line";
                return self
                    .print(mcp::error(None, INVALID_REQUEST, why, None))
                    .await;
            }
            Err(refusal) => refusal,
        };
        // If it is an answer, the server is the one that waits, and gets an error in its place.
        if let Some(answer) = loose::read(&line) {
            let why = format!("The reply was refused: {}", refusal.reason.text());
            let error = Bytes::from(mcp::error(Some(answer.id), INTERNAL_ERROR, &why, None));
            if let Ok(Body::One(message)) = scan::read(&error, &bounds.scan(), Sender::Client) {
                return self.begin(&message, error.clone()).await;
            }
        }
        let id = refusal.id.and_then(|id| line.get(id.start..id.end));
        self.print(Violation::unreadable(&refusal).to_error(id))
            .await;
    }

    /// Gives an error to whoever waits for a message that was too long to keep. `ends` has its first
    /// and its last bytes, in two halves.
    pub async fn refuse_long(self: &Rc<Self>, ends: &[u8], why: &str) {
        let (first, last) = ends.split_at(ends.len() / 2);
        let id_in = |object: &[u8]| Some(object.get(IdSearch::default().next(object)?)?.to_vec());
        // Only the members of the message itself are followed by a single closing brace.
        let closing = memchr::memchr_iter(b',', last).map(|at| [b"{", &last[at + 1..]].concat());
        let mut closing =
            closing.filter(|rest| serde_json::from_slice::<serde_json::Value>(rest).is_ok());
        let id = id_in(first).or_else(|| id_in(&closing.next()?));
        let id = id.filter(|id| RequestKey::read(id).is_some());
        let error = mcp::error(id.as_deref(), INVALID_REQUEST, why, None);
        let has = |key: &str| memchr::memmem::find(ends, key.as_bytes()).is_some();
        if id.is_some() && !has(r#""method""#) && (has(r#""result""#) || has(r#""error""#)) {
            self.accept(error.into()).await;
        } else {
            self.print(error).await;
        }
    }

    /// How many messages are neither forwarded nor answered yet.
    pub fn count_undecided(&self) -> usize {
        self.undecided.receiver_count()
    }

    /// The client has closed its end. Held calls are answered at once, and this returns when no message is left to forward.
    pub async fn end_input(&self) {
        self.worker.shared.drain.advance(Phase::Draining);
        self.undecided.closed().await;
    }

    /// Returns when every message has its reply.
    pub async fn replied(&self) {
        let all = u32::try_from(self.caller.view.bounds.calls_grant).unwrap_or(u32::MAX);
        let _ = self.tasks.acquire_many(all).await;
    }

    /// Answers the requests that are still open with this error, and returns how many there were.
    pub async fn give_up(&self, why: &str) -> usize {
        let mut open = self.open.take();
        open.retain(|_, request| !request.is_endless);
        self.client.end();
        open.values().for_each(|request| request.task.abort());
        for id in open.keys() {
            self.print(mcp::error(
                Some(id.to_json().as_bytes()),
                INTERNAL_ERROR,
                why,
                None,
            ))
            .await;
        }
        open.len()
    }

    /// Ends the session at the server.
    pub async fn end_session(&self) {
        if let Some(session) = self.session.send_replace(None) {
            let mut context = in_session(&self.caller, Some(&session));
            one_stream::without_body(&self.worker, &mut context, Method::DELETE).await;
        }
    }

    async fn listen(self: Rc<Self>) {
        // A command may speak before any request, and has one stream however often its client initializes.
        let of_command = self.client.command.as_ref().map(|_| {
            let session = self.begin_command_session(Capabilities::default());
            watch::channel(Some(session)).0
        });
        let sessions = of_command.as_ref().unwrap_or(&self.session).subscribe();
        let print = async |message| self.print(message).await;
        one_stream::listen(&self.worker, &self.caller, sessions, print).await;
    }

    /// A command gets the client's `initialize` like any other request. The stages still need a session, to know what the
    /// client can be asked and which held call it cancels.
    fn begin_command_session(&self, capabilities: Capabilities) -> Arc<str> {
        let holder = (self.worker.shared).holder(&self.caller.caller, self.caller.now);
        let session = Session::new(mcp::LEGACY[0], capabilities).seal(holder);
        self.session.send_replace(Some(session.clone()));
        session
    }

    async fn begin(self: &Rc<Self>, message: &Envelope<'_>, body: Bytes) {
        let Ok(permit) = self.tasks.clone().acquire_owned().await else {
            return;
        };
        let is_command = self.client.command.is_some();
        if is_command && message.method == "initialize" {
            self.begin_command_session(Capabilities::of(message));
        } else if message.method == "initialize"
            && let Some(info) = message.param("clientInfo")
            && let Ok(info) = serde_json::from_slice(info.raw())
        {
            client::introduce_as(info);
        }
        if let Some(id) = message.cancelled_request_id().and_then(RequestKey::read) {
            if let Some(request) = self.open.borrow_mut().remove(&id) {
                request.is_cancelled.set(true);
                if request.is_aborted {
                    request.task.abort();
                }
            }
            // Without a session, closing the call's connection has cancelled it.
            if !is_command && self.session.borrow().is_none() {
                return;
            }
        }
        let receipts = self
            .client
            .receipts
            .as_ref()
            .filter(|_| message.method == "tools/call");
        let heading = Heading {
            receipt: receipts.and_then(|take| take(message)),
            id: message.request_id().map(<[u8]>::to_vec),
            is_handshake: matches!(message.method, "initialize" | "notifications/initialized"),
            may_overtake: matches!(message.method, "" | "notifications/cancelled"),
            is_list: message.method == "tools/list",
            is_cancelled: Rc::default(),
        };
        let is_cancelled = heading.is_cancelled.clone();
        let key = message.request_id().and_then(RequestKey::read);
        let headers = match is_command {
            true => Fields::default(),
            false => Self::headers(message),
        };
        let undecided = self.undecided.subscribe();
        let front = self.clone();
        let own_key = key.clone();
        let task = spawn_local(async move {
            front.exchange(body, headers, heading, undecided).await;
            let mut open = front.open.borrow_mut();
            // The client may have used the id again.
            if let Some(key) = own_key
                && (open.get(&key)).is_some_and(|request| request.task.id() == task::id())
            {
                open.remove(&key);
            }
            drop(permit);
        });
        if let Some(key) = key {
            let request = OpenRequest {
                task: task.abort_handle(),
                is_aborted: !is_command || message.meta_version.is_some(),
                is_endless: message.mcp_method().is_endless(),
                is_cancelled,
            };
            self.open.borrow_mut().insert(key, request);
        }
    }

    /// The headers in which a request of 2026-07-28 repeats parts of its body.
    fn headers(message: &Envelope<'_>) -> Fields {
        let mut headers = Fields::default();
        let Some(version) = &message.meta_version else {
            return headers;
        };
        add_header(
            &mut headers,
            FieldName::McpProtocolVersion.as_str(),
            version,
        );
        add_header(&mut headers, FieldName::McpMethod.as_str(), message.method);
        if let Some(name) = mcp::mirrored_name(message) {
            add_header(&mut headers, FieldName::McpName.as_str(), &name);
        }
        headers
    }

    /// Takes one message through the stages, and prints its reply.
    async fn exchange(
        &self,
        body: Bytes,
        headers: Fields,
        heading: Heading,
        undecided: watch::Receiver<()>,
    ) {
        let mut turn = None;
        if !heading.may_overtake {
            turn = self.turn.try_lock().ok();
            if turn.is_none() {
                turn = self.wait_for_turn().await;
                // Its cancellation has overtaken it, and has meant nothing to the server.
                if heading.is_cancelled.get() {
                    return;
                }
            }
        }
        let mut handshake = None;
        if self.client.command.is_none() {
            let turn = self.handshake.lock().await;
            handshake = heading.is_handshake.then_some(turn);
        }
        let mut context = in_session(&self.caller, self.session.borrow().as_deref());
        headers
            .iter()
            .for_each(|field| context.headers.append(field));
        context.lacks_param_headers = self.client.command.is_none();
        account::bind(&mut context);
        let recorder = Recorder::begin(&self.worker, &mut context, &Method::POST).await;
        let Some(report) = recorder.report().cloned() else {
            return;
        };
        if let Some(receipt) = heading.receipt {
            let _ = report.receipt.set(receipt);
        }
        report.keep_until_forwarded(undecided);
        report.watch_cancellation(heading.is_cancelled.clone());
        let request = Request::Message(body);
        let reply = {
            let running = pin!(merge::run(&self.worker, &mut context, request, recorder));
            self.in_turn(turn, &report, running).await
        };
        if let Some(session) = reply.headers.get(FieldName::McpSessionId) {
            self.session.send_replace(Some(session.into()));
        }
        drop(handshake);
        let Some(id) = &heading.id else {
            return report.take_failure().into_iter().for_each(tell_user);
        };
        let status = reply.status;
        let (mut reader, _) = ReplyReader::open(&self.worker, &context, id, reply);
        let response = loop {
            match reader.next().await {
                ReplyPart::Message(message) => self.print(message).await,
                ReplyPart::Response(response) => break Ok(response),
                ReplyPart::Failure(why) => break Err(why),
                ReplyPart::Cancelled => return report.note_response(),
            }
        };
        if reader.was_resumed() {
            report.take_failure();
        }
        let response = match self.explained(response, status, &report) {
            Ok(response) => {
                report.note_response();
                response
            }
            Err(why) => {
                tell_user(&why);
                mcp::error(Some(id), INTERNAL_ERROR, &why, None)
            }
        };
        if heading.is_list {
            self.warn_of_unmatched_names(&response);
        }
        self.print(response).await;
        reader.finish().await;
    }

    async fn print(&self, mut message: Vec<u8>) {
        flatten(&mut message);
        let _ = self.out.send(message).await;
    }
}

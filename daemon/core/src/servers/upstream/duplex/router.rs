//! Where each message of a child goes: to exactly one place (the rule is in the module's documentation).

use super::{
    Undelivered, WAITING, WAITING_BYTES,
    event_queue::EventQueue,
    lock,
    memory::SessionMemory,
    message::{self, Message, RequestKey},
    outgoing::Outgoing,
    pending::{CallLife, CallResult, PendingCall, PendingReply, Rejected, gone, whole},
    state::State,
};
use crate::servers::upstream::{Error, ErrorKind, ExpectedReply, ListChanges, Reply};
use bytes::Bytes;
use daemon_base::clock;
use proto::scan;
use std::{
    sync::{
        Arc, Mutex, OnceLock, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Instant,
};
use tokio::{
    runtime::Handle,
    sync::{Notify, oneshot},
};

/// The requests in flight and the streams of one process.
pub struct Router {
    state: Mutex<State>,
    /// Wakes the timekeeper when an earlier deadline appears.
    pub timer: Notify,
    /// Whether anything was ever answered.
    pub answered: AtomicBool,
    runtime: Handle,
    undelivered: Arc<Undelivered>,
    bounds: scan::Bounds,
    pub memory: SessionMemory,
    pub list_changes: OnceLock<ListChanges>,
    this: Weak<Router>,
}

/// Where one message goes next.
enum Destination {
    /// It is there, or nobody wants it.
    Done,
    Stream {
        queue: EventQueue,
        message: Bytes,
        /// It is the reply: the stream ends behind it.
        last: bool,
        /// If the stream closes meanwhile, another place is looked for.
        again: bool,
    },
}

impl Router {
    /// A router whose streams live on the current runtime.
    pub fn new(undelivered: Arc<Undelivered>, bounds: scan::Bounds) -> Arc<Self> {
        Arc::new_cyclic(|this| Self {
            state: Mutex::default(),
            timer: Notify::new(),
            answered: AtomicBool::new(false),
            runtime: Handle::current(),
            undelivered,
            bounds,
            memory: SessionMemory::default(),
            list_changes: OnceLock::new(),
            this: this.clone(),
        })
    }

    /// Registers a request that is about to be written under the id `private`. The caller queues `line` right after.
    pub fn register(
        &self,
        private: &RequestKey,
        expects: ExpectedReply,
        life: CallLife,
        line: Arc<Outgoing>,
        in_flight_max: usize,
        may_repeat_id: bool,
    ) -> Result<oneshot::Receiver<CallResult>, Rejected> {
        // The scanner has refused every id that is neither a text nor an integer.
        let id = RequestKey::read(&expects.id).ok_or(Rejected::Duplicate)?;
        let mut state = lock(&self.state);
        if let Some(reason) = &state.closed {
            return Err(Rejected::Gone(reason.clone()));
        }
        let earlier = state.ids.get(&id).and_then(|key| state.calls.get(key));
        if !may_repeat_id && earlier.is_some_and(|call| call.cancelled.is_none()) {
            return Err(Rejected::Duplicate);
        }
        if state.calls.len() >= in_flight_max {
            return Err(Rejected::Full);
        }
        state.seq += 1;
        let (sender, receiver) = oneshot::channel();
        let call = PendingCall {
            seq: state.seq,
            id: id.clone(),
            expects,
            life,
            cancelled: None,
            line,
            reply: PendingReply::Waiting(sender),
        };
        state.ids.insert(id, private.clone());
        state.calls.insert(private.clone(), call);
        self.wake_by(&mut state, life.deadline);
        Ok(receiver)
    }

    fn wake_by(&self, state: &mut State, at: Instant) {
        if state.next_wake.is_none_or(|next| at < next) {
            state.next_wake = Some(at);
            self.timer.notify_one();
        }
    }

    /// Turns a request that still waits into an event stream; `None` when it has been answered meanwhile.
    pub fn stream_of(&self, private: &RequestKey) -> Option<Reply> {
        let mut state = lock(&self.state);
        let call = state.calls.get(private);
        call.filter(|call| matches!(call.reply, PendingReply::Waiting(_)))?;
        let (_, response, _) = self.start_stream(&mut state, private)?;
        Some(response)
    }

    /// Makes a call's reply a stream; gives back the sender that waited.
    fn start_stream(
        &self,
        state: &mut State,
        key: &RequestKey,
    ) -> Option<(EventQueue, Reply, Option<oneshot::Sender<CallResult>>)> {
        let initialize = state.calls.get(key)?.expects.is_initialize;
        // Nothing but its own messages belongs on the reply to initialize: the client is not ready yet.
        let first = if state.get.is_none() && !initialize {
            state.take_waiting()
        } else {
            Vec::new()
        };
        let call = state.calls.get_mut(key)?;
        let (queue, response, pump) =
            EventQueue::open(first, Some(call.life.latest), self.memory.clone());
        self.runtime.spawn(pump);
        let waiting =
            match std::mem::replace(&mut call.reply, PendingReply::Streaming(queue.clone())) {
                PendingReply::Waiting(sender) => Some(sender),
                PendingReply::Streaming(_) => None,
            };
        Some((queue, response, waiting))
    }

    /// Opens the session's own stream, in place of the one that may be open.
    pub fn open_get(&self) -> Result<Reply, Error> {
        let mut state = lock(&self.state);
        if let Some(reason) = &state.closed {
            return Err(gone(reason));
        }
        let waiting = state.take_waiting();
        // The GET stream has no end, so what it holds must not make the process wait.
        let (queue, response, pump) = EventQueue::open(waiting, None, SessionMemory::default());
        let older = state.get.replace(queue);
        drop(state);
        if let Some(older) = older {
            older.leave();
        }
        let this = self.this.clone();
        self.runtime.spawn(async move {
            let rest = pump.await;
            if let Some(router) = this.upgrade() {
                router.put_back(rest);
            }
        });
        Ok(response)
    }

    /// Messages that a closed stream did not deliver go to the newer one, or wait for it.
    fn put_back(&self, rest: Vec<Bytes>) {
        let mut state = lock(&self.state);
        if state.get.as_ref().is_some_and(EventQueue::is_closed) {
            state.get = None;
        }
        if rest.is_empty() || state.closed.is_some() {
            return;
        }
        let rest = match &state.get {
            Some(get) => match get.prepend(rest) {
                Ok(()) => return,
                Err(rest) => rest,
            },
            None => rest,
        };
        for message in rest.into_iter().rev() {
            state.waiting_bytes += message.len();
            state.waiting.push_front(message);
        }
        self.trim_waiting(&mut state);
    }

    pub fn has_get(&self) -> bool {
        let state = lock(&self.state);
        state.get.as_ref().is_some_and(|get| !get.is_closed())
    }

    /// A message of Tollgate's own for the session's stream, if one is open and has room.
    pub fn inject(&self, message: &Bytes) -> bool {
        let get = lock(&self.state).get.clone();
        get.is_some_and(|get| get.try_send(message))
    }

    /// Brings a message of the server to its place.
    pub async fn deliver(&self, kind: &Message, message: Bytes) {
        loop {
            match self.place(kind, &message) {
                Destination::Done => return,
                Destination::Stream {
                    queue,
                    message,
                    last,
                    again,
                } => {
                    let sent = queue.send(&message).await;
                    if last {
                        queue.finish();
                    }
                    if sent.is_ok() || !again {
                        return;
                    }
                }
            }
        }
    }

    fn place(&self, kind: &Message, message: &Bytes) -> Destination {
        let mut guard = lock(&self.state);
        let state = &mut *guard;
        match kind {
            Message::ReplyToNobody => self.unmatched(),
            Message::Reply(id) => match state.remove(&state.known(id)) {
                None => self.unmatched(),
                Some(call) => self.reply(call, message),
            },
            Message::Progress(token) => {
                let token = &*state.known(token);
                match state.calls.get_mut(token) {
                    None => self.anywhere(state, kind, message),
                    Some(call) => {
                        call.life.renew(clock::instant());
                        let client_token = call.expects.progress_token.as_deref();
                        let client_token = client_token.unwrap_or_default();
                        let message =
                            message::with_progress_token(message, client_token, &self.bounds);
                        match (self.stream_for(state, token), message) {
                            (Some(queue), Ok(message)) => Destination::Stream {
                                queue,
                                message: message.into(),
                                last: false,
                                again: false,
                            },
                            _ => Destination::Done,
                        }
                    }
                }
            }
            Message::Request | Message::Notification => self.anywhere(state, kind, message),
        }
    }

    fn reply(&self, call: PendingCall, message: &Bytes) -> Destination {
        self.answered.store(true, Relaxed);
        let message = match scan::loose::with_id(message, &call.expects.id) {
            Ok(message) => self.memory.counted(message.into()),
            Err(refusal) => {
                call.end(refused(refusal.reason.text()));
                return Destination::Done;
            }
        };
        match call.reply {
            PendingReply::Streaming(queue) => Destination::Stream {
                queue,
                message,
                last: true,
                again: false,
            },
            PendingReply::Waiting(sender) => {
                // The client may be gone: then nobody wants it.
                let _ = sender.send(Ok(whole(&message)));
                Destination::Done
            }
        }
    }

    /// The stream of a request in flight, opened now if it still waits; `None` when its client is gone.
    fn stream_for(&self, state: &mut State, id: &RequestKey) -> Option<EventQueue> {
        match &state.calls.get(id)?.reply {
            PendingReply::Streaming(queue) => {
                return (!queue.is_closed()).then(|| queue.clone());
            }
            PendingReply::Waiting(sender) if sender.is_closed() => return None,
            PendingReply::Waiting(_) => {}
        }
        let (queue, response, waiting) = self.start_stream(state, id)?;
        // A client that left at this very moment drops the body, and the pump closes the stream.
        let _ = waiting?.send(Ok(response));
        Some(queue)
    }

    /// A place for what belongs to no request: the session's stream, else the newest request that streams, else (for
    /// a request of the server, which somebody must answer) the newest that can stream, else the queue.
    fn anywhere(&self, state: &mut State, kind: &Message, message: &Bytes) -> Destination {
        if let Some(get) = state.get.clone().filter(|get| !get.is_closed()) {
            return Destination::Stream {
                queue: get,
                message: message.clone(),
                last: false,
                again: true,
            };
        }
        let newest = |streaming: bool| {
            let fits = |call: &&PendingCall| match &call.reply {
                PendingReply::Streaming(queue) => streaming && !queue.is_closed(),
                PendingReply::Waiting(sender) => {
                    !streaming && !sender.is_closed() && !call.expects.is_initialize
                }
            };
            let call = state
                .calls
                .iter()
                .filter(|(_, call)| fits(call))
                .max_by_key(|(_, call)| call.seq)?;
            Some(call.0.clone())
        };
        let id = match newest(true) {
            None if *kind == Message::Request => newest(false),
            found => found,
        };
        match id.and_then(|id| self.stream_for(state, &id)) {
            Some(queue) => Destination::Stream {
                queue,
                message: message.clone(),
                last: false,
                again: true,
            },
            None => {
                state.waiting_bytes += message.len();
                state.waiting.push_back(message.clone());
                self.trim_waiting(state);
                Destination::Done
            }
        }
    }

    fn unmatched(&self) -> Destination {
        self.undelivered.unmatched.fetch_add(1, Relaxed);
        Destination::Done
    }

    fn trim_waiting(&self, state: &mut State) {
        while state.waiting.len() > WAITING || state.waiting_bytes > WAITING_BYTES {
            let Some(oldest) = state.waiting.pop_front() else {
                break;
            };
            state.waiting_bytes -= oldest.len();
            self.undelivered.dropped.fetch_add(1, Relaxed);
        }
    }

    /// Whether the reply to this request passes whatever its result holds: only the caller reads it.
    pub fn passes_unread(&self, private: &RequestKey) -> bool {
        let state = lock(&self.state);
        let call = state.calls.get(&*state.known(private));
        call.is_some_and(|call| !call.expects.is_list && !call.expects.is_initialize)
    }

    /// Ends the request that a refused line answers.
    pub fn refuse(&self, id: &RequestKey, reason: &str) {
        self.fail(id, refused(reason));
    }

    /// Ends a request with an error.
    pub fn fail(&self, private: &RequestKey, error: Error) {
        let mut state = lock(&self.state);
        let private = state.known(private);
        let call = state.remove(&private);
        drop(state);
        if let Some(call) = call {
            call.end(error);
        }
    }

    pub fn has_calls(&self) -> bool {
        !lock(&self.state).calls.is_empty()
    }

    /// Whether a request with this id of its client is in flight.
    pub fn has_call(&self, id: &[u8]) -> bool {
        RequestKey::read(id).is_some_and(|id| lock(&self.state).ids.contains_key(&id))
    }

    pub fn waits_for(&self, private: &RequestKey) -> bool {
        lock(&self.state).calls.contains_key(private)
    }

    /// Ends the request that a dropped line may have answered, where there is but one.
    pub fn refuse_only(&self, reason: &str) {
        let only = {
            let state = lock(&self.state);
            let mut ids = state.calls.keys();
            ids.next().cloned().filter(|_| ids.next().is_none())
        };
        if let Some(id) = only {
            self.refuse(&id, reason);
        }
    }

    /// Ends the request whose private id stands behind an `"id"` in these parts of a dropped line, unless that has a method.
    pub fn refuse_named(&self, parts: &[u8], reason: &str) {
        // JSON lets a key be written with escapes.
        let text = String::from_utf8_lossy(parts)
            .replace(r"\u0069", "i")
            .replace(r"\u0064", "d");
        if text.contains(r#""method""#) && !text.contains(r#""result""#) {
            return;
        }
        let values = text.split(r#""id""#).skip(1).filter_map(|rest| {
            rest.trim_start()
                .strip_prefix(':')?
                .split([',', '}'])
                .next()
        });
        let mut ids = values.filter_map(|value| RequestKey::read(value.trim().as_bytes()));
        if let Some(id) = ids.find(|id| self.waits_for(id)) {
            self.refuse(&id, reason);
        }
    }

    /// The client has cancelled the request with this id of its own: a reply may still come until `until`, then the request
    /// ends without one. Returns the id that the server knows.
    pub fn cancelled(&self, id: &RequestKey, until: Instant) -> Option<RequestKey> {
        let mut state = lock(&self.state);
        let private = state.ids.get(id)?.clone();
        let call = state.calls.get_mut(&private)?;
        call.cancelled.get_or_insert(until);
        let ends = call.ends();
        self.wake_by(&mut state, ends);
        Some(private)
    }

    /// Ends the requests whose deadline has passed. Returns the `notifications/cancelled` to write and when to come
    /// back.
    pub fn expire(&self, now: Instant) -> (Vec<Vec<u8>>, Option<Instant>) {
        let mut state = lock(&self.state);
        if let Some(waited_at) = self.memory.waited_at() {
            // A server is not late while the gateway does not read what it sends.
            state
                .calls
                .values_mut()
                .for_each(|call| call.life.renew(waited_at));
        }
        let due = |call: &PendingCall| call.ends() <= now;
        let late: Vec<RequestKey> = state
            .calls
            .iter()
            .filter(|(_, call)| due(call))
            .map(|(id, _)| id.clone())
            .collect();
        let late: Vec<_> = late
            .into_iter()
            .filter_map(|id| state.remove(&id).map(|call| (id, call)))
            .collect();
        state.next_wake = state.calls.values().map(PendingCall::ends).min();
        let next = state.next_wake;
        drop(state);
        let mut notices = Vec::new();
        for (id, call) in late {
            let unsent = call.line.withdraw();
            if call.cancelled.is_some() {
                call.end_without_reply();
                continue;
            }
            // MCP: initialize must not be cancelled.
            if !unsent && !call.expects.is_initialize {
                notices.push(message::cancel(id.to_json().as_bytes(), "timeout"));
            }
            call.end(Error {
                kind: ErrorKind::Timeout,
                unsent,
                detail: "no reply before the deadline".into(),
            });
        }
        (notices, next)
    }

    /// New requests and streams are refused from now on; what is in flight goes on.
    pub fn shut(&self, reason: &str) {
        lock(&self.state)
            .closed
            .get_or_insert_with(|| reason.to_owned());
    }

    /// Why it was shut.
    pub fn shut_reason(&self) -> Option<String> {
        lock(&self.state).closed.clone()
    }

    /// Ends everything in flight: nothing more will come.
    pub fn close(&self, reason: &str) {
        self.close_as(ErrorKind::Protocol, reason);
    }

    /// Like [`Self::close`], with the kind of error that the calls in flight get.
    pub fn close_as(&self, kind: ErrorKind, reason: &str) {
        self.shut(reason);
        let mut state = lock(&self.state);
        let calls: Vec<PendingCall> = state.calls.drain().map(|(_, call)| call).collect();
        state.ids.clear();
        state.take_waiting();
        let get = state.get.take();
        drop(state);
        for call in calls {
            let unsent = call.line.withdraw();
            call.end(Error {
                kind,
                unsent,
                detail: format!("the process ended: {reason}"),
            });
        }
        if let Some(get) = get {
            get.finish();
        }
    }
}

fn refused(reason: &str) -> Error {
    Error {
        kind: ErrorKind::Protocol,
        unsent: false,
        detail: format!("the server's reply was refused: {reason}"),
    }
}

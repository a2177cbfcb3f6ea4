//! The server's own stream of a [`Bridge`], which stays open from its first use until the end.
//!
//! The first [`Listening`] or call starts a task that reads the stream, and opens it again when the
//! server ends it. The gateway never closes it early, because the server listens too: it may ping
//! there, or take a closed stream for a client that has left. The stream of a process or of
//! HTTP+SSE costs nothing, and is read from the start.

use super::Bridge;
use crate::servers::upstream::{
    Context, Error, Reply,
    client::may_be_mismatch,
    messages::{self, Messages, is_media},
};
use daemon_base::{clock, heap::apart, tasks::spawn_local};
use http::StatusCode;
use proto::{
    mcp::{
        self, Capabilities, Era,
        bridge::{self, ACKNOWLEDGED, LIST_CHANGES},
    },
    scan::Object,
};
use std::{
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::{
    sync::watch,
    task::AbortHandle,
    time::{Instant, sleep, timeout_at},
};

/// How long a listener waits for the server to accept the stream.
const OPEN_WAIT: Duration = Duration::from_secs(1);
/// The first and the longest pause before the stream is opened again.
const PAUSES: [Duration; 2] = [Duration::from_millis(250), Duration::from_secs(30)];

/// Whether the gateway would hear of a change that a server announced now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StreamState {
    /// Nobody has needed it yet, or its connection has ended.
    #[default]
    Closed,
    /// Listeners wait for the server, at most until this time.
    Opening(Instant),
    /// It has been open without a gap since this moment of the catalog, which was at this time.
    Open { moment: u64, at: Instant },
    /// It is wanted, but the server has ended it or does not accept it.
    Interrupted,
    /// The server has no such stream, or has not declared that it announces changes.
    Unsupported,
}

/// What the listeners of a bridge wait on.
#[derive(Default)]
pub(super) struct Status {
    pub has_ended: bool,
    /// How often each row of [`LIST_CHANGES`] was announced. Counts need no queue for a listener.
    pub announced: [u32; 3],
    stream: StreamState,
    /// The server has accepted a stream before, so a refusal does not mean that it has none.
    was_open: bool,
    reader: Option<AbortHandle>,
}

impl Status {
    pub(super) fn close_stream(&mut self) {
        if let Some(reader) = self.reader.take() {
            reader.abort();
        }
        if self.stream != StreamState::Unsupported {
            self.stream = StreamState::Closed;
        }
    }
}

/// Hears the announcements on the stream of a bridge.
pub struct Listening {
    bridge: Arc<Bridge>,
    status: watch::Receiver<Status>,
    seen: [u32; 3],
}

impl Listening {
    /// The method of the next announcement that a list has changed. `None`: the bridge has ended
    /// or has a successor. Nothing is lost if the future is dropped.
    pub async fn next_change(&mut self) -> Option<&'static str> {
        loop {
            let announced = self.status.borrow_and_update().announced;
            if let Some(row) = (0..announced.len()).find(|&row| announced[row] != self.seen[row]) {
                self.seen[row] = announced[row];
                return Some(LIST_CHANGES[row].2);
            }
            if self.status.borrow().has_ended || self.bridge.is_retired() {
                return None;
            }
            self.status.changed().await.ok()?;
        }
    }
}

impl Bridge {
    /// Begins to open the stream, unless another listener has. [`Self::opened`] waits for that.
    pub fn listen(self: &Arc<Self>, context: &Context) -> Listening {
        let seen = self.status.borrow().announced;
        self.start_reader(context);
        Listening {
            bridge: self.clone(),
            status: self.status.subscribe(),
            seen,
        }
    }

    pub(super) fn start_reader(self: &Arc<Self>, context: &Context) {
        self.status.send_if_modified(|status| {
            if status.stream == StreamState::Closed && !status.has_ended {
                let mut context = context.clone();
                // A stream for all grants must not be counted against the one that came first.
                (context.share).take_if(|_| self.is_common && !self.client.is_for_account);
                let reader = spawn_local(read(Arc::downgrade(self), context));
                status.reader = Some(reader.abort_handle());
                status.stream = StreamState::Opening(clock::tokio_instant() + OPEN_WAIT);
            }
            // No listener waits for this change.
            false
        });
    }

    /// Waits briefly for a stream that is being opened. An HTTP server drops what it sends before.
    pub async fn opened(&self) {
        let StreamState::Opening(until) = self.status.borrow().stream else {
            return;
        };
        let mut status = self.status.subscribe();
        let settled = status.wait_for(|status| status.stream != StreamState::Opening(until));
        let _ = timeout_at(until, settled).await;
    }

    /// Has the stream open before a call, during which the server may ask something there.
    pub async fn listen_for_call(self: &Arc<Self>, context: &Context) {
        if self.client.era() == Era::Modern {
            return;
        }
        self.start_reader(context);
        self.opened().await;
    }

    /// Whether the server has been asked for its stream.
    pub(crate) fn has_requested_stream(&self) -> bool {
        self.status.borrow().reader.is_some()
    }

    pub fn stream_state(&self) -> StreamState {
        if self.announces_changes {
            self.status.borrow().stream
        } else {
            StreamState::Unsupported
        }
    }

    /// Does nothing in a reader that another thread has just stopped.
    fn report(&self, stream: StreamState) {
        self.status.send_if_modified(|status| {
            let is_reader = status.reader.as_ref().map(AbortHandle::id) == tokio::task::try_id();
            status.was_open |= matches!(stream, StreamState::Open { .. });
            is_reader && std::mem::replace(&mut status.stream, stream) != stream
        });
    }

    async fn request_stream(&self, context: &Context) -> Result<Reply, Error> {
        let client = &self.client;
        if !self.subscribes() {
            let headers = messages::headers(Some(client.version));
            let opening = (client.connection).stream(&context.upstreams, headers, &context.bounds);
            return opening.await;
        }
        let id = clock::message_id().to_string();
        let request = mcp::request(&id, "subscriptions/listen", &bridge::all_list_changes());
        let request = bridge::modern_request(&request, Capabilities::default(), None);
        client.send(client.call(&request, context)?, context).await
    }

    /// Whether its stream is a subscription, because a Modern HTTP server has no other.
    fn subscribes(&self) -> bool {
        self.client.era() == Era::Modern && !self.client.connection.is_held()
    }

    /// Asks for the stream once. The error is the state in which that leaves it.
    async fn open_stream(&self, context: &Context) -> Result<Messages, StreamState> {
        let state = self.status.borrow().stream;
        let was_open = self.status.borrow().was_open;
        let refused = if was_open {
            StreamState::Interrupted
        } else {
            StreamState::Unsupported
        };
        let reply = self.request_stream(context).await;
        let reply = reply.map_err(|_| StreamState::Interrupted)?;
        match reply.status {
            // The server has not yet noticed that its last stream was closed.
            StatusCode::CONFLICT => return Err(state),
            StatusCode::METHOD_NOT_ALLOWED if !was_open => return Err(refused),
            status if may_be_mismatch(status) => {
                if self.client.is_lost(&reply, context).await {
                    self.release();
                }
                return Err(refused);
            }
            status if !status.is_success() => return Err(StreamState::Interrupted),
            _ if !is_media(&reply.headers, "text/event-stream") => return Err(refused),
            _ => {}
        }
        // A process waits for memory by itself, and must not end for lack of it.
        let budget = (context.budget()).filter(|_| !self.client.connection.is_held());
        let mut messages = Messages::of(reply, context.bounds.reply_bytes, budget);
        if self.subscribes() {
            let first = messages.next().await.ok().flatten().unwrap_or_default();
            let first = Object::read(&first).unwrap_or_default();
            if first.child("error").get("code") == Some(b"-32601") {
                return Err(refused);
            }
            if first.text("method").as_deref() != Some(ACKNOWLEDGED) {
                return Err(StreamState::Interrupted);
            }
        }
        Ok(messages)
    }
}

/// Reads the stream, and opens it again when it ends. This task lives for hours, so it boxes
/// whatever it does not need while it waits.
async fn read(weak: Weak<Bridge>, context: Context) -> Option<()> {
    let mut pause = PAUSES[0];
    loop {
        let state = read_once(&weak, &context, &mut pause).await?;
        let bridge = weak.upgrade()?;
        bridge.report(state);
        // Without this stream the messages of a command would go to whichever call is the newest.
        if bridge.client.connection.is_held() {
            bridge.release();
            return None;
        }
        if state == StreamState::Unsupported {
            return None;
        }
        drop(bridge);
        loop {
            sleep(pause).await;
            pause = PAUSES[1].min(pause * 2);
            if weak.upgrade()?.client.connection.take_retry() {
                break;
            }
        }
    }
}

/// Returns the state of the stream after its end. `None`: the bridge is gone.
async fn read_once(
    weak: &Weak<Bridge>,
    context: &Context,
    pause: &mut Duration,
) -> Option<StreamState> {
    let bridge = weak.upgrade()?;
    let mut messages = match apart(|| bridge.open_stream(context)).await {
        Ok(messages) => messages,
        Err(state) => return Some(state),
    };
    let at = clock::tokio_instant();
    let moment = bridge.list_changes.next_moment();
    bridge.report(StreamState::Open { moment, at });
    drop(bridge);
    while let Ok(Some(message)) = messages.next().await {
        let bridge = weak.upgrade()?;
        apart(|| bridge.dispatch(context.counted(message), context)).await;
    }
    if clock::since(at) > OPEN_WAIT {
        *pause = PAUSES[0];
    }
    Some(StreamState::Interrupted)
}

//! A connection that several clients share (docs/src/protocol.md#the-bridge). Each request gets an id of the gateway and a task,
//! which gives the server's messages back to the [`Requester`] that they are for. A Modern client of a Legacy server is
//! translated here too, because that server's questions must wait for another request of the client.
//!
//! ```text
//! request ─► a task for each: `call` or `listen` ─► the server
//!    ▲          │    ▲   ▲                              │ what belongs to no request
//!    └─ `responder`  │   └──────── Bridge::dispatch ◄───┘
//!                    └─ `waiting` ◄─ answers and cancellations, which come as requests of their own
//! ```

mod call;
mod health;
mod listen;

mod replies;
mod responder;
mod waiting;

pub use waiting::{Answer, WaitingCalls};

use super::{
    Call, Connection, Context, Error, Reply,
    client::{Client, Greeted, may_be_mismatch},
    list_changes::ListChanges,
    messages::{self, Messages},
};
use crate::{
    base::{clock, tasks::spawn_local},
    lock,
};
use bytes::Bytes;
use proto::{
    mcp::{self, Capabilities, Description, Era, bridge::LogLevel},
    scan::Object,
};
use responder::Responder;
use std::{
    any::Any,
    collections::HashMap,
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    sync::{OnceCell, SetOnce, broadcast, mpsc, oneshot, watch},
    time::{sleep, timeout},
};

/// Notifications that a listener may be behind, and the most bytes of each.
const CHANGES_MAX: usize = 64;
const CHANGE_BYTES_MAX: usize = 16 << 10;
/// How long the first call waits for the server's own stream, on which it may be asked something.
const STREAM_WAIT: Duration = Duration::from_secs(1);
/// The first and the longest pause before that stream is opened again.
const STREAM_PAUSES: [Duration; 2] = [Duration::from_millis(250), Duration::from_secs(30)];

const RESOURCE_UPDATED: &str = "notifications/resources/updated";

/// Whom a request is from, and what it asks for.
pub struct Requester {
    pub method: String,
    pub era: Era,
    pub capabilities: Capabilities,
    pub log_level: Option<LogLevel>,
    /// Whether `resources/subscribe` may be sent for it.
    pub may_subscribe: bool,
    /// The key of its session, in which it can cancel the request.
    pub session: Option<u64>,
    /// Its client can fetch the result of a task.
    pub has_tasks: bool,
    /// Makes the text by which an answer finds the call with this key in `waiting`, from any node.
    pub ticket: Box<dyn Fn(u128) -> String>,
    pub waiting: Arc<WaitingCalls>,
    /// Held for as long as the server works.
    pub permits: Box<dyn Any>,
}

pub struct Bridge {
    /// Tells it from an earlier connection, whose server may have had other definitions.
    pub number: u64,
    pub client: Client,
    pub description: Description,
    /// Clients of several grants use it: what the server does not address to a request reaches none of them.
    is_common: bool,

    /// A client has asked it for more than lists, so the server may remember something of that client.
    has_served: AtomicBool,
    health: health::Health,
    /// The calls under way during which the server may ask something, by the id that it knows.
    calls: Mutex<HashMap<String, mpsc::Sender<Bytes>>>,
    changes: broadcast::Sender<Bytes>,
    list_changes: ListChanges,
    /// How many listen for each resource. Locked while the server is told.
    subscriptions: tokio::sync::Mutex<HashMap<String, usize>>,

    /// Set once a Legacy server was asked for its log messages.
    logs: OnceCell<()>,
    ended: watch::Sender<bool>,
    /// Set once it takes no new calls.
    retired: SetOnce<()>,
}

impl Bridge {
    pub async fn start(
        greeted: Greeted,
        is_common: bool,
        list_changes: ListChanges,
        context: &Context,
    ) -> Arc<Self> {
        let (ended, mut end) = watch::channel(false);
        let bridge = Arc::new(Self {
            number: u64::from_le_bytes(crate::base::clock::random()),
            client: greeted.client,
            description: greeted.description,
            is_common,

            has_served: AtomicBool::new(false),
            health: health::Health::default(),
            calls: Mutex::default(),
            changes: broadcast::Sender::new(CHANGES_MAX),
            list_changes,
            subscriptions: tokio::sync::Mutex::default(),

            logs: OnceCell::new(),
            ended,
            retired: SetOnce::new(),
        });
        if bridge.client.era() == Era::Legacy || bridge.client.connection.is_held() {
            let (opening, opened) = oneshot::channel();
            let reading = read_stream(
                Arc::downgrade(&bridge),
                bridge.client.clone(),
                context.clone(),
                opening,
            );
            spawn_local(async move {
                tokio::select! {
                    _ = end.wait_for(|ended| *ended) => {}
                    () = reading => {}
                }
            });
            let _ = timeout(STREAM_WAIT, opened).await;
        }
        bridge
    }

    /// Sends a request in the server's era, and waits for the beginning of the reply in the client's.
    pub async fn call(
        self: &Arc<Self>,
        call: Call,
        requester: Requester,
        context: Context,
    ) -> Result<Reply, Error> {
        let (responder, reply) = Responder::new(&call, &context);
        match (&*requester.method, self.client.era()) {
            ("server/discover", Era::Legacy) => {
                // A client begins here, and must not inherit a session that its server has lost meanwhile.
                self.confirm(&context).await?;
                let response = mcp::result(b"0", self.description.discovered().to_string());
                responder.finish(http::StatusCode::OK, &response).await;
            }
            ("subscriptions/listen", _) => {
                spawn_local(listen::run(
                    self.clone(),
                    call.body,
                    requester,
                    responder,
                    context,
                ));
            }
            (method, _) => {
                self.has_served
                    .fetch_or(!method.ends_with("/list"), Relaxed);
                // Unboxed, the large future would be copied at each step of its way into the task.
                let call = call::run(self.clone(), call, requester, responder, context);
                spawn_local(Box::pin(call));
            }
        }
        reply.await
    }

    /// Gives its connection up for one client's own use. `None`: a client has used it, or listens to its resources.
    pub fn hand_over(&self) -> Option<Connection> {
        let is_free = !self.has_served.load(Relaxed)
            && self
                .subscriptions
                .try_lock()
                .is_ok_and(|all| all.is_empty());
        is_free.then(|| {
            self.ended.send_replace(true);
            self.client.connection.clone()
        })
    }

    /// Ends the streams of its listeners, so that they move to its successor. Calls go on.
    pub fn retire(&self) {
        let _ = self.retired.set(());
    }

    pub fn is_retired(&self) -> bool {
        self.retired.initialized()
    }

    pub fn has_ended(&self) -> bool {
        *self.ended.borrow() || self.client.connection.has_ended()
    }

    /// Frees what it holds on this node. A session at an HTTP server stays, and can be taken over.
    pub fn release(&self) {
        // A connection that was handed over belongs to a session, whose stream has displaced that of the bridge.
        if !self.ended.send_replace(true) {
            self.client.connection.release();
        }
    }

    /// Tells those who listen, if this notification is about a change. Returns whether it is.
    fn announce(&self, method: &str, notification: &[u8]) -> bool {
        let is_change = self.list_changes.note(method) || method == RESOURCE_UPDATED;
        if is_change && notification.len() <= CHANGE_BYTES_MAX {
            let _ = self.changes.send(Bytes::copy_from_slice(notification));
        }
        is_change
    }

    /// Brings a message of the server's own stream to its call. Apart from progress, it has one only if a single call is
    /// under way: an answer must never be taken for that of another.
    async fn dispatch(&self, message: Bytes, context: &Context) {
        let read = Object::read(&message).unwrap_or_default();
        let Some(method) = read.text("method") else {
            return;
        };
        let call = match (&*method, read.get("id"), &*lock(&self.calls)) {
            ("notifications/progress", None, calls) => {
                let params = read.child("params");
                // Some servers make a string of the token.
                let token = params.get("progressToken").map(String::from_utf8_lossy);
                token
                    .and_then(|token| calls.get(token.trim_matches('"')))
                    .cloned()
            }
            (_, None, _) if self.announce(&method, &message) => None,
            (_, _, calls) => {
                let is_clear = calls.len() == 1 && !self.is_common;
                let only = calls.values().find(|call| is_clear && !call.is_closed());
                only.filter(|_| method != "ping").cloned()
            }
        };
        if call.is_none_or(|call| call.try_send(message.clone()).is_err())
            && let Some(id) = read.get("id")
        {
            let _ = self.client.tell(&own_answer(&method, id), context).await;
        }
    }
}

/// The answer to a request of the server that no client gets.
fn own_answer(method: &str, id: &[u8]) -> Vec<u8> {
    let why = "No client can be asked: none has this capability, or it is not clear which call this belongs to";
    match method {
        "ping" => mcp::result(id, "{}"),
        _ => mcp::error(Some(id), -32603, why, None),
    }
}

/// Reads the server's own stream, and opens it again when it ends. `opening` is dropped after the first attempt.
async fn read_stream(
    bridge: Weak<Bridge>,
    client: Client,
    context: Context,
    opening: oneshot::Sender<()>,
) {
    let (mut opening, mut pause) = (Some(opening), STREAM_PAUSES[0]);
    loop {
        let headers = messages::headers(Some(client.version));
        let opened = client
            .connection
            .stream(&context.upstreams, headers, &context.bounds)
            .await;
        let is_first = opening.take().is_some();
        match opened {
            // A session that has just begun is not lost: the server has no such stream.
            Ok(reply) if is_first && reply.status == http::StatusCode::METHOD_NOT_ALLOWED => return,
            Ok(reply) if reply.status.is_success() => {
                // A process waits for memory by itself, and must not end for lack of it.
                let budget = context.budget().filter(|_| !client.connection.is_held());
                let (mut messages, began) = (
                    Messages::of(reply, context.bounds.reply_bytes, budget),
                    clock::tokio_instant(),
                );
                while let Ok(Some(message)) = messages.next().await
                    && let Some(bridge) = bridge.upgrade()
                {
                    bridge.dispatch(context.counted(message), &context).await;
                }
                if clock::since(began) > STREAM_WAIT {
                    pause = STREAM_PAUSES[0];
                }
            }
            Ok(reply) if may_be_mismatch(reply.status) => {
                match client.is_lost(&reply, &context).await {
                    true => break,
                    // It has no such stream.
                    false => return,
                }
            }
            Ok(_) | Err(_) => {}
        }
        // Without this stream the messages of a command would go to whichever call is the newest.
        if client.connection.is_held() {
            break;
        }
        sleep(pause).await;
        pause = STREAM_PAUSES[1].min(pause * 2);
    }
    if let Some(bridge) = bridge.upgrade() {
        bridge.release();
    }
}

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
mod stream;
mod waiting;
mod watches;

pub use stream::{Listening, StreamState};
pub use waiting::{Answer, WaitingCalls};
pub use watches::Watches;

use super::{
    Call, Connection, Context, Error, Reply,
    client::{Client, Greeted},
    list_changes::ListChanges,
};
use bytes::Bytes;
use daemon_base::{lock, tasks::spawn_local};
use proto::{
    mcp::{
        self, Capabilities, Description, Era,
        bridge::{LIST_CHANGES, LogLevel},
    },
    scan::Object,
};
use responder::Responder;
use std::{
    any::Any,
    cell::RefCell,
    collections::HashMap,
    sync::{
        Arc, Mutex, OnceLock, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};
use stream::Status;
use tokio::sync::{OnceCell, SetOnce, broadcast, mpsc, watch};

/// Notifications that a listener may be behind, and the most bytes of each.
const CHANGES_MAX: usize = 64;
const CHANGE_BYTES_MAX: usize = 16 << 10;
/// Most different descriptions that a thread compares a new one with.
const DESCRIPTIONS_MAX: usize = 256;

/// The key in `_meta` of the result with which a subscription of another node ends, if its bridge
/// [was handed over](Bridge::is_handed_over).
pub(crate) const HANDED_OVER: &str = "dev.tollgate/handedOver";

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
    pub description: Arc<Description>,
    /// The server has declared `listChanged`.
    announces_changes: bool,
    /// Clients of several grants use it: what the server does not address to a request reaches none of them.
    is_common: bool,

    /// A client has asked it for more than lists, so the server may remember something of that client.
    has_served: AtomicBool,
    /// The gateway has refused a question of the server, which a client might have answered.
    has_refused: AtomicBool,
    is_handed_over: AtomicBool,
    health: health::Health,
    /// The calls under way during which the server may ask something, by the id that it knows.
    calls: Mutex<HashMap<String, mpsc::Sender<Bytes>>>,
    /// Whole notifications. Most listeners only need the counts in `status`, and no queue.
    changes: OnceLock<broadcast::Sender<Bytes>>,
    list_changes: ListChanges,
    /// How many listen for each resource. Locked while the server is told.
    subscriptions: tokio::sync::Mutex<HashMap<String, usize>>,

    /// Set once a Legacy server was asked for its log messages.
    logs: OnceCell<()>,
    status: watch::Sender<Status>,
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
        let bridge = Arc::new(Self {
            number: u64::from_le_bytes(daemon_base::clock::random()),
            client: greeted.client,
            announces_changes: watches::announces_changes(&greeted.description),
            description: shared_copy(greeted.description),
            is_common,

            has_served: AtomicBool::new(false),
            has_refused: AtomicBool::new(false),
            is_handed_over: AtomicBool::new(false),
            health: health::Health::default(),
            calls: Mutex::default(),
            changes: OnceLock::new(),
            list_changes,
            subscriptions: tokio::sync::Mutex::default(),

            logs: OnceCell::new(),
            status: watch::Sender::default(),
            retired: SetOnce::new(),
        });
        if bridge.client.connection.is_held() {
            bridge.start_reader(context);
            bridge.opened().await;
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
                    .fetch_or(!proto::mcp::Method::of(method).is_list(), Relaxed);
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
            self.is_handed_over.store(true, Relaxed);
            self.end();
            self.client.connection.clone()
        })
    }

    /// Whether it has ended for that reason, which says nothing of the server's lists.
    pub(crate) fn is_handed_over(&self) -> bool {
        self.is_handed_over.load(Relaxed)
    }

    pub(crate) fn has_refused_question(&self) -> bool {
        self.has_refused.load(Relaxed)
    }

    /// Ends the streams of its listeners, so that they move to its successor. Calls go on.
    pub fn retire(&self) {
        let _ = self.retired.set(());
        self.status.send_modify(|_| ());
    }

    pub fn is_retired(&self) -> bool {
        self.retired.initialized()
    }

    pub fn has_ended(&self) -> bool {
        self.status.borrow().has_ended || self.client.connection.has_ended()
    }

    /// Frees what it holds on this node. A session at an HTTP server stays, and can be taken over.
    pub fn release(&self) {
        // A connection that was handed over belongs to a session, whose stream has displaced that of the bridge.
        if self.end() {
            self.client.connection.release();
        }
    }

    /// Closes its stream for good. Returns `false` if it had ended before.
    fn end(&self) -> bool {
        self.status.send_if_modified(|status| {
            status.close_stream();
            !std::mem::replace(&mut status.has_ended, true)
        })
    }

    /// Tells those who listen, if this notification is about a change. Returns whether it is.
    fn announce(&self, method: &str, notification: &[u8]) -> bool {
        let is_change = self.list_changes.note(method) || method == RESOURCE_UPDATED;
        if let Some(row) = LIST_CHANGES.iter().position(|change| change.2 == method) {
            self.status.send_modify(|status| {
                status.announced[row] = status.announced[row].wrapping_add(1);
            });
        }
        if is_change
            && notification.len() <= CHANGE_BYTES_MAX
            && let Some(changes) = self.changes.get()
        {
            let _ = changes.send(Bytes::copy_from_slice(notification));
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
            let answer = self.own_answer(&method, id);
            let _ = self.client.tell(&answer, context).await;
        }
    }

    /// The answer to a request of the server that no client gets.
    fn own_answer(&self, method: &str, id: &[u8]) -> Vec<u8> {
        if method == "ping" {
            return mcp::result(id, "{}");
        }
        self.has_refused.store(true, Relaxed);
        let why = "No client can be asked: none has this capability, or it is not clear which call this belongs to";
        mcp::error(Some(id), -32603, why, None)
    }
}

impl Drop for Bridge {
    fn drop(&mut self) {
        self.end();
        self.list_changes.note_end_of_bridge(self.number);
    }
}

/// A server mostly describes itself alike to all grants, whose bridges then need one copy.
fn shared_copy(description: Description) -> Arc<Description> {
    thread_local! {
        static KNOWN: RefCell<Vec<Weak<Description>>> = const { RefCell::new(Vec::new()) };
    }
    KNOWN.with_borrow_mut(|known| {
        let mut copies = known.iter().filter_map(Weak::upgrade);
        if let Some(copy) = copies.find(|copy| **copy == description) {
            return copy;
        }
        let copy = Arc::new(description);
        known.retain(|copy| copy.strong_count() > 0);
        known.insert(0, Arc::downgrade(&copy));
        known.truncate(DESCRIPTIONS_MAX);
        copy
    })
}

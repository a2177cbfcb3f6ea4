//! One stream of messages in both directions that all requests of a session share: replies are matched to their requests
//! here, for commands and HTTP+SSE.
//!
//! ```text
//! call ─► Router::register ─► Outgoing ─► writer ─► the server
//!   ▲          │ calls in flight, by id and progress token
//!   └─ reply ──┤
//!              └─◄─ deliver ◄─ message::read ◄─ reader ◄─ the server
//! ```
//!
//! Every message of the server goes to exactly one place:
//! - a reply, to the call of its request; to nobody when that is over;
//! - progress with the token of a call in flight, or a notification for its subscription, to that call, whose reply becomes an event stream;
//! - anything else, to the session's own stream if one is open; else to the newest call whose reply is an event stream
//!   already; else a *request* turns the newest waiting call into one (but not `initialize`), so that somebody can answer
//!   it; else it waits, bounded, for the next stream that opens.

mod channel;
mod event_queue;
mod memory;
pub mod message;
mod outgoing;
mod pending;
mod router;
mod state;

pub use channel::{CANCEL_GRACE, Channel};
pub use outgoing::Outgoing;
pub use pending::{CallLife, CallResult, Rejected, gone, json};
pub use router::Router;

use daemon_base::lock;
use std::{sync::atomic::AtomicU64, time::Duration};

/// Comments on an idle event stream, so that no balancer takes it for dead.
const KEEP_ALIVE: Duration = Duration::from_secs(15);
/// Bytes queued for a client that reads slowly; one message of any allowed size is always taken.
const STREAM_BYTES: usize = 256 << 10;
/// How long a client that reads nothing may hold up the server before its stream is cut.
const STALL: Duration = Duration::from_secs(5);
/// Messages that wait for a stream to open; the oldest is dropped and counted.
pub const WAITING: usize = 64;
/// Bytes of them.
const WAITING_BYTES: usize = 1 << 20;

/// Messages of one server that reached nobody.
#[derive(Debug, Default)]
pub struct Undelivered {
    /// They waited for a stream until there was no more room.
    pub dropped: AtomicU64,
    /// Replies to no call in flight (late ones, mostly).
    pub unmatched: AtomicU64,
}

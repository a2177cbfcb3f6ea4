//! One client on standard input and output, one server, and no daemon: `tollgate wrap` and `tollgate connect`.
//!
//! ```text
//! stdin ──► client ──► filter ──► command, or remote ──► server
//! stdout ◄─ client ◄── filter ◄──────────────────────────┘
//!                        ├── hold, for calls that wait for a person
//!                        └── counters, in a file that all wraps of a policy share
//! ```

mod approvals;
mod client;
pub mod command;
mod counters;
mod filter;
mod hold;
pub mod remote;
mod trail;

pub use filter::Filter;
pub use trail::Trail;

use std::io::Write as _;

/// Longest message in either direction, bytes.
const MESSAGE_BYTES_MAX: usize = 64 << 20;
/// Most requests that wait for their replies.
const REQUESTS_MAX: usize = 1_024;

const INVALID_REQUEST: i64 = -32600;
const INVALID_PARAMS: i64 = -32602;
const INTERNAL_ERROR: i64 = -32603;

/// Writes a line to standard error, which clients keep as the server's log, or close.
fn log(message: impl std::fmt::Display) {
    let message = message.to_string();
    let _ = writeln!(
        std::io::stderr(),
        "tollgate: {}",
        proto::printable::line(&message)
    );
}

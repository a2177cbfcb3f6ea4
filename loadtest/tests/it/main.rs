//! The test server over plain sockets and pipes, load against it, and reports of results.

#![allow(clippy::unwrap_used, reason = "a failed helper is a failed test")]

mod client;
mod faults;
mod load;
mod pauses;
mod program;
mod replies;
mod report;
mod stdio;
mod streams;
mod upstream;
mod visits;

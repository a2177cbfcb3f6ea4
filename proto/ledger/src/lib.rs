//! What the nodes of a cluster agree on: limits, and the replicated tables. Like `proto`, it has no
//! sockets, files, clocks or random numbers, and it knows nothing of MCP.
//!
//! Every change is a [`command::Command`]. The crate `cluster` puts commands into one order, and
//! each node applies them to the same tables: the ledger in `limit`, and `control`, `approval`,
//! `marks`, `vault` and `location`. A command carries its own time, so all nodes reach the same
//! state, which `digest` lets them compare.
//!
//! A call seldom waits for a command. The ledger leases a part of each limit to a node in advance,
//! and the call takes its units from a bucket in that node's memory. Begin with `limit/mod.rs`,
//! which draws this. docs/src/guarantee.md says why the limit still holds exactly.
//!
//! A module imports only modules below it in this list (a test checks it):
//!
//! - `command`: which changes are replicated?
//! - `approval`: has a person said yes to this call, and is that yes spent?
//! - `vault`: which credentials for servers does the cluster store?
//! - `location`: where does a server keep a session?
//! - `control`: which grants, policies and servers does the cluster store?
//! - `marks`: what has this caller done that rules remember?
//! - `limit`: is there quota?
//! - `faulty`, `faults`: which mistake was planted for a test?
//! - `number_parts`: is this a JSON number?
//! - `digest`: are two replicated states equal?
//! - `rng`: what is the next pseudo-random number?
//! - `id`: what are servers, policies, grants, requests and nodes called?
//! - `time`: what time is it, as the caller read it?

pub mod approval;
pub mod command;
pub mod control;
pub mod digest;
#[cfg(feature = "faults")]
pub mod faults;
mod faulty;
pub mod id;
pub mod limit;
pub mod location;
pub mod marks;
pub mod number_parts;
pub mod rng;
pub mod time;
pub mod vault;

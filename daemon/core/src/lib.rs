//! The data plane of the Tollgate daemon: all that a call runs through. It moves bytes to the rules
//! in `proto` and acts on their answers. It is one crate, so that the compiler can inline across
//! it.
//!
//! [`front`] accepts connections, or reads the lines of a `wrap`, and hands each request to
//! [`gateway`], which has the stages of its way. Begin with `gateway/mod.rs`.
//!
//! The stages ask the other folders. [`auth`] says who calls, and which credential a server gets.
//! [`rules`] waits for approvals, deciders and scanners. [`state`] has the counters, marks and pins
//! that outlast a call, and [`servers`] the connections, sessions and lists of the servers.
//!
//! Log filters name a module without its folder, as in `daemon::upstream`. Each file that logs has
//! that name in a constant `LOG`, which stays when the file moves.

pub mod auth;
pub mod front;
pub mod gateway;
pub mod rules;
pub mod servers;
pub mod spans;
pub mod state;

//! What Tollgate's tests share.
//!
//! A test starts a recording server with `upstream`, a `Gate` before it, and calls through a
//! `Client`. The gateway is a process of the real binary, unless the test has started a
//! [`Simulation`]: then it runs inside the test, and waiting takes no real time. The public
//! modules have the set-ups that several test targets use.

#![allow(
    clippy::unwrap_used,
    reason = "a test stops where its world is not as it must be"
)]
#![allow(
    clippy::new_without_default,
    clippy::should_implement_trait,
    reason = "these are conventions for published libraries"
)]

pub mod census;
mod client;
#[cfg(feature = "gateway")]
mod gateway;
mod net;
mod process;
pub mod simulation;
mod wait;

#[cfg(feature = "gateway")]
pub mod approver;
#[cfg(feature = "gateway")]
pub mod calls;
#[cfg(feature = "gateway")]
pub mod dashboard;
#[cfg(feature = "gateway")]
pub mod hosted;
#[cfg(feature = "gateway")]
pub mod issuer;
#[cfg(feature = "gateway")]
pub mod legacy_server;
#[cfg(feature = "gateway")]
pub mod nodes;
#[cfg(feature = "gateway")]
pub mod operator;
#[cfg(feature = "gateway")]
pub mod piped;
#[cfg(feature = "gateway")]
pub mod played;
#[cfg(feature = "gateway")]
pub mod scripted;
#[cfg(feature = "gateway")]
pub mod setups;
#[cfg(feature = "gateway")]
pub mod ways;

pub use client::*;
pub use cluster_platform::clock;
#[cfg(feature = "gateway")]
pub use gateway::*;
pub use net::*;
pub use process::*;
pub use simulation::{RealTime, Simulation, skipping};
pub use wait::*;

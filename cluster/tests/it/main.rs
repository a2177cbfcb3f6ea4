//! Real nodes with files, threads, the system's clock, and QUIC on loopback.

#![allow(
    clippy::unwrap_used,
    reason = "a test stops where its world is not as it must be"
)]

mod alone;
mod damage;
mod disk;
mod harness;
mod join;
mod layers;
mod newer;
mod partition;
mod several;
mod three;
mod transport;

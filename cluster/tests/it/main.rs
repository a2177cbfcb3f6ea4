//! Real nodes with files and QUIC on loopback, on a simulated clock.

#![allow(
    clippy::unwrap_used,
    reason = "a test stops where its world is not as it must be"
)]

mod alone;
mod damage;
mod harness;
mod join;
mod layers;
mod newer;
mod partition;
mod several;
mod three;
mod transport;

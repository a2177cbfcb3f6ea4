//! The tests of the load tester that measure for real seconds.

#![allow(
    clippy::unwrap_used,
    reason = "a test stops where its world is not as it must be"
)]

mod agreement;
mod limits;
#[path = "../it/program.rs"]
mod program;
mod running;
mod truth;

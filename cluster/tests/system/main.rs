//! The tests of the cluster that need Linux and root.

#![allow(
    clippy::unwrap_used,
    reason = "a test stops where its world is not as it must be"
)]

mod disk;
#[expect(dead_code, reason = "the target `it` uses the rest")]
#[path = "../it/harness.rs"]
mod harness;

//! The tests of the cluster that wait for real seconds.

#![allow(
    clippy::unwrap_used,
    reason = "a test stops where its world is not as it must be"
)]

mod partition;

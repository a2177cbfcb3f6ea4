//! This crate has no code. It is a default member of the workspace, so Cargo enables the features
//! in its manifest for a plain `cargo run` or `cargo build`. They are the features that the tests
//! enable. With any other set, `cargo test --workspace` would compile these libraries again, and
//! everything that depends on them.
//!
//! `cargo install` and the packages select the daemon by name, and so get none of them.

// Cargo would otherwise warn that these dependencies are unused.
use cluster as _;
use daemon_base as _;

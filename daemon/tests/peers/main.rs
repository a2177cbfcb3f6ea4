//! The tests that need Node or Python, and the locked packages of npm and PyPI in this folder.

#![allow(
    clippy::unwrap_used,
    reason = "a test stops where its world is not as it must be"
)]

mod credentials;
mod defaults;
mod demo;
mod events;
mod held_ways;
mod installed;
mod leftovers;
mod merged_features;
mod merged_lists;
mod own_process;
mod own_reply;
mod real_peers;
mod sign_in;
mod spans;
mod spellings;
mod stdio;
mod wrap;

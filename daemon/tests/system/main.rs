//! The tests that need Linux, root, or programs of the system such as nginx, nft and git.

#![allow(
    clippy::unwrap_used,
    reason = "a test stops where its world is not as it must be"
)]

mod attacks;
mod balancers;
mod command_servers;
mod command_users;
mod commands;
mod demo;
mod descriptors;
mod durable;
mod import;
mod manual;
mod neighbours;
mod proof;
mod remote;
mod rules;
mod scripts;
mod shutdown;
mod sign_in;
mod slow_disks;
mod soak;
mod stdio;
mod stored;
mod tutorials;
mod week;

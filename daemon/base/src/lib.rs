//! What all other crates of the daemon build on. Nothing here knows the way of a call.
//!
//! [`view::View`] is the centre: the grants, policies and servers of one moment, immutable, which
//! each request reads without a lock. The configuration builds views, the gateway serves them, and
//! the dashboard shows them. [`settings`] has what only a restart changes. Begin with `view.rs`.
//!
//! The rest is the node's plumbing. [`bounds`], [`budget`] and [`permit`] limit what a node holds
//! for others. [`net`] is the HTTP client and TLS, and [`audit`] writes and searches the trail.
//! Time is read only through [`clock`], so that tests can advance it, and [`sys`] has all that
//! differs between operating systems.

pub mod attempts;
pub mod audit;
pub mod bounds;
pub mod broadcast;
pub mod budget;
pub mod client_setups;
pub mod clock;
pub mod drain;
pub mod file;
pub mod freshness;
pub mod hash;
pub mod heap;
pub mod local_arc;
pub mod logs;
pub mod metrics;
pub mod net;
pub mod permit;
pub mod seal;
pub mod settings;
pub mod sign_in;
pub mod state_file;
pub mod sys;
pub mod tasks;
pub mod terminal;
pub mod timer;
pub mod turns;
pub mod view;

/// Locks what only changes in single steps, so that it is valid even after a panic elsewhere.
pub fn lock<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex
        .lock()
        .unwrap_or_else(std::sync::PoisonError::into_inner)
}

//! Views: built from this node's files and the cluster, then activated.
//!
//! ```text
//! files ──config::attempt────► Loaded ──┐
//! cluster ──Handle::control──► Control ─┴─ViewBuilder─► View ──Limiter::define──► ActiveView ──► Freshness::confirm
//!                                 ▲                          ViewManager: one view after the other
//! admin ──Writer: check, propose, wait until it is active──┘
//! ```
//!
//! Files and cluster never replace each other's resources: a name that both have is rejected where it is written, and
//! where that could not be known in time the cluster's is not activated on this node. What cannot be activated is
//! denied and shown to operators; everything else goes on.

pub mod access_changes;
mod builder;
pub mod changes;
mod check;
mod exceptions;
mod file_ends;
pub(crate) mod imported;
mod manager;
#[cfg(test)]
mod patch_tests;
pub mod plan;
pub mod review;
pub mod stops;
#[cfg(test)]
mod tests;
pub mod view_changes;
mod write;

pub(crate) use builder::unstartable_commands;
pub use check::Objection;
pub use manager::{ReloadState, Targets, VIEW_REQUESTS_MAX, ViewManager, ViewRequest};
pub use write::{WriteError, Writer};

/// What the warning says of a command that this node may not start.
pub const CANNOT_START: &str = "cannot start";
pub(crate) use write::can_commit_all;

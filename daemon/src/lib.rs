//! The Tollgate daemon: its command line, configuration, admin API and dashboard, above the data plane in `daemon/core/`.
//!
//! Reading order: `main` → `cli/serve` → [`server`] (composition root) → [`gateway`] (a request's way, one folder a
//! stage) → [`upstream`].

#[macro_use]
mod terminal;
mod yaml_edit;

pub mod admin;
pub mod cli;
mod client_files;
pub mod config;
pub mod console;
pub mod control;
pub mod figures;
pub mod policy_form;
mod protect;
pub mod server;

pub use data_plane::*;

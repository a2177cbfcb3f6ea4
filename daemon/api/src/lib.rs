//! The interface of the admin API, apart from the gateway that serves it. Its requests and replies
//! are in `proto::admin`.
//!
//! The dashboard makes its calls through an [`Api`], as a [`caller::Caller`]. Behind that stands a
//! gateway in the same process ([`in_process::AdminApi`], which `daemon_admin` implements), or the
//! files of a laptop ([`local::LocalAdmin`], which `daemon_laptop` implements). So the dashboard
//! depends on neither. Commands send the same calls to another process through [`client`]. Begin
//! with `handle.rs`.
//!
//! The other modules have what both implementations answer alike, such as [`policies`], and what
//! the dashboard and the commands show alike, such as [`csv`].

pub mod account;
pub mod browser;
pub mod caller;
pub mod changed_definition;
pub mod client;
pub mod counters;
pub mod csv;
pub mod error;
mod handle;
pub mod in_process;
pub mod local;
pub mod policies;
pub mod reader;
pub mod stops;
pub mod tool_result;
pub mod tools;

pub use handle::Api;

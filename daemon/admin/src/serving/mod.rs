//! The sockets of the admin API, and the way from a request to its handler.

pub(crate) mod dashboard;
pub(crate) mod in_process;
pub(crate) mod link;
pub mod listen;
pub mod openapi;
pub(crate) mod places;
pub mod routes;
#[cfg_attr(unix, path = "sys/unix.rs")]
#[cfg_attr(windows, path = "sys/windows.rs")]
mod sys;
pub(crate) mod tls;

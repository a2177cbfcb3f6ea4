//! Sends a request on: `forward` to its server, or `pass` to the node that has its session.

pub mod forward;
pub mod initialize;
pub mod param_headers;
pub mod pass;

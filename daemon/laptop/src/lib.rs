//! What Tollgate does on a person's own machine, where there may be no gateway.
//!
//! [`protect`] puts `tollgate wrap` before the servers in the files of MCP clients, and its `hook`
//! judges the calls of those that it cannot rewrite. Both use the gateway of `daemon_core`, with
//! their state in a directory. `protect::admin` answers the dashboard from those directories. Begin
//! with `protect.rs`.
//!
//! [`import`] moves the servers of a client's file behind a gateway instead, and [`service`] keeps
//! that gateway running for its user. All three read and rewrite clients' files through
//! `daemon_config::client_files`.

pub mod import;
pub mod protect;
pub mod service;

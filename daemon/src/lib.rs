//! The `tollgate` program: its commands, and the gateway that they start.
//!
//! [`cli`] has a file for each command, with its flags and its texts. Most commands only ask a
//! running gateway through `daemon_api`, or hand their work to `daemon_laptop`.
//!
//! [`server`] is the composition root. It opens the cluster and the audit trail, and joins the data
//! plane of `daemon_core`, the admin API of `daemon_admin` and the pages of `daemon_console`. Begin
//! with `cli/serve.rs`, and go on with `server.rs`.

pub mod cli;
pub mod server;

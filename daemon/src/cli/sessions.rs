//! `tollgate sessions`

use super::{status::Gateway, table::table};
use proto::admin::{EndSession, GetSessions, Sessions};
use proto_ledger::time::span;
use std::process::ExitCode;

pub const EXAMPLES: &str =
    "Sessions at streamable HTTP servers hold nothing on a node, and are not listed.

Examples:
  tollgate sessions
  tollgate sessions end 5f0c2a9e7d41b386";

/// Arguments of `tollgate sessions`.
#[derive(Debug, clap::Args)]
pub struct SessionsArgs {
    #[command(flatten)]
    gateway: Gateway,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// List the sessions (the default)
    #[command(alias = "show")]
    List {
        /// Only those whose name, server or grant contains this, or matches it if it has `*`
        filter: Option<String>,
    },
    /// Close a session's process or connection; its client gets a new one with its next request
    End {
        /// As the list and the audit trail name it
        session: String,
    },
}

/// Runs `tollgate sessions`.
pub fn run(args: SessionsArgs) -> anyhow::Result<ExitCode> {
    match args.command.unwrap_or(Command::List { filter: None }) {
        Command::End { session } => {
            let done = format!("ended {session}\n");
            args.gateway.show(&EndSession { session }, |_| done)?;
        }
        Command::List { filter } => {
            let mut held = args.gateway.call(&GetSessions {})?;
            let unmatched = super::filter::narrow(&mut held.sessions, filter.as_deref(), |row| {
                [
                    row.session.clone(),
                    row.server.clone(),
                    row.grant.clone().unwrap_or_default(),
                ]
            });
            args.gateway
                .print(&held, |held| unmatched.unwrap_or_else(|| text(held)))?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn text(held: &Sessions) -> String {
    if held.sessions.is_empty() {
        return "no session holds a process or a connection on this node\n".into();
    }
    let rows = held.sessions.iter().map(|row| {
        [
            row.session.clone(),
            row.server.clone(),
            row.grant.clone().unwrap_or_else(|| "(all)".into()),
            if row.shared { "yes" } else { "no" }.into(),
            row.in_flight.to_string(),
            span(row.idle_s),
        ]
    });
    table(
        &["SESSION", "SERVER", "GRANT", "SHARED", "IN FLIGHT", "IDLE"],
        &[4, 5],
        rows,
    )
}

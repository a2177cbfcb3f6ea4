//! `tollgate access`

use super::resources::{self, Delete, Destination, List, Show};
use proto_ledger::control::Kind;
use serde_json::{Map, Value, json};
use std::{path::PathBuf, process::ExitCode};

pub const EXAMPLES: &str = "Examples:
  tollgate access put support --server tickets=support --server 'docs-*=read-only' --except docs-hr
  tollgate grant create --label 'Support bot' --access support";

/// Arguments of `tollgate access`.
#[derive(Debug, clap::Args)]
pub struct AccessArgs {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Store an access set in the running gateway; the grants that name it follow at once
    Put(Put),
    /// Delete a stored access set; no stored grant may use it
    Delete(Delete),
    /// List access sets, those of the files and the stored ones
    List(List),
    /// Show an access set
    Show(Show),
}

#[derive(Debug, clap::Args)]
struct Put {
    #[command(flatten)]
    destination: Destination,
    /// A file with what `access` of a configuration has under its name, JSON or YAML; `-` for standard input
    #[arg(required_unless_present = "servers")]
    file: Option<PathBuf>,
    /// A server, or a pattern with `*`, and the policy there; instead of a file. May be repeated
    #[arg(
        long = "server",
        value_name = "SERVER[=POLICY]",
        conflicts_with = "file"
    )]
    servers: Vec<String>,
    /// A server, or a pattern, that the set leaves out. May be repeated
    #[arg(long, value_name = "SERVER", conflicts_with = "file")]
    except: Vec<String>,
}

/// Runs `tollgate access`.
pub fn run(args: AccessArgs) -> anyhow::Result<ExitCode> {
    match args.command {
        Command::Put(put) => {
            let document = match &put.file {
                Some(file) => super::server::read(file)?,
                None => json!({ "servers": servers(&put.servers)?, "except": put.except }),
            };
            let body = document.to_string().into_bytes();
            resources::put_at(Kind::Access, &put.destination, body)
        }
        Command::Delete(args) => resources::delete(Kind::Access, &args),
        Command::List(args) => resources::list(Kind::Access, &args),
        Command::Show(args) => resources::show(Kind::Access, &args),
    }
}

/// The order stays: of two patterns of one length the first wins.
fn servers(written: &[String]) -> anyhow::Result<Map<String, Value>> {
    let mut servers = Map::new();
    for entry in written {
        let split = entry
            .split_once('=')
            .map(|(name, policy)| (name, Some(policy)));
        let (server, policy) = split.unwrap_or((entry, None));
        let before = servers.insert(server.to_owned(), json!(policy));
        anyhow::ensure!(before.is_none(), "the server `{server}` is given twice");
    }
    Ok(servers)
}

//! `tollgate policy`

mod draft;

use super::resources::{self, Delete, Destination, List, Show};
use proto::control::Kind;
use std::{path::PathBuf, process::ExitCode};

/// Arguments of `tollgate policy`.
#[derive(Debug, clap::Args)]
pub struct PolicyArgs {
    /// What to do
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Print a first policy for a server, with a rule for each of its tools
    Draft(draft::DraftArgs),
    /// Put a policy's document, of any dialect, into the cluster; it must have no errors
    Put(Put),
    /// Delete a policy from the cluster; no grant of the cluster may use it
    Delete(Delete),
    /// List policies, those of the files and those of the cluster
    List(List),
    /// Show a policy; with the document as it was put if it is in the cluster
    Show(Show),
}

#[derive(Debug, clap::Args)]
struct Put {
    #[command(flatten)]
    destination: Destination,
    /// The document, JSON or YAML; `-` for standard input
    file: PathBuf,
}

/// Runs `tollgate policy`.
pub fn run(args: PolicyArgs) -> anyhow::Result<ExitCode> {
    match args.command {
        Command::Draft(args) => draft::run(&args),
        Command::Put(put) => {
            let text = resources::read(&put.file)?.into_bytes();
            resources::put_at(Kind::Policy, &put.destination, text)
        }
        Command::Delete(args) => resources::delete(Kind::Policy, &args),
        Command::List(args) => resources::list(Kind::Policy, &args),
        Command::Show(args) => resources::show(Kind::Policy, &args),
    }
}

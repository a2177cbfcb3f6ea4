//! `tollgate policy`

mod draft;
mod history;

use super::resources::{self, Delete, Destination, List, Show};
use proto::control::Kind;
use std::{path::PathBuf, process::ExitCode};

const PUT_EXAMPLES: &str = "Examples:
  tollgate policy put payments payments.yaml --dry-run
  tollgate policy put payments payments.yaml --if-version 41";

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
    /// Store a policy, of any dialect, in the running gateway; it must have no errors
    #[command(after_help = PUT_EXAMPLES)]
    Put(Put),
    /// List the last versions of a stored policy, or print one
    #[command(after_help = history::HISTORY_EXAMPLES)]
    History(history::HistoryArgs),
    /// Bring back an earlier version of a policy, also of a deleted one
    #[command(after_help = history::ROLLBACK_EXAMPLES)]
    Rollback(history::RollbackArgs),
    /// Delete a stored policy; no stored grant may use it
    Delete(Delete),
    /// List policies, those of the files and the stored ones
    List(List),
    /// Show a policy with its document
    Show(Show),
}

#[derive(Debug, clap::Args)]
struct Put {
    #[command(flatten)]
    destination: Destination,
    /// The document, JSON or YAML; `-` for standard input
    file: PathBuf,
    /// Show what would change, and for which grants; change nothing
    #[arg(long)]
    dry_run: bool,
}

/// Runs `tollgate policy`.
pub fn run(args: PolicyArgs) -> anyhow::Result<ExitCode> {
    match args.command {
        Command::Draft(args) => draft::run(&args),
        Command::Put(put) => {
            let text = resources::read(&put.file)?.into_bytes();
            match put.dry_run {
                true => history::dry_run(&put.destination, text),
                false => resources::put_at(Kind::Policy, &put.destination, text),
            }
        }
        Command::History(args) => history::history(&args),
        Command::Rollback(args) => history::rollback(&args),
        Command::Delete(args) => resources::delete(Kind::Policy, &args),
        Command::List(args) if args.gateway.reads_protected() => args.print_protected(Kind::Policy),
        Command::List(args) => resources::list(Kind::Policy, &args),
        Command::Show(args) => resources::show(Kind::Policy, &args),
    }
}

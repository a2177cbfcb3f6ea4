//! `tollgate policy`

mod draft;
mod history;

use super::resources::{self, Delete, Destination, List, Show};
use proto::admin::control as api;
use proto_ledger::control::Kind;
use std::{path::PathBuf, process::ExitCode};

const PUT_EXAMPLES: &str = "Examples:
  tollgate policy put payments payments.yaml --dry-run
  tollgate policy put payments payments.yaml --if-version 41
  tollgate policy put payments trial.yaml --allow-shadow";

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
    /// Let a policy in shadow mode replace an enforced one that grants use
    #[arg(long)]
    allow_shadow: bool,
}

/// Runs `tollgate policy`.
pub fn run(args: PolicyArgs) -> anyhow::Result<ExitCode> {
    match args.command {
        Command::Draft(args) => draft::run(&args),
        Command::Put(args) => put(&args),
        Command::History(args) => history::history(&args),
        Command::Rollback(args) => history::rollback(&args),
        Command::Delete(args) => resources::delete(Kind::Policy, &args),
        Command::List(args) if args.gateway.reads_protected() => args.print_protected(Kind::Policy),
        Command::List(args) => resources::list(Kind::Policy, &args),
        Command::Show(args) => resources::show(Kind::Policy, &args),
    }
}

fn put(args: &Put) -> anyhow::Result<ExitCode> {
    let to = &args.destination;
    let document = resources::read(&args.file)?.into_bytes();
    if args.dry_run {
        return history::dry_run(to, document, args.allow_shadow);
    }
    let request = api::Put {
        kind: Kind::Policy,
        name: to.name.clone(),
        if_version: to.if_version,
        allow_shadow: args.allow_shadow,
    };
    let written = to.gateway.call_with(&request, document.into())?;
    resources::report(&to.gateway, &format!("policy {}: put", to.name), &written)
}

//! The command line.

use crate::{compare, limits, report, run};
use clap::{Parser, Subcommand};

/// Measure MCP endpoints, and test whether their limits are exact
///
/// Examples:
///   tollgate-loadtest upstream --listen 127.0.0.1:7430
///   tollgate-loadtest run http://127.0.0.1:7430/mcp --duration 10s --out result.json
///   tollgate-loadtest report result.json
#[derive(Debug, Parser)]
#[command(
    name = "tollgate-loadtest",
    version,
    arg_required_else_help = true,
    verbatim_doc_comment
)]
pub struct Cli {
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    Run(Box<run::Args>),
    Limits(Box<limits::Args>),
    Upstream(loadtest_server::cli::Args),
    Report(report::Args),
    Compare(compare::Args),
}

//! `tollgate policy draft`

use crate::{
    cli::tools::{ToolsArgs, arguments},
    policy_form::draft::{Dialect, draft},
};
use anyhow::ensure;
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
#[command(after_help = "Example:
  tollgate policy draft -- npx -y @modelcontextprotocol/server-filesystem ~/notes > ~/files.yaml")]
pub(super) struct DraftArgs {
    /// The format of the policy
    #[arg(long, value_enum, default_value = "native")]
    dialect: Dialect,
    #[command(flatten)]
    server: ToolsArgs,
}

pub(super) fn run(args: &DraftArgs) -> anyhow::Result<ExitCode> {
    let tools = args.server.list()?;
    ensure!(!tools.is_empty(), "the server has no tools");
    print!("{}", draft(&tools, args.dialect, arguments));
    Ok(ExitCode::SUCCESS)
}

//! `tollgate policy draft`

use crate::cli::tools::{ToolsArgs, arguments};
use anyhow::{Context as _, anyhow, ensure};
use daemon_base::{audit::read::when, remark};
use daemon_config::policy_form::{
    draft::{Dialect, draft_of_guesses},
    recorded_use::RecordedUse,
};
use proto::{policy::Posture, printable};
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tollgate policy draft github --from-audit 7d > github.yaml
  tollgate policy draft github --posture ask > github.yaml
  tollgate policy draft -- npx -y @modelcontextprotocol/server-filesystem ~/notes > ~/files.yaml")]
pub(super) struct DraftArgs {
    /// The format of the policy
    #[arg(long, value_enum, default_value = "native")]
    dialect: Dialect,
    /// Write the decisions of this posture as rules: ask or read-only
    #[arg(long, value_name = "POSTURE", conflicts_with_all = ["dialect", "from_audit"])]
    posture: Option<Posture>,
    /// Allow only what the running gateway has recorded for SERVER since this time, such as 7d or 2031-03-01
    #[arg(long, value_name = "TIME", value_parser = |text: &str| when::parse(text, &when::zone()), conflicts_with_all = ["command", "headers", "RemoteArgs"])]
    from_audit: Option<u64>,
    #[command(flatten)]
    server: ToolsArgs,
}

pub(super) fn run(args: &DraftArgs) -> anyhow::Result<ExitCode> {
    if let Some(since_ms) = args.from_audit {
        return from_audit(args, since_ms);
    }
    let tools = args.server.list()?;
    ensure!(!tools.is_empty(), "the server has no tools");
    let document = draft_of_guesses(&tools, args.dialect, args.posture, arguments);
    print(args, &document)?;
    Ok(ExitCode::SUCCESS)
}

fn print(args: &DraftArgs, document: &str) -> anyhow::Result<()> {
    if args.server.json {
        let policy = proto::doc::parse(document)
            .and_then(|root| proto::doc::from_node::<serde_json::Value>(&root));
        daemon_base::terminal::print_json(
            &policy.ok().context("the draft cannot be written as JSON")?,
        )?;
    } else {
        print!("{document}");
    }
    Ok(())
}

fn from_audit(args: &DraftArgs, since_ms: u64) -> anyhow::Result<ExitCode> {
    ensure!(
        args.dialect == Dialect::Native,
        "--from-audit writes only the native format: leave --dialect out"
    );
    let (server, gateway) = args
        .server
        .at_gateway()
        .context("--from-audit needs the name that a server has at the gateway, not its URL")?;
    let mut recorded = RecordedUse::new(server, since_ms);
    while let Some(question) = recorded.question() {
        recorded.add(gateway.call(&question)?);
    }
    let draft = recorded
        .draft()
        .map_err(|why| anyhow!("{}", printable::lines(&why)))?;
    for gap in &draft.gaps {
        remark!("warning: {}", printable::line(gap));
    }
    print(args, &draft.document)?;
    Ok(u8::from(draft.is_incomplete).into())
}

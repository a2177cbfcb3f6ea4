//! `tollgate policy put --dry-run`, `history` and `rollback`

use crate::cli::{
    protect::confirm,
    resources::{self, Destination},
    status::Gateway,
    table::table,
};
use anyhow::ensure;
use daemon_api::policies::shadow::EndsEnforcement;
use daemon_base::remark;
use proto::admin::policies::{ComparePolicy, GetHistory, History, PolicyMode, Rollback};
use std::{
    io::{self, IsTerminal as _},
    process::ExitCode,
};

pub const HISTORY_EXAMPLES: &str = "Examples:
  tollgate policy history payments
  tollgate policy history payments 41 > payments.yaml";

pub const ROLLBACK_EXAMPLES: &str = "\
The earlier document becomes a new version, so the history keeps the one that it replaces.
If the rollback allows more, the command says so first, and in a terminal asks whether to go on.

Examples:
  tollgate policy rollback payments
  tollgate policy rollback payments 41 --dry-run
  tollgate policy rollback payments 42 --allow-shadow";

#[derive(Debug, clap::Args)]
pub(super) struct HistoryArgs {
    /// Its name
    name: String,
    /// Print the document of this version instead
    #[arg(value_name = "VERSION")]
    wanted: Option<u64>,
    #[command(flatten)]
    gateway: Gateway,
}

#[derive(Debug, clap::Args)]
pub(super) struct RollbackArgs {
    #[command(flatten)]
    destination: Destination,
    /// The version, as `history` shows it [default: the latest earlier one that is not in shadow mode]
    #[arg(value_name = "VERSION")]
    wanted: Option<u64>,
    /// Show what would change, and for which grants; change nothing
    #[arg(long)]
    dry_run: bool,
    /// Let VERSION be one in shadow mode, which denies nothing
    #[arg(long)]
    allow_shadow: bool,
    /// Do not ask before a rollback that allows more
    #[arg(long, short)]
    yes: bool,
}

/// Fails where the put would.
pub(super) fn dry_run(
    to: &Destination,
    document: Vec<u8>,
    allows_shadow: bool,
) -> anyhow::Result<ExitCode> {
    let (name, gateway) = (&to.name, &to.gateway);
    let request = ComparePolicy { name: name.clone() };
    let compared = gateway.call_with(&request, document.into())?;
    if !gateway.json() {
        compared.remarks.iter().for_each(|line| remark!("{line}"));
    }
    gateway.print(&compared, daemon_api::client::written::compared_text)?;
    ensure!(
        compared.version.is_some() || compared.old_revision.is_none(),
        "the policy `{name}` is in the node's files: change it there"
    );
    ensure!(
        allows_shadow || !compared.ends_enforcement,
        EndsEnforcement(name.clone())
    );
    let version = compared.version.unwrap_or(0);
    ensure!(
        to.if_version.is_none_or(|expected| expected == version),
        "its version is {version}, so this --if-version would refuse the change"
    );
    if !gateway.json() {
        remark!(
            "policy {name}: not changed; without --dry-run, --if-version {version} makes exactly this change"
        );
    }
    Ok(ExitCode::SUCCESS)
}

pub(super) fn history(args: &HistoryArgs) -> anyhow::Result<ExitCode> {
    let request = GetHistory {
        name: args.name.clone(),
        version: args.wanted,
    };
    args.gateway.show(&request, history_text)?;
    Ok(ExitCode::SUCCESS)
}

pub(super) fn rollback(args: &RollbackArgs) -> anyhow::Result<ExitCode> {
    let to = &args.destination;
    let name = &to.name;
    let history = |version| {
        let name = name.clone();
        to.gateway.call(&GetHistory { name, version })
    };
    let mut request = Rollback {
        name: name.clone(),
        version: args.wanted,
        if_version: to.if_version,
        allow_shadow: args.allow_shadow,
    };
    let versions = history(None)?.versions;
    let version = request.target(&versions)?;
    let document = history(Some(version))?.document.unwrap_or_default();
    if args.dry_run {
        return dry_run(to, document.into(), args.allow_shadow);
    }
    let comparison = ComparePolicy { name: name.clone() };
    let compared = to.gateway.call_with(&comparison, document.into())?;
    if !compared.allowing_more.is_empty() {
        remark!("warning: going back to version {version} allows more:");
        for difference in &compared.allowing_more {
            remark!("  {difference}");
        }
        if !args.yes && io::stdin().is_terminal() {
            confirm("Roll back?", "add --yes")?;
        }
    }
    // The rollback must be the one that was announced, whatever others store meanwhile.
    let present = versions.iter().find(|row| row.is_present);
    request.version = Some(version);
    request
        .if_version
        .get_or_insert(present.map_or(0, |row| row.version));
    let written = to.gateway.call(&request)?;
    let done = format!("policy {}: rolled back", to.name);
    resources::report(&to.gateway, &done, &written)
}

fn history_text(history: &History) -> String {
    if let Some(document) = &history.document {
        return document.clone();
    }
    let rows = history.versions.iter().map(|row| {
        [
            row.version.to_string(),
            row.revision.clone().unwrap_or_else(|| "(errors)".into()),
            row.mode.map_or("", PolicyMode::as_str).to_owned(),
            row.changed.clone(),
            row.by.clone(),
            if row.is_present { "present" } else { "" }.into(),
        ]
    });
    let text = table(
        &["VERSION", "REVISION", "MODE", "CHANGED", "BY", "STATE"],
        &[0],
        rows,
    );
    match history.versions.iter().any(|row| row.is_present) {
        true => text,
        false => text + "\nit is deleted: `tollgate policy rollback` brings it back\n",
    }
}

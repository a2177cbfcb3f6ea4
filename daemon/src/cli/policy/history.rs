//! `tollgate policy put --dry-run`, `history` and `rollback`

use crate::cli::{
    resources::{self, Destination},
    status::Gateway,
    table::table,
};
use anyhow::ensure;
use proto::admin::policies::{ComparePolicy, GetHistory, History, Rollback};
use std::process::ExitCode;

pub const HISTORY_EXAMPLES: &str = "Examples:
  tollgate policy history payments
  tollgate policy history payments 41 > payments.yaml";

pub const ROLLBACK_EXAMPLES: &str = "\
The earlier document becomes a new version, so a second rollback undoes the first.

Examples:
  tollgate policy rollback payments
  tollgate policy rollback payments 41 --dry-run";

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
    /// The version, as `history` shows it [default: the one before the present one]
    #[arg(value_name = "VERSION")]
    wanted: Option<u64>,
    /// Show what would change, and for which grants; change nothing
    #[arg(long)]
    dry_run: bool,
}

/// Fails where the put would.
pub(super) fn dry_run(to: &Destination, document: Vec<u8>) -> anyhow::Result<ExitCode> {
    let (name, gateway) = (&to.name, &to.gateway);
    let request = ComparePolicy { name: name.clone() };
    let compared = gateway.call_with(&request, document.into())?;
    if !gateway.json() {
        compared.remarks.iter().for_each(|line| remark!("{line}"));
    }
    gateway.print(&compared, resources::compared_text)?;
    ensure!(
        compared.version.is_some() || compared.old_revision.is_none(),
        "the policy `{name}` is in the node's files: change it there"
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
    if args.dry_run {
        let history = |version| {
            let name = to.name.clone();
            to.gateway.call(&GetHistory { name, version })
        };
        let mut earlier = history(None)?.versions.into_iter();
        let before = earlier.find(|row| !row.is_present).map(|row| row.version);
        let version = args.wanted.or(before);
        ensure!(
            version.is_some(),
            "the policy `{}` has no earlier version",
            to.name
        );
        return dry_run(to, history(version)?.document.unwrap_or_default().into());
    }
    let written = to.gateway.call(&Rollback {
        name: to.name.clone(),
        version: args.wanted,
        if_version: to.if_version,
    })?;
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
            row.changed.clone(),
            row.by.clone(),
            if row.is_present { "present" } else { "" }.into(),
        ]
    });
    let text = table(
        &["VERSION", "REVISION", "CHANGED", "BY", "STATE"],
        &[0],
        rows,
    );
    match history.versions.iter().any(|row| row.is_present) {
        true => text,
        false => text + "\nit is deleted: `tollgate policy rollback` brings it back\n",
    }
}

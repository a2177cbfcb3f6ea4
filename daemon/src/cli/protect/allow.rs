//! `tollgate protect --allow`, `--unmask`, `--revoke` and `--settle`.

use super::{confirm, warn_of_outdated};
use crate::cli::table::table;
use daemon_base::report;
use daemon_laptop::protect::{
    allow::{ServerDoubts, WantedException, revoke},
    shown,
};
use std::{path::PathBuf, process::ExitCode};

const OTHER_OPTIONS: [&str; 8] = [
    "posture",
    "include",
    "hooks",
    "list_tools",
    "undo",
    "yes",
    "dry_run",
    "json",
];
/// How much of a tool's description a list shows.
const DESCRIPTION_CHARS_MAX: usize = 100;

#[derive(Debug, Default, clap::Args)]
#[group(conflicts_with_all = OTHER_OPTIONS)]
pub(super) struct ExceptionArgs {
    /// Let one tool of a protected server pass without asking, until its command, URL or
    /// variables change
    #[arg(long, value_name = "SERVER/TOOL")]
    allow: Option<String>,
    /// Allow only the call with exactly these arguments. May be repeated
    #[arg(long, value_name = "NAME=VALUE", requires = "allow")]
    with: Vec<String>,
    /// An argument of that call that may have any value, or be left out. May be repeated
    #[arg(long, value_name = "NAME", requires = "with")]
    with_any: Vec<String>,
    /// Allow the tool although it can run any code
    #[arg(long, requires = "allow")]
    any_code: bool,
    /// The entry that --allow is for, as a question of the hook names it
    #[arg(long, value_name = "ID", requires = "allow")]
    target: Option<String>,
    /// Lift the baseline's mask for a server, or for one of its fields
    #[arg(long, value_name = "SERVER[/FIELD]", conflicts_with_all = ["allow", "with", "any_code"])]
    unmask: Option<String>,
    /// Remove the exceptions of a server, or those for one tool or field
    #[arg(long, value_name = "SERVER[/NAME]", conflicts_with_all = ["allow", "with", "any_code", "unmask"])]
    revoke: Option<String>,
    /// Show the tools of a server that ask only because their risk is in doubt, and let all pass
    #[arg(long, value_name = "SERVER", conflicts_with_all = ["allow", "with", "any_code", "unmask", "revoke"])]
    settle: Option<String>,
}

impl ExceptionArgs {
    pub(super) fn is_given(&self) -> bool {
        self.named().is_some() || self.settle.is_some()
    }

    fn named(&self) -> Option<&str> {
        self.allow
            .as_deref()
            .or(self.unmask.as_deref())
            .or(self.revoke.as_deref())
    }
}

pub(super) fn run(args: &ExceptionArgs, files: &[PathBuf]) -> anyhow::Result<ExitCode> {
    if let Some(name) = &args.settle {
        return settle(name, files).map(|()| ExitCode::SUCCESS);
    }
    if let Some(named) = &args.revoke {
        let (label, removed) = revoke(named, files)?;
        report!(
            "These exceptions of {label} were removed: {}.",
            removed.join("; ")
        );
        warn_of_outdated();
        return Ok(ExitCode::SUCCESS);
    }
    let wanted = WantedException {
        named: args.named().unwrap_or_default(),
        is_for_tool: args.allow.is_some(),
        with: &args.with,
        with_any: &args.with_any,
        any_code: args.any_code,
        target: args.target.as_deref(),
    };
    let proposed = wanted.propose(files)?;
    let otherwise = "a person gives an exception, so run this in a terminal";
    confirm(&proposed.question, otherwise)?;
    if let Some(risk) = &proposed.risk {
        confirm(
            &format!("{risk}; --with NAME=VALUE alone would allow only one call. Allow any code?"),
            otherwise,
        )?;
    }
    let file = proposed.give()?;
    report!(
        "The baseline no longer {}. {} has the exception, and --revoke removes it. Rules in the server's own policy still apply.",
        proposed.effect,
        shown(&file)
    );
    warn_of_outdated();
    Ok(ExitCode::SUCCESS)
}

fn settle(name: &str, files: &[PathBuf]) -> anyhow::Result<()> {
    let doubts = ServerDoubts::find(name, files)?;
    if doubts.tools.is_empty() {
        report!("No tool of {name} has a doubt to settle: `tollgate tools` says why each asks.");
        return Ok(());
    }
    let rows = doubts.tools.iter().map(|tool| {
        let line = tool.description.trim().lines().next().unwrap_or_default();
        let mut chars = line.chars();
        let beginning: String = chars.by_ref().take(DESCRIPTION_CHARS_MAX).collect();
        [
            tool.name.clone(),
            beginning + chars.next().map_or("", |_| "…"),
        ]
    });
    print!("{}", table(&["TOOL", "DESCRIPTION"], &[], rows));
    confirm(
        "These ask only because Tollgate is not sure of them. Are they all harmless?",
        "a person settles a doubt, so run this in a terminal",
    )?;
    doubts.settle()?;
    report!(
        "They pass until their definitions change, in every client that starts {name} with the same command or URL."
    );
    Ok(())
}

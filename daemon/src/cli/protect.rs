//! `tollgate protect`: its arguments, its questions and what it prints. [`daemon_laptop::protect`]
//! plans and makes the changes.

mod allow;
mod listing;
mod status;

pub(super) use status::{outlook_text, protection_text};

use super::{login, table::table, wrap};
use anyhow::{Context as _, ensure};
use daemon_base::{remark, report, terminal::print_json};
use daemon_laptop::protect::{
    Plan, Request, ServerRow, State, WrapChecks, clients_without_hook, coverage, outdated_clients,
    real_path, shown,
};
use listing::Listing;
use proto::policy::Posture;
use serde_json::json;
use std::{
    io::{self, IsTerminal as _},
    path::PathBuf,
    process::ExitCode,
};

pub(super) const WRAP_CHECKS: WrapChecks = WrapChecks {
    check_words: wrap::check_words,
    is_signed_in: login::is_signed_in,
};

/// Arguments of `tollgate protect`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Your clients go on starting their own servers, and no daemon runs. Run it again after you add a server.

Examples:
  tollgate protect
  tollgate protect --dry-run
  tollgate protect --yes --hooks
  tollgate protect --yes ~/.cursor/mcp.json
  tollgate protect --posture read-only
  tollgate protect --allow github/merge_pull_request
  tollgate protect --undo"
)]
pub struct ProtectArgs {
    /// Files of clients [default: your own, and those of the project around the working directory]
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
    /// What holds for all your servers: ask, read-only or open [default: as it is, and at first ask]
    #[arg(long, value_name = "POSTURE")]
    posture: Option<Posture>,
    /// Also protect this server at a URL, although it may need a sign-in. May be repeated
    #[arg(long, value_name = "SERVER")]
    include: Vec<String>,
    /// Also install the hook by which Claude Code and Codex report every MCP call, in jobs without a person too
    #[arg(long)]
    hooks: bool,
    /// Start the servers that are left to the hook, a project's too, so that it can judge by their tools' definitions
    #[arg(long)]
    list_tools: bool,
    /// Take Tollgate out of these files again. Without a file, its hook goes too
    #[arg(long, conflicts_with_all = ["posture", "include", "hooks", "list_tools"])]
    undo: bool,
    /// With --undo: in all projects on this machine, as before you uninstall Tollgate
    #[arg(long, requires = "undo", conflicts_with = "files")]
    all: bool,
    /// Change the files without asking
    #[arg(short, long)]
    yes: bool,
    /// Only show what would be changed
    #[arg(long)]
    dry_run: bool,
    /// Print one JSON object, with `servers`, `clients`, `changed` and `remarks`
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    exception: allow::ExceptionArgs,
}

/// Runs `tollgate protect`.
pub fn run(args: &ProtectArgs) -> anyhow::Result<ExitCode> {
    if args.exception.is_given() {
        return allow::run(&args.exception, &args.files);
    }
    let is_guided = args.files.is_empty() && !args.yes;
    let may_ask =
        is_guided && !args.undo && !args.dry_run && !args.json && io::stdin().is_terminal();
    let mut request = Request {
        installs_hooks: args.hooks || may_ask && wants_hooks()?,
        replaces_trusted_hook: false,
        spares_tracked: is_guided || args.list_tools && args.files.is_empty(),
        files: args.files.clone(),
        posture: args.posture,
        include: args.include.clone(),
        all: args.all,
        checks: WRAP_CHECKS,
    };
    let make = |request: &Request| {
        if args.undo {
            Plan::to_undo(request)
        } else {
            Plan::to_protect(request)
        }
    };
    let mut plan = make(&request)?;
    if let Some(client) = plan.kept_hook.filter(|_| may_ask)
        && wants_new_command(client)?
    {
        request.replaces_trusted_hook = true;
        plan = make(&request)?;
    }
    if !args.json {
        show(&plan, args);
    }
    let has_work = !plan.changed.is_empty() || plan.changes_baseline;
    if has_work && !args.dry_run && !args.yes {
        ensure!(
            !args.json,
            "nothing was changed: --json needs --yes or --dry-run"
        );
        confirm(&question(&plan), "give --yes")?;
        // A client may have written its file while the question was open.
        let shown = std::mem::replace(&mut plan, make(&request)?);
        ensure!(
            shown.servers == plan.servers,
            "nothing was changed: the files have changed meanwhile, so run this again"
        );
    }
    let mut report = json!({
        "servers": plan.servers,
        "changed": Vec::from_iter(plan.changed.iter().map(|(path, _)| path)),
        "remarks": plan.remarks,
        "dry_run": args.dry_run,
    });
    let closing = closing(&plan, args, has_work);
    let mut has_failed = plan.has_failed;
    let listable = std::mem::take(&mut plan.listable);
    let files: Vec<_> = plan
        .servers
        .iter()
        .map(|row| real_path(&row.file))
        .collect();
    if !args.dry_run {
        plan.commit()?;
    }
    let mut lines = Vec::new();
    let mut listing = Listing::default();
    if args.list_tools && !args.dry_run {
        listing = Listing::of(listable);
        has_failed |= !listing.failed.is_empty();
        report["listing"] = json!(listing);
    } else if may_ask {
        listing = Listing::offer(listable)?;
    }
    lines.extend(listing.listed.into_iter().chain(listing.failed));
    // After a dry run, what is guarded now would be taken for the outcome of the plan.
    let is_current = !args.dry_run || !has_work;
    if is_current && !args.undo && args.files.is_empty() {
        let mut now = coverage(WRAP_CHECKS)
            .context("your files are changed, but what is guarded cannot be read")?;
        now.unprotected
            .retain(|row| !files.contains(&real_path(&row.file)));
        lines.extend(now.unprotected.iter().map(status::unprotected_line));
        lines.extend(now.clients.iter().flat_map(|own| own.lines()));
        report["clients"] = json!(now.clients);
        report["elsewhere"] = json!(now.unprotected);
    }
    if args.json {
        report["outdated"] = json!(outdated_clients());
        print_json(&report)?;
    } else {
        let blank = lines.first().map(|_| String::new());
        blank
            .iter()
            .chain(&lines)
            .chain(&closing)
            .for_each(|line| report!("{line}"));
        warn_of_outdated();
    }
    Ok(ExitCode::from(u8::from(has_failed)))
}

/// The hook also reaches jobs that run without a person, so it takes an answer of its own.
fn wants_hooks() -> anyhow::Result<bool> {
    let clients = clients_without_hook();
    if clients.is_empty() {
        return Ok(false);
    }
    let answer = ask(&format!(
        "A hook lets Tollgate guard every MCP tool of {}: in all projects, plugins and connectors, \
         and in jobs that run without you. Install it (recommended)? [Y/n]",
        clients.join(" and ")
    ))?;
    eprintln!();
    Ok(answer.is_some_and(|own| ["", "y", "yes"].contains(&&*own)))
}

fn wants_new_command(client: &str) -> io::Result<bool> {
    agrees(&format!(
        "The hook of {client} needs a new command; `tollgate status` says why. After the change, {client} is unguarded \
         but for its rewritten servers, until you start it and trust the hook again. Replace the command?"
    ))
}

fn warn_of_outdated() {
    for warning in outdated_clients() {
        remark!("warning: {warning}");
    }
}

fn show(plan: &Plan, args: &ProtectArgs) {
    let is_listed = |row: &&ServerRow| row.state != State::NotProtected;
    let listed = Vec::from_iter(plan.servers.iter().filter(is_listed));
    let rows = listed
        .chunk_by(|one, other| one.file == other.file)
        .map(|rows| {
            let names = rows.iter().map(|row| {
                let note = match row.state {
                    State::Protected if !plan.changed.is_empty() => " (protected already)",
                    State::Hooked => " (by the hook)",
                    _ => "",
                };
                let name = row.name.as_deref().unwrap_or_default();
                format!("{name}{note}")
            });
            [
                rows[0].client.to_owned(),
                shown(&rows[0].file),
                Vec::from_iter(names).join(", "),
            ]
        });
    let hooks = plan.hooks.iter().map(|(client, file)| {
        [
            (*client).to_owned(),
            shown(file),
            "all, by the hook".to_owned(),
        ]
    });
    if !listed.is_empty() || !plan.hooks.is_empty() {
        let text = table(&["CLIENT", "FILE", "SERVERS"], &[], rows.chain(hooks));
        text.lines().for_each(|line| report!("{line}"));
    }
    for row in &plan.servers {
        if let Some(why) = &row.not_started {
            report!("Not started: {} ({}): {why}", row.title(), row.client);
        } else if let Some(why) = &row.why {
            let what = if row.state == State::Hooked {
                "Left to the hook"
            } else {
                "Not protected"
            };
            report!("{what}: {} ({}): {why}", row.title(), row.client);
        }
    }
    if !args.undo {
        report!("{}", plan.unseen);
    }
    plan.remarks.iter().for_each(|remark| remark!("{remark}"));
}

fn question(plan: &Plan) -> String {
    let what = match plan.changed.len() {
        0 => "Change the baseline?".to_owned(),
        1 => "Change 1 file?".to_owned(),
        count => format!("Change {count} files?"),
    };
    format!("{} {what}", plan.effect)
}

fn closing(plan: &Plan, args: &ProtectArgs, has_work: bool) -> Vec<String> {
    let is_protected =
        |row: &ServerRow| matches!(row.state, State::New | State::Protected | State::Hooked);
    let mut lines = vec![String::new()];
    if args.dry_run && has_work {
        lines.push(format!(
            "{} Nothing was changed, because of --dry-run.",
            plan.effect
        ));
    } else if !plan.changed.is_empty() {
        lines.push(format!("{} Restart your clients.", plan.effect));
    } else if plan.servers.iter().any(is_protected) || has_work {
        lines.push(format!("{} No client's file needs a change.", plan.effect));
    } else {
        lines.push("Nothing was changed.".to_owned());
    }
    let has_hooks = !plan.hooks.is_empty() && !args.undo;
    if has_hooks || plan.servers.iter().any(|row| row.state == State::Hooked) {
        lines.push(
            "The hook takes an edit for dangerous unless `tollgate protect --list-tools` has listed its tool."
                .to_owned(),
        );
    }
    if (has_hooks || plan.servers.iter().any(is_protected)) && !args.dry_run {
        lines.extend(
                [
                    "  tollgate dashboard         shows what your agents do, and the calls that wait for you",
                    "  tollgate status            lists what is protected, what is not, and your exceptions",
                    "  tollgate protect --undo    puts your files back",
                    "The baseline and a policy for each server are in ~/.config/tollgate.",
                ]
                .map(String::from),
            );
    }
    if !plan.awaiting_review.is_empty() {
        lines.push(format!(
            "These servers are unguarded until you start their client and trust Tollgate's hook: {}.",
            plan.awaiting_review.join(", ")
        ));
    }
    lines
}

/// `otherwise` says what to do without a terminal.
pub(super) fn confirm(question: &str, otherwise: &str) -> anyhow::Result<()> {
    ensure!(
        io::stdin().is_terminal(),
        "nothing was changed, because there is no terminal to ask in: {otherwise}"
    );
    ensure!(agrees(question)?, "nothing was changed");
    Ok(())
}

fn agrees(question: &str) -> io::Result<bool> {
    let answer = ask(&format!("{question} [y/N]"))?;
    Ok(answer.is_some_and(|own| ["y", "yes"].contains(&&*own)))
}

/// The answer in lower case. `None`: the input has ended.
fn ask(question: &str) -> io::Result<Option<String>> {
    eprint!("\n{} ", proto::printable::line(question));
    let mut line = String::new();
    let bytes = io::stdin().read_line(&mut line)?;
    Ok((bytes > 0).then(|| line.trim().to_lowercase()))
}

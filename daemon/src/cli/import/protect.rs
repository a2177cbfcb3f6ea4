//! `tollgate protect`: puts `tollgate wrap` before the servers in all files of a user's clients
//! (docs/src/protect.md).
//!
//! `discovery` finds the files, `survey` decides about each server, and `entry` rewrites one.
//! `plan` or `undo` collects all changes, which are written together or not at all.
//!
//! When a client starts such an entry, `located` finds it in its file, `registry` says whose rules
//! apply, and `rules` reads them. `targets` foresees that for each entry, `named` chooses among
//! them for a command, and `admin` shows them to the dashboard.

mod admin;
mod allow;
mod change;
mod discovery;
mod entry;
mod exceptions;
mod first_format;
mod guarded;
mod located;
mod named;
mod outlook;
pub(in crate::cli) mod overview;
mod plan;
mod plan_rules;
mod policy_folder;
mod program;
mod registry;
mod remote;
mod repository;
mod rules;
mod server;
mod server_file;
mod survey;
mod targets;
mod undo;

pub(in crate::cli) use admin::WrapAdmin;
pub(in crate::cli) use server::{ProtectedArgs, ProtectedServer, protected_states};
use survey::{Coverage, UNSEEN, coverage};

use super::{
    changes::Changes,
    clients::App,
    document::{Document, Entry},
    read,
};
use crate::cli::{status::print_json, table::table};
use anyhow::{bail, ensure};
use proto::policy::Posture;
use serde::Serialize;
use serde_json::json;
use std::{
    env,
    io::{self, IsTerminal as _},
    path::{Path, PathBuf},
    process::ExitCode,
};

/// Arguments of `tollgate protect`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Your clients go on starting their own servers, and no daemon runs. Run it again after you add a server.

Examples:
  tollgate protect
  tollgate protect --dry-run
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
    /// Take Tollgate out of these files again
    #[arg(long, conflicts_with_all = ["posture", "include"])]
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
    /// Print one JSON object, with `servers`, `changed` and `remarks`
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    exception: allow::ExceptionArgs,
}

/// What becomes of an entry, or of a file that cannot be read.
#[derive(Debug, PartialEq, Serialize)]
pub(in crate::cli) struct ServerRow {
    pub client: &'static str,
    pub file: PathBuf,
    pub name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub project: Option<PathBuf>,
    state: State,
    /// Why its client does not start it.
    #[serde(skip_serializing_if = "Option::is_none")]
    not_started: Option<String>,
    /// Why it is not protected, and what to do.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    policy: Option<PathBuf>,
    /// Further policies that apply to it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    other_policies: Vec<PathBuf>,
    /// The tools that ask again, because the entry or its clone has changed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    lapsed_exceptions: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
enum State {
    /// This run protects it.
    New,
    Protected,
    NotProtected,
    /// This run takes Tollgate out of it.
    Restored,
}

impl ServerRow {
    fn of_entry(file: &Document, entry: &Entry, state: State) -> Self {
        Self {
            project: file.project(entry).map(Path::to_owned),
            ..Self::new(file.origin.app, &file.path, Some(entry.title()), state)
        }
    }

    fn new(app: App, file: &Path, name: Option<String>, state: State) -> Self {
        Self {
            client: app.client().name,
            file: file.to_owned(),
            name,
            project: None,
            not_started: None,
            state,
            why: None,
            policy: None,
            other_policies: Vec::new(),
            lapsed_exceptions: Vec::new(),
        }
    }

    fn leave(&mut self, why: String) {
        self.state = State::NotProtected;
        self.why = Some(why);
    }

    pub(in crate::cli) fn title(&self) -> String {
        self.name.clone().unwrap_or_else(|| shown(&self.file))
    }
}

#[derive(Default)]
struct Plan {
    servers: Vec<ServerRow>,
    /// The clients' files that change, each with the text that it must still have.
    changed: Vec<(PathBuf, String)>,
    changes: Changes,
    registry: Option<registry::Registry>,
    remarks: Vec<String>,
    /// What the baseline will do, as a sentence.
    effect: String,
    changes_baseline: bool,
    /// An undo leaves Tollgate in a file.
    has_failed: bool,
}

/// Runs `tollgate protect`.
pub fn run(args: &ProtectArgs) -> anyhow::Result<ExitCode> {
    if args.exception.is_given() {
        return allow::run(&args.exception, &discovery::files(&args.files)?.documents);
    }
    let make = || {
        if args.undo {
            undo::plan(args)
        } else {
            plan::make(args)
        }
    };
    let mut plan = make()?;
    if !args.json {
        plan.show(args);
    }
    let has_work = !plan.changed.is_empty() || plan.changes_baseline;
    if has_work && !args.dry_run && !args.yes {
        ensure!(
            !args.json,
            "nothing was changed: --json needs --yes or --dry-run"
        );
        confirm(&plan.question(), "give --yes")?;
        // A client may have written its file while the question was open.
        let shown = std::mem::replace(&mut plan, make()?);
        ensure!(
            shown.servers == plan.servers,
            "nothing was changed: the files have changed meanwhile, so run this again"
        );
    }
    let report = json!({
        "servers": plan.servers,
        "changed": Vec::from_iter(plan.changed.iter().map(|(path, _)| path)),
        "remarks": plan.remarks,
        "dry_run": args.dry_run,
    });
    let closing = plan.closing(args, has_work);
    let code = ExitCode::from(u8::from(plan.has_failed));
    if !args.dry_run {
        plan.commit()?;
    }
    if args.json {
        print_json(&report)?;
    } else {
        closing.iter().for_each(|line| report!("{line}"));
    }
    Ok(code)
}

impl Plan {
    fn show(&self, args: &ProtectArgs) {
        let is_listed = |row: &&ServerRow| row.state != State::NotProtected;
        let listed = Vec::from_iter(self.servers.iter().filter(is_listed));
        let rows = listed
            .chunk_by(|one, other| one.file == other.file)
            .map(|rows| {
                let names = rows.iter().map(|row| {
                    let is_old = row.state == State::Protected && !self.changed.is_empty();
                    let name = row.name.as_deref().unwrap_or_default();
                    format!("{name}{}", if is_old { " (protected already)" } else { "" })
                });
                [
                    rows[0].client.to_owned(),
                    shown(&rows[0].file),
                    Vec::from_iter(names).join(", "),
                ]
            });
        if !listed.is_empty() {
            print!("{}", table(&["CLIENT", "FILE", "SERVERS"], &[], rows));
        }
        for row in &self.servers {
            if let Some(why) = &row.not_started {
                report!("Not started: {} ({}): {why}", row.title(), row.client);
            } else if let Some(why) = &row.why {
                report!("Not protected: {} ({}): {why}", row.title(), row.client);
            }
        }
        if !args.undo {
            report!("{UNSEEN}");
        }
        self.remarks.iter().for_each(|remark| remark!("{remark}"));
    }

    fn question(&self) -> String {
        let what = match self.changed.len() {
            0 => "Change the baseline?".to_owned(),
            1 => "Change 1 file?".to_owned(),
            count => format!("Change {count} files?"),
        };
        format!("{} {what}", self.effect)
    }

    fn closing(&self, args: &ProtectArgs, has_work: bool) -> Vec<String> {
        let is_protected = |row: &ServerRow| matches!(row.state, State::New | State::Protected);
        let mut lines = vec![String::new()];
        if args.dry_run && has_work {
            lines.push(format!(
                "{} Nothing was changed, because of --dry-run.",
                self.effect
            ));
        } else if !self.changed.is_empty() {
            lines.push(format!("{} Restart your clients.", self.effect));
        } else if self.servers.iter().any(is_protected) || has_work {
            lines.push(format!("{} No client's file needs a change.", self.effect));
        } else {
            lines.push("Nothing was changed.".to_owned());
        }
        if self.servers.iter().any(is_protected) && !args.dry_run {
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
        lines
    }

    fn commit(self) -> anyhow::Result<()> {
        for (path, text) in &self.changed {
            ensure!(
                read(path)?.as_ref() == Some(text),
                "nothing was changed: its client has just written {}, so run this again",
                path.display()
            );
        }
        match self.registry {
            Some(registry) => registry.commit_with(self.changes),
            None => self.changes.commit(|| Ok(())),
        }
    }
}

/// `otherwise` says what to do without a terminal.
fn confirm(question: &str, otherwise: &str) -> anyhow::Result<()> {
    ensure!(
        io::stdin().is_terminal(),
        "nothing was changed, because there is no terminal to ask in: {otherwise}"
    );
    eprint!("\n{} [y/N] ", proto::printable::line(question));
    let mut line = String::new();
    io::stdin().read_line(&mut line)?;
    if !["y", "yes"].contains(&&*line.trim().to_lowercase()) {
        bail!("nothing was changed");
    }
    Ok(())
}

/// A path with `~` for the user's home.
fn shown(path: &Path) -> String {
    match env::home_dir().and_then(|home| path.strip_prefix(home).ok()) {
        Some(below) => format!("~{}{}", std::path::MAIN_SEPARATOR, below.display()),
        None => path.display().to_string(),
    }
}

//! `tollgate protect`: puts `tollgate wrap` before the servers in all files of a user's clients
//! (docs/src/protect.md).
//!
//! `discovery` finds the files, `survey` decides about each server, and `entry` rewrites one.
//! `plan` or `undo` collects all changes, which are written together or not at all.
//!
//! When a client starts such an entry, `located` finds it in its file, `registry` says whose rules
//! apply, and `rules` reads them. `targets` foresees that for each entry, `named` chooses among
//! them for a command, and `admin` shows them to the dashboard.
//!
//! `hook` judges the calls of all other servers by the same rules, unless `running` knows a wrap for
//! them. `plan_hooks` installs it, and `guards` says what is guarded then.
//!
//! The arguments, the questions and the texts of the commands are in `cli/protect`.

mod admin;
pub mod allow;
mod change;
mod discovery;
mod entry;
mod exceptions;
mod first_format;
mod guarded;
mod guards;
pub mod hook;
mod located;
mod named;
mod outlook;
pub mod overview;
mod plan;
mod plan_hooks;
mod plan_rules;
mod policy_folder;
mod program;
mod registry;
mod release;
mod remote;
mod repository;
mod rules;
mod running;
mod server;
mod server_file;
mod survey;
mod targets;
mod undo;
pub mod wraps;

pub use admin::WrapAdmin;
pub use guards::{Guarded, has_rival};
pub use plan_hooks::clients_without_hook;
pub use repository::real_path;
pub use running::outdated_clients;
pub(crate) use server::config_folder;
pub use server::{ProtectedArgs, ProtectedServer};
pub(crate) use survey::Coverage;
pub use survey::coverage;
pub use targets::described;

use anyhow::ensure;
use daemon_config::client_files::{
    changes::Changes,
    clients::App,
    document::{Document, Entry},
    read,
};
use proto::policy::Posture;
use serde::Serialize;
use std::{
    env, fs,
    path::{Path, PathBuf},
};

/// What a run of `protect` is to do.
pub struct Request {
    /// Without any, the user's own files and those of the present project are meant.
    pub files: Vec<PathBuf>,
    pub posture: Option<Posture>,
    /// The servers that are to be rewritten although that is in doubt.
    pub include: Vec<String>,
    /// The clients that lack the hook get it.
    pub installs_hooks: bool,
    /// The user has agreed that a client skips its hook until she trusts the hook's new command.
    pub replaces_trusted_hook: bool,
    /// A file that git tracks stays as it is where the hook guards its servers.
    pub spares_tracked: bool,
    /// An undo covers all known projects.
    pub all: bool,
    pub checks: WrapChecks,
}

/// The questions about a rewritten entry that only the command line of `wrap` can answer.
#[derive(Clone, Copy)]
pub struct WrapChecks {
    /// Fails if `wrap` would reject these words.
    pub check_words: fn(&[String]) -> anyhow::Result<()>,
    /// Whether the user has signed in to the server at this URL.
    pub is_signed_in: fn(&str) -> bool,
}

/// What becomes of an entry, or of a file that cannot be read.
#[derive(Debug, PartialEq, Serialize)]
pub struct ServerRow {
    #[serde(skip)]
    app: App,
    pub client: &'static str,
    pub file: PathBuf,
    pub name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub project: Option<PathBuf>,
    pub state: State,
    /// Why its client does not start it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub not_started: Option<String>,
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
pub enum State {
    /// This run protects it.
    New,
    Protected,
    /// It does not start through Tollgate, and its client's hook judges its calls.
    Hooked,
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
            app,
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

    pub fn title(&self) -> String {
        self.name.clone().unwrap_or_else(|| shown(&self.file))
    }
}

#[derive(Default)]
pub struct Plan {
    pub servers: Vec<ServerRow>,
    /// The clients' files that change, each with the text that it must still have.
    pub changed: Vec<(PathBuf, String)>,
    /// The clients whose hooks are written or removed, each with its file.
    pub hooks: Vec<(&'static str, PathBuf)>,
    /// The client whose hook needs a new command, and keeps the one that it trusts.
    pub kept_hook: Option<&'static str>,
    /// The servers that are left to a hook which waits for its review, each with its client.
    pub awaiting_review: Vec<String>,
    /// The entries that are left to the hook. An error says why one's tools cannot be listed.
    pub listable: Vec<anyhow::Result<hook::ListableEntry>>,
    /// What is not guarded even after this plan.
    pub unseen: &'static str,
    changes: Changes,
    /// Files that had nothing but the hook.
    removed: Vec<PathBuf>,
    registry: Option<registry::Registry>,
    pub remarks: Vec<String>,
    /// What the baseline will do, as a sentence.
    pub effect: String,
    pub changes_baseline: bool,
    /// The posture that the baseline gets in the place of another.
    new_posture: Option<proto::policy::Posture>,
    /// An undo leaves Tollgate in a file.
    pub has_failed: bool,
}

impl Plan {
    pub fn to_protect(request: &Request) -> anyhow::Result<Self> {
        plan::make(request)
    }

    pub fn to_undo(request: &Request) -> anyhow::Result<Self> {
        undo::plan(request)
    }

    pub fn commit(self) -> anyhow::Result<()> {
        for (path, text) in &self.changed {
            ensure!(
                read(path)?.unwrap_or_default() == *text,
                "nothing was changed: its client has just written {}, so run this again",
                path.display()
            );
        }
        match self.registry {
            Some(registry) => registry.commit_with(self.changes)?,
            None => self.changes.commit(|| Ok(()))?,
        }
        // These have no hook any more, so one that stays does no harm.
        self.removed
            .iter()
            .for_each(|path| drop(fs::remove_file(path)));
        release::note();
        if let Some(posture) = self.new_posture {
            for server in server::ProtectedServer::all()? {
                server.record("baseline.posture", posture.as_str().to_owned())?;
            }
        }
        Ok(())
    }
}

/// A path with `~` for the user's home.
pub fn shown(path: &Path) -> String {
    match env::home_dir().and_then(|home| path.strip_prefix(home).ok()) {
        Some(below) => format!("~{}{}", std::path::MAIN_SEPARATOR, below.display()),
        None => path.display().to_string(),
    }
}

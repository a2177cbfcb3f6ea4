//! Says of each client how many of its MCP tools are guarded: all, those of some servers, or none.
//!
//! A hook counts only if its client confirms it, or if it has run with the present settings.

mod texts;

use super::{
    ServerRow, State,
    hook::{Moment, Observations},
    repository::Project,
    shown,
};
use clap::ValueEnum as _;
use daemon_base::clock;
use daemon_config::client_files::{
    clients::App,
    hooks::{HookClient, Rivalry},
    origin,
    startup::{HookGap, HookSettings, RivalHook},
};
use proto_ledger::time::rfc3339;
use serde::Serialize;
use serde_json::Value;
use std::{
    cell::RefCell,
    collections::BTreeSet,
    fmt,
    path::{Path, PathBuf},
};

const UNSEEN: &str = "Tollgate cannot see a client's own tools, an account's connectors and settings, \
     or servers from a command line, a subagent or an editor's extension.";
const UNSEEN_WITH_HOOK: &str = "A client's own tools, such as its shell, are not guarded, nor are the connectors of a client without the hook. \
     A server that only the hook guards has no pins, and no rules for resources and prompts. \
     Masks are promised only for servers that start through `wrap`, because a client does not show its hook every result.";
/// How long a call that has run against a denial is reported.
const DISOBEDIENCE_MS: u64 = 7 * 24 * 3_600_000;

/// What keeps each client's hook from running.
pub(super) struct Hooks {
    gaps: Vec<(HookClient, Option<HookGap>)>,
    settings: RefCell<HookSettings>,
}

/// A client in all projects, or in one that differs from the others.
#[derive(Debug, Serialize)]
pub struct ClientGuard {
    pub client: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub project: Option<PathBuf>,
    pub guarded: Guarded,
    /// The servers that start through Tollgate.
    pub servers: BTreeSet<String>,
    /// Why not all are guarded, and what to do.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
    /// The hook may guard more than this says.
    #[serde(skip)]
    is_unconfirmed: bool,
    /// When the hook has last run before a call, to within a minute.
    #[serde(skip_serializing_if = "Option::is_none")]
    hook_last_ran: Option<String>,
    /// Sentences on what the hook has observed, and on what weakens it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Guarded {
    All,
    Some,
    None,
}

impl Hooks {
    /// `projects` are those that it will be asked about.
    pub(super) fn read(projects: &[PathBuf]) -> Self {
        Self {
            gaps: HookClient::all()
                .map(|own| (own, HookSettings::gap(own)))
                .collect(),
            settings: HookSettings::new(projects).into(),
        }
    }

    /// Takes the other settings that a plan will write.
    pub(super) fn foresee(&mut self, client: HookClient, settings: &Value) {
        let gap = if client.habits().reviews_hooks {
            Some(HookGap::Unreviewed)
        } else {
            HookSettings::gap_in(client, settings)
        };
        self.gaps.retain(|(own, _)| *own != client);
        self.gaps.push((client, gap));
    }

    pub(super) fn may_be_trusted(&mut self, client: HookClient) -> bool {
        self.gap(client) != Some(&HookGap::Absent) && self.settings.get_mut().may_be_trusted(client)
    }

    /// What is wrong with the hook itself.
    pub(super) fn gap(&self, client: HookClient) -> Option<&HookGap> {
        self.gaps.iter().find(|(own, _)| *own == client)?.1.as_ref()
    }

    pub(super) fn is_any_installed(&self) -> bool {
        let is_installed =
            |gap: &Option<HookGap>| !matches!(gap, Some(HookGap::Absent | HookGap::Unreadable(_)));
        self.gaps.iter().any(|(_, gap)| is_installed(gap))
    }

    fn gap_at(&self, client: HookClient, project: Option<&Path>) -> Option<HookGap> {
        let own = self.gap(client).cloned();
        let main = project.map(|own| Project::at(own).folder_in_clone);
        let mut settings = self.settings.borrow_mut();
        let gap = settings.gap_at(client, own, project, main.as_deref());
        if !matches!(gap, None | Some(HookGap::Unconfirmed)) {
            return gap;
        }
        let seen = observations(client);
        let is_current = |moment: &Moment| moment.has_present_settings(client);
        if seen.disobeyed.is_some_and(|(_, at)| is_current(&at)) {
            return Some(HookGap::Disobeyed);
        }
        gap.filter(|_| !seen.last_run.as_ref().is_some_and(is_current))
    }

    /// Whether nothing is known to keep the hook from running. A client that reviews hooks skips
    /// one by default.
    pub(super) fn is_active(&self, app: App, project: Option<&Path>) -> bool {
        HookClient::of(app).is_some_and(|client| match self.gap_at(client, project) {
            None => true,
            Some(gap) => gap == HookGap::Unconfirmed && !client.habits().reviews_hooks,
        })
    }

    /// Whether the hook lacks at most its user's review, which is a passing state.
    pub(super) fn will_be_active(&self, app: App, project: Option<&Path>) -> bool {
        HookClient::of(app).is_some_and(|client| {
            let gap = self.gap_at(client, project);
            matches!(gap, None | Some(HookGap::Unconfirmed | HookGap::Unreviewed))
        })
    }

    /// Notes which of the servers that do not start through Tollgate are guarded all the same.
    pub(super) fn cover(&self, rows: &mut [ServerRow]) {
        for row in rows
            .iter_mut()
            .filter(|row| row.state == State::NotProtected && row.name.is_some())
        {
            if self.is_active(row.app, row.project.as_deref()) {
                row.state = State::Hooked;
            }
        }
    }

    /// The clients that the user has, or that these rows name.
    pub(super) fn guards(&self, rows: &[ServerRow], projects: &[PathBuf]) -> Vec<ClientGuard> {
        let projects: BTreeSet<_> = projects
            .iter()
            .filter(|own| !origin::is_home(own))
            .collect();
        let mut all = Vec::new();
        for &app in App::value_variants() {
            let client = HookClient::of(app).filter(|own| own.app() == app);
            let own: Vec<_> = rows.iter().filter(|row| row.app.host() == app).collect();
            if own.is_empty() && !client.is_some_and(HookClient::is_present) {
                continue;
            }
            let guard = |project: Option<&Path>, gap: Option<HookGap>| {
                let is_here = |row: &ServerRow| {
                    project
                        .zip(row.project.as_ref())
                        .is_none_or(|(here, own)| here.starts_with(own))
                };
                let wrapped = own
                    .iter()
                    .filter(|row| row.state == State::Protected && is_here(row));
                let mut servers: BTreeSet<_> = wrapped.map(|row| row.title()).collect();
                let bare = own.iter().filter(|row| row.state == State::NotProtected);
                // A project's entry takes the place of the user's.
                for row in
                    bare.filter(|row| project.and(row.project.as_ref()).is_some() && is_here(row))
                {
                    servers.remove(&row.title());
                }
                let guarded = if client.is_some() && gap.is_none() {
                    Guarded::All
                } else if servers.is_empty() {
                    Guarded::None
                } else {
                    Guarded::Some
                };
                ClientGuard {
                    client: app.client().name,
                    project: project.map(Path::to_owned),
                    guarded,
                    servers,
                    is_unconfirmed: gap == Some(HookGap::Unconfirmed),
                    why: client
                        .zip(gap)
                        .map(|(client, gap)| texts::of_gap(client, &gap)),
                    hook_last_ran: None,
                    notes: Vec::new(),
                }
            };
            let usual = client.and_then(|own| self.gap_at(own, None));
            let mut everywhere = guard(None, usual.clone());
            if let Some(client) = client {
                self.add_notes(client, &projects, &mut everywhere);
            }
            all.push(everywhere);
            for project in &projects {
                let gap = client.and_then(|own| self.gap_at(own, Some(project)));
                if gap != usual {
                    all.push(guard(Some(project), gap));
                }
            }
        }
        all
    }

    fn add_notes(&self, client: HookClient, projects: &BTreeSet<&PathBuf>, to: &mut ClientGuard) {
        let installed = HookSettings::installed(client);
        let home = std::env::home_dir();
        let mut settings = self.settings.borrow_mut();
        let rivals: BTreeSet<_> = home
            .iter()
            .chain(projects.iter().copied())
            .flat_map(|own| settings.rivals(client, own, own, None))
            .collect();
        let matters = |own: &&RivalHook| installed.is_some() || own.rivalry == Rivalry::AnswersWrap;
        to.notes
            .extend(rivals.iter().filter(matters).map(texts::of_rival));
        let Some((_, form)) = installed else {
            return;
        };
        let seen = observations(client);
        to.hook_last_ran = seen.last_run.map(|own| rfc3339(own.unix_ms));
        to.notes.push(match &to.hook_last_ran {
            Some(time) => format!("Its hook last ran at {time}."),
            None => "Its hook has never been seen to run.".to_owned(),
        });
        if let Some((call, moment)) = seen.disobeyed {
            let time = rfc3339(moment.unix_ms);
            to.notes.push(format!(
                "It ran `{call}` at {time} although its hook had denied that."
            ));
        }
        if form != client.habits().form {
            to.notes.push(texts::of_earlier_command(client));
        }
    }

    /// A sentence or two on what is not guarded even so.
    pub(super) fn unseen(&self) -> &'static str {
        if self.is_any_installed() {
            UNSEEN_WITH_HOOK
        } else {
            UNSEEN
        }
    }
}

/// Whether somebody else's hook can do this to a call of a client in a folder, or else to any.
pub fn has_rival(app: App, folder: &Path, rivalry: Rivalry, call: Option<&str>) -> bool {
    HookClient::of(app).is_some_and(|client| {
        let main = Project::at(folder).folder_in_clone;
        let rivals = HookSettings::default().rivals(client, folder, &main, call);
        rivals.iter().any(|own| own.rivalry == rivalry)
    })
}

/// What the hook has seen, without a disobedience that is long past.
fn observations(client: HookClient) -> Observations {
    let mut seen = Observations::of(client);
    let now_ms = clock::now().unix_ms;
    seen.disobeyed
        .take_if(|(_, moment)| moment.unix_ms + DISOBEDIENCE_MS < now_ms);
    seen
}

impl ClientGuard {
    /// Its sentence, and below it its notes.
    pub fn lines(&self) -> impl Iterator<Item = String> {
        let notes = self.notes.iter().map(|note| format!("  {note}"));
        [self.to_string()].into_iter().chain(notes)
    }

    /// What is guarded, without the client's name.
    pub(crate) fn extent(&self) -> String {
        let known = if self.is_unconfirmed {
            "known to be "
        } else {
            ""
        };
        match self.guarded {
            Guarded::All => "all its MCP tools are guarded".to_owned(),
            Guarded::Some => {
                let names: Vec<_> = self.servers.iter().map(String::as_str).collect();
                format!(
                    "only these servers are {known}guarded: {}",
                    names.join(", ")
                )
            }
            Guarded::None => format!("none of its MCP tools is {known}guarded"),
        }
    }
}

impl fmt::Display for ClientGuard {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str(self.client)?;
        if let Some(project) = &self.project {
            write!(to, " in {}", shown(project))?;
        }
        write!(to, ": {}.", self.extent())?;
        match &self.why {
            Some(why) => write!(to, " {}.", daemon_base::terminal::capital(why)),
            None => Ok(()),
        }
    }
}

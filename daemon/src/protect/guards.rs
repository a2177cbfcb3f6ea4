//! Says of each client how many of its MCP tools are guarded: all, those of some servers, or none.

use super::{
    ServerRow, State, discovery::ClientFiles, hook::has_own_rules, repository::Project, shown,
};
use crate::client_files::{
    clients::App,
    hooks::HookClient,
    origin,
    startup::{HookGap, HookSettings},
};
use clap::ValueEnum as _;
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
     A server that only the hook guards has no pins, no rules for resources and prompts, and no masks for its errors.";

/// What keeps each client's hook from running.
pub(super) struct Hooks {
    gaps: Vec<(HookClient, Option<HookGap>)>,
    settings: RefCell<HookSettings>,
}

/// A client in all projects, or in one that differs from the others.
#[derive(Debug, Serialize)]
pub(crate) struct ClientGuard {
    pub client: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub project: Option<PathBuf>,
    pub guarded: Guarded,
    /// The servers that start through Tollgate.
    pub servers: BTreeSet<String>,
    /// Why not all are guarded, and what to do.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Guarded {
    All,
    Some,
    None,
}

impl Hooks {
    pub(super) fn read() -> Self {
        let mut settings = HookSettings::default();
        Self {
            gaps: HookClient::all()
                .map(|own| (own, settings.gap(own)))
                .collect(),
            settings: settings.into(),
        }
    }

    /// Takes the settings that a plan will write.
    pub(super) fn foresee(&mut self, client: HookClient, settings: &Value) {
        self.gaps.retain(|(own, _)| *own != client);
        self.gaps
            .push((client, self.settings.get_mut().gap_in(client, settings)));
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
        own.or_else(|| {
            self.settings
                .borrow_mut()
                .switch(client, project, main.as_deref())
        })
    }

    pub(super) fn is_active(&self, app: App, project: Option<&Path>) -> bool {
        HookClient::of(app).is_some_and(|client| self.gap_at(client, project).is_none())
    }

    /// Notes which of the servers that do not start through Tollgate are guarded all the same.
    pub(super) fn cover(&self, rows: &mut [ServerRow], files: &ClientFiles) {
        let mut exempt = BTreeSet::new();
        for file in &files.documents {
            let entries = file.entries.iter().filter(|own| has_own_rules(&own.value));
            exempt.extend(entries.map(|own| (file.path.clone(), Some(own.title()))));
        }
        for row in rows
            .iter_mut()
            .filter(|row| row.state == State::NotProtected && row.name.is_some())
        {
            if !exempt.contains(&(row.file.clone(), row.name.clone()))
                && self.is_active(row.app, row.project.as_deref())
            {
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
                    why: client.zip(gap).map(|(client, gap)| explained(client, &gap)),
                }
            };
            let usual = client.and_then(|own| self.gap_at(own, None));
            all.push(guard(None, usual.clone()));
            for project in &projects {
                let gap = client.and_then(|own| self.gap_at(own, Some(project)));
                if gap != usual {
                    all.push(guard(Some(project), gap));
                }
            }
        }
        all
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

fn explained(client: HookClient, gap: &HookGap) -> String {
    let file = shown(&client.settings());
    match gap {
        HookGap::Absent => {
            "it has no hook: `tollgate protect --hooks` guards all its MCP tools".to_owned()
        }
        HookGap::Unreadable(why) => {
            format!("it cannot read the hooks in {file}, so correct that: {why}")
        }
        HookGap::Ignored => format!(
            "it ignores {file} and the hook in it because of a mistake there: `claude doctor` names it"
        ),
        HookGap::ProgramTooOld(program) => format!(
            "its hook starts {program}, which is too old, so its MCP calls are denied: run `tollgate protect`"
        ),
        HookGap::Edited => format!("its hook in {file} was changed: run `tollgate protect`"),
        HookGap::ProgramGone(program) => {
            format!(
                "its hook starts {program}, which is gone, so its MCP calls are denied: run `tollgate protect`"
            )
        }
        HookGap::Unreviewed => {
            "its hook waits for your review: start `codex`, and trust Tollgate's two hooks"
                .to_owned()
        }
        HookGap::TurnedOff { file, key } => {
            format!("`{key}` in {} turns its hook off: remove that", shown(file))
        }
    }
}

impl ClientGuard {
    /// What is guarded, without the client's name.
    pub(crate) fn extent(&self) -> String {
        match self.guarded {
            Guarded::All => "all its MCP tools are guarded".to_owned(),
            Guarded::Some => {
                let names: Vec<_> = self.servers.iter().map(String::as_str).collect();
                format!("only these servers are guarded: {}", names.join(", "))
            }
            Guarded::None => "none of its MCP tools is guarded".to_owned(),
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
            Some(why) => write!(to, " {}.", crate::console::ui::words::capital(why)),
            None => Ok(()),
        }
    }
}

//! What the name of a protected server means, in every command.
//!
//! The nearest entry counts: that of the project around the working directory, and then the user's
//! own. Without one, a name means the server with that title or label, in all its projects.

use super::{
    first_format,
    hook::within_plugin,
    located::LocatedEntry,
    registry::Registry,
    repository::{Project, real_path},
    server::{ProtectedServer, StartedSetup},
    targets::{PresentTarget, described},
};
use anyhow::{Context as _, bail, ensure};
use daemon_config::client_files::{
    document::{Document, Entry},
    names,
};
use std::{
    cmp::Reverse,
    env,
    path::{Path, PathBuf},
};

pub(super) const NOT_PROTECTED: &str =
    "is not protected, so all its calls pass: run `tollgate protect` in its project";

pub(super) struct NamedServer {
    /// There is at least one. An entry of the first format may have several.
    pub servers: Vec<ProtectedServer>,
    /// There is none if the entry that is meant is not protected. The nearest start comes first.
    pub targets: Vec<PresentTarget>,
    here: PathBuf,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Nearness {
    OtherProject,
    User,
    Project { depth: usize },
}

impl Nearness {
    fn of(project: Option<&Path>, here: &Path) -> Self {
        match project.map(real_path) {
            None => Self::User,
            Some(folder) if here.starts_with(&folder) => Self::Project {
                depth: folder.iter().count(),
            },
            Some(_) => Self::OtherProject,
        }
    }

    /// `None`: it has not started.
    fn of_start(target: &PresentTarget, here: &Path) -> Option<Self> {
        Some(Self::of(target.rules.setup.as_ref()?.folder(), here))
    }
}

/// Claude Code prefers a project's entry in the user's file to that in the project's own file.
fn is_overridden(file: &Document, entry: &Entry, files: &[Document]) -> bool {
    let project = file.project(entry).map(real_path);
    let of_client = files.iter().filter(|own| own.origin.app == file.origin.app);
    let namesakes = of_client
        .flat_map(|own| &own.entries)
        .filter(|own| own.name == entry.name);
    let mut projects = namesakes.filter_map(|own| own.project.as_deref());
    entry.project.is_none() && projects.any(|own| Some(real_path(Path::new(own))) == project)
}

impl NamedServer {
    fn new(servers: Vec<ProtectedServer>, mut targets: Vec<PresentTarget>, here: PathBuf) -> Self {
        targets.sort_by_key(|own| Reverse(Nearness::of_start(own, &here)));
        Self {
            servers,
            targets,
            here,
        }
    }

    /// `files` are those that the command names, or else those around the working directory.
    pub(super) fn find(name: &str, files: &[Document]) -> anyhow::Result<Self> {
        let titled = ProtectedServer::titled()?;
        let by_title = with_title(&titled, name);
        let here = real_path(&env::current_dir()?);
        let mut registry = Registry::load()?;
        let mut meant = Vec::new();
        for file in files {
            for entry in &file.entries {
                let nearness = Nearness::of(file.project(entry), &here);
                let has_name = entry.name == name || entry.title() == name;
                if let Ok(located) = LocatedEntry::new(file, entry, &entry.value) {
                    let found = registry.enter(&located);
                    if has_name || by_title.is_some_and(|own| registry.is_of(&found, own)) {
                        let is_used = !is_overridden(file, entry, files);
                        meant.push((nearness, is_used.then_some((located, found))));
                    }
                } else if has_name && nearness > Nearness::OtherProject {
                    meant.push((nearness, None));
                }
            }
        }
        let nearest = meant.iter().map(|(nearness, _)| *nearness).max();
        meant.retain(|(nearness, _)| Some(*nearness) == nearest);
        let entries = Vec::from_iter(meant.into_iter().filter_map(|(_, entry)| entry));
        if entries.is_empty()
            && let Some(found) = Self::under_hook(name, &titled, &mut registry, files, &here)
        {
            return Ok(found);
        }
        let titles = Vec::from_iter(titled.iter().map(|(title, _)| &**title)).join(", ");
        match (entries.first(), by_title) {
            (Some((_, first)), _) => {
                ensure!(
                    entries
                        .iter()
                        .all(|(_, found)| first.own.contains(&found.own[0])),
                    "several servers are called `{name}`: run this in its project, or name one of {titles}"
                );
                let targets = entries
                    .iter()
                    .flat_map(|(entry, found)| registry.targets_of_entry(entry, found))
                    .collect();
                let servers = first.own.iter().map(|&at| registry.servers[at].clone());
                Ok(Self::new(servers.collect(), targets, here))
            }
            (None, Some(server)) => {
                let targets = nearest.map_or_else(|| registry.targets(server), |_| Vec::new());
                Ok(Self::new(vec![server.clone()], targets, here))
            }
            (None, None) if nearest.is_some() => bail!("`{name}` {NOT_PROTECTED}"),
            (None, None) if titled.is_empty() => {
                bail!("no server is protected: run `tollgate protect`")
            }
            (None, None) => {
                bail!("no protected server is called `{name}` here: name one of {titles}")
            }
        }
    }

    /// The server under the hook that a question has named by `SERVER/TOOL` and the id of a target.
    pub(super) fn of_target(named: &str, id: &str) -> anyhow::Result<Self> {
        let mut registry = Registry::load()?;
        let mut servers = registry.servers.clone();
        servers.retain(|own| named.starts_with(&format!("{}/", own.name)));
        let mut targets = servers.iter().flat_map(|own| registry.hooked_targets(own));
        let target = targets.find(|own| own.listed.id == id).context(
            "--target: no server of this name has this entry now, so take the command from its next question",
        )?;
        let server = target.rules.servers[0].clone();
        Ok(Self::new(vec![server], vec![target], PathBuf::new()))
    }

    /// The server of this name or title whose calls the hook judges here. The entries of `files`
    /// are preferred, and the newest target comes first.
    fn under_hook(
        name: &str,
        titled: &[(String, ProtectedServer)],
        registry: &mut Registry,
        files: &[Document],
        here: &Path,
    ) -> Option<Self> {
        let by_title = with_title(titled, name).filter(|own| own.name != name);
        let named = titled
            .iter()
            .map(|(_, own)| own)
            .filter(|own| own.name == within_plugin(name).unwrap_or(name));
        let mut targets: Vec<_> = named
            .chain(by_title)
            .flat_map(|own| registry.hooked_targets(own))
            .collect();
        if within_plugin(name).is_some() {
            targets.retain(|own| own.listed.reported_name.as_deref() == Some(name));
        }
        let is_in_files = |own: &PresentTarget| {
            files
                .iter()
                .any(|file| super::shown(&file.path) == own.listed.file)
        };
        if targets.iter().any(is_in_files) {
            targets.retain(is_in_files);
        }
        let in_clone = Project::at(here).folder_in_clone;
        let nearness = |target: &PresentTarget| {
            let project = target
                .rules
                .setup
                .as_ref()
                .and_then(|own| own.project.as_deref());
            Nearness::of(project, &in_clone)
        };
        let nearest = targets.iter().map(nearness).max();
        let nearest = nearest.filter(|own| *own > Nearness::OtherProject || by_title.is_some())?;
        targets.retain(|own| nearness(own) == nearest);
        targets.reverse();
        Some(Self {
            servers: targets[0].rules.servers[..1].to_vec(),
            targets,
            here: here.to_owned(),
        })
    }

    /// The target for an exception, which is never guessed. `option` is such as `--allow a/b`.
    pub(super) fn only_target(&self, name: &str, option: &str) -> anyhow::Result<&PresentTarget> {
        let first = self
            .targets
            .first()
            .with_context(|| format!("`{name}` {NOT_PROTECTED}"))?;
        let all = || {
            let all: Vec<_> = self
                .targets
                .iter()
                .map(|own| described(&own.listed))
                .collect();
            all.join("; ")
        };
        if first
            .rules
            .setup
            .as_ref()
            .is_some_and(StartedSetup::is_of_hook)
        {
            ensure!(
                self.targets.len() == 1,
                "`{name}` can mean several servers: name its file, write a plugin's as `plugin:PLUGIN:SERVER`, or choose it in `tollgate dashboard`. There are {}",
                all()
            );
            return Ok(first);
        }
        let mut certain = self
            .targets
            .iter()
            .filter(|own| own.rules.entry_hash.is_some());
        let nearness = |own: &PresentTarget| Nearness::of_start(own, &self.here);
        let started = |own: &PresentTarget| own.rules.setup.clone().map(|setup| setup.target);
        let agrees = |own: &PresentTarget| {
            own.rules.entry_hash == first.rules.entry_hash
                && (nearness(own) < nearness(first) || started(own) == started(first))
        };
        ensure!(
            certain.all(agrees),
            "`{name}` has several entries: run this in its project, and name its file, as in `tollgate protect {option} {}`. There are {}",
            first.listed.file,
            all()
        );
        if let Some(folder) = started(first).and_then(|target| target.folder) {
            ensure!(
                Project::at(&self.here).folder_in_clone.starts_with(&folder),
                "`{name}` may act on the folder that it starts in, and has not started here: start its client here, or run this in {}",
                super::shown(&folder)
            );
        }
        Ok(first)
    }
}

/// The server that the dashboard shows under this name, or whose files have it.
pub(super) fn with_title<'s>(
    titled: &'s [(String, ProtectedServer)],
    name: &str,
) -> Option<&'s ProtectedServer> {
    let by_title = titled.iter().find(|(title, _)| title == name);
    let found = by_title.or_else(|| titled.iter().find(|(_, own)| own.label == name));
    found.map(|(_, server)| server)
}

impl ProtectedServer {
    /// All servers, sorted by their titles. A title is a name, with that of the project if another
    /// server has the same.
    pub(crate) fn titled() -> anyhow::Result<Vec<(String, Self)>> {
        let servers = first_format::with_bound_entries(Registry::load()?);
        let mut titled = Vec::<(String, Self)>::new();
        for server in &servers {
            let title = if servers.iter().filter(|own| own.name == server.name).count() == 1 {
                server.name.clone()
            } else if server.first_target.is_none() {
                server.label.clone()
            } else {
                names::unused(&server.qualified_name(), |title| {
                    servers.iter().any(|own| own.label == title)
                        || titled.iter().any(|(own, _)| own == title)
                })
            };
            titled.push((title, server.clone()));
        }
        titled.sort_by(|one, other| one.0.cmp(&other.0));
        Ok(titled)
    }
}

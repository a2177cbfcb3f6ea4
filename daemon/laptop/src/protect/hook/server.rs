//! The server that a reported call names, and whose rules apply to it.
//!
//! Its restrictions are those of every server of its name, in the user's own rules and in the
//! project's. Its exceptions hold for one client, and for the entries of that name as they are.

use super::{names, report::Report};
use crate::protect::{
    discovery, entry,
    located::LocatedEntry,
    registry::{Applicable, Registry},
    repository::{Project, real_path},
    running::Processes,
    server::{EntryLocation, ProtectedServer, StartPlace, StartedSetup, Target},
    shown,
};
use anyhow::Context as _;
use daemon_config::client_files::{app::TRANSPORT_KEYS, hooks::HookClient};
use serde::Serialize;
use serde_json::json;
use std::{
    path::{Path, PathBuf},
    time::{SystemTime, UNIX_EPOCH},
};

/// What [`Target::values`] begins with under the hook, which sees no values.
const VALUES: &str = "hook";
/// The system tells the start of a process no more exactly than this.
const START_PRECISION_S: u64 = 2;

pub(in crate::protect) struct HookedServer {
    client: HookClient,
    pub(super) name: String,
    /// The client has shortened a name of the call, or has added a hash to it.
    pub(super) is_renamed: bool,
    /// What the client has said of a server that is no entry of a file, such as a plugin's.
    source: Option<String>,
    folder: PathBuf,
    /// The entries of this name that count in the folder, the nearest first.
    entries: Vec<LocatedEntry>,
    /// Why the server may have started from none of these entries.
    pub(super) doubt: Option<EntryDoubt>,
}

#[derive(Debug, Serialize)]
pub(super) enum EntryDoubt {
    Unreadable(PathBuf),
    /// The client names a scope that has no such entry, or may ignore the project's file.
    OtherSource,
    /// A project's file was written after the client had read it, at this time in seconds.
    Changed(PathBuf, u64),
}

impl EntryDoubt {
    /// What its user can do about it.
    pub(super) fn advice(&self) -> Option<String> {
        match self {
            Self::Unreadable(file) => Some(format!(
                "No exception holds while {} cannot be read.",
                shown(file)
            )),
            Self::Changed(file, _) => Some(format!(
                "No exception holds until this client is restarted, because {} has changed.",
                shown(file)
            )),
            Self::OtherSource => None,
        }
    }
}

impl HookedServer {
    /// Also returns the call's tool, as the client spells it.
    pub(super) fn of_call(report: &Report<'_>) -> anyhow::Result<(Self, String)> {
        let (mut server, tool) = Self::named_in(report)?;
        server.doubt = server
            .doubt
            .take()
            .or_else(|| server.change_since_start(report));
        Ok((server, tool))
    }

    /// A checkout replaces a project's file under a running client, whose servers stay.
    fn change_since_start(&self, report: &Report<'_>) -> Option<EntryDoubt> {
        let (written_s, file) = (report.project_files().into_iter())
            .filter_map(|file| Some((unix_s(file.metadata().ok()?.modified().ok()?), file)))
            .max()?;
        let started_s = Processes::new()?.start_of_own_client()?;
        let read_s = started_s.max(report.session_start().map_or(0, unix_s));
        (written_s > read_s + START_PRECISION_S).then_some(EntryDoubt::Changed(file, read_s))
    }

    fn named_in(report: &Report<'_>) -> anyhow::Result<(Self, String)> {
        let client = report.client;
        let unreadable = "the name of its tool has no server in it";
        if let Some(named) = &report.server {
            let (_, tool) = names::split(client, &report.name, [&*named.name].into_iter())
                .context(unreadable)?;
            let source = (!named.is_entry()).then(|| format!("{} {}", named.source, named.name));
            let of_plugin = names::within_plugin(&named.name).filter(|_| named.source == "plugin");
            let mut server = Self::find(
                client,
                of_plugin.unwrap_or(&named.name),
                source,
                &report.folder,
            );
            let mut scopes = server.entries.iter().map(scope_of).peekable();
            let is_other = scopes.peek().is_some() && scopes.all(|own| own != named.source);
            server.doubt = server.doubt.or(is_other.then_some(EntryDoubt::OtherSource));
            return Ok((server, tool.to_owned()));
        }
        let files = discovery::of_client(client.app(), &report.folder);
        let listed = ProtectedServer::all().unwrap_or_default();
        let written = files
            .documents
            .iter()
            .flat_map(|file| &file.entries)
            .map(|own| &*own.name);
        let mut known = written.chain(listed.iter().map(|own| &*own.name));
        let (name, tool) = names::split(client, &report.name, known.clone()).context(unreadable)?;
        let has_hash = names::ends_with_hash(tool)
            || names::ends_with_hash(name) && known.all(|own| own != name);
        let mut server = Self::among(&files, client, name, &report.folder);
        server.is_renamed = has_hash && client.habits().adds_hashes;
        Ok((server, tool.to_owned()))
    }

    pub(in crate::protect) fn find(
        client: HookClient,
        name: &str,
        source: Option<String>,
        folder: &Path,
    ) -> Self {
        let files = if source.is_none() {
            discovery::of_client(client.app(), folder)
        } else {
            discovery::ClientFiles::default()
        };
        Self {
            source,
            ..Self::among(&files, client, name, folder)
        }
    }

    /// The server of a setup that the hook has noted, as its entries are now.
    pub(in crate::protect) fn of_setup(name: &str, setup: &StartedSetup) -> Option<Self> {
        let source = setup.target.values.strip_prefix(VALUES)?.strip_prefix(' ');
        let place = setup.place.as_ref().filter(|own| own.folder.exists())?;
        let client = HookClient::of(place.location.client)?;
        Some(Self::find(
            client,
            name,
            source.map(str::to_owned),
            &place.folder,
        ))
    }

    fn among(
        files: &discovery::ClientFiles,
        client: HookClient,
        name: &str,
        folder: &Path,
    ) -> Self {
        // Claude Code keeps a repository's personal entries under the path of its main worktree.
        let places = [folder.to_owned(), Project::at(folder).folder_in_clone];
        let counts_here =
            |project: &Path| places.iter().any(|own| own.starts_with(real_path(project)));
        let mut entries = Vec::new();
        for file in &files.documents {
            let named = file.entries.iter().filter(|own| own.name == name);
            let near = named.filter(|own| file.project(own).is_none_or(counts_here));
            entries.extend(near.filter_map(|own| LocatedEntry::as_written(file, own)));
        }
        entries.sort_by_key(|own| own.project.is_none());
        let unreadable = files.unreadable.first();
        let doubt = unreadable.map(|own| EntryDoubt::Unreadable(own.path.clone()));
        let doubt = doubt.or(entries
            .iter()
            .any(|entry| is_ignored(client, entry))
            .then_some(EntryDoubt::OtherSource));
        Self {
            client,
            name: name.to_owned(),
            is_renamed: false,
            source: None,
            folder: folder.to_owned(),
            entries,
            doubt,
        }
    }

    /// Whether its next start will be through `wrap`, whichever entry wins.
    pub(in crate::protect) fn is_rewritten(&self) -> bool {
        let entries = self.entries.iter();
        let mut entries = entries.filter(|entry| says_where(entry)).peekable();
        self.doubt.is_none()
            && entries.peek().is_some()
            && entries.all(|entry| entry::identity_in(&entry.value).is_some())
    }

    /// Whether the client would start it through `wrap` if it read its files now. Unlike
    /// [`Self::is_rewritten`], this looks only at the entries that win, and not at when they were
    /// written.
    pub(super) fn would_start_in_wrap(&self, report: &Report<'_>) -> bool {
        let source = report.server.as_ref().map(|named| &*named.source);
        let entries = self.entries.iter().filter(|entry| {
            says_where(entry)
                && !is_ignored(self.client, entry)
                && source.is_none_or(|source| source == scope_of(entry))
        });
        let mut entries = entries.peekable();
        let Some(is_of_project) = entries.peek().map(|nearest| nearest.project.is_some()) else {
            return false;
        };
        entries
            .filter(|entry| entry.project.is_some() == is_of_project)
            .all(|entry| entry::identity_in(&entry.value).is_some())
    }

    pub(super) fn has_one_certain_entry(&self) -> bool {
        self.doubt.is_none() && self.entries.len() == 1
    }

    /// Where it has no entry, it counts in every project.
    fn place(&self, home: &Path) -> StartPlace {
        let location = self.entries.first().map(|own| own.location.clone());
        let location = location.unwrap_or_else(|| EntryLocation {
            file: self.client.settings(),
            client: self.client.app(),
            project: None,
        });
        let folder = location.project.as_ref().map_or(home, |own| {
            if self.folder.starts_with(own) {
                own
            } else {
                &self.folder
            }
        });
        StartPlace {
            folder: folder.to_owned(),
            location,
        }
    }
}

/// False for an entry that only adds settings to another, as Codex allows.
fn says_where(entry: &LocatedEntry) -> bool {
    TRANSPORT_KEYS.iter().any(|key| !entry.value[key].is_null())
}

/// Whether it is in the file of a project that the client does not trust.
fn is_ignored(client: HookClient, entry: &LocatedEntry) -> bool {
    let reads_project = client.habits().reads_project;
    let project = entry.project.as_ref();
    project.is_some_and(|project| !reads_project(&[&project.folder, &project.clone]))
}

fn unix_s(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH)
        .unwrap_or_default()
        .as_secs()
}

/// What Claude Code calls the place of an entry.
fn scope_of(entry: &LocatedEntry) -> &'static str {
    let EntryLocation { file, project, .. } = &entry.location;
    match project {
        None => "user",
        Some(_) if file.ends_with(".mcp.json") => "project",
        Some(_) => "local",
    }
}

impl Target {
    /// What tells a target of the hook from the others of its server.
    pub(in crate::protect) fn id(&self) -> String {
        daemon_base::hash::fingerprint(&format!("{self:?}"))
    }

    /// Whether it is the hook's, for a server in a file. Rewriting that entry ends it.
    pub(in crate::protect) fn is_of_hook_entry(&self) -> bool {
        self.values == VALUES
    }
}

impl StartedSetup {
    pub(in crate::protect) fn is_of_hook(&self) -> bool {
        self.target.values.starts_with(VALUES)
    }

    /// What its client calls a server of the hook that is no entry of a file.
    pub(in crate::protect) fn reported_name(&self) -> Option<&str> {
        let source = self.target.values.strip_prefix(VALUES)?.strip_prefix(' ')?;
        Some(source.split_once(' ')?.1)
    }

    /// Whether the hook has found no entry for its server, so that only a name tells it from others.
    pub(in crate::protect) fn follows_only_name(&self) -> bool {
        let location = self.place.as_ref().map(|own| &own.location);
        self.is_of_hook()
            && location
                .is_some_and(|own| HookClient::all().any(|client| client.settings() == own.file))
    }
}

impl Registry {
    /// The rules of a server under the hook, and its setup, which may not be noted yet.
    pub(in crate::protect) fn hooked(
        &mut self,
        server: &HookedServer,
    ) -> (Vec<usize>, StartedSetup) {
        let app = server.client.app();
        let mut all = Vec::new();
        let mut hashes = Vec::new();
        for entry in &server.entries {
            let found = self.join(entry);
            all.extend(found.all());
            hashes.push(json!([found.entry_hash, entry.transport()]));
        }
        if all.is_empty() {
            all = self
                .join(&LocatedEntry::unwritten(app, &server.name, None))
                .all();
        }
        // The client may have started it from an entry that is gone, or spelled in another way.
        let spelled = names::spelled(server.client, &server.name);
        let listed = self.servers.iter().map(|own| own.name.clone());
        let mut alike: Vec<_> = listed
            .filter(|own| names::spelled(server.client, own) == spelled)
            .collect();
        alike.dedup();
        for name in alike {
            all.extend(self.restricting(&LocatedEntry::unwritten(
                app,
                &name,
                Some(&server.folder),
            )));
        }
        let mut seen = std::collections::HashSet::new();
        all.retain(|at| seen.insert(*at));
        let own = &self.servers[all[0]];
        let target = Target {
            entry: self.hash(&json!([
                VALUES,
                server.client.name(),
                server.source,
                hashes,
                server.doubt.as_ref().map_or(json!(false), |own| json!(own))
            ])),
            values: server
                .source
                .as_ref()
                .map_or(VALUES.to_owned(), |source| format!("{VALUES} {source}")),
            folder: None,
        };
        let setup = StartedSetup {
            number: own.number_of(&target),
            target,
            client: server.client.name().to_owned(),
            project: server
                .entries
                .first()
                .and_then(LocatedEntry::folder_in_clone)
                .map(Path::to_owned),
            is_outside: false,
            further_variables: None,
            place: Some(server.place(&own.home)),
        };
        (all, setup)
    }

    /// The rules with which the server's `wrap` has last started here, if its entry leads to one.
    pub(super) fn rules_of_wrap(&mut self, server: &HookedServer) -> Option<Applicable> {
        let entry = server.entries.first().filter(|_| server.is_rewritten())?;
        let entry_hash = self.join(entry).entry_hash;
        let (all, _) = self.hooked(server);
        let is_here = |setup: &&StartedSetup| {
            setup.target.entry == entry_hash
                && (setup.target.folder.is_none() || setup.folder() == Some(&server.folder))
        };
        let setups = &self.servers[all[0]].setups;
        // An exception is bound to a folder, and the definitions are not.
        let setup = setups.iter().rfind(is_here);
        setups
            .iter()
            .find(|setup| setup.target.entry == entry_hash)?;
        Some(self.applicable(&all, setup.map(|_| entry_hash), setup))
    }

    /// Notes a call of a server, so that the user can find it and give it rules.
    pub(in crate::protect) fn note_hooked(&mut self, server: &HookedServer) -> Applicable {
        let (all, setup) = self.hooked(server);
        let own = &mut self.servers[all[0]];
        // Agents that work side by side must not make each call write the list.
        if !own.setups.contains(&setup) {
            own.push_setup(setup.clone());
        }
        self.applicable(&all, Some(setup.target.entry.clone()), Some(&setup))
    }
}

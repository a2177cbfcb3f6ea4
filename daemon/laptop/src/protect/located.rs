//! A protected entry together with its file and its project, and how a `wrap` finds its own.

use super::{
    discovery, entry,
    repository::{Project, real_path},
    running::Processes,
    server::{EntryLocation, Identity, StartPlace},
};
use daemon_base::sys;
use daemon_config::client_files::{
    app::TRANSPORT_KEYS,
    clients::App,
    command_line::CommandLine,
    document::{Document, Entry, members},
    hooks::HookClient,
    origin, read,
};
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    env,
    ffi::{OsStr, OsString},
    fs,
    path::{Path, PathBuf},
};

/// How many files of a folder are searched for copies of an entry, and how large each may be.
const NEIGHBOURS_MAX: usize = 256;
const NEIGHBOUR_BYTES_MAX: u64 = 256 << 10;
/// Whether a server gets these variables depends on how its client was started, and on its release.
const SET_BY_LAUNCHERS: [&str; 5] = ["PATH", "PWD", "OLDPWD", "SHLVL", "_"];
const CLIENT_PREFIXES: [&str; 2] = ["CLAUDE", "CODEX"];

pub(super) struct LocatedEntry {
    pub identity: Identity,
    pub location: EntryLocation,
    /// Its name in its file. A copy within a file has the same identity, and another key.
    pub key: String,
    /// `None`: it is the user's own, and counts in every project.
    pub project: Option<Project>,
    pub value: Value,
}

/// The entries that may have started this process.
pub(super) struct Candidates {
    pub entries: Vec<LocatedEntry>,
    /// They are in the user's own files, or in the project around the working directory.
    pub are_near: bool,
}

impl LocatedEntry {
    /// `value` is the protected form of `entry`.
    pub(super) fn new(file: &Document, entry: &Entry, value: &Value) -> anyhow::Result<Self> {
        let identity = entry::identity_in(value).unwrap_or_default().checked()?;
        Ok(Self::at(
            identity,
            &entry.name,
            &file.path,
            file.project(entry),
            value,
        ))
    }

    /// An entry that may not be protected. It then has the identity that `protect` would give it.
    pub(super) fn as_written(file: &Document, entry: &Entry) -> Option<Self> {
        let identity =
            entry::identity_in(&entry.value).unwrap_or_else(|| entry::identity(file, entry));
        let project = file.project(entry);
        Some(Self::at(
            identity.checked().ok()?,
            &entry.name,
            &file.path,
            project,
            &entry.value,
        ))
    }

    /// Stands for a server that no readable file has, in this project or in all.
    pub(super) fn unwritten(client: App, name: &str, project: Option<&Path>) -> Self {
        let identity = Identity {
            id: format!("h{:.8}", daemon_base::hash::fingerprint(name)),
            client,
            name: name.to_owned(),
        };
        Self::at(identity, name, Path::new(""), project, &Value::Null)
    }

    /// The keys that say how its server is reached. They may have secrets.
    pub(super) fn transport(&self) -> Value {
        TRANSPORT_KEYS
            .iter()
            .map(|key| self.value[key].clone())
            .collect()
    }

    fn at(
        identity: Identity,
        key: &str,
        file: &Path,
        project: Option<&Path>,
        value: &Value,
    ) -> Self {
        let project = project
            .filter(|folder| !origin::is_home(folder))
            .map(Project::at);
        Self {
            location: EntryLocation {
                file: real_path(file),
                client: identity.client,
                project: project.as_ref().map(|project| project.folder.clone()),
            },
            identity,
            key: key.to_owned(),
            project,
            value: value.clone(),
        }
    }

    pub(super) fn folder_in_clone(&self) -> Option<&Path> {
        Some(&self.project.as_ref()?.folder_in_clone)
    }

    /// All that the entry says about what its server acts on. It may have secrets.
    pub(super) fn written_target(&self) -> Value {
        let mut words = CommandLine::words(&self.value).unwrap_or_default();
        for option in ["--protected", "--client"] {
            if let Some(at) = words.windows(2).position(|pair| pair[0] == option) {
                words.drain(at..at + 2);
            }
        }
        json!([
            self.folder_in_clone().map(Path::to_string_lossy),
            words.get(1..),
            self.variables(),
            self.value["cwd"],
            self.value["envFile"],
        ])
    }

    /// Where this process runs, if this entry has started it.
    pub(super) fn present_place(&self) -> StartPlace {
        let here = working_directory();
        let project = self
            .location
            .project
            .clone()
            .filter(|own| here.starts_with(own) && self.target_folder().is_none());
        StartPlace {
            location: self.location.clone(),
            folder: project.unwrap_or(here),
        }
    }

    /// See [`super::server::Target::folder`].
    pub(super) fn target_folder(&self) -> Option<PathBuf> {
        let is_command = entry::unwrapped(&self.value).is_some();
        let here = is_command.then(|| Project::at(&working_directory()).folder_in_clone);
        here.filter(|own| self.folder_in_clone() != Some(own.as_path()))
    }

    /// The values that this process has for the entry's variables, with placeholders filled in.
    fn present_values(&self) -> Value {
        let text = |value: OsString| value.to_string_lossy().into_owned();
        let names = self.variables().into_keys();
        let values = Vec::from_iter(names.map(|name| env::var_os(name).map(text)));
        let of_file = self.value["envFile"].as_str().map(|path| {
            let folder = self.location.project.clone().unwrap_or_default();
            match read(&folder.join(path.trim_start_matches("${workspaceFolder}/"))) {
                Ok(Some(content)) => json!(content),
                // Any variable may have come from that file.
                Ok(None) | Err(_) => {
                    let all = env::vars_os().map(|(name, value)| (text(name), text(value)));
                    json!(BTreeMap::from_iter(all))
                }
            }
        });
        json!([values, of_file])
    }

    /// Whether this process has a variable that only a copy of the entry sets, in a file beside
    /// its own or at the top of its project. A client may have been told to read that file.
    pub(super) fn has_rival(&self) -> bool {
        let EntryLocation { file, project, .. } = &self.location;
        let is_alike = |path: &Path| {
            let is_small =
                |about: fs::Metadata| about.is_file() && about.len() <= NEIGHBOUR_BYTES_MAX;
            path.extension() == file.extension() && path.metadata().is_ok_and(is_small)
        };
        let folders = BTreeSet::from_iter(file.parent().into_iter().chain(project.as_deref()));
        let neighbours = folders.into_iter().flat_map(fs::read_dir).flat_map(|all| {
            let paths = all.flatten().map(|own| own.path());
            paths.filter(|path| is_alike(path)).take(NEIGHBOURS_MAX)
        });
        let own = self.variables();
        let is_further = |name: &str| !own.contains_key(name) && env::var_os(name).is_some();
        neighbours
            .flat_map(|path| entries_in(&path, project.as_deref(), &self.identity))
            .any(|copy| copy.variables().into_keys().any(is_further))
    }

    /// The names of the variables that this process has neither from this entry nor from its
    /// client's own environment. The client has added them, or a copy of the entry in a file that
    /// Tollgate does not know. `None`: that cannot be told.
    ///
    /// Only clients with a hook are known to start a server with the environment in which they were
    /// started themselves. An editor may fetch that of a shell afterwards.
    pub(super) fn further_variables(&self) -> Option<BTreeSet<String>> {
        HookClient::of(self.identity.client)?;
        let inherited = sys::keeping_file_limit(|| Processes::new()?.variables_of_own_client())?;
        let written = self.variables();
        let is_inherited = |name: &OsString, value: &OsString| {
            inherited.contains(&[name.as_os_str(), value].join(OsStr::new("=")))
        };
        let names = env::vars_os()
            .filter(|(name, value)| !is_inherited(name, value))
            .map(|(name, _)| name.to_string_lossy().into_owned());
        let is_usual = |name: &str| {
            SET_BY_LAUNCHERS.contains(&name)
                || CLIENT_PREFIXES
                    .iter()
                    .any(|prefix| name.starts_with(prefix))
        };
        Some(
            names
                .filter(|name| !written.contains_key(name.as_str()) && !is_usual(name))
                .collect(),
        )
    }

    /// The variables that it sets, and those that it only names for its client to pass on.
    fn variables(&self) -> BTreeMap<&str, &Value> {
        let set = members(&self.value["env"]).chain(members(&self.value["command"]["env"]));
        let lists = ["env_vars", "env_keys"].map(|key| self.value[key].as_array());
        let passed = lists.into_iter().flatten().flatten();
        passed
            .filter_map(|item| Some((item.as_str().or(item["name"].as_str())?, item)))
            .chain(set.map(|(name, value)| (name.as_str(), value)))
            .collect()
    }
}

impl Candidates {
    /// `known` says where entries of this name have been seen.
    pub(super) fn find(identity: &Identity, known: &[&EntryLocation]) -> Self {
        let here = real_path(&env::current_dir().unwrap_or_default());
        let of_folder = |folder| {
            let files = discovery::files_of(identity.client, folder);
            Vec::from_iter(files.flat_map(|file| entries_in(&file, Some(folder), identity)))
        };
        let nearest = here.ancestors().map(of_folder).find(|all| !all.is_empty());
        let mut entries = nearest.unwrap_or_default();
        for file in origin::user_files(identity.client) {
            entries.extend(entries_in(&file, None, identity));
        }
        if !entries.is_empty() {
            return Self {
                entries,
                are_near: true,
            };
        }
        entries = Self::outside(identity, known).entries;
        let is_near = |entry: &LocatedEntry| {
            let project = entry.location.project.as_ref();
            project.is_none_or(|folder| here.starts_with(folder))
        };
        let are_near = entries.iter().any(is_near);
        entries.retain(|entry| !are_near || is_near(entry));
        Self { entries, are_near }
    }

    /// Those of a process whose working directory is in none of their projects.
    pub(super) fn outside(identity: &Identity, known: &[&EntryLocation]) -> Self {
        let in_file =
            |own: &&EntryLocation| entries_in(&own.file, own.project.as_deref(), identity);
        Self {
            entries: known.iter().flat_map(in_file).collect(),
            are_near: false,
        }
    }

    /// What this process acts on, if the first entry has started it.
    ///
    /// Outside its project, an unknown copy may have done so, and may have set any variable. So
    /// all their names count there. Their values cannot, since some differ at each start.
    pub(super) fn present_target(&self, command: &str) -> Value {
        let values = self.entries[0].present_values();
        if self.are_near {
            return json!([command, values]);
        }
        let names = env::vars_os().map(|(name, _)| name.to_string_lossy().into_owned());
        let folder = env::current_dir().unwrap_or_default();
        json!([
            command,
            values,
            folder.to_string_lossy(),
            BTreeSet::from_iter(names)
        ])
    }
}

/// The entries with this identity in a file, which belongs to `project`.
fn entries_in(path: &Path, project: Option<&Path>, identity: &Identity) -> Vec<LocatedEntry> {
    let text = read(path).ok().flatten().unwrap_or_default();
    if !text.contains(&identity.id) {
        return Vec::new();
    }
    let location = EntryLocation {
        file: path.to_owned(),
        client: identity.client,
        project: project.map(Path::to_owned),
    };
    let mut all = entries_of(&text, &location);
    all.retain(|own| own.identity == *identity);
    all
}

/// All protected entries in the text of a file.
pub(super) fn entries_of(text: &str, at: &EntryLocation) -> Vec<LocatedEntry> {
    let Ok(file) = Document::parse(text, &at.file, Some(at.client)) else {
        return Vec::new();
    };
    // This file has entries of single projects beside the user's own.
    let of_file = at
        .project
        .as_deref()
        .filter(|_| !at.file.ends_with(".claude.json"));
    let located = |entry: &Entry| {
        let identity = entry::identity_in(&entry.value)?.checked().ok()?;
        let project = entry.project.as_deref().map(Path::new).or(of_file);
        Some(LocatedEntry::at(
            identity,
            &entry.name,
            &at.file,
            project,
            &entry.value,
        ))
    };
    file.entries.iter().filter_map(located).collect()
}

pub(super) fn working_directory() -> PathBuf {
    let here = real_path(&env::current_dir().unwrap_or_default());
    // JSON cannot store a path that is not Unicode.
    here.to_string_lossy().into_owned().into()
}

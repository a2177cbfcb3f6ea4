//! One client in one folder, and which of the servers that it finds there it starts.

use super::{
    lists::{Endpoint, ServerLists, Variables},
    reader::Reader,
};
use crate::client_files::{
    clients::App,
    document::{Document, Entry},
    origin,
};
use anyhow::{bail, ensure};
use serde_json::Value;
use std::{
    collections::{HashMap, HashSet},
    fmt,
    path::{Path, PathBuf},
};

pub(super) struct Launch {
    pub app: App,
    pub folder: PathBuf,
    /// Those that the client prefers come first.
    pub servers: Vec<DeclaredServer>,
    indexes: HashMap<EntryKey, usize>,
    pub lists: ServerLists,
    /// `None`: the client compares commands and URLs as they are written.
    pub variables: Option<Variables>,
    /// Whether it skips a plugin's server that has the command or URL of an earlier one.
    pub skips_twins: bool,
    /// Why none of its entries can be rewritten, and what to do.
    pub obstacle: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct EntryKey {
    pub file: PathBuf,
    keys: Vec<String>,
}

pub struct DeclaredServer {
    pub key: EntryKey,
    pub app: App,
    pub name: String,
    pub value: Value,
    pub provider: Provider,
    pub(super) endpoint: Endpoint,
    /// Why it does not start, whatever its command or URL is.
    pub(super) off: Option<OffReason>,
    /// Why it cannot be rewritten, and what to do.
    pub(super) obstacle: Option<String>,
}

#[derive(Clone, PartialEq)]
pub enum Provider {
    /// A file of the user or of a project.
    User,
    /// A plugin or an extension.
    Plugin {
        name: String,
        root: PathBuf,
    },
    Administrator,
}

/// Why a client does not start a server.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum OffReason {
    Denied,
    NotAllowed,
    SwitchedOff,
    Replaced,
    Twin,
}

impl fmt::Display for OffReason {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str(match self {
            Self::Denied => "its client's `deniedMcpServers` has it",
            Self::NotAllowed => "its client's list of allowed servers lacks it",
            Self::SwitchedOff => "it is switched off in its client",
            Self::Replaced => "another entry of this name takes its place",
            Self::Twin => "another entry has the same command or URL",
        })
    }
}

impl EntryKey {
    pub fn of(file: &Document, entry: &Entry) -> Self {
        Self::new(&file.path, entry.keys.clone())
    }

    pub(super) fn new(file: &Path, keys: Vec<String>) -> Self {
        let file = dunce::canonicalize(file).unwrap_or_else(|_| file.to_owned());
        Self { file, keys }
    }
}

impl DeclaredServer {
    pub(super) fn plugin(&self) -> Option<&str> {
        match &self.provider {
            Provider::Plugin { name, .. } => Some(name),
            Provider::User | Provider::Administrator => None,
        }
    }

    /// Its name in the settings of Claude Code.
    pub(super) fn full_name(&self) -> String {
        self.plugin().map_or_else(
            || self.name.clone(),
            |plugin| format!("plugin:{plugin}:{}", self.name),
        )
    }
}

impl Launch {
    pub(super) fn new(app: App, folder: &Path) -> Self {
        Self {
            app,
            folder: folder.to_owned(),
            servers: Vec::new(),
            indexes: HashMap::new(),
            lists: ServerLists::None,
            variables: None,
            skips_twins: false,
            obstacle: None,
        }
    }

    /// The project's files, and then the user's.
    pub(super) fn own_files(&self) -> Vec<PathBuf> {
        origin::project_files(self.app, &self.folder)
            .chain(origin::user_files(self.app))
            .collect()
    }

    pub(super) fn add_files(
        &mut self,
        reader: &mut Reader,
        paths: Vec<PathBuf>,
        provider: &Provider,
    ) {
        for file in reader.documents(self.app, paths) {
            self.add(&file, provider, |entry| entry.project.is_none());
        }
    }

    pub(super) fn add(
        &mut self,
        file: &Document,
        provider: &Provider,
        counts: impl Fn(&Entry) -> bool,
    ) {
        for entry in file.entries.iter().filter(|entry| counts(entry)) {
            self.declare(EntryKey::of(file, entry), &entry.value, provider);
        }
    }

    pub(super) fn declare(&mut self, key: EntryKey, value: &Value, provider: &Provider) {
        if self.indexes.contains_key(&key) {
            return;
        }
        self.indexes.insert(key.clone(), self.servers.len());
        self.servers.push(DeclaredServer {
            app: self.app,
            name: key.keys.last().cloned().unwrap_or_default(),
            key,
            value: value.clone(),
            provider: provider.clone(),
            endpoint: self.endpoint(value, provider),
            off: None,
            obstacle: None,
        });
    }

    fn endpoint(&self, value: &Value, provider: &Provider) -> Endpoint {
        Endpoint::of(value, |text| match (&self.variables, provider) {
            (None, _) => text.to_owned(),
            (Some(variables), Provider::Plugin { root, .. }) => {
                variables.fill(&text.replace("${CLAUDE_PLUGIN_ROOT}", &root.to_string_lossy()))
            }
            (Some(variables), _) => variables.fill(text),
        })
    }

    /// Applies to the servers that have been added so far and are not off already.
    pub(super) fn turn_off(
        &mut self,
        reason: OffReason,
        mut is_meant: impl FnMut(&DeclaredServer) -> bool,
    ) {
        for server in &mut self.servers {
            if server.off.is_none() && is_meant(server) {
                server.off = Some(reason);
            }
        }
    }

    pub(super) fn keep_first_of_each_name(&mut self) {
        let mut seen = HashSet::new();
        self.turn_off(OffReason::Replaced, |server| {
            !seen.insert(server.name.clone())
        });
    }

    pub(super) fn outcomes(&self) -> impl Iterator<Item = (&DeclaredServer, Option<OffReason>)> {
        self.servers.iter().zip(self.reasons(None))
    }

    /// Why each server stays off, if the one at the index in `changed` has that endpoint.
    fn reasons(&self, changed: Option<(usize, &Endpoint)>) -> Vec<Option<OffReason>> {
        let mut started = HashSet::new();
        let each = self.servers.iter().enumerate().map(|(at, server)| {
            let endpoint = changed
                .filter(|(index, _)| *index == at)
                .map_or(&server.endpoint, |(_, new)| new);
            self.lists
                .verdict(server, endpoint)
                .or(server.off)
                .or_else(|| {
                    let is_twin = self.skips_twins && !started.insert(endpoint.identity());
                    (is_twin && server.plugin().is_some()).then_some(OffReason::Twin)
                })
        });
        each.collect()
    }

    pub(super) fn compare(&self, key: &EntryKey, old: &Value, new: &Value) -> anyhow::Result<()> {
        let Some(&at) = self.indexes.get(key) else {
            return Ok(());
        };
        let server = &self.servers[at];
        if let Some(why) = server.obstacle.as_ref().or(self.obstacle.as_ref()) {
            bail!("{why}");
        }
        let client = self.app.client().name;
        let folder = self.folder.display();
        let old = self.endpoint(old, &server.provider);
        let new = self.endpoint(new, &server.provider);
        let was = self.lists.verdict(server, &old);
        let is = self.lists.verdict(server, &new);
        // A server that only some projects allow can still be protected for those.
        if let Some(reason) = was.filter(|reason| *reason == OffReason::Denied || was != is) {
            bail!(
                "in {folder} {reason}, and another command could wake it: remove the entry, or change that list"
            );
        }
        ensure!(
            !self.lists.may_deny(&old),
            "its client's `deniedMcpServers` may have it, which depends on a variable that is not set: set that first"
        );
        ensure!(
            was == is,
            "in {folder}, {client} allows it only with its present command or URL: have that list changed, or use a gateway that it allows"
        );
        if self.skips_twins {
            let before = self.reasons(Some((at, &old)));
            let after = self.reasons(Some((at, &new)));
            if let Some(twin) = before.iter().zip(&after).position(|(was, is)| was != is) {
                bail!(
                    "{client} skips {} only while another entry has the same command or URL: disable that plugin first",
                    self.servers[twin].full_name()
                );
            }
        }
        Ok(())
    }

    pub(super) fn rewrite(&mut self, key: &EntryKey, new: &Value) {
        if let Some(&at) = self.indexes.get(key) {
            self.servers[at].endpoint = self.endpoint(new, &self.servers[at].provider);
        }
    }
}

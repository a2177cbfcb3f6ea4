//! The list of a user's protected servers, which says whose rules apply to an entry.
//!
//! What restricts follows a server's name and its repository. An entry's id can only add to that,
//! where no root commit tells the repository. What allows follows a [`Target`].
//!
//! Where it is unclear which policy is meant, all that could be meant apply, and no exception does.
//! A server that starts outside its project must pass the policies of all projects that have its
//! name. A policy file that names an unknown project restricts every server with that name.

use super::{
    first_format,
    located::{Candidates, LocatedEntry},
    policy_folder, release,
    repository::{Project, RootCommit, RootSearch},
    server::{
        EntryLocation, Identity, ProtectedServer, Scope, StartedSetup, Target, home,
        protected_states, rule_file,
    },
};
use anyhow::{Context as _, ensure};
use daemon_base::{clock, hash::keyed_fingerprint, remark, state_file::StateFile};
use daemon_config::client_files::{
    changes::{Access, Changes},
    names,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap},
    path::PathBuf,
};

const VERSION: u32 = 1;

#[derive(Serialize, Deserialize)]
pub(super) struct Registry {
    version: u32,
    /// The key of the hashes in targets. The files of servers may be shared, and this one is not.
    key: [u8; 32],
    pub servers: Vec<ProtectedServer>,
    /// For each clone, what git has found at its last commit. An earlier release drops this.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    searches: BTreeMap<PathBuf, RootSearch>,
    #[serde(skip)]
    has_new_search: bool,
    /// The servers as they were read.
    #[serde(skip)]
    stored: Vec<ProtectedServer>,
    /// What git has said about each clone.
    #[serde(skip)]
    roots: HashMap<PathBuf, RootCommit>,
    #[serde(skip)]
    home: PathBuf,
}

/// The servers whose rules apply to an entry, as indexes into [`Registry::servers`].
pub(super) struct Membership {
    /// The entry is one of theirs. There is at least one, and the first keeps its state.
    pub own: Vec<usize>,
    /// The entry may be one of theirs, so only their restrictions apply.
    pub possible: Vec<usize>,
    /// See [`Target::entry`].
    pub entry_hash: String,
}

/// The servers whose policies apply to a `wrap`.
#[derive(Clone)]
pub(super) struct Applicable {
    /// There is at least one, and the first keeps its state.
    pub servers: Vec<ProtectedServer>,
    /// `None`: it is not certain which entry has started it, so no exception holds.
    pub entry_hash: Option<String>,
    /// The values of that entry. A new exception needs them, and only a start tells them.
    pub setup: Option<StartedSetup>,
    /// All servers of the user at that time.
    pub listed: Vec<ProtectedServer>,
}

impl Membership {
    pub(super) fn all(&self) -> Vec<usize> {
        [&self.own[..], &self.possible].concat()
    }
}

impl Registry {
    pub(super) fn load() -> anyhow::Result<Self> {
        let mut registry = Self::read()?;
        let earlier = first_format::servers(&registry.home, &registry.servers);
        registry.servers.extend(earlier);
        Ok(registry)
    }

    fn read() -> anyhow::Result<Self> {
        let file = registry_file()?;
        let stored: Option<Self> = file
            .read()
            .with_context(|| file.path.display().to_string())?;
        let mut registry = stored.unwrap_or_else(|| Self {
            version: VERSION,
            key: clock::random(),
            servers: Vec::new(),
            searches: BTreeMap::new(),
            has_new_search: false,
            stored: Vec::new(),
            roots: HashMap::new(),
            home: PathBuf::new(),
        });
        registry.home = home()?;
        for server in &mut registry.servers {
            server.home.clone_from(&registry.home);
        }
        registry.stored.clone_from(&registry.servers);
        Ok(registry)
    }

    /// Stores a change. `change` runs once without the lock, since it may wait for git and mostly
    /// changes nothing. A server also starts where nothing can be written.
    pub(super) fn update<T>(mut self, change: impl Fn(&mut Self) -> T) -> T {
        let unsaved = change(&mut self);
        release::note();
        if self.servers == self.stored && !self.has_new_search {
            return unsaved;
        }
        let save = || {
            let file = registry_file()?;
            let path = || file.path.display().to_string();
            let _lock = file.lock().with_context(path)?;
            let mut present = Self::load()?;
            present.roots = self.roots;
            present.searches.extend(self.searches);
            present.searches.retain(|clone, _| clone.exists());
            let outcome = change(&mut present);
            file.write(&present).with_context(path)?;
            anyhow::Ok(outcome)
        };
        save().unwrap_or_else(|error| {
            remark!("tollgate: warning: {error:#}");
            unsaved
        })
    }

    /// Writes the list together with other files, or none of them.
    pub(super) fn commit_with(&self, mut changes: Changes) -> anyhow::Result<()> {
        if self.servers == self.stored && !self.has_new_search {
            return changes.commit(|| Ok(()));
        }
        let file = registry_file()?;
        let _lock = file
            .lock()
            .with_context(|| file.path.display().to_string())?;
        ensure!(
            Self::read()?.stored == self.stored,
            "nothing was changed: a server has just started, so run this again"
        );
        changes.file(file.path, serde_json::to_vec(self)?, Access::Private);
        changes.commit(|| Ok(()))
    }

    /// Finds the servers of a protected entry, adds one if it has none, and notes where it is.
    pub(super) fn enter(&mut self, entry: &LocatedEntry) -> Membership {
        let found = self.join(entry);
        for &at in &found.own {
            let server = &mut self.servers[at];
            first_format::bind_entry(server, entry, &found.entry_hash, found.own.len() == 1);
            server.ids.insert(entry.identity.id.clone());
        }
        self.servers[found.own[0]].add_location(&entry.location);
        found
    }

    /// Finds the servers of any entry, and adds one if it has none.
    pub(super) fn join(&mut self, entry: &LocatedEntry) -> Membership {
        let root = self.prepare(entry);
        let mut own = self.servers_of(entry, root.known());
        if own.is_empty() {
            let clone = entry.project.as_ref().map(|project| project.clone.clone());
            let scope = clone.map_or(Scope::User, Scope::of_clone);
            own.push(self.add(&entry.identity.name, scope));
        }
        let mut possible = self.possible_servers(entry, &root);
        possible.retain(|at| !own.contains(at));
        for &at in &own {
            self.servers[at]
                .scope
                .learn(entry.project.as_ref(), root.known());
        }
        Membership {
            own,
            possible,
            entry_hash: self.hash(&json!([entry.written_target(), root.known()])),
        }
    }

    /// The listed servers whose restrictions an entry would have.
    pub(super) fn restricting(&mut self, entry: &LocatedEntry) -> Vec<usize> {
        let name = &entry.identity.name;
        // Only a repository's server makes it worth asking git.
        let has_repository =
            |own: &ProtectedServer| own.name == *name && own.scope.clones().next().is_some();
        let root = if self.servers.iter().any(has_repository) {
            self.prepare(entry)
        } else {
            RootCommit::Absent
        };
        [
            self.servers_of(entry, root.known()),
            self.possible_servers(entry, &root),
        ]
        .concat()
    }

    /// Brings the servers of an entry's name up to date, and returns the root of its repository.
    fn prepare(&mut self, entry: &LocatedEntry) -> RootCommit {
        self.add_unlisted(&entry.identity);
        self.learn_first_commits(&entry.identity.name);
        match &entry.project {
            Some(project) => self.root_of(project),
            None => RootCommit::Absent,
        }
    }

    /// The servers that may be an entry's, and the user's own of its name, which a project's entry
    /// takes the place of.
    fn possible_servers(&self, entry: &LocatedEntry, root: &RootCommit) -> Vec<usize> {
        let Identity { id, name, .. } = &entry.identity;
        self.indexes(|server| match root {
            _ if server.name == *name && matches!(server.scope, Scope::Unknown | Scope::User) => {
                true
            }
            _ if server.name != *name || !server.scope.has_any_root() => server.ids.contains(id),
            RootCommit::Known(_) => false,
            RootCommit::Absent => server.ids.contains(id),
            RootCommit::Unknown => true,
        })
    }

    /// Notes the start of a `wrap`. `command` is the fingerprint of its command or URL.
    pub(super) fn start(
        &mut self,
        identity: &Identity,
        candidates: &Candidates,
        command: &str,
    ) -> Applicable {
        self.add_unlisted(identity);
        let (all, certain) = self.resolve(identity, candidates);
        self.servers[all[0]].command = Some(command.to_owned());
        let Some(entry) = certain.filter(|_| !candidates.entries[0].has_rival()) else {
            return self.applicable(&all, None, None);
        };
        let mut values = self.hash(&candidates.present_target(command));
        // A client adds variables of its own, so further ones do not show a copy. But the original
        // and a copy differ in them, and only the first of the two to start keeps the plain target.
        let further = candidates.entries[0].further_variables();
        let further = further.map(|names| self.hash(&json!(names)));
        let client = identity.client.client().name;
        let is_other = |setup: &StartedSetup| {
            setup.target.values == values
                && setup.client == client
                && setup.further_variables.is_some()
                && setup.further_variables != further
        };
        if self.servers[all[0]].setups.iter().any(is_other) {
            values = self.hash(&json!([values, further]));
        }
        let folder = candidates.entries[0].target_folder();
        let target = Target {
            entry,
            values,
            folder,
        };
        self.servers[all[0]].add_setup(candidates, &target, further);
        for &at in &all {
            first_format::bind_values(&mut self.servers[at], candidates, &target, command);
        }
        self.applicable(&all, Some(target.entry), self.servers[all[0]].setups.last())
    }

    /// The servers whose policies apply, and the hash of the entry if only one can be meant.
    pub(super) fn resolve(
        &mut self,
        identity: &Identity,
        candidates: &Candidates,
    ) -> (Vec<usize>, Option<String>) {
        let found = Vec::from_iter(candidates.entries.iter().map(|entry| self.enter(entry)));
        let own = Vec::from_iter(found.iter().flat_map(|one| &one.own).copied());
        let mut elsewhere = self.indexes(|server| {
            let may_be = server.scope != Scope::User || found.is_empty();
            server.name == identity.name && may_be || server.ids.contains(&identity.id)
        });
        elsewhere.retain(|at| !candidates.are_near && !own.contains(at));
        elsewhere.sort_by_key(|&at| !self.servers[at].ids.contains(&identity.id));
        let certain = found.first().filter(|first| {
            elsewhere.is_empty() && found.iter().all(|one| one.entry_hash == first.entry_hash)
        });
        let possible = found.iter().flat_map(|one| &one.possible);
        let mut all = Vec::new();
        for at in own.iter().chain(possible).chain(&elsewhere) {
            if !all.contains(at) {
                all.push(*at);
            }
        }
        if all.is_empty() {
            let at = self.add(&identity.name, Scope::Unknown);
            self.servers[at].ids.insert(identity.id.clone());
            all.push(at);
        }
        (all, certain.map(|first| first.entry_hash.clone()))
    }

    pub(super) fn applicable(
        &self,
        all: &[usize],
        entry_hash: Option<String>,
        setup: Option<&StartedSetup>,
    ) -> Applicable {
        let mut servers = Vec::from_iter(all.iter().map(|&at| self.servers[at].clone()));
        servers.extend(policy_folder::unowned(&servers, &self.servers));
        Applicable {
            servers,
            setup: setup.filter(|_| entry_hash.is_some()).cloned(),
            entry_hash,
            listed: self.servers.clone(),
        }
    }

    /// Where entries of this name have been seen.
    pub(super) fn locations_of(&self, name: &str) -> Vec<&EntryLocation> {
        let mut all = Vec::new();
        let named = self.servers.iter().filter(|own| own.name == name);
        for location in named.flat_map(|own| &own.locations) {
            if !all.contains(&location) {
                all.push(location);
            }
        }
        all
    }

    /// The servers to which an entry belongs, the closest first.
    fn servers_of(&self, entry: &LocatedEntry, root: Option<&String>) -> Vec<usize> {
        let Identity { id, name, .. } = &entry.identity;
        let has_root = |server: &ProtectedServer| {
            server.name == *name && root.is_some_and(|root| server.scope.has_root(root))
        };
        let is_root_listed = self.servers.iter().any(has_root);
        let mut own = self.indexes(|server| match (&server.scope, &entry.project) {
            _ if server.name != *name => false,
            (Scope::Unknown, _) => server.ids.contains(id),
            (Scope::User, None) => true,
            (Scope::User, Some(_)) | (Scope::Repository { .. }, None) => false,
            (Scope::Repository { roots, clones }, Some(project)) => {
                let has_path = clones.contains_key(&project.clone);
                if root.is_none() || roots.is_empty() {
                    has_path || server.ids.contains(id)
                } else {
                    // A root commit that is new at a known path may be a rewritten history.
                    has_root(server) || has_path && !is_root_listed
                }
            }
        });
        own.sort_by_key(|&at| {
            let server = &self.servers[at];
            let is_here = server.locations.contains(&entry.location);
            Reverse((
                is_here,
                server.locations.iter().any(|own| own.file.exists()),
            ))
        });
        own
    }

    /// Where git does not answer, as under a client with another `PATH`, its last answer counts.
    fn root_of(&mut self, project: &Project) -> RootCommit {
        let asked = self.roots.entry(project.clone.clone()).or_insert_with(|| {
            let earlier = self.searches.get(&project.clone);
            let (root, search) = project.root_commit(earlier);
            if let Some(search) = search.filter(|new| earlier != Some(new)) {
                self.searches.insert(project.clone.clone(), search);
                self.has_new_search = true;
            }
            root
        });
        match asked.clone() {
            RootCommit::Unknown => {
                let mut scopes = self.servers.iter().rev().map(|server| &server.scope);
                let last = scopes.find_map(|scope| scope.root_at(&project.clone));
                last.cloned().map_or(RootCommit::Unknown, RootCommit::Known)
            }
            answer => answer,
        }
    }

    /// A project may have got its first commit, and a clone, since its server was last started.
    fn learn_first_commits(&mut self, name: &str) {
        for at in self.indexes(|server| server.name == name && !server.scope.has_any_root()) {
            let clones = self.servers[at].scope.clones().filter(|path| path.exists());
            for project in Vec::from_iter(clones.map(Project::at)) {
                let root = self.root_of(&project);
                self.servers[at].scope.learn(Some(&project), root.known());
            }
        }
    }

    fn add_unlisted(&mut self, identity: &Identity) {
        let found = first_format::unlisted(&self.home, identity, &self.servers);
        self.servers.extend(found);
    }

    fn add(&mut self, name: &str, scope: Scope) -> usize {
        let mut server = ProtectedServer::new(&self.home, String::new(), name, scope);
        // Some file systems ignore case.
        server.label = names::unused(&server.qualified_name(), |label| {
            let mut others = self.servers.iter();
            let is_written = rule_file(&self.home, "policies", label).exists();
            others.any(|other| {
                other.label.eq_ignore_ascii_case(label)
                    || is_written && other.could_have_label(label)
            })
        });
        self.servers.push(server);
        self.servers.len() - 1
    }

    fn indexes(&self, is_wanted: impl Fn(&ProtectedServer) -> bool) -> Vec<usize> {
        Vec::from_iter((0..self.servers.len()).filter(|&at| is_wanted(&self.servers[at])))
    }

    pub(super) fn hash(&self, value: &Value) -> String {
        keyed_fingerprint(&self.key, &value.to_string())
    }
}

impl ProtectedServer {
    pub fn all() -> anyhow::Result<Vec<Self>> {
        Ok(Registry::load()?.servers)
    }
}

fn registry_file() -> anyhow::Result<StateFile> {
    Ok(StateFile {
        path: protected_states()?.join("protected.json"),
        version_max: VERSION,
        bytes_max: 16 << 20,
        without_it: "and run `tollgate protect` in each project. Your policies stay, and your exceptions lapse",
    })
}

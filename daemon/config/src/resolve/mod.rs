//! From the configuration as typed to settings and a view, with every problem and its place.

mod access;
mod admin_access;
mod admin_people;
mod approvals;
mod auth;
mod bind;
mod blanks;
mod budgets;
mod cluster;
mod command;
mod credentials;
mod declared;
mod endpoints;
mod exceptions;
mod grants;
mod outsiders;
mod own_tokens;
mod policies;
mod proxy;
pub mod resource;
mod restrictions;
mod rules;
mod secrets;
mod servers;
mod settings;
mod shared_bindings;
mod telemetry;

use super::{
    FileProblem, Loaded, Local, ServerFiles, Sources, hidden_grants, overlaps, raw,
    units::HumanDuration, watch::Seen,
};
pub use access::AccessSet;
pub use auth::{unknown_issuer, who_problem};
pub use bind::{Entry, Rejected, Resources, Unusable};
use daemon_base::{
    file::{self, DOCUMENT_BYTES, PEM_BYTES, SECRET_BYTES},
    settings::{Secret, Settings},
    view::{DefinedIn, NAME_MAX, View, is_name},
};
pub use grants::GrantDocument;
pub use own_tokens::public_provider;
use policies::CompileSettings;
pub use policies::PATTERN_BYTES_MAX;
pub use policies::PolicyDocument;
use proto::doc::{self, Document, Node, Pos, Problem, ProblemKind, Severity, Spanned, suggest};
pub use proxy::has_password_in_clear;
pub use servers::is_harmless;
pub use settings::default_admin_socket;
pub use shared_bindings::{Bound, SharedBindings, are_same};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    path::{Component, Path, PathBuf},
    sync::Arc,
    time::Duration,
};

/// Most problems reported at once.
const PROBLEMS_MAX: usize = 200;
/// Longest duration.
const DURATION_MAX: Duration = Duration::from_secs(366 * 86_400);

/// A path in a configuration of this directory. `..` is resolved, except after a symbolic link: the link may be swapped.
pub(super) fn beside(base: &Path, text: &str) -> PathBuf {
    let mut path = base.to_owned();
    for part in Path::new(text).components() {
        let has_name = path.file_name().is_some();
        match part {
            Component::CurDir => {}
            Component::ParentDir if has_name && !path.is_symlink() => drop(path.pop()),
            part => path.push(part),
        }
    }
    path
}

/// Resolves one document, and collects its problems and the files that were read for it.
pub(super) struct Resolver<'a> {
    sources: &'a Sources<'a>,
    /// The file that places belong to.
    file: String,
    base: PathBuf,
    /// Something could not be read at all: problems that only follow from that are not reported.
    lossy: bool,
    problems: Vec<FileProblem>,
    files: BTreeMap<PathBuf, Seen>,
    /// Less is allowed in a document of the cluster, of which every node has a copy.
    origin: DefinedIn,
    /// Whether a server may be a command: always in a file.
    commands: bool,
    /// Whether a server is read as one that the first release may have stored; see [`resource::stored_server`].
    first_release: bool,
    /// They open the sealed secrets of a stored server.
    secret_keys: Option<daemon_base::seal::secret::SecretKeys>,
    /// While the servers of a file are resolved: what the last load has read for them.
    earlier: Option<BTreeMap<PathBuf, Vec<u8>>>,
    server_files: ServerFiles,
    /// What references have given since the last server was resolved.
    referenced: Vec<declared::Referenced>,
    /// See [`super::load_for_review`].
    is_for_review: bool,
    /// The texts that have a stand-in for a variable, by their files and places. Their form is
    /// unknown.
    incomplete: BTreeSet<(String, Pos)>,
}

/// The document to resolve.
pub(super) struct Source {
    pub name: String,
    pub text: String,
    pub base: PathBuf,
    pub is_for_review: bool,
}

/// Also returns every file that was read, or could not be.
pub(super) fn resolve(
    source: Source,
    sources: &Sources<'_>,
    revision: u64,
    running: Option<&Secret>,
    earlier: &ServerFiles,
) -> (Result<Loaded, Vec<FileProblem>>, Vec<Seen>) {
    let mut resolver = Resolver::new(source.name, source.base, sources);
    resolver.is_for_review = source.is_for_review;
    let outcome = resolver.load(&source.text, revision, running, earlier);
    (outcome, resolver.files.into_values().collect())
}

/// Resolves what commands need, and nothing that refers to a secret.
pub(super) fn local(source: Source, sources: &Sources<'_>) -> Result<Local, Vec<FileProblem>> {
    let mut resolver = Resolver::new(source.name, source.base, sources);
    let node = resolver.parse(&source.text);
    let section = |key| node.as_ref().and_then(|node| node.field(key));
    let admin = section("admin").and_then(|node| resolver.read::<raw::Admin>(node));
    let cluster = section("cluster").and_then(|node| resolver.read::<raw::Cluster>(node));
    let data_dir = section("data_dir").and_then(|node| resolver.read(node));
    let local = Local {
        admin_socket: resolver.admin_socket(&admin.unwrap_or_default()),
        cluster: resolver.cluster(&cluster.unwrap_or_default(), data_dir.as_ref()),
    };
    resolver.settle().map(|()| local)
}

/// Where a document shows that it is the configuration of an MCP client: of most, or of VS Code, which calls the servers
/// as the gateway does.
fn client_configuration(node: &Node) -> Option<Pos> {
    let servers = node.child("servers").map_or(&[][..], Node::entries);
    let typed = servers.iter().find_map(|server| server.value.entry("type"));
    let client = node.entry("mcpServers").or(node.entry("inputs")).or(typed);
    client.map(|entry| entry.key_at)
}

impl<'a> Resolver<'a> {
    /// Resolves a document of a file.
    fn new(file: String, base: PathBuf, sources: &'a Sources<'a>) -> Self {
        Self {
            sources,
            file,
            base,
            lossy: false,
            problems: Vec::new(),
            files: BTreeMap::new(),
            origin: DefinedIn::File,
            commands: true,
            first_release: false,
            secret_keys: None,
            earlier: None,
            server_files: ServerFiles::default(),
            referenced: Vec::new(),
            is_for_review: false,
            incomplete: BTreeSet::new(),
        }
    }
}

impl Resolver<'_> {
    fn load(
        &mut self,
        text: &str,
        revision: u64,
        running: Option<&Secret>,
        earlier: &ServerFiles,
    ) -> Result<Loaded, Vec<FileProblem>> {
        let failed = |resolver: &mut Self| std::mem::take(&mut resolver.problems);
        let document = self.document(text).ok_or_else(|| failed(self))?;
        let node = &document.root;
        if let Some(at) = client_configuration(node) {
            let message =
                "an MCP client's configuration: `tollgate import` makes the gateway's from it";
            self.error(at, message);
            return Err(failed(self));
        }
        self.add_doubts(&document, &policies::inline_places(node));
        self.blank_bounds(node, super::keys::ConfigKey::root);
        let config: raw::Config = self.read(node).ok_or_else(|| failed(self))?;
        let bounds = config
            .bounds
            .resolve(&mut |at, message| self.error(at, message));
        let mut cluster = self.cluster(&config.cluster, config.data_dir.as_ref());
        cluster.commands_from_cluster = self.allows_stored_commands(&config);
        let secret = self.secret(&config, &cluster.data_dir, running);
        let mut resources = Resources::new(CompileSettings::new(&secret, &bounds));
        resources.compile.baseline = self.baseline(&config, &document).into();
        let (policies, policy_texts) = self.policies(&config, &document, &resources.compile);
        resources.policies = policies;
        self.earlier = Some(earlier.contents.clone());
        resources.servers = self.servers(&config, node, &bounds, &resources.compile);
        self.earlier = None;
        resources.access = self.access_sets(&config, node, &resources);
        let servers = resources.usable_servers();
        let approvals = self.approvals(&config.approvals).into();
        let deciders = self.deciders(&config.deciders).into();
        let scanners = self.scanners(&config.scanners).into();
        let endpoints = self.endpoints(&config, &servers).into();
        let auth = self.auth(&config);
        self.check_own_tokens(&config, cluster.is_alone());
        let grants::FileGrants {
            grants,
            people,
            places: grant_places,
            revocations,
            restrictions,
        } = self.grants(&config, &resources, &auth, &cluster.data_dir);
        let documents = || resources.policies.values().flatten();
        let settings = Settings {
            listeners: self.listeners(&config),
            runtimes: self.runtimes(&config),
            audit: self.audit(&config.audit),
            admin: self.admin(&config.admin),
            cluster,
            log: self.log(&config.log),
            telemetry: self.telemetry(&config.telemetry),
            secret,
            reload_interval: self.reload_interval(&config),
        };
        let admin_people =
            self.admin_people(&config.admin, &auth, |hash| grants.contains_key(hash));
        let admin_access = self.admin_access(&config.admin, &settings.admin, node);
        let (hosts, origins) = (self.hosts_with(&config, &auth), self.origins(&config));
        self.fill_pointers(node);
        self.settle()?;
        let view = View {
            revision,
            policies: View::used_policies(grants.values(), |_| DefinedIn::File),
            policy_texts: Arc::new(policy_texts),
            policy_files: Arc::new(BTreeMap::from_iter(
                documents().map(|document| (document.name.clone(), document.file.clone())),
            )),
            admin_people: admin_people.into(),
            admin_access: admin_access.map(Arc::new),
            stops: None,
            ends: Default::default(),
            control: 0,
            unresolved: Arc::default(),
            warnings: Vec::new(),
            grants,
            people,
            restricted: Default::default(),
            auth: Arc::new(auth),
            servers,
            endpoints,
            access: Arc::default(),
            approvals,
            deciders,
            scanners,
            baseline: resources.compile.baseline.clone(),
            rules: Default::default(),
            bounds: Arc::new(bounds),
            hosts,
            origins,
        };
        let approvers = documents().flat_map(|document| {
            view.unknown_approvers_of(&document.name, document.loaded.policy.approvers())
                .into_iter()
                .chain(view.unlinked_approvers(&document.name, &document.loaded.policy))
        });
        for warning in approvers.chain(view.idle_rules()) {
            self.warning(
                node.entry("policies").map_or(node.at, |entry| entry.key_at),
                warning,
            );
        }
        let notes = hidden_grants::notes(&view, |_| true, |_| None).into_iter();
        let now_ms = daemon_base::clock::now().unix_ms;
        let notes = notes.chain(overlaps::notes(
            &view,
            |grant| grant.extends().is_some(),
            now_ms,
        ));
        for (id, note) in notes.chain(hidden_grants::widening_ends(&view, |_| true)) {
            if let Some(place) = grant_places.get(id) {
                self.in_file(place.file.clone(), |resolver| resolver.note(place.at, note));
            }
        }
        let is_empty = matches!(node.value, doc::Value::Null);
        if is_empty {
            let why = "the configuration is empty, so it has no baseline and no grants: if that is meant, write `{}`";
            self.warning(Pos { line: 1, column: 1 }, why);
        }
        Ok(Loaded {
            is_empty,
            revocations,
            restrictions,
            allows_stored_commands: settings.cluster.commands_from_cluster,
            settings,
            view: Arc::new(view),
            remarks: std::mem::take(&mut self.problems),
            files: self.files.keys().cloned().collect(),
            config,
            base: self.base.clone(),
            resources,
            grant_places,
            moved_grants: super::grant_entry::moved(text),
            server_files: std::mem::take(&mut self.server_files),
            is_for_review: self.is_for_review,
        })
    }

    fn parse(&mut self, text: &str) -> Option<Node> {
        let document = self.document(text)?;
        self.add_doubts(&document, &BTreeMap::new());
        Some(document.root)
    }

    fn document(&mut self, text: &str) -> Option<Document> {
        doc::read(text)
            .map_err(|problems| self.add_all(problems))
            .ok()
    }

    /// Reports what is oddly written, except at places that another reader judges.
    fn add_doubts(&mut self, document: &Document, except: &BTreeMap<Pos, String>) {
        let problems = document.doubts.problems();
        self.add_all(problems.filter(|p| !except.contains_key(&p.at)).collect());
    }

    fn read<T: serde::de::DeserializeOwned>(&mut self, node: &Node) -> Option<T> {
        // A file without a single key is a configuration of defaults.
        let empty = Node {
            at: node.at,
            value: doc::Value::Map(Vec::new()),
        };
        let node = match node.value {
            doc::Value::Null => &empty,
            _ => node,
        };
        let (read, problems) = doc::from_node_lossy(node);
        self.lossy |= !problems.is_empty();
        self.add_all(problems);
        read
    }

    fn add_all(&mut self, problems: Vec<Problem>) {
        let file = &self.file;
        self.problems
            .extend(problems.into_iter().map(|problem| FileProblem {
                file: file.clone(),
                problem,
            }));
    }

    fn add(&mut self, severity: Severity, at: Pos, message: String) {
        if self.lossy && at == Pos::default() || self.is_incomplete(at) {
            return;
        }
        self.add_all(vec![Problem {
            severity,
            ..Problem::error(at, "", message)
        }]);
    }

    /// Gives a kind to the problems that `check` finds.
    fn with_kind<T>(&mut self, kind: ProblemKind, check: impl FnOnce(&mut Self) -> T) -> T {
        let known = self.problems.len();
        let checked = check(self);
        for found in &mut self.problems[known..] {
            found.problem.kind = kind;
        }
        checked
    }

    fn error(&mut self, at: Pos, message: impl Into<String>) {
        self.add(Severity::Error, at, message.into());
    }

    fn warning(&mut self, at: Pos, message: impl Into<String>) {
        self.add(Severity::Warning, at, message.into());
    }

    /// Warns of something that this machine lacks.
    fn machine_warning(&mut self, at: Pos, message: impl Into<String>) {
        if !self.is_for_review {
            self.warning(at, message);
        }
    }

    fn is_incomplete(&self, at: Pos) -> bool {
        self.incomplete.contains(&(self.file.clone(), at))
    }

    fn note(&mut self, at: Pos, message: impl Into<String>) {
        self.add(Severity::Note, at, message.into());
    }

    /// Runs a step whose places belong to another file.
    fn in_file<T>(&mut self, file: String, step: impl FnOnce(&mut Self) -> T) -> T {
        let outer = std::mem::replace(&mut self.file, file);
        let done = step(self);
        self.file = outer;
        done
    }

    /// Sorts the problems and bounds their number. Errors: at least one of them is an error.
    fn settle(&mut self) -> Result<(), Vec<FileProblem>> {
        let own = self.file.clone();
        let mut problems = std::mem::take(&mut self.problems);
        let place = |p: &FileProblem| (p.file != own, p.file.clone(), p.problem.at);
        problems.sort_by_cached_key(place);
        problems.dedup();
        let fine = !problems.iter().any(FileProblem::is_error);
        let beyond = problems.len().saturating_sub(PROBLEMS_MAX);
        if beyond > 0 {
            problems.sort_by_key(|p| !p.is_error());
            problems.truncate(PROBLEMS_MAX);
            problems.sort_by_cached_key(place);
        }
        self.problems = problems;
        if beyond > 0 {
            let severity = if fine {
                Severity::Note
            } else {
                Severity::Error
            };
            let start = Pos { line: 1, column: 1 };
            self.add(severity, start, format!("and {beyond} more"));
        }
        match fine {
            true => Ok(()),
            false => Err(std::mem::take(&mut self.problems)),
        }
    }

    /// Problems found after reading know their place only; the pointer follows from it. One about a value that could
    /// not be read whole may only follow from that, and is left out.
    fn fill_pointers(&mut self, root: &Node) {
        let mut pointers = BTreeMap::new();
        collect_pointers(root, &mut String::new(), &mut pointers);
        let own = &self.file;
        let unread: Vec<String> = self
            .problems
            .iter()
            .filter(|p| p.file == *own && !p.problem.pointer.is_empty())
            .map(|p| p.problem.pointer.clone())
            .collect();
        self.problems.retain_mut(|found| {
            if found.file != *own || !found.problem.pointer.is_empty() {
                return true;
            }
            let Some(pointer) = pointers.get(&found.problem.at) else {
                return true;
            };
            found.problem.pointer.clone_from(pointer);
            let inside = |unread: &String| {
                unread
                    .strip_prefix(pointer.as_str())
                    .is_some_and(|rest| rest.starts_with('/'))
            };
            !unread.iter().any(inside)
        });
    }

    fn path(&self, text: &str) -> PathBuf {
        beside(&self.base, text)
    }

    /// The path of a program, a folder or a certificate. In a review it is the same in every
    /// checkout.
    fn machine_path(&self, text: &str) -> PathBuf {
        if self.is_for_review {
            PathBuf::from(text)
        } else {
            self.path(text)
        }
    }

    /// A document of the cluster has no directory that a relative path could start at.
    fn is_absolute(&mut self, path: &Spanned<String>) -> bool {
        let good = self.origin == DefinedIn::File || Path::new(&path.value).is_absolute();
        if !good {
            let message = format!(
                "`{}`: a stored document has no directory of its own: give an absolute path",
                path.value
            );
            self.error(path.at, message);
        }
        good
    }

    /// Reads a secret, a key or a certificate. A review has none of them.
    fn file(&mut self, path: &Spanned<String>, most: u64) -> Option<Vec<u8>> {
        if self.is_for_review {
            self.is_absolute(path);
            return None;
        }
        self.content(path, most)
    }

    /// Reads a whole file, bounded, and records it as one to watch.
    fn content(&mut self, path: &Spanned<String>, most: u64) -> Option<Vec<u8>> {
        if let Some((_, text)) = self
            .sources
            .builtin
            .iter()
            .find(|(name, _)| *name == path.value)
        {
            return Some(text.as_bytes().to_vec());
        }
        if !self.is_absolute(path) {
            return None;
        }
        let full = self.path(path);
        let mut read = file::regular(&full, most);
        let seen = match &read {
            Ok(bytes) => Seen::read(full.clone(), bytes),
            Err(_) => Seen::unread(full.clone()),
        };
        self.files.insert(full.clone(), seen);
        let lack = match read.as_deref() {
            Ok(b"" | b"\n" | b"\r\n") => Some("the file is empty".to_owned()),
            Ok(_) => None,
            Err(why) => Some(why.to_string()),
        };
        if let (Some(why), Some(earlier)) = (lack, self.earlier_content(&full)) {
            read = Ok(earlier.clone());
            (self.server_files.outdated).insert(format!("{}: {why}", full.display()));
        }
        if let (Some(_), Ok(bytes)) = (&self.earlier, &read) {
            (self.server_files.contents).insert(full.clone(), bytes.clone());
        }
        read.map_err(|why| self.error(path.at, format!("{}: {why}", full.display())))
            .ok()
    }

    fn earlier_content(&self, file: &Path) -> Option<&Vec<u8>> {
        self.earlier.as_ref()?.get(file)
    }

    fn text(&mut self, path: &Spanned<String>) -> Option<String> {
        let bytes = self.content(path, DOCUMENT_BYTES)?;
        self.in_file(self.label(path), |resolver| resolver.decode(&bytes))
    }

    fn decode(&mut self, bytes: &[u8]) -> Option<String> {
        doc::decode(bytes)
            .map_err(|problem| self.add_all(vec![problem]))
            .ok()
    }

    /// A file's name in messages.
    fn label(&self, path: &str) -> String {
        match self.sources.builtin.iter().any(|(name, _)| *name == path) {
            true => path.to_owned(),
            false => self.path(path).display().to_string(),
        }
    }

    /// Checks a name of a server, policy or grant.
    fn name(&mut self, name: &Spanned<String>, of: &str) {
        if !is_name(name) {
            let message = format!("the name of a {of} is 1 to {NAME_MAX} of A-Z a-z 0-9 _ . -");
            self.error(name.at, message);
        }
    }

    fn in_range<T: Copy + Display + PartialOrd>(
        &mut self,
        name: &str,
        value: &Option<Spanned<T>>,
        least: T,
        most: T,
    ) -> Option<T> {
        let value = value.as_ref()?;
        if (least..=most).contains(&value.value) {
            return Some(value.value);
        }
        let message = format!("`{name}` goes from {least} to {most}, not {}", value.value);
        self.error(value.at, message);
        None
    }

    fn duration(
        &mut self,
        name: &str,
        value: &Option<Spanned<HumanDuration>>,
        least: Duration,
    ) -> Option<Duration> {
        let (least, most) = (HumanDuration(least), HumanDuration(DURATION_MAX));
        let found = self.in_range(name, value, least, most);
        found.map(|duration| duration.0)
    }

    fn at_most(&mut self, values: &[Spanned<String>], most: usize, what: &str) {
        if let Some(beyond) = values.get(most) {
            self.error(beyond.at, format!("at most {most} {what}"));
        }
    }

    fn address(&mut self, text: &Spanned<String>) -> Option<std::net::SocketAddr> {
        self.with_variables(text)
            .parse()
            .map_err(|_| {
                let message =
                    "expected an IP address and a port, e.g. 127.0.0.1:7420 or [::1]:7420";
                self.error(text.at, message);
            })
            .ok()
    }
}

fn collect_pointers(node: &Node, pointer: &mut String, into: &mut BTreeMap<Pos, String>) {
    let len = pointer.len();
    let mut inner = |token: &str, key_at: Option<Pos>, child: &Node| {
        doc::pointer_token(pointer, token);
        if let Some(key_at) = key_at {
            into.entry(key_at).or_insert_with(|| pointer.clone());
        }
        collect_pointers(child, pointer, into);
        into.entry(child.at).or_insert_with(|| pointer.clone());
        pointer.truncate(len);
    };
    match &node.value {
        doc::Value::List(items) => items
            .iter()
            .enumerate()
            .for_each(|(i, item)| inner(&i.to_string(), None, item)),
        doc::Value::Map(entries) => entries
            .iter()
            .for_each(|entry| inner(&entry.key, Some(entry.key_at), &entry.value)),
        _ => {}
    }
}

fn unknown<'a>(what: &str, name: &str, known: impl IntoIterator<Item = &'a str>) -> String {
    match suggest(name, known) {
        Some(near) => format!("there is no {what} `{name}`; did you mean `{near}`?"),
        None => format!("there is no {what} `{name}`"),
    }
}

#[cfg(test)]
mod tests {
    use super::beside;

    #[test]
    fn paths_are_shown_without_detours() {
        let dir = tempfile::tempdir().unwrap();
        let path = |text: &str| dir.path().join(text);
        std::fs::create_dir_all(path("sub/real")).unwrap();
        std::os::unix::fs::symlink(path("sub/real"), path("sub/link")).unwrap();
        for (base, text, resolved) in [
            ("sub/real", "../../x", "x"),
            ("sub/real", "./a/../b", "sub/real/b"),
            ("sub/real", "/etc/x", "/etc/x"),
            // The link may lead to another directory.
            ("sub/link", "../b", "sub/link/../b"),
        ] {
            assert_eq!(beside(&path(base), text), path(resolved), "{base} {text}");
        }
    }
}

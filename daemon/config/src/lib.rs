//! Configuration: a file as typed becomes settings and a view, or a list of every problem with its place.
//!
//! ```text
//! file ──doc::parse──► Node ──serde──► raw (as typed) ──resolve──► Loaded { settings, view, remarks, files }
//!                                                                      └─files─► watch ──changed──► load again
//! ```
//!
//! [`raw`] has the types of a file, whose comments are the reference page, and [`keys`] what else
//! is known about each key. `resolve` checks those types and builds the view. Begin with
//! `raw/mod.rs`. Grants, access sets and servers that the cluster stores go through the same
//! reader: [`resource`] resolves one, and [`documents`] edits one.
//!
//! Other files that people write are here too, since the dashboard and the laptop's commands both
//! change them. [`policy_form`] edits a policy by fields, [`yaml_edit`] keeps its comments
//! meanwhile, and [`client_files`] reads and rewrites the files of MCP clients.

pub mod client_files;
pub mod documents;
pub mod exposure;
pub mod given_secrets;
pub mod grant_entry;
pub mod hidden_grants;
pub mod inline_secrets;
pub mod kept_revocations;
pub mod keys;
pub mod overlaps;
pub mod policy_form;
mod print;
pub mod raw;
mod resolve;
#[cfg(test)]
mod tests;
pub mod units;
pub mod watch;
pub mod yaml_edit;

pub use print::{print_config, yaml};
pub(crate) use resolve::is_harmless;
pub use resolve::{
    AccessSet, Bound, Entry, GrantDocument, PATTERN_BYTES_MAX, Rejected, Resources, SharedBindings,
    Unusable, are_same, has_password_in_clear, public_provider,
    resource::{self, Reading, Surroundings},
    unknown_issuer, who_problem,
};
pub use resolve::{PolicyDocument, default_admin_socket};

use daemon_base::{
    file,
    settings::{ClusterSettings, Settings},
    view::View,
};
use proto::doc::{self, Pos, Problem, Severity};
use proto_ledger::control::Kind;
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    path::{Path, PathBuf},
    sync::Arc,
};
use watch::Seen;

/// The configuration that commands read unless another is named.
pub const DEFAULT_CONFIG: &str = "tollgate.yaml";

/// A configuration without errors.
pub struct Loaded {
    pub settings: Settings,
    pub view: Arc<View>,
    pub remarks: Vec<FileProblem>,
    /// Every file that was read: configuration, policies, grants, certificates, secrets. Absolute paths.
    pub files: Vec<PathBuf>,
    config: raw::Config,
    base: PathBuf,
    pub resources: Resources,
    /// Where each grant is written, by its id.
    pub grant_places: BTreeMap<String, grant_entry::GrantEntry>,
    /// What its comments say of the grants that have moved: see [`grant_entry::moved`].
    pub moved_grants: Vec<serde_json::Value>,
    pub server_files: ServerFiles,
    pub revocations: kept_revocations::Revocations,
    /// The grants of the files that have `restricts`.
    pub restrictions: Vec<GrantDocument>,
    /// The file has nothing but comments.
    pub is_empty: bool,
    /// The `cluster.commands_from_cluster` that is in force, which no reload changes.
    allows_stored_commands: bool,
    /// It was loaded by [`load_for_review`], and cannot serve.
    is_for_review: bool,
}

/// The secrets and certificates of servers. A reload falls back on them where a file has gone, so
/// that one server's trouble does not hold up other changes, such as a revocation.
#[derive(Default)]
pub struct ServerFiles {
    contents: BTreeMap<PathBuf, Vec<u8>>,
    /// Why some contents are those of an earlier load, each with its file.
    pub outdated: BTreeSet<String>,
}

impl Loaded {
    /// The documents of all policies, used or not, in the order of their names.
    pub fn policies(&self) -> impl Iterator<Item = &Arc<PolicyDocument>> {
        self.resources.policies.values().flatten()
    }

    /// The configuration as it was written, which can contain secrets.
    pub fn typed(&self) -> &raw::Config {
        &self.config
    }

    /// Whether a resource of this kind and name is in the files.
    pub fn has(&self, kind: Kind, name: &str) -> bool {
        match kind {
            Kind::Server => self.resources.servers.contains_key(name),
            Kind::Policy => self.resources.policies.contains_key(name),
            Kind::Grant => self.grant_places.contains_key(name),
            Kind::Access => self.resources.access.contains_key(name),
            Kind::Stop => false,
        }
    }
}

impl fmt::Debug for Loaded {
    /// Without the view and what was typed: they hold secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Loaded")
            .field("settings", &self.settings)
            .field("revision", &self.view.revision)
            .field("remarks", &self.remarks)
            .field("files", &self.files)
            .finish_non_exhaustive()
    }
}

/// A problem at a place in a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileProblem {
    /// The file's name in messages.
    pub file: String,
    pub problem: Problem,
}

impl FileProblem {
    /// Whether the file cannot be used.
    pub fn is_error(&self) -> bool {
        self.problem.severity == Severity::Error
    }

    fn of_file(path: &Path, problem: Problem) -> Self {
        Self {
            file: path.display().to_string(),
            problem,
        }
    }
}

impl fmt::Display for FileProblem {
    /// `file:line:column: error: message`
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let severity = match self.problem.severity {
            Severity::Error => "error",
            Severity::Warning => "warning",
            Severity::Note => "note",
        };
        let (file, at, message) = (&self.file, self.problem.at, &self.problem.message);
        f.write_str(&proto::printable::line(&format!(
            "{file}:{at}: {severity}: {message}"
        )))
    }
}

/// One error with every problem and its place.
pub fn unusable(problems: Vec<FileProblem>) -> anyhow::Error {
    let lines: Vec<String> = problems.iter().map(ToString::to_string).collect();
    anyhow::anyhow!("the configuration cannot be used\n{}", lines.join("\n"))
}

/// What a configuration may refer to beside files.
#[derive(Clone, Copy)]
pub struct Sources<'a> {
    pub env: &'a dyn Fn(&str) -> Option<String>,
    /// Documents that are part of the program, by path: these paths are not read from the disk.
    pub builtin: &'a [(&'a str, &'a str)],
}

/// The environment of this process; a variable that is not UTF-8 counts as not set.
pub fn environment(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

impl Default for Sources<'_> {
    fn default() -> Self {
        Self {
            env: &environment,
            builtin: &[],
        }
    }
}

/// Loads a configuration file. `revision` is that of the view. On failure at least one problem is an error.
pub fn load(path: &Path, revision: u64) -> Result<Loaded, Vec<FileProblem>> {
    attempt(path, revision, None).outcome
}

/// What commands need to reach a gateway on this machine, or its data while it does not run.
#[derive(Debug)]
pub struct Local {
    /// `None`: the gateway has no admin socket.
    pub admin_socket: Option<PathBuf>,
    pub cluster: ClusterSettings,
}

/// Reads only `admin.socket` and `cluster`, so that a command works without the gateway's secrets, and whatever else is
/// wrong with the file.
pub fn local(path: &Path) -> Result<Local, Vec<FileProblem>> {
    let (source, _) =
        read(path).map_err(|(problem, _)| vec![FileProblem::of_file(path, problem)])?;
    resolve::local(source, &Sources::default())
}

#[derive(Debug)]
pub struct Attempt {
    pub outcome: Result<Loaded, Vec<FileProblem>>,
    /// Every file that was read, or could not be: what to watch for the next attempt.
    pub seen: Vec<Seen>,
}

/// Loads a configuration file; for a process that runs with settings already, limits keep the names they have there.
pub fn attempt(path: &Path, revision: u64, running: Option<&Settings>) -> Attempt {
    attempt_after(path, revision, running, &ServerFiles::default())
}

/// Loads a configuration file again, with the files of servers that the active one has read.
pub fn attempt_after(
    path: &Path,
    revision: u64,
    running: Option<&Settings>,
    earlier: &ServerFiles,
) -> Attempt {
    let (source, own) = match read(path) {
        Ok(read) => read,
        Err((problem, seen)) => {
            return Attempt {
                outcome: Err(vec![FileProblem::of_file(path, problem)]),
                seen: vec![seen],
            };
        }
    };
    let secret = running.map(|settings| &settings.secret);
    let (mut outcome, mut seen) =
        resolve::resolve(source, &Sources::default(), revision, secret, earlier);
    if let Ok(loaded) = &mut outcome {
        if let Some(running) = running {
            loaded.allows_stored_commands = running.cluster.commands_from_cluster;
        }
        loaded.files.insert(0, own.path.clone());
    }
    seen.push(own);
    Attempt { outcome, seen }
}

/// A configuration's text, and the state of the file when it was read.
fn read(path: &Path) -> Result<(resolve::Source, Seen), (Problem, Seen)> {
    let absolute = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let bytes = match file::regular(&absolute, file::DOCUMENT_BYTES) {
        Ok(bytes) => bytes,
        Err(error) => {
            let problem = Problem::error(Pos { line: 1, column: 1 }, "", error.to_string());
            return Err((problem, Seen::unread(absolute)));
        }
    };
    let seen = Seen::read(absolute.clone(), &bytes);
    match doc::decode(&bytes) {
        Ok(text) => {
            let source = resolve::Source {
                name: path.display().to_string(),
                text,
                base: absolute.parent().map(PathBuf::from).unwrap_or_default(),
                is_for_review: false,
            };
            Ok((source, seen))
        }
        Err(problem) => Err((problem, seen)),
    }
}

/// Loads a configuration from text; relative paths start at `base`.
pub fn load_text(text: &str, base: &Path, revision: u64) -> Result<Loaded, Vec<FileProblem>> {
    load_with(text, base, &Sources::default(), revision)
}

/// The same with an environment and built-in documents.
pub fn load_with(
    text: &str,
    base: &Path,
    sources: &Sources<'_>,
    revision: u64,
) -> Result<Loaded, Vec<FileProblem>> {
    let source = resolve::Source {
        name: "configuration".into(),
        text: text.to_owned(),
        base: std::path::absolute(base).unwrap_or_else(|_| base.to_owned()),
        is_for_review: false,
    };
    resolve::resolve(source, sources, revision, None, &ServerFiles::default()).0
}

/// Loads the text of a configuration that will run on another machine. Secrets and missing
/// variables get stand-ins, and certificates, programs and folders are not looked for.
pub fn load_for_review(path: &Path, text: &str) -> Result<Loaded, Vec<FileProblem>> {
    // A pipe has no directory.
    let folder = path.parent().filter(|_| path.is_file());
    let base = Path::new(".").join(folder.unwrap_or(Path::new("")));
    let source = resolve::Source {
        name: path.display().to_string(),
        text: text.to_owned(),
        base: std::path::absolute(&base).unwrap_or(base),
        is_for_review: true,
    };
    resolve::resolve(
        source,
        &Sources::default(),
        1,
        None,
        &ServerFiles::default(),
    )
    .0
}

//! Finds the files of a user's clients.

use super::{
    repository::{Project, real_path},
    server::ProtectedServer,
};
use anyhow::Context as _;
use clap::ValueEnum as _;
use daemon_config::client_files::{
    clients::App,
    document::{Document, unfenced},
    origin, read,
    startup::{UnreadableFile, known_projects},
};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    env,
    path::{Path, PathBuf, absolute},
};

pub(super) use daemon_config::client_files::origin::project_files as files_of;

#[derive(Default)]
pub(super) struct ClientFiles {
    pub documents: Vec<Document>,
    pub unreadable: Vec<UnreadableFile>,
    /// The projects that they count in.
    pub folders: Vec<PathBuf>,
    seen: HashSet<PathBuf>,
}

/// The files that are named, or else all of the user and of the present project that have servers.
pub(super) fn files(named: &[PathBuf]) -> anyhow::Result<ClientFiles> {
    let mut files = ClientFiles::default();
    if named.is_empty() {
        files.add_projects(project_folders()?);
        for &app in App::value_variants() {
            origin::user_files(app)
                .into_iter()
                .for_each(|path| files.add(app, path));
        }
    }
    for path in named
        .iter()
        .filter(|path| files.seen.insert(real_path(path)))
    {
        let shown = || path.display().to_string();
        let text = read(path)?.with_context(|| format!("{}: there is no such file", shown()))?;
        let path = absolute(path)?;
        let parsed =
            unfenced(&text).and_then(|text| Document::parse(text, &path, origin::client_of(&path)));
        files.documents.push(parsed.with_context(shown)?);
    }
    // A project may have lists and plugins, and no file of servers.
    files.folders.extend(env::current_dir());
    Ok(files)
}

/// The files that a client reads in this folder, the nearest first.
pub(super) fn of_client(app: App, folder: &Path) -> ClientFiles {
    let mut files = ClientFiles::default();
    for path in folder.ancestors().flat_map(|above| files_of(app, above)) {
        files.add(app, path);
    }
    for path in origin::user_files(app) {
        let servers = (app == App::ClaudeCode).then(|| only_servers(&path));
        match servers.flatten() {
            Some(text) => files
                .documents
                .extend(Document::parse(&text, &path, Some(app))),
            None => files.add(app, path),
        }
    }
    files
}

/// Claude Code's file without its state, which is often large and would delay each call. The places
/// in this text are not those of the file, so it cannot be edited.
fn only_servers(path: &Path) -> Option<String> {
    #[derive(Deserialize, Serialize)]
    struct Servers {
        #[serde(default, rename = "mcpServers")]
        servers: Map<String, Value>,
        #[serde(default)]
        projects: BTreeMap<String, Servers>,
    }
    let mut file: Servers = serde_json::from_str(&read(path).ok()??).ok()?;
    file.projects.retain(|_, own| !own.servers.is_empty());
    serde_json::to_string(&file).ok()
}

/// Also the files and the projects in which these servers have been seen, and the projects that
/// the clients know, in all worktrees.
pub(super) fn everywhere(servers: &[ProtectedServer]) -> anyhow::Result<ClientFiles> {
    let mut files = files(&[])?;
    let known = known_projects().into_iter();
    let mut projects: BTreeSet<_> = known
        .flat_map(|own| Project::at(&own).in_all_worktrees())
        .collect();
    projects.extend(projects_of(servers));
    files.add_projects(projects.into_iter().collect());
    for location in servers.iter().flat_map(|server| &server.locations) {
        files.add(location.client, location.file.clone());
    }
    Ok(files)
}

pub(super) fn projects_of(servers: &[ProtectedServer]) -> Vec<PathBuf> {
    let locations = servers.iter().flat_map(|server| &server.locations);
    let clones = servers.iter().flat_map(|server| server.scope.clones());
    let seen = BTreeSet::from_iter(
        locations
            .filter_map(|own| own.project.as_deref())
            .chain(clones),
    );
    let all = seen
        .into_iter()
        .flat_map(|own| Project::at(own).in_all_worktrees());
    BTreeSet::from_iter(all).into_iter().collect()
}

impl ClientFiles {
    fn add_projects(&mut self, folders: Vec<PathBuf>) {
        for (app, path) in folders.iter().flat_map(|folder| project_files(folder)) {
            self.add(app, path);
        }
        self.folders.extend(folders);
    }

    fn add(&mut self, app: App, path: PathBuf) {
        if path.is_file() && self.seen.insert(real_path(&path)) {
            match Document::read(&path, app) {
                Ok(document) => self.documents.extend(document),
                Err(why) => self.unreadable.push(UnreadableFile { app, path, why }),
            }
        }
    }
}

/// The files that the clients would have in this folder if it were a project.
fn project_files(folder: &Path) -> Vec<(App, PathBuf)> {
    let apps = App::value_variants().iter();
    let files = apps.flat_map(|app| files_of(*app, folder).map(|path| (*app, path)));
    files.collect()
}

/// The working directory and those above it, up to the top of its repository. Outside one, it is
/// the nearest that has a client's file.
fn project_folders() -> anyhow::Result<Vec<PathBuf>> {
    let here = env::current_dir().context("the working directory is gone")?;
    let is_home = |folder: &&Path| origin::is_home(folder);
    let mut above = Vec::from_iter(here.ancestors().take_while(|folder| !is_home(folder)));
    if let Some(top) = above.iter().position(|folder| folder.join(".git").exists()) {
        above.truncate(top + 1);
    } else {
        above.retain(|folder| project_files(folder).iter().any(|(_, path)| path.is_file()));
        above.truncate(1);
    }
    // Claude Code reads this file in every project below the home.
    let home = here
        .ancestors()
        .find(is_home)
        .filter(|home| home.join(".mcp.json").is_file());
    Ok(above.into_iter().chain(home).map(Path::to_owned).collect())
}

/// The ends of the paths of all files from which a client could start a server, in lower case.
pub(super) fn path_endings() -> impl Iterator<Item = String> {
    let clients = App::value_variants().iter().map(|app| app.client());
    let patterns = clients.flat_map(|client| {
        [
            client.project_files,
            client.user_files,
            client.desktop_files,
            client.windows_files,
        ]
        .concat()
    });
    let whole = patterns.filter(|pattern| !pattern.contains('*'));
    whole.map(|pattern| pattern.trim_start_matches("~/").to_lowercase())
}

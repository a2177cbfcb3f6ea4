//! Finds the files of a user's clients.

use super::{ServerRow, State};
use crate::cli::import::{clients::App, document::Document, origin, read};
use anyhow::Context as _;
use clap::ValueEnum as _;
use std::{
    collections::HashSet,
    env,
    path::{Path, PathBuf, absolute},
};

/// The files that are named, or else all that have servers. Of the latter, those that cannot be
/// read are returned apart.
pub(super) fn files(named: &[PathBuf]) -> anyhow::Result<(Vec<Document>, Vec<ServerRow>)> {
    let mut seen = HashSet::new();
    let mut is_new =
        |path: &Path| seen.insert(dunce::canonicalize(path).unwrap_or_else(|_| path.into()));
    let mut found = Vec::new();
    let mut unreadable = Vec::new();
    for path in named.iter().filter(|path| is_new(path)) {
        let shown = || path.display().to_string();
        let text = read(path)?.with_context(|| format!("{}: there is no such file", shown()))?;
        let path = absolute(path)?;
        found.push(Document::parse(&text, &path, origin::client_of(&path)).with_context(shown)?);
    }
    if !named.is_empty() {
        return Ok((found, unreadable));
    }
    let of_project = project_folders()?
        .into_iter()
        .flat_map(|folder| project_files(&folder));
    let apps = App::value_variants().iter();
    let of_user = apps.flat_map(|app| {
        origin::user_files(*app)
            .into_iter()
            .map(|path| (*app, path))
    });
    for (app, path) in of_project
        .chain(of_user)
        .filter(|(_, path)| path.is_file() && is_new(path))
    {
        match document(app, &path) {
            Ok(document) => found.extend(document),
            Err(why) => unreadable.push(ServerRow {
                client: app.client().name,
                file: path,
                name: None,
                state: State::NotProtected,
                why: Some(format!(
                    "it cannot be read, so correct it and run this again: {why:#}"
                )),
                policy: None,
                other_policies: Vec::new(),
                lapsed_exceptions: Vec::new(),
            }),
        }
    }
    Ok((found, unreadable))
}

fn document(app: App, path: &Path) -> anyhow::Result<Option<Document>> {
    let text = read(path)?.unwrap_or_default();
    if text.trim_start_matches('\u{feff}').trim().is_empty() {
        return Ok(None);
    }
    Document::parse_if_any(&text, path, Some(app))
}

/// The files that the clients would have in this folder if it were a project.
fn project_files(folder: &Path) -> Vec<(App, PathBuf)> {
    let apps = App::value_variants().iter();
    let files = apps.flat_map(|app| files_of(*app, folder).map(|path| (*app, path)));
    files.collect()
}

pub(super) fn files_of(app: App, project: &Path) -> impl Iterator<Item = PathBuf> {
    let names = app
        .client()
        .project_files
        .iter()
        .filter(|name| !name.ends_with('*'));
    names.map(|name| origin::joined(project, name))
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
    let whole = patterns.filter(|pattern| !pattern.ends_with('*'));
    whole.map(|pattern| pattern.trim_start_matches("~/").to_lowercase())
}

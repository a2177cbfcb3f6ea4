//! Finds the entries that a client has under the same names in its other files: the user's, and those of projects.
//!
//! Codex and opencode combine the keys of such entries, so changing one alone can leave a mixture that they reject, or one
//! that sends a token to the wrong server. In other clients one entry wins, and it may be the one without a policy.

use super::{
    app,
    document::{Document, Entry, members},
    obstacles,
    origin::{is_same, user_files},
    read,
};
use serde_json::Value;
use std::{
    collections::{HashMap, HashSet},
    path::{Path, PathBuf},
};

/// The entries of a client's other files, by their names.
pub struct Layers {
    namesakes: HashMap<String, Vec<Namesake>>,
    client: &'static str,
    merges_entries: bool,
    /// Warnings about files that could not be compared.
    pub unreadable: Vec<String>,
}

struct Namesake {
    file: PathBuf,
    value: Value,
    /// Whether its keys win over those in the file that is imported.
    wins: bool,
}

impl Layers {
    pub fn around(file: &Document) -> Self {
        let origin = &file.origin;
        let client = origin.app.client();
        let mut layers = Self {
            namesakes: HashMap::new(),
            client: client.name,
            merges_entries: client.merges_entries,
            unreadable: Vec::new(),
        };
        for path in other_files(file) {
            let text = read(&path).map(Option::unwrap_or_default);
            let other =
                text.and_then(|text| Document::parse_if_any(&text, &path, Some(origin.app)));
            let other = match other {
                Ok(Some(other)) => other,
                Err(_) if client.merges_entries => {
                    layers.unreadable.push(format!(
                        "warning: {} cannot be read, and {} merges it with this file: see that no server is in both",
                        path.display(),
                        client.name
                    ));
                    continue;
                }
                _ => continue,
            };
            let is_deeper = other.origin.base.starts_with(&origin.base);
            // A profile of Codex is laid over the user's main file.
            let is_main = !other.origin.is_of_project && path.ends_with("config.toml");
            let wins = !origin.is_of_project && !is_main || other.origin.is_of_project && is_deeper;
            for entry in other.entries {
                if entry
                    .project
                    .is_none_or(|project| is_same(project.as_ref(), &origin.base))
                {
                    let namesake = Namesake {
                        file: path.clone(),
                        value: entry.value,
                        wins,
                    };
                    layers
                        .namesakes
                        .entry(entry.name)
                        .or_default()
                        .push(namesake);
                }
            }
        }
        layers
    }

    fn find(&self, entry: &Entry, is_meant: impl Fn(&Namesake) -> bool) -> Option<&Path> {
        let mut namesakes = self.namesakes.get(&entry.name)?.iter();
        Some(&namesakes.find(|other| is_meant(other))?.file)
    }

    /// Why an entry cannot be changed alone.
    pub fn conflict(&self, entry: &Entry, is_wrap: bool) -> Option<String> {
        let path = self.find(entry, |other| {
            self.merges_entries && other.conflicts(&entry.value, is_wrap)
        })?;
        Some(format!(
            "{} merges it with the entry of this name in {}: keep it in one of the files, or rename one",
            self.client,
            path.display()
        ))
    }

    /// A remark if the client may use another file's entry, which has no policy, in the place of this one.
    pub fn bypass(&self, entry: &Entry) -> Option<String> {
        let path = self.find(entry, |other| {
            let has_server = !other.value["command"].is_null() || app::url(&other.value).is_some();
            has_server && !app::is_imported(&other.value)
        })?;
        Some(format!(
            "is in {} too. Where {} takes that entry, calls have no policy: import that file as well",
            path.display(),
            self.client
        ))
    }

    /// A warning if an entry that was put back is merged with one that still leads to the gateway.
    pub fn half_undone(&self, entry: &Entry) -> Option<String> {
        let path = self.find(entry, |other| {
            self.merges_entries && app::endpoint(&other.value).is_some()
        })?;
        Some(format!(
            "warning: {} merges `{}` with the imported entry in {}: undo that file too",
            self.client,
            entry.name,
            path.display()
        ))
    }
}

impl Namesake {
    /// Whether the merged entry would be wrong once `own` is changed.
    fn conflicts(&self, own: &Value, is_wrap: bool) -> bool {
        let has = |key: &str| !self.value[key].is_null();
        match (is_wrap, self.wins) {
            (true, true) => has("command") != has("args"),
            (true, false) => has("args") && own["args"].is_null(),
            (false, _) if app::endpoint(&self.value).is_some() && !has("command") => false,
            (false, wins) => members(&self.value).any(|(key, _)| {
                let is_replaced = !wins && matches!(key.as_str(), "url" | "type");
                !obstacles::fits_any_transport(key) && !is_replaced
            }),
        }
    }
}

/// The user's files, and those of the projects around this file, around the working directory, and named in this file.
fn other_files(file: &Document) -> Vec<PathBuf> {
    let origin = &file.origin;
    let here = std::env::current_dir().ok();
    let here = here.filter(|here| !origin.is_of_project || here.starts_with(&origin.base));
    let start = here.as_deref().unwrap_or(&origin.base);
    let projects = start.ancestors().chain(file.projects.iter().map(Path::new));
    let names = origin.app.client().project_files;
    let mut paths = user_files(origin.app);
    paths.extend(projects.flat_map(|project| names.iter().map(|name| project.join(name))));
    let mut seen: HashSet<_> = file.path.canonicalize().into_iter().collect();
    paths.retain(|path| path.is_file() && path.canonicalize().is_ok_and(|path| seen.insert(path)));
    paths
}

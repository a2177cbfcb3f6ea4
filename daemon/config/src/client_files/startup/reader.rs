//! Reads each file of the clients once, however many launches need it.

use super::launch::{EntryKey, Launch, Provider};
use crate::client_files::{
    clients::App,
    document::{self, Document, members},
    origin::joined,
};
use daemon_base::file;
use serde_json::Value;
use std::{
    collections::HashMap,
    path::{Path, PathBuf},
    rc::Rc,
};

/// Where the clients look for a plugin's manifest. Most accept those of the others.
#[rustfmt::skip]
pub(super) const MANIFESTS: [&str; 4] = [".claude-plugin/plugin.json", ".codex-plugin/plugin.json", ".cursor-plugin/plugin.json", "plugin.json"];

pub struct UnreadableFile {
    pub app: App,
    pub path: PathBuf,
    pub why: anyhow::Error,
}

#[derive(Default)]
pub(super) struct Reader {
    documents: HashMap<PathBuf, Option<Rc<Document>>>,
    /// `None`: the file cannot be read.
    settings: HashMap<PathBuf, Option<Rc<Value>>>,
    pub unreadable: Vec<UnreadableFile>,
}

impl Reader {
    /// Those of these files that have servers.
    pub(super) fn documents(&mut self, app: App, paths: Vec<PathBuf>) -> Vec<Rc<Document>> {
        let read = |path: PathBuf| {
            let known = self.documents.entry(path.clone()).or_insert_with(|| {
                let found = Document::read(&path, app);
                found
                    .map_err(|why| self.unreadable.push(UnreadableFile { app, path, why }))
                    .ok()?
                    .map(Rc::new)
            });
            known.clone()
        };
        paths
            .into_iter()
            .filter(|path| path.is_file())
            .filter_map(read)
            .collect()
    }

    /// The contents of those of these files that exist and can be read.
    pub(super) fn settings(&mut self, app: App, paths: Vec<PathBuf>) -> Vec<Rc<Value>> {
        let read = |path: PathBuf| {
            let known = self.settings.entry(path.clone()).or_insert_with(|| {
                let found = content(&path);
                found
                    .map_err(|why| self.unreadable.push(UnreadableFile { app, path, why }))
                    .ok()
                    .map(Rc::new)
            });
            known.clone()
        };
        paths
            .into_iter()
            .filter(|path| path.is_file())
            .filter_map(read)
            .collect()
    }

    /// The content of the first of these files, or `null`.
    pub(super) fn first(&mut self, app: App, paths: Vec<PathBuf>) -> Rc<Value> {
        self.settings(app, paths)
            .into_iter()
            .next()
            .unwrap_or_default()
    }

    /// Settings that may deny a command or a URL, so that no rewrite is safe without them.
    pub(super) fn lists(&mut self, launch: &mut Launch, paths: Vec<PathBuf>) -> Vec<Rc<Value>> {
        let found = self.settings(launch.app, paths.clone());
        if let Some(path) = paths
            .iter()
            .find(|path| self.settings.get(*path) == Some(&None))
        {
            launch.obstacle = Some(format!(
                "{} may deny it, and cannot be read: correct that file first",
                path.display()
            ));
        }
        found
    }

    /// Adds the servers of the plugin in this folder.
    pub(super) fn plugin(&mut self, launch: &mut Launch, name: &str, root: &Path) {
        // Claude Code reads only its own files, and a server too many could pass for a twin.
        let count = if launch.app == App::ClaudeCode {
            1
        } else {
            MANIFESTS.len()
        };
        for file in [".mcp.json", "mcp.json"].into_iter().take(count) {
            self.plugin_servers(launch, name, root, root, &file.into());
        }
        for path in MANIFESTS[..count]
            .iter()
            .map(|manifest| joined(root, manifest))
        {
            let manifest = self.first(launch.app, vec![path.clone()]);
            self.plugin_servers(launch, name, root, &path, &manifest["mcpServers"]);
        }
    }

    /// `declared` stands in `file`. It has servers, the path of their file, or a list of both.
    pub(super) fn plugin_servers(
        &mut self,
        launch: &mut Launch,
        name: &str,
        root: &Path,
        file: &Path,
        declared: &Value,
    ) {
        let provider = Provider::Plugin {
            name: name.to_owned(),
            root: root.to_owned(),
        };
        let key =
            |server: &str| EntryKey::new(file, vec!["mcpServers".to_owned(), server.to_owned()]);
        for part in declared
            .as_array()
            .map_or(std::slice::from_ref(declared), Vec::as_slice)
        {
            match part.as_str() {
                // A bundle is an archive with one server.
                Some(path) if path.ends_with(".mcpb") || path.ends_with(".dxt") => {
                    launch.declare(
                        key(name),
                        &serde_json::json!({ "command": path }),
                        &provider,
                    );
                }
                Some(path) => {
                    for document in self.documents(App::ClaudePlugin, vec![joined(root, path)]) {
                        launch.add(&document, &provider, |entry| entry.value.is_object());
                    }
                }
                None => members(part)
                    .for_each(|(server, value)| launch.declare(key(server), value, &provider)),
            }
        }
    }
}

fn content(path: &Path) -> anyhow::Result<Value> {
    let text = file::document(path)?;
    if text.trim().is_empty() {
        Ok(Value::Null)
    } else if path.extension().is_some_and(|own| own == "toml") {
        Ok(toml_edit::de::from_str(&text)?)
    } else {
        // The second reader also takes comments.
        serde_json::from_str(&text).or_else(|_| {
            proto::doc::from_node(&document::tree(&text)?).map_err(document::unreadable)
        })
    }
}

pub(super) fn items(list: &Value) -> impl Iterator<Item = &Value> + Clone {
    list.as_array().into_iter().flatten()
}

pub(super) fn has(list: &Value, name: &str) -> bool {
    items(list).any(|item| item == name)
}

/// The name of the folder that lies this many levels above `path`.
pub(super) fn name_above(path: &Path, levels: usize) -> String {
    path.iter()
        .nth_back(levels)
        .unwrap_or_default()
        .to_string_lossy()
        .into_owned()
}

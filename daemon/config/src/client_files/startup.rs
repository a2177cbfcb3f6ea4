//! Which servers the clients will start.
//!
//! A [`Launch`] is one client in one folder: the servers that it finds there, and its lists. One
//! function for each client reads that. Some clients know a server by its command or URL, which
//! `protect` and `import` change. So [`Startup`] tries each rewrite on all launches first.

mod claude_code;
mod codex;
mod gemini;
mod hooks;
mod launch;
mod lists;
mod others;
mod reader;
mod rival_hooks;
mod settings;

pub(crate) use hooks::codex_trusts;
pub use hooks::{HookGap, HookSettings, known_projects};
pub use launch::{DeclaredServer, EntryKey, OffReason, Provider};
pub use reader::UnreadableFile;
pub use rival_hooks::RivalHook;

use super::{clients::App, document::Document, origin, places};
use launch::Launch;
use reader::Reader;
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    env,
    path::{Path, PathBuf},
};

/// Parts of the paths of the settings and plugins that decide what a client starts.
pub fn parts_of_setting_paths() -> impl Iterator<Item = &'static str> {
    // A bare `plugin.json` may belong to any program.
    let manifests = reader::MANIFESTS
        .into_iter()
        .filter(|path| path.contains('/'));
    settings::ALL.into_iter().chain(manifests)
}

/// Where the user's settings are or would be, and the administrator's folders that exist.
pub fn setting_paths() -> impl Iterator<Item = PathBuf> {
    let system = [
        claude_code::SYSTEM,
        codex::SYSTEM,
        gemini::SYSTEM,
        others::COPILOT_SYSTEM,
    ];
    let system = system.into_iter().flatten().map(PathBuf::from);
    let own = settings::ALL.into_iter().flat_map(places::in_home);
    own.chain(system.filter(|folder| folder.is_dir()))
}

pub struct Startup {
    /// The launches in the home and in the folders that were asked for.
    near: Vec<Launch>,
    /// Those in other projects, where a rewrite of the user's own files has its effect too.
    far: Vec<Launch>,
    pub unreadable: Vec<UnreadableFile>,
}

impl Startup {
    /// Each of `files` counts for its client, even if it lies where that would not look by itself.
    pub fn read(apps: &[App], files: &[Document], near: &[PathBuf], far: &[PathBuf]) -> Self {
        let mut reader = Reader::default();
        let apps = BTreeSet::from_iter(apps.iter().map(|app| app.host()));
        let of_projects = files.iter().filter(|file| file.origin.is_of_project);
        let mut folders = BTreeSet::from_iter(near.iter().cloned().chain(env::home_dir()));
        folders.extend(of_projects.map(|file| file.origin.base.clone()));
        let mut near = Vec::new();
        for &app in &apps {
            near.extend(
                folders
                    .iter()
                    .map(|folder| launch(app, folder, files, &mut reader)),
            );
        }
        let unreadable = std::mem::take(&mut reader.unreadable);
        let mut elsewhere = Vec::new();
        for app in apps {
            let mut known = BTreeSet::from_iter(far.iter().cloned());
            for file in reader.documents(app, origin::user_files(app)) {
                known.extend(file.projects.iter().map(PathBuf::from));
            }
            let known = known.difference(&folders).filter(|folder| folder.is_dir());
            elsewhere.extend(known.map(|folder| launch(app, folder, files, &mut reader)));
        }
        Self {
            near,
            far: elsewhere,
            unreadable,
        }
    }

    /// The servers that are found near, each with the reason if it is started nowhere.
    pub fn servers(&self) -> BTreeMap<&EntryKey, (&DeclaredServer, Option<OffReason>)> {
        let mut all = BTreeMap::new();
        for (server, off) in self.near.iter().flat_map(Launch::outcomes) {
            all.entry(&server.key).or_insert((server, off));
        }
        for (server, off) in self.near.iter().chain(&self.far).flat_map(Launch::outcomes) {
            if let Some((_, known)) = all.get_mut(&server.key) {
                *known = off.and(*known);
            }
        }
        all
    }

    /// Fails with the reason and the remedy unless both forms of an entry start the same servers.
    pub fn compare(&self, key: &EntryKey, old: &Value, new: &Value) -> anyhow::Result<()> {
        self.near
            .iter()
            .chain(&self.far)
            .try_for_each(|launch| launch.compare(key, old, new))
    }

    /// Like [`Startup::compare`], and notes the new form, on which later rewrites may depend.
    pub fn rewrite(&mut self, key: &EntryKey, old: &Value, new: &Value) -> anyhow::Result<()> {
        self.compare(key, old, new)?;
        for launch in self.near.iter_mut().chain(&mut self.far) {
            launch.rewrite(key, new);
        }
        Ok(())
    }
}

fn launch(app: App, folder: &Path, files: &[Document], reader: &mut Reader) -> Launch {
    let mut launch = Launch::new(app, folder);
    match app {
        App::ClaudeCode => claude_code::read(&mut launch, reader),
        App::Codex => codex::read(&mut launch, reader),
        App::Gemini => gemini::read(&mut launch, reader),
        _ => others::read(&mut launch, reader),
    }
    for file in files.iter().filter(|file| file.origin.app.host() == app) {
        launch.add(file, &Provider::User, |entry| {
            file.project(entry).is_none_or(|own| own == folder)
        });
    }
    launch
}

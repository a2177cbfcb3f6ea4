//! Whether a client will run Tollgate's hook, and in which projects it has worked.

use super::{
    claude_code, codex,
    reader::{Reader, items},
    settings::{CLAUDE_LOCAL_SETTINGS, CLAUDE_SETTINGS},
};
use crate::{
    client_files::{
        clients::App,
        document::members,
        hooks::{self, HookClient},
        origin::{self, is_same, joined},
        places, probe, read,
    },
    hash::sha256,
};
use serde_json::{Value, json};
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

/// Why a client's hook does not run.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum HookGap {
    Absent,
    /// The settings have this mistake, so the client ignores them.
    Unreadable(String),
    /// The client finds a mistake in the settings that Tollgate cannot see, and ignores them.
    Ignored,
    /// A part of it is missing, or is not as `protect` writes it.
    Edited,
    ProgramGone(String),
    /// The program is of a release without the hook.
    ProgramTooOld(String),
    /// Codex skips a hook until its user has trusted and enabled it.
    Unreviewed,
    TurnedOff {
        file: PathBuf,
        key: &'static str,
    },
}

/// Reads each file once, however many projects it is asked about.
#[derive(Default)]
pub(crate) struct HookSettings(Reader);

impl HookSettings {
    /// What keeps the hook in the user's settings from running anywhere.
    pub(crate) fn gap(&mut self, client: HookClient) -> Option<HookGap> {
        let text = read(&client.settings());
        match text.and_then(|text| client.accept(&text.unwrap_or_default())) {
            Ok(settings) => self.gap_in(client, &settings),
            Err(why) => Some(HookGap::Unreadable(format!("{why:#}"))),
        }
    }

    /// The same for settings that may not be written yet.
    pub(crate) fn gap_in(&mut self, client: HookClient, settings: &Value) -> Option<HookGap> {
        let Some(program) = hooks::installed_program(settings) else {
            return Some(HookGap::Absent);
        };
        if !Path::new(&program).is_file() {
            return Some(HookGap::ProgramGone(program));
        }
        if !probe::has_hook_command(&program) {
            return Some(HookGap::ProgramTooOld(program));
        }
        let mut is_reviewed = true;
        for &(event, phase) in client.events() {
            let group = client.group(phase, &program);
            let Some(place) = items(&settings["hooks"][event]).position(|own| *own == group) else {
                return Some(HookGap::Edited);
            };
            is_reviewed &= client != HookClient::Codex || self.is_reviewed(event, place, group);
        }
        if client == HookClient::ClaudeCode && probe::claude_code_ignores(settings) {
            return Some(HookGap::Ignored);
        }
        (!is_reviewed).then_some(HookGap::Unreviewed)
    }

    /// The setting that turns all hooks off in a project, or else outside any. `main` is the same
    /// project in the main worktree, whose personal settings Claude Code applies in the others too.
    pub(crate) fn switch(
        &mut self,
        client: HookClient,
        project: Option<&Path>,
        main: Option<&Path>,
    ) -> Option<HookGap> {
        let app = client.app();
        // In each list of files, the one that wins comes first.
        let (managed, own, lock, switches): (_, _, _, &[_]) = match client {
            HookClient::ClaudeCode => {
                let mut managed = places::of_system(claude_code::SYSTEM, "managed-settings.json");
                managed.extend(places::of_system(
                    claude_code::SYSTEM,
                    "managed-settings.d/*.json",
                ));
                managed.reverse();
                let personal = main.into_iter().chain(project);
                let personal = personal.map(|own| joined(own, CLAUDE_LOCAL_SETTINGS));
                let shared = project.map(|own| joined(own, CLAUDE_SETTINGS));
                let own: Vec<_> = personal.chain(shared).chain([client.settings()]).collect();
                (
                    managed,
                    own,
                    "allowManagedHooksOnly",
                    &[("disableAllHooks", true), ("env.CLAUDE_CODE_SIMPLE", true)],
                )
            }
            HookClient::Codex => {
                let system = |name| places::of_system(codex::SYSTEM, name);
                let managed = [system("requirements.toml"), system("managed_config.toml")].concat();
                let folders = project.into_iter().flat_map(Path::ancestors);
                let mut own: Vec<_> = folders
                    .flat_map(|own| origin::project_files(app, own))
                    .collect();
                // Any profile may be chosen, and then wins over the user's first file.
                own.extend(origin::user_files(app).into_iter().rev());
                own.extend(system("config.toml"));
                let switches = &[("features.hooks", false), ("features.codex_hooks", false)];
                (managed, own, "allow_managed_hooks_only", switches)
            }
        };
        let mut setting = |files: &[PathBuf], key: &'static str, off: bool| {
            let (file, value) = files.iter().find_map(|file| {
                let content = self.0.first(app, vec![file.clone()]);
                let value = key.split('.').fold(&*content, |own, part| &own[part]);
                let of_variable = |text: &str| !["", "0", "false"].contains(&text);
                let value = value.as_bool().or(value.as_str().map(of_variable))?;
                // A file that Claude Code ignores cannot turn hooks on again.
                let is_ignored =
                    app == App::ClaudeCode && value != off && probe::claude_code_ignores(&content);
                (!is_ignored).then(|| (file.clone(), value))
            })?;
            (value == off).then_some(HookGap::TurnedOff { file, key })
        };
        let all = [&managed[..], &own].concat();
        let locked = setting(&managed, lock, true);
        locked.or_else(|| {
            switches
                .iter()
                .find_map(|&(key, off)| setting(&all, key, off))
        })
    }

    /// Codex keeps a hash of each hook that its user has trusted (openai/codex, in codex-rs:
    /// hooks/src/engine/discovery.rs). If that changes, a hook counts as not reviewed.
    fn is_reviewed(&mut self, event: &str, place: usize, mut group: Value) -> bool {
        let event = event.replace("ToolUse", "_tool_use").to_lowercase();
        group["event_name"] = json!(event);
        group["hooks"][0]["async"] = json!(false);
        group.sort_all_objects();
        let digest = sha256(group.to_string().as_bytes());
        let digest: String = digest.iter().map(|byte| format!("{byte:02x}")).collect();
        let file = HookClient::Codex.settings();
        let config = self
            .0
            .first(App::Codex, vec![file.with_file_name("config.toml")]);
        members(&config["hooks"]["state"]).any(|(key, state)| {
            let path = key.strip_suffix(&format!(":{event}:{place}:0"));
            path.is_some_and(|path| is_same(path.as_ref(), &file))
                && state["trusted_hash"] == format!("sha256:{digest}")
                && state["enabled"] != false
        })
    }
}

/// Whether Codex reads the file of a project, which its user may trust under any of these paths.
pub(crate) fn codex_trusts(folders: &[&Path]) -> bool {
    let config = HookClient::Codex.settings().with_file_name("config.toml");
    let config = Reader::default().first(App::Codex, vec![config]);
    let level = folders.iter().find_map(|folder| {
        let mut projects = members(&config["projects"]);
        let (_, project) = projects.find(|(path, _)| is_same(path.as_ref(), folder))?;
        project["trust_level"].as_str()
    });
    level == Some("trusted")
}

/// The folders that the user's clients remember as projects, if they still exist.
pub(crate) fn known_projects() -> BTreeSet<PathBuf> {
    let mut reader = Reader::default();
    let mut all = BTreeSet::new();
    for app in [App::ClaudeCode, App::Codex] {
        for file in reader.settings(app, origin::user_files(app)) {
            all.extend(members(&file["projects"]).map(|(path, _)| PathBuf::from(path)));
        }
    }
    let trusted = reader.first(App::Gemini, places::in_home(".gemini/trustedFolders.json"));
    all.extend(members(&trusted).map(|(path, _)| PathBuf::from(path)));
    all.retain(|folder| folder.is_absolute() && folder.is_dir() && !origin::is_home(folder));
    all
}

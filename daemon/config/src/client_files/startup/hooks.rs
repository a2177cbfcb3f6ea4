//! Whether a client will run Tollgate's hook, and in which projects it has worked.

use super::{
    claude_code, codex,
    reader::{Reader, has, items},
};
use crate::client_files::{
    clients::App,
    document::members,
    hooks::{self, CommandForm, Confirmation, HookClient},
    origin::{self, is_same},
    places, probe, read,
};
use serde_json::Value;
use std::{
    cell::OnceCell,
    collections::BTreeSet,
    path::{Path, PathBuf},
};

/// Why a client's hook does not run, or is not known to.
#[derive(Clone, Debug, PartialEq)]
pub enum HookGap {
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
    /// The client does not list the hook, and gives these reasons.
    Unlisted(String),
    /// Nothing is known to be wrong, but the client cannot be asked.
    Unconfirmed,
    /// The client has made a call that the hook had denied.
    Disobeyed,
    TurnedOff {
        file: PathBuf,
        key: &'static str,
    },
}

/// Reads each file once, and asks each client once, however many projects it is asked about.
#[derive(Default)]
pub struct HookSettings {
    pub(super) reader: Reader,
    /// The home, and then the projects.
    folders: Vec<PathBuf>,
    lists: OnceCell<Option<Value>>,
}

impl HookSettings {
    pub fn new(projects: &[PathBuf]) -> Self {
        let home = std::env::home_dir();
        Self {
            folders: home.iter().chain(projects).cloned().collect(),
            ..Self::default()
        }
    }

    /// What keeps the hook in the user's settings from running anywhere.
    pub fn gap(client: HookClient) -> Option<HookGap> {
        match accepted_settings(client) {
            Ok(settings) => Self::gap_in(client, &settings),
            Err(why) => Some(HookGap::Unreadable(format!("{why:#}"))),
        }
    }

    /// The same for settings that may not be written yet.
    pub fn gap_in(client: HookClient, settings: &Value) -> Option<HookGap> {
        let Some(program) = hooks::installed_program(settings) else {
            return Some(HookGap::Absent);
        };
        let Some(form) = client.form_in(settings, &program) else {
            return Some(HookGap::Edited);
        };
        if !client.can_run(form, &program) {
            let folders = std::env::var_os("PATH").unwrap_or_default();
            return Some(
                if daemon_base::sys::programs::find(program.as_ref(), &folders).is_some() {
                    HookGap::ProgramTooOld(program)
                } else {
                    HookGap::ProgramGone(program)
                },
            );
        }
        match client.habits().confirmation {
            // Such a client is asked about each project.
            Confirmation::HookList => Some(HookGap::Unconfirmed),
            Confirmation::SettingsCopy => match probe::claude_code_accepts(settings) {
                Some(false) => Some(HookGap::Ignored),
                Some(true) if !claude_code::has_managed_profile() => None,
                Some(true) | None => Some(HookGap::Unconfirmed),
            },
        }
    }

    /// The program of the installed hook, and the form of its command.
    pub fn installed(client: HookClient) -> Option<(String, CommandForm)> {
        let settings = accepted_settings(client).ok()?;
        let program = hooks::installed_program(&settings)?;
        let form = client.form_in(&settings, &program)?;
        Some((program, form))
    }

    /// What keeps the hook from running in a project, or else outside any. `own` is the gap in the
    /// user's settings, and `main` is the same project in the main worktree.
    pub fn gap_at(
        &mut self,
        client: HookClient,
        own: Option<HookGap>,
        project: Option<&Path>,
        main: Option<&Path>,
    ) -> Option<HookGap> {
        match own {
            None | Some(HookGap::Unconfirmed) => {}
            // The client has not seen the settings that a plan will write.
            Some(HookGap::Unreviewed) => return self.switch(client, project, main).or(own),
            Some(_) => return own,
        }
        let switch = self.switch(client, project, main);
        let Some(list) = self.list(client, project) else {
            return switch.or(own);
        };
        // The client was asked without a profile, so its list cannot show what one turns off.
        let is_of_profile = |gap: &HookGap| {
            matches!(gap, HookGap::TurnedOff { file, .. }
                if *file != codex_config() && origin::user_files(client.app()).contains(file))
        };
        match gap_in_list(client, list) {
            Some(gap) => switch.or(Some(gap)),
            None => switch.filter(is_of_profile),
        }
    }

    /// The user's file of hooks, and what the client has noted of her reviews.
    pub fn text(client: HookClient) -> String {
        let mut text = read(&client.settings()).ok().flatten().unwrap_or_default();
        if client.habits().reviews_hooks {
            let config = Reader::default().first(client.app(), vec![codex_config()]);
            text += &config["hooks"]["state"].to_string();
        }
        text
    }

    /// Whether a new command could turn off a hook that the client runs now.
    pub fn may_be_trusted(&mut self, client: HookClient) -> bool {
        let is_trusted = |own: &&Value| own["trustStatus"] == "trusted";
        let listed = self.list(client, None).map(own_handlers);
        match listed.filter(|own| !own.is_empty()) {
            Some(own) => own.iter().any(is_trusted),
            None => {
                let config = self.reader.first(client.app(), vec![codex_config()]);
                client.habits().reviews_hooks && !config["hooks"]["state"].is_null()
            }
        }
    }

    /// What the client says of its hooks in a project, if it can be asked for that.
    fn list(&self, client: HookClient, project: Option<&Path>) -> Option<&Value> {
        if client.habits().confirmation != Confirmation::HookList {
            return None;
        }
        let lists = self.lists.get_or_init(|| {
            let text = |path: PathBuf| read(&path).ok().flatten().unwrap_or_default();
            let settings = [client.settings(), codex_config()].map(text);
            probe::codex_hooks(&self.folders, &settings)
        });
        let at = self.folders.iter().position(|own| Some(&**own) == project);
        lists.as_ref()?.get(at.unwrap_or(0))
    }

    /// The setting that turns all hooks off in a project, or else outside any.
    fn switch(
        &mut self,
        client: HookClient,
        project: Option<&Path>,
        main: Option<&Path>,
    ) -> Option<HookGap> {
        let app = client.app();
        // In each list of files, the one that wins comes first.
        let (managed, own, locks, switches): (_, _, &[_], &[_]) = match client {
            HookClient::ClaudeCode => (
                claude_code::managed_settings(),
                claude_code::own_settings(project, main),
                &["allowManagedHooksOnly", "strictPluginOnlyCustomization"],
                &[("disableAllHooks", true), ("env.CLAUDE_CODE_SIMPLE", true)],
            ),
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
                (managed, own, &["allow_managed_hooks_only"], switches)
            }
        };
        let mut setting = |files: &[PathBuf], key: &'static str, off: bool| {
            let (file, value) = files.iter().find_map(|file| {
                let content = self.reader.first(app, vec![file.clone()]);
                let value = key.split('.').fold(&*content, |own, part| &own[part]);
                let of_variable = |text: &str| !["", "0", "false"].contains(&text);
                let of_list = value.as_array().map(|_| has(value, "hooks"));
                let of_text = value.as_str().map(of_variable);
                let value = value.as_bool().or(of_text).or(of_list)?;
                // A file that Claude Code ignores cannot turn hooks on again.
                let is_ignored = client.habits().confirmation == Confirmation::SettingsCopy
                    && value != off
                    && probe::claude_code_accepts(&content) == Some(false);
                (!is_ignored).then(|| (file.clone(), value))
            })?;
            (value == off).then_some(HookGap::TurnedOff { file, key })
        };
        let all = [&managed[..], &own].concat();
        let locked = locks.iter().find_map(|key| setting(&managed, key, true));
        locked.or_else(|| {
            switches
                .iter()
                .find_map(|&(key, off)| setting(&all, key, off))
        })
    }
}

fn accepted_settings(client: HookClient) -> anyhow::Result<Value> {
    client.accept(&read(&client.settings())?.unwrap_or_default())
}

fn gap_in_list(client: HookClient, list: &Value) -> Option<HookGap> {
    let handlers = own_handlers(list);
    if handlers.len() < client.habits().events.len() {
        let all = items(&list["errors"]).chain(items(&list["warnings"]));
        let texts = all.filter_map(|own| own.as_str().or(own["message"].as_str()));
        return Some(HookGap::Unlisted(texts.collect::<Vec<_>>().join("; ")));
    }
    let runs = |own: &&Value| own["enabled"] == true && own["trustStatus"] == "trusted";
    (!handlers.iter().all(runs)).then_some(HookGap::Unreviewed)
}

/// Tollgate's handlers in the user's settings, among those that a client lists.
fn own_handlers(list: &Value) -> Vec<&Value> {
    let is_own = |own: &&Value| own["source"] == "user" && hooks::program_of_handler(own).is_some();
    items(&list["hooks"]).filter(is_own).collect()
}

fn codex_config() -> PathBuf {
    HookClient::Codex.settings().with_file_name("config.toml")
}

/// Whether Codex reads the file of a project, which its user may trust under any of these paths.
pub(crate) fn codex_trusts(folders: &[&Path]) -> bool {
    let config = Reader::default().first(App::Codex, vec![codex_config()]);
    let level = folders.iter().find_map(|folder| {
        let mut projects = members(&config["projects"]);
        let (_, project) = projects.find(|(path, _)| is_same(path.as_ref(), folder))?;
        project["trust_level"].as_str()
    });
    level == Some("trusted")
}

/// The folders that the user's clients remember as projects, if they still exist.
pub fn known_projects() -> BTreeSet<PathBuf> {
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

//! The servers of Claude Code (code.claude.com/docs/en/mcp and managed-mcp).

use super::{
    launch::{EntryKey, Launch, OffReason, Provider},
    lists::{ServerLists, Variables},
    reader::{MANIFESTS, Reader, has, items, name_above},
    settings::{CLAUDE_LOCAL_SETTINGS, CLAUDE_MARKETPLACE, CLAUDE_PLUGINS, CLAUDE_SETTINGS},
};
use crate::client_files::{
    clients::App,
    document::members,
    origin::{self, joined},
    placeholders::with_home,
    places,
};
use serde_json::Value;
use std::{
    env,
    path::{Path, PathBuf},
    rc::Rc,
};

const APP: App = App::ClaudeCode;
const PLUGIN_DIRS_VARIABLE: &str = "CLAUDE_CODE_PLUGIN_DIRS";
const SKILLS: &str = ".claude/skills/*";
pub(super) const SYSTEM: &[&str] = &[
    "/etc/claude-code",
    "/Library/Application Support/ClaudeCode",
    r"C:\Program Files\ClaudeCode",
];

pub(super) fn read(launch: &mut Launch, reader: &mut Reader) {
    let folder = launch.folder.clone();
    let managed_files = managed_settings();
    let own_files = own_settings(Some(&folder), None);
    let managed = reader.lists(launch, managed_files.clone());
    let settings = [managed.clone(), reader.lists(launch, own_files)].concat();
    let variables = Variables::of(&settings);
    let is_locked = managed
        .iter()
        .any(|file| file["allowManagedMcpServersOnly"] == true);
    launch.lists = ServerLists::of(
        if is_locked { &managed } else { &settings },
        &settings,
        &variables,
    );
    let named_plugins = variables.fill(&format!("${{{PLUGIN_DIRS_VARIABLE}:-}}"));
    launch.variables = Some(variables);

    let exclusive = places::of_system(SYSTEM, "managed-mcp.json");
    let is_exclusive = exclusive.iter().any(|path| path.is_file());
    launch.add_files(reader, exclusive, &Provider::Administrator);
    for path in managed_files {
        for (name, value) in members(&reader.first(APP, vec![path.clone()])["managedMcpServers"]) {
            launch.declare(
                EntryKey::new(&path, vec![name.clone()]),
                value,
                &Provider::Administrator,
            );
        }
    }

    let top = folder
        .ancestors()
        .find(|above| above.join(".git").exists())
        .unwrap_or(&folder);
    let is_here = |project: &str| Path::new(project) == top;
    let mut user_files = origin::user_files(APP);
    user_files.reverse();
    for file in reader.documents(APP, user_files.clone()) {
        launch.add(&file, &Provider::User, |entry| {
            entry.project.as_deref().is_some_and(is_here)
        });
    }
    let shared = folder
        .ancestors()
        .flat_map(|above| origin::project_files(APP, above));
    launch.add_files(
        reader,
        shared.chain(user_files.clone()).collect(),
        &Provider::User,
    );
    let state = reader.first(APP, user_files);
    let project = members(&state["projects"])
        .find(|(path, _)| is_here(path))
        .map_or(&Value::Null, |(_, project)| project);
    launch.turn_off(OffReason::SwitchedOff, |server| {
        server.key.file.ends_with(".mcp.json")
            && settings
                .iter()
                .any(|file| has(&file["disabledMcpjsonServers"], &server.name))
    });
    launch.keep_first_of_each_name();

    add_loose_plugins(
        launch,
        reader,
        &settings,
        named_roots(&named_plugins),
        "inline",
    );
    add_plugins(launch, reader, &settings);
    add_loose_plugins(
        launch,
        reader,
        &settings,
        skill_roots(&folder),
        "skills-dir",
    );
    launch.skips_twins = launch
        .servers
        .iter()
        .any(|server| server.plugin().is_some());
    launch.turn_off(OffReason::SwitchedOff, |server| {
        has(&project["disabledMcpServers"], &server.full_name())
    });
    launch.turn_off(OffReason::NotAllowed, |server| {
        is_exclusive && server.provider != Provider::Administrator
    });
}

/// The administrator's files. The one that wins comes first, here and in [`own_settings`].
pub(super) fn managed_settings() -> Vec<PathBuf> {
    let mut files = places::of_system(SYSTEM, "managed-settings.json");
    files.extend(places::of_system(SYSTEM, "managed-settings.d/*.json"));
    files.reverse();
    files.extend(places::in_home(".claude/remote-settings.json"));
    files
}

/// Whether an administrator has delivered settings by a profile of macOS, which is not read here.
pub(super) fn has_managed_profile() -> bool {
    let folder = Path::new("/Library/Managed Preferences");
    let profiles = ["", "*/"].map(|user| format!("{user}com.anthropic.claudecode.plist"));
    let mut paths = profiles.iter().flat_map(|own| places::below(folder, own));
    paths.any(|path| path.exists())
}

/// `main` is the project in the main worktree, whose personal settings apply in the others too.
/// Those at the top of a repository apply in all its folders.
pub(super) fn own_settings(project: Option<&Path>, main: Option<&Path>) -> Vec<PathBuf> {
    let personal = main.into_iter().chain(project).flat_map(|folder| {
        let top = folder.ancestors().find(|own| own.join(".git").exists());
        top.filter(|top| *top != folder).into_iter().chain([folder])
    });
    let personal = personal.map(|own| joined(own, CLAUDE_LOCAL_SETTINGS));
    let shared = project.map(|own| joined(own, CLAUDE_SETTINGS));
    let of_user = places::in_home(CLAUDE_SETTINGS);
    personal.chain(shared).chain(of_user).collect()
}

/// The files that may have hooks: these settings, and those of the plugins that they leave on.
pub(super) fn hook_files(reader: &mut Reader, mut files: Vec<PathBuf>, at: &Path) -> Vec<PathBuf> {
    let settings = reader.settings(APP, files.clone());
    let named = Variables::of(&settings).fill(&format!("${{{PLUGIN_DIRS_VARIABLE}:-}}"));
    let mut roots = [named_roots(&named), skill_roots(at)].concat();
    let installed = installed_plugins(reader);
    for (id, copies) in members(&installed["plugins"]) {
        roots.extend(plugin_root(copies, switch_of(&settings, id), at).map(Path::to_owned));
    }
    for root in roots {
        let manifest = reader.first(APP, vec![manifest_of(&root)]);
        let declared = items(&manifest["hooks"]).chain([&manifest["hooks"]]);
        let paths = declared.filter_map(Value::as_str);
        files.extend(
            paths
                .chain(["hooks/hooks.json"])
                .map(|own| joined(&root, own)),
        );
        files.push(manifest_of(&root));
    }
    files
}

fn installed_plugins(reader: &mut Reader) -> Rc<Value> {
    let list = format!("{CLAUDE_PLUGINS}/installed_plugins.json");
    reader.first(APP, places::in_home(&list))
}

fn manifest_of(root: &Path) -> PathBuf {
    joined(root, MANIFESTS[0])
}

/// Each folder in this list is a plugin, or has plugins in it.
fn named_roots(list: &str) -> Vec<PathBuf> {
    let folders = env::split_paths(list).filter_map(|path| with_home(path.to_str()?).ok());
    let mut roots = Vec::new();
    for folder in folders.filter(|folder| folder.is_absolute()) {
        if !manifest_of(&folder).is_file() {
            let inside = places::below(&folder, "*").into_iter();
            roots.extend(inside.filter(|root| manifest_of(root).is_file()));
        }
        roots.push(folder);
    }
    roots
}

/// A skill of the user or of the working directory is a plugin if it has a manifest.
fn skill_roots(folder: &Path) -> Vec<PathBuf> {
    let mut roots = places::in_home(SKILLS);
    roots.extend(places::below(folder, SKILLS));
    roots.retain(|root| !name_above(root, 0).starts_with('.') && manifest_of(root).is_file());
    roots
}

/// Adds plugins that no marketplace has installed. Their ids have `source` in the place of one.
fn add_loose_plugins(
    launch: &mut Launch,
    reader: &mut Reader,
    settings: &[Rc<Value>],
    roots: Vec<PathBuf>,
    source: &str,
) {
    for root in roots {
        let manifest = reader.first(APP, vec![manifest_of(&root)]);
        let name = manifest["name"]
            .as_str()
            .map_or_else(|| name_above(&root, 0), str::to_owned);
        if switch_of(settings, &format!("{name}@{source}")) != Some(&Value::Bool(false)) {
            reader.plugin(launch, &name, &root);
        }
    }
}

fn switch_of<'s>(settings: &'s [Rc<Value>], plugin: &str) -> Option<&'s Value> {
    settings
        .iter()
        .find_map(|file| file["enabledPlugins"].get(plugin))
}

/// Where the copy of an installed plugin is that runs in a folder, if one does.
fn plugin_root<'c>(copies: &'c Value, switch: Option<&Value>, folder: &Path) -> Option<&'c Path> {
    let of_project = items(copies).find(|copy| {
        copy["projectPath"]
            .as_str()
            .is_some_and(|path| folder.starts_with(path))
    });
    let copy = of_project
        .or_else(|| items(copies).find(|copy| copy["projectPath"].is_null()))
        .or_else(|| switch.and(copies.get(0)))?;
    let root = copy["installPath"].as_str().map(Path::new);
    root.filter(|_| switch != Some(&Value::Bool(false)))
}

fn add_plugins(launch: &mut Launch, reader: &mut Reader, settings: &[Rc<Value>]) {
    let installed = installed_plugins(reader);
    let markets = reader.first(
        APP,
        places::in_home(&format!("{CLAUDE_PLUGINS}/known_marketplaces.json")),
    );
    for (id, copies) in members(&installed["plugins"]) {
        let Some(root) = plugin_root(copies, switch_of(settings, id), &launch.folder) else {
            continue;
        };
        let (name, market) = id.split_once('@').unwrap_or((id, ""));
        reader.plugin(launch, name, root);
        // A marketplace can declare servers for its plugins.
        if let Some(folder) = markets[market]["installLocation"].as_str() {
            let path = joined(folder.as_ref(), CLAUDE_MARKETPLACE);
            let catalog = reader.first(APP, vec![path.clone()]);
            for listed in items(&catalog["plugins"]).filter(|listed| listed["name"] == name) {
                reader.plugin_servers(launch, name, root, &path, &listed["mcpServers"]);
            }
        }
    }
}

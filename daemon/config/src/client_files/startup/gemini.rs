//! The servers of Gemini CLI (npm's @google/gemini-cli: `McpClientManager`, `loadSandboxConfig` and
//! `ExtensionEnablementManager`). Its lists have only names, which no rewrite changes.

use super::{
    launch::{Launch, OffReason, Provider},
    reader::{Reader, has, items},
    settings::{GEMINI_EXTENSIONS, GEMINI_SWITCHES},
};
use crate::{
    client_files::{app, places},
    environment,
};
use proto::policy::Glob;
use serde_json::Value;
use std::{path::PathBuf, rc::Rc};

pub(super) const SYSTEM: &[&str] = &[
    "/etc/gemini-cli",
    "/Library/Application Support/GeminiCli",
    r"C:\ProgramData\gemini-cli",
];

pub(super) fn read(launch: &mut Launch, reader: &mut Reader) {
    let named = |variable| places::path_in_env(variable).map(|path| vec![path]);
    let system = named("GEMINI_CLI_SYSTEM_SETTINGS_PATH")
        .unwrap_or_else(|| places::of_system(SYSTEM, "settings.json"));
    let defaults = named("GEMINI_CLI_SYSTEM_DEFAULTS_PATH").unwrap_or_else(|| {
        system
            .iter()
            .map(|path| path.with_file_name("system-defaults.json"))
            .collect()
    });
    let mut settings = Vec::new();
    for (paths, provider) in [
        (system, Provider::Administrator),
        (launch.own_files(), Provider::User),
        (defaults, Provider::Administrator),
    ] {
        settings.extend(reader.settings(launch.app, paths.clone()));
        launch.add_files(reader, paths, &provider);
    }
    launch.keep_first_of_each_name();
    let own_count = launch.servers.len();
    add_extensions(launch, reader);
    merge_namesakes(launch, own_count);

    // The lists of allowed names are intersected, and an empty result allows all.
    let allowlists = Vec::from_iter(
        settings
            .iter()
            .map(|file| &file["mcp"]["allowed"])
            .filter(|list| list.is_array()),
    );
    let is_in_all = |name: &str| {
        allowlists.iter().all(|list| {
            items(list)
                .filter_map(Value::as_str)
                .any(|own| own.trim().eq_ignore_ascii_case(name))
        })
    };
    if allowlists
        .iter()
        .copied()
        .flat_map(items)
        .filter_map(Value::as_str)
        .any(is_in_all)
    {
        launch.turn_off(OffReason::NotAllowed, |server| !is_in_all(&server.name));
    }
    let switches = reader.first(launch.app, places::in_home(GEMINI_SWITCHES));
    launch.turn_off(OffReason::SwitchedOff, |server| {
        switches[server.name.trim().to_lowercase()]["enabled"] == false
            || settings
                .iter()
                .any(|file| has(&file["mcp"]["excluded"], &server.name))
    });
    if has_sandbox(&settings) {
        launch.obstacle = Some(format!(
            "in {}, Gemini CLI runs in a sandbox, where Tollgate cannot work: give it the URL of a gateway that it can reach",
            launch.folder.display()
        ));
    }
}

fn add_extensions(launch: &mut Launch, reader: &mut Reader) {
    let switches = reader.first(
        launch.app,
        places::in_home(&format!("{GEMINI_EXTENSIONS}/extension-enablement.json")),
    );
    let here = format!(
        "/{}/",
        launch
            .folder
            .to_string_lossy()
            .replace('\\', "/")
            .trim_matches('/')
    );
    for folder in places::in_home(&format!("{GEMINI_EXTENSIONS}/*")) {
        let installed = reader.first(
            launch.app,
            vec![folder.join(".gemini-extension-install.json")],
        );
        let linked = installed["source"]
            .as_str()
            .filter(|_| installed["type"] == "link");
        let root = linked.map_or(folder, PathBuf::from);
        let path = root.join("gemini-extension.json");
        let manifest = reader.first(launch.app, vec![path.clone()]);
        let name = manifest["name"].as_str().unwrap_or_default();
        let rules = items(&switches[name]["overrides"]).filter_map(Value::as_str);
        let last = rules
            .filter(|rule| Glob::new(rule.trim_start_matches('!')).matches(&here))
            .last();
        if last.is_none_or(|rule| !rule.starts_with('!')) {
            reader.plugin_servers(launch, name, &root, &path, &manifest["mcpServers"]);
        }
    }
}

/// An entry's keys are laid over those of an extension's server of its name. If the result has a
/// URL, its command is ignored.
fn merge_namesakes(launch: &mut Launch, own_count: usize) {
    let (own, of_extensions) = launch.servers.split_at_mut(own_count);
    for base in of_extensions {
        let Some(entry) = own.iter_mut().find(|entry| entry.name == base.name) else {
            continue;
        };
        let has_url = app::url(&base.value).is_some();
        if has_url || base.value["args"].is_array() && entry.value["args"].is_null() {
            entry.obstacle = Some(format!(
                "Gemini CLI merges it with the server of the extension {}: disable that extension first",
                base.plugin().unwrap_or_default()
            ));
        }
        if app::url(&entry.value).is_some() || !has_url && !entry.value["command"].is_null() {
            base.off = Some(OffReason::Replaced);
        } else {
            entry.off = Some(OffReason::Replaced);
        }
    }
}

fn has_sandbox(settings: &[Rc<Value>]) -> bool {
    let named = environment("GEMINI_SANDBOX").map(|text| text.trim().to_lowercase());
    let named = named.filter(|text| !text.is_empty()).map(Value::from);
    let chosen = named.as_ref().or_else(|| {
        settings
            .iter()
            .find_map(|file| file["tools"].get("sandbox"))
    });
    chosen.is_some_and(|value| match value.as_str() {
        Some(text) => !["", "0", "false"].contains(&text),
        None => *value == true || value["enabled"] == true,
    })
}

//! The servers of Codex (openai/codex, in codex-rs: config and core-plugins).

use super::{
    launch::{Launch, OffReason, Provider},
    lists::ServerLists,
    reader::{Reader, name_above},
    settings::CODEX_PLUGINS,
};
use crate::client_files::places;
use serde_json::Value;

pub(super) const SYSTEM: &[&str] = &["/etc/codex", r"C:\ProgramData\OpenAI\Codex"];

pub(super) fn read(launch: &mut Launch, reader: &mut Reader) {
    for file in reader.lists(launch, places::of_system(SYSTEM, "requirements.toml")) {
        if let Some(identities) = file.get("mcp_servers") {
            launch.lists = ServerLists::Identities(identities.clone());
        }
    }
    let files = launch.own_files();
    launch.add_files(reader, files.clone(), &Provider::User);
    for name in ["managed_config.toml", "config.toml"] {
        launch.add_files(
            reader,
            places::of_system(SYSTEM, name),
            &Provider::Administrator,
        );
    }

    // Any profile may be chosen, or none. So a profile can add servers, but not take one away.
    let all = reader.settings(launch.app, files.clone());
    let without_profiles = files
        .into_iter()
        .filter(|path| path.ends_with("config.toml"));
    let certain = reader.settings(launch.app, without_profiles.collect());
    let is_off = |keys: &[&str]| {
        let switch =
            |file: &Value| keys.iter().fold(file, |table, key| &table[*key])["enabled"].as_bool();
        certain.iter().any(|file| switch(file) == Some(false))
            && all.iter().all(|file| switch(file) != Some(true))
    };
    launch.turn_off(OffReason::SwitchedOff, |server| {
        is_off(&["mcp_servers", &server.name])
    });
    for root in places::in_home(&format!("{CODEX_PLUGINS}/cache/*/*/*")) {
        let id = format!("{}@{}", name_above(&root, 1), name_above(&root, 2));
        if !is_off(&["plugins", &id]) {
            reader.plugin(launch, &id, &root);
        }
    }
    launch.turn_off(OffReason::SwitchedOff, |server| {
        server
            .plugin()
            .is_some_and(|id| is_off(&["plugins", id, "mcp_servers", &server.name]))
    });
    launch.turn_off(OffReason::Replaced, |server| {
        server.plugin().is_some()
            && certain
                .iter()
                .any(|file| file["mcp_servers"][&server.name].is_object())
    });
}

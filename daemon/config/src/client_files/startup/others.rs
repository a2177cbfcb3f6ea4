//! The servers of the remaining clients. Each installed plugin of theirs counts as switched on.

use super::{
    launch::{EntryKey, Launch, OffReason, Provider},
    lists::{ServerLists, Variables},
    reader::{Reader, name_above},
    settings::{CLAUDE_EXTENSIONS, COPILOT_PLUGINS, CURSOR_PLUGINS},
};
use crate::client_files::{clients::App, obstacles, places};
use serde_json::Value;

pub(super) const COPILOT_SYSTEM: &[&str] = &[
    "/etc/github-copilot",
    "/Library/Application Support/GitHubCopilot",
    r"C:\Program Files\GitHubCopilot",
];

/// The folders of plugins below the home, and how many levels above such a folder its name is.
const PLUGINS: [(App, &str, &str, usize); 3] = [
    (App::Copilot, COPILOT_PLUGINS, "*/*", 0),
    (App::Cursor, CURSOR_PLUGINS, "cache/*/*/*", 1),
    (App::Cursor, CURSOR_PLUGINS, "local/*", 0),
];

pub(super) fn read(launch: &mut Launch, reader: &mut Reader) {
    let app = launch.app;
    launch.add_files(reader, launch.own_files(), &Provider::User);
    for (_, folder, pattern, levels) in PLUGINS.into_iter().filter(|row| row.0 == app) {
        for root in places::in_home(&format!("{folder}/{pattern}")) {
            reader.plugin(launch, &name_above(&root, levels), &root);
        }
    }
    match app {
        App::Copilot | App::Vscode => {
            let managed = reader.lists(
                launch,
                places::of_system(COPILOT_SYSTEM, "managed-settings.json"),
            );
            launch.lists = ServerLists::of(&managed, &managed, &Variables::default());
        }
        // Each extension is one server.
        App::ClaudeDesktop => {
            for root in places::of_desktop(&format!("{CLAUDE_EXTENSIONS}/*")) {
                let name = name_above(&root, 0);
                let key = EntryKey::new(&root.join("manifest.json"), vec![name.clone()]);
                if key.file.is_file() {
                    launch.declare(key, &Value::Null, &Provider::Plugin { name, root });
                }
            }
        }
        // Like the three above, it is not known to heed a key that disables an entry.
        App::Cursor => {}
        _ => launch.turn_off(OffReason::SwitchedOff, |server| {
            obstacles::is_disabled(&server.value)
        }),
    }
}

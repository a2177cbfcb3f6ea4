//! The files that a call must not name without its user's consent.

use super::{
    discovery,
    server::{CONFIG_FOLDER, ProtectedServer, STATE_FOLDER},
};
use daemon_config::client_files::startup;
use std::{collections::BTreeSet, path::Path};

/// These also show in a path that is relative to a server's own folder.
const NAMES: [&str; 3] = ["baseline.yaml", "mcp.json", "tollgate/wrap"];

/// Codex's profiles and Amazon Q's agents can declare servers, in files of any name.
const PROFILES: [&str; 2] = [".config.toml", "amazonq/cli-agents"];

/// A client runs the hooks in these, and they can turn off the one that asks Tollgate. The whole
/// of `.claude` or `.codex` would be too much, since both also have their client's worktrees.
const HOOKS: [&str; 5] = [
    "/hooks.json",
    ".claude/settings",
    ".claude/hooks",
    ".codex/hooks",
    ".copilot/hooks",
];

/// In lower case. A file that is a link is also known by the path of its target.
pub(super) fn parts_of_paths(servers: &[ProtectedServer], baseline: &Path) -> Vec<String> {
    let fixed = NAMES
        .into_iter()
        .chain(PROFILES)
        .chain(HOOKS)
        .chain([CONFIG_FOLDER, STATE_FOLDER]);
    let mut parts = BTreeSet::from_iter(fixed.map(String::from).chain(discovery::path_endings()));
    parts.extend(startup::parts_of_setting_paths().map(str::to_lowercase));
    // A variable or a link may have moved a setting to a path that has none of those parts.
    for path in startup::setting_paths() {
        for own in dunce::canonicalize(&path).into_iter().chain([path.clone()]) {
            let own = as_part(&own);
            if !parts.iter().any(|part| own.contains(part)) {
                parts.insert(own);
            }
        }
    }
    let mut paths = Vec::from_iter(baseline.ancestors().take(2).map(Path::to_owned));
    for server in servers {
        // Its policy, its exceptions and its state directory have this name.
        parts.insert(server.label.to_lowercase());
        for location in &server.locations {
            parts.extend(location.file_name());
            paths.push(location.file.clone());
        }
        paths.push(server.policy());
    }
    let real = paths
        .iter()
        .filter_map(|path| dunce::canonicalize(path).ok());
    parts.extend(real.map(|path| as_part(&path)));
    parts.into_iter().collect()
}

fn as_part(path: &Path) -> String {
    path.to_string_lossy()
        .trim_start_matches('/')
        .to_lowercase()
}

//! The files that a call must not name without its user's consent.

use super::{
    discovery,
    server::{CONFIG_FOLDER, ProtectedServer, STATE_FOLDER},
};
use std::{collections::BTreeSet, path::Path};

/// These also show in a path that is relative to a server's own folder.
const NAMES: [&str; 3] = ["baseline.yaml", "mcp.json", "tollgate/wrap"];

/// In lower case. A file that is a link is also known by the path of its target.
pub(super) fn parts_of_paths(servers: &[ProtectedServer], baseline: &Path) -> Vec<String> {
    let fixed = NAMES.into_iter().chain([CONFIG_FOLDER, STATE_FOLDER]);
    let mut parts = BTreeSet::from_iter(fixed.map(String::from).chain(discovery::path_endings()));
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
    parts.extend(real.map(|path| {
        path.to_string_lossy()
            .trim_start_matches('/')
            .to_lowercase()
    }));
    parts.into_iter().collect()
}

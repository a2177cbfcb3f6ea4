//! Remembers from which configurations a user has run a gateway, so that commands can tell one that
//! is stopped from none at all. Each has a symbolic link, which is void once its file is gone.

use cluster_platform::sys::symlink;
use daemon_base::{hash::fingerprint, state_file::make_private};
use std::{
    env, fs,
    path::{Path, PathBuf},
};

/// Most links that are followed.
const LINKS_MAX: usize = 1_000;

/// It lies beside the default data directory, which a restore expects to be empty.
fn directory() -> Option<PathBuf> {
    let named = env::var_os("XDG_STATE_HOME").map(PathBuf::from);
    let base = named.filter(|base| base.is_absolute());
    let base = base.or_else(|| Some(env::home_dir()?.join(".local/state")))?;
    Some(base.join("tollgate-gateways"))
}

fn links() -> impl Iterator<Item = PathBuf> {
    let entries = directory().and_then(|own| fs::read_dir(own).ok());
    let entries = entries.into_iter().flatten().flatten().take(LINKS_MAX);
    entries.map(|entry| entry.path())
}

/// A gateway also runs where its user has no home, so a failure is none.
pub fn note(configuration: &Path) {
    for link in links().filter(|link| !link.exists()) {
        let _ = fs::remove_file(link);
    }
    if let Some(directory) = directory().filter(|own| make_private(own).is_ok())
        && let Ok(file) = std::path::absolute(configuration)
    {
        let _ = symlink(&file, directory.join(fingerprint(&file.to_string_lossy())));
    }
}

/// The configuration of a gateway that has run, and the link that says so.
pub fn any() -> Option<(PathBuf, PathBuf)> {
    let link = links().find(|link| link.is_file())?;
    Some((fs::read_link(&link).ok()?, link))
}

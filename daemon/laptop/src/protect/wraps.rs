//! The rules and the state directories of a user's wraps, whether `protect` has written them or the
//! user has.

pub mod answers;
pub mod directory;
pub mod policy;
pub mod rule_files;

use super::server::protected_states;
use std::{env, path::PathBuf};

/// The directory of all state directories that nobody has named.
pub fn default_states() -> Option<PathBuf> {
    let named = env::var_os("XDG_STATE_HOME").map(PathBuf::from);
    let base = named.filter(|base| base.is_absolute());
    let base = base.or_else(|| Some(env::home_dir()?.join(".local").join("state")))?;
    Some(base.join("tollgate").join("wrap"))
}

/// That directory, and the one of the servers that `protect` has wrapped if it is another.
pub fn all_states() -> Vec<PathBuf> {
    let mut all = Vec::from_iter(default_states().into_iter().chain(protected_states().ok()));
    all.dedup();
    all
}

/// Runs work on the files of `wrap`s for another command.
pub fn block_on<T>(work: impl Future<Output = T>) -> anyhow::Result<T> {
    Ok(tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()?
        .block_on(work))
}

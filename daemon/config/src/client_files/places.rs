//! Turns the patterns for clients' files into paths on this machine.

use daemon_base::sys::roaming_folders;
use proto::policy::Glob;
use std::{
    env, fs,
    path::{Path, PathBuf},
};

/// Folders of the home that a variable moves, each with its place below that variable's value.
const MOVABLE: [(&str, &str, &str); 5] = [
    (".claude", "CLAUDE_CONFIG_DIR", ""),
    (".codex", "CODEX_HOME", ""),
    (".config", "XDG_CONFIG_HOME", ""),
    (".copilot", "COPILOT_HOME", ""),
    (".gemini", "GEMINI_CLI_HOME", ".gemini"),
];

/// A part with `*` stands for the names that exist, in their order. Other parts need not exist.
pub(super) fn below(folder: &Path, pattern: &str) -> Vec<PathBuf> {
    pattern
        .split('/')
        .fold(vec![folder.to_owned()], |folders, part| {
            if !Glob::is_glob(part) {
                return folders.iter().map(|folder| folder.join(part)).collect();
            }
            let glob = Glob::new(part);
            let inside = folders.iter().flat_map(fs::read_dir).flatten().flatten();
            let matching = inside.filter(|item| glob.matches(&item.file_name().to_string_lossy()));
            let mut paths = Vec::from_iter(matching.map(|item| item.path()));
            paths.sort();
            paths
        })
}

pub(super) fn in_home(pattern: &str) -> Vec<PathBuf> {
    let moved = MOVABLE.iter().find_map(|(folder, variable, inner)| {
        let rest = pattern.strip_prefix(folder)?.strip_prefix('/')?;
        Some(below(&path_in_env(variable)?.join(inner), rest))
    });
    moved
        .or_else(|| Some(below(&env::home_dir()?, pattern)))
        .unwrap_or_default()
}

/// Below the folders in which desktop programs keep their settings.
pub(super) fn of_desktop(pattern: &str) -> Vec<PathBuf> {
    let mut paths = in_home(&format!(".config/{pattern}"));
    paths.extend(in_home(&format!("Library/Application Support/{pattern}")));
    paths.extend(of_windows(pattern));
    paths
}

pub(super) fn of_windows(pattern: &str) -> Vec<PathBuf> {
    roaming_folders()
        .iter()
        .flat_map(|folder| below(folder, pattern))
        .collect()
}

/// Below an administrator's folder, of which `folders` has one for each operating system.
pub(super) fn of_system(folders: &[&str], pattern: &str) -> Vec<PathBuf> {
    let own = folders
        .iter()
        .map(Path::new)
        .filter(|folder| folder.is_absolute());
    own.flat_map(|folder| below(folder, pattern)).collect()
}

pub(super) fn path_in_env(variable: &str) -> Option<PathBuf> {
    env::var_os(variable)
        .filter(|named| !named.is_empty())
        .map(PathBuf::from)
}

//! Warns when a server is given a folder that holds the files which restrain its agents: a tool that writes files could
//! replace its own policy, and one that reads them could take secrets.

use crate::Loaded;
use daemon_base::view::{RunAs, Transport};
use std::{
    collections::HashMap,
    path::{Path, PathBuf},
};

/// A warning for each argument of a command that is a folder with one of `files` in it. `dir` is where the command starts,
/// if that is known.
pub fn of_command(
    arguments: &[impl AsRef<Path>],
    dir: Option<&Path>,
    files: &[PathBuf],
) -> Vec<String> {
    warnings(arguments, dir, &holders(files))
}

/// Every folder above one of these files, with the first file that it holds.
fn holders(files: &[PathBuf]) -> HashMap<PathBuf, &Path> {
    let mut holders = HashMap::new();
    for file in files {
        let Ok(path) = std::path::absolute(file) else {
            continue;
        };
        // A link counts where it stands and where it leads: either could be replaced.
        let beside = path.parent().and_then(resolved);
        for place in [dunce::canonicalize(path).ok(), beside].iter().flatten() {
            for folder in place.ancestors() {
                holders.entry(folder.to_owned()).or_insert(file.as_path());
            }
        }
    }
    holders
}

fn warnings(
    arguments: &[impl AsRef<Path>],
    dir: Option<&Path>,
    holders: &HashMap<PathBuf, &Path>,
) -> Vec<String> {
    let warning = |argument: &Path| {
        let folder = folder(argument, dir)?;
        Some(format!(
            "the server is given the folder {}, which holds {}: an agent may be able to read or replace that file. Move it out of the folder",
            folder.display(),
            holders.get(&folder)?.display()
        ))
    };
    arguments
        .iter()
        .filter_map(|argument| warning(argument.as_ref()))
        .collect()
}

/// The folder that an argument names, alone or as the value of an option. Servers expand `~` themselves.
fn folder(argument: &Path, dir: Option<&Path>) -> Option<PathBuf> {
    let option = argument.to_str().filter(|text| text.starts_with('-'));
    let named = option
        .and_then(|text| text.split_once('='))
        .map_or(argument, |(_, value)| Path::new(value));
    let path = match named.strip_prefix("~") {
        _ if named.as_os_str().is_empty() => return None,
        Ok(below) => std::env::home_dir()?.join(below),
        Err(_) if named.is_absolute() => named.to_owned(),
        Err(_) => dir?.join(named),
    };
    resolved(&path).filter(|path| !path.is_file())
}

/// The path without links, also if its last folders are yet to be made.
fn resolved(path: &Path) -> Option<PathBuf> {
    path.ancestors().find_map(|above| {
        let mut whole = dunce::canonicalize(above).ok()?;
        whole.extend(path.strip_prefix(above).ok()?);
        Some(whole)
    })
}

/// The same for every command of a configuration, and all the files that it was read from.
pub fn of_config(loaded: &Loaded) -> Vec<String> {
    of_files(loaded, &loaded.files)
}

/// A warning for each command of a configuration that is given a folder with one of these files.
pub fn of_files(loaded: &Loaded, files: &[PathBuf]) -> Vec<String> {
    let (mut all, holders) = (Vec::new(), holders(files));
    for (name, server) in &loaded.view.servers {
        if let Transport::Stdio(target) = &server.transport {
            let arguments = target.command.get(1..).unwrap_or_default();
            // A command with the gateway's user starts where the gateway does, which is presumably here.
            let here = std::env::current_dir()
                .ok()
                .filter(|_| target.run_as == RunAs::Gateway);
            let found = warnings(arguments, target.dir.clone().or(here).as_deref(), &holders);
            all.extend(
                found
                    .iter()
                    .map(|warning| format!("server {name}: {warning}")),
            );
        }
    }
    all.sort();
    all
}

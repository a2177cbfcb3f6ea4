//! How an entry can start this program.

use super::entry;
use anyhow::Context as _;
use daemon_config::client_files::{
    document::{Document, Entry},
    hooks::{CommandForm, HookClient},
    origin::is_same,
};
use std::{
    env,
    path::{Path, PathBuf},
};

pub(super) struct Program {
    pub path: String,
    is_in_path: bool,
    /// The PATH has it in a folder that other terminals and clients will have there too.
    is_installed: bool,
}

/// Whether a folder is in the PATH only for a while: that of `npx`, of a virtual environment, or of
/// the project in the working directory.
fn is_passing(folder: &Path) -> bool {
    let here = env::current_dir().unwrap_or_default();
    let is_project = env::home_dir().is_none_or(|home| !home.starts_with(&here));
    let is_beside = |name: &str| folder.with_file_name(name).exists();
    folder.iter().any(|name| name == "node_modules")
        || is_beside("pyvenv.cfg")
        || is_beside("conda-meta")
        || is_project && folder.starts_with(&here)
}

impl Program {
    /// A link in the PATH outlasts an upgrade, and the file behind it may not.
    pub(super) fn find() -> anyhow::Result<Self> {
        let own = env::current_exe().context("this program's own path is not known")?;
        let folders = env::var_os("PATH").unwrap_or_default();
        let candidates = env::split_paths(&folders).map(|folder| {
            folder
                .join("tollgate")
                .with_extension(env::consts::EXE_EXTENSION)
        });
        let first = candidates
            .into_iter()
            .find(|path| path.is_absolute() && path.is_file());
        // The npm package has a script there, which starts this program.
        let is_this =
            |path: &PathBuf| is_same(path, &own) || own.iter().any(|name| name == "node_modules");
        let found = first.filter(is_this);
        Ok(Self {
            is_in_path: found.is_some(),
            is_installed: found
                .as_deref()
                .and_then(Path::parent)
                .is_some_and(|folder| !is_passing(folder)),
            path: found
                .filter(|path| is_same(path, &own))
                .unwrap_or(own)
                .display()
                .to_string(),
        })
    }

    /// A team can commit a project's file only with the name. A user's client may have another PATH
    /// than this terminal.
    pub(super) fn for_entry(&self, file: &Document, entry: &Entry) -> &str {
        let is_found = self.is_in_path && entry::variable(&entry.value, "PATH").is_none();
        if file.origin.is_of_project && is_found {
            "tollgate"
        } else {
            &self.path
        }
    }

    /// A client's settings outlast a move of Tollgate, and may be shared with another machine. A
    /// command for a shell looks in the PATH by itself if its path is gone, and no other one can.
    pub(super) fn for_hook(&self, client: HookClient) -> &str {
        if self.is_installed && client.habits().form == CommandForm::Exec {
            "tollgate"
        } else {
            &self.path
        }
    }

    /// The first word of a command that the user may paste.
    pub(super) fn as_typed(&self) -> String {
        daemon_base::sys::programs::shell_word(if self.is_in_path {
            "tollgate"
        } else {
            &self.path
        })
    }

    /// Whether a folder in its path is named after a version, as version managers arrange.
    pub(super) fn is_versioned(&self) -> bool {
        Path::new(&self.path).iter().any(|name| {
            let mut triples = name.as_encoded_bytes().windows(3);
            triples.any(|bytes| matches!(bytes, [b'0'..=b'9', b'.', b'0'..=b'9']))
        })
    }
}

//! Tells to which repository, and to which clone of it, a project belongs.

use crate::{client_files::origin, clock, file};
use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    thread,
    time::Duration,
};

/// How long git may search a history. A client waits for its server meanwhile.
const GIT_TIME: Duration = Duration::from_secs(3);
const GIT_POLL: Duration = Duration::from_millis(2);

#[derive(Clone, Debug)]
pub(super) struct Project {
    pub folder: PathBuf,
    /// The top of the main worktree, or the project's own folder outside a repository.
    pub clone: PathBuf,
    /// The path that the project's folder has in the main worktree.
    pub folder_in_clone: PathBuf,
    /// The directory of git that all worktrees share.
    git_directory: Option<PathBuf>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum RootCommit {
    Known(String),
    /// There is no repository, or it has no commit yet.
    Absent,
    /// The clone is shallow, or git does not answer. It may be any repository.
    Unknown,
}

impl Project {
    pub(super) fn at(folder: &Path) -> Self {
        let folder = real_path(folder);
        // A repository of dotfiles in the home does not make all projects one.
        let top = folder
            .ancestors()
            .take_while(|above| !origin::is_home(above))
            .find(|above| above.join(".git").exists());
        let git_directory = top.map(common_git_directory);
        let clone = match &git_directory {
            Some(git) if git.ends_with(".git") => git.parent().unwrap_or(git),
            Some(git) => git,
            None => &folder,
        };
        let mut folder_in_clone = clone.to_owned();
        folder_in_clone.extend(folder.iter().skip(top.unwrap_or(&folder).iter().count()));
        Self {
            clone: clone.to_owned(),
            folder_in_clone,
            git_directory,
            folder,
        }
    }

    /// The same folder in each worktree of its clone that has it.
    pub(super) fn in_all_worktrees(&self) -> Vec<PathBuf> {
        let lists = self
            .git_directory
            .iter()
            .flat_map(|git| fs::read_dir(git.join("worktrees")));
        let linked = lists.flatten().flatten().filter_map(|own| {
            let mut folder = named_in(own.path().join("gitdir"), "")?
                .parent()?
                .to_owned();
            folder.extend(self.folder_in_clone.strip_prefix(&self.clone).ok()?);
            Some(real_path(&folder))
        });
        let all = linked.chain([self.folder.clone(), self.folder_in_clone.clone()]);
        all.filter(|folder| folder.is_dir()).collect()
    }

    pub(super) fn root_commit(&self) -> RootCommit {
        match &self.git_directory {
            None => RootCommit::Absent,
            Some(git) if git.join("shallow").exists() => RootCommit::Unknown,
            Some(git) => match first_commit(git) {
                None => RootCommit::Unknown,
                Some(commit) if commit.is_empty() => RootCommit::Absent,
                Some(commit) => RootCommit::Known(commit),
            },
        }
    }
}

impl RootCommit {
    pub(super) fn known(&self) -> Option<&String> {
        match self {
            Self::Known(commit) => Some(commit),
            Self::Absent | Self::Unknown => None,
        }
    }
}

/// The path without symbolic links, if it exists.
pub(super) fn real_path(path: &Path) -> PathBuf {
    dunce::canonicalize(path).unwrap_or_else(|_| path.to_owned())
}

/// The path that a file of git has behind `prefix`.
fn named_in(path: PathBuf, prefix: &str) -> Option<PathBuf> {
    let text = String::from_utf8(file::regular(&path, 8 << 10).ok()?).ok()?;
    Some(path.with_file_name(text.strip_prefix(prefix)?.trim()))
}

/// In a worktree `.git` is a file that names a directory, whose `commondir` names the shared one.
fn common_git_directory(top: &Path) -> PathBuf {
    let own = named_in(top.join(".git"), "gitdir:").unwrap_or_else(|| top.join(".git"));
    real_path(&named_in(own.join("commondir"), "").unwrap_or(own))
}

/// Only first parents count, so that a merge of another history does not change the answer.
fn first_commit(git_directory: &Path) -> Option<String> {
    let mut git = Command::new("git")
        .args(["rev-list", "--ignore-missing", "--first-parent"])
        .args(["--max-parents=0", "HEAD", "--"])
        .env("GIT_DIR", git_directory)
        // A partial clone would fetch what it lacks, by a program that its configuration names.
        .env("GIT_ALLOW_PROTOCOL", "")
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .ok()?;
    let began = clock::instant();
    while git.try_wait().ok()?.is_none() {
        if clock::since(began) > GIT_TIME {
            let _ = git.kill().and_then(|()| git.wait());
            return None;
        }
        thread::sleep(GIT_POLL);
    }
    let output = git.wait_with_output().ok()?;
    let commit = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| commit.trim().to_owned())
}

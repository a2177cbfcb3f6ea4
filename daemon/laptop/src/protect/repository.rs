//! Tells to which repository, and to which clone of it, a project belongs.

use daemon_base::file;
use daemon_config::client_files::{
    origin,
    probe::{self, Failure},
};
use serde::{Deserialize, Serialize};
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

/// How long git may search a history. A client waits for its server meanwhile.
const GIT_TIME: Duration = Duration::from_secs(3);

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

/// A search for the root commit. The next one need only look at the commits that have come since.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct RootSearch {
    head: String,
    /// `None`: the history is too long for [`GIT_TIME`].
    root: Option<String>,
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

    /// Also returns what the next search can begin with.
    pub(super) fn root_commit(
        &self,
        earlier: Option<&RootSearch>,
    ) -> (RootCommit, Option<RootSearch>) {
        let git = match &self.git_directory {
            None => return (RootCommit::Absent, None),
            Some(git) if git.join("shallow").exists() => return (RootCommit::Unknown, None),
            Some(git) => git,
        };
        let head = written_head(git).map_or_else(|| commits(git, &["--max-count=1", "HEAD"]), Ok);
        let head = match head {
            Ok(head) if head.is_empty() => return (RootCommit::Absent, None),
            Ok(head) => head,
            Err(_) => return (RootCommit::Unknown, None),
        };
        let search = match earlier.filter(|own| own.head == head) {
            Some(same) => Some(same.clone()),
            None => RootSearch::run(git, head, earlier),
        };
        let root = search.as_ref().and_then(|own| own.root.clone());
        (root.map_or(RootCommit::Unknown, RootCommit::Known), search)
    }
}

impl RootSearch {
    /// Only first parents count, so that a merge of another history does not change the answer.
    fn run(git: &Path, head: String, earlier: Option<&Self>) -> Option<Self> {
        let searched = earlier.map(|own| format!("^{}", own.head));
        let mut arguments = vec!["--first-parent", "--max-parents=0", &head];
        arguments.extend(searched.as_deref());
        let root = match commits(git, &arguments) {
            // The history has joined the one that was searched before.
            Ok(root) if root.is_empty() => earlier?.root.clone(),
            Ok(root) => Some(root),
            Err(Failure::TooSlow) => None,
            Err(Failure::Failed) => return None,
        };
        Some(Self { head, root })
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
pub fn real_path(path: &Path) -> PathBuf {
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

/// The commit of `HEAD`, where plain files tell it. Starting git would delay each call under the hook.
fn written_head(git: &Path) -> Option<String> {
    let read = |name: &str| String::from_utf8(file::regular(&git.join(name), 1 << 10).ok()?).ok();
    let head = read("HEAD")?;
    let commit = head
        .trim()
        .strip_prefix("ref: ")
        .map_or(Some(head.clone()), read)?;
    let commit = commit.trim();
    let is_id = commit.len() >= 40 && commit.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_id.then(|| commit.to_owned())
}

/// What `git rev-list` prints, which must be short.
fn commits(git_directory: &Path, arguments: &[&str]) -> Result<String, Failure> {
    let mut git = Command::new("git");
    git.args(["rev-list", "--ignore-missing"])
        .args(arguments)
        .arg("--")
        .env("GIT_DIR", git_directory)
        // A partial clone would fetch what it lacks, by a program that its configuration names.
        .env("GIT_ALLOW_PROTOCOL", "");
    probe::output(&mut git, GIT_TIME)
}

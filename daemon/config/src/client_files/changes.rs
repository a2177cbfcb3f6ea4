//! Writes all files of an import, or none.

use anyhow::{Context as _, ensure};
use cluster_platform::{
    atomic_file::AtomicFile,
    sys::{self, DirBuilderExt as _, symlink},
};
use daemon_base::remark;
use std::{
    fs,
    io::{self, Write as _},
    path::{Path, PathBuf},
};

/// Added to the name of a file that is not in its place yet, and of one that may have to come back.
const NEW: &str = "tollgate-new";
const OLD: &str = "tollgate-old";

/// Who may read a file.
#[derive(Clone, Copy)]
pub enum Access {
    /// Its owner alone.
    Private,
    /// Those who could read the file that it replaces; a new one has this mode.
    AsBefore(u32),
    /// Those whom this mode allows.
    Mode(u32),
    /// Its owner and this group.
    Group(u32),
}

enum Content {
    Bytes(Vec<u8>, Access),
    LinkTo(PathBuf),
}

/// Files to write, in their order, and what to tell the user once they are written.
#[derive(Default)]
pub struct Changes {
    folders: Vec<(PathBuf, u32)>,
    files: Vec<(PathBuf, Content)>,
    /// A folder that a group must be able to enter.
    pub shared_folder: Option<(PathBuf, u32)>,
    pub said: Vec<String>,
}

impl Changes {
    /// Makes a folder, and those above it, where they are missing.
    pub fn folder(&mut self, path: PathBuf, mode: u32) {
        self.folders.push((path, mode));
    }

    /// A symbolic link at this path is replaced, not followed.
    pub fn file(&mut self, path: PathBuf, content: impl Into<Vec<u8>>, access: Access) {
        self.files
            .push((path, Content::Bytes(content.into(), access)));
    }

    pub fn link(&mut self, path: PathBuf, target: PathBuf) {
        self.files.push((path, Content::LinkTo(target)));
    }

    /// Writes each file beside its place, calls `ready`, and then moves them. After an error all is as it was.
    pub fn commit(self, ready: impl FnOnce() -> io::Result<()>) -> anyhow::Result<()> {
        let (mut made, mut moved) = (Vec::new(), 0);
        let outcome = self.stage(&mut made).and_then(|staged| {
            ready().context("standard output")?;
            self.files
                .iter()
                .zip(staged)
                .try_for_each(|((path, _), new)| {
                    replace(path, new).with_context(|| path.display().to_string())?;
                    moved += 1;
                    Ok(())
                })
        });
        for (index, (path, ..)) in self.files.iter().enumerate().rev() {
            let old = path.with_added_extension(OLD);
            let is_taken_back = outcome.is_err() && index < moved;
            let done = match (is_taken_back, old.symlink_metadata()) {
                (true, Ok(_)) => sys::rename(&old, path),
                (true, Err(_)) => fs::remove_file(path),
                (false, _) => fs::remove_file(&old),
            };
            if let (true, Err(error)) = (is_taken_back, done) {
                remark!("warning: {} could not be put back: {error}", path.display());
            }
            let _ = fs::remove_file(path.with_added_extension(NEW));
        }
        if outcome.is_err() {
            made.iter()
                .rev()
                .for_each(|made| drop(fs::remove_dir(made)));
        }
        outcome.context("nothing was changed")?;
        self.said.iter().for_each(|line| remark!("{line}"));
        Ok(())
    }

    /// Returns the new content of each file, or `None` for a link.
    fn stage(&self, made: &mut Vec<PathBuf>) -> anyhow::Result<Vec<Option<AtomicFile>>> {
        for (folder, mode) in &self.folders {
            let above = folder.ancestors();
            let missing = above.take_while(|path| !path.as_os_str().is_empty() && !path.is_dir());
            for path in missing.collect::<Vec<_>>().into_iter().rev() {
                let created = fs::DirBuilder::new().mode(*mode).create(path);
                created.with_context(|| path.display().to_string())?;
                made.push(path.to_owned());
            }
        }
        if let Some((folder, group)) = &self.shared_folder {
            let shared = fs::File::open(folder)
                .and_then(|open| sys::set_access(&open, None, Some(*group), 0o750));
            shared.with_context(|| folder.display().to_string())?;
        }
        let staged = self.files.iter().map(|(path, content)| {
            let staged = match content {
                Content::Bytes(bytes, access) => write_beside(path, bytes, *access).map(Some),
                Content::LinkTo(target) => {
                    let new = path.with_added_extension(NEW);
                    let _ = fs::remove_file(&new);
                    symlink(target, new).map(|()| None)
                }
            };
            staged.with_context(|| path.display().to_string())
        });
        staged.collect()
    }
}

/// The new file has the owner of the one that it replaces.
fn write_beside(path: &Path, content: &[u8], access: Access) -> io::Result<AtomicFile> {
    let old = path.symlink_metadata().ok().filter(fs::Metadata::is_file);
    let mode = match access {
        Access::Private => 0o600,
        Access::Mode(mode) => mode,
        Access::Group(_) => 0o640,
        Access::AsBefore(new) => old.as_ref().map_or(new, sys::mode_of),
    };
    let new = AtomicFile::create_as(path, path.with_added_extension(NEW))?;
    let mut file = &new.file;
    let group = match access {
        Access::Group(group) => Some(group),
        _ => old.as_ref().and_then(sys::group_of),
    };
    sys::set_access(file, old.as_ref().and_then(sys::user_of), group, mode)?;
    file.write_all(content)?;
    file.sync_all()?;
    Ok(new)
}

/// Puts the new file in its place in one step, because a gateway or a client may be reading.
fn replace(path: &Path, new: Option<AtomicFile>) -> io::Result<()> {
    let old = path.with_added_extension(OLD);
    let _ = fs::remove_file(&old);
    // Not every file system has hard links.
    if path.symlink_metadata().is_ok() && fs::hard_link(path, &old).is_err() {
        fs::copy(path, &old)?;
    }
    match new {
        Some(new) => new.commit_unsynced(),
        None => fs::rename(path.with_added_extension(NEW), path),
    }
}

/// Fails for a file that is read-only, or whose replacement could not be made like it.
pub fn ensure_replaceable(path: &Path) -> anyhow::Result<()> {
    let real = path.canonicalize()?;
    let about = real.metadata()?;
    // Only root can give the replacement another owner.
    let is_own = sys::own_user().is_none_or(|user| user == 0 || sys::user_of(&about) == Some(user));
    ensure!(
        is_own && !about.permissions().readonly() && real.ancestors().take(2).all(sys::is_writable),
        "{} is read-only or another user's: make it yours and writable, with its folder, or change what generates it",
        path.display()
    );
    Ok(())
}

/// In a project that somebody else prepared, a link could lead to any file of the user.
pub fn not_a_link(path: PathBuf) -> anyhow::Result<PathBuf> {
    ensure!(
        !path.is_symlink(),
        "{} is a symbolic link: remove it",
        path.display()
    );
    Ok(path)
}

//! Keeps the files that hold secrets out of git.

use super::changes::{Access, Changes};
use anyhow::Context as _;
use daemon_base::file;
use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

const HEADING: &str = "# May hold secrets (tollgate import)";

/// What to add to the `.gitignore` of folders, and what to take out.
#[derive(Default)]
pub struct Ignored(BTreeMap<PathBuf, Vec<(String, bool)>>);

impl Ignored {
    /// Ignores the files whose names are that of `path` followed by the pattern `more`.
    pub fn add(&mut self, path: &Path, more: &str) {
        self.change(path, more, true);
    }

    /// Takes back what [`Ignored::add`] wrote for this file. The user's own lines stay.
    pub fn remove(&mut self, path: &Path) {
        self.change(path, "", false);
    }

    fn change(&mut self, path: &Path, more: &str, is_ignored: bool) {
        let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        let (Some(folder), Some(name)) = (path.parent(), path.file_name()) else {
            return;
        };
        let mut pattern = String::from("/");
        for c in name.to_string_lossy().chars() {
            match c {
                '*' | '?' | '[' | '\\' | ' ' => pattern.extend(['\\', c]),
                '\n' | '\r' => pattern.push('?'),
                _ => pattern.push(c),
            }
        }
        let folder = folder.canonicalize().unwrap_or_else(|_| folder.to_owned());
        let patterns = self.0.entry(folder).or_default();
        patterns.push((pattern + more, is_ignored));
    }

    pub fn write(self, changes: &mut Changes) -> anyhow::Result<()> {
        for (folder, patterns) in self.0 {
            let path = folder.join(".gitignore");
            if path.is_symlink() {
                changes.said.push(format!(
                    "warning: {} is a symbolic link, which git does not follow: keep the secrets beside it out of git yourself",
                    path.display()
                ));
                continue;
            }
            let old = match file::regular(&path, file::DOCUMENT_BYTES) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
                read => read.with_context(|| path.display().to_string())?,
            };
            let new = edited(&old, &patterns);
            if new != old {
                changes.said.push(format!("written: {}", path.display()));
                changes.file(path, new, Access::AsBefore(0o644));
            }
        }
        Ok(())
    }
}

/// Tollgate's lines are those from its heading to the next empty line.
fn edited(old: &[u8], patterns: &[(String, bool)]) -> Vec<u8> {
    let is = |line: &[u8], text: &str| line.trim_ascii_end() == text.as_bytes();
    let lines = old.split_inclusive(|byte| *byte == b'\n');
    let mut lines: Vec<Vec<u8>> = lines.map(<[u8]>::to_vec).collect();
    for (pattern, is_ignored) in patterns {
        let heading = lines.iter().position(|line| is(line, HEADING));
        if !is_ignored {
            let own = lines.iter().enumerate().skip(heading.unwrap_or(usize::MAX));
            let mut own = own.take_while(|(_, line)| !is(line, ""));
            if let Some((at, _)) = own.find(|(_, line)| is(line, pattern)) {
                lines.remove(at);
            }
        } else if !lines.iter().any(|line| is(line, pattern)) {
            if let Some(last) = lines.last_mut().filter(|last| !last.ends_with(b"\n")) {
                last.push(b'\n');
            }
            let heading = heading.unwrap_or_else(|| {
                lines.extend((!lines.is_empty()).then(|| b"\n".to_vec()));
                lines.push(format!("{HEADING}\n").into_bytes());
                lines.len() - 1
            });
            lines.insert(heading + 1, format!("{pattern}\n").into_bytes());
        }
    }
    lines.concat()
}

pub fn is_in_work_tree(path: &Path) -> bool {
    path.ancestors().any(|folder| folder.join(".git").exists())
}

/// Whether git has this file already, so that ignoring it has no effect. Without git nothing is tracked.
pub fn is_tracked(path: &Path) -> bool {
    let (Some(folder), Some(name)) = (path.parent(), path.file_name()) else {
        return false;
    };
    let mut git = Command::new("git");
    // A repository's configuration could name a program to run.
    git.args(["-c", "core.fsmonitor=false", "--literal-pathspecs"])
        .args(["ls-files", "--error-unmatch", "--"])
        .arg(name)
        .current_dir(folder)
        .stdin(Stdio::null());
    is_in_work_tree(path) && git.output().is_ok_and(|output| output.status.success())
}

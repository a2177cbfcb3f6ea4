//! The `marks_last` of the policies that read marks under `wrap`.
//!
//! A `wrap` knows only its own policy, so each notes that in a file beside the marks. Whoever loads
//! the marks lengthens them by that file.

use super::MarkStore;
use daemon_base::{logs::tell_user, state_file::StateFile};
use proto::policy::Policy;
use proto_ledger::marks::MarkedCaller;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
};

const VERSION: u32 = 1;

#[derive(Serialize, Deserialize)]
struct Stored {
    version: u32,
    policies: BTreeMap<PathBuf, MarkDuration>,
}

#[derive(PartialEq, Serialize, Deserialize)]
struct MarkDuration {
    marks: BTreeSet<String>,
    last_ms: u64,
}

impl MarkStore {
    /// Tells the user's other `wrap`s for how long this one's policy needs marks.
    pub(crate) fn share_durations(&self, policy: &Policy) {
        if let Some(file) = self.0.directory().map(file)
            && let Err(error) = policy.each().try_for_each(|own| note(&file, own))
        {
            tell_user(format_args!("warning: {}: {error}", file.path.display()));
        }
    }
}

fn note(file: &StateFile, policy: &Policy) -> io::Result<()> {
    let uses = &policy.uses;
    let path = Path::new(&*policy.name);
    let own = uses.has_marks_last.then(|| MarkDuration {
        marks: uses.marks_read.clone(),
        last_ms: uses.marks_last_ms,
    });
    if load(file)?.get(path) == own.as_ref() {
        return Ok(());
    }
    let _lock = file.lock()?;
    let mut policies = load(file)?;
    policies.remove(path);
    policies.extend(own.map(|own| (path.to_owned(), own)));
    file.write(&Stored {
        version: VERSION,
        policies,
    })
}

pub(super) fn lengthen(callers: &mut [MarkedCaller], directory: &Path) -> io::Result<()> {
    for duration in load(&file(directory))?.values() {
        let marks = callers.iter_mut().flat_map(|caller| &mut caller.marks);
        for mark in marks.filter(|mark| duration.marks.contains(&mark.name)) {
            mark.lengthen(duration.last_ms);
        }
    }
    Ok(())
}

/// A policy whose file was deleted no longer counts.
fn load(file: &StateFile) -> io::Result<BTreeMap<PathBuf, MarkDuration>> {
    let all = file
        .read::<Stored>()?
        .into_iter()
        .flat_map(|own| own.policies);
    Ok(all
        .filter(|(path, _)| path.try_exists().unwrap_or(true))
        .collect())
}

fn file(directory: &Path) -> StateFile {
    StateFile {
        path: directory.join("marks-last.json"),
        version_max: VERSION,
        bytes_max: 1 << 20,
        without_it: "and restart your servers",
    }
}

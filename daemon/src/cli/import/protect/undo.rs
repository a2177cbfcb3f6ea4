//! `protect --undo`, and the copies of clients' files that it needs. They lie in the user's state
//! directory, so that a project gains no file.

use super::{
    Plan, ProtectArgs, ServerRow, State, discovery, entry,
    server::{STATE_FOLDER, home},
    shown,
};
use crate::{
    cli::import::{
        app,
        changes::{Access, Changes},
        document::{Document, Entry},
        edit, read,
    },
    hash::fingerprint,
};
use anyhow::Context as _;
use std::path::PathBuf;

/// The copy of a file with each entry as it was before it was protected. The number is the version
/// of this format.
const ORIGINAL: &str = "original-1";
/// The copy of a file as it was before its last undo.
const BEFORE_UNDO: &str = "before-undo";

fn copy_path(file: &Document, extension: &str) -> anyhow::Result<PathBuf> {
    let name = fingerprint(&file.path.canonicalize()?.to_string_lossy());
    Ok(home()?
        .join(STATE_FOLDER)
        .join(format!("protect/{name}.{extension}")))
}

fn keep(path: PathBuf, text: &str, changes: &mut Changes) {
    changes.folder(path.parent().unwrap_or(&path).to_owned(), 0o700);
    changes.file(path, text, Access::Private);
}

fn original(file: &Document) -> anyhow::Result<Option<Document>> {
    let path = copy_path(file, ORIGINAL)?;
    let original = read(&path)?.map(|text| file.with_text(&text));
    original
        .transpose()
        .with_context(|| path.display().to_string())
}

fn is_protected(entry: &Entry) -> bool {
    entry::identity_in(&entry.value).is_some()
}

/// Plans the copy of a file that is about to be changed.
pub(super) fn keep_original(file: &Document, changes: &mut Changes) -> anyhow::Result<()> {
    let text = match original(file)? {
        Some(earlier) => edit::restore_some(file, &earlier, is_protected)?,
        None => file.text.clone(),
    };
    keep(copy_path(file, ORIGINAL)?, &text, changes);
    Ok(())
}

pub(super) fn plan(args: &ProtectArgs) -> anyhow::Result<Plan> {
    let (files, unreadable) = discovery::files(&args.files)?;
    let mut plan = Plan {
        effect: "These servers run without Tollgate, and your rules and the audit trail are kept."
            .to_owned(),
        ..Plan::default()
    };
    for row in unreadable {
        plan.remarks.push(format!(
            "warning: {} stays as it is: {}",
            shown(&row.file),
            row.why.unwrap_or_default()
        ));
    }
    for file in &files {
        plan.restore(file)
            .with_context(|| file.path.display().to_string())?;
    }
    Ok(plan)
}

impl Plan {
    /// An entry that is as `protect` wrote it gets its original text back. One that was edited since,
    /// or protected on another machine, keeps its present command.
    fn restore(&mut self, file: &Document) -> anyhow::Result<()> {
        let original = original(file)?;
        let mut unwrapped = Vec::new();
        for entry in file.entries.iter().filter(|entry| is_protected(entry)) {
            let mut originals = original.iter().flat_map(|original| &original.entries);
            let was = originals.find(|was| was.keys == entry.keys && !was.is_imported());
            let is_unchanged = was.is_some_and(|was| is_protected_form(file, was, entry));
            match (entry::unwrapped(&entry.value), was) {
                _ if is_unchanged => {}
                (Some(own), _) => unwrapped.push((entry, own)),
                (None, Some(_)) => self.remarks.push(format!(
                    "warning: {} gets its first URL and headers back. {} has later changes to it",
                    entry.title(),
                    shown(&copy_path(file, BEFORE_UNDO)?)
                )),
                (None, None) => {
                    self.remarks.push(format!(
                        "warning: {} in {} stays protected, because this machine has no copy of its first form: write its URL by hand",
                        entry.title(),
                        shown(&file.path)
                    ));
                    continue;
                }
            }
            self.servers
                .push(ServerRow::new(file, entry.title(), State::Restored));
        }
        let mut text = if unwrapped.is_empty() {
            file.text.clone()
        } else {
            edit::replace(file, &unwrapped)?
        };
        if let Some(original) = &original {
            text = edit::restore_some(&file.with_text(&text)?, original, is_protected)?;
        }
        if text != file.text && self.servers.iter().any(|row| row.file == file.path) {
            keep(copy_path(file, BEFORE_UNDO)?, &file.text, &mut self.changes);
            self.changes
                .file(file.path.canonicalize()?, text, Access::AsBefore(0o600));
            self.changed.push((file.path.clone(), file.text.clone()));
        }
        Ok(())
    }
}

fn is_protected_form(file: &Document, was: &Entry, now: &Entry) -> bool {
    let program = app::command(&now.value).0.as_str().unwrap_or_default();
    entry::identity_in(&now.value).is_some_and(|identity| {
        entry::protected(file.origin.app, &was.value, &identity, program)
            .is_ok_and(|form| form == now.value)
    })
}

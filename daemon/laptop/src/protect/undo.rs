//! `protect --undo`, and the copies of clients' files that it needs. They lie in the user's state
//! directory, so that a project gains no file.

use super::{
    Plan, Request, ServerRow, State, discovery, entry,
    guards::Hooks,
    located::LocatedEntry,
    plan_hooks::hook_files,
    registry::Registry,
    remote,
    server::{ProtectedServer, STATE_FOLDER, home},
    shown,
};
use anyhow::Context as _;
use daemon_base::hash::fingerprint;
use daemon_config::client_files::{
    app,
    changes::{Access, Changes, ensure_replaceable},
    command_line::CommandLine,
    document::{Document, Entry, members},
    edit, read,
};
use serde_json::Value;
use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

/// The copy of a file with each entry as it was before it was protected. The number is the version
/// of this format.
const ORIGINAL: &str = "original-1";
/// The copy of a file as it was before its last undo.
const BEFORE_UNDO: &str = "before-undo";

fn copy_path(file: &Path, extension: &str) -> anyhow::Result<PathBuf> {
    let name = fingerprint(&dunce::canonicalize(file)?.to_string_lossy());
    Ok(folder()?.join(format!("{name}.{extension}")))
}

/// The folder of the copies. Every run of `protect` makes it, even one that can protect nothing.
pub(super) fn folder() -> anyhow::Result<PathBuf> {
    Ok(home()?.join(STATE_FOLDER).join("protect"))
}

pub(super) fn keep(path: PathBuf, text: &str, changes: &mut Changes) {
    changes.folder(path.parent().unwrap_or(&path).to_owned(), 0o700);
    changes.file(path, text, Access::Private);
}

fn original(file: &Document) -> anyhow::Result<Option<Document>> {
    let path = copy_path(&file.path, ORIGINAL)?;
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
    keep(copy_path(&file.path, ORIGINAL)?, &text, changes);
    Ok(())
}

pub(super) fn plan(args: &Request) -> anyhow::Result<Plan> {
    let mut plan = Plan {
        effect: "These servers run without Tollgate, and your rules, the trail and copies of these files are kept."
            .to_owned(),
        ..Plan::default()
    };
    // A damaged list must not keep anybody from taking Tollgate out.
    match Registry::load() {
        Ok(registry) => plan.registry = Some(registry).filter(|own| !own.servers.is_empty()),
        Err(why) => plan.fall_short(args, format!("your other projects are not known: {why:#}")),
    }
    let files = match &plan.registry {
        Some(registry) if args.all => discovery::everywhere(&registry.servers)?,
        _ => discovery::files(&args.files)?,
    };
    for file in &files.unreadable {
        plan.fall_short(
            args,
            format!(
                "{} stays as it is, because it cannot be read: {:#}",
                shown(&file.path),
                file.why
            ),
        );
    }
    for file in files
        .documents
        .iter()
        .filter(|file| file.entries.iter().any(is_protected))
    {
        if let Err(why) = plan.restore(args, file) {
            plan.servers.retain(|row| row.file != file.path);
            plan.fall_short(
                args,
                format!("{} stays protected: {why:#}", shown(&file.path)),
            );
            plan.has_failed = true;
        }
    }
    // The hook is in the user's own settings, so it goes with her own files.
    let with_hook = hook_files(args.all).into_iter();
    for (client, path) in with_hook.filter(|_| args.files.is_empty()) {
        let file = shown(&path);
        if let Err(why) = plan.remove_hook(client, path) {
            plan.fall_short(
                args,
                format!("the hook stays in {file}, so delete it by hand: {why:#}"),
            );
            plan.has_failed = true;
        }
    }
    if !args.files.is_empty() && Hooks::read(&[]).is_any_installed() {
        plan.remarks.push("the hook stays, and judges the calls of these servers: --undo without a file removes it".to_owned());
    }
    let servers = plan.registry.iter().flat_map(|own| &own.servers);
    let locations = servers.flat_map(ProtectedServer::present_locations);
    let mut elsewhere = BTreeSet::from_iter(locations.map(|own| own.file.clone()));
    for file in &files.documents {
        elsewhere.remove(&dunce::canonicalize(&file.path)?);
    }
    plan.remarks.extend(elsewhere.iter().map(|path| {
        format!(
            "{} stays protected: name it, or add --all, to undo that too",
            shown(path)
        )
    }));
    Ok(plan)
}

impl Plan {
    /// Notes that Tollgate may stay in a file. Somebody who is about to uninstall it must know.
    fn fall_short(&mut self, args: &Request, what: String) {
        self.remarks.push(format!("warning: {what}"));
        self.has_failed |= args.all;
    }

    /// An entry that is as `protect` wrote it gets its original text back. One that was edited since,
    /// or protected on another machine, keeps its present command.
    fn restore(&mut self, args: &Request, file: &Document) -> anyhow::Result<()> {
        ensure_replaceable(&file.path)?;
        let original = original(file)?;
        let mut unwrapped = Vec::new();
        for entry in file.entries.iter().filter(|entry| is_protected(entry)) {
            let mut originals = original.iter().flat_map(|original| &original.entries);
            let was = originals.find(|was| was.keys == entry.keys && !was.is_imported());
            let own = entry::unwrapped(&entry.value).or_else(|| with_url(file, entry, was));
            let Some(own) = own else {
                self.fall_short(args, format!(
                    "{} in {} stays protected, because this machine has no copy of its first form: write its URL by hand",
                    entry.title(),
                    shown(&file.path)
                ));
                continue;
            };
            if !was.is_some_and(|was| {
                was.value == own || is_protected_form_of(file, &was.value, entry)
            }) {
                unwrapped.push((entry, own));
            }
            // Its rules must find it again, although its project may have moved.
            if let Some(registry) = &mut self.registry
                && let Ok(located) = LocatedEntry::new(file, entry, &entry.value)
            {
                registry.enter(&located);
            }
            self.servers
                .push(ServerRow::of_entry(file, entry, State::Restored));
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
            keep(
                copy_path(&file.path, BEFORE_UNDO)?,
                &file.text,
                &mut self.changes,
            );
            self.changes.file(
                dunce::canonicalize(&file.path)?,
                text,
                Access::AsBefore(0o600),
            );
            self.changed.push((file.path.clone(), file.text.clone()));
        }
        Ok(())
    }
}

/// A protected entry without Tollgate, as far as that is known.
pub(super) fn first_form(file: &Document, now: &Entry) -> Option<Value> {
    entry::unwrapped(&now.value).or_else(|| with_url(file, now, None))
}

/// An entry with its URL again. One that was renamed, or whose project has moved, is looked for in
/// all copies by its first name and its URL.
fn with_url(file: &Document, now: &Entry, was: Option<&Entry>) -> Option<Value> {
    let words = CommandLine::words(&now.value).ok()?;
    let name = entry::identity_in(&now.value)?.name?;
    let restored = |first: &Entry| {
        app::url(&first.value)?;
        Some(remote::with_present_values(
            &first.value,
            &now.value,
            &words,
        ))
    };
    was.and_then(restored).or_else(|| {
        let copies = fs::read_dir(copy_path(&file.path, ORIGINAL).ok()?.parent()?).ok()?;
        let paths = copies.flatten().map(|copy| copy.path());
        let paths = paths.filter(|path| path.extension().is_some_and(|own| own == ORIGINAL));
        let copies = paths.filter_map(|path| file.with_text(&read(&path).ok()??).ok());
        let mut named = copies
            .flat_map(|copy| copy.entries)
            .filter(|first| first.name == name);
        named.find_map(|first| {
            restored(&first).filter(|own| {
                app::url(own) == app::url(&first.value) && has_headers_of(file, own, now)
            })
        })
    })
}

/// What `was` would become with the program and the identity that `now` has.
fn protected_like(file: &Document, was: &Value, now: &Entry) -> Option<Value> {
    let program = app::command(&now.value).0.as_str()?;
    entry::protected(
        file.origin.app,
        was,
        &entry::identity_in(&now.value)?,
        program,
    )
    .ok()
}

fn is_protected_form_of(file: &Document, was: &Value, now: &Entry) -> bool {
    protected_like(file, was, now).is_some_and(|form| form == now.value)
}

/// An entry of an earlier release may also have a proxy, and the headers of the protocol.
fn has_headers_of(file: &Document, was: &Value, now: &Entry) -> bool {
    let of_variables = |entry: &Value| {
        let words = CommandLine::words(entry).unwrap_or_default();
        Vec::from_iter(
            words
                .windows(2)
                .filter(|pair| pair[0] == "--header")
                .map(|pair| pair[1].clone()),
        )
    };
    protected_like(file, was, now).is_some_and(|form| {
        of_variables(&form) == of_variables(&now.value)
            && members(&form["env"]).all(|(name, value)| now.value["env"][name] == *value)
    })
}

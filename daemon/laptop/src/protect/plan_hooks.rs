//! The part of a plan that puts the hook into the user's settings of her clients, or takes it out.

use super::{Plan, Request, discovery::ClientFiles, guards::Hooks, program::Program, shown, undo};
use anyhow::{Context as _, ensure};
use daemon_base::hash::fingerprint;
use daemon_config::client_files::{
    changes::{Access, ensure_replaceable},
    hooks::{self, CommandForm, HookClient},
    read,
    startup::{HookGap, HookSettings},
};
use serde_json::json;
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

/// The copy of the settings as they were without the hook. It is empty if there was no such file.
/// The number is the version of this format.
const ORIGINAL: &str = "without-hook-1";

/// This file has the path of those settings, which a variable of the client may have chosen.
const PLACE: &str = "hook-place-1";

fn note_path(settings: &Path, extension: &str) -> anyhow::Result<PathBuf> {
    let name = fingerprint(&settings.to_string_lossy());
    Ok(undo::folder()?.join(format!("{name}.{extension}")))
}

/// The settings that the clients read now, and with `all` every other that has got the hook.
pub(super) fn hook_files(all: bool) -> Vec<(HookClient, PathBuf)> {
    let mut paths: BTreeSet<_> = HookClient::all().map(HookClient::settings).collect();
    let folder = undo::folder().ok().and_then(|own| own.read_dir().ok());
    let notes = folder.into_iter().flatten().flatten().map(|own| own.path());
    let notes = notes.filter(|own| all && own.extension().is_some_and(|end| end == PLACE));
    paths.extend(notes.filter_map(|own| Some(PathBuf::from(read(&own).ok()??))));
    let with_client = |path: PathBuf| {
        let client = HookClient::all().find(|own| own.settings().file_name() == path.file_name());
        Some((client?, path))
    };
    paths.into_iter().filter_map(with_client).collect()
}

/// The user's clients that could have the hook, and lack it.
pub fn clients_without_hook() -> Vec<&'static str> {
    let lacking = HookClient::all()
        .filter(|own| own.is_present() && HookSettings::gap(*own) == Some(HookGap::Absent));
    lacking.map(HookClient::name).collect()
}

impl Plan {
    /// Installs the hooks that are asked for, and mends those that are there. Returns them as they
    /// will be.
    pub(super) fn add_hooks(
        &mut self,
        request: &Request,
        files: &ClientFiles,
        program: &Program,
    ) -> anyhow::Result<Hooks> {
        let mut all = Hooks::read(&files.folders);
        let is_used = |client: &HookClient| {
            client.is_present()
                || files
                    .documents
                    .iter()
                    .any(|file| file.origin.app.host() == client.app())
        };
        ensure!(
            !request.installs_hooks || HookClient::all().any(|own| is_used(&own)),
            "--hooks: only Claude Code and Codex get a hook, not on Windows, and neither was found here: start one first"
        );
        for client in HookClient::all().filter(is_used) {
            let is_broken = matches!(
                all.gap(client),
                Some(HookGap::Edited | HookGap::ProgramGone(_) | HookGap::ProgramTooOld(_))
            );
            let (path, form) = HookSettings::installed(client).unzip();
            let is_weak = form == Some(CommandForm::First) && client.habits().needs_exit_status;
            // The settings are shared with another machine, and the command finds Tollgate here too.
            let is_shared = !is_broken && path.is_some_and(|own| !Path::new(&own).exists());
            let needs_mending = (is_broken || is_weak) && request.files.is_empty();
            if needs_mending || request.installs_hooks && !is_shared {
                self.install(client, program, request, &mut all)
                    .with_context(|| {
                        format!("{} cannot take the hook", shown(&client.settings()))
                    })?;
            }
        }
        Ok(all)
    }

    fn install(
        &mut self,
        client: HookClient,
        program: &Program,
        request: &Request,
        all: &mut Hooks,
    ) -> anyhow::Result<()> {
        let path = client.settings();
        let text = read(&path)?.unwrap_or_default();
        let present = client.accept(&text)?;
        let settings = client.with_hook(present.clone(), program.for_hook(client))?;
        if settings == present {
            return Ok(());
        }
        if !request.replaces_trusted_hook && all.may_be_trusted(client) {
            self.kept_hook = Some(client.name());
            // With such a command, the hook goes on denying every call.
            self.has_failed |= matches!(
                all.gap(client),
                Some(HookGap::ProgramGone(_) | HookGap::ProgramTooOld(_))
            );
            self.remarks.push(format!(
                "warning: the hook in {} keeps its command, because {} would skip a new one until you trust that: \
                 `tollgate protect --hooks` in a terminal offers to replace it",
                shown(&path),
                client.name()
            ));
            return Ok(());
        }
        all.foresee(client, &settings);
        if hooks::installed_program(&present).is_none() {
            undo::keep(note_path(&path, ORIGINAL)?, &text, &mut self.changes);
            let place = path.to_string_lossy();
            undo::keep(note_path(&path, PLACE)?, &place, &mut self.changes);
        }
        if program.is_versioned() && program.for_hook(client) == program.path {
            self.remarks.push(format!(
                "warning: the hook gets the path {}, which has a version in it: run this again after an upgrade",
                program.path
            ));
        }
        let new = hooks::text_like(&text, &settings);
        self.write_settings(client, path, text, new)
    }

    /// Settings that have not changed otherwise get their first text back.
    pub(super) fn remove_hook(&mut self, client: HookClient, path: PathBuf) -> anyhow::Result<()> {
        let text = read(&path)?.unwrap_or_default();
        // A mistake in settings that never had the hook is no concern of an undo.
        if !text.contains("tollgate") {
            return Ok(());
        }
        let present = hooks::parse(&text)?;
        if hooks::installed_program(&present).is_none() {
            return Ok(());
        }
        if client.habits().reviews_hooks && hooks::precedes_others(&present) {
            self.remarks.push(format!(
                "warning: your own hooks in {} move up, and {} then skips them: start `{}`, and trust them again",
                shown(&path),
                client.name(),
                client.habits().program
            ));
        }
        let rest = hooks::without_hook(present);
        let is_alike =
            |first: &String| hooks::parse(first).is_ok_and(|own| hooks::without_hook(own) == rest);
        let first = read(&note_path(&path, ORIGINAL)?)?.filter(is_alike);
        if first.as_ref().is_none_or(String::is_empty) && rest == json!({}) && !path.is_symlink() {
            self.removed.push(path.clone());
        }
        let new = first.unwrap_or_else(|| hooks::text_like(&text, &rest));
        self.write_settings(client, path, text, new)
    }

    fn write_settings(
        &mut self,
        client: HookClient,
        path: PathBuf,
        present: String,
        new: String,
    ) -> anyhow::Result<()> {
        let target = dunce::canonicalize(&path);
        if target.is_ok() {
            ensure_replaceable(&path)?;
        }
        self.changes
            .folder(path.parent().unwrap_or(&path).to_owned(), 0o700);
        self.changes.file(
            target.unwrap_or_else(|_| path.clone()),
            new,
            Access::AsBefore(0o600),
        );
        self.hooks.push((client.name(), path.clone()));
        self.changed.push((path, present));
        Ok(())
    }
}

//! The part of a plan that puts the hook into the user's settings of her clients, or takes it out.

use super::{Plan, Request, discovery::ClientFiles, guards::Hooks, program::Program, shown, undo};
use crate::{
    client_files::{
        changes::{Access, ensure_replaceable},
        hooks::{self, HookClient},
        read,
        startup::HookGap,
    },
    hash::fingerprint,
};
use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use std::path::PathBuf;

/// The copy of the settings as they were without the hook. It is empty if there was no such file.
/// The number is the version of this format.
const ORIGINAL: &str = "without-hook-1";

fn copy_path(client: HookClient) -> anyhow::Result<PathBuf> {
    let name = fingerprint(&client.settings().to_string_lossy());
    Ok(undo::folder()?.join(format!("{name}.{ORIGINAL}")))
}

/// The user's clients that could have the hook, and lack it.
pub(crate) fn clients_without_hook() -> Vec<&'static str> {
    let hooks = Hooks::read();
    let lacking = HookClient::all()
        .filter(|own| own.is_present() && hooks.gap(*own) == Some(&HookGap::Absent));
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
        let mut all = Hooks::read();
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
                Some(HookGap::Edited | HookGap::ProgramGone(_))
            );
            if request.installs_hooks || is_broken && request.files.is_empty() {
                let settings = self.install(client, program);
                all.foresee(
                    client,
                    &settings.with_context(|| {
                        format!("{} cannot take the hook", shown(&client.settings()))
                    })?,
                );
            }
        }
        Ok(all)
    }

    fn install(&mut self, client: HookClient, program: &Program) -> anyhow::Result<Value> {
        let text = read(&client.settings())?.unwrap_or_default();
        let present = hooks::parse(&text)?;
        let settings = client.with_hook(present.clone(), &program.path)?;
        if settings == present {
            return Ok(settings);
        }
        if hooks::installed_program(&present).is_none() {
            undo::keep(copy_path(client)?, &text, &mut self.changes);
        }
        if program.is_versioned() {
            self.remarks.push(format!(
                "warning: the hook gets the path {}, which has a version in it: run this again after an upgrade",
                program.path
            ));
        }
        self.write_settings(client, text, format!("{settings:#}\n"))?;
        Ok(settings)
    }

    /// Settings that have not changed otherwise get their first text back.
    pub(super) fn remove_hook(&mut self, client: HookClient) -> anyhow::Result<()> {
        let text = read(&client.settings())?.unwrap_or_default();
        // A mistake in settings that never had the hook is no concern of an undo.
        if !text.contains("tollgate") {
            return Ok(());
        }
        let present = hooks::parse(&text)?;
        if hooks::installed_program(&present).is_none() {
            return Ok(());
        }
        let rest = hooks::without_hook(present);
        let is_alike =
            |first: &String| hooks::parse(first).is_ok_and(|own| hooks::without_hook(own) == rest);
        let first = read(&copy_path(client)?)?.filter(is_alike);
        if first.as_ref().is_none_or(String::is_empty)
            && rest == json!({})
            && !client.settings().is_symlink()
        {
            self.removed.push(client.settings());
        }
        self.write_settings(client, text, first.unwrap_or_else(|| format!("{rest:#}\n")))
    }

    fn write_settings(
        &mut self,
        client: HookClient,
        present: String,
        new: String,
    ) -> anyhow::Result<()> {
        let path = client.settings();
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

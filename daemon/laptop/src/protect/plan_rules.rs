//! The part of a plan that concerns the user's rules: the baseline and each server's files.

use super::{
    Plan, ServerRow, exceptions,
    located::LocatedEntry,
    policy_folder::has_rules,
    registry::Registry,
    rules::{BASELINE, BaselineFile, POLICY},
    server::ProtectedServer,
    shown,
};
use daemon_config::client_files::{changes::Access, read};
use proto::{
    mask::DataKind,
    policy::{Baseline, Posture},
};
use std::path::PathBuf;

impl Plan {
    /// Registers an entry, and says which rules it has and no longer has.
    pub(super) fn add_entry(
        &mut self,
        entry: &LocatedEntry,
        row: &mut ServerRow,
        registry: &mut Registry,
    ) {
        let found = registry.enter(entry);
        let name = &entry.identity.name;
        let mut policies = registry.applicable(&found.all(), None, None).policies();
        if policies.len() > 1 {
            self.remarks.push(format!(
                "all of these policies apply to {name} ({}): {}",
                row.client,
                Vec::from_iter(policies.iter().map(|path| shown(path))).join(", ")
            ));
        }
        let server = &registry.servers[found.own[0]];
        if !server.has_policy {
            for path in left_behind(registry, server).filter(|own| !policies.contains(own)) {
                self.remarks.push(format!(
                    "warning: {} has rules for {name} of a project that cannot be found, and they do not apply here. \
                     If this is that project, copy the file to {}",
                    shown(&path),
                    shown(&policies[0])
                ));
            }
        }
        row.policy = Some(policies.remove(0));
        row.other_policies = policies;
        let exceptions = exceptions::of_entry(registry, entry, &found);
        if !exceptions.holding.is_empty() {
            self.remarks.push(format!(
                "{name} ({}) keeps these exceptions, which --revoke removes: {}",
                row.client,
                exceptions.holding.join("; ")
            ));
        }
        row.lapsed_exceptions = exceptions.lapsed;
        self.remarks.extend(row.lapsed_exceptions.iter().map(|tool| {
            format!(
                "the exception for {name}/{tool} has lapsed, because it was given under the hook or for another command, URL, variable or clone: \
                 give it again, or remove it with --revoke"
            )
        }));
    }

    /// Checks the files of a server, and gives it a policy unless it has one.
    pub(super) fn add_rules(&mut self, server: &mut ProtectedServer) -> anyhow::Result<()> {
        let path = server.policy();
        if let Err(why) = server.stored_exceptions() {
            let warning = format!(
                "warning: {} does not start until its policy is corrected: {why:#}",
                proto::printable::line(&server.name)
            );
            self.remarks.extend(warning.lines().map(String::from));
        }
        if read(&path)?.is_none() {
            if server.has_policy {
                self.remarks.push(format!(
                    "warning: {} had vanished, and the new one has no rules",
                    shown(&path)
                ));
                self.changes_baseline = true;
            }
            let place = server
                .scope
                .clones()
                .next()
                .map(|clone| format!(" in {}, its worktrees and other clones", shown(clone)));
            let about = format!(
                "The policy of {}{}.",
                server.name,
                place.unwrap_or_default()
            );
            let text = format!(
                "# {}\n# The baseline applies as well, and the running server follows a change at once.\n{POLICY}",
                about.replace(|c: char| !c.is_ascii_graphic(), " ")
            );
            self.changes
                .folder(path.parent().unwrap_or(&path).to_owned(), 0o700);
            self.changes.file(path, text, Access::Private);
        }
        server.has_policy = true;
        self.changes.folder(server.state(), 0o700);
        Ok(())
    }

    pub(super) fn add_baseline(&mut self, posture: Option<Posture>) -> anyhow::Result<()> {
        let file = BaselineFile::new()?;
        let written = read(&file.path)?;
        let mut text = written.clone().unwrap_or_else(|| BASELINE.to_owned());
        if let Some(posture) = posture {
            text = file.with_posture(&text, posture)?;
        }
        self.new_posture = posture.filter(|_| written.as_ref().is_some_and(|own| *own != text));
        self.effect = effect(&file.parse(&text)?);
        if posture.is_some() {
            self.effect += " This holds for all your protected servers.";
        }
        let has_vanished = written.is_none() && file.marker.exists();
        if has_vanished {
            self.remarks.push(format!(
                "warning: {} had vanished, and is written anew",
                shown(&file.path)
            ));
        }
        self.changes_baseline |= has_vanished || text != written.as_deref().unwrap_or(BASELINE);
        let is_needed = self.changes_baseline
            || !self.hooks.is_empty()
            || self.servers.iter().any(|row| row.policy.is_some());
        if is_needed && written.as_ref() != Some(&text) {
            let target = dunce::canonicalize(&file.path).unwrap_or(file.path);
            for (path, text) in [(target, text), (file.marker, String::new())] {
                self.changes
                    .folder(path.parent().unwrap_or(&path).to_owned(), 0o700);
                self.changes.file(path, text, Access::AsBefore(0o600));
            }
        }
        Ok(())
    }
}

/// The policies with rules that a new server may have had before. Nothing tells a moved folder
/// without commits or a protected entry from a new project.
fn left_behind(registry: &Registry, new: &ProtectedServer) -> impl Iterator<Item = PathBuf> {
    let lost = registry.servers.iter().filter(|own| {
        own.name == new.name
            && !own.scope.has_any_root()
            && own.scope.clones().any(|path| !path.exists())
    });
    lost.map(ProtectedServer::policy)
        .filter(|path| has_rules(path))
}

fn effect(baseline: &Baseline) -> String {
    let calls = match baseline.posture {
        Posture::Ask => "Reading and editing pass, dangerous calls ask you",
        Posture::ReadOnly => "Reading passes, all other calls are denied",
        Posture::Open => "All calls pass",
    };
    let masks_secrets = baseline
        .guards
        .masks
        .iter()
        .any(|mask| mask.find.contains(&DataKind::Secrets));
    format!(
        "{calls}, and secrets are {}masked.",
        if masks_secrets { "" } else { "not " }
    )
}

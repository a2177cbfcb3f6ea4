//! Decides what `protect` does with each entry. Nothing is written here.

use super::{
    Plan, ProtectArgs, ServerRow, State, discovery, entry, exceptions,
    located::LocatedEntry,
    registry::Registry,
    remote,
    rules::{BASELINE, BaselineFile, POLICY},
    server::ProtectedServer,
    shown, undo,
};
use crate::cli::{
    import::{
        app,
        changes::Access,
        document::{Document, Entry},
        edit,
        layers::Layers,
        origin::is_same,
        read,
    },
    is_in_cache,
};
use anyhow::{Context as _, bail, ensure};
use proto::{
    mask::DataKind,
    policy::{Baseline, Posture},
};
use serde_json::Value;
use std::{
    env,
    path::{Path, PathBuf},
};

pub(super) fn make(args: &ProtectArgs) -> anyhow::Result<Plan> {
    let (files, unreadable) = discovery::files(&args.files)?;
    let entries = || files.iter().flat_map(|file| &file.entries);
    ensure!(
        entries().next().is_some() || !unreadable.is_empty(),
        "no MCP server was found in the files of your clients or of this project: name a file, as in `tollgate protect servers.json`"
    );
    for name in &args.include {
        ensure!(
            entries().any(|entry| entry.name == *name),
            "--include: no server is called `{name}` here"
        );
    }
    let mut plan = Plan::default();
    let program = Program::find()?;
    let mut registry = Registry::load()?;
    for file in &files {
        plan.add_file(file, args, &program, &mut registry)
            .with_context(|| file.path.display().to_string())?;
    }
    // A server's policy also restricts its namesakes where they are started outside their projects.
    for server in &mut registry.servers {
        let path = server.policy();
        let is_used = |row: &ServerRow| {
            row.policy
                .iter()
                .chain(&row.other_policies)
                .any(|own| *own == path)
        };
        if plan.servers.iter().any(is_used)
            || server.has_policy && entries().any(|entry| entry.name == server.name)
        {
            plan.add_rules(server)?;
        }
    }
    plan.registry = Some(registry);
    plan.servers.extend(unreadable);
    plan.add_baseline(args.posture)?;
    if is_in_cache(&program.path) && !plan.changed.is_empty() {
        bail!(
            "nothing was changed: {} is in a cache that may be deleted, and your servers would not start then. \
             Install Tollgate, and run this again",
            program.path
        );
    }
    Ok(plan)
}

/// How an entry can start this program.
struct Program {
    path: String,
    is_in_path: bool,
}

impl Program {
    /// A link in the PATH outlasts an upgrade, and the file behind it may not.
    fn find() -> anyhow::Result<Self> {
        let own = env::current_exe().context("this program's own path is not known")?;
        let folders = env::var_os("PATH").unwrap_or_default();
        let candidates = env::split_paths(&folders).map(|folder| {
            folder
                .join("tollgate")
                .with_extension(env::consts::EXE_EXTENSION)
        });
        let first = candidates
            .into_iter()
            .find(|path| path.is_absolute() && path.is_file());
        // The npm package has a script there, which starts this program.
        let is_this =
            |path: &PathBuf| is_same(path, &own) || own.iter().any(|name| name == "node_modules");
        let found = first.filter(is_this);
        Ok(Self {
            is_in_path: found.is_some(),
            path: found
                .filter(|path| is_same(path, &own))
                .unwrap_or(own)
                .display()
                .to_string(),
        })
    }

    /// A team can commit a project's file only with the name. A user's client may have another PATH
    /// than this terminal.
    fn for_entry(&self, file: &Document, entry: &Entry) -> &str {
        let is_found = self.is_in_path && entry::variable(&entry.value, "PATH").is_none();
        if file.origin.is_of_project && is_found {
            "tollgate"
        } else {
            &self.path
        }
    }
}

impl Plan {
    fn add_file(
        &mut self,
        file: &Document,
        args: &ProtectArgs,
        program: &Program,
        registry: &mut Registry,
    ) -> anyhow::Result<()> {
        let layers = Layers::around(file);
        let mut replacements = Vec::new();
        for entry in &file.entries {
            let mut row = ServerRow::new(file, entry.title(), State::Protected);
            let program = program.for_entry(file, entry);
            let new = if entry::identity_in(&entry.value).is_none() {
                replacement(file, entry, args, &layers, program).map(Some)
            } else if has_lost_program(entry) {
                entry::with_program(&entry.value, program).map(Some)
            } else {
                Ok(None)
            };
            match new {
                Ok(new) => {
                    let located =
                        LocatedEntry::new(file, entry, new.as_ref().unwrap_or(&entry.value))?;
                    let name = &located.identity.name;
                    if entry::identity(file, entry).name.as_ref() != Some(name) {
                        self.remarks.push(format!(
                            "{} has the policy of {name}: for one of its own, change its --name in {}",
                            entry.title(),
                            shown(&file.path)
                        ));
                    }
                    self.add_entry(&located, &mut row, registry);
                    if let Some(value) = new {
                        replacements.push((entry, value));
                        row.state = State::New;
                    }
                }
                Err(why) => {
                    row.state = State::NotProtected;
                    row.why = Some(format!("{why:#}"));
                }
            }
            self.servers.push(row);
        }
        if replacements.is_empty() {
            return Ok(());
        }
        let has_path = replacements
            .iter()
            .any(|(entry, _)| program.for_entry(file, entry) != "tollgate");
        if has_path && file.origin.is_of_project {
            self.remarks.push(format!(
                "warning: {} gets the path {}, because its client would not find `tollgate` by name. Before you commit the file, \
                 put Tollgate into the PATH, and run --undo and this again",
                shown(&file.path),
                program.path
            ));
        }
        let changed = edit::replace(file, &replacements)?;
        undo::keep_original(file, &mut self.changes)?;
        self.changes.file(
            dunce::canonicalize(&file.path)?,
            changed,
            Access::AsBefore(0o600),
        );
        self.changed.push((file.path.clone(), file.text.clone()));
        Ok(())
    }

    /// Registers an entry, and says which rules it has and no longer has.
    fn add_entry(&mut self, entry: &LocatedEntry, row: &mut ServerRow, registry: &mut Registry) {
        let found = registry.enter(entry);
        let name = &entry.identity.name;
        let all = found.own.iter().chain(&found.possible);
        let mut policies = Vec::from_iter(all.map(|&at| registry.servers[at].policy()));
        if policies.len() > 1 {
            self.remarks.push(format!(
                "all of these policies apply to {name} ({}): {}",
                row.client,
                Vec::from_iter(policies.iter().map(|path| shown(path))).join(", ")
            ));
        }
        row.policy = Some(policies.remove(0));
        row.other_policies = policies;
        row.lapsed_exceptions = exceptions::lapsed(registry, entry, &found);
        self.remarks.extend(row.lapsed_exceptions.iter().map(|tool| {
            format!(
                "the exception for {name}/{tool} has lapsed, because it was given for another command, URL, variable or clone: \
                 give it again with --allow, or remove it in ~/.config/tollgate/exceptions"
            )
        }));
    }

    /// Checks the files of a server, and gives it a policy unless it has one.
    fn add_rules(&mut self, server: &mut ProtectedServer) -> anyhow::Result<()> {
        let path = server.policy();
        let exceptions = read(&server.exceptions())?.unwrap_or_default();
        if let Err(why) = exceptions::in_force(server, &exceptions, None) {
            self.remarks.push(format!(
                "warning: {} does not start until its exceptions are corrected: {why:#}",
                server.name
            ));
        }
        if let Some(text) = read(&path)? {
            let shown = path.display().to_string();
            if let Err(why) = proto::policy::load(&text) {
                let problems = proto::policy::report::problems_text(&why, &shown);
                self.remarks.push(format!(
                    "warning: {} does not start until its policy is corrected: {}",
                    server.name,
                    problems.trim_end()
                ));
            }
        } else {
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

    fn add_baseline(&mut self, posture: Option<Posture>) -> anyhow::Result<()> {
        let file = BaselineFile::new()?;
        let written = read(&file.path)?;
        let mut text = written.clone().unwrap_or_else(|| BASELINE.to_owned());
        if let Some(posture) = posture {
            text = file.with_posture(&text, posture)?;
        }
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
        let is_needed =
            self.changes_baseline || self.servers.iter().any(|row| row.policy.is_some());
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

/// Whether Tollgate is no longer where a protected entry says.
fn has_lost_program(entry: &Entry) -> bool {
    let program = app::command(&entry.value).0.as_str().map(Path::new);
    program.is_some_and(|path| path.is_absolute() && !path.exists())
}

/// An error says why the entry stays, and what to do.
fn replacement(
    file: &Document,
    entry: &Entry,
    args: &ProtectArgs,
    layers: &Layers,
    program: &str,
) -> anyhow::Result<Value> {
    ensure!(
        !app::is_wrapped(&entry.value),
        "it has a `tollgate wrap` of its own, whose policy applies in the place of your baseline"
    );
    ensure!(
        !entry.is_imported(),
        "it leads to a gateway, whose rules apply in the place of your baseline"
    );
    if let Some(why) = layers.conflict(entry, !entry.value["command"].is_null()) {
        bail!(why.replace("import again", "run this again"));
    }
    let identity = entry::identity(file, entry);
    let new = entry::protected(file.origin.app, &entry.value, &identity, program)?;
    match remote::doubt(&entry.value, &entry.name) {
        Some(why) if !args.include.contains(&entry.name) => bail!(why),
        _ => Ok(new),
    }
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

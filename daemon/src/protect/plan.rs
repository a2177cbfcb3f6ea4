//! Collects all that `protect` changes. Nothing is written here.

use super::{
    Plan, Request, ServerRow, State, discovery, entry,
    located::LocatedEntry,
    program::Program,
    registry::Registry,
    shown,
    survey::{Decision, Survey},
    undo,
};
use crate::client_files::{
    app,
    changes::Access,
    document::Document,
    edit::{self, Replacements},
    git, is_in_cache,
};
use anyhow::{Context as _, bail, ensure};

pub(super) fn make(args: &Request) -> anyhow::Result<Plan> {
    let files = discovery::files(&args.files)?;
    let entries = || files.documents.iter().flat_map(|file| &file.entries);
    for name in &args.include {
        ensure!(
            entries().any(|entry| entry.name == *name),
            "--include: no server is called `{name}` here"
        );
    }
    let mut plan = Plan::default();
    let mut registry = Registry::load()?;
    let mut survey = Survey::new(&files, &registry, &args.include, args.checks)?;
    for file in &files.documents {
        plan.add_file(file, &mut survey, &mut registry)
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
    if args.files.is_empty() {
        plan.servers.extend(survey.others(&files));
    }
    ensure!(
        !plan.servers.is_empty(),
        "no MCP server was found in the files of your clients or of this project: name a file, as in `tollgate protect servers.json`"
    );
    plan.remarks.extend(survey.warnings);
    plan.changes.folder(undo::folder()?, 0o700);
    plan.add_baseline(args.posture)?;
    let program = survey.program;
    if is_in_cache(&program.path) && !plan.changed.is_empty() {
        bail!(
            "nothing was changed: {} is in a cache that may be deleted, and your servers would not start then. \
             Install Tollgate, and run this again",
            program.path
        );
    }
    Ok(plan)
}

impl Plan {
    fn add_file(
        &mut self,
        file: &Document,
        survey: &mut Survey<'_>,
        registry: &mut Registry,
    ) -> anyhow::Result<()> {
        let decisions = survey.decide(file);
        let replacements = Vec::from_iter(
            decisions
                .iter()
                .filter_map(|own| Some((own.entry, own.new.clone()?))),
        );
        let failure = self.change_file(file, &replacements, &survey.program).err();
        for Decision {
            entry,
            mut row,
            new,
        } in decisions
        {
            if let Some(why) = failure.as_ref().filter(|_| new.is_some()) {
                row.leave(format!("{} cannot be changed: {why:#}", shown(&file.path)));
            }
            if row.state != State::NotProtected {
                let located = LocatedEntry::new(file, entry, new.as_ref().unwrap_or(&entry.value))?;
                let name = &located.identity.name;
                if entry::identity(file, entry).name.as_ref() != Some(name) {
                    self.remarks.push(format!(
                        "{} has the policy of {name}: for one of its own, change its --name in {}",
                        entry.title(),
                        shown(&file.path)
                    ));
                }
                self.add_entry(&located, &mut row, registry);
            }
            self.servers.push(row);
        }
        Ok(())
    }

    fn change_file(
        &mut self,
        file: &Document,
        replacements: &Replacements<'_>,
        program: &Program,
    ) -> anyhow::Result<()> {
        if replacements.is_empty() {
            return Ok(());
        }
        let changed = edit::replace(file, replacements)?;
        let target = dunce::canonicalize(&file.path)?;
        undo::keep_original(file, &mut self.changes)?;
        let name = shown(&file.path);
        let path = &program.path;
        if git::is_tracked(&target) {
            self.remarks.push(format!(
                "warning: git tracks {name}. If you commit this change, your colleagues will need Tollgate too, or these \
                 servers will not start for them"
            ));
        }
        let has_path = replacements
            .iter()
            .any(|(_, new)| app::command(new).0 == path);
        if has_path && file.origin.is_of_project {
            self.remarks.push(format!(
                "warning: {name} gets the path {path}, because its client would not find `tollgate` by name. Before you commit the file, \
                 put Tollgate into the PATH, and run --undo and this again"
            ));
        } else if has_path && program.is_versioned() {
            self.remarks.push(format!("warning: {name} gets the path {path}, which has a version in it: run this again after an upgrade"));
        }
        self.changes.file(target, changed, Access::AsBefore(0o600));
        self.changed.push((file.path.clone(), file.text.clone()));
        Ok(())
    }
}

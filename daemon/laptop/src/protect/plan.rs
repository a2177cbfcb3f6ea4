//! Collects all that `protect` changes. Nothing is written here.

use super::{
    Plan, Request, ServerRow, State, discovery, entry,
    guards::Hooks,
    hook::{HookedServer, ListableEntry},
    located::LocatedEntry,
    program::Program,
    registry::Registry,
    repository::real_path,
    shown,
    survey::{Decision, Survey},
    undo,
};
use anyhow::{Context as _, bail, ensure};
use daemon_config::client_files::{
    app,
    changes::Access,
    document::Document,
    edit::{self, Replacements},
    git,
    hooks::{HookClient, ResultForm},
    is_in_cache,
};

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
    let hooks = plan.add_hooks(args, &files, &survey.program)?;
    for file in &files.documents {
        plan.add_file(file, args, &hooks, &mut survey, &mut registry)
            .with_context(|| file.path.display().to_string())?;
    }
    if args.files.is_empty() {
        plan.servers.extend(survey.others(&files));
    }
    hooks.cover(&mut plan.servers);
    for row in plan
        .servers
        .iter_mut()
        .filter(|row| row.state == State::Hooked)
    {
        let listable = row.add_hooked(&files, &mut registry);
        plan.listable
            .extend(listable.filter(|_| row.not_started.is_none()));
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
    plan.unseen = hooks.unseen();
    ensure!(
        !plan.servers.is_empty() || hooks.is_any_installed(),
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

impl ServerRow {
    /// Gives a server that only the hook guards its policy, so that its user can find that before
    /// the first call. One that is no entry of these files gets it with that call.
    fn add_hooked(
        &mut self,
        files: &discovery::ClientFiles,
        registry: &mut Registry,
    ) -> Option<anyhow::Result<ListableEntry>> {
        let file = files.documents.iter().find(|own| own.path == self.file)?;
        let mut entries = file.entries.iter();
        let entry = entries.find(|own| Some(own.title()) == self.name)?;
        let folder = self.project.clone().or_else(std::env::home_dir)?;
        let client = HookClient::of(self.app)?;
        let server = HookedServer::find(client, &entry.name, None, &real_path(&folder));
        let rules = registry.note_hooked(&server);
        self.other_policies = rules.policies();
        self.policy = Some(self.other_policies.remove(0));
        let listable = ListableEntry::new(file, entry, &server, &rules);
        Some(listable.with_context(|| format!("{} ({})", self.title(), self.client)))
    }
}

impl Plan {
    fn add_file(
        &mut self,
        file: &Document,
        request: &Request,
        hooks: &Hooks,
        survey: &mut Survey<'_>,
        registry: &mut Registry,
    ) -> anyhow::Result<()> {
        let mut decisions = survey.decide(file);
        let project = file.origin.is_of_project.then_some(&*file.origin.base);
        let app = file.origin.app;
        let is_hooked = hooks.will_be_active(app, project);
        if request.spares_tracked && is_hooked && git::is_tracked(&real_path(&file.path)) {
            let form = HookClient::of(app).map(|own| own.habits().result_form);
            let of_scripts = if form == Some(ResultForm::WholeOrFailure) {
                ", and under the hook a masked result ends the agent's script"
            } else {
                ""
            };
            let is_spared = |own: &&mut Decision<'_>| {
                own.new.is_some()
                    && entry::identity_in(&own.entry.value).is_none()
                    && !request.include.contains(&own.entry.name)
            };
            for decision in decisions.iter_mut().filter(is_spared) {
                decision.new = None;
                decision.row.leave(format!(
                    "git tracks its file, which therefore stays as it is. Masks are promised only through `wrap`{of_scripts}: \
                     `tollgate protect {}` rewrites the file all the same",
                    shown(&file.path)
                ));
                if !hooks.is_active(app, project) {
                    decision.row.state = State::Hooked;
                    let row = &decision.row;
                    self.awaiting_review
                        .push(format!("{} ({})", row.title(), row.client));
                }
            }
        }
        let replacements = Vec::from_iter(
            decisions
                .iter()
                .filter_map(|own| Some((own.entry, own.new.clone()?))),
        );
        let failure = self
            .change_file(file, &replacements, &survey.program, is_hooked)
            .err();
        for Decision {
            entry,
            mut row,
            new,
        } in decisions
        {
            if let Some(why) = failure.as_ref().filter(|_| new.is_some()) {
                row.leave(format!("{} cannot be changed: {why:#}", shown(&file.path)));
            }
            if !matches!(row.state, State::NotProtected | State::Hooked) {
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
        is_hooked: bool,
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
            if !is_hooked {
                self.remarks.push(format!(
                    "warning: while {name} is not committed, its servers are not guarded in a new worktree or after `git stash`, \
                     unless their client has the hook"
                ));
            }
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

//! Decides what becomes of each entry. Nothing is written here.

use super::{
    ImportArgs, app,
    changes::Changes,
    clients::App,
    command_line::CommandLine,
    document::{Document, Entry, unreadable},
    edit::Replacements,
    git::Ignored,
    layers::Layers,
    names, origin, quoted, read, server,
    setup::{self, CONFIG, Setup},
    wrap,
};
use anyhow::{Context as _, bail, ensure};
use daemon_base::file;
use daemon_config::client_files::{
    connection,
    obstacles::{self, Mediator},
    startup::{EntryKey, Startup},
};
use std::{
    collections::HashMap,
    path::{Path, absolute},
};

/// Most names in one remark.
const NAMES_MAX: usize = 8;

#[derive(Default)]
pub(super) struct Plan<'a> {
    pub entries: Replacements<'a>,
    /// All files but the client's own.
    pub changes: Changes,
    pub ignored: Ignored,
    /// Whether the new entries have tokens.
    pub has_tokens: bool,
    /// Whether the gateway's configuration changes.
    pub is_configured: bool,
    /// A warning for each server that could replace a policy which this plan writes.
    pub exposures: Vec<String>,
    /// Whether an entry stays although its user has not asked for that.
    leaves_entries: bool,
}

/// The files of `--policy`, by the keys of their entries.
type Policies<'a> = HashMap<&'a [String], &'a str>;

pub(super) fn make<'a>(args: &'a ImportArgs, file: &'a Document) -> anyhow::Result<Plan<'a>> {
    let policies = policies(args, file)?;
    let mut plan = Plan::default();
    let mut new: Vec<_> = file.entries.iter().filter(|e| !e.is_imported()).collect();
    for name in &args.skip {
        for entry in named(args, file, "--skip", name)? {
            ensure!(
                !entry.is_imported(),
                "--skip: `{name}` is imported already: run --undo first"
            );
            new.retain(|other| other.keys != entry.keys);
            plan.stays(entry, "it is named by --skip");
        }
    }
    for entry in file.imported() {
        match policies.get(&*entry.keys) {
            Some(policy) if app::is_wrapped(&entry.value) => {
                let changed = wrap::with_policy(entry, policy)?;
                plan.remark(entry, format!("has the policy {policy}"));
                if !setup::masks(policy) {
                    plan.remark(
                        entry,
                        "that policy masks no secrets in the results of all tools",
                    );
                }
                if changed != entry.value {
                    plan.entries.push((entry, changed));
                }
            }
            Some(_) if args.wrap => bail!(
                "--policy: `{}` leads to a gateway: leave out --wrap",
                entry.name
            ),
            _ => {}
        }
    }
    let mut layers = Layers::around(file);
    plan.changes.said.append(&mut layers.unreadable);
    let program = std::env::current_exe()?.display().to_string();
    let app = file.origin.app;
    let here = Vec::from_iter(std::env::current_dir());
    let mut startup = Startup::read(&[app], std::slice::from_ref(file), &here, &[]);
    new.retain(|entry| {
        let planned = if args.wrap {
            serde_json::json!({ "command": program, "args": ["wrap", entry.name] })
        } else {
            app.entry(
                true,
                &entry.value,
                &names::server(&entry.name),
                "",
                &program,
            )
        };
        let conflict = layers.conflict(entry, args.wrap).or_else(|| {
            let tried = startup.rewrite(&EntryKey::of(file, entry), &entry.value, &planned);
            tried.err().map(|why| why.to_string())
        });
        conflict.inspect(|why| plan.stays(entry, why)).is_none()
    });
    if file.origin.is_assumed && !args.wrap && !new.is_empty() {
        plan.changes.said.push(assumption(args, file, &new)?);
    }
    match args.wrap {
        true => plan.wrap(args, file, &new, &policies, &program)?,
        false => plan.configure(args, file, &new, &policies, &program)?,
    }
    if plan.leaves_entries {
        plan.changes.said.push(format!(
            "remark: `tollgate protect {}` may guard what stays, and leaves it to its client to start",
            quoted(&args.file)
        ));
    }
    if !args.wrap && plan.entries.is_empty() && file.imported().next().is_none() {
        let mut lines = plan.changes.said;
        let shown = args.file.display();
        let first = format!("{shown}: there is no server in it that can be imported");
        lines.insert(0, first);
        let lines: Vec<_> = lines.iter().map(|l| proto::printable::line(l)).collect();
        bail!(lines.join("\n"));
    }
    plan.name_weak_spots(file, &layers, &program);
    Ok(plan)
}

/// Says which client a file of unknown origin is taken to belong to. `--write` is refused if the file shows that the guess
/// would break it.
fn assumption(args: &ImportArgs, file: &Document, new: &[&Entry]) -> anyhow::Result<String> {
    let shown = args.file.display();
    let advice = "name its client, or one that reads the same entries, with --client; `tollgate import --help` lists them";
    if let Some(project) = origin::above_settings(&file.path).filter(|_| args.write) {
        let is_in_project = |word: &String| {
            let path = Path::new(word);
            !word.is_empty()
                && path.is_relative()
                && project.join(path).exists()
                && !file.origin.base.join(path).is_file()
        };
        for entry in new {
            let mut words = Vec::from_iter(entry.value["cwd"].as_str().map(str::to_owned));
            if let Ok(line) = CommandLine::of(&entry.value) {
                words.extend(Some(line.program).filter(|program| program.contains('/')));
                let modules = line.args.windows(2).filter(|pair| pair[0] == "-m");
                words.extend(modules.map(|pair| format!("{}.py", pair[1].replace('.', "/"))));
                words.extend(line.args);
            }
            // This key is that of Roo Code and its forks, and Roo Code rejects Claude Code's `type`.
            let key = entry
                .value
                .get("alwaysAllow")
                .map(|_| "alwaysAllow".to_owned());
            if let Some(sign) = words.into_iter().find(is_in_project).or(key) {
                let doubt = format!(
                    "{shown}: its client cannot be identified, and `{sign}` in `{}` depends on it",
                    entry.name
                );
                bail!("{}: {advice}", proto::printable::line(&doubt));
            }
        }
    }
    Ok(format!(
        "warning: the client of {shown} cannot be identified, so it is taken for a file of Claude Code in the project {}. If it is \
         not, {}{advice}",
        file.origin.base.display(),
        if args.write { "run --undo, and " } else { "" }
    ))
}

fn policies<'a>(args: &'a ImportArgs, file: &'a Document) -> anyhow::Result<Policies<'a>> {
    let mut policies = Policies::new();
    for (name, path) in &args.policies {
        let about = || format!("--policy: {path}");
        let policy = file::document(Path::new(path)).with_context(about)?;
        proto::policy::load(&policy)
            .map_err(unreadable)
            .with_context(about)?;
        let entries = named(args, file, "--policy", name)?.into_iter();
        policies.extend(entries.map(|entry| (&*entry.keys, path.as_str())));
    }
    Ok(policies)
}

/// The entries that an option means: by the gateway's name for a server, or by the client's.
fn named<'a>(
    args: &ImportArgs,
    file: &'a Document,
    option: &str,
    name: &str,
) -> anyhow::Result<Vec<&'a Entry>> {
    let readings: [&dyn Fn(&Entry) -> bool; 3] = [
        &|entry| app::endpoint(&entry.value) == Some(name),
        &|entry| entry.name == name,
        &|entry| names::server(&entry.name) == name,
    ];
    let mut found = readings.iter().map(|is_meant| {
        let entries = file.entries.iter();
        entries.filter(|entry| is_meant(entry)).collect::<Vec<_>>()
    });
    found.find(|found| !found.is_empty()).with_context(|| {
        let names: Vec<_> = file.entries.iter().map(|e| e.name.clone()).collect();
        let (shown, names) = (args.file.display(), listed(&names));
        format!("{option}: {shown} has no server `{name}`; it has: {names}")
    })
}

impl<'a> Plan<'a> {
    fn remark(&mut self, entry: &Entry, what: impl std::fmt::Display) {
        let remark = format!("remark: {}: {what}", entry.title());
        self.changes.said.push(remark);
    }

    fn stays(&mut self, entry: &Entry, why: impl std::fmt::Display) {
        let remark = format!("remark: {}", entry.stays(why));
        self.changes.said.push(remark);
    }

    /// Says how the new entries can lose their effect.
    fn name_weak_spots(&mut self, file: &Document, layers: &Layers, program: &str) {
        let said = &mut self.changes.said;
        for (entry, _) in &self.entries {
            said.extend(
                layers
                    .bypass(entry)
                    .map(|what| format!("remark: {}: {what}", entry.title())),
            );
        }
        if !self.entries.is_empty()
            && matches!(file.origin.app, App::ClaudePlugin | App::GeminiExtension)
        {
            said.push("warning: an update of the plugin or extension replaces this file, and its servers then have no policy: import the new one".into());
        }
        if daemon_config::client_files::is_in_cache(program)
            && self
                .entries
                .iter()
                .any(|(_, new)| app::command(new).0 == program)
        {
            said.push(format!(
                "warning: the entries start {program}, which is in a cache and may be deleted: install Tollgate, run --undo, \
                 and import again"
            ));
        }
    }

    fn wrap(
        &mut self,
        args: &ImportArgs,
        file: &Document,
        new: &[&'a Entry],
        policies: &Policies<'_>,
        program: &str,
    ) -> anyhow::Result<()> {
        let folder = absolute(&args.folder)?.join("policies");
        let here = absolute("policies")?;
        for &entry in new {
            let line = wrap::command(entry).and_then(|line| {
                obstacles::check(file.origin.app, entry, Mediator::Wrap).map(|()| line)
            });
            let line = match line {
                Ok(line) => line,
                Err(why) => {
                    self.stays(entry, why);
                    self.leaves_entries = true;
                    continue;
                }
            };
            let named = policies.get(&*entry.keys).map(|path| (*path).to_owned());
            let named = named.or(line.policy.clone());
            let is_own = named.is_none();
            let is_here = args.out.is_none()
                && !wrap::has_policy(file, entry, &line, &folder)
                && wrap::has_policy(file, entry, &line, &here);
            let folder = if is_here { &here } else { &folder };
            let policy =
                named.unwrap_or_else(|| wrap::own_policy(entry, folder, &mut self.changes));
            let warnings = wrap::warnings(file, entry, &line, &policy);
            if is_own {
                self.exposures.extend_from_slice(&warnings);
            }
            let warnings = warnings
                .iter()
                .map(|warning| format!("warning: {warning}, or import with --out"));
            self.changes.said.extend(warnings);
            let wrapped = wrap::wrapped(entry, line, program, &policy);
            self.entries.push((entry, wrapped));
        }
        Ok(())
    }

    /// Adds the client's servers to the gateway's files.
    fn configure(
        &mut self,
        args: &ImportArgs,
        file: &Document,
        new: &[&'a Entry],
        policies: &Policies<'_>,
        program: &str,
    ) -> anyhow::Result<()> {
        let path = args.folder.join(CONFIG);
        let config = if args.force { None } else { read(&path)? };
        let mut setup = Setup::new(&args.folder, config, args.force, client_name(args, file)?)
            .with_context(|| path.display().to_string())?;
        if args.system {
            setup.serve_system(args.policies.iter().map(|(_, file)| Path::new(file)))?;
        }
        let label = |entry: &Entry| setup::label(&file.path, &entry.title());
        for entry in file.imported().filter(|e| !app::is_wrapped(&e.value)) {
            setup.name_client(&label(entry), app::token(&entry.value));
            setup.check_token(&entry.name, &label(entry), app::token(&entry.value));
            if let Some(policy) = policies.get(&*entry.keys) {
                let server = app::endpoint(&entry.value).unwrap_or_default();
                ensure!(
                    setup.attach(server, &label(entry), app::token(&entry.value), policy)?,
                    "--policy: {} has no grant for `{}`: name the folder of its first import with --out",
                    path.display(),
                    entry.name
                );
            }
        }
        let mut has_commands = false;
        let mut without_project = Vec::new();
        for &entry in new {
            let policy = policies.get(&*entry.keys).copied();
            let added = server::translate(file, entry).and_then(|mut server| {
                connection::carry_over(file.origin.app, &mut server.keys)?;
                let added = setup.add(&entry.name, &label(entry), &server, policy)?;
                Ok((server, added))
            });
            let (server, (name, token)) = match added {
                Ok(added) => added,
                Err(why) => {
                    self.stays(entry, why);
                    self.leaves_entries = true;
                    continue;
                }
            };
            server
                .remarks
                .iter()
                .for_each(|what| self.remark(entry, what));
            let new =
                file.origin
                    .app
                    .entry(file.origin.is_assumed, &entry.value, &name, &token, program);
            self.entries.push((entry, new));
            self.has_tokens = true;
            if server.keys.contains_key("command") {
                has_commands = true;
                without_project.extend((!server.keys.contains_key("dir")).then_some(name));
            }
        }
        let mut remarks = std::mem::take(&mut setup.remarks);
        let client = file.origin.app.client();
        if self.has_tokens && client.may_send_roots {
            remarks.push(
                "servers receive the client's roots, as before, and some open every folder that these name: delete a \
                 server's `roots: client` to keep it to the folders in its arguments"
                    .into(),
            );
        }
        if has_commands && file.origin.passes_environment(&file.path) {
            remarks.push(format!(
                "{} may give commands its whole environment. The gateway passes on PATH, HOME and what `pass_env` names: \
                 add to that what a server needs besides",
                client.name
            ));
        }
        if !without_project.is_empty() {
            remarks.push(format!(
                "{}: started in the gateway's working directory, because the file belongs to no project; `dir` names another",
                listed(&without_project)
            ));
        }
        remarks.extend(policy_advice(args, &setup.unrestricted));
        let remarks = remarks.iter().map(|remark| format!("remark: {remark}"));
        self.changes.said.extend(remarks);
        self.is_configured = setup.is_changed();
        if self.is_configured {
            self.exposures = setup.write(&mut self.changes, &mut self.ignored)?;
        }
        Ok(())
    }
}

/// The caller that a file's grants stand for. A system's gateway serves the clients of many users.
fn client_name(args: &ImportArgs, file: &Document) -> anyhow::Result<String> {
    let name = file.origin.app.client().name;
    if !args.system {
        return Ok(name.to_owned());
    }
    let user = cluster_platform::sys::user_of(&file.path.metadata()?);
    Ok(format!("{name} of uid {}", user.unwrap_or_default()))
}

/// The way from `allow-all` to a policy, in commands that work as they are printed.
fn policy_advice(args: &ImportArgs, unrestricted: &[String]) -> Option<String> {
    let name = unrestricted.first()?;
    let policy = quoted(&args.folder.join(format!("{name}.policy.yaml")));
    let config = quoted(&args.folder.join(CONFIG));
    let out = quoted(&args.folder);
    let mut again = args.command();
    again += if args.write { " --write" } else { "" };
    again += if args.system { " --system" } else { "" };
    for name in &args.skip {
        again += &format!(" --skip {}", quoted(Path::new(name)));
    }
    Some(format!(
        "{}: every tool is allowed (`allow-all`). For a stricter policy run `tollgate policy draft {name} --config {config} \
         > {policy}`, read it, and run `{again} --out {out} --policy {name}={policy}`",
        listed(unrestricted)
    ))
}

fn listed(names: &[String]) -> String {
    match names.split_at_checked(NAMES_MAX) {
        Some((first, more @ [_, ..])) => format!("{} and {} more", first.join(", "), more.len()),
        _ => names.join(", "),
    }
}

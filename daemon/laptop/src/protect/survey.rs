//! Says of each server that a client finds whether it is protected, can be, or must stay as it is.

use super::{
    ServerRow, State, WrapChecks,
    discovery::{self, ClientFiles},
    entry,
    guards::{ClientGuard, Hooks},
    outdated_clients,
    program::Program,
    registry::Registry,
    remote, shown, undo,
};
use anyhow::{Context as _, bail, ensure};
use clap::ValueEnum as _;
use daemon_config::client_files::{
    app,
    changes::ensure_replaceable,
    clients::App,
    command_line::CommandLine,
    connection,
    document::{Document, Entry},
    layers::Layers,
    obstacles::{self, Mediator},
    quoted,
    startup::{DeclaredServer, EntryKey, OffReason, Provider, Startup},
};
use serde::Serialize;
use serde_json::Value;
use std::{
    collections::{HashMap, HashSet},
    path::Path,
};

/// The servers that the clients start on this machine.
#[derive(Debug, Default, Serialize)]
pub struct Coverage {
    pub clients: Vec<ClientGuard>,
    pub protected: Vec<ServerRow>,
    /// Only the hook guards these.
    pub hooked: Vec<ServerRow>,
    pub unprotected: Vec<ServerRow>,
    pub warnings: Vec<String>,
    /// A sentence for each client that still runs an older Tollgate.
    pub outdated: Vec<String>,
    /// A sentence on what is not guarded even so.
    #[serde(skip)]
    pub unseen: &'static str,
}

/// Reads the user's files, and those of the present project and of all that have been protected.
pub fn coverage(checks: WrapChecks) -> anyhow::Result<Coverage> {
    let registry = Registry::load()?;
    let files = discovery::everywhere(&registry.servers)?;
    let mut survey = Survey::new(&files, &registry, &[], checks)?;
    let mut rows = Vec::new();
    for file in &files.documents {
        for Decision { entry, mut row, .. } in survey.decide(file) {
            if row.state == State::New && entry::identity_in(&entry.value).is_some() {
                let command = protect_command(&row.file);
                row.leave(format!("its entry is out of date: run {command}"));
            }
            rows.push(row);
        }
    }
    rows.extend(survey.others(&files));
    rows.retain(|row| row.not_started.is_none());
    for row in rows.iter_mut().filter(|row| row.state == State::New) {
        row.leave(remedy_by_name(&row.file));
    }
    let hooks = Hooks::read(&files.folders);
    hooks.cover(&mut rows);
    let mut coverage = Coverage {
        clients: hooks.guards(&rows, &files.folders),
        warnings: survey.warnings,
        outdated: outdated_clients(),
        unseen: hooks.unseen(),
        ..Coverage::default()
    };
    for row in rows {
        match row.state {
            State::Protected => coverage.protected.push(row),
            State::Hooked => coverage.hooked.push(row),
            State::New | State::NotProtected | State::Restored => coverage.unprotected.push(row),
        }
    }
    Ok(coverage)
}

pub(super) struct Survey<'a> {
    startup: Startup,
    off: HashMap<EntryKey, OffReason>,
    included: &'a [String],
    checks: WrapChecks,
    pub program: Program,
    pub warnings: Vec<String>,
}

pub(super) struct Decision<'f> {
    pub entry: &'f Entry,
    pub row: ServerRow,
    /// What takes the entry's place.
    pub new: Option<Value>,
}

impl<'a> Survey<'a> {
    pub(super) fn new(
        files: &ClientFiles,
        registry: &Registry,
        included: &'a [String],
        checks: WrapChecks,
    ) -> anyhow::Result<Self> {
        let known = discovery::projects_of(&registry.servers);
        let startup = Startup::read(
            App::value_variants(),
            &files.documents,
            &files.folders,
            &known,
        );
        let servers = startup.servers().into_iter();
        let off = servers
            .filter_map(|(key, (_, off))| Some((key.clone(), off?)))
            .collect();
        Ok(Self {
            startup,
            off,
            included,
            checks,
            program: Program::find()?,
            warnings: Vec::new(),
        })
    }

    pub(super) fn decide<'f>(&mut self, file: &'f Document) -> Vec<Decision<'f>> {
        let layers = Layers::around(file);
        let decide = |entry: &'f Entry| {
            let key = EntryKey::of(file, entry);
            let mut row = ServerRow::of_entry(file, entry, State::Protected);
            row.not_started = self.off.get(&key).map(OffReason::to_string);
            if let Some((why, new)) = self.retraction(file, entry) {
                row.leave(why);
                return Decision { entry, row, new };
            }
            let new = if entry::identity_in(&entry.value).is_some() {
                self.review(file, entry, &key)
            } else {
                self.replacement(file, entry, &key, &layers).map(Some)
            };
            match &new {
                Ok(None) => {}
                Ok(Some(_)) => row.state = State::New,
                Err(why) => row.leave(format!("{why:#}")),
            }
            Decision {
                entry,
                row,
                new: new.ok().flatten(),
            }
        };
        file.entries.iter().map(decide).collect()
    }

    /// Why a protected URL is known to break or to leak, and the entry that takes the rewrite back.
    fn retraction(&mut self, file: &Document, entry: &Entry) -> Option<(String, Option<Value>)> {
        if !is_protected_url(&entry.value) {
            return None;
        }
        let app = file.origin.app;
        let first = undo::first_form(file, entry)
            .or_else(|| remote::presumed_first_form(app, &entry.value));
        let judged = first.as_ref().unwrap_or(&entry.value);
        let why = obstacles::check_effects(app, judged, Mediator::Wrap).err()?;
        let first = first.filter(|_| ensure_replaceable(&file.path).is_ok());
        let remedy = if first.is_some() {
            format!(
                "{} puts its URL back, after which only the hook applies its rules",
                protect_command(&file.path)
            )
        } else {
            "you must write its URL by hand".to_owned()
        };
        self.warnings.push(format!(
            "warning: {} in {} should not have been rewritten, and {remedy}: {why:#}",
            entry.title(),
            shown(&file.path)
        ));
        Some((format!("{why:#}"), first))
    }

    /// Warns if a protected entry would be left alone today. Mends its path of Tollgate, and the
    /// variables of its connection.
    fn review(
        &mut self,
        file: &Document,
        entry: &Entry,
        key: &EntryKey,
    ) -> anyhow::Result<Option<Value>> {
        let app = file.origin.app;
        let is_url = is_protected_url(&entry.value);
        // A command has kept its transport, so an unknown key is no reason to give up its rules.
        let check = if is_url {
            obstacles::check
        } else {
            obstacles::check_known_obstacles
        };
        let checked = check(app, entry, Mediator::Wrap).and_then(|()| {
            let first = undo::first_form(file, entry)
                .filter(|_| self.off.get(key) != Some(&OffReason::Denied));
            first.map_or(Ok(()), |first| {
                obstacles::check_doubtful_credentials(app, &first)?;
                check_certificate(app, &first)?;
                self.startup.compare(key, &first, &entry.value)
            })
        });
        if let Err(why) = checked {
            self.warnings.push(format!(
                "warning: {} in {} should not have been rewritten, which --undo takes back: {why:#}",
                entry.title(),
                shown(&file.path)
            ));
        }
        let mut new = None;
        if let Some(name) = remote::lost_variable(app, &entry.value).filter(|_| is_url) {
            self.warnings.push(format!(
                "warning: {} in {} does not get `{name}` from its client, which {} mends",
                entry.title(),
                shown(&file.path),
                protect_command(&file.path)
            ));
            new = Some(remote::with_connection(app, &entry.value));
        }
        let program = app::command(&entry.value).0.as_str().map(Path::new);
        if program.is_some_and(|path| path.is_absolute() && !path.exists()) {
            let present = new.as_ref().unwrap_or(&entry.value);
            new = Some(entry::with_program(
                present,
                self.program.for_entry(file, entry),
            )?);
        }
        if new.is_some() {
            ensure_replaceable(&file.path)?;
        }
        Ok(new)
    }

    /// An error says why the entry stays, and what to do.
    fn replacement(
        &mut self,
        file: &Document,
        entry: &Entry,
        key: &EntryKey,
        layers: &Layers,
    ) -> anyhow::Result<Value> {
        let value = &entry.value;
        let is_included = self.included.contains(&entry.name);
        ensure!(
            !app::is_wrapped(value),
            "it has a `tollgate wrap` of its own, with that command's policy"
        );
        if app::connects_elsewhere(value) {
            ensure!(
                is_included,
                "`tollgate connect` applies no rules: unless its URL is a gateway's, run `tollgate protect --include {}`",
                quoted(entry.name.as_ref())
            );
        } else if entry.is_imported() {
            bail!("it leads to a gateway, which has rules of its own");
        }
        if let Some(why) = layers.conflict(entry, !value["command"].is_null()) {
            bail!(why);
        }
        obstacles::check(file.origin.app, entry, Mediator::Wrap)?;
        check_certificate(file.origin.app, value)?;
        if let Some(reason @ OffReason::NotAllowed) = self.off.get(key) {
            bail!("{reason}: have it added there first");
        }
        let program = self.program.for_entry(file, entry);
        let mut new = entry::protected(
            file.origin.app,
            value,
            &entry::identity(file, entry),
            program,
        )?;
        if is_protected_url(&new) {
            new = remote::with_connection(file.origin.app, &new);
        }
        if let Some(why) = remote::doubt(value, &entry.name, self.checks).filter(|_| !is_included) {
            // A sign-in would not help against the client's own reasons.
            self.startup.compare(key, value, &new)?;
            bail!(why);
        }
        (self.checks.check_words)(&CommandLine::words(&new)?[1..])
            .context("`tollgate wrap` would reject it, so correct it")?;
        ensure_replaceable(&file.path)?;
        self.startup.rewrite(key, value, &new)?;
        Ok(new)
    }

    /// The servers that clients find outside these files, and all files that cannot be read.
    pub(super) fn others(&self, files: &ClientFiles) -> Vec<ServerRow> {
        let mut servers = self.startup.servers();
        for file in &files.documents {
            for entry in &file.entries {
                servers.remove(&EntryKey::of(file, entry));
            }
        }
        let mut rows = Vec::from_iter(servers.into_values().map(|(server, off)| {
            let mut row = ServerRow::new(
                server.app,
                &server.key.file,
                Some(server.name.clone()),
                State::Protected,
            );
            row.not_started = off.as_ref().map(OffReason::to_string);
            if entry::identity_in(&server.value).is_none() {
                row.leave(why_outside(server));
            }
            row
        }));
        let mut seen = HashSet::new();
        let unreadable = files.unreadable.iter().chain(&self.startup.unreadable);
        rows.extend(
            unreadable
                .filter(|file| seen.insert(file.path.clone()))
                .map(|file| {
                    let mut row = ServerRow::new(file.app, &file.path, None, State::NotProtected);
                    row.leave(format!("it cannot be read, so correct it: {:#}", file.why));
                    row
                }),
        );
        rows
    }
}

fn is_protected_url(entry: &Value) -> bool {
    entry::identity_in(entry).is_some() && entry::unwrapped(entry).is_none()
}

/// Fails if the client shows this entry's server a certificate that `wrap` could not show.
fn check_certificate(app: App, entry: &Value) -> anyhow::Result<()> {
    app::url(entry).map_or(Ok(()), |url| connection::certificate(app, url).map(drop))
}

fn why_outside(server: &DeclaredServer) -> String {
    let file = shown(&server.key.file);
    match &server.provider {
        Provider::User => remedy_by_name(&server.key.file),
        Provider::Administrator => {
            format!("an administrator provides it in {file}: ask them to put a gateway before it")
        }
        Provider::Plugin { name, .. } => format!(
            "it comes with the plugin or extension {name}, whose updates replace {file}: disable that, and add the server to your own file"
        ),
    }
}

fn remedy_by_name(file: &Path) -> String {
    format!(
        "it does not start through Tollgate yet: run {}",
        protect_command(file)
    )
}

fn protect_command(file: &Path) -> String {
    // Only the shells of Unix expand `~`, and only outside quotes.
    let word = match shown(file).strip_prefix("~/") {
        Some(below) => format!("~/{}", quoted(below.as_ref())),
        None => quoted(file),
    };
    format!("`tollgate protect {word}`")
}

//! The tools of a protected server that need not ask.

use super::{
    confirm,
    located::LocatedEntry,
    registry::{Membership, Registry},
    repository::Project,
    server::{ProtectedServer, StartedSetup, Target},
    shown,
};
use crate::{
    cli::import::{
        changes::{Access, Changes},
        document::{Document, unreadable},
        read,
    },
    config,
};
use anyhow::{Context as _, bail, ensure};
use proto::doc;
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    process::ExitCode,
};

const VERSION: u32 = 2;
const HEADING: &str = "\
# These tools pass the baseline's posture, each in one clone and its worktrees, until the entry's
# command, URL or variables change. Remove an item to be asked again.
";

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ExceptionFile {
    version: u32,
    exceptions: Option<Vec<StoredException>>,
}

#[derive(PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct StoredException {
    tool: String,
    /// This and `project` say where it was given. Only `target` says where it holds.
    #[serde(skip_serializing_if = "Option::is_none")]
    client: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    project: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    target: Option<Target>,
    /// Version 1 has only this: the fingerprint of the command or the URL.
    #[serde(skip_serializing_if = "Option::is_none")]
    command: Option<String>,
}

fn parse(text: Option<&str>) -> anyhow::Result<Vec<StoredException>> {
    let Some(text) = text.filter(|text| !text.trim().is_empty()) else {
        return Ok(Vec::new());
    };
    let file: ExceptionFile = doc::parse(text)
        .and_then(|root| doc::from_node(&root))
        .map_err(unreadable)?;
    ensure!(
        (1..=VERSION).contains(&file.version),
        "a newer Tollgate wrote it, in format {}",
        file.version
    );
    Ok(file.exceptions.unwrap_or_default())
}

/// The tools that the text of a server's file excepts for this target.
pub(super) fn in_force(
    server: &ProtectedServer,
    text: &str,
    target: Option<&Target>,
) -> anyhow::Result<Vec<String>> {
    let mut all = parse(Some(text)).with_context(|| server.exceptions().display().to_string())?;
    all.retain(|own| target.is_some_and(|now| own.holds(server, &now.entry, Some(&now.values))));
    Ok(all.into_iter().map(|own| own.tool).collect())
}

/// The tools that were excepted for an entry, and no longer are.
pub(super) fn lapsed(registry: &Registry, entry: &LocatedEntry, found: &Membership) -> Vec<String> {
    let values = last_setup(registry, found).map(|(_, setup)| &setup.target.values);
    let mut given = BTreeSet::new();
    let mut holding = BTreeSet::new();
    for server in found.own.iter().map(|&at| &registry.servers[at]) {
        let stored = read(&server.exceptions()).and_then(|text| parse(text.as_deref()));
        for own in stored.unwrap_or_default() {
            if own.holds(server, &found.entry_hash, values) {
                holding.insert(own.tool);
            } else if own.was_given_for(server, entry) {
                given.insert(own.tool);
            }
        }
    }
    given.difference(&holding).cloned().collect()
}

/// How an entry, as it is written now, was last started.
fn last_setup<'r>(
    registry: &'r Registry,
    found: &Membership,
) -> Option<(&'r ProtectedServer, &'r StartedSetup)> {
    found.own.iter().find_map(|&at| {
        let server = &registry.servers[at];
        let mut setups = server.setups.iter();
        Some((
            server,
            setups.rfind(|own| own.target.entry == found.entry_hash)?,
        ))
    })
}

/// Runs `tollgate protect --allow`.
pub(super) fn allow(named: &str, files: &[Document]) -> anyhow::Result<ExitCode> {
    let (name, tool) = named
        .rsplit_once('/')
        .context("write --allow SERVER/TOOL")?;
    let entries = files
        .iter()
        .flat_map(|file| file.entries.iter().map(move |entry| (file, entry)));
    let meant = entries.filter(|(_, entry)| entry.name == name || entry.title() == name);
    let found = Vec::from_iter(meant.filter_map(|(file, entry)| {
        Some((file, LocatedEntry::new(file, entry, &entry.value).ok()?))
    }));
    let (file, entry) = match &found[..] {
        [only] => only,
        [] => bail!("no protected server is called `{name}` here: `tollgate protect` lists them"),
        several => {
            let paths = Vec::from_iter(several.iter().map(|(file, _)| shown(&file.path)));
            bail!(
                "several servers are called `{name}`: name its file too, one of {}",
                paths.join(", ")
            )
        }
    };
    let mut registry = Registry::load()?;
    let membership = registry.enter(entry);
    let (server, setup) = last_setup(&registry, &membership).with_context(|| {
        format!("`{name}` has not run under protection yet as its entry is now: start its client in its project first")
    })?;
    let new = StoredException::new(setup, tool)?;
    let question = format!(
        "Let {tool} of {name} ({}) always run without asking you?",
        shown(&file.path)
    );
    confirm(
        &question,
        "a person gives an exception, so run this in a terminal",
    )?;
    add(server, new)?;
    report!(
        "The baseline no longer asks about {tool}. {} has the exception. Rules in the server's own policy still apply.",
        shown(&server.exceptions())
    );
    Ok(ExitCode::SUCCESS)
}

impl StoredException {
    pub(super) fn new(setup: &StartedSetup, tool: &str) -> anyhow::Result<Self> {
        ensure!(
            !tool.is_empty() && !tool.contains(['*', ',', ' ']),
            "an exception names one tool, without `*`, a comma or a space"
        );
        Ok(Self {
            tool: tool.to_owned(),
            client: Some(setup.client.clone()),
            project: setup.project.clone(),
            target: Some(setup.target.clone()),
            command: None,
        })
    }

    /// Takes the two hashes of a target. `values` is not known before an entry's first start.
    fn holds(&self, server: &ProtectedServer, entry: &str, values: Option<&String>) -> bool {
        match (&self.target, &server.first_target) {
            (Some(own), _) => own.entry == entry && values.is_none_or(|now| *now == own.values),
            (None, Some(first)) => {
                let is_same =
                    |now| first.values.as_ref() == Some(now) && first.command == self.command;
                first.entry.as_deref() == Some(entry) && values.is_none_or(is_same)
            }
            (None, None) => false,
        }
    }

    /// A project that is gone may have moved to where the entry is.
    fn was_given_for(&self, server: &ProtectedServer, entry: &LocatedEntry) -> bool {
        let is_here = |project: Option<&Path>| {
            project.is_none_or(|own| {
                !own.exists() || Some(&*Project::at(own).folder_in_clone) == entry.folder_in_clone()
            })
        };
        let client = entry.identity.client;
        if self.target.is_some() {
            return self.client.as_deref() == Some(client.client().name)
                && is_here(self.project.as_deref());
        }
        let first = server
            .first_target
            .as_ref()
            .and_then(|own| own.location.as_ref());
        first.is_none_or(|own| own.client == client && is_here(own.project.as_deref()))
    }
}

pub(super) fn add(server: &ProtectedServer, new: StoredException) -> anyhow::Result<()> {
    let path = server.exceptions();
    let mut exceptions =
        parse(read(&path)?.as_deref()).with_context(|| path.display().to_string())?;
    exceptions.retain(|own| *own != new);
    exceptions.push(new);
    let stored = ExceptionFile {
        version: VERSION,
        exceptions: Some(exceptions),
    };
    let mut changes = Changes::default();
    changes.folder(path.parent().unwrap_or(&path).to_owned(), 0o700);
    changes.file(
        path.clone(),
        HEADING.to_owned() + &config::yaml(&serde_json::to_value(stored)?),
        Access::Private,
    );
    changes.commit(|| Ok(()))
}

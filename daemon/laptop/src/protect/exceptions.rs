//! The exceptions of a protected server, and the targets for which they hold.

use super::{
    located::LocatedEntry,
    registry::{Applicable, Membership, Registry},
    repository::Project,
    server::{ProtectedServer, StartedSetup, Target},
    shown,
};
use anyhow::ensure;
use daemon_base::hash::fingerprint;
use daemon_config::client_files::document::unreadable;
use proto::{
    doc::{self, Node, Problem},
    policy::outlook::{ExceptedCall, ExceptionState, Exemption, ListedException},
};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

/// The value of `unmask` for a whole server.
const ALL_FIELDS: &str = "*";

/// An item as it is written. [`Self::what`] is its meaning.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct StoredException {
    #[serde(skip_serializing_if = "Option::is_none")]
    tool: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    arguments: Option<Map<String, Value>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    any: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    unmask: Option<String>,
    /// This and `project` say where it was given. Only `target` says where it holds.
    #[serde(skip_serializing_if = "Option::is_none")]
    client: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    project: Option<PathBuf>,
    target: Option<Target>,
    /// The first format has this in the place of a target: the fingerprint of the command or URL.
    #[serde(skip)]
    command: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FirstFile {
    version: u32,
    exceptions: Option<Vec<FirstException>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FirstException {
    tool: String,
    command: String,
}

/// What is excepted for an entry, and what no longer is.
pub(super) struct EntryExceptions {
    pub holding: Vec<String>,
    pub lapsed: Vec<String>,
}

pub(super) fn of_entry(
    registry: &Registry,
    entry: &LocatedEntry,
    found: &Membership,
) -> EntryExceptions {
    let mut given = BTreeSet::new();
    let mut holding = BTreeSet::new();
    let setups = registry.last_setups(entry, found);
    for server in found.own.iter().map(|&at| &registry.servers[at]) {
        for own in server.stored_exceptions().unwrap_or_default() {
            if setups
                .iter()
                .any(|setup| own.holds(server, &found.entry_hash, setup.as_ref()))
            {
                holding.insert(own.what().to_string());
            } else if own.was_given_for(server, entry)
                && (own.target.as_ref().is_some_and(Target::is_of_hook_entry)
                    || !own.holds_for_a_last_start(server))
            {
                given.insert(own.what().to_string());
            }
        }
    }
    EntryExceptions {
        lapsed: given.difference(&holding).cloned().collect(),
        holding: Vec::from_iter(holding),
    }
}

impl StoredException {
    pub(super) fn new(setup: &StartedSetup, what: Exemption) -> Self {
        let mut new = Self {
            tool: what.tool().map(str::to_owned),
            client: Some(setup.client.clone()),
            project: setup.project.clone(),
            target: Some(setup.target.clone()),
            ..Self::default()
        };
        match what {
            Exemption::Tool(_) => {}
            Exemption::Call(call) => {
                new.arguments = Some(call.arguments);
                new.any = call.any;
            }
            Exemption::Mask => new.unmask = Some(ALL_FIELDS.to_owned()),
            Exemption::MaskOfField(field) => new.unmask = Some(field),
        }
        new
    }

    pub(super) fn read(item: &Node) -> Result<Self, Vec<Problem>> {
        let own: Self = doc::from_node(item)?;
        let is_narrowed = item.field("arguments").or(item.field("any")).is_some();
        let why = if own.tool.is_some() == own.unmask.is_some() {
            "an exception has either `tool` or `unmask`"
        } else if is_narrowed && (own.tool.is_none() || own.arguments.is_none()) {
            "an exception for one call needs `tool` and `arguments`, which may be `{}`"
        } else if own.target.is_none() {
            "an exception needs a `target`: give it with `tollgate protect --allow` or `--unmask`"
        } else {
            return Ok(own);
        };
        Err(vec![Problem::error(item.at, "/exceptions", why)])
    }

    pub(super) fn of_first_format(text: &str) -> anyhow::Result<Vec<Self>> {
        if text.trim().is_empty() {
            return Ok(Vec::new());
        }
        let file: FirstFile = doc::parse(text)
            .and_then(|root| doc::from_node(&root))
            .map_err(unreadable)?;
        ensure!(
            file.version == 1,
            "a newer Tollgate wrote it, in format {}",
            file.version
        );
        let all = file.exceptions.into_iter().flatten().map(|own| Self {
            tool: Some(own.tool),
            command: Some(own.command),
            ..Self::default()
        });
        Ok(all.collect())
    }

    pub(super) fn what(&self) -> Exemption {
        match (
            self.tool.clone(),
            self.arguments.clone(),
            self.unmask.as_deref(),
        ) {
            (Some(tool), None, _) => Exemption::Tool(tool),
            (Some(tool), Some(arguments), _) => Exemption::Call(ExceptedCall {
                tool,
                arguments,
                any: self.any.clone(),
            }),
            (None, _, Some(ALL_FIELDS)) => Exemption::Mask,
            (None, _, field) => Exemption::MaskOfField(field.unwrap_or_default().to_owned()),
        }
    }

    /// It does not depend on the item's place, which another change may have shifted.
    pub(super) fn id(&self) -> String {
        fingerprint(&format!("{self:?}"))
    }

    pub(super) fn listed(&self, state: ExceptionState) -> ListedException {
        let folder = self.target.as_ref().and_then(|own| own.folder.as_deref());
        ListedException {
            id: self.id(),
            what: self.what(),
            client: self.client.clone(),
            project: self.project.as_deref().or(folder).map(shown),
            clients: self.client.iter().cloned().collect(),
            state,
        }
    }

    /// It is in a file of `owner`. A file that no listed server owns only restricts.
    pub(super) fn holds_for(&self, owner: &ProtectedServer, rules: &Applicable) -> bool {
        let listed = rules.listed.iter().find(|own| own.label == owner.label);
        listed
            .zip(rules.entry_hash.as_ref())
            .is_some_and(|(server, entry)| self.holds(server, entry, rules.setup.as_ref()))
    }

    fn holds_for_a_last_start(&self, server: &ProtectedServer) -> bool {
        let mut targets = server.targets().into_iter().flatten();
        targets.any(|own| own.rules.setup.is_some() && self.holds_for(server, &own.rules))
    }

    /// Takes the hash of an entry, which has no `setup` before its first start.
    fn holds(&self, server: &ProtectedServer, entry: &str, setup: Option<&StartedSetup>) -> bool {
        let values = setup.map(|own| &own.target.values);
        match (&self.target, &server.first_target) {
            (Some(own), _) => {
                let is_for_every_project = self.project.is_none() && own.folder.is_none();
                own.entry == entry
                    && values.is_none_or(|now| *now == own.values)
                    && setup
                        .is_none_or(|now| is_for_every_project || now.target.folder == own.folder)
            }
            (None, Some(first)) => {
                first.entry.as_deref() == Some(entry)
                    && (first.command.is_none() || first.command == self.command)
                    && values.is_none_or(|now| first.values.as_ref() == Some(now))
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

//! Reads the first format of `protect`, in which each entry had rules of its own.
//!
//! Each such entry becomes a server with the label `NAME-ID`. Its files are not moved: a `wrap` may
//! still be running with them, and the path of a policy is part of the keys of its counters.

use super::{
    entry,
    located::{Candidates, LocatedEntry},
    registry::Registry,
    repository::{Project, real_path},
    server::{EntryLocation, Identity, ProtectedServer, Scope, Target, protected_states},
};
use clap::ValueEnum as _;
use daemon_base::state_file::StateFile;
use daemon_config::client_files::{
    clients::App,
    document::Document,
    names,
    origin::{self, Origin},
    read,
};
use serde::{Deserialize, Serialize};
use std::{
    fs,
    path::{Path, PathBuf},
};

/// `entry.json` in the state directory of an entry.
#[derive(Default, Deserialize)]
struct Registration {
    file: Option<PathBuf>,
    client: Option<String>,
    name: Option<String>,
    has_policy: bool,
    command: Option<String>,
}

/// Exceptions of the first format name only a command. They hold for the target with which their
/// entry is first seen.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct FirstTarget {
    id: String,
    pub location: Option<EntryLocation>,
    pub entry: Option<String>,
    pub values: Option<String>,
    pub command: Option<String>,
}

/// The entries that are not among the `listed` servers yet.
pub(super) fn servers(home: &Path, listed: &[ProtectedServer]) -> Vec<ProtectedServer> {
    let folders = protected_states().into_iter().flat_map(fs::read_dir);
    let mut found = Vec::from_iter(folders.flatten().flatten().filter_map(|folder| {
        let label = folder.file_name().into_string().ok()?;
        if !folder.path().is_dir() || listed.iter().any(|server| server.label == label) {
            return None;
        }
        let file = StateFile {
            path: folder.path().join("entry.json"),
            version_max: 1,
            bytes_max: 64 << 10,
            without_it: "",
        };
        // With a damaged file, the id in the label still finds the policy.
        server(home, &label, file.read().transpose()?.unwrap_or_default())
    }));
    found.sort_by(|one, other| one.label.cmp(&other.label));
    found
}

/// The server of a policy that has no state, as on a machine that has only got the user's dotfiles.
pub(super) fn unlisted(
    home: &Path,
    identity: &Identity,
    listed: &[ProtectedServer],
) -> Option<ProtectedServer> {
    let label = format!("{}-{}", names::plain(&identity.name, "_", 40), identity.id);
    let stored = Registration {
        name: Some(identity.name.clone()),
        ..Registration::default()
    };
    server(home, &label, stored)
        .filter(|own| own.policy().exists() && listed.iter().all(|other| other.label != label))
}

fn server(home: &Path, label: &str, stored: Registration) -> Option<ProtectedServer> {
    // The label of a copy ends in a number.
    let id = label
        .rsplit('-')
        .find(|part| part.parse::<u32>().is_err())?;
    let (plain_name, _) = label.rsplit_once(&format!("-{id}"))?;
    let name = stored.name.as_deref().unwrap_or(plain_name);
    let client = stored
        .client
        .and_then(|word| App::from_str(&word, false).ok());
    let location = stored.file.map(|file| locate(&file, client, id));
    let scope = match location.as_ref().map(|own| &own.project) {
        Some(Some(folder)) => Scope::of_clone(Project::at(folder).clone),
        Some(None) => Scope::User,
        None => Scope::Unknown,
    };
    let mut server = ProtectedServer::new(home, label.to_owned(), name, scope);
    server.ids.insert(id.to_owned());
    server.locations.extend(location.clone());
    server.has_policy = stored.has_policy;
    server.command.clone_from(&stored.command);
    server.first_target = Some(FirstTarget {
        id: id.to_owned(),
        location,
        command: stored.command,
        ..FirstTarget::default()
    });
    Some(server)
}

fn locate(path: &Path, client: Option<App>, id: &str) -> EntryLocation {
    let origin = Origin::new(path, client.or_else(|| origin::client_of(path)));
    let text = read(path).ok().flatten().unwrap_or_default();
    let file = Document::parse(&text, path, Some(origin.app)).ok();
    // After an undo the entry has no id, but would get the same again.
    let named = file.as_ref().and_then(|file| {
        let own = file.entries.iter().find(|own| {
            let identity = entry::identity_in(&own.value);
            let identity = identity.unwrap_or_else(|| entry::identity(file, own));
            identity.protected.as_deref() == Some(id)
        });
        own?.project.as_ref().map(PathBuf::from)
    });
    let project = named.or(origin.is_of_project.then_some(origin.base));
    EntryLocation {
        file: real_path(path),
        client: origin.app,
        project: project
            .filter(|folder| !origin::is_home(folder))
            .map(|folder| real_path(&folder)),
    }
}

/// The servers, after storing which entries they have. An exception that has been shown for one
/// entry must not go to what that entry has become by its first start.
pub(super) fn with_bound_entries(registry: Registry) -> Vec<ProtectedServer> {
    let unbound = registry.servers.iter().filter(|server| {
        server
            .first_target
            .as_ref()
            .is_some_and(|first| first.entry.is_none())
    });
    let entries = Vec::from_iter(unbound.flat_map(|server| {
        server
            .locations
            .iter()
            .flat_map(|own| own.entries(&server.name))
    }));
    if entries.is_empty() {
        return registry.servers;
    }
    registry.update(|registry| {
        for entry in &entries {
            registry.enter(entry);
        }
        registry.servers.clone()
    })
}

/// `is_alone` says that the entry has no other server. If the server's file is gone then, its
/// project has moved; otherwise it may have been a worktree or a copy.
pub(super) fn bind_entry(
    server: &mut ProtectedServer,
    entry: &LocatedEntry,
    entry_hash: &str,
    is_alone: bool,
) {
    let Some(first) = server
        .first_target
        .as_mut()
        .filter(|own| own.entry.is_none())
    else {
        return;
    };
    let has_id = first.id == entry.identity.id;
    let is_same = match first.location.as_ref().filter(|own| own.file.exists()) {
        Some(own) if own.file == entry.location.file => true,
        Some(own) => {
            let folder = own
                .project
                .as_deref()
                .map(|own| Project::at(own).folder_in_clone);
            has_id && folder.as_deref() == entry.folder_in_clone()
        }
        None => has_id && is_alone,
    };
    if is_same {
        first.entry = Some(entry_hash.to_owned());
        first
            .location
            .take_if(|own| own.file == entry.location.file || !own.file.exists());
        first.location.get_or_insert_with(|| entry.location.clone());
    }
}

/// Only a start from the file that had the exception tells its values. A worktree may have others.
pub(super) fn bind_values(
    server: &mut ProtectedServer,
    candidates: &Candidates,
    target: &Target,
    command: &str,
) {
    let has_started = |own: &EntryLocation| {
        candidates
            .entries
            .iter()
            .any(|entry| entry.location.file == own.file)
    };
    if let Some(first) = &mut server.first_target
        && first.entry.as_ref() == Some(&target.entry)
        && first.values.is_none()
        && first.location.iter().all(has_started)
    {
        first.values = Some(target.values.clone());
        first.command = Some(command.to_owned());
    }
}

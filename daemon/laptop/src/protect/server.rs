//! One protected server: a name in a repository, or in the user's own files. It has one file of
//! rules and one state directory, however many clones and clients have an entry for it.
//!
//! These places do not follow `XDG_CONFIG_HOME` and `XDG_STATE_HOME`. Some clients keep those
//! variables from their servers, and a `wrap` would then miss the rules that its user has written.

use super::{
    first_format::FirstTarget,
    located::{self, Candidates, LocatedEntry},
    repository::Project,
};
use anyhow::{Context as _, bail, ensure};
use clap::ValueEnum as _;
use daemon_base::sys::HOME_VARIABLE;
use daemon_config::client_files::{clients::App, names, origin, read};
use proto::admin::approvals::Approval;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    env,
    path::{Path, PathBuf},
};

pub(super) const CONFIG_FOLDER: &str = ".config/tollgate";
pub(super) const STATE_FOLDER: &str = ".local/state/tollgate";
/// These neither split an entry's `command` nor expand `~` in it.
pub(super) const LITERAL_CLIENTS: [App; 3] = [App::ClaudeCode, App::Codex, App::Gemini];
/// How many setups of a server are remembered.
const SETUPS_MAX: usize = 256;

// The options of `tollgate wrap` that `tollgate protect` writes.
#[derive(Clone, Debug, Default, clap::Args)]
#[command(next_help_heading = "Written by `tollgate protect`")]
pub struct ProtectedArgs {
    /// The id of this entry. Its policy and your baseline apply, and are followed without a restart
    #[arg(long, value_name = "ID", conflicts_with_all = ["policy", "state"], requires_all = ["client", "name"])]
    pub(super) protected: Option<String>,
    /// The client whose file has the entry
    #[arg(long, value_enum, requires = "protected", hide_possible_values = true)]
    pub client: Option<App>,
    /// The name of the entry in that file
    #[arg(
        long,
        value_name = "NAME",
        requires = "protected",
        allow_hyphen_values = true
    )]
    pub(super) name: Option<String>,
}

impl ProtectedArgs {
    pub fn is_given(&self) -> bool {
        self.protected.is_some()
    }

    /// Whether its client may expand `~` in the name of a program.
    pub fn may_expand_home(&self) -> bool {
        self.client
            .is_some_and(|app| !LITERAL_CLIENTS.contains(&app))
    }

    pub(super) fn checked(self) -> anyhow::Result<Identity> {
        let (Some(id), Some(client), Some(name)) = (self.protected, self.client, self.name) else {
            bail!("its --protected needs --client and --name");
        };
        ensure!(
            (1..=32).contains(&id.len()) && id.bytes().all(|byte| byte.is_ascii_alphanumeric()),
            "the id behind --protected has up to 32 letters and digits"
        );
        Ok(Identity { id, client, name })
    }

    pub(super) fn words(&self) -> Vec<String> {
        let client = self.client.and_then(|app| app.to_possible_value());
        let values = [
            ("--protected", self.protected.as_deref()),
            ("--client", client.as_ref().map(|value| value.get_name())),
            ("--name", self.name.as_deref()),
        ];
        let words = values
            .into_iter()
            .flat_map(|(option, value)| [option, value.unwrap_or_default()]);
        words.map(String::from).collect()
    }
}

/// The values of [`ProtectedArgs`]. A `wrap` finds its entry by them.
#[derive(PartialEq)]
pub(super) struct Identity {
    pub id: String,
    pub client: App,
    pub name: String,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ProtectedServer {
    /// The name of its files and of its state directory. It never changes.
    pub(super) label: String,
    pub name: String,
    pub(super) scope: Scope,
    /// The ids that its entries have had.
    pub(super) ids: BTreeSet<String>,
    pub(super) locations: Vec<EntryLocation>,
    /// Its policy was there once, so its absence is an error.
    pub(super) has_policy: bool,
    /// The fingerprint of the command or the URL with which it was last started.
    pub(super) command: Option<String>,
    /// The one that was started last comes last.
    pub(super) setups: Vec<StartedSetup>,
    pub(super) first_target: Option<FirstTarget>,
    #[serde(skip)]
    pub(super) home: PathBuf,
}

/// Where a server's name counts.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Scope {
    User,
    Repository {
        /// It has several root commits if its history was rewritten.
        roots: BTreeSet<String>,
        /// Each with the root commit that it last had.
        clones: BTreeMap<PathBuf, Option<String>>,
    },
    /// It has only been started where its entry was not found.
    Unknown,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct EntryLocation {
    pub file: PathBuf,
    #[serde(with = "client_word")]
    pub client: App,
    pub project: Option<PathBuf>,
}

/// What a running server acts on. An exception holds for one target.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Target {
    /// A keyed hash of the entry as it is written, and of its clone. `protect` can compute it too.
    pub entry: String,
    /// A keyed hash of the command or URL and the variables, as the client has filled them in.
    /// The hook sees none of those, and has `hook` here, with what it knows of the server's source.
    pub values: String,
    /// The working directory, on which any command may act, by its path in the main worktree.
    /// `None`: the server has a URL, or has started at the top of its entry's project.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub folder: Option<PathBuf>,
}

/// Where a server has been started. A client may fill in other values in each place.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct StartPlace {
    pub location: EntryLocation,
    /// The working directory. For a server with a URL, its entry's project counts as one folder.
    pub folder: PathBuf,
}

/// A target with which a server has been started in one place.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct StartedSetup {
    /// Approvals have this in their label, so that an answer is for the target that has asked.
    pub number: u64,
    pub target: Target,
    pub client: String,
    /// See [`Project::folder_in_clone`].
    pub project: Option<PathBuf>,
    /// Its working directory was not in its project.
    #[serde(default)]
    pub is_outside: bool,
    pub place: Option<StartPlace>,
    /// A hash of [`LocatedEntry::further_variables`], if those are known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub further_variables: Option<String>,
}

impl StartedSetup {
    pub(super) fn folder(&self) -> Option<&Path> {
        Some(&self.place.as_ref()?.folder)
    }
}

pub(crate) fn config_folder() -> anyhow::Result<PathBuf> {
    Ok(home()?.join(CONFIG_FOLDER))
}

pub(super) fn home() -> anyhow::Result<PathBuf> {
    let home = env::home_dir().filter(|home| home.is_absolute());
    home.with_context(|| format!("there is no home directory for your rules: set {HOME_VARIABLE}"))
}

/// The directory of the state directories of all protected entries.
pub(crate) fn protected_states() -> anyhow::Result<PathBuf> {
    Ok(origin::joined(&home()?, STATE_FOLDER).join("wrap"))
}

impl Scope {
    pub(super) fn of_clone(clone: PathBuf) -> Self {
        Self::Repository {
            roots: BTreeSet::new(),
            clones: [(clone, None)].into(),
        }
    }

    /// Notes that the server has an entry in this project, or else in a file of the user.
    pub(super) fn learn(&mut self, project: Option<&Project>, root: Option<&String>) {
        if *self == Self::Unknown {
            *self = project.map_or(Self::User, |own| Self::of_clone(own.clone.clone()));
        }
        if let (Self::Repository { roots, clones }, Some(project)) = (self, project) {
            roots.extend(root.cloned());
            // A clone that is gone is known by its root commit if it comes back.
            clones.retain(|path, root| root.is_none() || path.exists());
            clones.insert(project.clone.clone(), root.cloned());
        }
    }

    pub(super) fn has_root(&self, root: &str) -> bool {
        matches!(self, Self::Repository { roots, .. } if roots.contains(root))
    }

    pub(super) fn has_any_root(&self) -> bool {
        matches!(self, Self::Repository { roots, .. } if !roots.is_empty())
    }

    pub(super) fn root_at(&self, clone: &Path) -> Option<&String> {
        self.roots_by_clone()?.get(clone)?.as_ref()
    }

    pub(super) fn clones(&self) -> impl Iterator<Item = &Path> {
        let all = self.roots_by_clone().into_iter().flat_map(BTreeMap::keys);
        all.map(PathBuf::as_path)
    }

    fn roots_by_clone(&self) -> Option<&BTreeMap<PathBuf, Option<String>>> {
        match self {
            Self::Repository { clones, .. } => Some(clones),
            Self::User | Self::Unknown => None,
        }
    }
}

impl EntryLocation {
    /// The protected entries of this name that the file has now.
    pub(super) fn entries(&self, name: &str) -> Vec<LocatedEntry> {
        let text = read(&self.file).ok().flatten().unwrap_or_default();
        let mut all = located::entries_of(&text, self);
        all.retain(|own| own.identity.name == name && own.location.project == self.project);
        all
    }

    /// The name of the file in lower case, unless that is too common to be guarded.
    pub(super) fn file_name(&self) -> Option<String> {
        let name = self.file.file_name()?.to_string_lossy().to_lowercase();
        (!name.starts_with("settings.") && !name.starts_with("config.")).then_some(name)
    }
}

impl ProtectedServer {
    pub(super) fn new(home: &Path, label: String, name: &str, scope: Scope) -> Self {
        Self {
            label,
            name: name.to_owned(),
            scope,
            ids: BTreeSet::new(),
            locations: Vec::new(),
            has_policy: false,
            command: None,
            setups: Vec::new(),
            first_target: None,
            home: home.to_owned(),
        }
    }

    /// Its name with that of its repository's folder, such as `files@shop`.
    pub(super) fn qualified_name(&self) -> String {
        self.name_in(self.scope.clones().next())
    }

    /// Whether a person who follows the manual could have given its policy this name.
    pub(super) fn could_have_label(&self, label: &str) -> bool {
        self.qualified_name() == label
            || self
                .scope
                .clones()
                .any(|own| self.name_in(Some(own)) == label)
    }

    fn name_in(&self, clone: Option<&Path>) -> String {
        let owner = match clone.and_then(Path::file_name) {
            Some(folder) => names::plain(&folder.to_string_lossy(), "_", 40),
            None if self.scope == Scope::User => "user".to_owned(),
            None => "project".to_owned(),
        };
        self.label_prefix() + &owner
    }

    pub(super) fn label_prefix(&self) -> String {
        format!("{}@", names::plain(&self.name, "_", 40))
    }

    pub(super) fn add_location(&mut self, new: &EntryLocation) {
        if !self.locations.contains(new) {
            self.locations.retain(|own| own.file.exists());
            self.locations.push(new.clone());
        }
    }

    /// The locations that still have a protected entry for it.
    pub(super) fn present_locations(&self) -> impl Iterator<Item = &EntryLocation> {
        let all = self.locations.iter();
        all.filter(|own| !own.entries(&self.name).is_empty())
    }

    pub(super) fn add_setup(
        &mut self,
        candidates: &Candidates,
        target: &Target,
        further_variables: Option<String>,
    ) {
        let entry = &candidates.entries[0];
        self.push_setup(StartedSetup {
            number: self.number_of(target),
            place: Some(entry.present_place()),
            target: target.clone(),
            client: entry.identity.client.client().name.to_owned(),
            project: entry.folder_in_clone().map(Path::to_owned),
            is_outside: !candidates.are_near,
            further_variables,
        });
    }

    /// The number that the setups of this target have, or else a new one.
    pub(super) fn number_of(&self, target: &Target) -> u64 {
        let highest = self.setups.iter().map(|own| own.number).max();
        let known = self.setups.iter().find(|own| own.target == *target);
        known.map_or(highest.unwrap_or(0) + 1, |own| own.number)
    }

    pub(super) fn push_setup(&mut self, new: StartedSetup) {
        self.setups
            .retain(|own| own.target != new.target || own.place != new.place);
        self.setups.push(new);
        if self.setups.len() > SETUPS_MAX {
            self.setups.remove(0);
        }
    }

    /// Whether the hook has judged one of its calls.
    pub(super) fn is_hooked(&self) -> bool {
        self.setups.iter().any(StartedSetup::is_of_hook)
    }

    /// What the label of an approval has in the place of the server's name.
    pub(super) fn name_with(&self, setup: &StartedSetup) -> String {
        format!("{} (setup {})", self.name, setup.number)
    }

    /// A wrap has no names for its grant and its server, so those of a protected entry stand in.
    pub(crate) fn name_approvals(state: &Path, approvals: &mut [Approval]) {
        // With a damaged list, calls that wait can still be answered under their plain labels.
        let Some(server) = Self::all()
            .into_iter()
            .flatten()
            .find(|own| own.state() == state)
        else {
            return;
        };
        for approval in approvals {
            let label = approval.label.take().unwrap_or_default();
            for client in App::value_variants().iter().map(|app| app.client().name) {
                if let Some((_, project)) = label.split_once(&format!(" of {client} in ")) {
                    approval.label = Some(format!("in {project}"));
                    client.clone_into(&mut approval.grant);
                }
            }
            approval.server.clone_from(&server.name);
        }
    }

    pub fn state(&self) -> PathBuf {
        origin::joined(&self.home, STATE_FOLDER)
            .join("wrap")
            .join(&self.label)
    }

    pub(super) fn policy(&self) -> PathBuf {
        rule_file(&self.home, "policies", &self.label)
    }

    pub(super) fn first_exceptions(&self) -> PathBuf {
        rule_file(&self.home, "exceptions", &self.label)
    }
}

pub(super) fn rule_file(home: &Path, folder: &str, label: &str) -> PathBuf {
    origin::joined(home, format!("{CONFIG_FOLDER}/{folder}/{label}.yaml"))
}

/// Stores a client as the value of `--client`.
pub(super) mod client_word {
    use super::App;
    use clap::ValueEnum as _;
    use serde::{Deserialize as _, Deserializer, Serializer, de::Error as _};

    pub(in crate::protect) fn serialize<S: Serializer>(
        app: &App,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        to.serialize_str(app.to_possible_value().unwrap_or_default().get_name())
    }

    pub(in crate::protect) fn deserialize<'d, D: Deserializer<'d>>(
        from: D,
    ) -> Result<App, D::Error> {
        App::from_str(&String::deserialize(from)?, false).map_err(D::Error::custom)
    }
}

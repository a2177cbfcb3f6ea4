//! The protected wraps that run now.
//!
//! Each keeps a file locked for as long as it lives, and describes itself there. Its claims lie
//! beside that file.

use super::{
    release,
    server::{STATE_FOLDER, client_word, home},
    shown,
};
use daemon_base::state_file::{StateFile, make_private, private};
use daemon_config::client_files::clients::App;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::{OsStr, OsString},
    fs::{self, File, TryLockError},
    io::Write as _,
    path::{Path, PathBuf},
    process,
};
use sysinfo::{Pid, ProcessRefreshKind, ProcessesToUpdate, System, UpdateKind};

const VERSION: u32 = 1;
/// How many processes may stand between a client and the Tollgate that it has started.
const LAUNCHERS_MAX: usize = 4;
const SHELLS: [&str; 6] = ["sh", "bash", "dash", "zsh", "ksh", "fish"];

/// What a wrap says about itself.
#[derive(Serialize, Deserialize)]
pub(super) struct RunningWrap {
    version: u32,
    release: String,
    #[serde(with = "client_word")]
    pub client: App,
    /// The names under which the client's files had its entry at its start.
    pub names: Vec<String>,
}

/// The file of this process. It counts until it is dropped, or the process is killed.
pub struct Presence(File, PathBuf);

fn folder() -> Option<PathBuf> {
    // Only there can a hook be installed, and a locked file be read.
    let home = home().ok().filter(|_| daemon_base::sys::HAS_GATEWAY)?;
    Some(home.join(STATE_FOLDER).join("running"))
}

/// The folder with a file for each session that the wrap with this process id has claimed.
pub(super) fn claims_of(id: u32) -> Option<PathBuf> {
    Some(folder()?.join(format!("{id}.claims")))
}

/// Removes a wrap's claims before its file, so that no later process with its id inherits them.
fn remove(file: &Path) {
    let _ = fs::remove_dir_all(file.with_extension("claims"));
    let _ = fs::remove_file(file);
}

impl Presence {
    /// `None`: nothing can be written, so the hook never steps back for this wrap.
    pub(super) fn begin() -> Option<Self> {
        let folder = folder()?;
        make_private(&folder).ok()?;
        // Looking at the files removes those of wraps that were killed.
        all();
        let path = folder.join(format!("{}.json", process::id()));
        // Under its own name, a file that is not locked yet would be removed.
        let new = path.with_extension("new");
        let file = private().truncate(true).open(&new).ok()?;
        file.try_lock().ok()?;
        fs::rename(new, &path).ok()?;
        Some(Self(file, path))
    }

    pub(super) fn describe(&mut self, wrap: &RunningWrap) {
        let _ = self
            .0
            .write_all(&serde_json::to_vec(wrap).unwrap_or_default());
    }
}

impl Drop for Presence {
    fn drop(&mut self) {
        remove(&self.1);
    }
}

impl RunningWrap {
    pub(super) fn new(client: App, names: Vec<String>) -> Self {
        Self {
            version: VERSION,
            release: release::OWN.to_owned(),
            client,
            names,
        }
    }
}

/// The living wraps by the ids of their processes. One that is still starting has no description.
pub(super) fn all() -> BTreeMap<u32, Option<RunningWrap>> {
    let files = folder()
        .into_iter()
        .flat_map(fs::read_dir)
        .flatten()
        .flatten();
    let living = files.filter_map(|file| {
        let id = file
            .file_name()
            .to_str()?
            .strip_suffix(".json")?
            .parse()
            .ok()?;
        let path = file.path();
        match File::open(&path).ok()?.try_lock_shared() {
            Err(TryLockError::WouldBlock) => {}
            Err(TryLockError::Error(_)) => return None,
            Ok(()) => {
                remove(&path);
                return None;
            }
        }
        let file = StateFile {
            path,
            version_max: VERSION,
            bytes_max: 64 << 10,
            without_it: "and restart its client",
        };
        Some((id, file.read().ok().flatten()))
    });
    living.collect()
}

/// Looks up processes. On Linux that raises this process's limit on open files, which a server
/// would inherit, so a wrap does it only within `sys::keeping_file_limit`.
pub(super) struct Processes(System);

impl Processes {
    pub(super) fn new() -> Option<Self> {
        System::new().ok().map(Self)
    }

    /// The client that has started a process: its nearest ancestor that is neither a shell nor the
    /// script of Tollgate's npm package. A client that another one has started is a client of its own.
    pub(super) fn client_of(&mut self, id: u32) -> Option<u32> {
        let mut id = self.load(Pid::from_u32(id), with_words())?.parent()?;
        for _ in 0..=LAUNCHERS_MAX {
            let ancestor = self.load(id, with_words())?;
            let is_shell = SHELLS.iter().any(|shell| ancestor.name() == *shell);
            if !is_shell && !ancestor.cmd().get(1).is_some_and(|word| is_tollgate(word)) {
                return Some(id.as_u32());
            }
            id = ancestor.parent()?;
        }
        None
    }

    /// When the client of this process has started, in seconds since 1970.
    pub(super) fn start_of_own_client(&mut self) -> Option<u64> {
        let client = self.client_of(std::process::id())?;
        Some(self.0.process(Pid::from_u32(client))?.start_time())
    }

    /// The variables with which the client of this process has started, each as `NAME=value`. The
    /// system shows none of another user's process.
    pub(super) fn variables_of_own_client(&mut self) -> Option<Vec<OsString>> {
        let client = Pid::from_u32(self.client_of(std::process::id())?);
        let variables = self
            .load(client, with_words().with_environ(UpdateKind::Always))?
            .environ();
        (!variables.is_empty()).then(|| variables.to_vec())
    }

    fn load(&mut self, id: Pid, parts: ProcessRefreshKind) -> Option<&sysinfo::Process> {
        self.0
            .refresh_processes_specifics(ProcessesToUpdate::Some(&[id]), true, parts);
        self.0.process(id)
    }
}

fn with_words() -> ProcessRefreshKind {
    ProcessRefreshKind::nothing()
        .without_tasks()
        .with_cmd(UpdateKind::OnlyIfNotSet)
}

fn is_tollgate(program: &OsStr) -> bool {
    let name = Path::new(program).file_name().unwrap_or_default();
    name.as_encoded_bytes().starts_with(b"tollgate")
}

/// A warning for each of the user's clients that still runs a wrap of an earlier release.
pub fn outdated_clients() -> Vec<String> {
    let Some(mut processes) = Processes::new() else {
        return Vec::new();
    };
    let wraps = all().into_iter().filter_map(|(id, wrap)| Some((id, wrap?)));
    let mut outdated = BTreeMap::<_, BTreeSet<_>>::new();
    for (id, wrap) in wraps.filter(|(_, wrap)| release::is_newer(release::OWN, &wrap.release)) {
        let parts = with_words().with_cwd(UpdateKind::Always);
        let process = processes.load(Pid::from_u32(id), parts);
        let folder = process.and_then(|process| process.cwd()).map(shown);
        let place = (wrap.client.client().name, folder.unwrap_or_default());
        outdated.entry(place).or_default().extend(wrap.names);
    }
    let warnings = outdated.into_iter().map(|((client, folder), servers)| {
        let servers: Vec<_> = servers.into_iter().collect();
        format!(
            "{client} in {folder} still runs an older Tollgate for {}, which may ignore your newest rules: restart that client",
            servers.join(", ")
        )
    });
    warnings.collect()
}

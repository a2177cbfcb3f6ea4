//! Stops and ends of sign-ins: their documents in the cluster, and their way into the active view.
//!
//! They do not wait for the view manager, which may be compiling policies or waiting for the ledger: a task of their own
//! puts them into whichever view is active. A node keeps a copy in its data directory, for a start without a leader:
//! a lease client has no log, and a voter may enforce a stop before its log has it as committed.

use cluster::handle::{ControlState, Handle};
use cluster_platform::atomic_file;
use daemon_base::{
    clock, file,
    freshness::Freshness,
    hash::hash_token,
    tasks::spawn,
    view::{ActiveView, End, Stop, StopTarget, Stops},
};
use proto_ledger::control::{Change, Control, END_PREFIX, Kind, Resource};
use serde::{Deserialize, Serialize};
use std::{
    collections::HashSet,
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::{sync::watch, task::spawn_blocking, time::sleep};

/// Most stops in force.
pub const STOPS_MAX: usize = 1_000;
/// The copy in the data directory. It exists only while something is stopped.
const FILE: &str = "stops.json";
const FILE_FORMAT: u32 = 1;
const FILE_BYTES_MAX: u64 = 64 << 20;
/// How often stops that have ended are taken out of the view. Requests compare the time themselves.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);
/// After this time a copy that could not be written is tried again.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// A stop as the cluster has it.
#[derive(Serialize, Deserialize)]
struct StopDocument {
    /// As [`StopTarget`] is written.
    target: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    issuer: Option<String>,
    reason: String,
    until_ms: Option<u64>,
    cut: bool,
}

#[derive(Serialize, Deserialize)]
struct StopsFile {
    format: u32,
    stops: Vec<StoredStop>,
}

#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct StoredStop {
    by: String,
    since_ms: u64,
    document: String,
}

/// A target has one stop at most: its name follows from the target, which may be too long to be one.
pub fn name(target: &StopTarget, issuer: Option<&str>) -> String {
    let hash = hash_token(format!("{}{target}", issuer.unwrap_or_default()).as_bytes());
    hex::encode(&hash.0[..16])
}

pub fn document(stop: &Stop) -> Arc<[u8]> {
    let document = StopDocument {
        target: stop.target.to_string(),
        issuer: stop.issuer.clone(),
        reason: stop.reason.clone(),
        until_ms: stop.until_ms,
        cut: stop.cuts,
    };
    serde_json::to_vec(&document)
        .expect("invariant: plain structs of texts and integers are written to memory")
        .into()
}

/// The stop of all calls with which this command begins a cluster from an earlier state, because
/// that state may lack revocations.
pub fn of_earlier_state(command: &str) -> Change {
    let stop = Stop {
        target: StopTarget::All,
        issuer: None,
        reason: "the gateway was restored to an earlier state, and is being brought up to date"
            .to_owned(),
        by: String::new(),
        since_ms: 0,
        until_ms: None,
        cuts: false,
    };
    Change {
        kind: Kind::Stop,
        name: name(&stop.target, None),
        body: Some(document(&stop)),
        expect: None,
        by: command.to_owned(),
    }
}

/// Gives such a cluster's node its copy, so that its stops hold even before it has elected itself.
pub fn write_before_start(data_dir: &Path, control: &Control) -> io::Result<()> {
    write(&data_dir.join(FILE), StoredStop::all(control))
}

/// The cluster's stops, each with its resource. No end of sign-ins is among them.
pub fn all(control: &Control) -> impl Iterator<Item = (&Resource, Stop)> {
    let stops = control.iter(Kind::Stop);
    let stops = stops.filter(|resource| !resource.name.starts_with(END_PREFIX));
    stops.map(|resource| (resource, StoredStop::of(resource).read()))
}

fn enforce(views: &ActiveView, stored: &[StoredStop]) {
    let stops = stored.iter().filter(|stop| stop.end().is_none());
    let ends = stored.iter().filter_map(StoredStop::end).collect();
    views.set_stops(Stops::new(stops.map(StoredStop::read)), ends);
}

impl StoredStop {
    /// A lease client may store ends, and must not stop anything under such a name.
    fn all(control: &Control) -> Vec<Self> {
        let all = control.iter(Kind::Stop).filter_map(|resource| {
            let stored = Self::of(resource);
            (!resource.name.starts_with(END_PREFIX) || stored.end().is_some()).then_some(stored)
        });
        all.collect()
    }

    fn end(&self) -> Option<End> {
        End::read(self.document.as_bytes())
    }

    fn until_ms(&self) -> u64 {
        let of_stop = || self.read().until_ms.unwrap_or(u64::MAX);
        self.end().map_or_else(of_stop, |end| end.until_ms)
    }

    fn of(resource: &Resource) -> Self {
        let body = resource.body.as_deref().unwrap_or_default();
        Self {
            by: resource.by.clone(),
            since_ms: resource.changed_ms,
            document: String::from_utf8_lossy(body).into_owned(),
        }
    }

    /// One that cannot be read may cover anything, so it stops all.
    fn read(&self) -> Stop {
        let all = Stop {
            target: StopTarget::All,
            issuer: None,
            reason: "a stop that this release cannot read".to_owned(),
            by: self.by.clone(),
            since_ms: self.since_ms,
            until_ms: None,
            cuts: false,
        };
        let Ok(document) = serde_json::from_str::<StopDocument>(&self.document) else {
            return all;
        };
        Stop {
            target: StopTarget::parse(&document.target).unwrap_or(StopTarget::All),
            issuer: document.issuer,
            reason: document.reason,
            until_ms: document.until_ms,
            cuts: document.cut,
            ..all
        }
    }
}

/// Keeps the stops of the active view equal to those of the cluster.
pub(super) struct StopKeeper {
    cluster: Handle,
    views: Arc<ActiveView>,
    freshness: Arc<Freshness>,
    started: std::time::Instant,
    /// Those in force.
    active: watch::Sender<ActiveStops>,
}

#[derive(Clone)]
struct ActiveStops {
    stops: Vec<StoredStop>,
    /// The version of the control plane that they are from.
    version: u64,
    /// When the first of them expires.
    until_ms: u64,
}

impl StopKeeper {
    /// The stops that are known are in force when this returns. Errors: the copy in the data directory cannot be read.
    pub(super) fn start(
        cluster: Handle,
        views: Arc<ActiveView>,
        freshness: Arc<Freshness>,
        data_dir: &Path,
    ) -> anyhow::Result<()> {
        let path = data_dir.join(FILE);
        let stored = match load(&path) {
            Ok(stored) => stored,
            // The cluster has replied, so the copy is not needed.
            Err(_) if matches!(cluster.control_state(), ControlState::Confirmed(_)) => Vec::new(),
            Err(why) => anyhow::bail!(
                "{}: {why}. It has the stops in force, and no leader replies: start a majority of the voters, or \
                 remove the file to serve without these stops until one does",
                path.display()
            ),
        };
        enforce(&views, &stored);
        let (active, to_store) = watch::channel(ActiveStops {
            stops: stored,
            version: 0,
            until_ms: 0,
        });
        let mut control = cluster.control();
        let mut confirmations = cluster.freshness();
        let keeper = Self {
            cluster,
            views,
            freshness,
            active,
            started: clock::instant(),
        };
        keeper.update();
        spawn(store(path, to_store, keeper.views.clone()));
        spawn(async move {
            loop {
                tokio::select! {
                    Ok(()) = control.changed() => {}
                    Ok(()) = confirmations.changed() => {}
                    () = clock::beat(EXPIRY_INTERVAL) => {}
                }
                keeper.update();
            }
        });
        Ok(())
    }

    fn update(&self) {
        let now = clock::now();
        let mut at_ms = self.cluster.ledger_ms(now);
        let is_current = |control: &Control| {
            let active = self.active.borrow();
            active.version == control.version() && at_ms < active.until_ms
        };
        let (mut stops, confirmed_version) = match self.cluster.control_state() {
            ControlState::Unread => (self.active.borrow().stops.clone(), None),
            ControlState::Unconfirmed(control) => {
                // Either the log or the copy may be ahead, so the stops of both hold.
                let copied = self.active.borrow().stops.clone();
                let known: HashSet<_> = copied.iter().collect();
                let mut logged = StoredStop::all(&control);
                logged.retain(|stop| !known.contains(stop) && at_ms < stop.until_ms());
                ([copied, logged].concat(), None)
            }
            // A company has thousands of ends, which need not be read every second.
            ControlState::Confirmed(control) if control.version() > 0 && is_current(&control) => {
                return self.freshness.follow_ledger(at_ms, now);
            }
            ControlState::Confirmed(control) => {
                (StoredStop::all(&control), Some(control.version()))
            }
        };
        if let Some(newest_ms) = stops
            .iter()
            .map(|stop| stop.since_ms)
            .max()
            .filter(|_| confirmed_version.is_none())
        {
            // Until a leader replies this node has only its own clock, which may be ahead. Only this much time has certainly passed.
            at_ms =
                at_ms.min(newest_ms.saturating_add(clock::since(self.started).as_millis() as u64));
        }
        self.freshness.follow_ledger(at_ms, now);
        stops.retain(|stop| at_ms < stop.until_ms());
        let has_changed = stops != self.active.borrow().stops;
        if has_changed {
            enforce(&self.views, &stops);
            let without_ends = |all: &[StoredStop]| {
                all.iter()
                    .filter(|stop| stop.end().is_none())
                    .cloned()
                    .collect::<Vec<_>>()
            };
            let in_force = without_ends(&stops);
            if in_force != without_ends(&self.active.borrow().stops) {
                tracing::warn!(in_force = in_force.len(), "the stops have changed");
            }
        }
        let version = confirmed_version.unwrap_or(0);
        self.views.confirm_stops(version);
        if has_changed || version != self.active.borrow().version {
            let until_ms = stops
                .iter()
                .map(StoredStop::until_ms)
                .min()
                .unwrap_or(u64::MAX);
            self.active.send_replace(ActiveStops {
                stops,
                version,
                until_ms,
            });
        }
    }
}

fn load(path: &Path) -> Result<Vec<StoredStop>, String> {
    if !path.exists() {
        return Ok(Vec::new());
    }
    let bytes = file::regular(path, FILE_BYTES_MAX).map_err(|error| error.to_string())?;
    let file: StopsFile = serde_json::from_slice(&bytes).map_err(|error| error.to_string())?;
    match file.format {
        FILE_FORMAT => Ok(file.stops),
        _ => Err("a later release wrote it".to_owned()),
    }
}

/// Writes the copy whenever the stops change, until that succeeds. They are in force meanwhile.
async fn store(path: PathBuf, mut active: watch::Receiver<ActiveStops>, views: Arc<ActiveView>) {
    // A copy that could not be read is replaced too.
    let mut on_disk = None;
    active.mark_changed();
    while active.changed().await.is_ok() {
        let ActiveStops { stops, version, .. } = active.borrow_and_update().clone();
        let mut written = Ok(());
        if on_disk.as_ref() != Some(&stops) {
            let to = path.clone();
            let copy = stops.clone();
            let writing = spawn_blocking(move || write(&to, copy)).await;
            written = writing.unwrap_or_else(|error| Err(error.into()));
        }
        on_disk = written.is_ok().then_some(stops);
        let stored = written
            .map(|()| version)
            .map_err(|error| format!("{}: {error}", path.display()));
        let was_fine = views.stored_stops.send_replace(stored.clone()).is_ok();
        if let Err(error) = stored {
            if was_fine {
                tracing::error!(%error, "the stops cannot be stored: after a start without a leader this node would not know them");
            }
            sleep(RETRY_PAUSE).await;
            active.mark_changed();
        }
    }
}

fn write(path: &Path, stops: Vec<StoredStop>) -> io::Result<()> {
    if stops.is_empty() {
        if !path.exists() {
            return Ok(());
        }
        fs::remove_file(path)?;
        return atomic_file::sync_parent(path);
    }
    let format = FILE_FORMAT;
    atomic_file::write(path, &serde_json::to_vec(&StopsFile { format, stops })?)
}

//! Activates views, one after the other: when files change, and when the cluster does.
//!
//! A view's limits are defined at the ledger before it takes effect. What it takes away does not wait for that: grants
//! that are revoked or gone are refused at once, also while the ledger cannot be reached.

mod certificates;
mod files;
mod meanwhile;
mod record;

use super::{
    builder::ViewBuilder,
    check::{Objection, check_changes, read_server},
    file_ends::{FileEnd, FileEnds},
    stops::StopKeeper,
};
use arc_swap::{ArcSwap, ArcSwapOption};
use cluster::handle::{ControlFreshness, Handle};
use daemon_base::{
    audit::Audit,
    bounds::Bounds,
    clock,
    freshness::Freshness,
    metrics::Metrics,
    net::tls::{ListenerTls, validity::Validity},
    settings::Settings,
    view::{ALL_SERVERS, ActiveView, Server, View},
};
use daemon_config::{Attempt, FileProblem, Loaded, watch::Seen};
use daemon_core::state::limiter::{DefineError, Limiter};
use proto_ledger::{
    control::{Change, Control},
    id::ServerName,
    time::Now,
};
use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};
use tokio::{
    sync::{mpsc, oneshot, watch},
    task::spawn_blocking,
    time::{sleep_until, timeout},
};

/// How often the age of the cluster's part is updated while nothing confirms it.
const AGE_INTERVAL: Duration = Duration::from_secs(1);
/// How often a view is tried again after the ledger could not be reached.
const RETRY: Duration = Duration::from_secs(1);
/// How long the start waits for a ledger before it serves without one: calls with limits are then unreachable.
const FIRST_WAIT: Duration = Duration::from_secs(3);
/// How long a view waits for the ledger to accept its limits; then it is tried again later.
const DEFINE_WAIT: Duration = Duration::from_secs(5);
/// Longest pause between two changes of the cluster; shorter ones follow from how long a view takes.
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// Most log messages for one change about resources that cannot be activated.
const WARNINGS_MAX: usize = 20;
/// Requests that may wait for the manager; beyond, senders wait.
pub const VIEW_REQUESTS_MAX: usize = 16;

pub enum ViewRequest {
    Reload {
        cause: &'static str,
        /// The new revision, or why the old view stays.
        reply: oneshot::Sender<Result<u64, String>>,
    },
    /// Checks whether changes of the cluster together make a view that can be activated here.
    Check {
        changes: Vec<Change>,
        /// Warnings and notes, or why it cannot.
        reply: oneshot::Sender<Result<Vec<String>, Objection>>,
    },
    /// Reads a server's document as if it were put, and stores nothing.
    ReadServer {
        name: String,
        document: Vec<u8>,
        reply: oneshot::Sender<Result<Server, Objection>>,
    },
}

/// What a new view takes effect on.
pub struct Targets {
    pub views: Arc<ActiveView>,
    pub freshness: Arc<Freshness>,
    pub limiter: Arc<Limiter>,
    pub metrics: Arc<Metrics>,
    pub audit: Audit,
    pub reload_state: Arc<ReloadState>,
    pub cluster: Handle,
    /// TLS of each listener, in the configuration's order.
    pub tls: Vec<Option<ListenerTls>>,
    /// Ends the sessions that the view no longer allows.
    pub sweep_sessions: Box<dyn Fn(Now)>,
}

/// What the last reload could not do, for operators.
#[derive(Debug, Default)]
pub struct ReloadState {
    error: ArcSwapOption<String>,
    needs_restart: ArcSwap<Vec<String>>,
    files: ArcSwapOption<Loaded>,
    /// The notes about grants that hide others, as of the last reload.
    hidden_grants: ArcSwap<Vec<String>>,
    /// The ends that only this node's files give to stored grants, by the grants' ids.
    pub(crate) file_ends: ArcSwap<BTreeMap<String, FileEnd>>,
    /// The file and the life of the certificate that each listener serves.
    pub(crate) certificates: Mutex<BTreeMap<usize, (String, Validity)>>,
}

impl ReloadState {
    /// Whether this error of a reload only says that servers lack files. All else is active then.
    pub fn is_partial(error: &str) -> bool {
        proto::admin::sentences::is_partial_reload(error)
    }

    /// The files that are in force.
    pub(crate) fn files(&self) -> Option<Arc<Loaded>> {
        self.files.load_full()
    }

    /// What the files that are in force have that is probably not meant.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let files = self.files();
        let remarks = files.iter().flat_map(|files| &files.remarks);
        let warnings = remarks.filter(|own| own.problem.severity == proto::doc::Severity::Warning);
        let mut all: Vec<String> = warnings
            .map(|own| format!("{}:{}: {}", own.file, own.problem.at, own.problem.message))
            .collect();
        all.extend_from_slice(&self.hidden_grants.load());
        all
    }

    /// Why it was rejected, or is only partly active.
    pub fn error(&self) -> Option<String> {
        self.error.load().as_deref().cloned()
    }

    /// The keys that have changed in the files, and take effect only with a restart.
    pub fn needs_restart(&self) -> Vec<String> {
        self.needs_restart.load().to_vec()
    }
}

pub struct ViewManager {
    targets: Targets,
    path: Option<PathBuf>,
    /// Those with which the process was started.
    settings: Settings,
    first_bounds: Arc<Bounds>,
    watched: Option<mpsc::Sender<Vec<Seen>>>,
    /// What the watcher has: files of the configuration, files that the cluster's servers refer to.
    seen: (Vec<Seen>, Vec<Seen>),
    files: Arc<Loaded>,
    /// Files without errors that wait for the ledger to accept their limits.
    waiting: Option<Arc<Loaded>>,
    /// Since when the active view is not the newest.
    late: Option<Instant>,
    /// Why the files were last read, for the audit line that is written once they are active.
    cause: &'static str,
    builder: ViewBuilder,
    revision: u64,
    /// The version of the cluster whose revocations are active, where they went ahead of the rest of it.
    revoked_up_to: u64,
}

#[derive(Debug)]
enum ActivationError {
    /// The ledger cannot be reached: the view is tried again.
    Unreachable,
    /// The ledger rejects its limits, or the files have errors.
    Rejected(String),
}

impl ActivationError {
    fn why(self) -> String {
        match self {
            ActivationError::Rejected(why) => why,
            ActivationError::Unreachable => UNREACHABLE.to_owned(),
        }
    }
}

impl ViewManager {
    /// Nothing is active before [`ViewManager::begin`]. Without a path nothing is reloaded.
    pub fn new(targets: Targets, loaded: Loaded, path: Option<PathBuf>) -> Self {
        let loaded = Arc::new(loaded);
        targets.reload_state.files.store(Some(loaded.clone()));
        Self {
            targets,
            path,
            settings: loaded.settings.clone(),
            first_bounds: loaded.view.bounds.clone(),
            watched: None,
            seen: Default::default(),
            files: loaded,
            waiting: None,
            late: None,
            cause: "start",
            builder: ViewBuilder::default(),
            revision: 0,
            revoked_up_to: 0,
        }
    }

    /// The configuration's file.
    pub fn path(&self) -> Option<PathBuf> {
        self.path.clone()
    }

    /// Activates the first view. A ledger that cannot be reached does not keep a gateway from serving: calls with
    /// limits are denied until it can.
    pub async fn begin(&mut self) -> anyhow::Result<()> {
        let rejected = |why| anyhow::anyhow!("the configuration cannot be activated: {why}");
        self.builder.file_ends = FileEnds::load(&self.settings.cluster.data_dir)?;
        StopKeeper::start(
            self.targets.cluster.clone(),
            self.targets.views.clone(),
            self.targets.freshness.clone(),
            &self.settings.cluster.data_dir,
        )?;
        let view = match self.with_cluster().await {
            Ok(view) => view,
            Err(ActivationError::Rejected(why)) => return Err(rejected(why)),
            Err(ActivationError::Unreachable) => {
                tracing::warn!(
                    "the ledger cannot be reached: calls with limits are denied until it can"
                );
                self.late = Some(clock::instant());
                match self.build(self.files.clone()).await {
                    Ok(view) => view,
                    Err(failed) => return Err(rejected(failed.why())),
                }
            }
        };
        self.activate(view);
        self.keep_revocations();
        self.renew_certificates();
        self.confirm_first().await;
        self.targets.metrics.reloaded(true, self.revision);
        Ok(())
    }

    /// Lets the first calls find a confirmed view, if a leader has answered by now.
    async fn confirm_first(&mut self) {
        let cluster = self.targets.cluster.clone();
        if cluster.session().borrow().is_some() {
            let _ = timeout(FIRST_WAIT, cluster.wait_for_confirmation()).await;
        }
        let fresh = *cluster.freshness().borrow();
        if (self.targets.views.load()).is_some_and(|view| view.control < fresh.version) {
            self.follow_cluster().await;
        }
        // The cluster may have changed again meanwhile, and then only the earlier one counts.
        self.accept(fresh);
        self.confirm();
    }

    /// Runs until every sender of requests is gone. `watched` receives which files were read, `changes` when one of
    /// them changed; `seen` is what was read at the start.
    pub async fn run(
        mut self,
        mut requests: mpsc::Receiver<ViewRequest>,
        mut changes: mpsc::Receiver<()>,
        watched: Option<mpsc::Sender<Vec<Seen>>>,
        seen: Vec<Seen>,
    ) {
        self.watched = watched;
        self.seen = (seen, Vec::new());
        self.watch_cluster().await;
        let mut control = self.targets.cluster.control();
        // What arrived while the first view waited for the ledger counts as seen by a new subscriber.
        let active = self.targets.views.load().map(|view| view.control);
        if active != Some(self.control().version()) {
            control.mark_changed();
        }
        let mut freshness = self.targets.cluster.freshness();
        let mut age = Box::pin(clock::beat(AGE_INTERVAL));
        let mut not_before = clock::instant();
        loop {
            tokio::select! {
                request = requests.recv() => match request {
                    Some(ViewRequest::Reload { cause, reply }) => {
                        let _ = reply.send(self.reload(cause).await);
                    }
                    Some(ViewRequest::Check { changes, reply }) => {
                        let _ = reply.send(self.check(changes).await);
                    }
                    Some(ViewRequest::ReadServer { name, document, reply }) => {
                        let files = self.files.clone();
                        spawn_blocking(move || drop(reply.send(read_server(&files, &name, &document))));
                    }
                    None => return,
                },
                Some(()) = changes.recv() => {
                    let _ = self.reload("file change").await;
                }
                () = changed(&mut control, not_before) => {
                    let began = clock::instant();
                    self.follow_cluster().await;
                    // Whatever changes meanwhile is in the next view.
                    not_before = clock::instant() + (2 * clock::since(began)).min(PAUSE_MAX);
                }
                () = &mut age => {
                    age.set(clock::beat(AGE_INTERVAL));
                    if self.late.is_some_and(|since| clock::since(since) >= RETRY) {
                        self.try_again().await;
                    }
                }
                Ok(()) = freshness.changed() => {}
            }
            self.confirm();
        }
    }

    async fn reload(&mut self, cause: &'static str) -> Result<u64, String> {
        let Some(path) = self.path.clone() else {
            return Err("this gateway was not started from a file".into());
        };
        let (next, settings) = (self.revision + 1, self.settings.clone());
        let active = self.files.clone();
        let read = spawn_blocking(move || {
            daemon_config::attempt_after(&path, next, Some(&settings), &active.server_files)
        });
        let Ok(Attempt { outcome, seen }) = self.following_meanwhile(read).await else {
            return Err("the gateway is stopping".into());
        };
        self.seen.0 = seen;
        if !outcome.as_ref().is_ok_and(|loaded| !loaded.is_empty) {
            self.seen.0.extend(self.seen_certificates());
        }
        self.update_watcher().await;
        self.cause = cause;
        let tried = match outcome {
            Ok(loaded) => self.adopt(Arc::new(loaded)).await,
            Err(problems) => Err(ActivationError::Rejected(lines(&problems))),
        };
        match tried {
            Ok(()) => {
                let adopted = self.note_adopted();
                tracing::info!(
                    cause,
                    revision = self.revision,
                    "the new configuration is active"
                );
                adopted
            }
            Err(failed) => {
                let why = failed.why();
                self.renew_certificates();
                self.reloaded(Some(&why));
                tracing::error!(
                    cause,
                    revision = self.revision,
                    "reload rejected, the old configuration stays active:\n{why}"
                );
                Err(why)
            }
        }
    }

    /// Activates a view with the cluster as it is now.
    async fn follow_cluster(&mut self) {
        match self.with_cluster().await {
            Ok(view) => {
                let (control, unresolved) = (view.control, view.unresolved.clone());
                let former = self.targets.views.load();
                self.activate(view);
                self.late = self.waiting.as_ref().map(|_| clock::instant());
                self.watch_cluster().await;
                tracing::info!(
                    revision = self.revision,
                    control,
                    "a stored change is active"
                );
                let known = former
                    .map(|view| view.unresolved.clone())
                    .unwrap_or_default();
                let new = unresolved.iter().filter(|found| !known.contains(found));
                for found in new.take(WARNINGS_MAX) {
                    let place = daemon_config::resource::place(found.kind, &found.name);
                    let why = found.why.join("; ");
                    tracing::warn!(place, why, "cannot be activated on this node");
                }
            }
            Err(failed) => {
                if self.late.is_none() {
                    let why = failed.why();
                    tracing::warn!(why, "a stored change cannot be activated yet");
                }
                self.late = Some(clock::instant());
            }
        }
        self.confirm();
    }

    /// A view with the cluster as it is now, its limits defined. What it takes away is refused at once.
    async fn with_cluster(&mut self) -> Result<View, ActivationError> {
        self.builder.accept();
        let view = self.build(self.files.clone()).await?;
        self.activate_reduced(&view);
        let rejected = match self.define(&view).await {
            Err(ActivationError::Rejected(why)) => why,
            defined => return defined.map(|()| view),
        };
        // The ledger cannot take the new limits: their policies are left out, everything else is activated.
        let why = format!("the ledger rejects its limits: {rejected}");
        let policies = self.new_policies(&view);
        self.builder.reject(policies, &why);
        let view = self.build(self.files.clone()).await?;
        self.define(&view).await.map(|()| view)
    }

    async fn try_again(&mut self) {
        self.late = Some(clock::instant());
        match self.waiting.take() {
            None => self.follow_cluster().await,
            Some(files) => match self.adopt(files).await {
                Ok(()) => {
                    let _ = self.note_adopted();
                    tracing::info!(revision = self.revision, "the new configuration is active");
                }
                Err(ActivationError::Unreachable) => {}
                Err(ActivationError::Rejected(why)) => {
                    self.reloaded(Some(&why));
                    tracing::error!("reload rejected, the old configuration stays active:\n{why}");
                }
            },
        }
    }

    /// A confirmation counts once everything that was known when it was requested is active.
    fn accept(&self, fresh: ControlFreshness) {
        let view = self.targets.views.load();
        if fresh.asked_ns != 0 && view.is_some_and(|view| view.control >= fresh.version) {
            self.targets.views.confirm_revocations();
            self.targets.freshness.confirm(fresh.asked_ns);
        }
    }

    /// Updates the age of the cluster's part for the request path.
    fn confirm(&self) {
        let cluster = &self.targets.cluster;
        let now = clock::now();
        let fresh = *cluster.freshness().borrow();
        self.accept(fresh);
        if fresh.asked_ns != 0 {
            self.targets
                .freshness
                .set_ledger_time(cluster.ledger_ms(now));
        }
        let age = self.targets.freshness.age(now);
        self.targets.metrics.control_age(age);
    }

    fn reloaded(&self, error: Option<&str>) {
        self.targets
            .reload_state
            .error
            .store(error.map(|error| error.to_owned().into()));
        let metrics = &self.targets.metrics;
        metrics.reloaded(error.is_none(), self.revision);
    }

    fn control(&self) -> Arc<Control> {
        self.targets.cluster.control().borrow().clone()
    }

    /// Builds a view on a thread that serves no requests.
    async fn build(&mut self, files: Arc<Loaded>) -> Result<View, ActivationError> {
        let (control, mut builder) = (self.control(), std::mem::take(&mut self.builder));
        let data_dir = self.settings.cluster.data_dir.clone();
        let work = move || {
            let mut view = builder.build(&files, &control, 0);
            if let Err(why) = builder.file_ends.save(&data_dir) {
                view.warnings.push(format!(
                    "a restart will forget which grants the files have ended: {why}"
                ));
            }
            (view, builder)
        };
        match self.revoking_meanwhile(spawn_blocking(work)).await {
            Ok((view, builder)) => {
                self.builder = builder;
                Ok(view)
            }
            // A bug: the old view stays, and its part of the cluster ages.
            Err(error) => Err(ActivationError::Rejected(format!(
                "it cannot be built: {error}"
            ))),
        }
    }

    async fn check(&mut self, changes: Vec<Change>) -> Result<Vec<String>, Objection> {
        let (files, control) = (self.files.clone(), self.control());
        let builder = self.builder.clone();
        let view = self.targets.views.load();
        let work = move || check_changes(builder, &files, &control, view.as_deref(), &changes);
        self.following_meanwhile(spawn_blocking(work))
            .await
            .unwrap_or(Err(Objection::Stopping))
            .map(|remarks| remarks.into_iter().map(|remark| remark.line).collect())
    }

    async fn define(&self, view: &View) -> Result<(), ActivationError> {
        let limits: Vec<_> = view.limits().collect();
        let define = self.targets.limiter.define(limits, clock::now());
        let wait = if self.revision == 0 {
            FIRST_WAIT
        } else {
            DEFINE_WAIT
        };
        match timeout(wait, define).await {
            Ok(Ok(())) => Ok(()),
            Err(_) | Ok(Err(DefineError::Unreachable)) => Err(ActivationError::Unreachable),
            Ok(Err(error)) => Err(ActivationError::Rejected(error.to_string())),
        }
    }

    /// Policies whose limits the active view does not have.
    fn new_policies(&self, view: &View) -> Vec<(String, ServerName)> {
        let active = self.targets.views.load();
        let known = |key| active.as_ref().and_then(|old| old.policies.get(key));
        let new = view.policies.iter().filter(|(key, used)| {
            known(key).is_none_or(|old| !Arc::ptr_eq(&old.policy, &used.policy))
        });
        new.map(|((policy, server), _)| (policy.to_string(), server.clone()))
            .collect()
    }

    /// Refuses grants and people that a view no longer has, and applies its new restrictions,
    /// whatever else that view has to wait for.
    fn activate_reduced(&mut self, next: &View) {
        let Some(old) = self.targets.views.load() else {
            return;
        };
        let gone = next.grants.changes_since(&old.grants).filter(|change| {
            change
                .old
                .is_some_and(|old| !old.revoked && !old.terms.restricts)
                && change.new.is_none_or(|new| new.revoked || new.barred)
        });
        let is_revoked = |view: &View, key| {
            view.grants
                .get(key)
                .filter(|grant| grant.revoked)
                .map(|grant| grant.who.clone())
        };
        let revocations = (next.people.iter()).filter(|key| {
            is_revoked(next, *key).is_some_and(|who| is_revoked(&old, *key) != Some(who))
        });
        let restrictions = next.people.iter().filter(|key| {
            let new = next.grants.get(key).filter(|own| own.terms.restricts);
            new.is_some_and(|new| old.grants.get(key).is_none_or(|old| !old.is_like(new)))
        });
        let gone: Vec<_> = gone
            .map(|change| change.token)
            .chain(revocations)
            .chain(restrictions)
            .copied()
            .collect();
        if gone.is_empty()
            && old.admin_people == next.admin_people
            && old.admin_access == next.admin_access
        {
            return;
        }
        let mut reduced = View::clone(&old);
        reduced.admin_people = next.admin_people.clone();
        reduced.admin_access = next.admin_access.clone();
        let lives = |id: &str| next.grants.named(id).any(|grant| !grant.revoked);
        for hash in gone {
            match next.grants.get(&hash) {
                Some(grant) => {
                    if grant.terms.restricts {
                        let policies = View::used_policies([grant], |_| grant.origin);
                        reduced.policies.extend(policies);
                    }
                    reduced.insert_grant(hash, grant.clone());
                }
                None => {
                    let rotated = reduced
                        .grants
                        .remove(&hash)
                        .filter(|old| old.who.is_none() && lives(&old.id));
                    reduced
                        .grants
                        .extend(rotated.map(|old| (meanwhile::between_tokens(&old.id), old)));
                }
            }
        }
        self.activate(reduced);
    }

    fn activate(&mut self, view: View) {
        // It may have been built before a revocation that is active already.
        let mut view = self.without_revoked(&view).unwrap_or(view);
        view.admin_access =
            (view.admin_access).map(|access| self.targets.views.admin_access_for(access));
        view.revision = self.revision + 1;
        let targets = &self.targets;
        let ends = self.builder.file_ends.unstored();
        targets.reload_state.file_ends.store(ends.into());
        let (control, unresolved) = (view.control, view.unresolved.len());
        let merged = proto_ledger::id::ServerName::new(ALL_SERVERS);
        let names = view.servers.keys().cloned().chain([merged]);
        targets.metrics.set_servers(names);
        self.revision = targets.views.activate(Arc::new(view));
        targets.metrics.view(self.revision, control, unresolved);
        (targets.sweep_sessions)(clock::now());
    }

    /// Files that servers of the cluster refer to are watched like those of the configuration.
    async fn watch_cluster(&mut self) {
        let seen = self.builder.seen();
        if seen != self.seen.1 {
            self.seen.1 = seen;
            self.update_watcher().await;
        }
    }

    async fn update_watcher(&self) {
        if let Some(watched) = &self.watched {
            let all = [&self.seen.0[..], &self.seen.1[..]].concat();
            let _ = watched.send(all).await;
        }
    }
}

const UNREACHABLE: &str = "the ledger cannot be reached: what is revoked is refused already, the rest becomes active \
                           as soon as it can";

fn lines(problems: &[FileProblem]) -> String {
    let lines: Vec<_> = problems.iter().map(ToString::to_string).collect();
    lines.join("\n")
}

/// Waits for the pause after the last change to end, and then for a change of the cluster.
async fn changed(control: &mut watch::Receiver<Arc<Control>>, not_before: Instant) {
    sleep_until(not_before.into()).await;
    if control.changed().await.is_err() {
        std::future::pending().await
    }
}

//! Starts the threads and tasks of a gateway whose first view is active.

use super::{
    Gateway, SWEEP, Sockets, Tasks, allocator, backups, leaders, observe, sweeps, warnings,
    withdrawals,
};
use cluster_platform::thread::{self, Thread};
use daemon_admin::{
    control::{ReloadState, ViewManager, ViewRequest},
    reports::sampler::Sampler,
};
use daemon_base::{
    clock,
    drain::{Drain, Phase},
    net::http_client,
    tasks::{spawn, spawn_local},
};
use daemon_config::watch::{Seen, Watcher};
use daemon_console::Console;
use daemon_core::{
    front::downstream::{self, Connections},
    gateway::{self, SharedState, Worker},
    rules::approvals,
    servers::upstream::Upstreams,
};
use proto_ledger::{command::Role, limit::HashKey};
use std::{path::PathBuf, rc::Rc, sync::Arc, time::Duration};
use tokio::sync::mpsc;

impl Gateway {
    pub(super) fn start_workers(&self, sockets: Vec<Sockets>) -> std::io::Result<Vec<Thread>> {
        let start = |(index, own)| {
            let shared = self.shared.clone();
            let connections = self.connections.clone();
            thread::spawn(&format!("core-{index}"), move || {
                worker(shared, connections, own)
            })
        };
        sockets.into_iter().enumerate().map(start).collect()
    }

    /// Opens the sockets of the admin API, and tells commands which configuration runs there.
    pub(super) fn open_admin(
        &self,
        config: Option<PathBuf>,
    ) -> anyhow::Result<daemon_admin::serving::listen::Listeners> {
        let listeners = daemon_admin::serving::listen::Listeners::open(&self.settings.admin)?;
        let url = self.shared.credentials.listener.get().cloned();
        let note = daemon_api::client::running::GatewayNote { config, url };
        if let Some(socket) = self.settings.admin.unix.as_deref()
            && let Err(error) = note.write(socket)
        {
            tracing::warn!(%error, "commands will not know which configuration runs here");
        }
        Ok(listeners)
    }

    pub(super) fn start_admin(
        &self,
        tasks: &mut Tasks,
        listeners: daemon_admin::serving::listen::Listeners,
        console: Arc<Console>,
        view_requests: mpsc::Sender<ViewRequest>,
        reload_state: Arc<ReloadState>,
    ) {
        let shared = &self.shared;
        let sampler = Sampler::new(shared.metrics.clone(), shared.views.clone());
        spawn_local(sampler.clone().run());
        let calling = shared.clone();
        let state = Arc::new(daemon_admin::AdminState {
            is_alone: self.settings.cluster.is_alone(),
            call_tool: Some(Box::new(move |token, server, call| {
                gateway::call_once(calling.clone(), token, server, call)
            })),
            roster: daemon_admin::people::roster::Roster::default(),
            marks: shared.marks.clone(),
            pins: shared.pins.clone(),
            outages: shared.outages.clone(),
            views: shared.views.clone(),
            freshness: shared.freshness.clone(),
            cluster: self.handle.clone(),
            data_dir: self.settings.cluster.data_dir.clone(),
            identities: shared.identities.clone(),
            own_tokens: shared.own_tokens.clone(),
            unmatched: Default::default(),
            usage: shared.usage.clone(),
            limiter: shared.limiter.clone(),
            audit: shared.audit.clone(),
            approvals: shared.approvals.clone(),
            peers: shared.peers.clone(),
            metrics: shared.metrics.clone(),
            digests: daemon_admin::nodes::digests::Digests::new(HashKey(
                self.settings.secret.key.0,
            )),
            figures: daemon_admin::reports::figures::FleetFigures::new(sampler),
            servers: daemon_admin::servers::health::Servers::new(shared.stdio.clone()),
            manager: view_requests,
            reload_state,
            pages: Some(console),
            started: clock::instant(),
            draining: self.draining.clone(),
            sessions: shared.sessions.clone(),
            catalog: shared.catalog.clone(),
            credentials: shared.credentials.clone(),
        });
        spawn_local(daemon_admin::documents::leftovers::watch(state.clone()));
        spawn_local(daemon_admin::people::sign_ins::follow_revocations(
            state.clone(),
        ));
        spawn_local(daemon_admin::documents::file_ends::store(state.clone()));
        spawn_local(daemon_admin::nodes::comparison::export_digest(
            state.clone(),
        ));
        spawn_local(daemon_admin::reports::figures::watch_failures(
            state.clone(),
        ));
        spawn_local(daemon_admin::nodes::troubles::export(state.clone()));
        spawn_local(daemon_admin::servers::gauge::export(state.clone()));
        tasks.admin = Some(spawn_local(
            listeners.serve(state, tasks.admin_stop.subscribe()),
        ));
    }

    /// Starts the tasks that deal with the ledger and the other nodes.
    pub(super) fn start_cluster_tasks(&self, tasks: &mut Tasks) {
        let Self { shared, handle, .. } = self;
        let observed = handle.clone();
        let metrics = shared.metrics.clone();
        spawn_local(async move {
            observe::observe(observed, metrics.ledger()).await;
        });
        if !self.settings.cluster.is_alone() {
            spawn_local(leaders::report(handle.clone()));
        }
        if let Some(schedule) = self.settings.cluster.backups.clone()
            && let Some(usage) = shared.usage.clone()
            && handle.role() == Role::Voter
        {
            spawn_local(backups::run(
                schedule,
                handle.clone(),
                usage,
                shared.metrics.clone(),
                shared.views.clone(),
                self.settings.cluster.data_dir.clone(),
            ));
        }
        let keeping = shared
            .usage
            .clone()
            .map(|copies| spawn_local(copies.keep()));
        tasks
            .to_abort
            .extend(keeping.map(|task| task.abort_handle()));
        let identities = shared.identities.clone();
        spawn_local(sweeps::run(handle.clone(), shared.clone()));
        let noting = daemon_admin::nodes::ended::note_running(
            shared.peers.clone(),
            shared.views.clone(),
            shared.freshness.clone(),
        );
        tasks.to_abort.extend([
            spawn_local(async move { identities.directory.keep().await }).abort_handle(),
            spawn_local(noting).abort_handle(),
            spawn_local(gateway::resume_calls(shared.clone())).abort_handle(),
            spawn(shared.limiter.run()).abort_handle(),
        ]);
    }

    /// Starts the manager of the views, and the tasks that follow them. `seen` has the files that
    /// were read, and without it none is watched.
    pub(super) fn start_view_tasks(
        &self,
        tasks: &mut Tasks,
        manager: ViewManager,
        requests: mpsc::Receiver<ViewRequest>,
        seen: Option<Vec<Seen>>,
    ) {
        let shared = &self.shared;
        let views = || shared.views.clone();
        spawn_local(withdrawals::save(views(), &self.settings.cluster.data_dir));
        let withdrawals = approvals::Withdrawals {
            views: views(),
            store: shared.approvals.clone(),
            identities: shared.identities.clone(),
            catalog: shared.catalog.clone(),
            marks: shared.marks.clone(),
            sealer: shared.sealer.clone(),
        };
        spawn_local(withdrawals.run());
        spawn_local(shared.pins.clone().follow(views(), shared.metrics.clone()));
        spawn_local(approvals::notify_of_changes(views(), &shared.pins));
        spawn_local(approvals::notify(
            views(),
            shared.approvals.clone(),
            shared.identities.clone(),
            self.handle.clone(),
        ));
        let watching = shared.clone();
        spawn_local(async move {
            let SharedState {
                budgets,
                views,
                peers,
                metrics,
                ..
            } = &*watching;
            budgets.run(views, peers, metrics).await;
        });
        let interval = self.settings.reload_interval.filter(|_| seen.is_some());
        let seen = seen.unwrap_or_default();
        let (changes, watched) = start_watching(seen.clone(), interval);
        tasks.to_abort.extend([
            spawn_local(manager.run(requests, changes, watched, seen)).abort_handle(),
            spawn(warnings::log(shared.clone(), SWEEP)).abort_handle(),
        ]);
    }
}

/// How long a stopping runtime ends the sessions that have only listed.
const LISTINGS_END: Duration = Duration::from_millis(500);

/// One runtime: accepts on its own sockets, listening on its own connections, until the shutdown ends.
async fn worker(shared: Arc<SharedState>, connections: Arc<Connections>, sockets: Sockets) {
    let mut phase = shared.drain.subscribe();
    let upstreams = Upstreams {
        http: Rc::new(http_client::HttpClient::balancing()),
        stdio: shared.stdio.clone(),
        credentials: shared.credentials.clone(),
    };
    let worker = Worker::new(shared, upstreams);
    downstream::start(&worker, &connections, sockets);
    let sweeping = async {
        loop {
            tokio::time::sleep(http_client::SWEEP).await;
            worker.sweep();
            allocator::release_unused();
        }
    };
    tokio::select! {
        () = Drain::reached(&mut phase, Phase::Ended) => {}
        () = sweeping => {}
    }
    let _ = tokio::time::timeout(LISTINGS_END, worker.end_listings()).await;
    // Exchanges of connections that are cut settle when the runtime drops them.
}

/// Watches files for changes. Returns a signal for each, and where to send the list of files that a reload has read.
fn start_watching(
    seen: Vec<Seen>,
    interval: Option<Duration>,
) -> (mpsc::Receiver<()>, Option<mpsc::Sender<Vec<Seen>>>) {
    let (changed, changes) = mpsc::channel(1);
    let Some(interval) = interval else {
        return (changes, None);
    };
    let (list, lists) = mpsc::channel(4);
    let watcher = Watcher::new(seen);
    spawn_local(daemon_config::watch::watch(
        watcher, interval, changed, lists,
    ));
    (changes, Some(list))
}

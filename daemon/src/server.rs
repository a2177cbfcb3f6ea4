//! The composition root: puts the parts together, starts one single-thread runtime a worker, reloads, shuts down.

mod allocator;
mod backups;
mod leaders;
pub mod node;
mod observe;
mod shutdown;
mod signals;
mod sockets;
mod warnings;
pub(crate) mod withdrawals;

pub use signals::Signal;

use crate::{
    admin, approvals,
    audit::Audit,
    clock,
    config::{
        self, Loaded,
        watch::{Seen, Watcher},
    },
    console::{Console, Showcase, Site},
    control::{self, ViewManager, ViewRequest},
    downstream::{self, Connections, Listening},
    drain::{Drain, Phase},
    figures::Sampler,
    freshness::Freshness,
    gateway::{self, SharedState, Worker},
    http_client,
    identity::Identities,
    limiter::Limiter,
    metrics::Metrics,
    peers::Peers,
    seal::Sealer,
    settings::Settings,
    spans::Spans,
    spawner::Spawner,
    sys,
    tasks::{spawn, spawn_local},
    tls::{self, ListenerTls},
    upstream::{Upstreams, stdio},
};
use anyhow::Context;
use cluster::handle::{Failure, Handle, Stop};
use platform::thread::{self, Thread};
use proto::limit::HashKey;
use std::{
    net::{SocketAddr, TcpListener},
    path::PathBuf,
    process::ExitCode,
    rc::Rc,
    sync::{
        Arc, RwLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    sync::{mpsc, oneshot, watch},
    task::LocalSet,
};

/// How often what is over is cleared away.
const SWEEP: Duration = Duration::from_secs(2);

/// How long the threads of the workers may take to end once nothing is served.
const WORKERS_END: Duration = Duration::from_secs(5);
/// How long a node that ends waits for the cluster to store its last pins and marks.
const LAST_WRITES_WAIT: Duration = Duration::from_secs(2);

/// Where a configuration came from, to be read again when it changes.
pub struct Source {
    pub path: PathBuf,
    pub seen: Vec<Seen>,
}

/// Sockets of one worker, one for each listener. They are its own: they close when it stops accepting.
type Sockets = Vec<(TcpListener, Listening)>;

/// A gateway whose sockets are bound: what must fail, failed before this existed.
pub struct Server {
    shared: Arc<SharedState>,
    handle: Handle,
    settings: Settings,
    loaded: Loaded,
    source: Option<Source>,
    /// What each worker accepts on.
    sockets: Vec<Sockets>,
    tls: Vec<Option<ListenerTls>>,
    addresses: Vec<SocketAddr>,
    showcase: Option<Showcase>,
    connections: Arc<Connections>,
}

impl Server {
    /// Binds and builds. Without a `source` nothing is reloaded.
    pub fn new(loaded: Loaded, source: Option<Source>, spawner: Spawner) -> anyhow::Result<Self> {
        let settings = loaded.settings.clone();
        let mut sockets: Vec<Sockets> = Vec::new();
        sockets.resize_with(settings.runtimes.max(1), Vec::new);
        let (mut certificates, mut addresses) = (Vec::new(), Vec::new());
        for listener in &settings.listeners {
            let tls = match &listener.tls {
                None => None,
                Some(files) => Some(Arc::new(RwLock::new(tls::server_config(files, tls::HTTP)?))),
            };
            certificates.push(tls.clone());
            let listening = Listening {
                serve: listener.serve,
                tls,
                proxies: listener.proxies.clone().into(),
                trusted_proxies: listener.trusted_proxies.clone().into(),
            };
            let bound = sockets::bind(listener.address, sockets.len())
                .with_context(|| format!("cannot listen on {}", listener.address))?;
            addresses.push(bound[0].local_addr()?);
            for (sockets, socket) in sockets.iter_mut().zip(bound) {
                sockets.push((socket, listening.clone()));
            }
        }
        let metrics = Metrics::new();
        let handle = node::open(&settings, &metrics)?;
        let audit = Audit::start(settings.audit.clone(), Some(&settings.cluster.data_dir))?;
        let watched = audit.clone();
        metrics.watch_audit(move || watched.status());
        let limiter = Arc::new(Limiter::new(
            handle.clone(),
            loaded.view.bounds.counters,
            Arc::new(clock::now),
        ));
        limiter.set_wait_max(loaded.view.bounds.quota_wait);
        limiter.count_in(metrics.ledger().clone());
        let stdio = Arc::new(stdio::Pool::new(metrics.clone(), spawner));
        let freshness = Freshness::new(settings.cluster.freshness_max);
        let freshness = Arc::new(freshness.covering_files(settings.cluster.denies_when_silent));
        let (peers, sealer) = (
            Peers::new(handle.clone()),
            Sealer::new(&settings.secret.key),
        );
        let mut shared = SharedState::new(freshness, limiter, audit, metrics, stdio, peers, sealer);
        if let Some(telemetry) = &settings.telemetry {
            let (metrics, catalog) = (shared.metrics.clone(), shared.catalog.clone());
            shared.spans = Some(Spans::start(telemetry, handle.name(), metrics, catalog)?);
        }
        let data_dir = Some(settings.cluster.data_dir.as_path());
        let mut identities = Identities::new(data_dir, &settings.secret.key);
        identities.ports = addresses.iter().map(SocketAddr::port).collect();
        shared.identities = identities.into();
        withdrawals::load(&shared.views, &settings.cluster.data_dir)?;
        let shared = Arc::new(shared);
        if let Some(url) = sockets::local_url(&settings.listeners, &addresses) {
            let _ = shared.credentials.listener.set(url);
        }
        let connections = Arc::new(Connections::new(loaded.view.bounds.connections));
        Ok(Self {
            shared,
            handle,
            settings,
            loaded,
            source,
            sockets,
            tls: certificates,
            addresses,
            showcase: None,
            connections,
        })
    }

    /// Keeps the dashboard open behind the demo's link.
    pub fn with_showcase(mut self, showcase: Showcase) -> Self {
        self.showcase = Some(showcase);
        self
    }

    /// The addresses that are listened on, in the configuration's order.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// Serves until SIGTERM or SIGINT, or until `stop` turns true; then drains. A second signal ends at once, and so does a
    /// node that can no longer keep its ledger, with a code of its own. `ready` is called once connections are served and
    /// signals are handled.
    pub fn run(
        self,
        stop: watch::Receiver<bool>,
        ready: impl FnOnce(),
    ) -> anyhow::Result<ExitCode> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let serving = self.serve(signals::of_process, stop, ready);
        let result = LocalSet::new().block_on(&runtime, Box::pin(serving));
        runtime.shutdown_timeout(Duration::from_secs(1));
        result
    }

    /// Does the work of [`Server::run`] on the caller's runtime, which must allow local tasks. It
    /// calls `signals` once the gateway can obey them.
    pub async fn serve(
        self,
        signals: impl FnOnce() -> std::io::Result<mpsc::Receiver<Signal>>,
        stop: watch::Receiver<bool>,
        ready: impl FnOnce(),
    ) -> anyhow::Result<ExitCode> {
        let Self {
            shared,
            handle,
            settings,
            loaded,
            source,
            sockets,
            tls,
            connections,
            addresses,
            showcase,
        } = self;
        let site = Site::new(&settings, &addresses);
        let console = Console::new(site, Sealer::new(&settings.secret.key), showcase);
        let (path, seen) = source.map(|source| (source.path, source.seen)).unzip();
        let (swept, reload_state) = (shared.clone(), Arc::<control::ReloadState>::default());
        let targets = control::Targets {
            views: shared.views.clone(),
            freshness: shared.freshness.clone(),
            limiter: shared.limiter.clone(),
            metrics: shared.metrics.clone(),
            audit: shared.audit.clone(),
            reload_state: reload_state.clone(),
            cluster: handle.clone(),
            tls,
            sweep_sessions: Box::new(move |now| swept.sweep(now)),
        };
        let mut keeper = ViewManager::new(targets, loaded, path);
        // Before the first connection is served: what came early waits in the sockets' queues.
        node::wait_for_leader(&handle).await;
        keeper.begin().await?;
        let threads = start_workers(&shared, &connections, sockets)?;
        let running = Running {
            shared,
            handle,
            connections,
            threads,
            settings,
            keeper,
            console,
            reload_state,
            seen,
        };
        Box::pin(running.govern(signals()?, stop, ready)).await
    }
}

fn start_workers(
    shared: &Arc<SharedState>,
    connections: &Arc<Connections>,
    sockets: Vec<Sockets>,
) -> anyhow::Result<Vec<Thread>> {
    let mut threads = Vec::new();
    for (index, mine) in sockets.into_iter().enumerate() {
        let (shared, connections) = (shared.clone(), connections.clone());
        let work = move || worker(shared, connections, mine);
        threads.push(thread::spawn(&format!("core-{index}"), work)?);
    }
    Ok(threads)
}

/// A gateway whose connections are served.
struct Running {
    shared: Arc<SharedState>,
    handle: Handle,
    connections: Arc<Connections>,
    threads: Vec<Thread>,
    settings: Settings,
    keeper: ViewManager,
    console: Arc<Console>,
    reload_state: Arc<control::ReloadState>,
    /// Files that were read; `None`: nothing is reloaded.
    seen: Option<Vec<Seen>>,
}

impl Running {
    async fn govern(
        self,
        mut signals: mpsc::Receiver<Signal>,
        mut stop: watch::Receiver<bool>,
        ready: impl FnOnce(),
    ) -> anyhow::Result<ExitCode> {
        let shared = self.shared.clone();
        let admin_listeners = admin::Listeners::open(&self.settings.admin)?;
        let note = admin::running::GatewayNote {
            config: self.keeper.path(),
            url: shared.credentials.listener.get().cloned(),
        };
        if let Some(Err(error)) = self
            .settings
            .admin
            .unix
            .as_deref()
            .map(|socket| note.write(socket))
        {
            tracing::warn!(%error, "commands will not know which configuration runs here");
        }
        ready();
        notify("READY=1");
        let (view_requests, received_requests) = mpsc::channel(control::VIEW_REQUESTS_MAX);
        let (admin_stop, admin_stopped) = watch::channel(false);
        let draining = Arc::new(AtomicBool::new(false));
        let sampler = Sampler::new(shared.metrics.clone(), shared.views.clone());
        spawn_local(sampler.clone().run());
        spawn_local(withdrawals::save(
            shared.views.clone(),
            &self.settings.cluster.data_dir,
        ));
        let calling = shared.clone();
        let state = admin::AdminState {
            is_alone: self.settings.cluster.is_alone(),
            call_tool: Some(Box::new(move |token, server, call| {
                gateway::call_once(calling.clone(), token, server, call)
            })),
            marks: shared.marks.clone(),
            pins: shared.pins.clone(),
            failing_deciders: shared.failing_deciders.clone(),
            views: shared.views.clone(),
            freshness: shared.freshness.clone(),
            cluster: self.handle.clone(),
            data_dir: self.settings.cluster.data_dir.clone(),

            identities: shared.identities.clone(),
            limiter: shared.limiter.clone(),
            audit: shared.audit.clone(),
            approvals: shared.approvals.clone(),
            peers: shared.peers.clone(),
            metrics: shared.metrics.clone(),
            digests: admin::Digests::new(HashKey(self.settings.secret.key.0)),
            figures: admin::FleetFigures::new(sampler),
            servers: admin::Servers::new(shared.stdio.clone()),
            manager: view_requests.clone(),
            reload_state: self.reload_state.clone(),
            pages: Some(self.console.clone()),
            started: clock::instant(),
            draining: draining.clone(),
            sessions: shared.sessions.clone(),
            catalog: shared.catalog.clone(),
            credentials: shared.credentials.clone(),
        };
        let (observed, metrics) = (state.cluster.clone(), shared.metrics.clone());
        spawn_local(async move {
            observe::observe(observed, metrics.ledger()).await;
        });
        if !self.settings.cluster.is_alone() {
            spawn_local(leaders::report(self.handle.clone()));
        }
        let state = Arc::new(state);
        spawn_local(admin::leftovers::watch(state.clone()));
        spawn_local(admin::nodes::export_digest(state.clone()));
        let starting = spawn_local(admin::ended::note_start(shared.peers.clone()));
        if let Some(schedule) = self.settings.cluster.backups.clone()
            && self.handle.role() == proto::command::Role::Voter
        {
            spawn_local(backups::run(
                schedule,
                self.handle.clone(),
                shared.metrics.clone(),
            ));
        }
        let admin = spawn_local(admin_listeners.serve(state, admin_stopped));
        let withdrawals = approvals::Withdrawals {
            views: shared.views.clone(),
            store: shared.approvals.clone(),
            identities: shared.identities.clone(),
            sealer: shared.sealer.clone(),
        };
        spawn_local(withdrawals.run());
        spawn_local(
            shared
                .pins
                .clone()
                .follow(shared.views.clone(), shared.metrics.clone()),
        );
        spawn_local(approvals::notify_of_changes(
            shared.views.clone(),
            &shared.pins,
        ));
        let (views, store) = (shared.views.clone(), shared.approvals.clone());
        spawn_local(approvals::notify(views, store, self.handle.clone()));
        let interval = self.settings.reload_interval;
        let interval = interval.filter(|_| self.seen.is_some());
        let seen = self.seen.unwrap_or_default();
        let (changes, watched) = start_watching(seen.clone(), interval);
        let keeper = self.keeper.run(received_requests, changes, watched, seen);
        let keeper = spawn_local(keeper);
        let leases = spawn(shared.limiter.run());
        let mut sweep = tokio::time::interval(SWEEP);
        sweep.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut admin = Some(admin);
        let mut failed = self.handle.failed();
        let warnings = spawn(warnings::log(shared.clone(), SWEEP));
        let mut interrupted = false;
        let failure = loop {
            tokio::select! {
                _ = stop.wait_for(|stop| *stop) => break None,
                Ok(failure) = failed.wait_for(Option::is_some) => break failure.clone(),
                Some(signal) = signals.recv() => {
                    if signal != Signal::Hangup {
                        interrupted = signal == Signal::Interrupt;
                        break None;
                    }
                    shared.audit.reopen();
                    // With a full queue there is a reload waiting already, or about to.
                    let (reply, _) = oneshot::channel();
                    let _ = view_requests.try_send(ViewRequest::Reload { cause: "SIGHUP", reply });
                }
                _ = sweep.tick() => {
                    let now = clock::now();
                    shared.sweep(now);
                    self.connections.sweep();
                    shared.limiter.sweep(now);
                    allocator::release_unused();
                }
                Some(ended) = join(&mut admin) => {
                    admin = None;
                    ended.context("the admin plane ended")??;
                }
            }
        };
        draining.store(true, Relaxed);
        notify("STOPPING=1");
        let bounds = shared.bounds();
        let (delay, patience) = match (&failure, interrupted) {
            // The quota of its calls is charged already, so they can finish.
            (Some(Failure::Stopped(Stop::Removed)), _) => (Duration::ZERO, bounds.drain_timeout),
            (Some(_), _) => (Duration::ZERO, Duration::ZERO),
            // A person at a terminal waits, and no load balancer has to react.
            (None, true) => (Duration::ZERO, bounds.drain_timeout),
            (None, false) => (
                shutdown::delay(&shared, &self.settings),
                bounds.drain_timeout,
            ),
        };
        let ending = async {
            shutdown::drain(&shared, &self.connections, delay, patience).await;
            let until = clock::instant() + WORKERS_END;
            while self.threads.iter().any(|thread| !thread.is_finished())
                && clock::instant() < until
            {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            shared.sessions.release_all();
            shared.stdio.close().await;
            shared.audit.close().await;
            // Everything is settled: what was leased and not spent goes back.
            let returning = shared.limiter.close(clock::now());
            let storing = tokio::time::timeout(LAST_WRITES_WAIT, shared.store_unsaved());
            if let (_, Err(_)) = tokio::join!(returning, storing) {
                tracing::warn!("the cluster has not stored the last pins and marks in time");
            }
            if let Some(spans) = &shared.spans {
                spans.close().await;
            }
            leases.abort();
            warnings.abort();
            keeper.abort();
            let _ = admin_stop.send(true);
            if let Some(admin) = admin {
                let _ = tokio::time::timeout(Duration::from_secs(1), admin).await;
            }
            starting.abort();
            // After a failure the cluster takes no tokens any more.
            if failure.is_none() {
                admin::ended::note_end(&shared.peers).await;
                let _ = tokio::task::spawn_blocking(crate::credentials::wait_for_renewals).await;
            }
            self.handle.shutdown().await;
            tracing::info!("ended");
        };
        tokio::select! {
            () = ending => {}
            Some(()) = signals::next_ending(&mut signals) => std::process::exit(1),
        }
        Ok(exit_code(failure))
    }
}

fn notify(state: &str) {
    if let Err(error) = sys::notify(state) {
        tracing::warn!(%error, "cannot report {state} to the service manager (NOTIFY_SOCKET)");
    }
}

async fn join<T>(
    task: &mut Option<tokio::task::JoinHandle<T>>,
) -> Option<Result<T, tokio::task::JoinError>> {
    match task {
        Some(task) => Some(task.await),
        None => std::future::pending().await,
    }
}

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
    // Exchanges of connections that are cut settle when the runtime drops them.
}

fn exit_code(failure: Option<Failure>) -> ExitCode {
    match failure {
        Some(failure) => {
            // Calls that were in flight are cut, and stay charged.
            eprintln!("tollgate: {failure}");
            ExitCode::from(failure.exit_code())
        }
        None => ExitCode::SUCCESS,
    }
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
    spawn_local(config::watch::watch(watcher, interval, changed, lists));
    (changes, Some(list))
}

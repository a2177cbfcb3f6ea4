//! The composition root: puts the parts together, starts one single-thread runtime a worker, reloads, shuts down.

mod allocator;
mod backups;
mod leaders;
pub mod node;
mod observe;
mod running;
mod shutdown;
mod signals;
mod sockets;
mod start;
mod stop;
mod sweeps;
mod warnings;
pub(crate) mod withdrawals;

pub(crate) use signals::MainThread;
pub use signals::Signal;

use anyhow::Context;
use cluster::handle::{Failure, Handle};
use cluster_platform::thread::Thread;
use daemon_admin::control::{self, ViewManager};
use daemon_base::{
    audit::Audit,
    clock,
    freshness::{Freshness, WhenSilent},
    metrics::Metrics,
    net::tls::{self, ListenerTls},
    seal::Sealer,
    settings::Settings,
    sys,
};
use daemon_config::{Loaded, watch::Seen};
use daemon_console::{Console, Showcase, Site};
use daemon_core::{
    auth::{identity::Identities, own_tokens::OwnTokens},
    front::downstream::{Connections, Listening},
    gateway::SharedState,
    servers::{spawner::Spawner, upstream::stdio},
    spans::Spans,
    state::{limiter::Limiter, peers::Peers},
};
use proto_ledger::command::Role;
use signals::Signals;
use std::{
    net::{SocketAddr, TcpListener},
    path::PathBuf,
    process::ExitCode,
    sync::{Arc, RwLock, atomic::AtomicBool},
    time::Duration,
};
use tokio::{
    sync::{mpsc, watch},
    task::{AbortHandle, JoinHandle, LocalSet},
};

/// How often what is over is cleared away.
const SWEEP: Duration = Duration::from_secs(2);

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
        limiter.keep_outages_in(&settings.cluster.data_dir)?;
        limiter.set_wait_max(loaded.view.bounds.quota_wait);
        limiter.count_in(metrics.ledger().clone());
        let stdio = Arc::new(stdio::Pool::new(metrics.clone(), spawner));
        let is_alone = settings.cluster.is_alone() && handle.role() == Role::Voter;
        let by_default = if is_alone {
            WhenSilent::Allow
        } else {
            WhenSilent::AsLimitsSay
        };
        let freshness = Freshness::new(settings.cluster.freshness_max)
            .alone(is_alone)
            .when_silent(settings.cluster.when_silent.unwrap_or(by_default));
        let freshness = Arc::new(freshness);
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
        identities.directory.keep_in(handle.clone());
        shared.identities = identities.into();
        shared.own_tokens = OwnTokens::new(shared.identities.clone(), handle.clone());
        let _ = shared.credentials.own_tokens.set(shared.own_tokens.clone());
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
        self.run_on(MainThread::new()?, stop, ready)
    }

    /// Like [`Server::run`], and also obeys the signals that were caught before.
    pub(crate) fn run_on(
        self,
        main: MainThread,
        stop: watch::Receiver<bool>,
        ready: impl FnOnce(),
    ) -> anyhow::Result<ExitCode> {
        let MainThread { runtime, signals } = main;
        let serving = self.serve_with(signals, stop, ready);
        let result = LocalSet::new().block_on(&runtime, Box::pin(serving));
        runtime.shutdown_timeout(Duration::from_secs(1));
        result
    }

    /// Does the work of [`Server::run`] on the caller's runtime, which must allow local tasks.
    pub async fn serve(
        self,
        signals: impl FnOnce() -> std::io::Result<mpsc::Receiver<Signal>>,
        stop: watch::Receiver<bool>,
        ready: impl FnOnce(),
    ) -> anyhow::Result<ExitCode> {
        Box::pin(self.serve_with(Signals::new(signals()?), stop, ready)).await
    }

    async fn serve_with(
        self,
        mut signals: Signals,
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
        let mut manager = ViewManager::new(targets, loaded, path);
        let gateway = Gateway {
            shared,
            handle,
            connections,
            settings,
            draining: Arc::default(),
        };
        let mut tasks = Tasks::default();
        // Connections that come before the first view wait in the sockets' queues.
        let first_view = Box::pin(async {
            node::wait_for_leader(&gateway.handle).await;
            manager.begin().await
        });
        if signals
            .unless_ended(first_view)
            .await
            .transpose()?
            .is_none()
        {
            drop(sockets);
            return Ok(gateway
                .stop(tasks, EndCause::Interrupted, &mut signals)
                .await);
        }
        if let Some(copies) = &gateway.shared.usage {
            copies.begin().await;
        }
        tasks.workers = gateway.start_workers(sockets)?;
        let listeners = gateway.open_admin(manager.path())?;
        ready();
        notify("READY=1");
        let (view_requests, received) = mpsc::channel(control::VIEW_REQUESTS_MAX);
        gateway.start_admin(
            &mut tasks,
            listeners,
            console,
            view_requests.clone(),
            reload_state,
        );
        gateway.start_cluster_tasks(&mut tasks);
        gateway.start_view_tasks(&mut tasks, manager, received, seen);
        let cause = gateway
            .run(&mut tasks, &view_requests, &mut signals, stop)
            .await?;
        Ok(gateway.stop(tasks, cause, &mut signals).await)
    }
}

/// What the modules `start`, `running` and `stop` work on, in that order.
struct Gateway {
    shared: Arc<SharedState>,
    handle: Handle,
    connections: Arc<Connections>,
    settings: Settings,
    draining: Arc<AtomicBool>,
}

/// What has been started and must be ended in order. Other tasks end with the runtime.
#[derive(Default)]
struct Tasks {
    workers: Vec<Thread>,
    admin: Option<JoinHandle<anyhow::Result<()>>>,
    admin_stop: watch::Sender<bool>,
    to_abort: Vec<AbortHandle>,
}

enum EndCause {
    /// Load balancers get time to notice.
    Terminated,
    /// No load balancer has to react: a person at a terminal waits, or nothing was served yet.
    Interrupted,
    Failed(Failure),
}

fn notify(state: &str) {
    if let Err(error) = sys::notify(state) {
        tracing::warn!(%error, "cannot report {state} to the service manager (NOTIFY_SOCKET)");
    }
}

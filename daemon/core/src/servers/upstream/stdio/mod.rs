//! Servers that are commands: child processes that exchange JSON-RPC lines, one for each connection. [`super::duplex`] matches
//! replies to requests.
//!
//! A line that is not one strict JSON-RPC message never reaches a client: it is counted and logged. If it claims to be a
//! reply (an ambiguous one, say, with a key twice), that request fails at once.
//!
//! A process receives each request under a random id, so nothing that a caller makes a tool print
//! can answer a request.

mod attached;
mod backoff;
mod command;
mod pipes;
mod process;
mod startup_output;
mod supervise;

pub use attached::AttachedCommand;
pub use backoff::FIRST as FIRST_PAUSE;
pub use process::Process;
pub use startup_output::StartupOutput;

use crate::servers::{
    spawner::Spawner,
    upstream::{Error, ErrorKind, duplex::Undelivered},
};
use backoff::{Backoff, Run};
use daemon_base::{
    bounds::{Bound, Bounds},
    clock, lock,
    metrics::Metrics,
    permit::{Permit, Permits},
    view::StdioTarget,
};
use proto_ledger::id::ServerName;
use std::{
    collections::HashMap,
    sync::{Arc, Mutex, atomic::AtomicU64},
    time::{Duration, Instant},
};
use tokio::sync::{Semaphore, watch};

/// How often the end of the last process is looked for.
const CLOSE_POLL: Duration = Duration::from_millis(5);
/// Most commands that are handed to the spawner at once. Its socket has room for only so many requests, and a team may start
/// hundreds of commands in the same second.
const STARTS_MAX: usize = 16;
/// Between closing stdin, SIGTERM and SIGKILL.
const END_GRACE: Duration = Duration::from_secs(2);

/// What has happened to one server's processes since the daemon started.
#[derive(Debug, Default)]
pub struct Counters {
    pub started: AtomicU64,
    /// Processes that could not be started.
    pub not_started: AtomicU64,
    /// Processes that ended by themselves.
    pub died: AtomicU64,
    /// Lines of stdout that were no JSON-RPC message, and were skipped.
    pub skipped: AtomicU64,
    pub undelivered: Arc<Undelivered>,
    pub startup_output: StartupOutput,
}

/// All processes of stdio servers: how many there are, and which commands must pause.
pub struct Pool(Arc<Inner>);

struct Inner {
    spawner: Spawner,
    metrics: Arc<Metrics>,
    servers: Mutex<HashMap<ServerName, Server>>,
    /// Of all servers, those that are being ended included.
    processes: Permits,
    starts: Semaphore,
    closing: watch::Sender<bool>,
}

#[derive(Default)]
struct Server {
    processes: Permits,
    backoff: Backoff,
    /// What the back-off is about: another command starts afresh.
    target: Option<StdioTarget>,
    counters: Arc<Counters>,
}

impl std::fmt::Debug for Pool {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Pool({} processes)", self.processes())
    }
}

impl Pool {
    /// A pool without processes.
    pub fn new(metrics: Arc<Metrics>, spawner: Spawner) -> Self {
        Self(Arc::new(Inner {
            spawner,
            metrics,
            servers: Mutex::default(),
            processes: Permits::default(),
            starts: Semaphore::new(STARTS_MAX),
            closing: watch::channel(false).0,
        }))
    }

    /// Starts a process for a new session. Must be called within a runtime, on which the process's tasks will live.
    ///
    /// # Errors
    /// All of them `unsent`: `Overloaded` at `processes` of `bounds` or `processes_max` of the target, and once
    /// [`Pool::close`] was called; `Connect` when the command cannot be started, or has died within 5 s of its start
    /// and must pause (0.5 s, doubling to 30 s; a run that lasts, or that answered before it was ended, forgives).
    pub async fn start(
        &self,
        server: &ServerName,
        target: &StdioTarget,
        bounds: &Bounds,
    ) -> Result<Arc<Process>, Error> {
        let values = Vec::from_iter(target.env.iter().map(|(_, value)| value.as_str().into()));
        self.start_with(server, target, &values, bounds).await
    }

    /// The same for a caller that knows which values are credentials. The log hides these, and no
    /// settings.
    pub(crate) async fn start_with(
        &self,
        server: &ServerName,
        target: &StdioTarget,
        credentials: &[Box<str>],
        bounds: &Bounds,
    ) -> Result<Arc<Process>, Error> {
        let _turn = self.0.starts.acquire().await;
        let slot = self.reserve(server, target, bounds, clock::instant())?;
        // Boxed, because it is rare and would enlarge the future of every request.
        Box::pin(Process::start(
            &self.0.spawner,
            target,
            credentials,
            bounds,
            slot,
        ))
        .await
    }

    fn reserve(
        &self,
        name: &ServerName,
        target: &StdioTarget,
        bounds: &Bounds,
        now: Instant,
    ) -> Result<ProcessPermit, Error> {
        let refuse = |kind, detail| {
            Err(Error {
                kind,
                unsent: true,
                detail,
            })
        };
        if *self.0.closing.borrow() {
            return refuse(ErrorKind::Overloaded, "the daemon is ending".into());
        }
        let mut servers = lock(&self.0.servers);
        let server = servers.entry(name.clone()).or_default();
        if server.target.as_ref() != Some(target) {
            server.backoff = Backoff::default();
            server.counters.startup_output.clear();
            server.target = Some(target.clone());
        }
        if let Some(left) = server.backoff.pause(now) {
            let detail = format!(
                "server {name} keeps dying: {} failed starts in a row, the next one in {:.1} s",
                server.backoff.failures(),
                left.as_secs_f64()
            );
            return refuse(ErrorKind::Connect, detail);
        }
        let Some(of_server) = server.processes.try_take(target.processes_max) else {
            let detail = format!("server {name} has {} processes", target.processes_max);
            return refuse(ErrorKind::Overloaded, detail);
        };
        let Some(of_all) = self.0.processes.try_take(bounds.processes) else {
            let detail = format!("{} processes of servers are running", bounds.processes);
            return refuse(ErrorKind::Overloaded, detail);
        };
        self.0.metrics.processes(name, server.processes.in_use());
        Ok(ProcessPermit {
            pool: self.0.clone(),
            server: name.clone(),
            counters: server.counters.clone(),
            started: now,
            permits: Some([of_server, of_all]),
        })
    }

    /// Lets a command that keeps dying be started at once, because somebody may have repaired it.
    pub fn end_pause(&self, server: &ServerName) {
        if let Some(server) = lock(&self.0.servers).get_mut(server) {
            server.backoff = Backoff::default();
        }
    }

    /// Processes of all servers, those that are being ended included.
    pub fn processes(&self) -> usize {
        self.0.processes.in_use()
    }

    /// The bound to blame when a process of this server was refused as `Overloaded`.
    pub fn bound_reached(
        &self,
        server: &ServerName,
        target: &StdioTarget,
        bounds: &Bounds,
    ) -> Bound {
        let servers = lock(&self.0.servers);
        let running = servers
            .get(server)
            .map_or(0, |server| server.processes.in_use());
        // A process may have ended since, so the bound with less room left is taken.
        let left = target.processes_max.saturating_sub(running);
        if bounds.processes.saturating_sub(self.processes()) < left {
            Bound::Processes
        } else if target.processes_max == bounds.processes_server {
            Bound::ProcessesServer
        } else {
            Bound::ServerProcesses
        }
    }

    /// The counters of a server; all zero for one that was never started.
    pub fn counters(&self, server: &ServerName) -> Arc<Counters> {
        lock(&self.0.servers)
            .get(server)
            .map(|server| server.counters.clone())
            .unwrap_or_default()
    }

    /// Ends all processes and starts no more. Returns when they are gone, after about 6 s at the latest.
    pub async fn close(&self) {
        self.0.closing.send_replace(true);
        while self.processes() > 0 {
            tokio::time::sleep(CLOSE_POLL).await;
        }
    }
}

/// One process's place in the counts, given back when it is gone.
struct ProcessPermit {
    pool: Arc<Inner>,
    server: ServerName,
    counters: Arc<Counters>,
    started: Instant,
    /// `None` while it is dropped.
    permits: Option<[Permit; 2]>,
}

impl ProcessPermit {
    fn server(&self) -> &ServerName {
        &self.server
    }

    fn metrics(&self) -> &Arc<Metrics> {
        &self.pool.metrics
    }

    fn counters(&self) -> &Arc<Counters> {
        &self.counters
    }

    fn closing(&self) -> watch::Receiver<bool> {
        self.pool.closing.subscribe()
    }

    /// Gives the place back and takes note of how the run ended.
    fn settle(self, run: Run, now: Instant) {
        if let Some(server) = lock(&self.pool.servers).get_mut(&self.server) {
            server.backoff.note(run, self.started, now);
        }
    }
}

impl Drop for ProcessPermit {
    fn drop(&mut self) {
        self.permits = None;
        if let Some(server) = lock(&self.pool.servers).get(&self.server) {
            let left = server.processes.in_use();
            self.pool.metrics.processes(&self.server, left);
        }
    }
}

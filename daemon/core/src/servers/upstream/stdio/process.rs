//! One child process, which is one session of a stdio server.

use super::{
    ProcessPermit, Run, command,
    pipes::{self, Source},
    supervise::{Phase, Supervised, supervise},
};
use crate::servers::{
    spawner::Spawner,
    upstream::{Error, duplex::Channel},
};
use bytes::Bytes;
use daemon_base::{bounds::Bounds, clock, tasks::spawn, view::StdioTarget};
use std::sync::{Arc, atomic::Ordering::Relaxed};
use tokio::sync::watch;

const LOG: &str = "daemon::upstream::stdio::process";

/// A running server process. Dropping it ends the process in the background.
///
/// Its tasks live on the runtime that started it; its methods may be called from any.
pub struct Process {
    pub channel: Channel,
    phase: watch::Receiver<Phase>,
    end: watch::Sender<bool>,
    pid: u32,
}

impl std::fmt::Debug for Process {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Process({}, {:?})", self.pid, *self.phase.borrow())
    }
}

impl Process {
    pub(super) async fn start(
        spawner: &Spawner,
        target: &StdioTarget,
        credentials: &[Box<str>],
        bounds: &Bounds,
        permit: ProcessPermit,
    ) -> Result<Arc<Self>, Error> {
        let (group, pipes) = match command::start(spawner, permit.server(), target).await {
            Ok(started) => started,
            Err(error) => {
                permit.counters().not_started.fetch_add(1, Relaxed);
                permit.counters().startup_output.clear();
                permit.settle(Run::Failed, clock::instant());
                return Err(error);
            }
        };
        // A mask leaves out the shortest secrets, and the log need not.
        let variables = target.env.iter();
        let variables =
            variables.filter(|(name, value)| proto::mask::is_secret_setting(name, value));
        let secrets = variables.map(|(_, value)| &**value);
        let source = Source {
            server: permit.server().clone(),
            pid: group.pid(),
            counters: permit.counters().clone(),
            metrics: permit.metrics().clone(),
            secrets: pipes::secrets(secrets.chain(credentials.iter().map(|value| &**value))),
        };
        let (channel, queue) = Channel::new(permit.counters().undelivered.clone(), bounds);
        let router = channel.router.clone();
        let (phase, phase_seen) = watch::channel(Phase::Running);
        let (end, ending) = watch::channel(false);
        let reader = spawn(pipes::read(
            pipes.stdout,
            router.clone(),
            source.clone(),
            bounds.reply_bytes,
            bounds.scan(),
        ));
        source.counters.startup_output.begin(source.pid);
        spawn(pipes::log(pipes.stderr, router.clone(), source.clone()));
        let writer = spawn(pipes::write(pipes.stdin, queue, bounds.body_timeout));
        let keeper = spawn(channel.keep_time());
        let process = Arc::new(Self {
            channel,
            phase: phase_seen,
            end,
            pid: group.pid(),
        });
        source.counters.started.fetch_add(1, Relaxed);
        tracing::info!(target: LOG, server = %source.server, pid = source.pid, "started a server process");
        spawn(supervise(Supervised {
            group,
            router,
            source,
            permit,
            phase,
            ending,
            reader,
            writer,
            keeper,
            started: clock::instant(),
        }));
        Ok(process)
    }

    /// For a command that somebody else has started, and will end.
    pub(super) fn attached(channel: Channel) -> Self {
        Self {
            channel,
            phase: watch::channel(Phase::Running).1,
            end: watch::channel(false).0,
            pid: 0,
        }
    }

    pub fn pid(&self) -> u32 {
        self.pid
    }

    /// Puts a message of Tollgate's own (`notifications/tools/list_changed`) on the GET stream. False when none is
    /// open, or when its client has left no room.
    pub fn inject(&self, message: &[u8]) -> bool {
        self.channel.router.inject(&Bytes::copy_from_slice(message))
    }

    /// Whether the session is over: the child has ended, or is being ended.
    pub fn has_ended(&self) -> bool {
        *self.phase.borrow() != Phase::Running
    }

    /// Resolves when [`Process::has_ended`] is true.
    pub async fn ended(&self) {
        // An error means that the supervisor is gone, and the child with it.
        let _ = self.phase.clone().wait_for(|p| *p != Phase::Running).await;
    }

    /// Ends the process: its stdin is closed; 2 s later its group gets SIGTERM, 2 s later SIGKILL. Returns when it is
    /// gone, with everything that stayed in its process group.
    pub async fn end(&self) {
        self.end_in_background();
        let _ = self.phase.clone().wait_for(|p| *p == Phase::Gone).await;
    }

    /// [`Process::end`], without waiting for it.
    pub fn end_in_background(&self) {
        self.channel.router.shut("the session was ended");
        self.end.send_replace(true);
    }
}

//! A gateway that runs inside its test. It is the `Server` of `tollgate serve`, with its real
//! ledger, audit trail and admin socket, on the simulated machine of the test's thread.

use crate::{REAL_PATIENCE, tollgate_binary};
use cluster_platform::thread::{self, Thread};
use daemon::server::{Server, Signal, Source};
use daemon_core::servers::spawner::Spawner;
use std::{
    net::SocketAddr,
    path::PathBuf,
    process::ExitCode,
    sync::{Arc, OnceLock},
};
use tokio::sync::{Notify, mpsc, watch};

pub struct InProcess {
    pub address: SocketAddr,
    pub spawner: u32,
    signals: mpsc::Sender<Signal>,
    abort: Arc<Notify>,
    thread: Thread,
    exit: Arc<OnceLock<ExitCode>>,
}

impl InProcess {
    /// Returns once the gateway serves this configuration.
    pub fn start(path: PathBuf) -> Self {
        let daemon_config::Attempt { outcome, seen } = daemon_config::attempt(&path, 1, None);
        let loaded = outcome.unwrap();
        let spawner = Spawner::start(tollgate_binary().as_ref()).unwrap();
        let spawner_pid = spawner.pid().unwrap();
        let (signals, received) = mpsc::channel(4);
        let (report, ready) = std::sync::mpsc::channel();
        let abort = Arc::new(Notify::new());
        let aborted = abort.clone();
        let exit = Arc::new(OnceLock::new());
        let exited = exit.clone();
        let thread = thread::spawn("gateway", async move || {
            let server = match Server::new(loaded, Some(Source { path, seen }), spawner) {
                Ok(server) => server,
                Err(error) => return report.send(Err(format!("{error:#}"))).unwrap(),
            };
            let address = server.addresses()[0];
            let (_keep, stop) = watch::channel(false);
            let serving = server.serve(|| Ok(received), stop, || report.send(Ok(address)).unwrap());
            tokio::select! {
                code = Box::pin(serving) => exited.set(code.unwrap()).unwrap(),
                () = aborted.notified() => {}
            }
        });
        let address = ready
            .recv_timeout(REAL_PATIENCE)
            .expect("the gateway starts")
            .expect("the gateway opens its files and sockets");
        // The workers begin to listen in memory in their first turn.
        crate::pause(std::time::Duration::from_millis(1));
        Self {
            address,
            spawner: spawner_pid,
            signals,
            abort,
            thread: thread.unwrap(),
            exit,
        }
    }

    pub fn signal(&self, signal: rustix::process::Signal) {
        let signal = match signal {
            rustix::process::Signal::TERM => Signal::Terminate,
            rustix::process::Signal::INT => Signal::Interrupt,
            rustix::process::Signal::HUP => Signal::Hangup,
            other => panic!("{other:?} needs a real process: start no Simulation"),
        };
        self.signals.try_send(signal).unwrap();
    }

    /// Returns the exit code once the gateway has ended, which is `None` after a panic.
    pub fn try_wait(&self) -> Option<Option<i32>> {
        let is_code = |code: &u8| self.exit.get() == Some(&ExitCode::from(*code));
        self.thread
            .is_finished()
            .then(|| (0..=u8::MAX).find(is_code).map(i32::from))
    }

    /// Drops all tasks of the gateway.
    pub fn abort(&self) {
        self.abort.notify_one();
        // After a failure the machine may be stuck, and waiting would keep the failure from being shown.
        if !std::thread::panicking() {
            self.thread.clone().join();
        }
    }
}

//! The signals that a gateway obeys, from its first moment on.

use daemon_base::{
    sys::guarded_child::{EndSignal, EndSignals},
    tasks::spawn,
};
use std::io;
use tokio::{
    runtime::{Builder, Runtime},
    sync::{
        mpsc::{Receiver, channel},
        oneshot,
    },
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    /// Drain, after the delay in which load balancers learn of it.
    Terminate,
    /// Drain at once.
    Interrupt,
    /// Reload the configuration and reopen the audit trail.
    Hangup,
}

/// Installs the handlers of this process, and returns what they receive.
fn of_process() -> io::Result<Receiver<Signal>> {
    let (sender, signals) = channel(1);
    let mut caught = EndSignals::catch()?;
    let meaning = |signal: EndSignal| match signal {
        EndSignal::TERMINATE => Signal::Terminate,
        EndSignal::HANGUP => Signal::Hangup,
        _ => Signal::Interrupt,
    };
    spawn(async move { while sender.send(meaning(caught.next().await)).await.is_ok() {} });
    Ok(signals)
}

pub(super) struct Signals {
    received: Receiver<Signal>,
    /// A hangup has come while nothing could be reloaded.
    has_hangup: bool,
}

impl Signals {
    pub(super) fn new(received: Receiver<Signal>) -> Self {
        Self {
            received,
            has_hangup: false,
        }
    }

    pub(super) async fn next(&mut self) -> Signal {
        if std::mem::take(&mut self.has_hangup) {
            return Signal::Hangup;
        }
        match self.received.recv().await {
            Some(signal) => signal,
            None => std::future::pending().await,
        }
    }

    /// Waits for work, unless a signal ends the gateway first. A hangup is kept for later.
    pub(super) async fn unless_ended<T>(
        &mut self,
        mut work: impl Future<Output = T> + Unpin,
    ) -> Option<T> {
        loop {
            tokio::select! {
                biased;
                Some(signal) = self.received.recv() => match signal {
                    Signal::Hangup => self.has_hangup = true,
                    Signal::Terminate | Signal::Interrupt => return None,
                },
                done = &mut work => return Some(done),
            }
        }
    }
}

/// The runtime of the main thread, and the signals that have come since it was made.
pub(crate) struct MainThread {
    pub(super) runtime: Runtime,
    pub(super) signals: Signals,
}

impl MainThread {
    /// This starts no thread, so privileges can still be given up afterwards.
    pub(crate) fn new() -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let signals = Signals::new(runtime.block_on(async { of_process() })?);
        Ok(Self { runtime, signals })
    }

    /// Waits for blocking work. After a signal that ends the gateway it returns `None`, and the
    /// work ends with the process.
    pub(crate) fn unless_ended<T: Send + 'static>(
        &mut self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<Option<T>> {
        let (reply, done) = oneshot::channel();
        std::thread::Builder::new().spawn(move || drop(reply.send(work())))?;
        let done = self.runtime.block_on(self.signals.unless_ended(done));
        done.transpose().map_err(io::Error::other)
    }
}

//! The signals that a running gateway obeys.

use crate::tasks::spawn_local;
use std::io;
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::mpsc::{Receiver, channel},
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
pub(super) fn of_process() -> io::Result<Receiver<Signal>> {
    let (sender, signals) = channel(1);
    for (kind, meaning) in [
        (SignalKind::terminate(), Signal::Terminate),
        (SignalKind::interrupt(), Signal::Interrupt),
        (SignalKind::hangup(), Signal::Hangup),
    ] {
        let mut received = signal(kind)?;
        let sender = sender.clone();
        spawn_local(async move {
            while received.recv().await.is_some() && sender.send(meaning).await.is_ok() {}
        });
    }
    Ok(signals)
}

/// Waits for a signal that ends the gateway. `None` means that no more can come.
pub(super) async fn next_ending(signals: &mut Receiver<Signal>) -> Option<()> {
    while signals.recv().await? == Signal::Hangup {}
    Some(())
}

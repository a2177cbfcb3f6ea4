//! Spans for OpenTelemetry: one towards the client, and its child towards the server.
//!
//! ```text
//! request ─► Trace ──sampled, denied or failed──► try_send ─► thread `spans`: build ─► export ─► collector
//!              └─ all others end here                └─ full: counted as dropped
//! ```
//!
//! A request only notes facts in its [`Trace`]. Nothing that the collector does can make it wait.

mod build;
mod export;
mod names;
mod trace;

pub use trace::Trace;

use crate::servers::catalog::Catalog;
use daemon_base::{metrics::Metrics, settings::TelemetrySettings};
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::sync::{mpsc, watch};
use trace::Finished;

const LOG: &str = "daemon::spans";

/// Requests a second that are exported because of their parent's flag or because they failed. Any client can cause both.
const WANTED_MAX: u64 = 100;
/// How long a shutdown waits for the last spans to be exported.
const FLUSH_WAIT: Duration = Duration::from_secs(3);

/// The way to the collector, shared by all threads.
#[derive(Debug)]
pub struct Spans {
    queue: mpsc::Sender<Box<Finished>>,
    closing: watch::Sender<bool>,
    metrics: Arc<Metrics>,
    /// The share of requests without a parent that is sampled, of 2³².
    threshold: u64,
    follows_parent: bool,
    /// The present second above the lowest byte, and in it how many of [`WANTED_MAX`] are taken.
    wanted: AtomicU64,
}

impl Spans {
    /// Starts the thread that exports. `node` is this node's name in its cluster.
    pub fn start(
        settings: &TelemetrySettings,
        node: &str,
        metrics: Arc<Metrics>,
        catalog: Arc<Catalog>,
    ) -> anyhow::Result<Arc<Self>> {
        let (queue, queued) = mpsc::channel(settings.queue);
        let (closing, closed) = watch::channel(false);
        let builder = build::SpanBuilder::new(settings, node, catalog);
        export::start(settings, builder, metrics.clone(), queued, closed)?;
        Ok(Arc::new(Self {
            queue,
            closing,
            metrics,
            threshold: (settings.sample * 2_f64.powi(32)) as u64,
            follows_parent: settings.follows_parent,
            wanted: AtomicU64::new(0),
        }))
    }

    /// Exports what is queued, and ends the thread.
    pub async fn close(&self) {
        self.closing.send_replace(true);
        let flushed = tokio::time::timeout(FLUSH_WAIT, self.closing.closed());
        if flushed.await.is_err() {
            tracing::warn!(target: LOG, "the collector did not take the last spans within {FLUSH_WAIT:?}");
        }
    }

    /// Takes one of this second's [`WANTED_MAX`].
    fn take_wanted(&self, boot_ns: u64) -> bool {
        let first = (boot_ns / 1_000_000_000) << 8;
        let take = |state: u64| {
            let state = state.max(first);
            (state & 0xff < WANTED_MAX).then_some(state + 1)
        };
        self.wanted.try_update(Relaxed, Relaxed, take).is_ok()
    }
}

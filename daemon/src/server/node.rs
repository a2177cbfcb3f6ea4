//! The node of the cluster behind this gateway: opened before anything is counted, closed after everything is settled.

use crate::{clock, metrics::Metrics, settings::Settings};
use anyhow::Context;
use cluster::handle::{self, Handle};
use proto::limit::ledger::Bounds;
use std::{sync::Arc, time::Duration};

/// Longest pause between questions whether the control plane known here is still the newest.
const FRESH_EVERY: Duration = Duration::from_secs(1);
/// How long the first answer of a leader is waited for at the start.
const FIRST_WAIT: Duration = Duration::from_secs(3);

/// Opens the node as configured.
pub fn open(settings: &Settings, metrics: &Metrics) -> anyhow::Result<Handle> {
    let ledger = metrics.ledger().clone();
    let configured = &settings.cluster;
    let opened = cluster::node::open(handle::Settings {
        name: configured.name.clone(),
        listen: configured.listen,
        advertise: configured.advertise.clone(),
        // Where others are configured an empty directory is a mistake, not a new cluster.
        bootstrap: configured.join.is_none() && configured.listen.is_none(),
        identity_secret: Some(settings.secret.key.clone()),
        fresh_every: FRESH_EVERY.min(configured.freshness_max / 4),
        ledger: Bounds::default(),
        synced: Arc::new(move |took| ledger.synced(took)),
        ..handle::Settings::single_node(configured.data_dir.clone(), Arc::new(clock::now))
    });
    opened.context("the cluster's node cannot be opened")
}

/// Waits until a leader has answered: without one no limit can be defined, and the cluster's grants are not known. One that is
/// not found in time is looked for further; until then what needs it is refused as unreachable.
pub async fn wait_for_leader(handle: &Handle) {
    let answered = async {
        let _ = handle.wait_for_session(FIRST_WAIT).await;
        while handle.freshness().borrow().asked_ns == 0 {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    if tokio::time::timeout(FIRST_WAIT, answered).await.is_err() {
        tracing::warn!("no leader of the cluster was found yet");
    }
}

//! The node of the cluster behind this gateway: opened before anything is counted, closed after everything is settled.

use anyhow::{Context, ensure};
use cluster::handle::{self, Handle};
use daemon_base::{
    clock, file,
    metrics::Metrics,
    settings::{JoinToken, Settings},
};
use proto_ledger::{command::Role, limit::ledger::Bounds};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// Longest pause between questions whether the control plane known here is still the newest.
const FRESH_EVERY: Duration = Duration::from_secs(1);
/// How long the first answer of a leader is waited for at the start.
const FIRST_WAIT: Duration = Duration::from_secs(3);

/// Fewest characters of a join secret. Whoever sees a request to join can try guesses at leisure.
const JOIN_SECRET_CHARS: usize = 32;

/// Opens the node as configured.
pub fn open(settings: &Settings, metrics: &Metrics) -> anyhow::Result<Handle> {
    let ledger = metrics.ledger().clone();
    let configured = &settings.cluster;
    let admit = configured.admit.clone();
    for role in admit.keys() {
        admitting_secret(&admit, *role).context("`cluster.admit`")?;
    }
    let opened = cluster::node::open(handle::Settings {
        name: configured.name.clone(),
        listen: configured.listen,
        advertise: configured.advertise.clone(),
        // Where others are configured an empty directory is a mistake, not a new cluster.
        bootstrap: configured.join.is_none() && configured.listen.is_none(),
        identity_secret: Some(settings.secret.key.clone()),
        join_secrets: Arc::new(move |role| {
            admitting_secret(&admit, role).unwrap_or_else(|error| {
                tracing::warn!(?role, "no node is admitted by secret: {error:#}");
                None
            })
        }),
        remove_clients_after: configured.remove_clients_after,
        fresh_every: FRESH_EVERY.min(configured.freshness_max / 4),
        ledger: Bounds::default(),
        synced: Arc::new(move |took| ledger.synced(took)),
        ..handle::Settings::single_node(configured.data_dir.clone(), Arc::new(clock::now))
    });
    let handle = opened.context("the cluster's node cannot be opened")?;
    if let Some(warning) = configured.ignored_name(handle.name()) {
        tracing::warn!("{warning}");
    }
    Ok(handle)
}

/// Reads a join secret. No error repeats it.
pub fn join_secret(source: &JoinToken) -> anyhow::Result<String> {
    let (place, secret) = match source {
        JoinToken::File(path) => {
            let secret = file::token(path).map_err(anyhow::Error::from);
            (path.display().to_string(), secret)
        }
        JoinToken::Env(name) => {
            let secret = std::env::var(name).ok().context("it is not set");
            let secret = secret.map(|secret| secret.trim().to_owned());
            (format!("the environment variable `{name}`"), secret)
        }
    };
    let secret = secret.with_context(|| format!("the join secret in {place}"))?;
    ensure!(
        secret.len() >= JOIN_SECRET_CHARS,
        "the join secret in {place} has fewer than {JOIN_SECRET_CHARS} characters: make one with `openssl rand -hex 32`"
    );
    Ok(secret)
}

/// The secret that admits nodes in a role, as it is now.
fn admitting_secret(
    admit: &BTreeMap<Role, JoinToken>,
    role: Role,
) -> anyhow::Result<Option<String>> {
    let Some(secret) = admit.get(&role).map(join_secret).transpose()? else {
        return Ok(None);
    };
    let mut others = admit.iter().filter(|(other, _)| **other != role);
    ensure!(
        !others.any(|(_, source)| join_secret(source).is_ok_and(|other| other == secret)),
        "voters and lease clients have the same join secret, so a lease client could become a voter: give each role its own"
    );
    Ok(Some(secret))
}

/// Waits until a leader has answered: without one no limit can be defined, and the cluster's grants are not known. One that is
/// not found in time is looked for further; until then what needs it is refused as unreachable.
pub async fn wait_for_leader(handle: &Handle) {
    let answered = async {
        let _ = handle.wait_for_session(FIRST_WAIT).await;
        handle.wait_for_confirmation().await;
    };
    if tokio::time::timeout(FIRST_WAIT, answered).await.is_err() {
        tracing::warn!("no leader of the cluster was found yet");
    }
}

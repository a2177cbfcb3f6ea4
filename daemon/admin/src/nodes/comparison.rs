//! One view of all nodes: each reports on itself, and the one that is asked compares them.

use super::{ended, fleet, names};
use crate::AdminState;
use daemon_base::{clock, view::View};
use proto::admin::{
    nodes::{Fleet, GetNode, NodeReport},
    troubles::AUDIT,
};
use std::{
    collections::BTreeSet,
    sync::{Arc, OnceLock, atomic::Ordering::Relaxed},
    time::Duration,
};

/// What `--version` prints, which only the program's own crate knows.
pub static RELEASE: OnceLock<&str> = OnceLock::new();

/// How long a node may take to report, and to list its digests.
const REPORT_WAIT: Duration = Duration::from_secs(1);
const DIGESTS_WAIT: Duration = Duration::from_secs(5);
/// The metric follows changes of the View at most this often.
const METRIC_PAUSE: Duration = Duration::from_secs(2);

fn release() -> &'static str {
    RELEASE.get().unwrap_or(&env!("CARGO_PKG_VERSION"))
}

pub(crate) async fn report(state: &AdminState, request: GetNode) -> NodeReport {
    let view = state.views.load();
    let mut report = NodeReport {
        node: names::id(state.cluster.node()),
        name: state.cluster.name().to_owned(),
        release: release().to_owned(),
        unready: unready(state, view.as_deref()),
        is_starting: awaited(state).is_some(),
        troubles: troubles(state),
        ..NodeReport::default()
    };
    if let Some(view) = view {
        let digests = state.digests.of(view, state.reload_state.files()).await;
        let text = |digest: &u64| format!("{digest:016x}");
        report.digest = digests.all.as_ref().map(text);
        report.has_only_settings = digests.has_only_settings;
        if request.resources {
            let all = digests.resources.iter();
            report.resources = all
                .map(|(name, digest)| (name.clone(), text(digest)))
                .collect();
        }
    }
    report
}

fn awaited(state: &AdminState) -> Option<&'static str> {
    state.usage.as_ref()?.awaited()
}

fn unready(state: &AdminState, view: Option<&View>) -> Option<String> {
    if state.draining.load(Relaxed) {
        return Some("it is shutting down".to_owned());
    }
    let Some(view) = view else {
        return Some("its configuration is not active yet".to_owned());
    };
    if let Some(why) = state.freshness.unready(view, awaited(state), clock::now()) {
        return Some(why.to_owned());
    }
    let audit = state.audit.status();
    let why = audit
        .problem
        .as_deref()
        .unwrap_or("its audit sink takes no lines");
    (!audit.ready).then(|| format!("it cannot record calls: {why}"))
}

/// Those that endanger serving. A node that cannot record calls says so as the reason for not
/// being ready.
fn troubles(state: &AdminState) -> Vec<String> {
    let all = super::troubles::of_node(state).into_iter();
    let serious = all.filter(|own| own.fails_strict() && !own.is(AUDIT));
    serious.map(|own| own.text).collect()
}

pub async fn all(state: &AdminState) -> Fleet {
    let mut fleet = ask(state, GetNode::default(), REPORT_WAIT).await;
    // Another release may describe the same files with other keys.
    let is_comparable = |node: &&NodeReport| node.release == release();
    let digests = BTreeSet::from_iter(
        fleet
            .nodes
            .iter()
            .filter(is_comparable)
            .flat_map(|node| &node.digest),
    );
    if digests.len() > 1 {
        fleet = ask(state, GetNode { resources: true }, DIGESTS_WAIT).await;
        let mut nodes = std::mem::take(&mut fleet.nodes);
        fleet.compare(nodes.iter().filter(is_comparable));
        nodes.iter_mut().for_each(|node| node.resources.clear());
        fleet.nodes = nodes;
    }
    fleet.ended = ended::take(state, &mut fleet.unheard).await;
    fleet
}

async fn ask(state: &AdminState, request: GetNode, patience: Duration) -> Fleet {
    let (own, others) = tokio::join!(
        report(state, request),
        fleet::ask(state, &request, patience)
    );
    let mut nodes = Vec::from_iter(
        others
            .replies
            .into_iter()
            .map(|(_, report)| report)
            .chain([own]),
    );
    nodes.sort_by(|one, other| one.name.cmp(&other.name));
    Fleet {
        nodes,
        unheard: others.unheard,
        ..Fleet::default()
    }
}

/// Keeps `tollgate_files_digest` up to date, by which Prometheus compares the nodes.
pub async fn export_digest(state: Arc<AdminState>) {
    let mut changes = state.views.subscribe();
    changes.mark_changed();
    while changes.changed().await.is_ok() {
        if let Some(view) = state.views.load() {
            let digests = state.digests.of(view, state.reload_state.files()).await;
            let all = digests.all.filter(|_| !digests.has_only_settings);
            state
                .metrics
                .files_digest(all.map_or(0, |digest| (digest as u32).max(1)));
        }
        tokio::time::sleep(METRIC_PAUSE).await;
    }
}

//! Resumes the watch of stored calls whose process is gone. A node resumes its own when it starts,
//! and the leader those of the nodes that it does not hear.
//!
//! Callers' tokens and headers are never stored, so a task that needs them is found again only when
//! its client asks for its state.

use super::stored::{self, PREFIX, StoredCall, deletion, node_of, prefix_of};
use crate::{
    gateway::request::{
        state::{SharedState, Worker},
        wakers::wake_requests,
    },
    servers::{sessions::CutStanding, upstream::Upstreams},
};
use daemon_base::{clock, net::http_client::HttpClient, tasks::spawn_local, view::View};
use futures_util::future::LocalBoxFuture;
use proto_ledger::{
    id::{GrantId, NodeId, ServerName},
    vault::{Query, Record},
};
use std::{collections::BTreeSet, rc::Rc, sync::Arc, time::Duration};
use tokio::time::timeout;

/// How often the leader looks although the view has not changed, and the pause after a failure.
const LOOK_PAUSE: Duration = Duration::from_mins(1);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const PAGE_MAX: u32 = 64;

/// Runs once in a node. The box keeps the caller's crate from compiling the watch a second time.
pub fn resume_calls(shared: Arc<SharedState>) -> LocalBoxFuture<'static, ()> {
    let upstreams = Upstreams {
        http: Rc::new(HttpClient::balancing()),
        stdio: shared.stdio.clone(),
        credentials: shared.credentials.clone(),
    };
    let worker = Worker::new(shared.clone(), upstreams);
    Box::pin(async move {
        tokio::join!(wake_requests(shared), run(&worker));
    })
}

async fn run(worker: &Rc<Worker>) {
    let shared = &worker.shared;
    // The command that has made a cut waits for this entry as for that of a call.
    let nobody = shared
        .sessions
        .claims(&GrantId::new(""), &ServerName::new(""));
    let progress = shared
        .sessions
        .detached
        .register(&nobody, b"resuming", None);
    let mut views = shared.views.subscribe();
    while resume_own(worker).await.is_none() {
        let _ = timeout(RETRY_PAUSE, views.changed()).await;
    }
    loop {
        let revision = shared.views.revision();
        let looked = resume_unheard(worker).await;
        if looked.is_some() {
            progress.note(CutStanding::Uncut(revision));
        }
        worker.upstreams.http.sweep();
        let _ = timeout(looked.map_or(RETRY_PAUSE, |()| LOOK_PAUSE), views.changed()).await;
    }
}

async fn resume_own(worker: &Rc<Worker>) -> Option<()> {
    let peers = &worker.shared.peers;
    peers.handle().wait_for_confirmation().await;
    resume_all(worker, &prefix_of(peers.own()), |_| true).await
}

async fn resume_unheard(worker: &Rc<Worker>) -> Option<()> {
    let peers = &worker.shared.peers;
    if peers.handle().local().leader != Some(peers.own()) {
        return Some(());
    }
    let members = peers.handle().status().await.ok()?.members;
    let is_heard = |node| members.iter().any(|own| own.node == node && own.reachable);
    resume_all(worker, PREFIX, |node| {
        node != peers.own() && !is_heard(node)
    })
    .await
}

/// `None`: the ledger has not answered, or this node's view is behind it.
async fn resume_all(
    worker: &Rc<Worker>,
    prefix: &str,
    is_gone: impl Fn(NodeId) -> bool,
) -> Option<()> {
    let shared = &worker.shared;
    let mut after = String::new();
    let mut forgotten = BTreeSet::new();
    loop {
        let query = Query::List {
            prefix: prefix.to_owned(),
            after: after.clone(),
            most: PAGE_MAX,
        };
        let records = shared.peers.handle().vault(query).await.ok()?.records;
        if records.is_empty() {
            return Some(());
        }
        // A view that lacks a new grant would take it for deleted, and cancel its calls.
        let view = shared
            .views
            .load()
            .filter(|view| shared.peers.is_up_to_date(view))?;
        for record in &records {
            after = record.key.to_string();
            let Some(node) = node_of(&record.key) else {
                continue;
            };
            if !is_gone(node) {
                // This sorts behind all other keys of that node.
                after = prefix_of(node) + "~";
            } else if !resume(worker, &view, record, node).await && forgotten.insert(node) {
                shared.sessions.note_forgotten(node).await;
            }
        }
    }
}

/// Returns `false` if the call may run on without a watch.
async fn resume(worker: &Rc<Worker>, view: &View, record: &Record, node: NodeId) -> bool {
    let shared = worker.shared.clone();
    let deletion = deletion(record);
    let Some(call) = StoredCall::open(&shared, record) else {
        stored::delete(&shared, deletion).await;
        return true;
    };
    let claims =
        (shared.sessions).claims(&GrantId::new(&call.grant), &ServerName::new(&call.server));
    if shared.sessions.detached.has(&claims, call.claim.as_bytes()) {
        return true;
    }
    let left = Duration::from_millis(call.until_ms.saturating_sub(clock::now().unix_ms));
    let Some(call) = call.resume(worker, view, node == shared.peers.own()) else {
        return false;
    };
    spawn_local(async move {
        if call.run(clock::instant() + left).await {
            stored::delete(&shared, deletion).await;
        }
    });
    true
}

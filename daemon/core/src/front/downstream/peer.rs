//! Requests that other nodes pass on. They are checked like those of any client.

use super::{Connections, http::ClientConnection, http1, note_refusal};
use crate::{
    gateway::{CallerCache, ConnectionInfo, Via, Worker},
    state::{peers, usage},
};
use daemon_base::{bounds::Bound, drain::Phase, settings::Serve, tasks::spawn_local};
use std::{net::Ipv4Addr, rc::Rc, sync::Arc};
use tokio::time::timeout;

const ENDPOINTS_ONLY: Serve = Serve {
    mcp: true,
    health: false,
    metrics: false,
};

/// Serves other nodes for as long as the worker runs.
pub async fn accept_peers(worker: Rc<Worker>, connections: Arc<Connections>) {
    while let Some(mut relayed) = worker.shared.peers.accept().await {
        let (worker, bounds) = (worker.clone(), worker.shared.bounds());
        let Some(permit) = connections.all.try_take(bounds.connections) else {
            note_refusal(&worker.shared, Bound::Connections);
            continue;
        };
        spawn_local(async move {
            let delivered = relayed.delivered();
            let is_ready = |preface: &peers::Preface| match worker.shared.drain.phase() {
                Phase::Running | Phase::Draining => true,
                Phase::Stopping => {
                    preface.continues_call && worker.shared.in_flight.calls.in_use() > 0
                }
                Phase::Closing | Phase::Cutting | Phase::Ended => false,
            };
            let Some(preface) = peers::greet(&mut relayed.stream, is_ready).await else {
                return;
            };
            if let Some(key) = preface.moved_session {
                return worker.shared.sessions.hear_move(key).await;
            }
            if let Some(key) = preface.ended_session {
                return worker.shared.cancel_all(key, daemon_base::clock::boot_ns());
            }
            if let Some(news) = preface.server_news
                && let Some(view) = worker.shared.views.load()
            {
                return worker.shared.sessions.hear_news(news, &view);
            }
            if preface.is_for_totals {
                if let Some(copies) = &worker.shared.usage {
                    let _ = usage::answer(copies, &mut relayed).await;
                    let _ = timeout(bounds.body_timeout, delivered).await;
                }
                return;
            }
            if preface.hands_over_sessions {
                if let Some(view) = worker.shared.views.load() {
                    let taking = worker.shared.sessions.take_over(&mut relayed.stream, &view);
                    let _ = timeout(bounds.body_timeout, taking).await;
                    let _ = timeout(bounds.body_timeout, delivered).await;
                }
                return;
            }
            if preface.is_admin {
                return worker.shared.peers.pass_to_admin(relayed);
            }
            let info = ConnectionInfo {
                peer: preface.client,
                local: (Ipv4Addr::LOCALHOST, 0).into(),
                is_tls: true,
                via: Some(Via {
                    node: relayed.origin,
                    hops: preface.hops,
                    lister: preface.lister,
                }),
            };
            // The first node tells its client of a failure.
            let _ = http1::serve(
                &ClientConnection::new(worker, info, ENDPOINTS_ONLY, CallerCache::default()),
                Box::new(relayed.stream),
            )
            .await;
            // A shutdown waits for this: what is still on its way would end with the process.
            let _ = timeout(bounds.body_timeout, delivered).await;
            drop(permit);
        });
    }
}

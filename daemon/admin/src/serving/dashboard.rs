//! Where the dashboard joins the admin plane: browsers on `admin.tcp`.

use super::routes;
use crate::{AdminState, callers::people::Peer, nodes::quorum};
use axum::{body::Body, response::Response};
use daemon_api::{Api, browser::Browser, caller::Caller};
use daemon_base::{hash::sha256, view::DASHBOARD_SESSION_S};
use http::{Request, header};
use hyper::body::Incoming;
use proto::admin::METRICS;
use proto_ledger::location::{Locate, LocationKey};
use std::{sync::Arc, time::Duration};
use tokio::time::timeout;

/// How long a page waits for the cluster to say whether its session was signed out.
const SIGN_OUT_WAIT: Duration = Duration::from_secs(2);

impl AdminState {
    /// Ends a session of the dashboard on all nodes. Returns whether the cluster has stored that.
    pub(super) async fn store_sign_out(&self, caller: &Caller, session: &str) -> bool {
        let locate = Locate {
            key: sign_out_key(caller, session),
            expected: None,
            new: Arc::new([1]),
            life_ms: DASHBOARD_SESSION_S * 1_000,
        };
        self.peers.locate(locate).await.is_some()
    }

    /// `None`: the cluster does not answer.
    pub(super) async fn find_sign_out(&self, caller: &Caller, session: &str) -> Option<bool> {
        let cluster = &self.cluster;
        if quorum::no_leader(cluster, &cluster.members().await).is_some() {
            return None;
        }
        let found = timeout(
            SIGN_OUT_WAIT,
            cluster.location(sign_out_key(caller, session)),
        )
        .await;
        Some(found.ok()?.ok()?.is_some())
    }
}

/// Each person owns their sign-outs in the ledger, and so cannot displace those of another.
fn sign_out_key(caller: &Caller, session: &str) -> LocationKey {
    let hash = |text: &str| u64::from_le_bytes(sha256(text.as_bytes()).as_chunks().0[0]);
    let person = caller
        .account
        .as_ref()
        .map_or(&caller.name, |account| &account.key);
    LocationKey {
        owner: hash(&format!("sign-outs of {person}")),
        id: hash(session),
    }
}

pub(crate) fn start(state: &Arc<AdminState>) {
    if let Some(pages) = state.pages.clone() {
        pages.start(Api::Gateway(state.clone()));
    }
}

/// Gives a request to the dashboard, unless it is for the API.
pub(crate) async fn reply(
    request: Request<Incoming>,
    state: &Arc<AdminState>,
    peer: &Peer,
    browser: Option<Browser>,
) -> Response {
    let path = request.uri().path();
    let is_call = path.starts_with("/v1/")
        || path == METRICS
        || request.headers().contains_key(header::AUTHORIZATION);
    match state.pages.clone().zip(browser).filter(|_| !is_call) {
        Some((pages, mut browser)) => {
            if let Peer::Remote(certificate) = peer {
                browser.certificate = *certificate;
            }
            pages
                .serve(Api::Gateway(state.clone()), request.map(Body::new), browser)
                .await
        }
        None => routes::reply(request, state, peer).await.map(Body::new),
    }
}

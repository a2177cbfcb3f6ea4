//! Where the dashboard joins the admin plane: browsers on `admin.tcp`.

use super::{
    AdminState, Api,
    guard::Caller,
    people::{self, Peer},
    quorum, routes,
    tls::ClientCertificate,
};
use crate::{
    hash::{hash_token, sha256},
    view::DASHBOARD_SESSION_S,
};
use axum::{body::Body, response::Response};
use futures_util::future::BoxFuture;
use http::{Request, header};
use hyper::body::Incoming;
use proto::admin::{
    METRICS,
    dashboard::{Link, NewLink},
};
use proto::location::{Locate, LocationKey};
use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};
use tokio::time::timeout;

/// How long a page waits for the cluster to say whether its session was signed out.
const SIGN_OUT_WAIT: Duration = Duration::from_secs(2);

/// The dashboard, which is above this module.
pub trait Pages: Send + Sync {
    /// Is called once, on the admin plane's thread, before the others.
    fn start(self: Arc<Self>, api: Api);

    /// Makes a link that signs a browser in under this name. Errors: a sentence.
    fn link(self: Arc<Self>, by: &str, request: &NewLink) -> Result<Link, String>;

    fn serve(
        self: Arc<Self>,
        api: Api,
        request: Request<Body>,
        browser: Browser,
    ) -> BoxFuture<'static, Response>;
}

/// The other end of a connection to `admin.tcp`.
#[derive(Clone, Copy, Debug)]
pub struct Browser {
    pub address: IpAddr,
    pub is_tls: bool,
    certificate: Option<ClientCertificate>,
}

impl Browser {
    pub(super) fn new(peer: SocketAddr, is_tls: bool) -> Self {
        let address = peer.ip();
        Self {
            address,
            is_tls,
            certificate: None,
        }
    }

    pub fn has_certificate(&self) -> bool {
        self.certificate.is_some()
    }
}

impl Api {
    /// Whoever a request to the API would be with this token, which may be empty, and the browser's certificate.
    pub fn caller_at(&self, browser: &Browser, token: &str) -> Option<Caller> {
        let token = (!token.is_empty()).then(|| hash_token(token.as_bytes()));
        people::identify(self.gateway()?, token, browser.certificate)
    }

    /// Whether this node has been without this proof at any moment since then.
    pub fn was_withdrawn(&self, proof: &str, since_ms: u64) -> bool {
        self.gateway()
            .is_some_and(|state| state.views.was_withdrawn(proof, since_ms))
    }

    /// Whether the caller's person may have been revoked at any moment since then.
    pub fn was_revoked(&self, caller: &Caller, since_ms: u64) -> bool {
        let Some(AdminState { views, .. }) = self.gateway().map(|state| &**state) else {
            return false;
        };
        match &caller.account {
            Some(account) => views.may_have_revoked(account.names.as_deref(), since_ms),
            None => views
                .load()
                .is_none_or(|view| views.is_entry_revoked(&view, &caller.name, Some(since_ms))),
        }
    }

    /// Ends a session of the dashboard on all nodes. Returns whether the cluster has stored that.
    pub async fn sign_out(&self, caller: &Caller, session: &str) -> bool {
        let Some(state) = self.gateway() else {
            return false;
        };
        let locate = Locate {
            key: sign_out_key(caller, session),
            expected: None,
            new: Arc::new([1]),
            life_ms: DASHBOARD_SESSION_S * 1_000,
        };
        state.peers.locate(locate).await.is_some()
    }

    /// `None`: the cluster does not answer.
    pub async fn is_signed_out(&self, caller: &Caller, session: &str) -> Option<bool> {
        let cluster = &self.gateway()?.cluster;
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

    /// Whether `hosts` in the configuration has this name.
    pub fn serves_host(&self, name: &str) -> bool {
        let view = self.view();
        view.is_some_and(|view| view.hosts.iter().any(|host| host == name))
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

pub(super) fn start(state: &Arc<AdminState>) {
    if let Some(pages) = state.pages.clone() {
        pages.start(Api::Gateway(state.clone()));
    }
}

/// Gives a request to the dashboard, unless it is for the API.
pub(super) async fn reply(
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

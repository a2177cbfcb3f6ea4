//! Where the dashboard joins the admin plane: browsers on `admin.tcp`.

use super::{
    AdminState, Api,
    guard::Caller,
    people::{self, Peer},
    routes,
    tls::ClientCertificate,
};
use crate::hash::hash_token;
use axum::{body::Body, response::Response};
use futures_util::future::BoxFuture;
use http::{Request, header};
use hyper::body::Incoming;
use proto::admin::{
    METRICS,
    dashboard::{Link, NewLink},
};
use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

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
        people::identify(&self.0, token, browser.certificate)
    }

    /// Whether this node has been without this proof at any moment since then.
    pub fn was_withdrawn(&self, proof: &str, since_ms: u64) -> bool {
        self.0.views.was_withdrawn(proof, since_ms)
    }

    /// Whether `hosts` in the configuration has this name.
    pub fn serves_host(&self, name: &str) -> bool {
        let view = self.0.views.load();
        view.is_some_and(|view| view.hosts.iter().any(|host| host == name))
    }
}

pub(super) fn start(state: &Arc<AdminState>) {
    if let Some(pages) = state.pages.clone() {
        pages.start(Api(state.clone()));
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
                .serve(Api(state.clone()), request.map(Body::new), browser)
                .await
        }
        None => routes::reply(request, state, peer).await.map(Body::new),
    }
}

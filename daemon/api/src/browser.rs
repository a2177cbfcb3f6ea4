//! How the admin API hands a browser's request to the dashboard.

use crate::Api;
use axum::{body::Body, response::Response};
use futures_util::future::BoxFuture;
use http::Request;
use proto::{
    admin::dashboard::{Link, NewLink},
    grant::TokenHash,
};
use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

/// The dashboard, as the admin API sees it.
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
    pub certificate: Option<ClientCertificate>,
}

impl Browser {
    pub fn new(peer: SocketAddr, is_tls: bool) -> Self {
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

/// A certificate whose key the client has.
#[derive(Clone, Copy, Debug)]
pub struct ClientCertificate {
    pub sha256: TokenHash,
    /// The `AdminAccess::authority` that has issued it. A reload may replace that before the
    /// request comes.
    pub authority: Option<TokenHash>,
}

//! The dashboard: pages that the gateway renders, from the typed calls of `daemon_api`. It reaches
//! the gateway in no other way, so the same pages serve a gateway, and a laptop that has none.
//!
//! ```text
//! request ─► guard ─► router ─► a screen ─► Page ─► layout ─► HTML
//!            Host, Origin,      asks the API through its Visit
//!            cookie, form token
//! ```
//!
//! Requests come from `loopback`, a listener that a link opens, or from `admin.tcp`. `session` seals the cookie, and
//! `entrance` signs people in. `ui` has the components, and `assets` the one style sheet and the one script.
//! Each other file or folder is a screen. Begin with `visit.rs`, then read a small one such as
//! `marks.rs`.

mod access;
mod activity;
mod approvals;
mod assets;
mod callers;
mod calls;
mod entrance;
mod followed;
mod grants;
mod guard;
mod laptop;
mod layout;
mod limits;
mod loopback;
mod marks;
mod nodes;
mod overview;
mod policies;
mod reasons;
mod resources;
mod servers;
mod session;
mod stops;
pub mod ui;
mod usage;
mod visit;
mod zone;

pub use layout::{Page, Section};
pub use loopback::Showcase;
pub use visit::{Failure, Reply, Visit};

use axum::{Router, body::Body, response::Response, routing::post};
use daemon_api::{
    Api,
    browser::{Browser, Pages},
};
use daemon_base::{attempts::Attempts, seal::Sealer, settings::Settings};
use futures_util::future::BoxFuture;
use http::{Request, StatusCode};
use proto::admin::dashboard::{Link, NewLink};
use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

/// What all pages share.
pub struct Console {
    router: Router,
    sessions: session::Sessions,
    loopback: loopback::Loopback,
    /// Wrong tokens and links, by address.
    attempts: Attempts<IpAddr>,
    site: Site,
    trail: followed::FollowedTrail,
}

/// What the pages know of the gateway's settings.
#[derive(Clone, Default)]
pub struct Site {
    /// Where clients connect, and whether with TLS.
    clients: Option<(SocketAddr, bool)>,
    allows_commands: bool,
    /// The certificate of `admin.tcp`, whose names are known hosts.
    certificate: Option<rustls::pki_types::CertificateDer<'static>>,
}

impl Site {
    /// `addresses` are those of the listeners, with their ports known.
    pub fn new(settings: &Settings, addresses: &[SocketAddr]) -> Self {
        let mut listeners = settings.listeners.iter().zip(addresses);
        let clients = listeners.find(|(listener, _)| listener.serve.mcp);
        let tls = settings.admin.tcp.as_ref().and_then(|tcp| tcp.tls.as_ref());
        let chain = tls.and_then(|tls| daemon_base::net::tls::certificates(&tls.cert).ok());
        Self {
            clients: clients.map(|(listener, address)| (*address, listener.tls.is_some())),
            allows_commands: settings.cluster.commands_from_cluster,
            certificate: chain.and_then(|chain| chain.into_iter().next()),
        }
    }
}

impl Console {
    pub fn new(site: Site, sealer: Sealer, showcase: Option<Showcase>) -> Arc<Self> {
        Arc::new(Self {
            router: router(),
            sessions: session::Sessions::new(sealer),
            loopback: loopback::Loopback::new(showcase),
            attempts: Attempts::default(),
            trail: Default::default(),
            site,
        })
    }
}

/// The paths of a person who is signed in, below the session's base path.
fn router() -> Router {
    let missing = || async { Failure::missing("There is no such page.") };
    let wrong_method = || async {
        Failure::new(
            StatusCode::METHOD_NOT_ALLOWED,
            "This address only receives a form: go back and submit it again.",
        )
    };
    Router::new()
        .route("/sign-out", post(entrance::sign_out))
        .merge(overview::router())
        .merge(servers::router())
        .merge(laptop::router())
        .merge(policies::router())
        .merge(grants::router())
        .merge(access::router())
        .merge(marks::router())
        .merge(activity::router())
        .merge(usage::router())
        .merge(approvals::router())
        .merge(nodes::router())
        .merge(limits::router())
        .merge(stops::router())
        .fallback(missing)
        .method_not_allowed_fallback(wrong_method)
}

/// The editor of a policy, with this server's tools, at the rule of this JSON Pointer. Without a
/// gateway, the page of the server shows what no written rule decides.
fn policy_url(visit: &Visit, policy: &str, server: &str, rule: &str) -> String {
    if rule == proto::policy::BUDGET_RULE {
        return visit.url("usage");
    }
    if rule.starts_with(proto::policy::SERVER_RULE)
        || !visit.api.has_gateway() && !rule.starts_with('/')
    {
        return servers::url(visit, server);
    }
    visit.url_with(
        "policies/edit",
        &[("name", policy), ("server", server), ("rule", rule)],
    )
}

/// Reads or compares documents on another thread: they can be long, and revocations run on this one. Work that
/// has begun keeps its turn although its browser leaves.
async fn aside<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Failure> {
    let failed = |_| {
        Failure::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            "The document could not be read.",
        )
    };
    static TURNS: tokio::sync::Semaphore = tokio::sync::Semaphore::const_new(2);
    let turn = TURNS.acquire().await;
    let in_turn = move || (work(), turn).0;
    tokio::task::spawn_blocking(in_turn).await.map_err(failed)
}

impl Pages for Console {
    fn start(self: Arc<Self>, api: Api) {
        loopback::start(&self, api);
    }

    fn link(self: Arc<Self>, by: &str, request: &NewLink) -> Result<Link, String> {
        loopback::link(&self, by, request)
    }

    fn serve(
        self: Arc<Self>,
        api: Api,
        request: Request<Body>,
        browser: Browser,
    ) -> BoxFuture<'static, Response> {
        Box::pin(guard::serve(
            self,
            api,
            guard::Listener::Tcp(browser),
            request,
        ))
    }
}

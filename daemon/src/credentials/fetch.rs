//! Requests to the URLs that a server's metadata name: bounded, without redirects, and not to addresses that are closer to
//! this machine than the server is.

use crate::{
    bounds::Bounds,
    http_client::{HttpBody, HttpClient, HttpError, HttpErrorKind, USER_AGENT},
    http_io::Response,
    view::{ClientTls, HttpTarget, PoolKey, Proxy, Zone},
};
use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use http::{Method, StatusCode};
use proto::http1::{FieldName, Fields, RequestHead};
use serde_json::Value;
use std::{
    future::poll_fn,
    sync::{Arc, LazyLock},
    time::Duration,
};
use tokio::{
    net::lookup_host,
    runtime::{Builder, LocalOptions},
    sync::{mpsc, oneshot},
    time::{Instant, timeout, timeout_at},
};
use url::{Host, Position, Url};

/// Longest time for one request with its reply.
const FETCH_WAIT: Duration = Duration::from_secs(10);
const LOOKUP_WAIT: Duration = Duration::from_secs(3);
const BODY_BYTES_MAX: usize = 256 << 10;

type Job = Box<dyn FnOnce() -> LocalBoxFuture<'static, ()> + Send>;

/// Runs work on the thread that speaks to authorization servers. It goes on if its caller leaves, because a renewal that is
/// dropped halfway loses the only refresh token. `None`: the thread could not be started.
pub(super) async fn in_background<T, F>(work: impl FnOnce() -> F + Send + 'static) -> Option<T>
where
    T: Send + 'static,
    F: Future<Output = T> + 'static,
{
    // The thread takes each job at once, and the calls in flight bound their number.
    static JOBS: LazyLock<mpsc::UnboundedSender<Job>> = LazyLock::new(|| {
        let (sender, mut jobs) = mpsc::unbounded_channel::<Job>();
        let run = move || {
            let runtime = Builder::new_current_thread()
                .enable_all()
                .build_local(LocalOptions::default());
            runtime.map(|runtime| {
                runtime.block_on(async {
                    while let Some(job) = jobs.recv().await {
                        tokio::task::spawn_local(job());
                    }
                })
            })
        };
        let _ = std::thread::Builder::new().name("oauth".into()).spawn(run);
        sender
    });
    let (sender, done) = oneshot::channel();
    let job: Job = Box::new(move || {
        Box::pin(async move {
            let _ = sender.send(work().await);
        })
    });
    JOBS.send(job).ok()?;
    done.await.ok()
}

/// Makes the requests on behalf of one server.
pub(super) struct Fetcher<'a> {
    pub target: &'a HttpTarget,
    pub url: Url,
    zone: Zone,
    /// These two are for hosts other than the server's.
    pub files: ClientTls,
    pub proxy: Option<Arc<Proxy>>,
    client: HttpClient,
}

impl<'a> Fetcher<'a> {
    /// `issuer` is an authorization server that the operator has named, and so may be anywhere.
    pub async fn new(target: &'a HttpTarget, issuer: Option<&str>) -> Result<Self, String> {
        let url = Url::parse(&target.url.to_string()).map_err(|error| error.to_string())?;
        let mut zone = zone_of(&url).await;
        if let Some(Ok(issuer)) = issuer.map(Url::parse) {
            zone = zone.max(zone_of(&issuer).await);
        }
        Ok(Self {
            target,
            url,
            zone,
            files: ClientTls {
                ca_file: target.pool.files.ca_file.clone(),
                identity: None,
            },
            proxy: target.pool.proxy.clone(),
            client: HttpClient::default(),
        })
    }

    /// Reads a URL, and checks what can be checked without a connection.
    pub fn check(&self, text: &str) -> Result<Url, String> {
        let url = Url::parse(text).map_err(|_| format!("`{text:.200}` is no URL"))?;
        let is_plain = url.scheme() == "http"
            && (is_loopback(&url) && self.zone == Zone::Loopback
                || url.origin() == self.url.origin());
        let has_credentials = !url.username().is_empty() || url.password().is_some();
        match (url.scheme() == "https" || is_plain) && !has_credentials {
            true => Ok(url),
            false => Err(format!("{} is not an https URL", shown(&url))),
        }
    }

    /// The JSON object at a URL; `None`: there is none.
    pub async fn get(&self, url: &str) -> Result<Option<Value>, String> {
        let (status, body) = self
            .json(Method::GET, url, Fields::default(), Bytes::new())
            .await?;
        if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS {
            return Err(format!("{url:.200} answered {status}"));
        }
        Ok(Some(body).filter(|body| status.is_success() && body.is_object()))
    }

    /// The status of the reply, and its body, which is null unless it is JSON.
    pub async fn json(
        &self,
        method: Method,
        url: &str,
        mut headers: Fields,
        body: Bytes,
    ) -> Result<(StatusCode, Value), String> {
        let (url, deadline) = (self.check(url)?, Instant::now() + FETCH_WAIT);
        headers.insert(FieldName::Accept, "application/json");
        let reading = async {
            let reply = self.send(method, &url, headers, body, deadline).await;
            let mut reply = reply.map_err(|error| error.detail)?;
            let mut bytes = Vec::new();
            while let Some(chunk) = poll_fn(|cx| reply.body.poll_data(cx)).await {
                bytes.extend_from_slice(&chunk.map_err(|error| error.detail)?);
                if bytes.len() > BODY_BYTES_MAX && reply.status.is_success() {
                    return Err(format!("its reply has over {BODY_BYTES_MAX} bytes"));
                } else if bytes.len() > BODY_BYTES_MAX {
                    break;
                }
            }
            let json = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&bytes);
            let body = serde_json::from_slice(json).unwrap_or_default();
            Ok((reply.status, body))
        };
        let read = timeout_at(deadline, reading).await;
        read.unwrap_or_else(|_| Err("no reply in time".to_owned()))
            .map_err(|why| format!("{}: {why}", shown(&url)))
    }

    /// The headers with which the server answers a harmless request without a token.
    pub async fn probe(&self) -> Result<Fields, String> {
        const LIST: &[u8] = br#"{"jsonrpc":"2.0","id":0,"method":"tools/list"}"#;
        let mut headers = Fields::default();
        headers.insert(FieldName::Accept, "application/json, text/event-stream");
        headers.insert(FieldName::ContentType, "application/json");
        for (name, value) in &self.target.headers {
            headers.insert_named(name.as_str(), &String::from_utf8_lossy(value.as_bytes()));
        }
        let (method, body) = match self.target.is_sse() {
            true => (Method::GET, Bytes::new()),
            false => (Method::POST, Bytes::from_static(LIST)),
        };
        let deadline = Instant::now() + FETCH_WAIT;
        let reply = self.send(method, &self.url, headers, body, deadline).await;
        Ok(reply.map_err(|error| error.detail)?.headers)
    }

    async fn send(
        &self,
        method: Method,
        url: &Url,
        mut headers: Fields,
        body: Bytes,
        deadline: Instant,
    ) -> Result<Response<HttpBody>, HttpError> {
        headers.insert(
            FieldName::Host,
            &url[Position::BeforeHost..Position::AfterPort],
        );
        headers.insert(FieldName::UserAgent, USER_AGENT);
        let path = &url[Position::BeforePath..Position::AfterQuery];
        let mut request = RequestHead {
            method,
            uri: path.parse().unwrap_or_default(),
            headers,
            ..RequestHead::default()
        };
        let (mut to, bounds) = (self.pool(url), Bounds::default());
        loop {
            let sending =
                (self.client).send_again(&to, &mut request, body.clone(), deadline, &bounds);
            match sending.await {
                // A server with an authority of its own may have an authorization server that the system trusts.
                Err(error)
                    if error.kind == HttpErrorKind::Forbidden
                        && error.unsent
                        && to.zone.is_some()
                        && to.files.ca_file.is_some() =>
                {
                    Arc::make_mut(&mut to).files.ca_file = None
                }
                sent => return sent,
            }
        }
    }

    fn pool(&self, url: &Url) -> Arc<PoolKey> {
        if url.origin() == self.url.origin() {
            return self.target.pool.clone();
        }
        Arc::new(PoolKey {
            tls: url.scheme() == "https",
            host: host(url).to_owned(),
            port: url.port_or_known_default().unwrap_or_default(),
            files: self.files.clone(),
            proxy: self.proxy.clone(),
            zone: Some(self.zone),
            ..(*self.target.pool).clone()
        })
    }
}

fn host(url: &Url) -> &str {
    url.host_str().unwrap_or_default().trim_matches(['[', ']'])
}

pub(super) fn is_loopback(url: &Url) -> bool {
    match url.host() {
        Some(Host::Domain(name)) => name == "localhost",
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.is_loopback(),
        None => false,
    }
}

/// Of a name with addresses in several zones, the farthest counts. Only a loopback name or address is on loopback.
pub(super) async fn zone_of(url: &Url) -> Zone {
    if is_loopback(url) {
        return Zone::Loopback;
    }
    let Ok(Ok(addresses)) = timeout(LOOKUP_WAIT, lookup_host((host(url), 0))).await else {
        return Zone::Public;
    };
    let zones = addresses.filter_map(|address| Zone::of(address.ip()));
    zones.min().unwrap_or(Zone::Public).min(Zone::Private)
}

/// Without its query, which may be a secret.
fn shown(url: &Url) -> String {
    format!(
        "{}://{:.200}",
        url.scheme(),
        &url[Position::BeforeHost..Position::AfterPath]
    )
}

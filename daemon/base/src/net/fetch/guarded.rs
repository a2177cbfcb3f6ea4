//! Requests to the URLs that metadata name. They are bounded, and reach no address that is closer to this machine than
//! those that the operator has named.

use super::{Pauses, Request, in_background, retry_after};
use crate::{
    bounds::Bounds,
    clock,
    net::{
        http_client::{HttpClient, HttpErrorKind},
        http_io::Response,
    },
    view::{ClientTls, HttpTarget, Issuer, KeySource, PoolKey, Zone},
};
use bytes::Bytes;
use proto::http1::FieldName;
use std::{
    rc::Rc,
    sync::{Arc, LazyLock},
    time::Duration,
};
use tokio::{net::lookup_host, time::timeout};
use url::{Host, Position, Url};

/// Longest time for one request with its reply.
const FETCH_WAIT: Duration = Duration::from_secs(10);
/// The same at an identity provider, where strangers can cause requests and each holds one of a few places.
const ISSUER_WAIT: Duration = Duration::from_secs(5);
const LOOKUP_WAIT: Duration = Duration::from_secs(3);
const BODY_BYTES_MAX: usize = 256 << 10;
const REDIRECTS_MAX: usize = 3;
/// Longest pause that `Retry-After` can ask for.
const PAUSE_MAX: Duration = Duration::from_secs(300);

static PAUSES: LazyLock<Pauses> = LazyLock::new(Pauses::default);

thread_local! {
    static CLIENT: Rc<HttpClient> = Rc::default();
}

/// Makes the requests on behalf of one server or one identity provider. Its errors are sentences that name the URL.
pub struct Fetcher {
    /// The URL that the operator has configured. Its origin is reached without any check.
    pub url: Url,
    pool: Arc<PoolKey>,
    /// No address of another origin may be closer than this.
    zone: Zone,
    /// Whether other origins on loopback may be reached without TLS.
    is_local: bool,
    /// A server with an authority of its own may have an authorization server that the system trusts.
    also_trusts_system: bool,
    pub wait: Duration,
    /// The answer cannot be had a second time, so it is still read if the process was frozen beyond `wait`.
    pub outlasts_freeze: bool,
    /// Whether `Retry-After` holds back later requests to the same URL.
    pub pauses: bool,
}

impl Fetcher {
    /// For the URLs that a server names itself.
    pub async fn of_server(target: &HttpTarget) -> Result<Self, String> {
        let url = parse(&target.url.to_string()).map_err(|_| "its URL cannot be read")?;
        let zone = zone_of(&url).await;
        Ok(Self {
            url,
            pool: target.pool.clone(),
            zone,
            is_local: zone == Zone::Loopback,
            also_trusts_system: true,
            wait: FETCH_WAIT,
            outlasts_freeze: false,
            pauses: true,
        })
    }

    /// For a server's authorization server, which may be anywhere if the operator has named it.
    pub async fn of_authorization_server(target: &HttpTarget) -> Result<Self, String> {
        let mut fetcher = Self::of_server(target).await?;
        for named in target
            .oauth()
            .into_iter()
            .flat_map(|oauth| oauth.named_urls())
        {
            fetcher.zone = fetcher.zone.max(zone_of(&parse(named)?).await);
        }
        fetcher.is_local = fetcher.zone == Zone::Loopback;
        Ok(fetcher)
    }

    /// For an identity provider. The operator trusts it with every caller, so it may name private addresses too.
    pub fn of_issuer(issuer: &Issuer) -> Result<Self, String> {
        let url = match &issuer.keys {
            KeySource::Url(url) => parse(url)?,
            KeySource::Metadata | KeySource::Json(_) => parse(&issuer.name)?,
        };
        let pool = PoolKey {
            files: issuer.tls.clone(),
            proxy: issuer.proxy.clone(),
            proxy_variables: issuer.proxy_variables.clone(),
            ..address(&url)
        };
        Ok(Self {
            pool: pool.into(),
            zone: Zone::Loopback,
            is_local: is_loopback(&url),
            also_trusts_system: false,
            wait: ISSUER_WAIT,
            outlasts_freeze: false,
            pauses: true,
            url,
        })
    }

    /// Reads a URL, and checks what can be checked without a connection.
    pub fn check(&self, text: &str) -> Result<Url, String> {
        let url = parse(text)?;
        let is_own = url.origin() == self.url.origin();
        let is_plain = url.scheme() == "http" && (is_own || self.is_local && is_loopback(&url));
        if url.scheme() != "https" && !is_plain
            || !url.username().is_empty()
            || url.password().is_some()
        {
            return Err(format!("{} is not an https URL", shown(&url)));
        }
        // A proxy may take such a name for its own machine, even where this machine cannot resolve it.
        if !is_own && self.zone != Zone::Loopback && is_local_name(&url) {
            return Err(format!(
                "{} is a local address, to which this server may not send Tollgate. If its authorization server is there, \
                 name that as its `issuer` (--issuer)",
                shown(&url)
            ));
        }
        Ok(url)
    }

    /// Follows redirects within the URL's origin, since a document speaks only for the origin that serves it.
    pub async fn get(&self, url: &str) -> Result<Response<Bytes>, String> {
        let mut url = self.check(url)?;
        let mut redirects = 0;
        loop {
            let reply = self
                .send(&url, Request::get(&self.target(&url)?, self.wait))
                .await?;
            match redirect(&url, &reply).filter(|_| redirects < REDIRECTS_MAX) {
                Some(next) if next.origin() == url.origin() => url = self.check(next.as_str())?,
                _ => return Ok(reply),
            }
            redirects += 1;
        }
    }

    /// Reads a resource with a bearer token, and follows no redirect.
    pub async fn get_with(&self, url: &str, token: &str) -> Result<Response<Bytes>, String> {
        let url = self.check(url)?;
        let mut request = Request::get(&self.target(&url)?, self.wait);
        let value = format!("Bearer {token}");
        request
            .head
            .headers
            .insert(FieldName::Authorization, &value);
        self.send(&url, request).await
    }

    /// Follows only 307 and 308 within the URL's origin, which say that the request was not processed.
    pub async fn post(
        &self,
        url: &str,
        content_type: &str,
        authorization: Option<&str>,
        body: Bytes,
    ) -> Result<Response<Bytes>, String> {
        let mut url = self.check(url)?;
        let began = clock::instant();
        for _ in 0..=REDIRECTS_MAX {
            let wait = self.wait.saturating_sub(clock::since(began));
            let mut request = Request::post(&self.target(&url)?, content_type, body.clone(), wait);
            if let Some(value) = authorization {
                request.head.headers.insert(FieldName::Authorization, value);
            }
            let reply = self.send(&url, request).await?;
            match redirect(&url, &reply).filter(|_| matches!(reply.status.as_u16(), 307 | 308)) {
                Some(next) if next.origin() == url.origin() => url = self.check(next.as_str())?,
                _ => return Ok(reply),
            }
        }
        Err(format!(
            "{}: it redirects more than {REDIRECTS_MAX} times",
            shown(&url)
        ))
    }

    /// Each request has a connection of its own: a code or a refresh token must not be sent twice because an idle one had ended.
    async fn send(&self, url: &Url, mut request: Request) -> Result<Response<Bytes>, String> {
        let failed = |why: String| format!("{}: {why}", shown(url));
        let receiver = format!("{} {url}", self.url);
        if let Some(left) = PAUSES.remaining(&receiver).filter(|_| self.pauses) {
            return Err(failed(format!(
                "it has asked for a pause (Retry-After), of which {} s are left",
                left.as_secs() + 1
            )));
        }
        request
            .head
            .headers
            .insert(FieldName::Accept, "application/json");
        request.head.headers.insert(FieldName::Connection, "close");
        request.reply_bytes_max = BODY_BYTES_MAX;
        request.outlasts_freeze = self.outlasts_freeze;
        let may_try_system = self.also_trusts_system
            && request.to.zone.is_some()
            && request.to.files.ca_file.is_some();
        let sent = in_background(async move || {
            let client = CLIENT.with(Rc::clone);
            let bounds = Bounds::default();
            client.sweep();
            match request.send(&client, &bounds).await {
                Err(error)
                    if may_try_system && error.kind == HttpErrorKind::Forbidden && error.unsent =>
                {
                    Arc::make_mut(&mut request.to).files.ca_file = None;
                    request.send(&client, &bounds).await
                }
                sent => sent,
            }
        });
        let sent = sent.await.ok_or("the thread for OAuth does not run")?;
        let Response {
            status,
            headers,
            body,
        } = sent.map_err(|error| failed(error.detail))?;
        if self.pauses
            && matches!(status.as_u16(), 429 | 503)
            && let Some(pause) = retry_after(&headers)
        {
            PAUSES.begin(receiver, pause.min(PAUSE_MAX));
        }
        let body = match body {
            Err(why) if status.is_success() => return Err(failed(why)),
            body => body.unwrap_or_default(),
        };
        let body = body.slice_ref(body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&body));
        Ok(Response {
            status,
            headers,
            body,
        })
    }

    fn target(&self, url: &Url) -> Result<HttpTarget, String> {
        let uri = url[..Position::AfterQuery]
            .parse()
            .map_err(|_| format!("{} is no URL", shown(url)))?;
        Ok(HttpTarget {
            pool: self.pool(url),
            ..HttpTarget::new(uri, Vec::new(), None)?
        })
    }

    fn pool(&self, url: &Url) -> Arc<PoolKey> {
        if url.origin() == self.url.origin() {
            return self.pool.clone();
        }
        let address = address(url);
        Arc::new(PoolKey {
            files: ClientTls {
                ca_file: self.pool.files.ca_file.clone(),
                identity: None,
            },
            proxy: match &self.pool.proxy_variables {
                Some(variables) => variables.proxy_for(&address),
                None => self.pool.proxy.clone(),
            },
            extra_ca_files: self.pool.extra_ca_files.clone(),
            unused_proxy: self.pool.unused_proxy,
            zone: Some(self.zone),
            ..address
        })
    }
}

fn parse(text: &str) -> Result<Url, String> {
    Url::parse(text).map_err(|_| format!("`{:.200}` is no URL", proto::printable::line(text)))
}

fn redirect(from: &Url, reply: &Response<Bytes>) -> Option<Url> {
    from.join(
        reply
            .headers
            .get(FieldName::Location)
            .filter(|_| reply.status.is_redirection())?,
    )
    .ok()
}

fn address(url: &Url) -> PoolKey {
    PoolKey {
        tls: url.scheme() == "https",
        host: host(url).to_owned(),
        port: url.port_or_known_default().unwrap_or_default(),
        ..PoolKey::default()
    }
}

fn host(url: &Url) -> &str {
    url.host_str().unwrap_or_default().trim_matches(['[', ']'])
}

pub fn is_loopback(url: &Url) -> bool {
    match url.host() {
        Some(Host::Domain(name)) => name == "localhost",
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.is_loopback(),
        None => false,
    }
}

/// Whether the host is `localhost` or a name below it, with or without a final dot (RFC 6761 §6.3).
fn is_local_name(url: &Url) -> bool {
    host(url).trim_end_matches('.').rsplit('.').next() == Some("localhost")
}

/// Of a name with addresses in several zones, the farthest counts. Only a loopback name or address is on loopback.
pub async fn zone_of(url: &Url) -> Zone {
    if is_loopback(url) || is_local_name(url) {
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::{Proxy, ProxyVariables};

    fn of_public_server(pool: PoolKey) -> Fetcher {
        Fetcher {
            url: parse("https://mcp.example/mcp").unwrap(),
            pool: pool.into(),
            zone: Zone::Public,
            is_local: false,
            also_trusts_system: true,
            wait: FETCH_WAIT,
            outlasts_freeze: false,
            pauses: true,
        }
    }

    #[test]
    fn a_public_server_cannot_name_any_spelling_of_localhost() {
        let fetcher = of_public_server(PoolKey::default());
        for host in [
            "localhost",
            "localhost.:8443",
            "x.localhost",
            "X.LOCALHOST.",
        ] {
            assert!(
                fetcher.check(&format!("https://{host}/")).is_err(),
                "{host}"
            );
        }
        assert!(fetcher.check("https://localhost.example/").is_ok());
    }

    #[test]
    fn the_proxy_is_decided_for_each_host_whichever_way_the_server_is_reached() {
        let proxy = Some(Arc::new(Proxy {
            tls: false,
            host: "proxy.example".into(),
            port: 3128,
            authorization: None,
        }));
        for of_server in [None, proxy.clone()] {
            let variables = ProxyVariables {
                https: proxy.clone(),
                http: None,
                no_proxy: ".corp.example".into(),
            };
            let fetcher = of_public_server(PoolKey {
                proxy: of_server,
                proxy_variables: Some(variables.into()),
                ..PoolKey::default()
            });
            let chosen = |url| fetcher.pool(&parse(url).unwrap()).proxy.clone();
            assert_eq!(chosen("https://login.example/token"), proxy);
            assert_eq!(chosen("https://login.corp.example/token"), None);
        }
    }
}

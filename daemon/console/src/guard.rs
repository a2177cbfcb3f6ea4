//! What every request passes before a screen sees it, and the headers of every response.
//!
//! The `Host` must be a loopback name, or at `admin.tcp` one of `hosts` or of the certificate,
//! which stops DNS rebinding. Browsers send a cookie to every port of a host, so another program on
//! loopback could receive it. Without TLS, each session's pages are therefore below a random path,
//! to which the cookie is limited. No other origin gets a referrer, which would reveal that path.

use super::{
    Console, Failure, Page, Visit, assets, entrance, layout,
    session::{SECRET_CHARS, is_same},
    visit::VisitData,
};
use axum::{
    body::Body,
    response::{IntoResponse as _, Response},
};
use bytes::Bytes;
use daemon_api::{Api, browser::Browser};
use http::{
    HeaderMap, HeaderValue, Method, Request, StatusCode, header, request::Parts, uri::Authority,
};
use hyper::service::Service as _;
use hyper_util::service::TowerToHyperService;
use std::{
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
    time::Duration,
};
use tokio::time::timeout;

/// Largest form of somebody who is signed in, bytes: a policy twice, with every byte escaped, and the editor's fields.
const FORM_BYTES: usize = 8 << 20;
/// Largest form of anybody else, bytes.
pub(super) const SIGN_IN_BYTES: usize = 4 << 10;
const BODY_WAIT: Duration = Duration::from_secs(10);

/// The name of the field that every form has.
pub(super) const FORM_TOKEN: &str = "form_token";

const HEADERS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; \
         base-uri 'none'; form-action 'self'; frame-ancestors 'none'",
    ),
    // Nobody else gets a referrer. With `no-referrer` browsers would send our own forms with `Origin: null`.
    ("referrer-policy", "same-origin"),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
];

/// Where a request arrived.
#[derive(Clone)]
pub(super) enum Listener {
    /// The listener that a link has opened, with a random name.
    Loopback(Arc<str>),
    Tcp(Browser),
}

impl Listener {
    /// A cookie opens only under the name under which it was sealed.
    pub fn name(&self) -> &str {
        match self {
            Self::Loopback(name) => name,
            Self::Tcp(_) => "tcp",
        }
    }

    pub fn browser(&self) -> Option<&Browser> {
        match self {
            Self::Loopback(_) => None,
            Self::Tcp(browser) => Some(browser),
        }
    }

    pub fn is_tls(&self) -> bool {
        self.browser().is_some_and(|browser| browser.is_tls)
    }

    pub fn source(&self) -> IpAddr {
        let address = self.browser().map(|browser| browser.address);
        daemon_base::attempts::source(address.unwrap_or(Ipv4Addr::LOCALHOST.into()))
    }
}

pub(super) async fn serve(
    console: Arc<Console>,
    api: Api,
    listener: Listener,
    request: Request<Body>,
) -> Response {
    let served = Box::pin(route(console, api, listener, request)).await;
    let mut response = served.unwrap_or_else(|failure| entrance::refusal(&failure));
    let headers = response.headers_mut();
    for (name, value) in HEADERS {
        headers.insert(name, HeaderValue::from_static(value));
    }
    let caching = headers.entry(header::CACHE_CONTROL);
    caching.or_insert(HeaderValue::from_static("no-store"));
    response
}

async fn route(
    console: Arc<Console>,
    api: Api,
    mut listener: Listener,
    request: Request<Body>,
) -> Result<Response, Failure> {
    let (mut head, body) = request.into_parts();
    let host = known_host(&console, &api, &listener, &head.headers)?;
    // Without TLS `admin.tcp` is on loopback, so only a proxy brings another name there, and that must speak TLS.
    if let Listener::Tcp(browser) = &mut listener {
        browser.is_tls |= !is_loopback(&name_of(&host));
    }
    check_origin(&head, &host, listener.is_tls())?;
    match (&head.method, head.uri.path()) {
        (&Method::GET, "/enter") => return entrance::enter(&console, &api, &listener, &head),
        (&Method::POST, "/sign-in") => {
            return entrance::sign_in(&console, &api, &listener, body).await;
        }
        (&Method::GET, entrance::DEPARTURE | entrance::ARRIVAL) if listener.browser().is_some() => {
            let origin = origin(&host, listener.is_tls());
            return entrance::with_account(console, api, listener, origin, head).await;
        }
        (_, path) => {
            if let Some(asset) = assets::find(path) {
                return Ok(asset);
            }
        }
    }
    let target = head
        .uri
        .path_and_query()
        .map_or("/", |target| target.as_str());
    let is_tls = listener.is_tls();
    let sessions = console
        .sessions
        .open(&head.headers, listener.name(), is_tls);
    let signed_in = sessions.into_iter().find_map(|session| {
        let here = target.strip_prefix(&session.base(is_tls))?.to_owned();
        let caller = session.caller(&api, listener.browser())?;
        Some((session, here, caller))
    });
    let Some((session, here, caller)) = signed_in else {
        return Ok(entrance::welcome(
            &api,
            &listener,
            &head,
            without_base(target),
        ));
    };
    if listener.browser().is_none() {
        console.loopback.touch();
    } else if let Some(gateway) = api.gateway() {
        match gateway.is_signed_out(&caller, &session.id).await {
            Some(true) => {
                console.sessions.end(&session);
                return Ok(entrance::welcome(&api, &listener, &head, &here));
            }
            None if head.method == Method::POST && here != "sign-out" => {
                return Err(Failure::new(
                    StatusCode::SERVICE_UNAVAILABLE,
                    "Nothing was done, because this node cannot reach a majority of its cluster \
                     to confirm that you are still signed in. Try again, or use the command line.",
                ));
            }
            // Operators need the pages most when the cluster has no leader.
            Some(false) | None => {}
        }
    }
    let form = match head.method {
        Method::POST => read(body, FORM_BYTES).await?,
        _ => Bytes::new(),
    };
    let mut fields = url::form_urlencoded::parse(&form);
    let token = fields.find(|(name, _)| name == FORM_TOKEN);
    let is_ours = token.is_some_and(|(_, token)| is_same(&token, &session.form_token));
    if head.method == Method::POST && !is_ours {
        return Err(Failure::forbidden(
            "This form is not from your present session: load its page again.",
        ));
    }
    if let Some(renewal) = session
        .renewal(entrance::short_page(&here))
        .filter(|_| here != "sign-out")
    {
        if head.headers.contains_key("tollgate-live") {
            return Err(Failure::forbidden(
                "Load this page again to confirm your sign-in.",
            ));
        }
        let posted = (head.method == Method::POST).then_some((target, &form[..]));
        return entrance::renew(
            api,
            origin(&host, is_tls),
            renewal,
            &session.base(is_tls),
            posted,
        )
        .await;
    }
    head.uri = format!("/{here}")
        .parse()
        .map_err(|_| Failure::missing("There is no such page."))?;
    let visit = Visit::new(VisitData {
        base: session.base(is_tls),
        is_refresh: head.headers.contains_key("tollgate-live"),
        is_form: head.method == Method::POST,
        zone: super::zone::ReaderZone::of(&head.headers),
        console: console.clone(),
        api,
        is_tls,
        host,
        here,
        session,
        caller,
        form,
    });
    head.extensions.insert(visit.clone());
    let router = TowerToHyperService::new(console.router.clone());
    let Ok(mut response) = router.call(Request::from_parts(head, Body::empty())).await;
    Ok(match response.extensions_mut().remove::<Page>() {
        Some(page) => (
            response.status(),
            layout::html(layout::frame(&visit, page).await),
        )
            .into_response(),
        None => response,
    })
}

/// The page that a target names, without the base path of a session that has ended.
fn without_base(target: &str) -> &str {
    let target = target.trim_start_matches('/');
    match target.split_once('/') {
        Some((first, rest)) if first.len() == SECRET_CHARS => rest,
        _ => target,
    }
}

pub(super) async fn read(body: Body, most: usize) -> Result<Bytes, Failure> {
    match timeout(BODY_WAIT, axum::body::to_bytes(body, most)).await {
        Ok(Ok(bytes)) => Ok(bytes),
        _ => Err(Failure::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            format!("This form has at most {most} bytes, and is sent at once."),
        )),
    }
}

fn value<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
    headers
        .get(name)
        .map(|value| value.to_str().unwrap_or_default())
}

/// A foreign name can be made to resolve to this machine. The port is free, since a tunnel may change it.
fn known_host(
    console: &Console,
    api: &Api,
    listener: &Listener,
    headers: &HeaderMap,
) -> Result<Authority, Failure> {
    let host = value(headers, "host").and_then(|host| host.parse::<Authority>().ok());
    let is_known = |host: &Authority| {
        let name = name_of(host);
        is_loopback(&name)
            || listener.browser().is_some() && api.serves_host(&name)
            || listener.is_tls() && is_certified(console, &name)
    };
    host.filter(is_known).ok_or_else(|| {
        Failure::forbidden(match listener {
            Listener::Loopback(_) => {
                "This Host is not served here: use the address that `tollgate dashboard` prints."
            }
            Listener::Tcp(_) => {
                "This Host is not served here: add it to `hosts` in the configuration."
            }
        })
    })
}

fn name_of(host: &Authority) -> String {
    host.host().trim_matches(['[', ']']).to_ascii_lowercase()
}

fn is_loopback(name: &str) -> bool {
    name == "localhost" || name.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

fn is_certified(console: &Console, name: &str) -> bool {
    let certificate = console.site.certificate.as_ref();
    let certificate = certificate.and_then(|der| webpki::EndEntityCert::try_from(der).ok());
    let name = rustls::pki_types::ServerName::try_from(name).ok();
    let both = certificate.zip(name);
    both.is_some_and(|(certificate, name)| {
        certificate.verify_is_valid_for_subject_name(&name).is_ok()
    })
}

fn origin(host: &Authority, is_tls: bool) -> String {
    let scheme = if is_tls { "https" } else { "http" };
    format!("{scheme}://{host}")
}

/// Another page may link to ours, and do nothing else with it. A page on another port of this host is another page.
fn check_origin(head: &Parts, host: &Authority, is_tls: bool) -> Result<(), Failure> {
    let reads = head.method == Method::GET || head.method == Method::HEAD;
    let origin_fits = match value(&head.headers, "origin") {
        Some(named) => named.eq_ignore_ascii_case(&origin(host, is_tls)),
        None => reads,
    };
    let destination = value(&head.headers, "sec-fetch-dest");
    let is_framed = matches!(destination, Some("iframe" | "frame" | "embed" | "object"));
    let is_link = reads && destination == Some("document");
    match origin_fits && !is_framed && (is_link || !is_from_elsewhere(&head.headers)) {
        true => Ok(()),
        false => Err(Failure::forbidden(
            "The dashboard answers only its own pages: open it in a tab of its own, and with https unless its address is \
             on loopback. A proxy must pass `Host` on unchanged.",
        )),
    }
}

pub(super) fn is_from_elsewhere(headers: &HeaderMap) -> bool {
    !matches!(
        value(headers, "sec-fetch-site"),
        None | Some("none" | "same-origin")
    )
}

//! The gateway as a protected resource: its URL, its metadata (RFC 9728) and its challenges (RFC 6750 §3).

use super::page::{Visit, json, only};
use bytes::Bytes;
use daemon_base::{
    net::http_io::Response,
    view::{ALL_SERVERS, Auth, KeySource, View, is_name},
};
use http::{Method, StatusCode, uri::Authority};
use std::{net::IpAddr, sync::Arc};

/// The path of a resource follows it.
pub(super) const METADATA: &str = "/.well-known/oauth-protected-resource";

/// The gateway's URL as a client knows it.
#[derive(Clone, Debug)]
pub struct Base {
    /// Without a slash at its end.
    pub url: Arc<str>,
    /// The operator has said that it is the gateway's. Otherwise a client could name a neighbour, and show that one's token.
    pub is_trusted: bool,
}

impl Base {
    /// `host` is a `Host` that is served; `is_local`: the connection comes from loopback and goes there; `ports` are the gateway's own.
    pub fn of(view: &View, host: &str, is_tls: bool, is_local: bool, ports: &[u16]) -> Self {
        if let Some(url) = &view.auth.url {
            return Self {
                url: url.clone(),
                is_trusted: true,
            };
        }
        let authority = host.to_ascii_lowercase().parse::<Authority>().ok();
        let host = authority.as_ref().map_or("", Authority::host);
        let bare = host.trim_matches(['[', ']']);
        let is_loopback =
            bare == "localhost" || bare.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
        let (scheme, usual) = match is_loopback && !is_tls {
            true => ("http", 80),
            false => ("https", 443),
        };
        let port = authority.as_ref().and_then(Authority::port_u16);
        let port = port.filter(|port| *port != usual);
        // Another port of the same host may be another service's.
        let is_own_port = port.is_none_or(|port| ports.contains(&port));
        let port = port.map(|port| format!(":{port}"));
        Self {
            url: format!("{scheme}://{host}{}", port.unwrap_or_default()).into(),
            is_trusted: is_own_port
                && match is_loopback {
                    true => is_local,
                    false => view.hosts.iter().any(|known| known == bare),
                },
        }
    }
}

/// The path of the endpoint with this name.
pub fn endpoint_path(endpoint: &str) -> String {
    match endpoint {
        ALL_SERVERS => "/mcp".into(),
        name => format!("/mcp/{name}"),
    }
}

/// Whether an endpoint could have this path. Whether one has it is told to nobody.
pub(in crate::auth) fn is_endpoint(path: &str) -> bool {
    let path = path.strip_suffix('/').unwrap_or(path);
    let path = path.strip_suffix("/sse").unwrap_or(path);
    matches!(path, "" | "/mcp") || path.strip_prefix("/mcp/").is_some_and(is_name)
}

/// The value of `WWW-Authenticate` for a request to this path.
pub fn challenge(base: &str, path: &str, error: Option<&str>, scopes: &[String]) -> String {
    let path = match path.strip_prefix("/mcp/") {
        Some(ALL_SERVERS) => "/mcp",
        _ if is_endpoint(path) => path,
        _ => "",
    };
    let error = error.map(|error| format!("error=\"{error}\", "));
    let scope = (!scopes.is_empty()).then(|| format!(", scope=\"{}\"", scopes.join(" ")));
    format!(
        "Bearer {}resource_metadata=\"{base}{METADATA}{path}\"{}",
        error.unwrap_or_default(),
        scope.unwrap_or_default()
    )
}

/// The reply, if the visit is for the metadata of a resource.
pub(super) fn metadata(auth: &Auth, visit: &Visit) -> Option<Response<Bytes>> {
    let (first, path) = (auth.for_clients()?, visit.path.strip_prefix(METADATA)?);
    // Below a proxy's path, clients that build the URL themselves put that path here too (RFC 9728 §3.1).
    let prefix = visit
        .base
        .splitn(4, '/')
        .nth(3)
        .map(|prefix| format!("/{prefix}"));
    let below = prefix.and_then(|prefix| path.strip_prefix(&prefix));
    let path = below
        .into_iter()
        .chain([path])
        .find(|path| is_endpoint(path))?;
    if !matches!(visit.method, Method::GET | Method::HEAD) {
        return Some(only("GET"));
    }
    let own = if first.is_behind_gateway() {
        &visit.base
    } else {
        &first.name
    };
    let others = auth
        .issuers
        .iter()
        .filter(|other| other.name != first.name && other.keys == KeySource::Metadata);
    let servers: Vec<&str> = [&**own]
        .into_iter()
        .chain(others.map(|other| &*other.name))
        .collect();
    let mut document = serde_json::json!({
        "resource": format!("{}{path}", visit.base),
        "authorization_servers": servers,
        "bearer_methods_supported": ["header"],
    });
    if !first.scopes.is_empty() {
        document["scopes_supported"] = first.scopes.clone().into();
    }
    Some(json(StatusCode::OK, document.to_string()))
}

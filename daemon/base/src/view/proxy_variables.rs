//! What `proxy: env` means for each host.

use super::{PoolKey, Proxy};
use ipnet::IpNet;
use std::{net::IpAddr, sync::Arc};

/// HTTPS_PROXY, HTTP_PROXY and NO_PROXY, as they were when the configuration was loaded.
#[derive(Debug, PartialEq, Eq)]
pub struct ProxyVariables {
    pub https: Option<Arc<Proxy>>,
    pub http: Option<Arc<Proxy>>,
    pub no_proxy: String,
}

impl ProxyVariables {
    pub fn proxy_for(&self, to: &PoolKey) -> Option<Arc<Proxy>> {
        let proxy = if to.tls { &self.https } else { &self.http };
        proxy.clone().filter(|_| !self.is_direct(to))
    }

    /// Whether this host is on loopback or in NO_PROXY.
    pub fn is_direct(&self, to: &PoolKey) -> bool {
        to.host.eq_ignore_ascii_case("localhost")
            || to
                .host
                .trim_matches(['[', ']'])
                .parse()
                .is_ok_and(|address: IpAddr| address.is_loopback())
            || Self::exempts(&self.no_proxy, &to.host, to.port)
    }

    /// Whether this value of NO_PROXY names a host.
    pub fn exempts(no_proxy: &str, host: &str, port: u16) -> bool {
        let mut entries = no_proxy.split([',', ' ']);
        entries.any(|entry| covers(entry.trim(), host, port))
    }
}

/// Whether an entry of NO_PROXY covers a server: `*`, a network, or an address or a domain with an optional port.
fn covers(entry: &str, to_host: &str, to_port: u16) -> bool {
    let address = to_host.parse::<IpAddr>().ok();
    if let Ok(network) = entry.parse::<IpNet>() {
        return address.is_some_and(|address| network.contains(&address));
    }
    let host = match entry
        .rsplit_once(':')
        .filter(|_| entry.parse::<IpAddr>().is_err())
    {
        Some((host, port)) if port.parse() == Ok(to_port) => host,
        _ => entry,
    };
    if host == "*" {
        return true;
    }
    if address.is_some() {
        return host.trim_matches(['[', ']']).parse().ok() == address;
    }
    let dotted = |name: &str| format!(".{}", name.trim_matches(['*', '.']).to_ascii_lowercase());
    dotted(to_host).ends_with(&dotted(host))
}

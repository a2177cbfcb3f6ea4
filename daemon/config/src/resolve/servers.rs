//! Servers: exactly one way to reach each, with values for headers and environments.

use super::{Entry, PEM_BYTES, Resolver, Unusable, policies::CompileSettings, secrets::stand_in};
use crate::{
    given_secrets::{has_secret, quotable_program},
    raw,
    units::Text,
};
use daemon_base::{
    bounds::Bounds,
    net::tls,
    view::{DefinedIn, HttpTarget, Server, Transport},
};
use http::{HeaderName, HeaderValue, Uri, header};
use proto::doc::{Entries, Node, Pos, Spanned};
use proto_ledger::id::ServerName;
use rustls::pki_types::{CertificateDer, pem::PemObject};
use std::{collections::BTreeMap, path::PathBuf, sync::Arc, time::Duration};

const EXTRA_METHODS_MAX: usize = 64;
const METHOD_BYTES_MAX: usize = 128;
const TIMEOUT_LEAST: Duration = Duration::from_millis(100);

/// Headers that the gateway sets itself, or that belong to one connection.
pub(super) const OWN_HEADERS: &[&str] = &[
    "accept",
    "connection",
    "content-encoding",
    "content-length",
    "content-type",
    "expect",
    "host",
    "keep-alive",
    "last-event-id",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

impl Resolver<'_> {
    pub(super) fn servers(
        &mut self,
        config: &raw::Config,
        node: &Node,
        bounds: &Bounds,
        compile: &CompileSettings,
    ) -> BTreeMap<String, Entry<Server>> {
        // One that could not be read whole is known all the same.
        let named = node.field("servers").map_or(&[][..], Node::entries);
        let named = named
            .iter()
            .map(|entry| (entry.key.clone(), Err(Unusable::Broken)));
        let mut servers: BTreeMap<_, _> = named.collect();
        for (name, raw) in config.servers.iter() {
            if let Some(server) = self.one_server(name, raw, bounds, compile) {
                servers.insert(name.value.clone(), Ok(Arc::new(server)));
            }
        }
        servers
    }

    pub(super) fn one_server(
        &mut self,
        name: &Spanned<String>,
        raw: &raw::Server,
        bounds: &Bounds,
        compile: &CompileSettings,
    ) -> Option<Server> {
        self.name(name, "server");
        self.referenced.clear();
        let transport = self.transport(name, raw, bounds)?;
        let secrets = self.server_secrets(name, &transport, &compile.baseline);
        let mut rules = self.server_rules(raw, secrets);
        rules.limits = self.server_limits(name, raw, &compile.secret);
        Some(Server {
            name: ServerName::new(name),
            origin: self.origin,
            transport: transport.with_rules(&rules),
            rules,
            state: self.state(raw),
            prefix: self.prefix(name, raw),
            extra_methods: self.extra_methods(raw),
            roots: raw
                .roots
                .as_ref()
                .is_some_and(|roots| roots.value == raw::Roots::Client),
            timeout: self
                .duration("timeout", &raw.timeout, TIMEOUT_LEAST)
                .unwrap_or(bounds.upstream_timeout),
            calls: self
                .in_range("calls", &raw.calls, 1, 1 << 20)
                .map_or(bounds.calls_server, |n| n as usize),
        })
    }

    fn transport(
        &mut self,
        name: &Spanned<String>,
        raw: &raw::Server,
        bounds: &Bounds,
    ) -> Option<Transport> {
        match (&raw.url, &raw.command) {
            (Some(url), None) => {
                self.misplaced(raw, "command", STDIO_KEYS);
                self.http(name, url, raw)
                    .map(|target| Transport::Http(Arc::new(target)))
            }
            (None, Some(command)) => {
                if !self.commands {
                    let message = "a stored server may not be a command on this node: \
                                   `cluster.commands_from_cluster: true` in its configuration allows it";
                    self.error(command.at, message);
                }
                self.misplaced(raw, "url", HTTP_KEYS);
                Some(Transport::Stdio(self.stdio(command, raw, bounds)))
            }
            (Some(_), Some(command)) => {
                let message = format!(
                    "`{}` has a `url` and a `command`; a server has one",
                    name.value
                );
                self.error(command.at, message);
                None
            }
            (None, None) => {
                let message = format!("`{}` needs a `url` or a `command`", name.value);
                self.error(name.at, message);
                None
            }
        }
    }

    fn misplaced(&mut self, raw: &raw::Server, belongs_to: &str, keys: &[OtherKey]) {
        for (key, place) in keys {
            if let Some(at) = place(raw) {
                self.error(at, format!("`{key}` is for servers with a `{belongs_to}`"));
            }
        }
    }

    fn http(&mut self, name: &str, url: &Spanned<String>, raw: &raw::Server) -> Option<HttpTarget> {
        let ca_file = raw.ca_file.as_ref().map(|file| {
            self.authorities(file);
            self.machine_path(file)
        });
        let headers = match &raw.headers {
            Some(headers) => self.headers(&headers.value, raw::Header::fixed),
            None => Vec::new(),
        };
        let (identity, auth) = (self.identity(raw), self.server_auth(raw));
        let uri = self.url(url)?;
        let loopback = uri.host().is_some_and(is_loopback);
        if uri.scheme_str() == Some("http")
            && !loopback
            && headers.iter().any(|(name, value)| {
                has_secret(name.as_str(), &String::from_utf8_lossy(value.as_bytes()))
            })
        {
            self.warning(url.at, "secrets in `headers` travel unencrypted: use https");
        } else if uri.scheme_str() == Some("http")
            && !loopback
            && auth
                .iter()
                .any(|auth| auth.oauth.is_some() || auth.is_personal())
        {
            self.warning(
                url.at,
                "tokens and personal keys travel unencrypted: use https",
            );
        }
        for (key, file) in [("ca_file", &raw.ca_file), ("cert_file", &raw.cert_file)] {
            if let (Some("http"), Some(file)) = (uri.scheme_str(), file) {
                self.error(file.at, format!("`{key}` is for https"));
            }
        }
        let mut target = HttpTarget::new(uri, headers, ca_file)
            .map_err(|why| self.error(url.at, why))
            .ok()?;
        (target.server, target.auth) = (ServerName::new(name), auth);
        target.transport = raw
            .transport
            .as_ref()
            .map(|named| named.value)
            .unwrap_or_default();
        let pool = Arc::make_mut(&mut target.pool);
        pool.files.identity = identity;
        self.proxy(raw.proxy.as_ref(), pool);
        Some(target)
    }

    /// The files of the client certificate and of its key, if they fit each other.
    fn identity(&mut self, raw: &raw::Server) -> Option<(PathBuf, PathBuf)> {
        let (cert, key) = match (&raw.cert_file, &raw.key_file) {
            (Some(cert), key) => (cert, key.as_ref().unwrap_or(cert)),
            (None, Some(key)) => {
                self.error(key.at, "`key_file` needs a `cert_file`");
                return None;
            }
            (None, None) => return None,
        };
        let (chain, secret) = (self.file(cert, PEM_BYTES), self.file(key, PEM_BYTES));
        self.warn_if_public(key);
        if let Err(why) = tls::client::identity(&chain?, &secret?) {
            self.error(cert.at, why);
        }
        Some((self.machine_path(cert), self.machine_path(key)))
    }

    pub(super) fn url(&mut self, url: &Spanned<String>) -> Option<Uri> {
        let url = &Spanned {
            value: self.filled(url, url.at, &[])?,
            at: url.at,
        };
        if self.is_incomplete(url.at) {
            return format!("https://stand-in.invalid/{}", stand_in(url))
                .parse()
                .ok();
        }
        let problem = match url.parse::<Uri>() {
            Err(error) => format!("not a URL: {error}"),
            Ok(uri) => {
                let authority = uri.authority().map_or("", |a| a.as_str());
                match uri.scheme_str() {
                    Some("http" | "https") if authority.contains('@') => {
                        "credentials do not belong into a URL: use `headers`".to_owned()
                    }
                    Some("http" | "https") if url.contains('#') => {
                        "a URL of a server has no fragment (`#…`)".to_owned()
                    }
                    Some("http" | "https") if uri.host().is_some_and(|h| !h.is_empty()) => {
                        return Some(uri);
                    }
                    _ => "expected a URL that starts with http:// or https://".to_owned(),
                }
            }
        };
        self.error(url.at, problem);
        None
    }

    /// Checks that a file holds certificates.
    pub(super) fn authorities(&mut self, file: &Spanned<String>) -> bool {
        let Some(pem) = self.file(file, PEM_BYTES) else {
            return false;
        };
        let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&pem).collect();
        let problem = match found {
            Ok(found) if found.is_empty() => "holds no PEM certificate".to_owned(),
            Ok(_) => return true,
            Err(error) => error.to_string(),
        };
        self.error(file.at, format!("{}: {problem}", file.value));
        false
    }

    /// `fixed` picks the values that are the same for every caller.
    pub(super) fn headers<V>(
        &mut self,
        headers: &Entries<Spanned<V>>,
        fixed: impl Fn(&V) -> Option<&Text>,
    ) -> Vec<(HeaderName, HeaderValue)> {
        let mut resolved: Vec<(HeaderName, HeaderValue)> = Vec::new();
        let mut names = Vec::new();
        for (name, value) in headers.iter() {
            let parsed = HeaderName::from_bytes(name.as_bytes());
            let Ok(header) = parsed else {
                self.error(
                    name.at,
                    format!("`{}` is not the name of a header", name.value),
                );
                continue;
            };
            let is_fixed_host = header == http::header::HOST && fixed(&value.value).is_some();
            if !is_fixed_host && OWN_HEADERS.contains(&header.as_str())
                || header.as_str().starts_with("mcp-")
            {
                self.error(name.at, format!("the gateway sets `{}` itself", name.value));
            }
            if names.contains(&header) {
                self.error(name.at, format!("`{}` is set twice", name.value));
            }
            names.push(header.clone());
            let Some(text) = fixed(&value.value) else {
                continue;
            };
            let text = &Spanned {
                value: text.clone(),
                at: value.at,
            };
            self.check_secret_in_clear(name, text);
            let Some(value) = self.named_value(name, text, &[]) else {
                continue;
            };
            if is_fixed_host
                && (value.contains('@') || value.parse::<http::uri::Authority>().is_err())
            {
                self.error(
                    text.at,
                    "`Host` is a name with an optional port, such as `localhost:8000`",
                );
            }
            match HeaderValue::try_from(value) {
                Ok(mut value) => {
                    value.set_sensitive(true);
                    resolved.push((header, value));
                }
                Err(_) => self.error(
                    text.at,
                    "the value holds characters that no header may have",
                ),
            }
        }
        resolved
    }

    pub(super) fn check_secret_in_clear(&mut self, name: &Spanned<String>, text: &Spanned<Text>) {
        let is_secret = matches!(&text.value, Text::Literal(value) if has_secret(name, value));
        if is_secret && text.is_in_clear() {
            self.secret_in_clear(name, text.at);
        }
    }

    pub(super) fn secret_in_clear(&mut self, name: &str, at: Pos) {
        let keep = |out_of: &str| {
            let name = quotable_program(name);
            format!(
                "`{name}` looks like a secret: keep it out of {out_of} with `{{file: …}}` or `{{env: …}}`"
            )
        };
        // Earlier releases store a secret under any other name, and their documents stay valid.
        let lower = name.to_ascii_lowercase();
        let is_refused =
            is_secret_in_every_release(name) || lower.contains("-pin") || lower.contains("_pin");
        match self.origin {
            DefinedIn::File => self.warning(at, keep("this file")),
            DefinedIn::Cluster if is_refused && !self.first_release => {
                self.error(at, keep("a stored server"));
            }
            DefinedIn::Cluster => self.warning(at, keep("a stored server")),
        }
    }

    fn extra_methods(&mut self, raw: &raw::Server) -> Vec<String> {
        self.at_most(&raw.extra_methods, EXTRA_METHODS_MAX, "extra methods");
        for method in &raw.extra_methods {
            if method.is_empty()
                || method.len() > METHOD_BYTES_MAX
                || method.contains(char::is_control)
            {
                self.error(
                    method.at,
                    format!("a method's name has 1 to {METHOD_BYTES_MAX} bytes"),
                );
            }
            if method.starts_with("events/") && proto::mcp::known_method(method).is_some() {
                let advice =
                    "a policy's `events` and the server's `webhook_origins` decide about it";
                self.warning(
                    method.at,
                    format!(
                        "`{}` has no effect here, so remove it: {advice}",
                        method.value
                    ),
                );
            }
        }
        raw.extra_methods.iter().map(|m| m.value.clone()).collect()
    }
}

/// A key and its place in a server, if it is there.
type OtherKey = (&'static str, fn(&raw::Server) -> Option<Pos>);

macro_rules! keys {
    ($($key:ident)*) => {
        &[$((stringify!($key), |raw| raw.$key.as_ref().map(|value| value.at))),*]
    };
}
const HTTP_KEYS: &[OtherKey] = keys!(transport headers forward_headers oauth client_id client_secret client_key_file scopes issuer audience ca_file cert_file key_file proxy
    client_key_id client_assertion_audience client_auth provider oauth_params authorization_endpoint token_endpoint registration_endpoint revocation_endpoint);
pub(super) const OAUTH_KEYS: &[OtherKey] = keys!(client_id client_secret client_key_file scopes issuer audience
    client_key_id client_assertion_audience client_auth provider oauth_params authorization_endpoint token_endpoint registration_endpoint revocation_endpoint);
const STDIO_KEYS: &[OtherKey] =
    keys!(args env pass_env dir processes processes_max user same_user memory cpu files);

/// Whether the first release keeps a text under this name out of the cluster, too.
pub(super) fn is_secret_in_every_release(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    name == header::COOKIE.as_str()
        || [
            "auth",
            "token",
            "secret",
            "password",
            "passwd",
            "credential",
            "key",
            "session",
        ]
        .iter()
        .any(|word| name.contains(word))
}

/// Whether a value is certainly no secret, whatever it belongs to: an ordinary word of configurations or a short
/// number.
pub fn is_harmless(value: &str) -> bool {
    const WORDS: &[&str] = &[
        "",
        "true",
        "false",
        "yes",
        "no",
        "on",
        "off",
        "debug",
        "info",
        "warn",
        "warning",
        "error",
        "trace",
        "production",
        "development",
        "test",
        "utf-8",
        "application/json",
    ];
    let number = value.len() <= 6 && value.bytes().all(|b| b.is_ascii_digit());
    number || WORDS.contains(&value.to_ascii_lowercase().as_str())
}

pub(super) fn is_loopback(host: &str) -> bool {
    let bare = host.trim_start_matches('[').trim_end_matches(']');
    host.eq_ignore_ascii_case("localhost")
        || bare
            .parse::<std::net::IpAddr>()
            .is_ok_and(|ip| ip.is_loopback())
}

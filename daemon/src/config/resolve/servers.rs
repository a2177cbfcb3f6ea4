//! Servers: exactly one way to reach each, with values for headers and environments.

use super::{Entry, PEM_BYTES, Resolver, Unusable};
use crate::{
    bounds::Bounds,
    config::{raw, units::Text},
    spawner::privileges,
    view::{DefinedIn, HttpTarget, Rlimits, RunAs, Server, StdioTarget, Transport},
};
use http::{HeaderName, HeaderValue, Uri, header};
use proto::{
    doc::{Entries, Node, Pos, Spanned},
    id::ServerName,
};
use rustls::pki_types::{CertificateDer, pem::PemObject};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

const EXTRA_METHODS_MAX: usize = 64;
const METHOD_BYTES_MAX: usize = 128;
const TIMEOUT_LEAST: Duration = Duration::from_millis(100);
const MEMORY_LEAST: u64 = 16 << 20;

/// Headers that the gateway sets itself, or that belong to one connection.
const OWN_HEADERS: &[&str] = &[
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
    ) -> BTreeMap<String, Entry<Server>> {
        // One that could not be read whole is known all the same.
        let named = node.child("servers").map_or(&[][..], Node::entries);
        let named = named
            .iter()
            .map(|entry| (entry.key.clone(), Err(Unusable::Broken)));
        let mut servers: BTreeMap<_, _> = named.collect();
        for (name, raw) in config.servers.iter() {
            if let Some(server) = self.one_server(name, raw, bounds) {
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
    ) -> Option<Server> {
        self.name(name, "server");
        let transport = self.transport(name, raw, bounds)?;
        Some(Server {
            name: ServerName::new(name),
            origin: self.origin,
            transport,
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
                self.http(url, raw)
                    .map(|target| Transport::Http(Arc::new(target)))
            }
            (None, Some(command)) => {
                if !self.commands {
                    let message = "a server of the cluster may not be a command on this node: \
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

    fn http(&mut self, url: &Spanned<String>, raw: &raw::Server) -> Option<HttpTarget> {
        let ca_file = raw.ca_file.as_ref().map(|file| {
            self.authorities(file);
            self.path(file)
        });
        let headers = match &raw.headers {
            Some(headers) => self.headers(&headers.value),
            None => Vec::new(),
        };
        let uri = self.url(url)?;
        let loopback = uri.host().is_some_and(is_loopback);
        if uri.scheme_str() == Some("http")
            && !loopback
            && headers.iter().any(|(n, _)| is_secret(n.as_str()))
        {
            self.warning(url.at, "secrets in `headers` travel unencrypted: use https");
        }
        if uri.scheme_str() == Some("http")
            && let Some(file) = &raw.ca_file
        {
            self.error(file.at, "`ca_file` is for https");
        }
        HttpTarget::new(uri, headers, ca_file)
            .map_err(|why| self.error(url.at, why))
            .ok()
    }

    fn url(&mut self, url: &Spanned<String>) -> Option<Uri> {
        let url = &Spanned {
            value: self.filled(url, url.at)?,
            at: url.at,
        };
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

    fn headers(&mut self, headers: &Entries<Spanned<Text>>) -> Vec<(HeaderName, HeaderValue)> {
        let mut resolved: Vec<(HeaderName, HeaderValue)> = Vec::new();
        for (name, text) in headers.iter() {
            let parsed = HeaderName::from_bytes(name.as_bytes());
            let Ok(header) = parsed else {
                self.error(
                    name.at,
                    format!("`{}` is not the name of a header", name.value),
                );
                continue;
            };
            if OWN_HEADERS.contains(&header.as_str()) || header.as_str().starts_with("mcp-") {
                self.error(name.at, format!("the gateway sets `{}` itself", name.value));
            }
            if resolved.iter().any(|(known, _)| *known == header) {
                self.error(name.at, format!("`{}` is set twice", name.value));
            }
            if text.value.is_in_clear() && is_secret(header.as_str()) {
                self.secret_in_clear(name, text.at);
            }
            let Some(value) = self.value(text) else {
                continue;
            };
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

    fn stdio(
        &mut self,
        command: &Spanned<String>,
        raw: &raw::Server,
        bounds: &Bounds,
    ) -> StdioTarget {
        let program = self.program(command);
        let at = raw.args.as_ref().map_or(command.at, |args| args.at);
        let args = raw.args.iter().flat_map(|args| &args.value);
        let args: Vec<String> = args.filter_map(|arg| self.filled(arg, at)).collect();
        if args.iter().any(|arg| arg.contains('\0')) {
            self.error(at, "an argument holds a NUL character");
        }
        let dir = raw.dir.as_ref().map(|dir| {
            self.is_absolute(dir);
            let path = self.path(dir);
            if !path.is_dir() {
                self.warning(
                    dir.at,
                    format!("{}: there is no such directory now", path.display()),
                );
            }
            path
        });
        StdioTarget {
            command: std::iter::once(program).chain(args).collect(),
            env: self.environment(raw),
            dir,
            processes_max: self
                .in_range("processes_max", &raw.processes_max, 1, 65_536)
                .map_or(bounds.processes_server, |n| n as usize),
            run_as: self.run_as(command, raw),
            rlimits: self.rlimits(raw),
        }
    }

    fn run_as(&mut self, command: &Spanned<String>, raw: &raw::Server) -> RunAs {
        let same_user = raw.same_user.as_ref().filter(|same_user| same_user.value);
        let run_as = match (&raw.user, same_user) {
            (Some(user), Some(_)) => {
                self.error(
                    user.at,
                    "a server has a `user` or `same_user: true`, not both",
                );
                return RunAs::Own;
            }
            (None, Some(_)) => return RunAs::Gateway,
            (Some(user), None) => {
                if [0, u32::MAX].contains(&user.uid) || [0, u32::MAX].contains(&user.gid) {
                    self.error(user.at, "no command runs as root");
                }
                RunAs::User {
                    uid: user.uid,
                    gid: user.gid,
                }
            }
            (None, None) => RunAs::Own,
        };
        if !privileges::may_change_users() {
            self.warning(
                command.at,
                "a command runs as a user of its own, and a gateway started here may not change users: on your own \
                 machine add `same_user: true`; as a service use the shipped systemd unit or image",
            );
        }
        run_as
    }

    /// A program with `/` in it is a path from the configuration's directory; any other is found in PATH.
    fn program(&mut self, command: &Spanned<String>) -> String {
        if command.is_empty() || command.contains('\0') {
            self.error(command.at, "`command` is a program's name or path");
            return String::new();
        }
        if command.contains('/') {
            self.is_absolute(command);
            let path = self.path(command);
            if !path.is_file() {
                self.warning(
                    command.at,
                    format!("{}: there is no such file now", path.display()),
                );
            }
            return path.to_string_lossy().into_owned();
        }
        let found = (self.sources.env)("PATH").is_some_and(|path| {
            std::env::split_paths(&path).any(|dir| dir.join(&command.value).is_file())
        });
        if !found {
            self.warning(
                command.at,
                format!("`{}` is not in PATH now", command.value),
            );
        }
        command.value.clone()
    }

    fn environment(&mut self, raw: &raw::Server) -> Vec<(String, String)> {
        let mut env: Vec<(String, String)> = Vec::new();
        for name in raw.pass_env.iter().flat_map(|names| &names.value) {
            self.variable_name(name);
            match (self.sources.env)(name) {
                Some(value) => env.push((name.value.clone(), value)),
                None => self.warning(
                    name.at,
                    format!("the environment variable `{}` is not set", name.value),
                ),
            }
        }
        for (name, text) in raw.env.iter().flat_map(|env| env.value.iter()) {
            self.variable_name(name);
            if text.value.is_in_clear() && is_secret(name) {
                self.secret_in_clear(name, text.at);
            }
            if env.iter().any(|(known, _)| *known == name.value) {
                self.error(
                    name.at,
                    format!("`{}` is also under `pass_env`", name.value),
                );
            }
            match self.value(text) {
                Some(value) if value.contains('\0') => {
                    self.error(text.at, "the value holds a NUL character");
                }
                Some(value) => env.push((name.value.clone(), value)),
                None => {}
            }
        }
        env
    }

    fn secret_in_clear(&mut self, name: &Spanned<String>, at: Pos) {
        let keep = |out_of: &str| {
            let name = &name.value;
            format!(
                "`{name}` looks like a secret: keep it out of {out_of} with `{{file: …}}` or `{{env: …}}`"
            )
        };
        match self.origin {
            DefinedIn::File => self.warning(at, keep("this file")),
            DefinedIn::Cluster => self.error(at, keep("the cluster")),
        }
    }

    fn variable_name(&mut self, name: &Spanned<String>) {
        if name.is_empty() || name.contains(['=', '\0']) {
            self.error(name.at, "not the name of an environment variable");
        }
    }

    fn rlimits(&mut self, raw: &raw::Server) -> Rlimits {
        let memory_bytes = raw.memory.as_ref().map(|memory| memory.0);
        if let Some(memory) = &raw.memory
            && memory.0 < MEMORY_LEAST
        {
            self.error(memory.at, "`memory` is at least 16MiB");
        }
        let cpu = self.duration("cpu", &raw.cpu, Duration::from_secs(1));
        if let Some(raw) = &raw.cpu
            && raw.value.0.subsec_nanos() != 0
        {
            self.error(raw.at, "`cpu` is in whole seconds");
        }
        Rlimits {
            memory_bytes,
            cpu_seconds: cpu.map(|cpu| cpu.as_secs()),
            files: self.in_range("files", &raw.files, 16, 1 << 20),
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
const HTTP_KEYS: &[OtherKey] = keys!(headers ca_file);
const STDIO_KEYS: &[OtherKey] =
    keys!(args env pass_env dir processes processes_max user same_user memory cpu files);

/// Whether a header or variable usually holds a secret.
pub(crate) fn is_secret(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    name == header::COOKIE.as_str()
        || [
            "auth",
            "token",
            "secret",
            "password",
            "passwd",
            "-pin",
            "_pin",
            "credential",
            "key",
            "session",
        ]
        .iter()
        .any(|word| name.contains(word))
}

/// Whether a value is certainly no secret, whatever it belongs to: an ordinary word of configurations or a short
/// number.
pub(crate) fn is_harmless(value: &str) -> bool {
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

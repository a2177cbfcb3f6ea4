//! How a client connects to a URL: through which proxy, and with which authorities and certificate.
//! Clients take these from variables, and differ in which ones they read and in what order.

use super::clients::App;
use crate::environment;
use anyhow::{Context as _, ensure};
use daemon_base::{
    net::tls,
    view::{ClientTls, ProxyVariables},
};
use serde_json::{Map, Value, json};
use std::path::{self, PathBuf};

/// Each names a PEM file that clients trust beside their usual authorities: those that run on
/// Node.js, and Codex.
pub const AUTHORITY_VARIABLES: [&str; 2] = ["NODE_EXTRA_CA_CERTS", "CODEX_CA_CERTIFICATE"];
/// These take the place of the system's authorities.
const SYSTEM_VARIABLES: [&str; 2] = ["SSL_CERT_FILE", "SSL_CERT_DIR"];
/// A protected entry has its URL here if that has a secret or a placeholder.
pub const URL_VARIABLE: &str = "TOLLGATE_UPSTREAM";
const CERTIFICATE_VARIABLES: [&str; 2] = ["CLAUDE_CODE_CLIENT_CERT", "CLAUDE_CODE_CLIENT_KEY"];
#[rustfmt::skip]
const PROXY_VARIABLES: [&str; 8] = [
    "HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy", "ALL_PROXY", "all_proxy", "NO_PROXY", "no_proxy",
];

/// The value of a variable. Where a client has found none for a placeholder, it leaves that
/// placeholder or nothing.
pub fn setting(name: &str) -> Option<String> {
    environment(name).filter(|value| !value.trim().is_empty() && !value.starts_with("${"))
}

/// The variables for a connection that this client may keep from a command.
pub fn kept_from_commands(app: App) -> Vec<&'static str> {
    let [of_node, of_codex] = AUTHORITY_VARIABLES;
    let authorities: &[&str] = match app {
        App::Codex => &[SYSTEM_VARIABLES[0], SYSTEM_VARIABLES[1], of_node, of_codex],
        App::Cline | App::Gemini | App::Roo => &[of_node],
        _ => return Vec::new(),
    };
    [&PROXY_VARIABLES[..], authorities].concat()
}

/// The name and the value of the variable from which a client takes its proxy. Without a client,
/// it is the one that a gateway's `proxy: env` takes.
pub fn proxy(app: Option<App>, is_https: bool) -> Option<(&'static str, String)> {
    let has_exemptions = setting("NO_PROXY").or(setting("no_proxy")).is_some();
    let names = proxy_order(app, is_https, has_exemptions);
    let mut set = names
        .iter()
        .filter_map(|name| Some((*name, setting(name)?)));
    // No client speaks SOCKS, and such a proxy in `ALL_PROXY` is meant for other programs.
    set.find(|(name, url)| !name.eq_ignore_ascii_case("all_proxy") || !url.starts_with("socks"))
}

/// The orders were seen with Claude Code 2.1 and Codex 0.177, and read in Gemini CLI 0.72.
#[rustfmt::skip]
fn proxy_order(app: Option<App>, is_https: bool, has_exemptions: bool) -> &'static [&'static str] {
    match (app.map(App::host), is_https) {
        (Some(App::ClaudeCode), _) => &["https_proxy", "HTTPS_PROXY", "http_proxy", "HTTP_PROXY", "all_proxy", "ALL_PROXY"],
        (Some(App::Codex), true) => &["HTTPS_PROXY", "https_proxy", "ALL_PROXY", "all_proxy"],
        (Some(App::Codex), false) => &["HTTP_PROXY", "http_proxy", "ALL_PROXY", "all_proxy"],
        (Some(App::Gemini), _) if !has_exemptions => &PROXY_VARIABLES[..6],
        (Some(App::Gemini), true) => &["https_proxy", "HTTPS_PROXY", "http_proxy", "HTTP_PROXY"],
        (_, true) => &["https_proxy", "HTTPS_PROXY"],
        (_, false) => &["http_proxy", "HTTP_PROXY"],
    }
}

/// The files of the certificate that this client shows to a server at this URL, and of its key.
pub fn certificate(app: App, url: &str) -> anyhow::Result<Option<(PathBuf, PathBuf)>> {
    let [cert, key] = CERTIFICATE_VARIABLES.map(setting);
    let Some(cert) = cert.filter(|_| app.host() == App::ClaudeCode && may_be_https(url)) else {
        return Ok(None);
    };
    let key = path::absolute(key.as_ref().unwrap_or(&cert))?;
    let cert = path::absolute(cert)?;
    let files = ClientTls {
        ca_file: Some(cert.clone()),
        identity: Some((cert, key)),
    };
    tls::client::config(&files).with_context(|| {
        let [cert, key] = CERTIFICATE_VARIABLES;
        format!("Tollgate cannot use the certificate that `{cert}` and `{key}` name")
    })?;
    Ok(files.identity)
}

/// A placeholder may stand for the scheme.
fn may_be_https(url: &str) -> bool {
    !url.starts_with("http://")
}

fn is_exempt_from_proxy(url: &str) -> bool {
    let exempt = setting("no_proxy")
        .or(setting("NO_PROXY"))
        .unwrap_or_default();
    url::Url::parse(url).is_ok_and(|url| {
        let place = url.host_str().zip(url.port_or_known_default());
        place.is_some_and(|(host, port)| {
            ProxyVariables::exempts(&exempt, host.trim_matches(['[', ']']), port)
        })
    })
}

/// Gives an imported server its client's certificate. An error says why the gateway would not
/// connect as the client does.
pub fn carry_over(app: App, server: &mut Map<String, Value>) -> anyhow::Result<()> {
    let Some(url) = server.get("url").and_then(Value::as_str) else {
        return Ok(());
    };
    let is_https = may_be_https(url);
    if server.contains_key("proxy")
        && !is_exempt_from_proxy(url)
        && let Some((name, of_client)) = proxy(Some(app), is_https)
    {
        let own = proxy_order(None, is_https, false)[0];
        ensure!(
            proxy(None, is_https).is_some_and(|(_, of_gateway)| of_gateway.trim_end_matches('/')
                == of_client.trim_end_matches('/')),
            "its client takes its proxy from `{name}`, and the gateway would not: give `{own}` that value, for the \
             gateway too, and import again"
        );
    }
    let [of_node, of_codex] = AUTHORITY_VARIABLES;
    let authority = match app {
        App::AmazonQ | App::Goose | App::Zed => None,
        App::Codex => Some(of_codex),
        _ => Some(of_node),
    };
    // A server's `ca_file` would take the place of the system's authorities, which it may need.
    if let Some(name) = authority.filter(|_| is_https)
        && let Some(Ok(trusted)) = setting(name).map(|file| tls::certificates(file.as_ref()))
    {
        ensure!(
            tls::client::system_trusts(&trusted),
            "its client also trusts the authorities in `{name}`, and the gateway would not: add them to the system's, \
             or import without that variable if the server needs none of them"
        );
    }
    if let Some((cert, key)) = certificate(app, url)? {
        server.insert("cert_file".into(), json!(cert.to_string_lossy()));
        server.insert("key_file".into(), json!(key.to_string_lossy()));
    }
    Ok(())
}

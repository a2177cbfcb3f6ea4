//! A server at a URL of the command line.

use anyhow::{Context as _, anyhow, ensure};
use daemon_base::{
    net::tls,
    remark,
    view::{HttpTarget, OAuth, Server},
};
use daemon_config::{
    FileProblem, Sources,
    client_files::{
        clients::App,
        connection::{self, AUTHORITY_VARIABLES, URL_VARIABLE},
    },
    environment, has_password_in_clear,
};
use daemon_core::auth::credentials::user;
use serde_json::json;
use std::{
    path::{self, Path, PathBuf},
    sync::Arc,
};

/// Where the families of Linux, and macOS, keep their authorities in one file.
const SYSTEM_BUNDLES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

// The keys of a server with a `url`, as flags.
#[derive(Clone, Debug, Default, clap::Args)]
pub(super) struct RemoteArgs {
    /// What the URL speaks: streamable HTTP, or HTTP+SSE [default: auto]
    #[arg(long, value_parser = ["auto", "http", "sse"])]
    transport: Option<String>,
    /// An HTTP proxy, or env to follow HTTPS_PROXY, HTTP_PROXY and NO_PROXY; ${NAME} is replaced [default: none]
    #[arg(long, value_name = "URL|env|none")]
    proxy: Option<String>,
    /// The certificates to trust instead of the system's, PEM
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// A client certificate, PEM
    #[arg(long, value_name = "FILE")]
    cert_file: Option<PathBuf>,
    /// Its private key, PEM [default: in --cert-file]
    #[arg(long, value_name = "FILE", requires = "cert_file")]
    key_file: Option<PathBuf>,
}

impl RemoteArgs {
    /// As [`Self::server`], with the proxy, the authorities and the certificate that the client which
    /// has started this process names in its variables. Flags come before those.
    pub(super) fn server_of_client(
        &self,
        client: Option<App>,
        url: &str,
        headers: &[String],
    ) -> anyhow::Result<Arc<Server>> {
        let mut args = self.clone();
        args.proxy.get_or_insert_with(|| "env".to_owned());
        if let Some(app) = client.filter(|_| self.cert_file.is_none()) {
            match connection::certificate(app, url) {
                Ok(files) => (args.cert_file, args.key_file) = files.unzip(),
                Err(error) => remark!("tollgate: warning: {error:#}"),
            }
        }
        let variable = |name: &str| match &*name.to_ascii_lowercase() {
            "https_proxy" => connection::proxy(client, true).map(|(_, url)| url),
            "http_proxy" => connection::proxy(client, false).map(|(_, url)| url),
            "no_proxy" => connection::setting(name),
            _ => environment(name),
        };
        // A placeholder that the client has left is text, and must fetch no variable or file.
        let server = if environment(URL_VARIABLE).as_deref() == Some(url) {
            args.server_with(&url.replace("${", "$${"), headers, &variable)?
        } else {
            args.server_with(url, headers, &variable)?
        };
        let mut target = HttpTarget::clone(server.http().context("the server has no URL")?);
        if self.ca_file.is_none() {
            let files = AUTHORITY_VARIABLES.into_iter().filter_map(authority_file);
            Arc::make_mut(&mut target.pool).extra_ca_files =
                files.chain(displaced_authorities(client)).collect();
        }
        Ok(server.with_target(target))
    }

    /// The server, checked and with its placeholders filled in as in a configuration.
    pub(super) fn server(&self, url: &str, headers: &[String]) -> anyhow::Result<Arc<Server>> {
        self.server_with(url, headers, &environment)
    }

    fn server_with(
        &self,
        url: &str,
        headers: &[String],
        env: &dyn Fn(&str) -> Option<String>,
    ) -> anyhow::Result<Arc<Server>> {
        let loaded = self.load_with(url, headers, env)?;
        for remark in loaded
            .remarks
            .iter()
            .filter(|remark| remark.problem.pointer.ends_with("/url"))
        {
            eprintln!("tollgate: {}", remark.problem.message);
        }
        let server = loaded.view.servers.values().next();
        let server = server.context("the URL cannot be used")?;
        Ok(user::as_user(server, OAuth::default()))
    }

    /// A configuration with only this server.
    pub(super) fn load(
        &self,
        url: &str,
        headers: &[String],
    ) -> anyhow::Result<daemon_config::Loaded> {
        self.load_with(url, headers, &environment)
    }

    fn load_with(
        &self,
        url: &str,
        headers: &[String],
        env: &dyn Fn(&str) -> Option<String>,
    ) -> anyhow::Result<daemon_config::Loaded> {
        ensure!(
            !self.proxy.as_deref().is_some_and(has_password_in_clear),
            "other users can read a command line: write --proxy 'http://user:${{PASSWORD}}@host:port' in single quotes and \
             set that variable, or use --proxy env"
        );
        let mut server = json!({ "url": url });
        for (key, value) in [("transport", &self.transport), ("proxy", &self.proxy)] {
            if let Some(value) = value {
                server[key] = json!(value);
            }
        }
        for (key, file) in [
            ("ca_file", &self.ca_file),
            ("cert_file", &self.cert_file),
            ("key_file", &self.key_file),
        ] {
            if let Some(file) = file {
                server[key] = path::absolute(file)?.to_string_lossy().into();
            }
        }
        for header in headers {
            let (name, value) = header
                .split_once(':')
                .context("write a header as 'Name: value'")?;
            server["headers"][name.trim()] = value.trim().into();
        }
        let text = json!({ "servers": { "server": server } }).to_string();
        let sources = Sources { env, builtin: &[] };
        daemon_config::load_with(&text, Path::new("/"), &sources, 1).map_err(|problems| {
            let errors = problems.into_iter().filter(FileProblem::is_error);
            let lines: Vec<_> = errors.map(|error| error.problem.message).collect();
            anyhow!(lines.join("\n"))
        })
    }
}

/// Codex adds `SSL_CERT_FILE` to its usual authorities (openai/codex: `custom_ca.rs`), whereas the
/// library that loads the system's here takes that file in their place.
fn displaced_authorities(client: Option<App>) -> Option<PathBuf> {
    if client != Some(App::Codex) || std::env::var_os("SSL_CERT_FILE").is_none() {
        return None;
    }
    let mut bundles = SYSTEM_BUNDLES.into_iter().map(PathBuf::from);
    bundles.find(|file| tls::certificates(file).is_ok())
}

/// A file that cannot be used only causes a warning, as in Node.js: the server may not need it.
fn authority_file(variable: &str) -> Option<PathBuf> {
    let file = path::absolute(connection::setting(variable)?).ok()?;
    if let Err(error) = tls::certificates(&file) {
        remark!("tollgate: warning: {variable} is ignored: {error:#}");
        return None;
    }
    Some(file)
}

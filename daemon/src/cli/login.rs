//! `tollgate login` and `tollgate logout`, and the flags of every command that signs in.

use super::remote::RemoteArgs;
use anyhow::{Context as _, anyhow, bail, ensure};
use daemon_base::{
    remark, report,
    view::{Hidden, KnownProvider, OAuth, OAuthEndpoints, OAuthParams, SecretMethod, Server},
};
use daemon_core::auth::credentials::{
    Credentials, SHARED,
    user::{self, Browser, UserSignIn},
};
use std::{path::PathBuf, process::ExitCode, sync::Arc};
use tokio::runtime::{Builder, LocalOptions};

/// How the user signs in to a server that asks for OAuth.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Signing in")]
pub(super) struct SignInArgs {
    /// A client that is registered at the authorization server [default: Tollgate registers one]
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// A file with that client's secret [default: the environment variable TOLLGATE_CLIENT_SECRET]
    #[arg(long, value_name = "FILE", requires = "client_id")]
    client_secret_file: Option<PathBuf>,
    /// A scope to ask for; may be repeated [default: those that the server names]
    #[arg(long = "scope", value_name = "SCOPE")]
    scopes: Vec<String>,
    /// The authorization server that you vouch for [default: the one that the server names]
    #[arg(long, value_name = "URL")]
    issuer: Option<String>,
    /// The product that the issuer runs [default: as its host says]
    #[arg(long, value_name = "NAME")]
    provider: Option<KnownProvider>,
    /// A parameter to add to the sign-in, or without a value to remove; may be repeated
    #[arg(long = "oauth-param", value_name = "NAME=VALUE")]
    params: Vec<String>,
    /// Whether the client's secret is sent in a header or in the form [default: as the metadata say]
    #[arg(long, value_name = "METHOD", requires = "client_id")]
    client_auth: Option<SecretMethod>,
    /// Where the browser signs in [default: from the metadata]
    #[arg(long, value_name = "URL")]
    authorization_endpoint: Option<String>,
    /// Where tokens are issued [default: from the metadata]
    #[arg(long, value_name = "URL")]
    token_endpoint: Option<String>,
    /// Where a client is registered [default: from the metadata]
    #[arg(long, value_name = "URL")]
    registration_endpoint: Option<String>,
    /// Where tokens are revoked [default: from the metadata]
    #[arg(long, value_name = "URL")]
    revocation_endpoint: Option<String>,
    /// A name for this sign-in, to keep several at one URL apart
    #[arg(long, value_name = "NAME", value_parser = account_name)]
    pub(super) account: Option<String>,
    /// The host in the redirect URI [default: 127.0.0.1, unless the provider is known to want localhost]
    #[arg(long, value_name = "HOST", value_parser = ["127.0.0.1", "localhost"])]
    callback_host: Option<String>,
    /// The port in the redirect URI, http://127.0.0.1:PORT/callback [default: a free one]
    #[arg(long, value_name = "PORT")]
    callback_port: Option<u16>,
    /// Only print the link, and open no browser
    #[arg(long)]
    no_browser: bool,
}

pub(super) fn account_name(text: &str) -> Result<String, &'static str> {
    let fits = (1..=128).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic());
    fits.then(|| text.to_owned())
        .ok_or("expected up to 128 ASCII characters without spaces, such as `work`")
}

/// The server, called with the user's sign-in of this name.
pub(super) fn with_account(server: &Arc<Server>, account: Option<String>) -> Arc<Server> {
    user::as_user(
        server,
        OAuth {
            account,
            ..OAuth::default()
        },
    )
}

impl SignInArgs {
    /// The server as these flags sign in to it.
    pub(super) fn apply(&self, server: &Arc<Server>) -> anyhow::Result<(Arc<Server>, Browser)> {
        let secret = match &self.client_secret_file {
            Some(path) => {
                let secret = daemon_base::file::token(path);
                Some(
                    secret
                        .with_context(|| format!("cannot read the secret in {}", path.display()))?,
                )
            }
            None => daemon_config::environment("TOLLGATE_CLIENT_SECRET")
                .filter(|secret| !secret.is_empty()),
        };
        let scopes = self
            .scopes
            .iter()
            .flat_map(|scopes| scopes.split_whitespace());
        let mut params = OAuthParams::default();
        for param in &self.params {
            let (name, value) = param
                .split_once('=')
                .context("write --oauth-param NAME=VALUE, or NAME= to remove a parameter")?;
            params
                .add(name, value)
                .map_err(|why| anyhow!("--oauth-param: {why}"))?;
        }
        let oauth = OAuth {
            client_id: self.client_id.clone(),
            client_secret: secret.map(Hidden),
            scopes: scopes.map(str::to_owned).collect(),
            issuer: self.issuer.clone(),
            endpoints: OAuthEndpoints {
                authorization: self.authorization_endpoint.clone(),
                token: self.token_endpoint.clone(),
                registration: self.registration_endpoint.clone(),
                revocation: self.revocation_endpoint.clone(),
            },
            params,
            provider: self.provider,
            secret_method: self.client_auth,
            callback_host: self.callback_host.clone(),
            account: self.account.clone(),
            ..OAuth::default()
        };
        if let Some(problem) = oauth.problem() {
            bail!(problem);
        }
        let browser = Browser {
            port: self.callback_port,
            stays_closed: self.no_browser,
        };
        Ok((user::as_user(server, oauth), browser))
    }
}

/// Arguments of `tollgate login`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "`wrap --upstream`, `connect` and `tools` then use this sign-in for the same URL. Examples:
  tollgate login https://mcp.example.com/mcp
  tollgate login https://mcp.example.com/mcp --client-id abc123 --callback-port 8765
  tollgate login https://mcp.example.com/mcp --account work --oauth-param access_type=offline"
)]
pub struct LoginArgs {
    /// The server's URL
    url: String,
    /// A further header; ${NAME} is replaced by that environment variable
    #[arg(long = "header", value_name = "NAME: VALUE")]
    headers: Vec<String>,
    #[command(flatten)]
    remote: RemoteArgs,
    #[command(flatten)]
    sign_in: SignInArgs,
}

/// Arguments of `tollgate logout`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:
  tollgate logout https://mcp.example.com/mcp")]
pub struct LogoutArgs {
    /// The server's URL, as it was signed in to
    url: String,
    /// The name that the sign-in was given
    #[arg(long, value_name = "NAME", value_parser = account_name)]
    account: Option<String>,
    #[command(flatten)]
    remote: RemoteArgs,
}

fn block_on<T>(work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let runtime = Builder::new_current_thread()
        .enable_all()
        .build_local(LocalOptions::default())?;
    runtime.block_on(Box::pin(work))
}

/// Runs `tollgate login`.
pub fn login(args: &LoginArgs) -> anyhow::Result<ExitCode> {
    let (server, browser) = args
        .sign_in
        .apply(&args.remote.server(&args.url, &args.headers)?)?;
    let target = server.http().context("the server has no URL")?;
    let failed = || format!("cannot sign in to {}", target.host);
    block_on(async {
        let sign_in = UserSignIn::begin(&Credentials::of_user(), target, browser).await;
        let sign_in = sign_in.with_context(failed)?;
        remark!("Open this link in a browser on this machine, within 10 minutes:");
        report!("{}", sign_in.link);
        sign_in.finish().await.with_context(failed)
    })?;
    remark!("Signed in to {}.", target.host);
    Ok(ExitCode::SUCCESS)
}

/// Whether `tollgate login` has signed the user in at this URL.
pub(super) fn is_signed_in(url: &str) -> bool {
    let server = RemoteArgs::default()
        .server(url, &[])
        .map(|server| with_account(&server, None));
    let found = server.and_then(|server| {
        let target = server.http().context("the server has no URL")?;
        block_on(async { Ok(Credentials::of_user().has_sign_in(target).await) })
    });
    found.unwrap_or(false)
}

/// Runs `tollgate logout`.
pub fn logout(args: &LogoutArgs) -> anyhow::Result<ExitCode> {
    let server = with_account(&args.remote.server(&args.url, &[])?, args.account.clone());
    let target = server.http().context("the server has no URL")?;
    let done = block_on(async { Ok(Credentials::of_user().revoke(target, SHARED).await?) })?;
    ensure!(
        done.count > 0,
        "you are not signed in at this URL: write it as your client's configuration does"
    );
    remark!("Signed out of {}.", target.host);
    if done.unrevoked > 0 {
        remark!(
            "The provider has not confirmed that the token is revoked: end its access in your account there."
        );
    }
    Ok(ExitCode::SUCCESS)
}

//! `tollgate connect`

use super::{LOCAL_ENDPOINTS, login::SignInArgs, remote::RemoteArgs, token};
use anyhow::Context as _;
use daemon_core::front::wrap::{self, Setup, WrappedServer};
use proto::policy;
use std::{path::PathBuf, process::ExitCode, time::Duration};

/// Arguments of `tollgate connect`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "For MCP clients that can only start commands, such as Claude Desktop. Without a token it signs
you in if the URL asks for OAuth. Examples:
  tollgate connect tickets --token-file tickets.token
  tollgate connect https://gateway.example.com/mcp/tickets"
)]
pub struct ConnectArgs {
    /// A server of the gateway at 127.0.0.1:7420, or the URL of an endpoint or of any server
    #[arg(value_name = "SERVER|URL")]
    endpoint: String,
    /// A file with the grant's token [default: TOLLGATE_TOKEN, for the local gateway and those in TOLLGATE_URL]
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// A further header; ${NAME} is replaced by that environment variable
    #[arg(long = "header", value_name = "NAME: VALUE")]
    headers: Vec<String>,
    #[command(flatten)]
    remote: RemoteArgs,
    #[command(flatten)]
    sign_in: SignInArgs,
}

/// Runs `tollgate connect`.
pub fn run(mut args: ConnectArgs) -> anyhow::Result<ExitCode> {
    let url = url(args.endpoint);
    let advice = token::add_header(&mut args.headers, args.token_file.as_deref(), Some(&url))?;
    let (server, browser) = args
        .sign_in
        .apply(&args.remote.server(&url, &args.headers)?)?;
    wrap::run(
        WrappedServer::Remote(server, browser),
        allowing_all(advice)?,
    )
}

/// A name stands for that endpoint of the local gateway.
pub(super) fn url(endpoint: String) -> String {
    if endpoint.contains("://") {
        endpoint
    } else {
        format!("{LOCAL_ENDPOINTS}/{endpoint}")
    }
}

/// The other side decides. Nothing is counted, held or recorded here, so there is no state directory.
fn allowing_all(advice_after_401: Option<String>) -> anyhow::Result<Setup> {
    let site = daemon_laptop::protect::wraps::policy::site("connect")?;
    let policy = policy::load(r#"{"version": "1", "default": "allow"}"#)
        .and_then(|loaded| policy::compile(&loaded.policy, site));
    Ok(Setup {
        rules: None,
        advice_after_401,
        policy: policy.ok().context("the built-in policy cannot be used")?,
        extra_methods: None,
        state_directory: PathBuf::new(),
        trail: None,
        hold: Duration::ZERO,
        hold_max: None,
        server_identity: String::new(),
        server_label: String::new(),
    })
}

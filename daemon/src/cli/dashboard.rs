//! `tollgate dashboard`

use super::status::Gateway;
use proto::admin::dashboard::NewLink;
use std::process::ExitCode;

pub const EXAMPLES: &str = "The link works once, within a minute, and signs you in as an admin for 12 hours. The gateway listens on \
127.0.0.1 for it, until nobody has used the dashboard for 30 minutes.

Examples:
  tollgate dashboard
  xdg-open \"$(tollgate dashboard --config tollgate.yaml)\"
  ssh -L 7421:127.0.0.1:7421 gateway.example.com 'tollgate dashboard --port 7421; cat'";

/// Arguments of `tollgate dashboard`.
#[derive(Debug, clap::Args)]
pub struct DashboardArgs {
    #[command(flatten)]
    gateway: Gateway,
    /// The port on 127.0.0.1, for a tunnel [default: a free one]
    #[arg(long)]
    port: Option<u16>,
}

/// Runs `tollgate dashboard`.
pub fn run(args: &DashboardArgs) -> anyhow::Result<ExitCode> {
    let request = NewLink {
        port: args.port,
        valid_s: None,
    };
    let link = args
        .gateway
        .show(&request, |link| format!("{}\n", link.url))?;
    if !args.gateway.json() {
        remark!("Open it within {} seconds. It works once.", link.valid_s);
    }
    Ok(ExitCode::SUCCESS)
}

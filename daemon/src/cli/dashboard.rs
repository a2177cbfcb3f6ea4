//! `tollgate dashboard`

use super::{protect::WRAP_CHECKS, status::Gateway};
use anyhow::{anyhow, ensure};
use daemon_api::{Api, browser::Pages as _, client::ClientError};
use daemon_base::{clock, remark, seal::Sealer};
use daemon_console::{Console, Site};
use daemon_laptop::protect::WrapAdmin;
use proto::admin::dashboard::NewLink;
use proto_ledger::limit::HashKey;
use std::{
    io::{self, IsTerminal as _},
    process::ExitCode,
    sync::Arc,
};

pub const EXAMPLES: &str = "The link works once, within a minute, and signs you in as an admin for 12 hours. The gateway listens on \
127.0.0.1 for it, until nobody has used the dashboard for 30 minutes.

Without a gateway, this command itself serves the dashboard of the servers that `tollgate protect` has wrapped, until Ctrl-C.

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
    /// Show your protected servers and other wraps, even if a gateway runs
    #[arg(long, conflicts_with_all = ["socket", "config", "admin_url", "json"])]
    wrap: bool,
}

/// Runs `tollgate dashboard`.
pub fn run(args: &DashboardArgs) -> anyhow::Result<ExitCode> {
    let request = NewLink {
        port: args.port,
        valid_s: None,
    };
    if args.wrap {
        return serve_wraps(&request);
    }
    let gateway = &args.gateway;
    match gateway.show(&request, |link| format!("{}\n", link.url)) {
        Ok(_) if gateway.json() => {}
        Ok(link) => {
            remark!("Open it within {} seconds. It works once.", link.valid_s);
            if !gateway.is_named() && WrapAdmin::has_wraps() {
                remark!("It shows a gateway. For your protected servers, add --wrap.");
            }
        }
        Err(error) => {
            let has_none = matches!(error.downcast_ref(), Some(ClientError::NoGateway { .. }))
                || gateway.socket().is_err();
            let is_for_wraps = has_none && !gateway.is_named() && !gateway.json();
            return if is_for_wraps && WrapAdmin::has_wraps() {
                serve_wraps(&request)
            } else {
                Err(error)
            };
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn serve_wraps(request: &NewLink) -> anyhow::Result<ExitCode> {
    // Whoever reads the link can approve calls, and the output of an agent's command is a pipe.
    ensure!(
        io::stdout().is_terminal(),
        "without a gateway, the dashboard's link is shown only in a terminal: run this in one"
    );
    let sealer = Sealer::new(&HashKey(clock::random()));
    let console = Console::new(Site::default(), sealer, None);
    let by = cluster_platform::sys::own_user_label();
    let (pressed, mut enter) = tokio::sync::mpsc::channel(1);
    std::thread::spawn(move || {
        let mut lines = io::stdin().lines().map_while(Result::ok);
        lines.try_for_each(|_| pressed.blocking_send(()))
    });
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    tokio::task::LocalSet::new().block_on(&runtime, async {
        console.clone().start(Api::Local(Arc::new(WrapAdmin(WRAP_CHECKS))));
        loop {
            let link = console.clone().link(&by, request).map_err(|why| anyhow!(why))?;
            println!("{}", link.url);
            remark!(
                "Open it within {} seconds. It works once. Enter prints a new link, and Ctrl-C ends the dashboard.",
                link.valid_s
            );
            if enter.recv().await.is_none() {
                std::future::pending::<()>().await;
            }
        }
    })
}

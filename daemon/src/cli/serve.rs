//! `tollgate serve`

use crate::server::{MainThread, Server, Source};
use anyhow::Context;
use daemon_api::client::{running::Starting, stopped_gateways};
use daemon_base::{hash, logs, settings::Settings, sys::privileges};
use daemon_config::{Loaded, watch::Seen};
use daemon_core::servers::spawner::Spawner;
use proto::doc::Severity;
use std::{
    path::{Path, PathBuf},
    process::ExitCode,
};

/// Arguments of `tollgate serve`.
#[derive(Debug, clap::Args)]
pub struct ServeArgs {
    /// The configuration file (YAML or JSON); see "Keys of the configuration" in the manual
    #[arg(short, long, value_name = "FILE", default_value = daemon_config::DEFAULT_CONFIG)]
    config: PathBuf,
    /// Print the configuration with defaults filled in and secrets hidden, and exit
    #[arg(long)]
    print_config: bool,
}

/// Runs `tollgate serve`.
pub fn run(args: ServeArgs) -> anyhow::Result<ExitCode> {
    let mut main = MainThread::new().context("cannot handle signals")?;
    // Not canonical: the file may be a link that is swapped.
    let path = std::path::absolute(&args.config).unwrap_or_else(|_| args.config.clone());
    let Some((mut loaded, mut seen)) = load(&args.config) else {
        return Ok(ExitCode::from(1));
    };
    if args.print_config {
        print!("{}", daemon_config::print_config(&loaded));
        return Ok(ExitCode::SUCCESS);
    }
    let starting = (loaded.settings.admin.unix.as_deref()).and_then(Starting::announce);
    let spawner = std::env::current_exe()
        .and_then(|program| Spawner::start(&program))
        .context("cannot start the process that starts commands")?;
    // Before there is a second thread: capabilities belong to threads.
    privileges::give_up()
        .and_then(|()| privileges::hide())
        .context("cannot give up privileges")?;
    logs::init(&loaded.settings.log)?;
    for remark in &loaded.remarks {
        match remark.problem.severity {
            Severity::Note => tracing::info!("{remark}"),
            _ => tracing::warn!("{remark}"),
        }
    }
    let joining = loaded.settings.cluster.clone();
    let Some(joined) = main.unless_ended(move || super::cluster::join_first(&joining))? else {
        tracing::info!("ended");
        return Ok(ExitCode::SUCCESS);
    };
    joined.context("cannot join the cluster")?;
    if is_of_another_secret(&loaded.settings) {
        // Limits are named with the secret of the cluster that was joined just now.
        let Some(again) = load(&args.config) else {
            return Ok(ExitCode::from(1));
        };
        (loaded, seen) = again;
    }
    let listeners = loaded.settings.listeners.clone();
    let membership = loaded.settings.cluster.clone();
    let server =
        Server::new(loaded, Some(Source { path, seen }), spawner).context("cannot start")?;
    let addresses = server.addresses().to_vec();
    let (_keep, stop) = tokio::sync::watch::channel(false);
    server
        .run_on(main, stop, || {
            drop(starting);
            stopped_gateways::note(&args.config);
            for (address, listener) in addresses.iter().zip(&listeners) {
                let scheme = if listener.tls.is_some() {
                    "https"
                } else {
                    "http"
                };
                eprintln!("tollgate: listening on {scheme}://{address}");
            }
        })
        .inspect(|exit| super::cluster::forget_if_removed(&membership, *exit))
}

/// Reads the configuration, or prints its problems.
fn load(path: &Path) -> Option<(Loaded, Vec<Seen>)> {
    let daemon_config::Attempt { outcome, seen } = daemon_config::attempt(path, 1, None);
    match outcome {
        Ok(loaded) => Some((loaded, seen)),
        Err(problems) => {
            for problem in &problems {
                eprintln!("{problem}");
            }
            let n = problems.iter().filter(|problem| problem.is_error()).count();
            eprintln!(
                "tollgate: {n} problem{} in the configuration; nothing was started",
                if n == 1 { "" } else { "s" }
            );
            None
        }
    }
}

fn is_of_another_secret(settings: &Settings) -> bool {
    let own = hash::node_secret(&settings.cluster.data_dir);
    !settings.secret.configured && own.is_some_and(|own| own.0 != settings.secret.key.0)
}

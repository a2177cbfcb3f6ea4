//! What a command is started with.

use crate::servers::{
    spawner::{Pipes, ProcessGroup, Spawner, StartRequest},
    upstream::{Error, ErrorKind},
};
use daemon_base::view::{RunAs, StdioTarget};
use proto_ledger::id::ServerName;
use std::{env, io, path::PathBuf, time::Duration};
use tokio::time::timeout;

/// The variables of the gateway that every command gets, where the gateway has them.
const INHERITED: &[&str] = &["PATH", "LANG"];
/// Those that only the gateway's own user can use.
const INHERITED_BY_SAME_USER: &[&str] = &["HOME", "TMPDIR", "USER", "LOGNAME", "SHELL"];
/// How long a start may take. Programs can be on file systems that hang.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// Starts the command in a process group of its own. Its pipes live on the current runtime.
pub async fn start(
    spawner: &Spawner,
    server: &ServerName,
    target: &StdioTarget,
) -> Result<(ProcessGroup, Pipes), Error> {
    let starting = timeout(START_TIMEOUT, launch(spawner, server, target));
    let started = starting.await.unwrap_or_else(|_| {
        let reason = format!("it takes longer than {START_TIMEOUT:?}");
        Err(io::Error::other(reason))
    });
    started.map_err(|error| Error {
        kind: ErrorKind::Connect,
        unsent: true,
        detail: format!("cannot start the server: {error}"),
    })
}

async fn launch(
    spawner: &Spawner,
    server: &ServerName,
    target: &StdioTarget,
) -> io::Result<(ProcessGroup, Pipes)> {
    let more = match target.run_as {
        RunAs::Gateway => INHERITED_BY_SAME_USER,
        RunAs::Own | RunAs::User { .. } => &[],
    };
    let inherited = INHERITED.iter().chain(more);
    let inherited = inherited.filter_map(|&name| Some((name.to_owned(), env::var(name).ok()?)));
    let request = StartRequest {
        command: target.command.clone(),
        env: inherited.chain(target.env.iter().cloned()).collect(),
        dir: target.dir.clone(),
        server: server.to_string(),
        run_as: target.run_as,
        rlimits: target.rlimits,
        homes: homes(),
    };
    spawner.launch_piped(&request).await
}

/// The directory of the homes of commands: in the cache directory that systemd gives to a unit, else in the temporary
/// directory.
fn homes() -> PathBuf {
    match env::var_os("CACHE_DIRECTORY") {
        Some(cache) => PathBuf::from(cache).join("commands"),
        None => {
            let uid = cluster_platform::sys::own_user().unwrap_or_default();
            env::temp_dir().join(format!("tollgate-commands-{uid}"))
        }
    }
}

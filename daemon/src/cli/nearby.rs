//! Which gateway a command means when it names none, or whether it means the protected servers.

use anyhow::anyhow;
use daemon_api::client::{
    running::{self, GatewayNote, Starting},
    stopped_gateways,
};
use daemon_base::remark;
use daemon_config::DEFAULT_CONFIG;
use daemon_laptop::{protect::overview, service};
use std::{
    io::ErrorKind,
    path::{Path, PathBuf},
    sync::OnceLock,
};

/// What a command's answer is used for.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Purpose {
    /// Its success can be taken to mean that a gateway is well. So it fails while a gateway is
    /// stopped, even if its user also runs `protect`, and it has the flag `--wrap`.
    Monitor,
    /// It only looks something up.
    Lookup,
}

/// Whether the state of `protect` answers in the place of a gateway. This is decided, and said,
/// once for all that a command reads.
pub(super) fn reads_protected(purpose: Purpose) -> bool {
    static CHOSEN: OnceLock<bool> = OnceLock::new();
    *CHOSEN.get_or_init(|| {
        let must_fail = || purpose == Purpose::Monitor && has_stopped_gateway();
        let is_chosen = !daemon_base::sys::HAS_GATEWAY
            || overview::is_in_use() && !expects_gateway() && !must_fail();
        if is_chosen {
            remark!("No gateway is configured or running. Using the state of `tollgate protect`.");
        }
        is_chosen
    })
}

/// Whether a gateway runs or should run. One that was killed has left its socket.
fn expects_gateway() -> bool {
    let default = daemon_config::default_admin_socket();
    Path::new(DEFAULT_CONFIG).exists()
        || default.exists()
        || service::is_installed()
        || Starting::wait(&default)
        || !running::elsewhere().is_empty()
}

fn has_stopped_gateway() -> bool {
    let stopped = stopped_gateways::any().inspect(|(configuration, link)| {
        remark!(
            "The gateway of {} is stopped. For your protected servers, add --wrap. If that gateway is gone for good, delete {}.",
            configuration.display(),
            link.display()
        );
    });
    stopped.is_some()
}

/// The socket of the gateway that has started with this file, whatever the file says by now.
pub(super) fn socket_of(configuration: &Path) -> Option<PathBuf> {
    let mut all = running::elsewhere();
    all.push(daemon_config::default_admin_socket());
    let is_meant = |note: GatewayNote| note.config.is_some() && note.is_of(configuration);
    all.into_iter()
        .find(|socket| GatewayNote::read(socket).is_some_and(is_meant))
}

/// The admin socket. It is chosen once, so that all requests of a command go to the same gateway.
pub(super) fn socket() -> anyhow::Result<PathBuf> {
    static CHOSEN: OnceLock<Result<PathBuf, String>> = OnceLock::new();
    CHOSEN
        .get_or_init(|| choose().inspect(|socket| announce(socket)))
        .clone()
        .map_err(|why| anyhow!(why))
}

/// The gateway of the current folder's configuration needs no mention.
fn announce(socket: &Path) {
    if let Some(note) =
        GatewayNote::read(socket).filter(|note| !note.is_of(Path::new(DEFAULT_CONFIG)))
    {
        remark!("Using {note}.");
    }
}

/// What that gateway has noted of itself, if it runs.
pub(super) fn note() -> anyhow::Result<GatewayNote> {
    Ok(GatewayNote::read(&socket()?).unwrap_or_default())
}

fn choose() -> Result<PathBuf, String> {
    if !daemon_base::sys::HAS_GATEWAY {
        let why = "a gateway needs Linux or WSL, and `tollgate protect` guards the servers of your clients without one";
        return Err(why.to_owned());
    }
    let default = daemon_config::default_admin_socket();
    let others = running::elsewhere();
    let is_absent = daemon_base::sys::local_socket::probe(&default).is_err_and(|error| {
        matches!(
            error.kind(),
            ErrorKind::NotFound | ErrorKind::ConnectionRefused
        )
    });
    if !is_absent {
        if let Some(other) = others.first() {
            remark!("Another gateway runs too: --socket {}", other.display());
        }
        return Ok(default);
    }
    // If the folder's own gateway is down, a change that is meant for it must not go to another.
    if let Ok(local) = daemon_config::local(Path::new(DEFAULT_CONFIG))
        && let Some(socket) = local.admin_socket
    {
        if let Some(other) = others.first().filter(|_| !running::answers(&socket)) {
            remark!(
                "The gateway of ./{DEFAULT_CONFIG} does not run. Another one does: --socket {}",
                other.display()
            );
        }
        return Ok(socket);
    }
    match &others[..] {
        [] => Ok(default),
        [only] => Ok(only.clone()),
        several => {
            let flags: String = several
                .iter()
                .map(|socket| format!("\n  --socket {}", socket.display()))
                .collect();
            Err(format!(
                "several of your gateways are running; name one:{flags}"
            ))
        }
    }
}

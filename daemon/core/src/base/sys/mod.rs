//! Everything that depends on the operating system. Two sides have the same names: `linux`, and `portable` for macOS,
//! which uses POSIX alone. The feature `portable` selects that side on Linux too, so that tests can run it there.

pub mod desktop;
pub mod files;
pub mod guarded_child;
pub mod standard_io;

#[cfg(all(target_os = "linux", not(feature = "portable")))]
#[path = "linux/mod.rs"]
mod side;
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
#[path = "portable/mod.rs"]
mod side;

pub use side::{
    BOOT_CLOCK, COARSE_CLOCK, MEMORY_LIMIT, die_with_parent, name_process, overwrites_in_place,
    own_program, privileges, sockets,
};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::{env, io, os::unix::net::UnixDatagram};

/// The program that shows a URL in the user's browser.
pub const URL_OPENER: &str = if cfg!(target_os = "macos") {
    "open"
} else {
    "xdg-open"
};

/// Whether launchd runs services here, and not systemd.
pub const HAS_LAUNCHD: bool = cfg!(target_os = "macos");

/// Open files that macOS always allows. It calls its hard limit infinite, and may refuse that value.
const OPEN_MAX: u64 = 10_240;

/// Raises this process's limit of open files as far as the system allows, and returns it. `None` is no limit.
pub fn raise_file_limit() -> Option<u64> {
    let limit = getrlimit(Resource::Nofile);
    let usual = limit.current.map(|current| current.max(OPEN_MAX));
    for current in [limit.maximum, usual] {
        if setrlimit(Resource::Nofile, Rlimit { current, ..limit }).is_ok() {
            return current;
        }
    }
    limit.current
}

/// How many files this process may have open. `None` is no limit.
pub fn file_limit() -> Option<u64> {
    getrlimit(Resource::Nofile).current
}

/// Reports a state such as `READY=1` to the service manager, if one waits for that (sd_notify(3)).
pub fn notify(state: &str) -> io::Result<()> {
    let Some(name) = env::var_os("NOTIFY_SOCKET") else {
        return Ok(());
    };
    let socket = UnixDatagram::unbound()?;
    socket.set_nonblocking(true)?;
    socket.send_to_addr(state.as_bytes(), &sockets::unix_address(&name)?)?;
    Ok(())
}

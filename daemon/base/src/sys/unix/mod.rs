//! What Linux and macOS have in common.

pub mod guarded_child;
pub mod local_socket;
pub mod programs;
pub mod standard_io;

#[cfg(all(target_os = "linux", not(feature = "portable")))]
#[path = "../linux/mod.rs"]
mod side;
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
#[path = "../portable/mod.rs"]
mod side;

pub use side::{
    BOOT_CLOCK, COARSE_CLOCK, MEMORY_LIMIT, die_with_parent, name_process, overwrites_in_place,
    own_program, privileges, sockets,
};

use rustix::{
    io::Errno,
    process::{Resource, Rlimit, getrlimit, setrlimit},
    time::clock_gettime,
};
use std::{env, io, os::unix::net::UnixDatagram, path::PathBuf};

/// The variable that names the user's home directory.
pub const HOME_VARIABLE: &str = "HOME";

/// The program that shows a URL in the user's browser.
pub const URL_OPENER: &str = if cfg!(target_os = "macos") {
    "open"
} else {
    "xdg-open"
};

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

/// Undoes whatever `work` does to the limit of open files, which children would inherit.
pub fn keeping_file_limit<T>(work: impl FnOnce() -> T) -> T {
    let limit = getrlimit(Resource::Nofile);
    let outcome = work();
    let _ = setrlimit(Resource::Nofile, limit);
    outcome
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

/// Reads [`BOOT_CLOCK`], in nanoseconds.
#[inline]
pub fn boot_ns() -> u64 {
    #[expect(clippy::disallowed_methods, reason = "this is the clock")]
    let boot = clock_gettime(BOOT_CLOCK);
    boot.tv_sec as u64 * 1_000_000_000 + boot.tv_nsec as u64
}

/// Reads [`COARSE_CLOCK`], in seconds since 1970.
#[inline]
#[expect(clippy::disallowed_methods, reason = "this is the clock")]
pub fn coarse_unix_s() -> u32 {
    clock_gettime(COARSE_CLOCK).tv_sec as u32
}

/// Only Windows has these folders. Under WSL, the clients of Windows could not start this program.
pub fn roaming_folders() -> Vec<PathBuf> {
    Vec::new()
}

/// Lets other sockets listen at the same port.
pub fn share_port(socket: &socket2::Socket) -> io::Result<()> {
    socket.set_reuse_port(true)
}

pub fn is_out_of_descriptors(error: &io::Error) -> bool {
    matches!(
        Errno::from_io_error(error),
        Some(Errno::MFILE | Errno::NFILE)
    )
}

pub fn is_message_too_long(error: &io::Error) -> bool {
    Errno::from_io_error(error) == Some(Errno::MSGSIZE)
}

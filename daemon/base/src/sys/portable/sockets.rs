//! Sockets without the options of Linux, for macOS and Windows. One listens for all workers.

use crate::sys::Acknowledgement;
use socket2::SockRef;
use std::{io, time::Duration};

/// Whether the kernel spreads connections over sockets that share a port. macOS gives all to one of them.
pub const BALANCES_PORTS: bool = false;

/// POSIX cannot do this: a client that connects just as the socket closes is reset.
pub fn ignore_new_clients(_listener: SockRef<'_>) -> io::Result<()> {
    Ok(())
}

/// There is nothing to undo.
pub fn hear_client(_connection: SockRef<'_>) -> io::Result<()> {
    Ok(())
}

/// POSIX cannot limit the unsent data alone, so the system's buffer stays as it is.
pub fn limit_unsent(_connection: SockRef<'_>) -> io::Result<()> {
    Ok(())
}

/// POSIX has no such limit.
pub fn limit_unacknowledged(_connection: SockRef<'_>, _silence: Duration) -> io::Result<()> {
    Ok(())
}

/// POSIX does not tell. Keepalive still finds a peer that is lost while nothing is being sent.
pub fn acknowledgement(_connection: SockRef<'_>) -> io::Result<Acknowledgement> {
    Ok(Acknowledgement::Complete)
}

/// The address of a Unix socket.
#[cfg(unix)]
pub fn unix_address(name: &std::ffi::OsStr) -> io::Result<std::os::unix::net::SocketAddr> {
    std::os::unix::net::SocketAddr::from_pathname(name)
}

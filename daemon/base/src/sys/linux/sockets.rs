//! Listening sockets: one for each worker, and closed without a reset.

pub use super::diagnostics::acknowledgement;

use socket2::{SockFilter, SockRef, Socket};
use std::{
    ffi::OsStr,
    io,
    os::{
        linux::net::SocketAddrExt as _,
        unix::{ffi::OsStrExt as _, net::SocketAddr},
    },
    time::Duration,
};

/// Whether the kernel spreads connections over sockets that share a port (SO_REUSEPORT).
pub const BALANCES_PORTS: bool = true;

/// Drops segments that open a connection, so that the queue of the socket comes to an end. Clients repeat them after a second,
/// when the socket is closed, and are refused or reach another process. Connections that are accepted from now on must
/// be passed to [`hear_client`].
pub fn ignore_new_clients(listener: SockRef<'_>) -> io::Result<()> {
    // Classic BPF. The packet begins with the TCP header, whose byte 13 has the flags.
    let program = [
        SockFilter::new(0x30, 0, 0, 13),       // ldb [13]
        SockFilter::new(0x45, 0, 1, 0x02),     // jset #SYN, next, last
        SockFilter::new(0x06, 0, 0, 0),        // ret #0: drop
        SockFilter::new(0x06, 0, 0, u32::MAX), // ret #-1: keep
    ];
    // Recent kernels keep filters on TCP sockets for privileged processes. Anybody may demand a time to live that hardly a
    // client sends; handshakes that have begun are not checked against it.
    listener
        .attach_filter(&program)
        .or_else(|_| set_min_ttl(&listener, 255))
}

/// Undoes what a connection has inherited from [`ignore_new_clients`]. Its client repeats what was dropped until now.
pub fn hear_client(connection: SockRef<'_>) -> io::Result<()> {
    set_min_ttl(&connection, 0)
}

/// Keeps little unsent data in the kernel. Behind a buffer of megabytes, a client that reads slowly
/// would seem for a long time not to read at all, and a transfer would go on after a cut.
pub fn limit_unsent(connection: SockRef<'_>) -> io::Result<()> {
    connection.set_tcp_notsent_lowat(128 << 10)
}

/// Ends a connection whose peer has taken no data for so long, whether it is lost or does not read.
pub fn limit_unacknowledged(connection: SockRef<'_>, silence: Duration) -> io::Result<()> {
    connection.set_tcp_user_timeout(Some(silence))
}

fn set_min_ttl(socket: &Socket, ttl: u32) -> io::Result<()> {
    // A socket of IPv6 serves clients of IPv4 too, and has both options.
    if socket.local_addr()?.is_ipv6() {
        socket.set_min_hopcount_v6(ttl)?;
    }
    socket.set_min_ttl_v4(ttl)
}

/// The address of a Unix socket: a path, or behind `@` a name in the abstract namespace.
pub fn unix_address(name: &OsStr) -> io::Result<SocketAddr> {
    match name.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name),
        None => SocketAddr::from_pathname(name),
    }
}

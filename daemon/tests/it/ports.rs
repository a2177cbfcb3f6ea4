//! Ports for programs that must be told theirs before they start.

use std::{
    net::{TcpListener, UdpSocket},
    os::{
        linux::net::SocketAddrExt as _,
        unix::net::{SocketAddr, UnixDatagram},
    },
};

/// A port for TCP and UDP that stays free while a node starts or restarts. The system gives none of these to other sockets, and
/// other tests, in any process, find its name taken.
pub fn free_port() -> u16 {
    let reserve = |port: u16| {
        let name = SocketAddr::from_abstract_name(format!("tollgate-test-port-{port}"))?;
        let reservation = UnixDatagram::bind_addr(&name)?;
        TcpListener::bind(("127.0.0.1", port))?;
        UdpSocket::bind(("127.0.0.1", port))?;
        std::mem::forget(reservation);
        std::io::Result::Ok(port)
    };
    (20_000..30_000)
        .find_map(|port| reserve(port).ok())
        .unwrap()
}

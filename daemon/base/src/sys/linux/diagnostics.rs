//! Asks the kernel about one TCP connection, as `ss` does. The messages are those of sock_diag(7).
//!
//! The socket option `TCP_INFO` has the same facts, but no library reads it without `unsafe`.

use crate::sys::Acknowledgement;
use rustix::net::{
    AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink, recv, send, socket_with,
};
use socket2::SockRef;
use std::{
    io,
    net::{IpAddr, SocketAddr},
};

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLM_F_REQUEST: u16 = 1;
const IPPROTO_TCP: u8 = 6;
const REQUEST_BYTES: u32 = 72;

/// The places of a reply's fields, which are those of `nlmsghdr` and then of `inet_diag_msg`.
const TYPE_AT: usize = 4;
const TIMER_AT: usize = 18;
const REPEATS_AT: usize = 19;
const WRITE_QUEUE_AT: usize = 76;

const RETRANSMISSION_TIMER: u8 = 1;
const WINDOW_PROBE_TIMER: u8 = 4;

/// Asks the kernel what has become of the data that was written to a connection.
pub fn acknowledgement(connection: SockRef<'_>) -> io::Result<Acknowledgement> {
    let (Some(local), Some(peer)) = (
        connection.local_addr()?.as_socket(),
        connection.peer_addr()?.as_socket(),
    ) else {
        return Err(io::ErrorKind::Unsupported.into());
    };
    let kernel = socket_with(
        AddressFamily::NETLINK,
        SocketType::DGRAM,
        SocketFlags::CLOEXEC,
        Some(netlink::SOCK_DIAG),
    )?;
    // The kernel has queued its reply when this returns.
    send(&kernel, &request(local, peer), SendFlags::empty())?;
    let mut reply = [0; WRITE_QUEUE_AT + 4];
    recv(&kernel, &mut reply, RecvFlags::DONTWAIT)?;
    if !reply[TYPE_AT..].starts_with(&SOCK_DIAG_BY_FAMILY.to_ne_bytes()) {
        return Err(io::ErrorKind::Unsupported.into());
    }
    Ok(match (reply[TIMER_AT], reply[REPEATS_AT]) {
        // A full window is probed at growing intervals, so one lost probe can stay the last for long.
        (RETRANSMISSION_TIMER, 1..) | (WINDOW_PROBE_TIMER, 2..) => Acknowledgement::Overdue,
        _ if reply[WRITE_QUEUE_AT..] == [0; 4] => Acknowledgement::Complete,
        _ => Acknowledgement::Awaited,
    })
}

/// An `nlmsghdr` and an `inet_diag_req_v2`.
fn request(local: SocketAddr, peer: SocketAddr) -> Vec<u8> {
    let (family, interface) = match peer {
        SocketAddr::V4(_) => (AddressFamily::INET, 0),
        SocketAddr::V6(peer) => (AddressFamily::INET6, peer.scope_id()),
    };
    let sequence_and_sender = [0; 8];
    let any_state = [0xff; 4];
    let any_cookie = [0xff; 8];
    [
        &REQUEST_BYTES.to_ne_bytes()[..],
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &NLM_F_REQUEST.to_ne_bytes(),
        &sequence_and_sender,
        &[family.as_raw() as u8, IPPROTO_TCP, 0, 0],
        &any_state,
        &local.port().to_be_bytes(),
        &peer.port().to_be_bytes(),
        &padded(local.ip()),
        &padded(peer.ip()),
        &interface.to_ne_bytes(),
        &any_cookie,
    ]
    .concat()
}

fn padded(address: IpAddr) -> [u8; 16] {
    match address {
        IpAddr::V4(address) => (u128::from(address.to_bits()) << 96).to_be_bytes(),
        IpAddr::V6(address) => address.octets(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{
        io::Write as _,
        net::{TcpListener, TcpStream},
    };

    #[test]
    fn a_peer_that_does_not_read_is_awaited_and_not_overdue() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut connection = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let asked = |connection: &TcpStream| acknowledgement(connection.into()).unwrap();
        assert_eq!(asked(&connection), Acknowledgement::Complete);

        connection.set_nonblocking(true).unwrap();
        while connection.write(&[0; 1 << 16]).is_ok() {}
        assert_eq!(asked(&connection), Acknowledgement::Awaited);
    }
}

//! The PROXY protocol: a load balancer begins each connection with the address of its client.

use ppp::{v1, v2};
use std::{io, net::SocketAddr};
use tokio::io::{AsyncRead, AsyncReadExt as _};

/// The shortest header: `PROXY UNKNOWN` and the end of the line.
const SHORTEST: usize = 15;
/// Longest line of version 1.
const LINE_MAX: usize = 107;
/// Longest addresses of version 2 with what may follow them, none of which is used.
const ADDRESSES_MAX: usize = 4_096;

/// Reads the header, version 1 or 2, and not a byte more. `None`: the load balancer speaks for itself, as in its health
/// checks, or does not know the client.
pub async fn client_address(
    stream: &mut (impl AsyncRead + Unpin),
) -> io::Result<Option<SocketAddr>> {
    let mut header = Vec::new();
    read(stream, SHORTEST, &mut header).await?;
    if header.starts_with(v1::PROTOCOL_PREFIX.as_bytes()) {
        while !header.ends_with(b"\n") && header.len() < LINE_MAX {
            read(stream, 1, &mut header).await?;
        }
        let line = v1::Header::try_from(&header[..]).map_err(invalid)?;
        return Ok(client_of_line(&line.addresses));
    }
    loop {
        let missing = match v2::Header::try_from(&header[..]) {
            Ok(header) => return Ok(client_of_header(&header)),
            Err(v2::ParseError::Incomplete(_)) => 1,
            Err(v2::ParseError::Partial(read, all)) if all <= ADDRESSES_MAX => all - read,
            Err(error) => return Err(invalid(error)),
        };
        read(stream, missing, &mut header).await?;
    }
}

/// Reads as many bytes more.
async fn read(
    stream: &mut (impl AsyncRead + Unpin),
    count: usize,
    into: &mut Vec<u8>,
) -> io::Result<()> {
    match stream.take(count as u64).read_to_end(into).await? == count {
        true => Ok(()),
        false => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}

fn client_of_line(addresses: &v1::Addresses) -> Option<SocketAddr> {
    match addresses {
        v1::Addresses::Tcp4(ip) => Some((ip.source_address, ip.source_port).into()),
        v1::Addresses::Tcp6(ip) => Some((ip.source_address, ip.source_port).into()),
        v1::Addresses::Unknown => None,
    }
}

fn client_of_header(header: &v2::Header<'_>) -> Option<SocketAddr> {
    match (header.command, &header.addresses) {
        (v2::Command::Local, _) => None,
        (_, v2::Addresses::IPv4(ip)) => Some((ip.source_address, ip.source_port).into()),
        (_, v2::Addresses::IPv6(ip)) => Some((ip.source_address, ip.source_port).into()),
        (_, v2::Addresses::Unix(_) | v2::Addresses::Unspecified) => None,
    }
}

fn invalid(error: impl std::error::Error + Send + Sync + 'static) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

#[cfg(test)]
mod tests {
    use super::*;

    const V2: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";

    /// What is read of these bytes, and what is left of them.
    async fn client_of(mut bytes: &[u8]) -> (Result<Option<SocketAddr>, io::ErrorKind>, Vec<u8>) {
        let client = client_address(&mut bytes).await;
        (client.map_err(|error| error.kind()), bytes.to_vec())
    }

    fn client(text: &str) -> Result<Option<SocketAddr>, io::ErrorKind> {
        Ok(Some(text.parse().unwrap()))
    }

    #[tokio::test]
    async fn headers_of_both_versions_give_the_client_and_leave_the_request() {
        let v2 = |rest: &[u8]| [V2, rest].concat();
        let ipv4 = b"\x21\x11\0\x0c\xcb\0\x71\x09\x7f\0\0\x01\x04\xd2\x1c\xfc";
        // An extension of three bytes follows the addresses.
        let extended = b"\x21\x11\0\x0f\xcb\0\x71\x09\x7f\0\0\x01\x04\xd2\x1c\xfc\x04\0\0";
        let ipv6 = [
            &b"\x21\x21\0\x24"[..],
            &[0; 15],
            &[1],
            &[0; 15],
            &[1],
            b"\x04\xd2\x1c\xfc",
        ];
        let cases = [
            (
                b"PROXY TCP4 203.0.113.9 127.0.0.1 1234 7420\r\n".to_vec(),
                client("203.0.113.9:1234"),
            ),
            (
                b"PROXY TCP6 2001:db8::9 ::1 1234 7420\r\n".to_vec(),
                client("[2001:db8::9]:1234"),
            ),
            (b"PROXY UNKNOWN\r\n".to_vec(), Ok(None)),
            (v2(ipv4), client("203.0.113.9:1234")),
            (v2(extended), client("203.0.113.9:1234")),
            (v2(&ipv6.concat()), client("[::1]:1234")),
            (v2(b"\x20\0\0\0"), Ok(None)),
        ];
        for (header, expected) in cases {
            let text = String::from_utf8_lossy(&header).into_owned();
            let request = b"GET / HTTP/1.1\r\n\r\n";
            let (client, left) = client_of(&[&header[..], request].concat()).await;
            assert_eq!((client, &left[..]), (expected, &request[..]), "{text:?}");
        }
    }

    #[tokio::test]
    async fn other_bytes_are_refused_and_no_endless_header_is_read() {
        let endless = [b"PROXY TCP4 ".to_vec(), vec![b'1'; 8_192]].concat();
        let long = [V2, b"\x21\x11\xff\xff", &[0; 65_535]].concat();
        for bytes in [
            b"GET /healthz HTTP/1.1\r\nHost: a\r\n\r\n".to_vec(),
            endless,
            long,
        ] {
            let (refused, left) = client_of(&bytes).await;
            assert_eq!(refused, Err(io::ErrorKind::InvalidData));
            assert!(bytes.len() - left.len() <= LINE_MAX);
        }
        let (cut, _) = client_of(b"PROXY TCP4 203.0.113.9").await;
        assert_eq!(cut, Err(io::ErrorKind::UnexpectedEof));
    }
}

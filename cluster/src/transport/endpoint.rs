//! The QUIC endpoint and its configuration.

use super::timers::QuietRuntime;
use crate::{
    codec::{Class, VERSION},
    tls::{self, Alpn, Credentials, TlsError},
};
use aws_lc_rs::hmac;
use quinn::crypto::rustls::QuicClientConfig;
use quinn::{
    AckFrequencyConfig, ClientConfig, Endpoint, EndpointConfig, ServerConfig, TransportConfig,
    VarInt,
};
use quinn_proto::HashedConnectionIdGenerator;
use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, UdpSocket},
    sync::Arc,
    time::Duration,
};

/// Closes a silent connection. Raft's own timeouts are shorter; this one is for nodes that wait for a response.
const IDLE: Duration = Duration::from_millis(2_500);
/// Interval of keep-alive packets from the side that connected.
const KEEP_ALIVE: Duration = Duration::from_millis(700);
/// Assumed until measured. Nodes are close to each other, so a lost first packet is sent again soon.
const FIRST_RTT: Duration = Duration::from_millis(50);
/// Bytes of one stream that may be in flight or unread.
const STREAM_WINDOW: u32 = 4 << 20;
/// The same for all streams of a lease client.
const REQUESTER_WINDOW: u32 = 1 << 20;
/// The same for all streams of a voter.
pub(super) const VOTER_WINDOW: u32 = 16 << 20;
/// Most unacknowledged bytes on one connection.
const SEND_WINDOW: u64 = 16 << 20;
/// Streams that the connecting side may open: heartbeats, appends, a snapshot, and the next snapshot that replaces it.
const UNI_MAX: u32 = 4;
const BIDI_MAX: u32 = 1;
/// Streams that each side of a relay connection may open, and the bytes of each that may be unread.
pub(super) const RELAY_STREAMS_MAX: u32 = 1_024;
const RELAY_STREAM_WINDOW: u32 = 256 << 10;
/// As much as all of them together: streams that nobody reads must not hold up the others.
pub(super) const RELAY_WINDOW: u32 = RELAY_STREAMS_MAX * RELAY_STREAM_WINDOW;
/// Most connections that wait to be accepted.
const INCOMING_MAX: usize = 256;

/// Why a connection is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Close {
    Stopped,
    /// The other node is not a member, or is not permitted to do this.
    Forbidden,
    /// Its data is invalid.
    ProtocolError,
    /// The same node opened a new connection.
    Replaced,
    /// It does not read its responses.
    Slow,
    /// The connection is no longer needed.
    Done,
}

impl Close {
    pub(super) fn code(self) -> VarInt {
        VarInt::from_u32(match self {
            Close::Stopped => 0,
            Close::Forbidden => 1,
            Close::ProtocolError => 2,
            Close::Replaced => 3,
            Close::Slow => 4,
            Close::Done => 5,
        })
    }
    pub(super) fn why(self) -> &'static [u8] {
        match self {
            Close::Stopped => b"stopped",
            Close::Forbidden => b"forbidden",
            Close::ProtocolError => b"protocol error",
            Close::Replaced => b"replaced",
            Close::Slow => b"slow",
            Close::Done => b"done",
        }
    }
}

pub(crate) fn close(connection: &quinn::Connection, why: Close) {
    connection.close(why.code(), why.why());
}

/// The first bytes of a stream.
pub(crate) const fn preamble(class: Class) -> [u8; 2] {
    [VERSION, class.byte()]
}

fn transport(keep_alive: bool) -> TransportConfig {
    // Packets are sparse, so a delayed acknowledgement saves none, and wakes both nodes once more.
    let mut acknowledgements = AckFrequencyConfig::default();
    acknowledgements.ack_eliciting_threshold(VarInt::from_u32(0));
    let mut config = TransportConfig::default();
    config
        .ack_frequency_config(Some(acknowledgements))
        .max_concurrent_uni_streams(UNI_MAX.into())
        .max_concurrent_bidi_streams(BIDI_MAX.into())
        .stream_receive_window(STREAM_WINDOW.into())
        .receive_window(
            if keep_alive {
                VOTER_WINDOW
            } else {
                REQUESTER_WINDOW
            }
            .into(),
        )
        .send_window(SEND_WINDOW)
        .initial_rtt(FIRST_RTT)
        .max_idle_timeout(IDLE.try_into().ok())
        .datagram_receive_buffer_size(None);
    if keep_alive {
        // The accepting side opens no streams, unless `client_config` permits it.
        config
            .keep_alive_interval(Some(KEEP_ALIVE))
            .max_concurrent_uni_streams(VarInt::from_u32(0))
            .max_concurrent_bidi_streams(VarInt::from_u32(0));
    }
    config
}

/// For connections to voters.
pub(super) fn client_config(credentials: &Credentials) -> io::Result<ClientConfig> {
    let mut transport = transport(true);
    // One report of sightings at a time, so that they arrive in order.
    transport.max_concurrent_uni_streams(VarInt::from_u32(1));
    let mut config = connecting(tls::client_config(credentials, Alpn::Cluster))?;
    config.transport_config(transport.into());
    Ok(config)
}

/// For relay connections to voters.
pub(super) fn relay_config(credentials: &Credentials) -> io::Result<ClientConfig> {
    let mut transport = transport(true);
    transport.stream_receive_window(RELAY_STREAM_WINDOW.into());
    let mut config = connecting(tls::client_config(credentials, Alpn::Relay))?;
    config.transport_config(transport.into());
    Ok(config)
}

/// For connections of a joining node.
pub(crate) fn join_config(ca_sha256: [u8; 32]) -> io::Result<ClientConfig> {
    connecting(tls::join_config(ca_sha256))
}

fn connecting(crypto: Result<QuicClientConfig, TlsError>) -> io::Result<ClientConfig> {
    let mut config = ClientConfig::new(Arc::new(crypto.map_err(io::Error::other)?));
    config.transport_config(transport(true).into());
    Ok(config)
}

/// An endpoint on a socket, or without one for outgoing connections only.
pub(super) fn open(credentials: &Credentials, socket: Option<UdpSocket>) -> io::Result<Endpoint> {
    let mut endpoint = match socket {
        None => client_endpoint()?,
        Some(socket) => {
            let crypto = tls::server_config(credentials).map_err(io::Error::other)?;
            let mut config = ServerConfig::with_crypto(Arc::new(crypto));
            config
                .transport_config(transport(false).into())
                .migration(false)
                .max_incoming(INCOMING_MAX);
            Endpoint::new(
                stable_endpoint_config(credentials),
                Some(config),
                socket,
                Arc::new(QuietRuntime),
            )?
        }
    };
    endpoint.set_default_client_config(client_config(credentials)?);
    Ok(endpoint)
}

/// A restarted node must recognize packets of connections from before the restart and reset those connections (RFC 9000
/// §10.3). Otherwise what peers still send on them, votes included, would be lost until they time out. So the keys for
/// resets and connection ids are derived from the node's private key instead of being random.
fn stable_endpoint_config(credentials: &Credentials) -> EndpointConfig {
    let secret = hmac::Key::new(hmac::HMAC_SHA256, credentials.key.secret_pkcs8_der());
    let derive = |label: &[u8]| hmac::sign(&secret, label);
    let resets = derive(b"tollgate quic stateless reset");
    let ids = derive(b"tollgate quic connection ids");
    let mut id_key = [0; 8];
    id_key.copy_from_slice(&ids.as_ref()[..8]);
    let mut config =
        EndpointConfig::new(Arc::new(hmac::Key::new(hmac::HMAC_SHA256, resets.as_ref())));
    config.cid_generator(move || {
        Box::new(HashedConnectionIdGenerator::from_key(u64::from_le_bytes(
            id_key,
        )))
    });
    config
}

/// An endpoint on any port, for outgoing connections only.
pub(crate) fn client_endpoint() -> io::Result<Endpoint> {
    let socket = UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0))
        .or_else(|_| UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)))?;
    Endpoint::new(
        EndpointConfig::default(),
        None,
        socket,
        Arc::new(QuietRuntime),
    )
}

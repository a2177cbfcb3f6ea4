//! What clients and the ledger keep of a session, and its encoding. Nodes of other versions read these bytes.

use daemon_base::{
    clock,
    seal::{PLAIN_MAX, Sealer},
};
use proto::mcp::{Capabilities, VERSIONS};
use proto_ledger::id::NodeId;
use std::{fmt, sync::Arc};

/// Bytes of a session before its location.
const FIXED_BYTES: usize = 18;
/// In the place of a location: the client's extensions follow. A node that does not know it reads a session without either.
const EXTENSIONS: u8 = 16;

/// Begins the rest of a [`Location::Negotiated`]. It is no UTF-8, so a node that does not know it reads a [`Location::Node`]
/// without an id, and passes its requests to the node that has opened the session.
const NEGOTIATED: u8 = 0xFF;

/// The last 32 bits of a session's name say when it began, in these units.
const TICK_MS: u64 = 16;
/// How far the clock of the node that has begun a session may be ahead.
const AHEAD_MS_MAX: u64 = 3 * 3_600_000;

fn ticks(unix_ms: u64) -> u32 {
    unix_ms.div_ceil(TICK_MS) as u32
}

/// The content of an `Mcp-Session-Id`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Session {
    /// Random, and known only to nodes that have seen the id.
    pub key: u64,
    pub name: SessionName,
    pub version: &'static str,
    pub capabilities: Capabilities,
    /// Where it began. `None`: at an endpoint for several servers, or at a server that remembers nothing.
    pub location: Option<Location>,
}

/// What limits, audit records and operators call a session: 16 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct SessionName(pub(super) u64);

impl SessionName {
    /// Every call in a session needs this, and padding through the formatter costs several times as much.
    pub fn text(self) -> String {
        let digit = |at: usize| b"0123456789abcdef"[(self.0 >> (60 - 4 * at)) as usize & 15];
        let digits: [u8; 16] = std::array::from_fn(digit);
        str::from_utf8(&digits).unwrap_or_default().into()
    }
}

impl fmt::Display for SessionName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text())
    }
}

impl fmt::Debug for SessionName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Where a server keeps what it remembers of somebody.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// Under this id, if it gave one. Every node reaches it.
    Server(Option<Arc<str>>),
    /// Behind a connection of this node. With the server's id, another node can take it over.
    Node(NodeId, Option<Arc<str>>),
    /// Like `Server`, for a session that this node has begun in a client's name, and that has this version.
    Negotiated(NodeId, &'static str, Option<Arc<str>>),
    /// Too long for a session id: the ledger has it.
    Ledger,
    Ended,
}

/// What a loss would mean to the agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Usage {
    /// No tool was called: nothing.
    Unused,
    Used,
    /// There was one, and the agent has not been told.
    Restarted,
    /// The ledger says `Used`, but this node knows that nobody would lose anything: the first call
    /// is still to be sent, or the last caller is long gone.
    Presumed,
}

impl Usage {
    /// What it is once the server has forgotten everything.
    pub(super) fn after_loss(self) -> Self {
        match self {
            Self::Unused | Self::Presumed => Self::Unused,
            Self::Used | Self::Restarted => Self::Restarted,
        }
    }
}

/// A location as the ledger has it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Located {
    pub(super) location: Location,
    pub(super) usage: Usage,
    /// Random, so that a node can tell its own change from an equal one. It ends in [`ANNOUNCED`] if
    /// the connection's clients announce themselves.
    stamp: [u8; 4],
}

/// Earlier releases discard a record with a further field, but accept any stamp. One of theirs that
/// ends so by chance only makes a new client hear of a loss that was not its own.
const ANNOUNCED: [u8; 2] = *b"an";

/// The grant and the endpoint for which alone something opens.
#[derive(Clone, Copy)]
pub struct Holder<'a> {
    pub sealer: &'a Sealer,
    pub grant: &'a str,
    pub endpoint: &'a str,
    pub unix_ms: u64,
}

impl Holder<'_> {
    fn seal(&self, plain: &[u8], purpose: &[u8]) -> String {
        let context = [purpose, self.grant.as_bytes(), self.endpoint.as_bytes()];
        self.sealer.seal(plain, &context, self.unix_ms)
    }

    fn open(&self, sealed: &[u8], purpose: &[u8]) -> Option<Vec<u8>> {
        let context = [purpose, self.grant.as_bytes(), self.endpoint.as_bytes()];
        self.sealer.open(sealed, &context, self.unix_ms)
    }
}

impl Session {
    pub fn new(version: &'static str, capabilities: Capabilities) -> Self {
        let random = clock::request_id().0;
        Self {
            key: random as u64,
            name: SessionName(
                ((random >> 96) as u64) << 32 | u64::from(ticks(clock::now().unix_ms)),
            ),
            version,
            capabilities,
            location: None,
        }
    }

    /// When it began. The name of an earlier release is random, which reads as a time in the last two years.
    pub fn began_ms(&self, now_ms: u64) -> u64 {
        let latest_ms = (now_ms + AHEAD_MS_MAX).next_multiple_of(TICK_MS);
        latest_ms
            .saturating_sub(u64::from(ticks(latest_ms).wrapping_sub(self.name.0 as u32)) * TICK_MS)
    }

    /// Whether it began before this time, as far as that can be told within a year either way.
    #[inline]
    pub fn began_before(&self, unix_ms: u64) -> bool {
        (ticks(unix_ms).wrapping_sub(self.name.0 as u32)).cast_signed() > 0
    }

    /// Whether a server or a node has anything of it.
    pub fn can_end(&self) -> bool {
        !matches!(self.location, None | Some(Location::Server(None)))
    }

    pub fn seal(&self, holder: Holder<'_>) -> Arc<str> {
        let version = VERSIONS.iter().position(|known| *known == self.version);
        let mut plain = [self.key.to_le_bytes(), self.name.0.to_le_bytes()].concat();
        plain.extend([version.unwrap_or_default() as u8, self.capabilities.bits]);
        match (&self.location, &self.capabilities.extensions) {
            (Some(location), _) => plain.extend(location.encode()),
            (None, Some(extensions)) => {
                plain.extend([&[EXTENSIONS], extensions.as_bytes()].concat())
            }
            (None, None) => {}
        }
        holder.seal(&plain, b"session").into()
    }

    pub fn open(id: &str, holder: Holder<'_>) -> Option<Self> {
        let plain = holder.open(id.as_bytes(), b"session")?;
        let (key, rest) = plain.split_first_chunk()?;
        let (name, rest) = rest.split_first_chunk()?;
        let (&[version, bits], location) = rest.split_first_chunk()?;
        let extensions = match location {
            [EXTENSIONS, json @ ..] => Some(str::from_utf8(json).ok()?.into()),
            _ => None,
        };
        Some(Self {
            key: u64::from_le_bytes(*key),
            name: SessionName(u64::from_le_bytes(*name)),
            version: VERSIONS.get(usize::from(version))?,
            capabilities: Capabilities { bits, extensions },
            location: Location::decode(location),
        })
    }
}

impl Location {
    pub(super) fn fits_id(&self) -> bool {
        FIXED_BYTES + self.encode().len() <= PLAIN_MAX
    }

    fn encode(&self) -> Vec<u8> {
        let (mut bytes, id) = match self {
            Self::Server(id) => (vec![0], id),
            Self::Node(node, id) => ([&[1], &node.0.to_le_bytes()[..]].concat(), id),
            Self::Negotiated(node, version, id) => {
                let version = VERSIONS.iter().position(|known| known == version);
                let marks = [NEGOTIATED, version.unwrap_or_default() as u8];
                ([&[1], &node.0.to_le_bytes()[..], &marks].concat(), id)
            }
            Self::Ledger => (vec![2], &None),
            Self::Ended => (vec![3], &None),
        };
        bytes.extend(id.iter().flat_map(|id| id.bytes()));
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let id = |bytes| {
            str::from_utf8(bytes)
                .ok()
                .filter(|id| !id.is_empty())
                .map(Arc::from)
        };
        match bytes.split_first()? {
            (0, rest) => Some(Self::Server(id(rest))),
            (1, rest) => {
                let (node, rest) = rest.split_first_chunk()?;
                let node = NodeId(u64::from_le_bytes(*node));
                Some(match rest {
                    [NEGOTIATED, version, rest @ ..] => {
                        Self::Negotiated(node, VERSIONS.get(usize::from(*version))?, id(rest))
                    }
                    _ => Self::Node(node, id(rest)),
                })
            }
            (2, _) => Some(Self::Ledger),
            (3, _) => Some(Self::Ended),
            _ => None,
        }
    }
}

impl Located {
    pub(super) fn new(location: Location, usage: Usage) -> Self {
        let stamp = clock::random();
        Self {
            location,
            usage,
            stamp,
        }
    }

    pub(super) fn is_announced(&self) -> bool {
        self.stamp.ends_with(&ANNOUNCED)
    }

    pub(super) fn note_announced(&mut self) {
        self.stamp[2..].copy_from_slice(&ANNOUNCED);
    }

    pub(super) fn ended() -> Self {
        Self::new(Location::Ended, Usage::Used)
    }

    pub(super) fn encode(&self) -> Arc<[u8]> {
        let usage = match self.usage {
            Usage::Unused => 0,
            Usage::Used | Usage::Presumed => 1,
            Usage::Restarted => 2,
        };
        [&self.stamp[..], &[usage], &self.location.encode()]
            .concat()
            .into()
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let ([stamp @ .., usage], location) = bytes.split_first_chunk::<5>()?;
        Some(Self {
            location: Location::decode(location)?,
            usage: *[Usage::Unused, Usage::Used, Usage::Restarted].get(usize::from(*usage))?,
            stamp: *stamp,
        })
    }
}

/// Leads a client's later request to something that waits on a node: a call that has asked a question, or an open stream.
pub struct Ticket {
    pub node: NodeId,
    pub key: u128,
    pub server: String,
}

impl Ticket {
    /// `purpose` is what the later request must have in common with the first.
    pub fn seal(&self, holder: Holder<'_>, purpose: &[u8]) -> String {
        let plain = [
            &self.node.0.to_le_bytes()[..],
            &self.key.to_le_bytes(),
            self.server.as_bytes(),
        ];
        holder.seal(&plain.concat(), &[b"ticket ", purpose].concat())
    }

    pub fn open(sealed: &str, holder: Holder<'_>, purpose: &[u8]) -> Option<Self> {
        let plain = holder.open(sealed.as_bytes(), &[b"ticket ", purpose].concat())?;
        let (node, rest) = plain.split_first_chunk()?;
        let (key, server) = rest.split_first_chunk()?;
        Some(Self {
            node: NodeId(u64::from_le_bytes(*node)),
            key: u128::from_le_bytes(*key),
            server: String::from_utf8_lossy(server).into_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto_ledger::limit::HashKey;

    #[test]
    fn the_extensions_in_an_id_have_a_fixed_form_that_is_no_location() {
        let sealer = &Sealer::new(&HashKey([1; 16]));
        let holder = Holder {
            sealer,
            grant: "g",
            endpoint: "e",
            unix_ms: 0,
        };
        let plain = [&[7; 16][..], b"\x00\x08\x10{\"a\":{}}"].concat();
        let session = Session::open(&holder.seal(&plain, b"session"), holder).unwrap();
        assert_eq!(
            session.capabilities.extensions.as_deref(),
            Some("{\"a\":{}}")
        );
        assert_eq!(session.location, None);
        let sealed = session.seal(holder);
        assert_eq!(holder.open(sealed.as_bytes(), b"session"), Some(plain));
    }

    #[test]
    fn a_negotiated_location_keeps_its_bytes_and_is_a_node_without_an_id_for_earlier_releases() {
        let bytes = Location::Negotiated(NodeId(7), VERSIONS[1], Some("id".into())).encode();
        assert_eq!(bytes, b"\x01\x07\0\0\0\0\0\0\0\xff\x01id");
        assert!(str::from_utf8(&bytes[9..]).is_err());
    }

    #[test]
    fn every_location_survives_an_id_and_the_ledger() {
        let sealer = &Sealer::new(&HashKey([1; 16]));
        let holder = Holder {
            sealer,
            grant: "g",
            endpoint: "e",
            unix_ms: 0,
        };
        let longest = Some("x".repeat(PLAIN_MAX - FIXED_BYTES - 1).into());
        assert!(!Location::Node(NodeId(1), longest.clone()).fits_id());
        for location in [
            Location::Server(None),
            Location::Server(longest),
            Location::Node(NodeId(7), Some("id".into())),
            Location::Negotiated(NodeId(7), "2025-03-26", Some("id".into())),
            Location::Negotiated(NodeId(7), "2025-11-25", None),
            Location::Ledger,
            Location::Ended,
        ] {
            assert!(location.fits_id());
            let located = Located::new(location.clone(), Usage::Restarted);
            assert_eq!(Located::decode(&located.encode()), Some(located));
            let session = Session {
                location: Some(location),
                ..Session::new(
                    "2025-06-18",
                    Capabilities {
                        bits: 9,
                        extensions: None,
                    },
                )
            };
            let id = session.seal(holder);
            assert_eq!(Session::open(&id, holder), Some(session));
            assert!(Ticket::open(&id, holder, b"").is_none());
        }
    }
}

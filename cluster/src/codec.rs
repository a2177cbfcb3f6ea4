//! Encodes everything that is sent to other nodes or stored. No other module names bincode.
//!
//! A frame is `length u32 LE | version u8 | body`, where the length covers version and body. Bodies are bincode:
//! integers as little-endian varints, fields in the order of their declaration. So **changing an encoded type requires
//! a new version** (a test pins the bytes). Raft's messages are converted to types of our own (`codec/raft.rs`), so
//! that bytes from peers never reach the protobuf parser.

mod frames;
#[cfg(test)]
mod golden;
mod raft;
#[cfg(test)]
mod tests;

pub use frames::Frames;

use crate::{
    error::Newer,
    wire::{Extra, Push, ROWS_MAX, Request, Response},
};
use ::raft::eraftpb::Message;
use bincode::{
    config::{Configuration, Limit, LittleEndian, Varint},
    enc::write::Writer,
    error::EncodeError,
};
use bytes::{Bytes, BytesMut};
use proto_ledger::{
    command::{BATCH_BYTES_MAX, Batch, COMMANDS_MAX, RULES_VERSION},
    control::BODY_BYTES_MAX,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::io::{self, Read, Write};

/// Version of every body. Peers with another one are refused.
pub const VERSION: u8 = 1;
pub const HEADER_BYTES: usize = 5;
/// Longest encoded batch: small commands up to their bound, or one command of the control plane with its document.
pub const BATCH_ENCODED_MAX: usize = BODY_BYTES_MAX + BATCH_BYTES_MAX;
/// Size of one chunk of a snapshot.
pub const CHUNK_BYTES: usize = 1 << 20;

/// Limits memory during decoding. Integers count with their full width, and a text may be allocated before its bytes
/// are known to exist.
const MEMORY_MAX: usize = 64 << 20;
const CONFIG: Configuration<LittleEndian, Varint, Limit<MEMORY_MAX>> =
    bincode::config::standard().with_limit::<MEMORY_MAX>();

/// The kind of data on a stream, which determines how long its frames may be.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Class {
    /// Votes, heartbeats, responses to appends, [`Extra`].
    Heartbeat,
    Append,
    Snapshot,
    Request,
    Response,
    Join,
}

impl Class {
    /// Longest frame without its length prefix.
    pub const fn bytes_max(self) -> usize {
        match self {
            Class::Heartbeat | Class::Join => 64 << 10,
            // `max_size_per_msg`, and one entry that is larger on its own.
            Class::Append => (1 << 20) + BATCH_ENCODED_MAX + (64 << 10),
            Class::Snapshot => CHUNK_BYTES + (64 << 10),
            Class::Request => BODY_BYTES_MAX + (64 << 10),
            Class::Response => 2 * BODY_BYTES_MAX,
        }
    }

    /// The byte that identifies the class at the start of a stream.
    pub const fn byte(self) -> u8 {
        match self {
            Class::Heartbeat => b'B',
            Class::Append => b'A',
            Class::Snapshot => b'S',
            Class::Request => b'Q',
            Class::Response => b'R',
            Class::Join => b'J',
        }
    }
}

/// Why bytes could not be decoded or a value not encoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    /// Longer than its class permits.
    #[error("too large")]
    TooLarge,
    #[error("format version {0} is not known: it is probably that of a newer release of Tollgate")]
    Version(u8),
    /// A batch with commands of rules that this build does not know.
    #[error("{}", Newer::version("rules", .0))]
    Rules(u32),
    #[error("unreadable: {0}")]
    Unreadable(String),
}

impl From<bincode::error::DecodeError> for CodecError {
    fn from(error: bincode::error::DecodeError) -> Self {
        CodecError::Unreadable(error.to_string())
    }
}
impl From<EncodeError> for CodecError {
    fn from(_: EncodeError) -> Self {
        // Encoding can only fail at the bound, because every encoded type is supported by bincode.
        CodecError::TooLarge
    }
}

/// What voters send each other.
#[derive(Debug)]
pub enum FromPeer {
    Raft(Box<Message>),
    Extra(Extra),
}

/// What a voter sends to a node that sent requests.
#[derive(Debug, Deserialize)]
pub enum FromVoter {
    Response(u64, Response),
    Push(Push),
}

/// [`FromVoter`], for encoding.
#[derive(Debug, Serialize)]
pub enum ToRequester<'a> {
    Response(u64, &'a Response),
    Push(&'a Push),
}

/// The class of the stream for a Raft message.
pub fn class_of(message: &Message) -> Class {
    use ::raft::eraftpb::MessageType::*;
    match message.get_msg_type() {
        MsgAppend | MsgPropose => Class::Append,
        MsgSnapshot => Class::Snapshot,
        _ => Class::Heartbeat,
    }
}

/// Appends a frame with a Raft message.
pub fn put_raft(buffer: &mut BytesMut, message: &Message) -> Result<(), CodecError> {
    put(
        buffer,
        class_of(message),
        &raft::Peer::Raft(raft::mirror(message)?),
    )
}

/// Appends a frame with a message outside Raft.
pub fn put_extra(buffer: &mut BytesMut, extra: &Extra) -> Result<(), CodecError> {
    put(buffer, Class::Heartbeat, &raft::Peer::Extra(*extra))
}

/// Decodes a frame of [`put_raft`] or [`put_extra`]. Entries share the frame's memory.
pub fn take_peer(frame: &Bytes) -> Result<FromPeer, CodecError> {
    Ok(match take(frame)? {
        raft::Peer::Raft(mirror) => FromPeer::Raft(Box::new(raft::message(mirror, frame)?)),
        raft::Peer::Extra(extra) => FromPeer::Extra(extra),
    })
}

pub fn put_request(buffer: &mut BytesMut, id: u64, request: &Request) -> Result<(), CodecError> {
    put(buffer, Class::Request, &(id, request))
}

/// Decodes a frame of [`put_request`].
pub fn take_request(frame: &[u8]) -> Result<(u64, Request), CodecError> {
    let (id, request): (u64, Request) = take(frame)?;
    let within = match &request {
        Request::Counters(counters) => counters.most <= ROWS_MAX,
        request => request.is_within_bounds(),
    };
    within.then_some((id, request)).ok_or(CodecError::TooLarge)
}

pub fn put_response(buffer: &mut BytesMut, response: &ToRequester<'_>) -> Result<(), CodecError> {
    put(buffer, Class::Response, response)
}

/// Decodes a frame of [`put_response`].
pub fn take_response(frame: &[u8]) -> Result<FromVoter, CodecError> {
    take(frame)
}

/// Encodes a batch for the Raft log.
pub fn encode_batch(batch: &Batch) -> Result<Vec<u8>, CodecError> {
    // The log keeps these bytes in memory, so they are copied out of the larger buffer.
    Ok(encode(batch, BATCH_ENCODED_MAX)?.as_slice().to_vec())
}

pub fn decode_batch(bytes: &[u8]) -> Result<Batch, CodecError> {
    let batch: Batch = decode(bytes).map_err(|error| match rules_of_batch(bytes) {
        Some(rules) if rules > RULES_VERSION => CodecError::Rules(rules),
        _ => error,
    })?;
    if batch.commands.len() > COMMANDS_MAX {
        return Err(CodecError::TooLarge);
    }
    Ok(batch)
}

/// The rules version of an encoded batch, which stands before its commands.
fn rules_of_batch(bytes: &[u8]) -> Option<u32> {
    let body = bytes.strip_prefix(&[VERSION])?;
    let ((_now_ms, rules), _): ((u64, u32), _) =
        bincode::serde::borrow_decode_from_slice(body, CONFIG).ok()?;
    Some(rules)
}

/// Encodes a version and a value, in at most `bytes_max` bytes.
pub fn encode<T: Serialize>(value: &T, bytes_max: usize) -> Result<Vec<u8>, CodecError> {
    let mut bytes = BytesMut::with_capacity(256);
    body(&mut bytes, value, bytes_max)?;
    Ok(bytes.into())
}

/// Decodes the result of [`encode`]. All bytes must be used.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    take(bytes)
}

/// The encoded size of a value, without its version.
pub fn encoded_bytes<T: Serialize>(value: &T) -> usize {
    struct Count(usize);
    impl Writer for Count {
        fn write(&mut self, bytes: &[u8]) -> Result<(), EncodeError> {
            self.0 = self.0.saturating_add(bytes.len());
            Ok(())
        }
    }
    let mut count = Count(0);
    // Writing to the counter cannot fail. If encoding fails, the value can never be sent.
    match bincode::serde::encode_into_writer(value, &mut count, CONFIG) {
        Ok(()) => count.0,
        Err(_) => usize::MAX,
    }
}

/// Writes one record of a snapshot: a frame of at most [`BATCH_ENCODED_MAX`] bytes. `scratch` is reused memory.
pub fn write_record<T: Serialize>(
    out: &mut impl Write,
    value: &T,
    scratch: &mut BytesMut,
) -> io::Result<()> {
    scratch.clear();
    frame(scratch, BATCH_ENCODED_MAX, value)
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
    out.write_all(scratch)
}

/// Reads the next record; `None` at the end.
pub fn read_record<T: DeserializeOwned>(
    input: &mut impl Read,
    scratch: &mut Vec<u8>,
) -> io::Result<Option<T>> {
    let invalid = |error| io::Error::new(io::ErrorKind::InvalidData, error);
    let mut length = [0; 4];
    match input.read(&mut length[..1])? {
        0 => return Ok(None),
        _ => input.read_exact(&mut length[1..])?,
    }
    let length = u32::from_le_bytes(length) as usize;
    if length > BATCH_ENCODED_MAX {
        return Err(invalid(CodecError::TooLarge));
    }
    scratch.clear();
    // Memory grows only with bytes that exist, whatever the length claims.
    if input.by_ref().take(length as u64).read_to_end(scratch)? < length {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    take(scratch).map(Some).map_err(invalid)
}

/// Appends a frame for `bytes` bytes, at most [`CHUNK_BYTES`]. Returns the slice to fill.
pub(crate) fn put_chunk(buffer: &mut BytesMut, bytes: usize) -> &mut [u8] {
    buffer.extend_from_slice(&(1 + bytes as u32).to_le_bytes());
    buffer.extend_from_slice(&[VERSION]);
    let start = buffer.len();
    buffer.resize(start + bytes, 0);
    &mut buffer[start..]
}

/// The content of a frame of [`put_chunk`].
pub(crate) fn take_chunk(frame: &[u8]) -> Result<&[u8], CodecError> {
    match frame.split_first() {
        Some((&VERSION, bytes)) => Ok(bytes),
        Some((version, _)) => Err(CodecError::Version(*version)),
        None => Err(CodecError::TooLarge),
    }
}

/// Decodes bytes followed by an array, without bincode: this is the request to join, which anybody can send.
pub(crate) fn take_bytes_and_array<const N: usize>(frame: &[u8]) -> Option<(&[u8], [u8; N])> {
    let (rest, array) = frame.split_last_chunk()?;
    // A length above 250 is written as 251 and two bytes; no request needs more.
    let (length, bytes) = match rest {
        [VERSION, length @ ..=250, bytes @ ..] => (u16::from(*length), bytes),
        [VERSION, 251, low, high, bytes @ ..] => (u16::from_le_bytes([*low, *high]), bytes),
        _ => return None,
    };
    (usize::from(length) == bytes.len()).then_some((bytes, *array))
}

/// Appends a frame. On an error nothing is appended.
pub(crate) fn put<T: Serialize>(
    buffer: &mut BytesMut,
    class: Class,
    value: &T,
) -> Result<(), CodecError> {
    frame(buffer, class.bytes_max(), value)
}

/// Decodes a frame, which starts with its version.
pub(crate) fn take<'a, T: Deserialize<'a>>(frame: &'a [u8]) -> Result<T, CodecError> {
    let (version, body) = frame.split_first().ok_or(CodecError::TooLarge)?;
    if *version != VERSION {
        return Err(CodecError::Version(*version));
    }
    let (value, read) = bincode::serde::borrow_decode_from_slice(body, CONFIG)?;
    if read != body.len() {
        return Err(CodecError::Unreadable("bytes are left over".to_owned()));
    }
    Ok(value)
}

fn frame<T: Serialize>(
    buffer: &mut BytesMut,
    bytes_max: usize,
    value: &T,
) -> Result<(), CodecError> {
    let start = buffer.len();
    buffer.extend_from_slice(&[0; 4]);
    if let Err(error) = body(buffer, value, bytes_max) {
        buffer.truncate(start);
        return Err(error);
    }
    let length = (buffer.len() - start - 4) as u32;
    buffer[start..start + 4].copy_from_slice(&length.to_le_bytes());
    Ok(())
}

fn body<T: Serialize>(
    buffer: &mut BytesMut,
    value: &T,
    bytes_max: usize,
) -> Result<(), CodecError> {
    struct Bounded<'a> {
        buffer: &'a mut BytesMut,
        end: usize,
    }
    impl Writer for Bounded<'_> {
        fn write(&mut self, bytes: &[u8]) -> Result<(), EncodeError> {
            if self.buffer.len().saturating_add(bytes.len()) > self.end {
                return Err(EncodeError::Other("too large"));
            }
            self.buffer.extend_from_slice(bytes);
            Ok(())
        }
    }
    let end = buffer.len().saturating_add(bytes_max);
    buffer.extend_from_slice(&[VERSION]);
    bincode::serde::encode_into_writer(value, Bounded { buffer, end }, CONFIG)?;
    Ok(())
}

//! HTTP/1.1 (RFC 9112): bytes in, heads and bodies out.
//!
//! Whatever the RFC lets a recipient either repair or refuse is refused, because a proxy in front of the gateway may have
//! repaired it in another way: bare line feeds, folded lines, lengths that differ, a length together with chunks, and every
//! transfer coding but `chunked`. Nothing is forwarded in the framing that it came in.

mod body;
mod fields;
mod head;
#[cfg(test)]
mod tests;

pub use body::{BodyDecoder, Decoded, Framing, LAST_CHUNK, write_chunk_size};
pub use fields::{Field, FieldName, Fields};
pub use head::{HeadBounds, HeadFinder, Parsed, RequestHead, ResponseHead};

/// Why a message is refused. Its connection cannot be used any further.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Malformed {
    #[error("the first line is not one of HTTP/1.1")]
    StartLine,
    #[error("a line of the head has an invalid byte, is folded, or does not end in CRLF")]
    Line,
    #[error("the head is over bounds.header_bytes or bounds.headers")]
    TooLarge,
    #[error("Content-Length is not one number")]
    Length,
    #[error("Transfer-Encoding is not `chunked`, or comes with Content-Length or in HTTP/1.0")]
    Coding,
    #[error("a chunk is not framed correctly")]
    Chunk,
}

//! Bodies: which bytes are data, and where the next message begins.

use super::{
    Malformed,
    fields::{is_text, is_token},
};

/// The end of a body in chunks.
pub const LAST_CHUNK: &[u8] = b"0\r\n\r\n";
/// Most bytes of chunk extensions and trailers in one body. Both are dropped.
const IGNORED_BYTES_MAX: usize = 8 << 10;
const SIZE_DIGITS_MAX: u8 = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Framing {
    Length(u64),
    Chunked,
    /// The body ends with its connection. Only replies do.
    UntilClose,
}

/// Decodes one body from pieces of any size. It keeps none of their bytes.
#[derive(Debug)]
pub struct BodyDecoder {
    state: State,
    /// Bytes of data that remain of the body or of its present chunk.
    left: u64,
    ignored: usize,
}

/// Of the bytes that were given, the first `consumed` belong to the body, and the first `data` are its data now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Decoded {
    pub consumed: usize,
    pub data: usize,
}

/// What comes next (RFC 9112 §7.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Length,
    UntilClose,
    /// With the number of digits so far.
    Size(u8),
    AfterSize,
    Extension,
    /// Within a quoted string of an extension, and after a backslash there. Parsers disagree about a line end in it.
    Quoted,
    Escaped,
    SizeLf,
    Data,
    DataCr,
    DataLf,
    Trailer,
    TrailerName,
    TrailerValue,
    TrailerLf,
    LastLf,
    End,
    Failed,
}

impl BodyDecoder {
    #[inline]
    pub fn new(framing: Framing) -> Self {
        let (state, left) = match framing {
            Framing::Length(0) => (State::End, 0),
            Framing::Length(bytes) => (State::Length, bytes),
            Framing::Chunked => (State::Size(0), 0),
            Framing::UntilClose => (State::UntilClose, u64::MAX),
        };
        Self {
            state,
            left,
            ignored: 0,
        }
    }

    #[inline]
    pub fn is_end(&self) -> bool {
        self.state == State::End
    }

    /// How much data is still to come, if that is known.
    #[inline]
    pub fn remaining(&self) -> Option<u64> {
        matches!(self.state, State::Length | State::End).then_some(self.left)
    }

    /// The connection was closed. Returns whether that is the body's proper end.
    pub fn close(&mut self) -> bool {
        if self.state == State::UntilClose {
            (self.state, self.left) = (State::End, 0);
        }
        self.is_end()
    }

    /// Moves the data in `bytes` to their beginning. All of them are consumed unless the body ends. Data before a mistake is
    /// returned first, and the error by the next call.
    pub fn decode(&mut self, bytes: &mut [u8]) -> Result<Decoded, Malformed> {
        let Decoded {
            mut consumed,
            mut data,
        } = Decoded::default();
        while let Some(&byte) = bytes.get(consumed) {
            match self.state {
                State::End | State::Failed => break,
                State::Length | State::UntilClose | State::Data => {
                    let taken = self.left.min((bytes.len() - consumed) as u64) as usize;
                    if consumed > data {
                        bytes.copy_within(consumed..consumed + taken, data);
                    }
                    (consumed, data) = (consumed + taken, data + taken);
                    self.left -= taken as u64;
                    if self.left == 0 {
                        self.state = if self.state == State::Data {
                            State::DataCr
                        } else {
                            State::End
                        };
                    }
                }
                _ => (self.state, consumed) = (self.after(byte), consumed + 1),
            }
        }
        match self.state {
            State::Failed if data == 0 => Err(Malformed::Chunk),
            _ => Ok(Decoded { consumed, data }),
        }
    }

    /// The state after a byte of the framing.
    fn after(&mut self, byte: u8) -> State {
        if let (State::Size(digits @ ..SIZE_DIGITS_MAX), Some(digit)) =
            (self.state, char::from(byte).to_digit(16))
        {
            self.left = self.left << 4 | u64::from(digit);
            return State::Size(digits + 1);
        }
        match (self.state, byte) {
            (State::Size(1..) | State::AfterSize | State::Extension, b'\r') => State::SizeLf,
            (State::SizeLf, b'\n') if self.left > 0 => State::Data,
            (State::DataCr, b'\r') => State::DataLf,
            (State::DataLf, b'\n') => State::Size(0),
            (State::SizeLf | State::TrailerLf, b'\n') => State::Trailer,
            (State::Trailer, b'\r') => State::LastLf,
            (State::LastLf, b'\n') => State::End,
            _ => self.after_ignored(byte),
        }
    }

    #[cold]
    fn after_ignored(&mut self, byte: u8) -> State {
        self.ignored += 1;
        match (self.state, byte) {
            (State::TrailerValue, b'\r') => State::TrailerLf,
            _ if self.ignored > IGNORED_BYTES_MAX || !is_text(byte) => State::Failed,
            (State::Size(1..) | State::AfterSize, b' ' | b'\t') => State::AfterSize,
            (State::Size(1..) | State::AfterSize, b';') | (State::Quoted, b'"') => State::Extension,
            (State::Quoted, b'\\') => State::Escaped,
            (State::Extension, b'"') | (State::Quoted | State::Escaped, _) => State::Quoted,
            (State::Extension, _) => State::Extension,
            (State::Trailer | State::TrailerName, _) if is_token(byte) => State::TrailerName,
            (State::TrailerName, b':') | (State::TrailerValue, _) => State::TrailerValue,
            _ => State::Failed,
        }
    }
}

/// Appends the line before a chunk's data.
pub fn write_chunk_size(bytes: usize, out: &mut Vec<u8>) {
    let digits = (0..=bytes.checked_ilog2().unwrap_or(0) / 4).rev();
    out.extend(digits.map(|place| b"0123456789ABCDEF"[bytes >> (4 * place) & 15]));
    out.extend_from_slice(b"\r\n");
}

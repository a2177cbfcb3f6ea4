//! Compressed replies, decoded in pieces and within bounds. The gateway requests none, but some servers compress all the same.

use bytes::Bytes;
use flate2::write::{GzDecoder, ZlibDecoder};
use proto::http1::{FieldName, Fields};
use std::io::Write;

/// Bytes of input at a time.
const STEP: usize = 1 << 10;
/// So much is decoded before its memory is counted.
const PIECE_BYTES: usize = 64 << 10;
/// The longest decoded piece that may wait for memory. Only Brotli yields more from one step.
pub(crate) const WAITING_BYTES_MAX: usize = PIECE_BYTES + 1_100 * STEP;
/// The first byte of a Brotli stream whose window may exceed the 16 MiB of RFC 7932. The library
/// would allocate up to 1 GiB for it, before any bound on the output applies.
const BROTLI_LARGE_WINDOW: u8 = 0x11;

/// What has been decoded and not taken yet; a bomb is noticed while it grows.
#[derive(Default)]
pub struct Decoded {
    bytes: Vec<u8>,
    room: usize,
    /// The decoder has been given its first byte.
    has_begun: bool,
}

impl Decoded {
    fn take(&mut self) -> Vec<u8> {
        self.room = self.room.saturating_sub(self.bytes.len());
        std::mem::take(&mut self.bytes)
    }
}

impl Write for Decoded {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        if self.bytes.len().saturating_add(bytes.len()) > self.room {
            return Err(std::io::Error::other(
                "decoded reply over bounds.reply_bytes",
            ));
        }
        self.bytes.extend_from_slice(bytes);
        Ok(bytes.len())
    }
    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// A decoder for one reply.
pub enum Decoder {
    /// `gzip`
    Gzip(Box<GzDecoder<Decoded>>),
    /// `deflate` (zlib, RFC 9110 §8.4.1.2)
    Deflate(Box<ZlibDecoder<Decoded>>),
    /// `br`
    Brotli(Box<brotli_decompressor::DecompressorWriter<Decoded>>),
}

impl Decoder {
    /// The decoder that these headers call for; an encoding that is not known comes back as the error.
    #[inline]
    pub fn of(headers: &Fields) -> Result<Option<Self>, String> {
        let encoding = headers.get(FieldName::ContentEncoding);
        encoding.map_or(Ok(None), |value| Self::named(value, headers))
    }

    #[cold]
    fn named(value: &str, headers: &Fields) -> Result<Option<Self>, String> {
        let name = value.to_ascii_lowercase();
        if headers.is_repeated(FieldName::ContentEncoding) {
            return Err("several encodings".into());
        }
        match name.as_str() {
            "" | "identity" => Ok(None),
            "gzip" | "x-gzip" => Ok(Some(Self::Gzip(GzDecoder::new(Decoded::default()).into()))),
            "deflate" => Ok(Some(Self::Deflate(
                ZlibDecoder::new(Decoded::default()).into(),
            ))),
            "br" => Ok(Some(Self::Brotli(Box::new(
                brotli_decompressor::DecompressorWriter::new(Decoded::default(), 4096),
            )))),
            other => Err(other.chars().take(32).collect()),
        }
    }

    /// Decodes a piece onto `out`; more than `room` bytes are an error.
    pub fn push(&mut self, input: &[u8], room: usize, out: &mut Vec<u8>) -> Result<(), String> {
        let refused = |error| format!("cannot decode: {error}");
        if let (Self::Brotli(decoder), Some(first)) = (&mut *self, input.first())
            && !std::mem::replace(&mut decoder.get_mut().has_begun, true)
            && *first == BROTLI_LARGE_WINDOW
        {
            return Err("cannot decode: the window is larger than Brotli's standard allows".into());
        }
        self.sink().room = room;
        for step in input.chunks(STEP) {
            match self {
                Self::Gzip(d) => d.write_all(step),
                Self::Deflate(d) => d.write_all(step),
                Self::Brotli(d) => d.write_all(step),
            }
            .map_err(refused)?;
            out.append(&mut self.sink().take());
        }
        match self {
            Self::Gzip(d) => d.flush(),
            Self::Deflate(d) => d.flush(),
            Self::Brotli(d) => d.flush(),
        }
        .map_err(refused)?;
        out.append(&mut self.sink().take());
        Ok(())
    }

    /// Like [`Self::push`], but it takes only as much from `input` as gives a piece of ordinary size.
    pub(crate) fn push_some(
        &mut self,
        input: &mut Bytes,
        room: usize,
        out: &mut Vec<u8>,
    ) -> Result<(), String> {
        let before = out.len();
        while !input.is_empty() && out.len() - before < PIECE_BYTES {
            let step = input.split_to(STEP.min(input.len()));
            self.push(&step, room.saturating_sub(out.len() - before), out)?;
        }
        Ok(())
    }

    fn sink(&mut self) -> &mut Decoded {
        match self {
            Self::Gzip(d) => d.get_mut(),
            Self::Deflate(d) => d.get_mut(),
            Self::Brotli(d) => d.get_mut(),
        }
    }

    /// Checks the end (a truncated stream is an error) and adds what is left.
    pub fn finish(self, out: &mut Vec<u8>) -> Result<(), String> {
        let rest = match self {
            Self::Gzip(d) => d.finish().map(|mut rest| rest.take()),
            Self::Deflate(d) => d.finish().map(|mut rest| rest.take()),
            Self::Brotli(mut d) => d.close().map(|()| d.get_mut().take()),
        };
        out.extend_from_slice(&rest.map_err(|error| format!("cannot decode: {error}"))?);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flate2::{Compression, write::GzEncoder};

    fn gzip(bytes: &[u8]) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
        encoder.write_all(bytes).unwrap();
        encoder.finish().unwrap()
    }

    fn decode(coded: &[u8], piece: usize, room: usize) -> Result<Vec<u8>, String> {
        let mut headers = Fields::default();
        headers.insert(FieldName::ContentEncoding, "gzip");
        let mut decoder = Decoder::of(&headers).unwrap().unwrap();
        let mut out = Vec::new();
        for part in coded.chunks(piece) {
            let left = room - out.len();
            decoder.push(part, left, &mut out)?;
        }
        decoder.finish(&mut out)?;
        Ok(out)
    }

    #[test]
    fn a_brotli_window_beyond_the_standard_is_refused() {
        let mut headers = Fields::default();
        headers.insert(FieldName::ContentEncoding, "br");
        let accepts = |pieces: &[&[u8]]| {
            let mut decoder = Decoder::of(&headers).unwrap().unwrap();
            (pieces.iter()).all(|piece| decoder.push(piece, 100, &mut Vec::new()).is_ok())
        };
        assert!(!accepts(&[&[], &[0x11], &[0x1c]]));
        // The same byte as uncompressed content.
        assert!(accepts(&[&[0x0b, 0x00, 0x80], &[0x11], &[0x03]]));
    }

    #[test]
    fn a_reply_decodes_in_any_pieces_up_to_its_bound_and_no_further() {
        let text = "some text ".repeat(10_000).into_bytes();
        let coded = gzip(&text);
        for piece in [1, 7, 1024, coded.len()] {
            assert_eq!(decode(&coded, piece, text.len()).as_ref(), Ok(&text));
            assert!(decode(&coded, piece, text.len() - 1).is_err());
            assert!(decode(&coded[..coded.len() - 9], piece, text.len()).is_err());
        }
    }
}

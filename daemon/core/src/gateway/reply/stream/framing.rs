//! Turns the bytes of a server's reply into those of an event stream.

use crate::servers::upstream::{decode::Decoder, messages::flatten};
use bytes::Bytes;

pub enum Framing {
    /// The reply is an event stream, which may be compressed.
    Events(Option<Decoder>),
    /// The reply is one JSON message, of which only leading spaces have come.
    Json,
    /// That message has begun, as the data of an event.
    JsonBegun,
}

impl Framing {
    #[inline]
    pub(super) fn decoder(&mut self) -> Option<&mut Decoder> {
        match self {
            Self::Events(decoder) => decoder.as_mut(),
            Self::Json | Self::JsonBegun => None,
        }
    }

    /// What a piece of the reply adds to the stream. `None` is the reply's end.
    #[inline]
    pub(super) fn frame(&mut self, piece: Option<Bytes>) -> Option<Bytes> {
        match self {
            Self::Events(_) => piece,
            Self::Json | Self::JsonBegun => self.frame_json(piece),
        }
    }

    #[cold]
    fn frame_json(&mut self, piece: Option<Bytes>) -> Option<Bytes> {
        let has_begun = matches!(self, Self::JsonBegun);
        let Some(piece) = piece else {
            *self = Self::Events(None);
            return has_begun.then_some(Bytes::from_static(b"\n\n"));
        };
        let mut data = if has_begun {
            piece.to_vec()
        } else if piece.trim_ascii_start().is_empty() {
            return Some(Bytes::from_static(b": keep-alive\n\n"));
        } else {
            [b"data: ", piece.trim_ascii_start()].concat()
        };
        *self = Self::JsonBegun;
        flatten(&mut data);
        Some(data.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spaces_become_comments_and_the_message_one_event() {
        let mut framing = Framing::Json;
        let pieces = [Some(" \n"), Some(" {\n"), Some(" "), Some("}"), None, None];
        let framed = pieces.map(|piece| framing.frame(piece.map(Bytes::from)));
        let stream = Vec::from_iter(framed.into_iter().flatten()).concat();
        assert_eq!(stream, b": keep-alive\n\ndata: {  }\n\n");
    }
}

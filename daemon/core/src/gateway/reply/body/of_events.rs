//! Turns an event stream that the gateway assembles into a JSON reply. `late` says when.

use crate::gateway::exchange::Decision;
use bytes::Bytes;
use proto::{
    mcp,
    scan::{loose, sse::EventSplitter},
};
use std::rc::Rc;

const SPACE: Bytes = Bytes::from_static(b" ");

/// Makes the body of a JSON reply of the pieces of an event stream.
pub struct JsonOfEvents {
    decision: Rc<Decision>,
    is_answered: bool,
}

impl JsonOfEvents {
    pub fn new(decision: Rc<Decision>) -> Self {
        Self {
            decision,
            is_answered: false,
        }
    }

    /// What takes the place of the next piece, or of the stream's end. A notification becomes a
    /// space too. A client with a stream for its session gets those there.
    pub(super) fn convert(&mut self, piece: Option<Bytes>) -> Option<Bytes> {
        if self.is_answered {
            return piece.map(|_| SPACE);
        }
        let response = match piece {
            Some(piece) => messages_in(&piece).into_iter().find(|own| is_response(own)),
            // Unlike a stream, JSON cannot end without a response.
            None => {
                let id = self.decision.id.as_deref();
                Some(mcp::error(id, -32603, "The request was cancelled", None))
            }
        };
        self.is_answered = response.is_some();
        let counted = |response: Vec<u8>| self.decision.caller.bytes.counted(response.into());
        Some(response.map_or(SPACE, counted))
    }

    pub(super) fn is_answered(&self) -> bool {
        self.is_answered
    }
}

/// The messages in a piece of an assembled stream, which has only whole events.
fn messages_in(piece: &[u8]) -> Vec<Vec<u8>> {
    let mut messages = Vec::new();
    let _ = EventSplitter::new(piece.len()).push(piece, |event| messages.extend(event.data));
    messages
}

fn is_response(message: &[u8]) -> bool {
    loose::read(message).is_some()
}

pub fn is_only_response(piece: &[u8]) -> bool {
    matches!(&messages_in(piece)[..], [only] if is_response(only))
}

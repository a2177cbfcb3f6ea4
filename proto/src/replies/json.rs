//! A reply that is one JSON message, whole or in pieces. None of it passes before it is known to answer this request and no
//! other: a server that answers once too often does so on a connection that the next grant uses.
//!
//! A server may keep a slow reply alive with leading spaces. They pass at once, up to 4 KiB at a
//! time and `bounds.reply_bytes` in all.

use super::{
    Awaited, Buffering, Reading, RequestKind,
    meaning::{busy_reason, is_busy, is_transport_error},
    message::{self, Treatment},
    screen::Relation,
};
use crate::{
    mcp::{self, bridge},
    scan::{IdSearch, Object, loose, reply::Reply},
};
use bytes::Bytes;

/// A longer reply is taken for neither a question nor a task, and passes as it comes.
const SHORT_BYTES_MAX: usize = 4 << 20;
const SPACES_BYTES_MAX: usize = 4 << 10;
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

#[derive(Debug)]
pub(super) enum JsonReader {
    NotBegun(Buffering),
    Withholding(Box<Withheld>),
    /// Its pieces pass, and are scanned on their way.
    Scanning(Box<Reply>),
    /// The message has ended, and the later pieces have had so many bytes.
    Trailing(usize),
    /// The rest is of no consequence.
    Passing,
}

/// The beginning of a reply that may not pass yet.
#[derive(Debug)]
pub(super) struct Withheld {
    bytes: Vec<u8>,
    buffering: Buffering,
    search: IdSearch,
}

impl JsonReader {
    pub(super) fn withheld_bytes(&self) -> usize {
        match self {
            Self::Withholding(withheld) => withheld.bytes.len(),
            Self::NotBegun(_) | Self::Scanning(_) | Self::Trailing(_) | Self::Passing => 0,
        }
    }

    pub(super) fn has_ended(&self) -> bool {
        matches!(self, Self::Trailing(_))
    }

    #[inline]
    pub(super) fn push(
        &mut self,
        piece: Bytes,
        is_last: bool,
        awaited: &Awaited<'_>,
        reading: &mut Reading,
    ) -> Result<(), String> {
        let withheld = match std::mem::replace(self, Self::Passing) {
            Self::Withholding(withheld) => withheld,
            Self::Scanning(reply) => return self.scan(reply, piece, awaited, reading),
            Self::Trailing(bytes) => return self.trail(bytes, piece, awaited, reading),
            Self::Passing => {
                reading.passed = piece;
                return Ok(());
            }
            // A session's stream has a new connection, on which nobody else was answered.
            Self::NotBegun(Buffering::UntilId) if awaited.request == RequestKind::Stream => {
                reading.passed = piece;
                return Ok(());
            }
            Self::NotBegun(buffering)
                if !is_last && awaited.status == 200 && is_sign_of_life(&piece) =>
            {
                *self = Self::NotBegun(buffering);
                reading.passed = piece;
                return Ok(());
            }
            Self::NotBegun(buffering) => {
                // Most replies come in one piece, and are read as fast as a request is.
                let may_be_whole = awaited.status < 300
                    && (is_last || awaited.rules.is_none())
                    && (buffering != Buffering::Whole
                        || is_last && piece.len() <= awaited.bytes_max)
                    && piece.trim_ascii_end().ends_with(b"}");
                if may_be_whole {
                    let treatment = message::read(&piece, awaited, reading)?;
                    if reading.answer.is_some() || reading.question.is_some() {
                        *self = Self::Trailing(0);
                        pass(piece, treatment, reading);
                        return Ok(());
                    }
                }
                Box::new(Withheld {
                    bytes: Vec::new(),
                    buffering,
                    search: IdSearch::default(),
                })
            }
        };
        self.withhold(withheld, piece, is_last, awaited, reading)
    }

    /// Adds a piece to what is withheld, and releases all of it if that is possible now.
    fn withhold(
        &mut self,
        mut withheld: Box<Withheld>,
        piece: Bytes,
        is_last: bool,
        awaited: &Awaited<'_>,
        reading: &mut Reading,
    ) -> Result<(), String> {
        withheld.bytes.extend_from_slice(&piece);
        let length = withheld.bytes.len();
        // The state of a task may contain its whole result, and tells how it has ended only then.
        let needs_all = awaited.rules.is_some() || awaited.request == RequestKind::TaskState;
        if withheld.buffering == Buffering::IfShort
            && (length > awaited.bytes_max || length > SHORT_BYTES_MAX && !needs_all)
        {
            withheld.buffering = Buffering::UntilId;
        }
        let too_long = |what| format!("{what} {} bytes (bounds.reply_bytes)", awaited.bytes_max);
        if withheld.buffering == Buffering::Whole && length > awaited.bytes_max {
            return Err(too_long("reply over"));
        }
        if is_last {
            return whole(withheld.bytes.into(), withheld.buffering, awaited, reading);
        }
        // The body of an error is read whole: it may be no JSON-RPC at all, and have an `id` that means something else.
        if withheld.buffering == Buffering::UntilId && !awaited.has_failed() {
            let id = withheld.search.next(&withheld.bytes);
            let before_id = id.as_ref().and_then(|id| withheld.bytes.get(..id.start));
            if before_id.is_some_and(has_escaped_key)
                && length <= SHORT_BYTES_MAX.min(awaited.bytes_max)
            {
                // The scanner refuses such a reply, so only the whole of it can show a task or a link.
                withheld.buffering = Buffering::IfShort;
                withheld.search = IdSearch::default();
            } else if id.is_some() || withheld.search.is_over() {
                let beginning = attributed(withheld.bytes.into(), id, awaited, reading)?;
                if awaited.status >= 300 {
                    reading.passed = beginning;
                    return Ok(());
                }
                let reply = Reply::lenient(awaited.bounds).into();
                return self.scan(reply, beginning, awaited, reading);
            }
        }
        if length > awaited.bytes_max {
            return Err(too_long("no id within"));
        }
        *self = Self::Withholding(withheld);
        Ok(())
    }

    /// Passes a piece on, and learns from it how the call has ended.
    fn scan(
        &mut self,
        mut reply: Box<Reply>,
        piece: Bytes,
        awaited: &Awaited<'_>,
        reading: &mut Reading,
    ) -> Result<(), String> {
        // A call whose reply the scanner refuses stays charged.
        let unmarked = piece
            .strip_prefix(BYTE_ORDER_MARK)
            .filter(|_| reply.position() == 0);
        let is_readable = reply.push(unmarked.unwrap_or(&piece)).is_ok()
            && reply.held_bytes() <= awaited.bytes_max;
        if reply.is_whole() {
            *self = Self::Trailing(0);
        }
        if is_readable && !reply.is_whole() {
            *self = Self::Scanning(reply);
        } else if is_readable {
            reading.sequel = reply.sequel();
            if awaited.naming.is_some() {
                reading.links = reply.links();
            }
            if let Ok(read) = reply.finish() {
                reading.answer =
                    awaited.answer(read.kind, read.id.as_deref(), read.is_tool_error)?;
            }
        }
        reading.passed = piece;
        Ok(())
    }

    /// Passes on what follows the message. That needs a bound in bytes, because the server's
    /// timeout stands still while the client is the slower of the two.
    fn trail(
        &mut self,
        bytes_before: usize,
        piece: Bytes,
        awaited: &Awaited<'_>,
        reading: &mut Reading,
    ) -> Result<(), String> {
        let bytes = bytes_before + piece.len();
        *self = Self::Trailing(bytes);
        if bytes > awaited.bytes_max {
            return Err(format!(
                "over {} bytes after the response (bounds.reply_bytes)",
                awaited.bytes_max
            ));
        }
        reading.passed = piece;
        Ok(())
    }
}

/// Some servers keep a slow reply alive with a few spaces at a time. More of them count towards the
/// bound on the reply, or a small compressed body could expand without end.
fn is_sign_of_life(piece: &[u8]) -> bool {
    piece.len() <= SPACES_BYTES_MAX && piece.trim_ascii_start().is_empty()
}

fn pass(message: Bytes, treatment: Treatment, reading: &mut Reading) {
    reading.passed = match treatment {
        Treatment::Pass => message,
        Treatment::Replace(changed) => changed.into(),
        Treatment::Withhold => Bytes::new(),
    };
}

/// A reply that has been withheld up to its end.
fn whole(
    bytes: Bytes,
    buffering: Buffering,
    awaited: &Awaited<'_>,
    reading: &mut Reading,
) -> Result<(), String> {
    let bytes = match buffering {
        Buffering::Whole => {
            reading.is_attributed = awaited.status >= 300;
            bytes
        }
        Buffering::UntilId | Buffering::IfShort => {
            let id = IdSearch::default().next(&bytes);
            attributed(bytes, id, awaited, reading)?
        }
    };
    let is_failure = awaited.status >= 300 || reading.is_attributed && is_error_to_nobody(&bytes);
    // The rules would refuse a reason that is no message, and the agent needs it.
    let is_bare_reason =
        buffering == Buffering::Whole && is_busy(awaited.status) && loose::read(&bytes).is_none();
    if (awaited.is_translated || is_bare_reason)
        && awaited.id.is_some()
        && is_failure
        && !has_result(&bytes)
    {
        let failure = Bytes::from(failure_as_error(&bytes, awaited));
        let treatment = message::screened(
            &failure,
            Treatment::Pass,
            Relation::Response,
            awaited,
            reading,
        )?;
        pass(failure, treatment, reading);
    } else if bytes.is_empty() || awaited.status >= 300 && buffering != Buffering::Whole {
        reading.passed = bytes;
    } else {
        // The tag of an id that was attributed is gone.
        let awaited = Awaited {
            has_tags: awaited.has_tags && buffering == Buffering::Whole,
            ..*awaited
        };
        let treatment = message::read(&bytes, &awaited, reading)?;
        pass(bytes, treatment, reading);
    }
    Ok(())
}

/// Checks the id at this place of a reply or of its beginning, and gives it back its client's spelling.
fn attributed(
    bytes: Bytes,
    id: Option<std::ops::Range<usize>>,
    awaited: &Awaited<'_>,
    reading: &mut Reading,
) -> Result<Bytes, String> {
    let parts = id.and_then(|id| {
        Some((
            bytes.get(..id.start)?,
            bytes.get(id.clone())?,
            bytes.get(id.end..)?,
        ))
    });
    let Some((before, written, after)) = parts else {
        reading.is_attributed = true;
        return Ok(bytes);
    };
    let own = message::untagged_id(&bytes, written, awaited)?;
    let id = own.as_deref().unwrap_or(written);
    if !(awaited.has_failed() && is_transport_error(&bytes, id)) {
        awaited.is_answered_by(id)?;
    }
    reading.is_attributed = true;
    Ok(match own {
        Some(own) => [before, &own, after].concat().into(),
        None => bytes,
    })
}

/// Whether the key at the end of these bytes is not written as `"id"`.
fn has_escaped_key(before_id: &[u8]) -> bool {
    let key = before_id.trim_ascii_end().strip_suffix(b":");
    key.is_some_and(|key| !key.trim_ascii_end().ends_with(br#""id""#))
}

fn is_error_to_nobody(bytes: &[u8]) -> bool {
    IdSearch::of_reply(bytes).is_some_and(|id| bytes.get(id) == Some(b"null"))
}

fn has_result(bytes: &[u8]) -> bool {
    Object::read(bytes).is_some_and(|message| message.get("result").is_some())
}

/// A server's failure as an error for the request. A Legacy client of a Modern server may not see the status.
fn failure_as_error(bytes: &[u8], awaited: &Awaited<'_>) -> Vec<u8> {
    match awaited.id.and_then(|id| loose::with_id(bytes, id).ok()) {
        Some(error) => bridge::legacy_response(&error).unwrap_or(error),
        None => {
            let (status, reason) = (awaited.status, busy_reason(awaited.status, bytes));
            let why = format!("The server behind the gateway answered {status}{reason}");
            mcp::error(awaited.id, -32603, &why, None)
        }
    }
}

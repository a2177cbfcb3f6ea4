//! Acts on what a server's message means: settles the charges, moves the deadline, notes declared tools and claims.

use super::exchange::{Exchange, ExchangeKind, Terms};
use crate::budget::HeldBytes;
use bytes::Bytes;
use proto::{
    limit::Outcome,
    mcp::merged,
    replies::is_transport_error,
    scan::{
        IdSearch, Kind, Value,
        repair::{self, Repaired},
        reply::{Reply, Sequel},
    },
    tagged_id,
};

/// Reads one message of a reply. `Some` = forward these bytes instead. An error: it must not pass.
pub fn message(bytes: &[u8], exchange: &mut Exchange) -> Result<Option<Bytes>, String> {
    read(bytes, exchange).or_else(|why| read_repaired(bytes, why, exchange))
}

#[cold]
fn read_repaired(
    bytes: &[u8],
    why: String,
    exchange: &mut Exchange,
) -> Result<Option<Bytes>, String> {
    let Some(Repaired { bytes, left_out }) = repair::message(bytes, &exchange.terms.scan) else {
        return Err(why);
    };
    let edited = read(&bytes, exchange)?;
    if left_out > 0 {
        let server = &exchange.terms.caller.server;
        tracing::warn!(%server, tools = left_out, "tools are left out of a list: {why}");
    }
    Ok(Some(edited.unwrap_or_else(|| bytes.into())))
}

#[inline]
fn read(bytes: &[u8], exchange: &mut Exchange) -> Result<Option<Bytes>, String> {
    let restored = (exchange.terms.has_tags())
        .then(|| tagged_id::restored(bytes))
        .flatten();
    let passed = exchange
        .awaited()
        .read(restored.as_deref().unwrap_or(bytes))?;
    let terms = &mut exchange.terms;
    if passed.is_progress {
        terms.renew_deadline();
    }
    if let (Some(server), Some(result)) = (&terms.declares, passed.result) {
        let catalog = &terms.shared.catalog;
        catalog.note_for(server, &terms.caller.grant.id, Value::new(result));
    }
    note_links(terms, passed.result);
    if passed.outcome.is_some() {
        terms.answered = true;
        terms.in_session = None;
    }
    finish(exchange, passed.outcome, passed.kind, passed.sequel);
    Ok(passed.edited.or(restored).map(Bytes::from))
}

/// A resource that a result links to need not be in any list, so an endpoint for several servers must remember whose it is.
#[inline]
fn note_links(terms: &Terms, result: Option<&[u8]>) {
    let caller = &terms.caller;
    if caller.is_member
        && let Some(uris) = result.map(merged::links).filter(|uris| !uris.is_empty())
    {
        let claims = terms
            .shared
            .sessions
            .claims(caller.owner(), &caller.endpoint);
        claims.note_links(uris, caller.server.clone());
    }
}

/// Settles before the last bytes leave, so that a client's next call finds the refund made.
#[inline]
fn finish(exchange: &mut Exchange, outcome: Option<Outcome>, kind: Kind, sequel: Option<Sequel>) {
    if let Some(outcome) = outcome {
        exchange.recorder.result(outcome, kind, exchange.terms.sent);
    }
    let terms = &exchange.terms;
    match (sequel, terms.paid) {
        (Some(Sequel::Task(task)), _) if terms.shares_tasks => terms.claims().note_task(&task),
        (Some(Sequel::Question), Some(paid)) => terms.claims().note_question(paid),
        _ => {}
    }
}

/// Reads a JSON reply while it passes. None of it passes before it is known to answer this request and no other: a server
/// that answers once too often does so on a connection that the next grant uses.
#[derive(Default)]
pub enum JsonReader {
    #[default]
    NotBegun,
    /// Its id has not come yet.
    Withheld(Box<Withheld>),
    Pieces(Box<Reply>),
    /// Read, unreadable, or of no consequence.
    Done,
}

pub struct Withheld {
    bytes: Vec<u8>,
    search: IdSearch,
    counted: HeldBytes,
}

impl JsonReader {
    /// Takes the next piece and returns what may be sent now, which may be nothing. An error: the reply must end here.
    pub fn push(
        &mut self,
        piece: Bytes,
        is_last: bool,
        exchange: &mut Exchange,
    ) -> Result<Bytes, String> {
        let is_usual = !exchange.terms.has_tags() && exchange.recorder.upstream_status() < 300;
        let piece = match std::mem::replace(self, Self::Done) {
            Self::Done => return Ok(piece),
            Self::Pieces(reply) => return self.read_on(reply, &piece, exchange).map(|()| piece),
            // A session's stream has a new connection, on which nobody else was answered.
            Self::NotBegun if matches!(exchange.terms.kind, ExchangeKind::Stream) => {
                return Ok(piece);
            }
            // Most replies come in one piece, and are read as fast as a request is.
            Self::NotBegun if is_usual && read_whole(&piece, exchange)? => return Ok(piece),
            Self::NotBegun => {
                let withheld = Withheld {
                    bytes: Vec::new(),
                    search: IdSearch::default(),
                    counted: exchange.terms.caller.bytes.hold(),
                };
                self.attribute(withheld.into(), piece, is_last, exchange)?
            }
            Self::Withheld(withheld) => self.attribute(withheld, piece, is_last, exchange)?,
        };
        let Some(piece) = piece else {
            return Ok(Bytes::new());
        };
        exchange.settle_by_status();
        if exchange.recorder.upstream_status() < 300
            && (is_usual && !is_last || !read_whole(&piece, exchange)?)
        {
            self.read_on(Reply::new(&exchange.terms.scan).into(), &piece, exchange)?;
        }
        Ok(piece)
    }

    /// All that has come, once it names the request that it answers or has ended without that.
    fn attribute(
        &mut self,
        mut withheld: Box<Withheld>,
        piece: Bytes,
        is_last: bool,
        exchange: &Exchange,
    ) -> Result<Option<Bytes>, String> {
        let is_first = withheld.bytes.is_empty();
        if !is_first {
            withheld.bytes.extend_from_slice(&piece);
        }
        // The body of an error is read whole: it may be no JSON-RPC at all, and have an `id` that means something else.
        let has_failed = exchange.awaited().has_failed;
        let so_far: &[u8] = if is_first { &piece } else { &withheld.bytes };
        let found = (is_last || !has_failed)
            .then(|| withheld.search.next(so_far))
            .flatten();
        if found.is_none() && !is_last && !withheld.search.is_over() {
            if is_first {
                withheld.bytes.extend_from_slice(&piece);
            }
            let (length, bounds) = (withheld.bytes.len(), exchange.terms.shared.bounds());
            if length > bounds.reply_bytes {
                return Err(format!(
                    "no id within {} bytes (bounds.reply_bytes)",
                    bounds.reply_bytes
                ));
            }
            (withheld.counted.set(length, &bounds)).map_err(|exceeded| {
                format!("no memory for the reply: {exceeded:?} budget exceeded")
            })?;
            *self = Self::Withheld(withheld);
            return Ok(None);
        }
        let mut bytes = match is_first {
            true => piece,
            false => withheld.counted.with(withheld.bytes.into()),
        };
        if let Some(id) = found {
            let own = exchange
                .terms
                .has_tags()
                .then(|| tagged_id::untagged(&bytes[id.clone()]))
                .flatten();
            let theirs = own.as_deref().unwrap_or(&bytes[id.clone()]);
            if !(has_failed && is_transport_error(&bytes, theirs)) {
                exchange.awaited().is_answered_by(theirs)?;
            }
            if let Some(own) = own {
                let restored = [&bytes[..id.start], &own, &bytes[id.end..]].concat();
                bytes = exchange.terms.caller.bytes.counted(restored.into());
            }
        }
        Ok(Some(bytes))
    }

    fn read_on(
        &mut self,
        mut reply: Box<Reply>,
        piece: &[u8],
        exchange: &mut Exchange,
    ) -> Result<(), String> {
        // What is refused, or longer than any reply that is held whole, stays charged.
        if reply.push(piece).is_err() || reply.position() > exchange.terms.reply_bytes {
            return Ok(());
        }
        if !reply.is_whole() {
            *self = Self::Pieces(reply);
            return Ok(());
        }
        let sequel = reply.sequel();
        if let Ok(read) = reply.finish() {
            let outcome =
                (exchange.awaited()).outcome(read.kind, read.id.as_deref(), read.is_tool_error)?;
            finish(exchange, outcome, read.kind, sequel);
        }
        Ok(())
    }
}

/// Whether these bytes are the whole reply, which is settled then.
#[inline]
fn read_whole(bytes: &[u8], exchange: &mut Exchange) -> Result<bool, String> {
    if !bytes.trim_ascii_end().ends_with(b"}") {
        return Ok(false);
    }
    let passed = exchange.awaited().read(bytes)?;
    note_links(&exchange.terms, passed.result);
    finish(exchange, passed.outcome, passed.kind, passed.sequel);
    Ok(passed.outcome.is_some())
}

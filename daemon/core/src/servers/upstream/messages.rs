//! Where the gateway is a server's client itself: a message becomes a [`Call`], and a [`Reply`] becomes messages. [`Messages`]
//! only separates them. Whatever goes on to a client is read by [`proto::replies`] afterwards.

use super::{
    Call, Error, ErrorKind, ExpectedReply, Reply,
    decode::{Decoder, WAITING_BYTES_MAX},
};
use bytes::Bytes;
use daemon_base::{bounds::Bounds, budget::HeldBytes, clock, net::http_io::READ_BYTES_MAX};
use futures_util::{
    StreamExt,
    stream::{self, LocalBoxStream},
};
use proto::{
    http1::{FieldName, Fields},
    mcp,
    replies::{EVENTS_AT_ONCE_MAX, SPEAKS_SSE, is_same_id},
    scan::{
        Envelope, IdSearch, Object, repair,
        sse::{Event, EventSplitter},
    },
};
use std::{collections::VecDeque, sync::Arc, time::Duration};

pub use proto::scan::sse::event;

/// The headers of every request in this protocol version.
pub fn headers(version: Option<&str>) -> Fields {
    let mut headers = Fields::default();
    headers.insert(FieldName::Accept, "application/json, text/event-stream");
    if let Some(version) = version {
        headers.insert(FieldName::McpProtocolVersion, &mcp::encode_header(version));
    }
    headers
}

/// Adds a header that repeats a part of the body, unless its name cannot be a header's.
pub fn add_header(headers: &mut Fields, name: &str, value: &str) {
    headers.insert_named(name, &mcp::encode_header(value));
}

/// A message with its headers. `negotiated` is the version of its session, if it has one.
pub fn call(message: &Envelope<'_>, negotiated: Option<&str>, timeout: Duration) -> Call {
    let mut headers = headers(message.meta_version.as_deref().or(negotiated));
    if message.meta_version.is_some() {
        headers.insert(FieldName::McpMethod, &mcp::encode_header(message.method));
        if let Some(name) = mcp::mirrored_name(message) {
            headers.insert(FieldName::McpName, &mcp::encode_header(&name));
        }
    }
    let latest = clock::instant() + timeout;
    Call {
        body: Bytes::copy_from_slice(message.raw),
        expects: message.request_id().map(|id| ExpectedReply {
            id: Bytes::copy_from_slice(id),
            progress_token: message.progress_token.map(Bytes::copy_from_slice),
            is_initialize: message.method == "initialize",
            is_list: message.method == "tools/list",
        }),
        headers,
        deadline: Some(latest),
        timeout,
        latest,
    }
}

pub fn is_media(headers: &Fields, kind: &str) -> bool {
    let media = headers.get(FieldName::ContentType).unwrap_or_default();
    media
        .split_at_checked(kind.len())
        .is_some_and(|(named, rest)| {
            named.eq_ignore_ascii_case(kind)
                && matches!(rest.trim_ascii_start().as_bytes(), [] | [b';', ..])
        })
}

/// Where the memory for a message is counted, and how much there is.
pub type Budget = Option<(HeldBytes, Arc<Bounds>)>;

/// Reads the messages of a body, JSON or events. A message is counted in the budget until the next one is read.
pub struct Messages {
    chunks: LocalBoxStream<'static, Result<Bytes, Error>>,
    decoder: Option<Decoder>,
    /// What has arrived and is not decoded yet.
    undecoded: Bytes,
    /// `None`: the body is JSON.
    splitter: Option<EventSplitter>,
    events: VecDeque<Event>,
    /// An event was returned.
    has_begun: bool,
    /// What has arrived and is not split yet.
    bytes: Vec<u8>,
    bytes_max: usize,
    budget: Budget,
    pub resumption: Resumption,
    /// Called when a message is too long or cannot be decoded.
    pub on_refusal: Option<Box<dyn Fn()>>,
}

/// What a piece of the body means for the budget.
enum Growth {
    /// It can stay uncounted during a wait for memory.
    Small,
    /// It was decoded to too much for that.
    Large,
    /// Its message does not wait, since the memory may belong to the messages behind it.
    Complete,
}

/// What the events so far have said about continuing their stream.
#[derive(Default)]
pub struct Resumption {
    pub last_id: Option<String>,
    pub retry: Option<Duration>,
}

impl Resumption {
    fn note(&mut self, event: &Event) {
        if let Some(id) = event.field("id") {
            self.last_id = Some(id.to_owned()).filter(|id| !id.is_empty());
        }
        if let Some(Ok(ms)) = event.field("retry").map(str::parse) {
            self.retry = Some(Duration::from_millis(ms));
        }
    }
}

impl Messages {
    pub fn of(reply: Reply, bytes_max: usize, budget: Budget) -> Self {
        let mut body = reply.body;
        let chunks = stream::poll_fn(move |cx| body.poll_data(cx));
        Self::new(&reply.headers, chunks, bytes_max, budget)
    }

    pub fn new(
        headers: &Fields,
        chunks: impl stream::Stream<Item = Result<Bytes, Error>> + 'static,
        bytes_max: usize,
        budget: Budget,
    ) -> Self {
        Self {
            chunks: chunks.fuse().boxed_local(),
            // What is in an unknown encoding will not be read as a message.
            decoder: Decoder::of(headers).unwrap_or_default(),
            undecoded: Bytes::new(),
            splitter: is_media(headers, "text/event-stream").then(|| EventSplitter::new(bytes_max)),
            events: VecDeque::new(),
            has_begun: false,
            bytes: Vec::new(),
            bytes_max,
            budget,
            resumption: Resumption::default(),
            on_refusal: None,
        }
    }

    /// `None` at the end. Nothing is lost if the future is dropped.
    pub async fn next(&mut self) -> Result<Option<Vec<u8>>, Error> {
        let mut event = self.next_named("message").await?;
        // Servers keep their streams open with events such as `ping`.
        while event.as_ref().is_some_and(|data| !data.contains(&b'{')) {
            event = self.next_named("message").await?;
        }
        let json = || Some(std::mem::take(&mut self.bytes)).filter(|json| !json.is_empty());
        Ok(event
            .or_else(json)
            .map(|message| repair::encoding(&message).unwrap_or(message)))
    }

    /// The next message that is neither a notification nor a request, for the gateway's own reading.
    pub async fn response(&mut self) -> Result<Option<Vec<u8>>, Error> {
        while let Some(message) = self.next().await? {
            if self.is_response(&message) {
                return Ok(Some(repair::text(&message).unwrap_or(message)));
            }
        }
        Ok(None)
    }

    pub fn is_response(&self, message: &[u8]) -> bool {
        !Object::read(message).is_some_and(|message| {
            let has = |key| message.members().any(|(known, _)| known == key);
            message.get("method").is_some()
                || self.splitter.is_some() && !has("result") && !has("error")
        })
    }

    /// The response to the request with this id, JSON text. Among events, responses to other requests are skipped.
    pub async fn response_to(&mut self, id: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        while let Some(response) = self.response().await? {
            let named = IdSearch::of_reply(&response).map(|at| &response[at]);
            if self.splitter.is_none()
                || named.is_none_or(|named| named == b"null" || is_same_id(named, id))
            {
                return Ok(Some(response));
            }
        }
        Ok(None)
    }

    /// The data of the next event of this type.
    pub async fn next_named(&mut self, name: &str) -> Result<Option<Vec<u8>>, Error> {
        loop {
            while let Some(event) = self.events.pop_front() {
                self.resumption.note(&event);
                let Event { event, data, .. } = event;
                let event = event.as_deref().unwrap_or("message");
                if event == name && data.as_ref().is_some_and(|data| !data.is_empty()) {
                    self.has_begun = true;
                    return Ok(data);
                }
                if event == "endpoint" && !self.has_begun {
                    return Err(Error {
                        kind: ErrorKind::OtherTransport,
                        ..Error::broken(SPEAKS_SSE)
                    });
                }
            }
            // A stream that waits keeps no room for the events that have passed.
            self.events.shrink_to_fit();
            self.count(Growth::Small).await?;
            let chunk = if self.undecoded.is_empty() {
                self.chunks.next().await
            } else {
                Some(Ok(std::mem::take(&mut self.undecoded)))
            };
            let Some(chunk) = chunk else {
                if let Some(decoder) = self.decoder.take() {
                    decoder.finish(&mut self.bytes).map_err(Error::broken)?;
                }
                self.count(Growth::Complete).await?;
                return Ok(None);
            };
            let growth = self.push(chunk?).map_err(|why| self.refuse(why))?;
            self.count(growth).await?;
        }
    }

    fn refuse(&self, why: String) -> Error {
        if let Some(notify) = &self.on_refusal {
            notify();
        }
        Error::broken(why)
    }

    fn push(&mut self, mut chunk: Bytes) -> Result<Growth, String> {
        let before = self.bytes.len();
        let added = match &mut self.decoder {
            Some(decoder) => {
                decoder.push_some(
                    &mut chunk,
                    self.bytes_max.saturating_sub(before),
                    &mut self.bytes,
                )?;
                self.undecoded = std::mem::take(&mut chunk);
                self.bytes.len() - before
            }
            None => chunk.len(),
        };
        let growth = match (added, &self.decoder) {
            (added, Some(_)) if added > WAITING_BYTES_MAX => Growth::Large,
            // No socket yields so much at once. It is a whole message, whose place in the budget passes to this copy.
            (added, None) if added > READ_BYTES_MAX => Growth::Complete,
            _ => Growth::Small,
        };
        let fits = match &mut self.splitter {
            Some(splitter) => {
                let decoded = std::mem::take(&mut self.bytes);
                let bytes: &[u8] = if decoded.is_empty() { &chunk } else { &decoded };
                let split = splitter.push(bytes, |event| {
                    if self.events.len() < EVENTS_AT_ONCE_MAX {
                        self.events.push_back(event);
                    }
                });
                split.is_ok() && self.events.len() < EVENTS_AT_ONCE_MAX
            }
            None => {
                self.bytes.extend_from_slice(&chunk);
                self.bytes.len() <= self.bytes_max
            }
        };
        fits.then_some(growth).ok_or_else(|| {
            format!(
                "a message is longer than {} bytes (bounds.reply_bytes)",
                self.bytes_max
            )
        })
    }

    async fn count(&mut self, growth: Growth) -> Result<(), Error> {
        let Some((held, bounds)) = &mut self.budget else {
            return Ok(());
        };
        let unfinished = self
            .splitter
            .as_ref()
            .map_or(self.bytes.len(), |splitter| splitter.rest().len());
        let finished: usize = self.events.iter().map(|event| event.raw.len()).sum();
        let bytes = unfinished + finished;
        let counted = match growth {
            Growth::Large => held.set(bytes, bounds),
            Growth::Small if finished == 0 => {
                held.wait_for(bytes, bounds, clock::instant() + bounds.call_life)
                    .await
            }
            Growth::Small | Growth::Complete => {
                held.count(bytes);
                Ok(())
            }
        };
        if finished > 0 || matches!(growth, Growth::Complete) {
            held.stop_growing();
        }
        counted.map_err(|exceeded| {
            let key = exceeded.bound().key();
            Error::broken(format!("no memory for a message ({key})"))
        })
    }
}

/// So many attempts in a row to resume a stream may fail.
pub const RESUME_FAILURES_MAX: u32 = 3;

/// Whether a stream whose resumption got this status may be resumed later. With 409 the server has not yet noticed the break.
pub fn may_resume_later(status: http::StatusCode) -> bool {
    !status.is_client_error() || matches!(status.as_u16(), 409 | 429)
}

/// Replaces the line breaks of a message, which are white space between tokens. Some clients read only one line of an event,
/// and Python ends a line at a carriage return, where it would find a second message inside the one that was checked.
pub(crate) fn flatten(message: &mut [u8]) {
    for byte in message {
        *byte = if matches!(byte, b'\n' | b'\r') {
            b' '
        } else {
            *byte
        };
    }
}

//! What one request notes for its spans, and whether they are exported.

use super::{Spans, names};
use bytes::Bytes;
use daemon_base::{clock, view::Server};
use proto::{
    audit::Record,
    http1::{FieldName, Fields},
    mcp,
    scan::Envelope,
    trace::{SAMPLED, TraceParent, TraceParentText},
};
use proto_ledger::id::RequestId;
use smallvec::SmallVec;
use std::{borrow::Cow, sync::Arc};

/// The only flag beside `SAMPLED` that Trace Context defines. The others must be zero in what is sent on.
const RANDOM_TRACE_ID: u8 = 2;

/// What a request's spans need besides its audit record.
#[derive(Debug)]
pub struct Trace {
    spans: Arc<Spans>,
    pub(super) server: Option<Arc<Server>>,
    in_header: Option<TraceParentText>,
    in_meta: Option<TraceParentText>,
    /// The JSON-RPC id as it is written.
    pub(super) id: SmallVec<u8, 24>,
    /// The version of MCP that the client speaks.
    pub(super) version: Option<&'static str>,
    /// Set once the message is admitted for a server.
    pub(super) sent: Option<Sent>,
    pub(super) error: Option<ReplyError>,
    sampling: Sampling,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Sent {
    /// The version in which the server is spoken to, if the message is translated.
    pub bridged: Option<&'static str>,
}

/// A reply that is no success.
#[derive(Debug)]
pub(super) enum ReplyError {
    Rpc(i64),
    Tool,
    /// The gateway's own, with its body.
    Local(Bytes),
}

#[derive(Debug)]
enum Sampling {
    Undecided,
    No,
    /// Its parent is sampled, but too many were in this second.
    OverRate,
    Yes(Box<SpanIds>),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct SpanIds {
    pub parent: Option<TraceParent>,
    pub link: Option<TraceParent>,
    /// The SERVER span's id.
    pub server: u64,
    /// The CLIENT span, as its children name it.
    pub client: TraceParent,
}

/// A request that has ended and is to be exported.
#[derive(Debug)]
pub(super) struct Finished {
    pub trace: Trace,
    pub ids: SpanIds,
    pub record: Record,
    /// The boot clock, nanoseconds.
    pub arrived_ns: u64,
}

impl Trace {
    #[inline]
    pub fn begin(spans: &Arc<Spans>, headers: &Fields, server: Option<&Arc<Server>>) -> Self {
        let header = headers.get(FieldName::Traceparent);
        let header = header.filter(|_| !headers.is_repeated(FieldName::Traceparent));
        Self {
            spans: spans.clone(),
            server: server.cloned(),
            in_header: header.and_then(|text| TraceParentText::new(text.as_bytes())),
            in_meta: None,
            id: SmallVec::new(),
            version: None,
            sent: None,
            error: None,
            sampling: Sampling::Undecided,
        }
    }

    #[inline(never)]
    pub fn message(&mut self, message: &Envelope<'_>) {
        self.in_meta = message.traceparent.and_then(TraceParentText::from_json);
        self.id = SmallVec::from(message.request_id().unwrap_or_default());
    }

    pub fn version(&mut self, version: &'static str) {
        self.version = Some(version);
    }

    /// Notes the server that was chosen at an endpoint for several.
    pub fn server(&mut self, server: Option<&Arc<Server>>) {
        self.server = server.cloned();
    }

    /// Notes that the message goes to its server, translated to `bridged` if that is given. Returns the parent that the
    /// server is to see; `None`: what the client has sent passes as it came.
    #[inline(never)]
    pub fn sending(
        &mut self,
        bridged: Option<&'static str>,
        request: RequestId,
        boot_ns: u64,
    ) -> Option<TraceParent> {
        self.sent = Some(Sent { bridged });
        self.decide(request, boot_ns);
        match &self.sampling {
            Sampling::Yes(ids) => Some(ids.client),
            Sampling::Undecided | Sampling::No | Sampling::OverRate => None,
        }
    }

    /// Names the CLIENT span of a sampled request in the headers for its server.
    #[inline]
    pub fn carry_on(&self, headers: &mut Fields) {
        let Sampling::Yes(ids) = &self.sampling else {
            return;
        };
        let theirs = self.in_header.and_then(|text| text.read());
        if theirs.is_none_or(|theirs| theirs.trace != ids.client.trace) {
            // It belongs to another trace.
            headers.remove(FieldName::Tracestate);
        }
        headers.insert(FieldName::Traceparent, &ids.client.to_string());
    }

    /// Notes the server's error: a JSON-RPC code, or else `isError`.
    pub fn server_error(&mut self, code: Option<i64>) {
        self.error = Some(code.map_or(ReplyError::Tool, ReplyError::Rpc));
    }

    /// Notes the body of the gateway's own denial or error.
    pub fn local_error(&mut self, body: &Bytes) {
        self.error = Some(ReplyError::Local(body.clone()));
    }

    /// Counts the request's duration. Returns whether it is to be exported, because it is sampled or has failed.
    #[inline(never)]
    pub fn finish(&mut self, record: &Record, arrived_ns: u64) -> bool {
        // A session's stream and its end are no operations of MCP, nor is an answer to the server's request.
        let error = self.error_word(record);
        if record.method.is_none() && (error.is_none() || record.verb != "POST") {
            return false;
        }
        let method = match record.method {
            Some(Cow::Borrowed(method @ "tools/call")) => Some(method),
            ref other => other.as_deref().and_then(mcp::known_method),
        };
        let (method, took_ns) = (method.unwrap_or(names::OTHER), record.latency_us * 1_000);
        self.spans.metrics.operation(method, error, took_ns);
        self.decide(record.request, arrived_ns + took_ns);
        error.is_some() || !matches!(self.sampling, Sampling::No)
    }

    /// Hands a finished request to the exporter.
    #[cold]
    pub fn export(self, record: &Record, arrived_ns: u64) {
        let has_failed = self.error_word(record).is_some();
        let (spans, count) = (self.spans.clone(), self.span_count(record));
        let ids = match &self.sampling {
            Sampling::Yes(ids) => **ids,
            _ if has_failed && spans.take_wanted(clock::boot_ns()) => self.ids(),
            _ => return spans.metrics.spans_dropped("rate", count),
        };
        let Ok(place) = spans.queue.try_reserve() else {
            return spans.metrics.spans_dropped("queue", count);
        };
        place.send(Box::new(Finished {
            trace: self,
            ids,
            record: record.clone(),
            arrived_ns,
        }));
    }

    /// Whether the request has a CLIENT span. One that was admitted may be denied on its next route.
    pub(super) fn was_sent(&self, record: &Record) -> bool {
        self.sent.is_some() && !matches!(record.decision, "deny" | "refuse")
    }

    fn span_count(&self, record: &Record) -> u64 {
        1 + u64::from(self.was_sent(record))
    }

    /// The kind of the request's failure, as one of few words; `None`: it has not failed.
    pub(super) fn error_word(&self, record: &Record) -> Option<&'static str> {
        if !matches!(record.decision, "allow" | "shadow") {
            return record.code.or(Some(names::OTHER));
        }
        Some(match &self.error {
            Some(ReplyError::Tool) => names::TOOL_ERROR,
            Some(ReplyError::Rpc(-32700)) => "-32700",
            Some(ReplyError::Rpc(-32600)) => "-32600",
            Some(ReplyError::Rpc(-32601)) => "-32601",
            Some(ReplyError::Rpc(-32602)) => "-32602",
            Some(ReplyError::Rpc(-32603)) => "-32603",
            Some(_) => names::OTHER,
            None if record.status >= 400 => names::OTHER,
            None => return None,
        })
    }

    /// Decides once whether the request is sampled. Most are not, and for them no digit of a parent is read.
    #[inline]
    fn decide(&mut self, request: RequestId, boot_ns: u64) {
        if !matches!(self.sampling, Sampling::Undecided) {
            return;
        }
        // The request's id is random.
        let is_drawn = u64::from(request.0 as u32) < self.spans.threshold;
        let parent = self.in_meta.as_ref().or(self.in_header.as_ref());
        self.sampling = match parent.filter(|_| self.spans.follows_parent) {
            Some(parent) if parent.is_unsampled() => Sampling::No,
            Some(_) => self.follow_parent(is_drawn, boot_ns),
            None if is_drawn => Sampling::Yes(self.ids().into()),
            None => Sampling::No,
        };
    }

    #[cold]
    fn follow_parent(&self, is_drawn: bool, boot_ns: u64) -> Sampling {
        match self.parents().0.map(|parent| parent.flags & SAMPLED != 0) {
            Some(false) => Sampling::No,
            _ if is_drawn => Sampling::Yes(self.ids().into()),
            Some(true) if self.spans.take_wanted(boot_ns) => Sampling::Yes(self.ids().into()),
            Some(true) => Sampling::OverRate,
            None => Sampling::No,
        }
    }

    /// The parent, and the header's span where the message names another.
    fn parents(&self) -> (Option<TraceParent>, Option<TraceParent>) {
        let [meta, header] = [self.in_meta, self.in_header].map(|text| text?.read());
        let parent = meta.or(header);
        let span = |span: TraceParent| (span.trace, span.span);
        (
            parent,
            header.filter(|_| header.map(span) != parent.map(span)),
        )
    }

    #[cold]
    fn ids(&self) -> SpanIds {
        let (parent, link) = self.parents();
        let random = || clock::request_id().0;
        SpanIds {
            parent,
            link,
            server: (random() as u64).max(1),
            client: TraceParent {
                trace: parent.map_or_else(|| random().max(1), |parent| parent.trace),
                span: (random() as u64).max(1),
                flags: parent.map_or(0, |parent| parent.flags & RANDOM_TRACE_ID) | SAMPLED,
            },
        }
    }
}

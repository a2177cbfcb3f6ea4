//! The few edits that an admitted message gets on its way to the server. Each scans its result again.

use super::{error::LocalReply, exchange::Terms, record::Recorder, route::Target};
use crate::{
    credentials::stand_in,
    sessions::{Link, Session},
    view::Binding,
};
use bytes::Bytes;
use proto::{
    admit,
    mcp::Era,
    scan::{self, Body, Envelope, Refusal, Sender, splice},
    tagged_id::tagged,
};

/// A message, and what it has become so far.
pub struct Edits<'a> {
    original: &'a Envelope<'a>,
    bounds: scan::Bounds,
    edited: Option<Result<Vec<u8>, Refusal>>,
}

impl<'a> Edits<'a> {
    pub fn of(original: &'a Envelope<'a>, bounds: scan::Bounds) -> Self {
        Self {
            original,
            bounds,
            edited: None,
        }
    }

    /// An edit returns `None` if it has nothing to change.
    #[inline]
    pub fn apply(
        &mut self,
        edit: impl Fn(&Envelope<'_>, &scan::Bounds) -> Option<Result<Vec<u8>, Refusal>>,
    ) {
        let again = match &self.edited {
            None => edit(self.original, &self.bounds),
            Some(Ok(bytes)) => match scan::read(bytes, &self.bounds, Sender::Client) {
                Ok(Body::One(message)) => edit(&message, &self.bounds),
                Ok(Body::Batch(_)) => None,
                Err(refusal) => Some(Err(refusal)),
            },
            Some(Err(_)) => None,
        };
        if again.is_some() {
            self.edited = again;
        }
    }

    /// Leaves out what the caller may not ask of the server. `counts_calls`: a limit on calls in flight applies.
    #[inline]
    pub fn narrow(&mut self, terms: &Terms, binding: &Binding, counts_calls: bool) {
        if !binding.server.roots {
            self.apply(splice::without_roots);
        }
        if self.original.request_state {
            self.apply(stand_in::without_answer);
        }
        if let (Era::Modern, Some(policy)) = (terms.era, &binding.policy) {
            self.apply(|message, bounds| admit::narrowed(message, policy, counts_calls, bounds));
        }
    }

    /// Gives a request an id that no other one of its session at an HTTP server has, and a cancellation that id.
    pub fn keep_ids_apart(&mut self, terms: &mut Terms, session: &Session) {
        let (shared, original) = (&terms.shared, self.original);
        let requests = &shared.sessions.requests;
        if let Some(id) = original.request_id() {
            let request = requests.begin(session, id, shared.peers.are_possible());
            if let Some(id) = request.tag.map(|tag| tagged(id, tag)) {
                self.apply(|message, bounds| {
                    Some(splice::with_id_and_token(
                        message,
                        &id,
                        None,
                        bounds,
                        Sender::Client,
                    ))
                });
            }
            terms.in_session = Some(request);
        } else if let Some(id) = original.cancelled_request_id()
            && let Some(Some(tag)) = requests.tag_of(session, id)
        {
            let id = tagged(id, tag);
            self.apply(|message, bounds| {
                Some(splice::with_cancelled_id(
                    message,
                    &id,
                    bounds,
                    Sender::Client,
                ))
            });
        }
    }

    /// Makes the CLIENT span of a sampled request the parent in its `_meta`.
    #[inline(never)]
    pub fn carry_trace(&mut self, recorder: &mut Recorder, target: Option<&Target>) {
        let bridged = match target {
            Some(Target::Server(way)) => match &way.link {
                Link::Bridge(bridge) => Some(bridge.client.version),
                Link::Direct(_) => None,
            },
            Some(Target::Initialize | Target::Waiting(_) | Target::Unavailable(_)) => None,
            Some(Target::End(_) | Target::Gateway(_)) | None => return,
        };
        let (request, now_ns) = (recorder.request(), recorder.read_ns());
        let trace = recorder.trace();
        if let Some(parent) = trace.and_then(|trace| trace.sending(bridged, request, now_ns)) {
            self.apply(|message, bounds| splice::with_traceparent(message, parent, bounds));
        }
    }

    /// What the server is sent. `unchanged` are the bytes of the original.
    #[inline]
    pub fn finish(self, unchanged: &Bytes) -> Result<Bytes, LocalReply> {
        match self.edited {
            None => Ok(unchanged.clone()),
            Some(Ok(bytes)) => Ok(bytes.into()),
            Some(Err(refusal)) => Err(LocalReply::unreadable(&refusal, self.original.request_id())),
        }
    }
}

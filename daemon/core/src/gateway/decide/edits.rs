//! The few edits that an admitted message gets on its way to the server. Each scans its result again.

use super::outgoing;
use crate::{
    auth::credentials::stand_in,
    gateway::{
        exchange::{CallResources, Decision},
        request::{error::LocalReply, record::Recorder},
        route::Target,
    },
};
use bytes::Bytes;
use daemon_base::view::Binding;
use proto::{
    admit,
    mcp::{
        Capabilities, Era, Method,
        bridge::{self, LogLevel},
        events,
        merged::Naming,
    },
    policy::Policy,
    scan::{self, Body, Envelope, Refusal, Sender, splice},
    tagged_id::{restored, tagged},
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
            Some(Ok(bytes)) => edit_again(bytes, &self.bounds, &edit),
            Some(Err(_)) => None,
        };
        if again.is_some() {
            self.edited = again;
        }
    }

    /// Leaves out what the caller may not ask of the server. `counts_calls`: a limit on calls in flight applies.
    #[inline]
    pub fn narrow(&mut self, era: Era, binding: &Binding, counts_calls: bool) {
        if !binding.server.roots {
            self.apply(splice::without_roots);
        }
        if self.original.request_state {
            self.apply(stand_in::without_answer);
        }
        if let (Era::Modern, Some(policy)) = (era, &binding.policy) {
            self.apply(|message, bounds| admit::narrowed(message, policy, counts_calls, bounds));
        }
    }

    /// Takes the server's name off the ids that an endpoint for several servers has given its client.
    #[cold]
    pub fn unname(&mut self, naming: Naming<'_>) {
        self.apply(|message, bounds| {
            let edited = naming.for_server(message)?;
            Some(
                scan::read(&edited, bounds, Sender::Client)
                    .map(drop)
                    .map(|()| edited),
            )
        });
    }

    /// Bounds the life that a subscription asks for.
    #[cold]
    pub fn cap_subscription(&mut self) {
        if self.original.mcp_method() != Method::EventsSubscribe {
            return;
        }
        self.apply(|message, bounds| {
            let capped = events::with_capped_life(message);
            Some(
                scan::read(&capped, bounds, Sender::Client)
                    .map(drop)
                    .map(|()| capped),
            )
        });
    }

    /// Gives an answer the id that its server has chosen for the question.
    #[cold]
    pub fn unmark(&mut self) {
        self.apply(|message, _| restored(message.raw).map(Ok));
    }

    /// Makes a Legacy request a Modern one. This must be the last edit, since it may leave out the second scan.
    #[inline(never)]
    pub fn translate(&mut self, decision: &Decision, policy: Option<&Policy>) {
        let session = decision.session.as_ref();
        let none = Capabilities::default();
        let capabilities = session.map_or(&none, |session| &session.capabilities);
        let level = session.map(|session| {
            outgoing::log_level(decision, policy, session).unwrap_or(LogLevel::INFO)
        });
        self.apply(|message, bounds| {
            Some(bridge::translated_request(
                message,
                capabilities,
                level,
                bounds,
            ))
        });
    }

    /// Notes a request on its session's own connection. At an HTTP server with sessions it gets an id that no other one of the
    /// session has, and its cancellation gets that id.
    pub fn keep_ids_apart(
        &mut self,
        decision: &Decision,
        resources: &mut CallResources,
        has_server_session: bool,
    ) {
        let Some(session) = &decision.session else {
            return;
        };
        let shared = decision.shared();
        let requests = &shared.sessions.requests;
        let server = decision
            .caller
            .is_member
            .then(|| decision.caller.server.clone());
        if let Some(id) = self.original.request_id() {
            resources.in_session = match has_server_session {
                true => Some(requests.begin(session, id, server, shared.peers.are_possible())),
                false => server.map(|server| requests.begin_untagged(session, id, server)),
            };
            if let Some(tag) = resources
                .in_session
                .as_ref()
                .and_then(|request| request.tag)
            {
                let id = tagged(id, tag);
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
        } else if let Some(id) = self.original.cancelled_request_id()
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
    pub fn carry_trace(&mut self, recorder: &mut Recorder, target: &Target) {
        let bridged = match target {
            Target::Server(server_route) => server_route.version,
            Target::Initialize | Target::Waiting(_) | Target::Unavailable(_) => None,
            Target::End(_) | Target::Gateway(_) => return,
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

type Edit<'e> = dyn Fn(&Envelope<'_>, &scan::Bounds) -> Option<Result<Vec<u8>, Refusal>> + 'e;

/// Few messages need a second edit, so the scan for it stays out of the code and the stack frame of the others.
#[cold]
#[inline(never)]
fn edit_again(
    edited: &[u8],
    bounds: &scan::Bounds,
    edit: &Edit<'_>,
) -> Option<Result<Vec<u8>, Refusal>> {
    match scan::read(edited, bounds, Sender::Client) {
        Ok(Body::One(message)) => edit(&message, bounds),
        Ok(Body::Batch(_)) => None,
        Err(refusal) => Some(Err(refusal)),
    }
}

//! An [`Exchange`] owns a call from its admission until its client has read the reply.
//!
//! It consists of the [`Decision`], which never changes, the [`ReplyProgress`], the
//! [`CallResources`] and the audit record. `decide` makes the first three. `forward` and then
//! `relay` move the call through the states of `request::life`, and `ending` acts on whatever ends
//! one. However an exchange is dropped, its charges are settled, its record is written and its
//! permits are freed.

pub mod affinity;
mod cancellation;
mod decision;
pub mod detached;
mod ending;
mod progress;
mod receipt;
mod resources;
pub mod rounds;
pub mod webhook;

pub use cancellation::CancelWatch;
pub use decision::{Decision, ExchangeKind, ServerPath};
pub use progress::{AfterClient, ClientLeft, ReplyProgress, unless_abandoned};
pub use receipt::Receipt;
pub use resources::{CallResources, Continuation, Outgoing};

use super::request::{
    life::{CallState, CutCause},
    record::Recorder,
};
use daemon_base::{clock, drain::Phase};
use detached::TaskRole;
use proto::{
    mask::Credentials,
    mcp::{Era, merged::Naming},
    replies::{self, Awaited, Findings, RequestKind, ResponseKind, outcome_of_status},
};
use std::{
    rc::Rc,
    task::{Context, Poll},
    time::Instant,
};

/// Why a reply is withheld, as the end of a sentence.
pub const MARKS_UNRENEWED: &str =
    "this node cannot reach its cluster, so it could not renew the caller's marks";

/// The parts are behind pointers, because the stages hand an exchange on by value. They are dropped
/// in this order, so a call's charges are settled before its permits are free.
pub struct Exchange {
    pub recorder: Box<Recorder>,
    pub decision: Rc<Decision>,
    pub progress: Box<ReplyProgress>,
    pub resources: Box<CallResources>,
}

impl Exchange {
    /// Whether replies may have ids with tags. On a session's stream they are those of resumed
    /// requests.
    pub fn has_tags(&self) -> bool {
        matches!(self.decision.kind, ExchangeKind::Stream { .. }) || self.tag().is_some()
    }

    fn tag(&self) -> Option<u32> {
        self.resources.in_session.as_ref()?.tag
    }

    /// Notes that the reply's head goes to the client, so that no error can take its place.
    pub fn begin_reply(&mut self) {
        if self.progress.state == CallState::Sent {
            self.progress.state = CallState::Answering {
                is_resumable: false,
            };
        }
    }

    /// The server reports progress, so it has its whole timeout again.
    pub fn renew_deadline(&mut self) {
        let renewed = (clock::instant() + self.decision.timeout).min(self.decision.latest);
        self.progress.deadline = self.progress.deadline.max(renewed);
    }

    /// The server has had to wait for the gateway or the client, which its timeout does not count.
    pub fn excuse_wait(&mut self, since: Instant) {
        let excused = self.progress.deadline + clock::since(since);
        self.progress.deadline = excused.min(self.decision.latest);
    }

    /// Ready once a stop or a revocation has ended the call.
    pub fn poll_cut(&mut self, cx: &Context<'_>) -> Poll<CutCause> {
        let decision = &*self.decision;
        (self.progress.cut).poll(cx, decision.shared(), &decision.caller)
    }

    /// What a client that leaves means for the server (docs/src/protocol.md#cancellation).
    pub fn after_client(&self) -> AfterClient {
        let decision = &*self.decision;
        match decision.kind {
            ExchangeKind::Request | ExchangeKind::List { .. } => {
                if self.progress.state.is_answered() {
                    AfterClient::Over
                } else if decision.era == Era::Legacy
                    && decision.path.has_state
                    && decision.tenancy().outlasts_client
                {
                    AfterClient::GoesOn
                } else {
                    AfterClient::Cancelled
                }
            }
            // A cancellation that a client sends before it exits must arrive.
            ExchangeKind::Close | ExchangeKind::Other => AfterClient::GoesOn,
            ExchangeKind::Initialize
            | ExchangeKind::Stream { .. }
            | ExchangeKind::Events
            | ExchangeKind::Listen { .. } => AfterClient::Over,
        }
    }

    /// Whether the client has left and the server is to stop.
    pub fn is_abandoned(&self) -> bool {
        self.decision.left.get() && self.after_client() != AfterClient::GoesOn
    }

    /// The phase of a shutdown that ends this exchange. Endless streams, and calls that nobody
    /// waits for, end first.
    pub fn last_phase(&self) -> Phase {
        if self.decision.kind.is_endless() || self.decision.left.get() {
            Phase::Stopping
        } else {
            Phase::Cutting
        }
    }

    /// What the server must not repeat to the client.
    #[inline]
    pub fn credentials(&self) -> Credentials<'_> {
        let server = self.decision.caller.upstream.as_ref();
        let at_start = server.map(|(server, _)| &*server.rules.hidden_credentials);
        let rotated = self.progress.rotated_credentials.as_deref();
        let presented = self.progress.presented_credentials.as_deref();
        Credentials {
            configured: rotated.or(at_start).unwrap_or_default(),
            presented: presented.unwrap_or_default(),
        }
    }

    /// What the server's messages are read against.
    #[inline]
    pub fn awaited(&self) -> Awaited<'_> {
        let decision = &*self.decision;
        let rules = self.progress.rules.as_deref();
        Awaited {
            request: match decision.kind {
                ExchangeKind::Initialize => RequestKind::Initialize,
                ExchangeKind::List { .. } => RequestKind::ToolList,
                ExchangeKind::Stream { .. } => RequestKind::Stream,
                ExchangeKind::Request if matches!(decision.task, TaskRole::AsksState(_)) => {
                    RequestKind::TaskState
                }
                ExchangeKind::Listen { .. }
                | ExchangeKind::Events
                | ExchangeKind::Close
                | ExchangeKind::Request
                | ExchangeKind::Other => RequestKind::Other,
            },
            id: decision.id.as_deref(),
            era: decision.era,
            policy: self.progress.policy.as_deref(),
            rules,
            credentials: self.credentials(),
            status: self.recorder.upstream_status(),
            has_tags: self.has_tags(),
            tag: self.tag(),
            notes_sequel: decision.path.shares_tasks
                || matches!(decision.task, TaskRole::MayBegin) && self.resources.link.is_some()
                || decision.paid.is_some()
                || rules.is_some(),
            notes_tools: matches!(decision.kind, ExchangeKind::List { is_noted: true }),
            takes_question: self.resources.continuation.is_some(),
            is_translated: decision.path.is_translated,
            naming: decision.caller.is_member.then(|| Naming {
                server: &decision.caller.server,
                in_requests: decision.path.client.is_some(),
                in_result: decision.names_in_result,
            }),
            generation: decision.path.generation,
            is_own_stream: decision.is_own_stream(),
            bounds: &decision.scan,
            bytes_max: decision.bounds.reply_bytes,
        }
    }

    /// Whether the caller's marks could not be renewed while it has waited for the response.
    #[inline]
    pub fn may_lose_marks(&self) -> bool {
        let working = self.resources.working.as_ref();
        working
            .is_some_and(|working| !self.progress.state.is_answered() && working.may_lose_marks())
    }

    /// The response in the place of one that the masks or `result_max` could not check, or whose
    /// caller may lose its marks. `None`: no such rule applies.
    #[cold]
    pub fn withheld(&mut self, detail: &str) -> Option<Vec<u8>> {
        let awaited = self.awaited();
        let is_unchecked = awaited.screens()
            && !self.progress.state.is_answered()
            && awaited
                .rules
                .is_some_and(|rules| rules.response != ResponseKind::Definitions);
        let why = if self.may_lose_marks() {
            MARKS_UNRENEWED.to_owned()
        } else {
            is_unchecked.then(|| format!("the gateway cannot check it ({detail})"))?
        };
        let id = self.decision.id.clone()?;
        Some(self.withheld_response(&id, &why))
    }

    /// Records that the response with this id is withheld, and returns the one in its place.
    #[cold]
    pub fn withheld_response(&mut self, id: &[u8], why: &str) -> Vec<u8> {
        self.recorder.screened(
            Findings {
                is_withheld: true,
                ..Findings::default()
            },
            false,
        );
        replies::withheld(id, self.decision.calls_tool, self.decision.era, why)
    }

    /// Settles if the server's HTTP status alone says what became of the call.
    pub fn settle_by_status(&mut self) {
        if let Some(outcome) = outcome_of_status(self.recorder.upstream_status()) {
            self.recorder.settle(outcome);
        }
    }
}

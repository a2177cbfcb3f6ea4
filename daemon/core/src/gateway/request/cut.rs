//! Tells a running call, in whatever state, when a stop, a revocation or a shutdown ends it.

use super::{
    access::Caller,
    life::CutCause,
    state::SharedState,
    stopped::{covers, cuts},
    wakers::{WakeReason, WakerSlot},
};
use daemon_base::{
    clock,
    drain::Phase,
    view::{AccessDenied, View},
};
use proto::audit::Record;
use smallvec::SmallVec;
use std::{
    pin::Pin,
    sync::{Arc, OnceLock},
    task::{Context, Poll},
};

impl CutCause {
    pub fn note_in(self, record: &mut Record) {
        record.decision = "error";
        record.side = Some("internal");
        record.code = Some(match self {
            Self::Stop => "stopped",
            Self::Revocation => "session_ended",
            Self::Drain => "shut_down",
        });
        record.end = "cut";
    }
}

/// Whether an operator has taken away the access with which a call was admitted.
fn is_revoked(view: &View, caller: &Caller, at_ms: u64) -> bool {
    let denied = if caller.is_merged() {
        view.grant(&caller.credential, at_ms).err()
    } else {
        view.authorize(&caller.credential, &caller.server, at_ms)
            .err()
    };
    denied.is_some_and(|denied| match denied {
        AccessDenied::Revoked
        | AccessDenied::PersonRevoked
        | AccessDenied::SignedOut
        | AccessDenied::ClaimWithheld
        | AccessDenied::OtherServer
        | AccessDenied::NoGrant => true,
        // A grant that only has a new token keeps its work.
        AccessDenied::Unknown | AccessDenied::Expired if caller.person.is_none() => {
            !view.grants.named(&caller.grant.id).any(|grant| {
                grant.generation <= caller.grant.generation
                    && !grant.revoked
                    && (caller.is_merged() || grant.servers.contains_key(&caller.server))
            })
        }
        AccessDenied::Unknown
        | AccessDenied::Expired
        | AccessDenied::Unresolved
        | AccessDenied::NoServer
        | AccessDenied::Scope => false,
    })
}

/// Compares one call with each new view. The default one is never cut.
#[derive(Default)]
pub struct CutWatch {
    /// The revision of the view that it was last compared with.
    view: Option<u64>,
    /// Copied, because the body that has the name is gone once it is sent.
    tool: Option<SmallVec<u8, 32>>,
    /// The tool of the earlier call whose result this request fetches, once that is known.
    earlier_tool: Option<Arc<OnceLock<String>>>,
    slot: WakerSlot,
    cause: Option<CutCause>,
    /// A stop ends it even without `--cut`.
    ends_at_any_stop: bool,
}

impl CutWatch {
    #[inline]
    pub fn new(revision: u64, tool: Option<&str>) -> Self {
        Self {
            view: Some(revision),
            tool: tool.map(|tool| SmallVec::from(tool.as_bytes())),
            earlier_tool: None,
            slot: WakerSlot::default(),
            cause: None,
            ends_at_any_stop: false,
        }
    }

    /// For a request for events. Each event would begin new work, so none may follow a stop.
    pub fn for_events(revision: u64) -> Self {
        let mut watch = Self::new(revision, None);
        watch.ends_at_any_stop = true;
        watch
    }

    /// For a request that may fetch the result of a task or of a polled call.
    pub fn for_earlier_call(revision: u64) -> Self {
        let mut watch = Self::new(revision, None);
        watch.earlier_tool = Some(Arc::default());
        watch
    }

    /// Where the tool of that call is noted, for all watches of the request.
    pub fn earlier_tool(&self) -> Option<Arc<OnceLock<String>>> {
        self.earlier_tool.clone()
    }

    /// A watch on the same call, for a part of it that lasts longer.
    pub fn another(&self) -> Self {
        Self {
            tool: self.tool.clone(),
            earlier_tool: self.earlier_tool.clone(),
            slot: WakerSlot::default(),
            ..*self
        }
    }

    /// What the last check has found.
    pub fn cause(&self) -> Option<CutCause> {
        self.cause
    }

    /// Whether a stop of the active view cuts it.
    #[cold]
    pub fn is_stopped(&self, shared: &SharedState, caller: &Caller) -> bool {
        if self.ends_at_any_stop {
            return covers(shared, caller);
        }
        let tool = self.tool.as_deref().map(String::from_utf8_lossy);
        let earlier = self.earlier_tool.as_ref().and_then(|tool| tool.get());
        self.view.is_some()
            && cuts(
                shared,
                caller,
                tool.as_deref().or(earlier.map(String::as_str)),
            )
    }

    /// What has ended the call by now.
    #[inline]
    pub fn check(&mut self, shared: &SharedState, caller: &Caller) -> Option<CutCause> {
        if self.view? != shared.views.revision() {
            self.follow_view(shared, caller);
        }
        if shared.drain.phase() == Phase::Cutting {
            self.cause.get_or_insert(CutCause::Drain);
        }
        self.cause
    }

    #[cold]
    fn follow_view(&mut self, shared: &SharedState, caller: &Caller) {
        let Some(view) = shared.views.load() else {
            return;
        };
        self.view = Some(view.revision);
        let at_ms = caller.finishing_ms(shared.freshness.expiry_ms(clock::now()));
        if self.is_stopped(shared, caller) {
            self.cause = Some(CutCause::Stop);
        } else if is_revoked(&view, caller, at_ms) {
            self.cause = Some(CutCause::Revocation);
        }
    }

    /// Ready once the call is cut.
    #[inline]
    pub fn poll(
        &mut self,
        cx: &Context<'_>,
        shared: &SharedState,
        caller: &Caller,
    ) -> Poll<CutCause> {
        if let Some(cause) = self.check(shared, caller) {
            return Poll::Ready(cause);
        }
        self.slot.register(WakeReason::Cut, cx.waker());
        Poll::Pending
    }

    /// Polls something of the server, until the request is cut.
    #[inline]
    pub fn unless_cut<T>(
        &mut self,
        cx: &mut Context<'_>,
        shared: &SharedState,
        caller: &Caller,
        waiting: Pin<&mut impl Future<Output = T>>,
    ) -> Poll<Result<T, CutCause>> {
        match waiting.poll(cx) {
            Poll::Ready(done) => Poll::Ready(Ok(done)),
            Poll::Pending => self.poll(cx, shared, caller).map(Err),
        }
    }
}

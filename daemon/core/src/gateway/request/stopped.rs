//! Stops: requests that one covers are denied before any policy is asked, and running ones end if it cuts.

use super::{access::Caller, error::LocalReply, record::Recorder, state::SharedState};
use crate::base::{
    clock,
    view::{Stop, StopSubject, StopTarget, Stops, View},
};
use proto::{
    id::RequestId,
    mcp::Era,
    policy::{Code, Denial},
    scan::Envelope,
};
use smallvec::SmallVec;
use std::{
    cell::RefCell,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker},
};

/// What a client reads in the place of the reply to a call that was cut.
const CUT: &str = "An operator has ended this call while it ran: it may have been executed";

/// Denies a message that a stop covers.
#[inline]
pub fn check(
    shared: &SharedState,
    view: &View,
    caller: &Caller,
    (message, era): (&Envelope<'_>, Era),
    recorder: &Recorder,
) -> Result<(), LocalReply> {
    match &view.stops {
        None => Ok(()),
        Some(stops) => check_message(shared, stops, caller, (message, era), recorder.request()),
    }
}

#[cold]
fn check_message(
    shared: &SharedState,
    stops: &Stops,
    caller: &Caller,
    (message, era): (&Envelope<'_>, Era),
    request: RequestId,
) -> Result<(), LocalReply> {
    let id = message.request_id();
    // These keep a session alive, or let the calls end that are running.
    if matches!(message.method, "" | "ping" | "notifications/cancelled")
        || id.is_none() && message.method.starts_with("notifications/")
    {
        return Ok(());
    }
    let calls_tool = message.method == "tools/call";
    let tool = message.name.as_deref().filter(|_| calls_tool);
    let Some(denial) = denial(shared, stops, subject(caller, tool)) else {
        return Ok(());
    };
    let body = match id.filter(|_| calls_tool) {
        Some(id) => denial.to_message(id, era, request, false),
        None => denial.to_error(id, request),
    };
    Err(LocalReply::denied(&denial, id.is_some(), body))
}

/// Denies the opening of a stream that a stop covers.
pub fn check_stream(
    shared: &SharedState,
    caller: &Caller,
    recorder: &Recorder,
) -> Result<(), LocalReply> {
    let stops = shared.views.load().and_then(|view| view.stops.clone());
    let Some(denial) = stops.and_then(|stops| denial(shared, &stops, subject(caller, None))) else {
        return Ok(());
    };
    let body = denial.to_error(None, recorder.request());
    Err(LocalReply::denied(&denial, false, body))
}

fn subject<'a>(caller: &'a Caller, tool: Option<&'a str>) -> StopSubject<'a> {
    // A person may have another grant at each server of an endpoint, and each is compared when its server is asked.
    let has_one_grant = !caller.is_merged() || caller.person.is_none();
    StopSubject {
        grant: has_one_grant.then_some(&*caller.grant.id),
        server: (!caller.is_merged()).then_some(&*caller.server),
        tool,
    }
}

/// By the stop that lasts longest.
fn denial(
    shared: &SharedState,
    stops: &Stops,
    subject: StopSubject<'_>,
) -> Option<Denial<'static>> {
    let at_ms = shared.freshness.stop_ms(clock::now());
    let end = |stop: &&Stop| stop.until_ms.unwrap_or(u64::MAX);
    let stop = stops.covering(subject, at_ms).max_by_key(end)?;
    let what = match stop.target {
        StopTarget::All => "all calls",
        StopTarget::Grant(_) => "this grant",
        StopTarget::Server(_) => "this server",
        StopTarget::Tool(..) => "this tool",
    };
    let rule = format!("(stop {})", stop.target);
    let message = format!("An operator has stopped {what}: {}", stop.reason);
    Some(Denial {
        retry_after_ms: stop.until_ms.map(|until_ms| until_ms.saturating_sub(at_ms)),
        ..Denial::new(Code::Stopped, rule, message)
    })
}

/// Whether a stop ends what this caller has running.
pub fn cuts(shared: &SharedState, caller: &Caller, tool: Option<&str>) -> bool {
    let stops = shared.views.load().and_then(|view| view.stops.clone());
    stops.is_some_and(|stops| {
        let at_ms = shared.freshness.stop_ms(clock::now());
        let mut covering = stops.covering(subject(caller, tool), at_ms);
        covering.any(|stop| stop.cuts)
    })
}

/// The reply to a request that was cut before its server replied.
pub fn cut_reply(id: Option<&[u8]>, calls_tool: bool, era: Era, request: RequestId) -> LocalReply {
    let denial = Denial::new(Code::Stopped, "(stop)", CUT);
    let body = match id.filter(|_| calls_tool) {
        Some(id) => denial.to_message(id, era, request, false),
        None => denial.to_error(id, request),
    };
    // It was forwarded, so the audit trail must not call it denied.
    LocalReply {
        decision: "error",
        side: "internal",
        ..LocalReply::denied(&denial, id.is_some(), body)
    }
}

/// Tells a request that waits for its server when a stop cuts it. The default one is never cut.
#[derive(Default)]
pub struct CutWatch {
    /// The revision of the view that it was last compared with.
    view: Option<u64>,
    /// Copied, because the body that has the name is gone once it is sent.
    tool: Option<SmallVec<[u8; 32]>>,
    /// Its place in [`WAITING`].
    slot: Option<usize>,
}

impl CutWatch {
    #[inline]
    pub fn new(view: &View, tool: Option<&str>) -> Self {
        Self {
            view: Some(view.revision),
            tool: tool.map(|tool| SmallVec::from_slice(tool.as_bytes())),
            slot: None,
        }
    }

    /// By the active view.
    #[cold]
    pub fn is_cut(&self, shared: &SharedState, caller: &Caller) -> bool {
        let tool = self.tool.as_deref().map(String::from_utf8_lossy);
        self.view.is_some() && cuts(shared, caller, tool.as_deref())
    }

    /// Ready once the request is cut.
    #[inline]
    pub fn poll(&mut self, cx: &Context<'_>, shared: &SharedState, caller: &Caller) -> Poll<()> {
        let Some(view) = self.view else {
            return Poll::Pending;
        };
        let active = shared.views.revision();
        if active != view {
            if self.is_cut(shared, caller) {
                return Poll::Ready(());
            }
            self.view = Some(active);
        }
        WAITING.with_borrow_mut(|waiting| waiting.register(&mut self.slot, cx.waker()));
        Poll::Pending
    }

    /// Polls something of the server; `None`: the request is cut.
    #[inline]
    pub fn unless_cut<T>(
        &mut self,
        cx: &mut Context<'_>,
        shared: &SharedState,
        caller: &Caller,
        waiting: Pin<&mut impl Future<Output = T>>,
    ) -> Poll<Option<T>> {
        match waiting.poll(cx) {
            Poll::Ready(done) => Poll::Ready(Some(done)),
            Poll::Pending => self.poll(cx, shared, caller).map(|()| None),
        }
    }
}

impl Drop for CutWatch {
    #[inline]
    fn drop(&mut self) {
        if let Some(slot) = self.slot {
            // The waker is dropped outside of the borrow: it may be the last reference to a task.
            let _ = WAITING.try_with(|waiting| waiting.borrow_mut().remove(slot));
        }
    }
}

thread_local! {
    /// The requests of this core that wait for a server. Waiting on the shared view would cost each of them a lock.
    static WAITING: RefCell<Wakers> = const {
        RefCell::new(Wakers {
            slots: Vec::new(),
            free: Vec::new(),
        })
    };
}

/// At most one for each call in flight.
struct Wakers {
    slots: Vec<Option<Waker>>,
    free: Vec<usize>,
}

impl Wakers {
    fn register(&mut self, slot: &mut Option<usize>, waker: &Waker) {
        let at = *slot.get_or_insert_with(|| {
            self.free.pop().unwrap_or_else(|| {
                self.slots.push(None);
                self.slots.len() - 1
            })
        });
        match &mut self.slots[at] {
            Some(known) => known.clone_from(waker),
            empty @ None => *empty = Some(waker.clone()),
        }
    }

    fn remove(&mut self, slot: usize) -> Option<Waker> {
        self.free.push(slot);
        self.slots[slot].take()
    }
}

/// Wakes the waiting requests of this core whenever a view has a stop that cuts. Each core runs it.
pub async fn wake_for_cuts(shared: Arc<SharedState>) {
    let mut views = shared.views.subscribe();
    while views.changed().await.is_ok() {
        let stops = shared.views.load().and_then(|view| view.stops.clone());
        if stops.is_some_and(|stops| stops.in_force(0).any(|stop| stop.cuts)) {
            let wakers = WAITING.with_borrow(|waiting| waiting.slots.clone());
            wakers.into_iter().flatten().for_each(Waker::wake);
        }
    }
}

//! Watches one call that runs without a request, and cancels it at a cut.

use super::{LOG, polled::PolledCall};
use crate::{
    gateway::request::{
        access::Caller,
        cut::CutWatch,
        life::{CallState, CutCause, Duty, Ending},
        state::Worker,
    },
    servers::{
        sessions::{Claims, CutStanding, Registration},
        upstream::{Context, Error, client::Client, duplex::message::cancel, messages::Messages},
    },
};
use daemon_base::{
    clock,
    drain::{Drain, Phase},
    permit::Permit,
};
use futures_util::future::OptionFuture;
use proto::{
    audit::Record,
    mcp::{self, Era},
    scan::Object,
};
use serde_json::json;
use std::{
    future::poll_fn,
    rc::Rc,
    time::{Duration, Instant},
};
use tokio::time::{sleep, timeout};

/// The ledger is asked whether a call has ended after pauses that double from the first to the last.
const LOOK_PAUSE_FIRST: Duration = Duration::from_secs(5);
const LOOK_PAUSE_MAX: Duration = Duration::from_mins(10);
const CANCEL_WAIT: Duration = Duration::from_secs(10);
/// A node that has only been asked about a task lets the one that began it go first for this long.
const HEAD_START: Duration = Duration::from_millis(200);

/// The id by which the server knows a detached call.
#[derive(Clone, serde::Serialize, serde::Deserialize)]
pub(super) enum ServerHandle {
    Task(String),
    /// JSON text.
    Request(Vec<u8>),
}

pub(super) struct DetachedCall {
    pub worker: Rc<Worker>,
    pub caller: Rc<Caller>,
    /// This node has sent the call, or has taken on its cancellation.
    pub is_responsible: bool,
    /// The server has not confirmed the end of the call under the cut that is in force.
    pub is_refused: bool,
    pub client: Client,
    pub context: Context,
    pub handle: ServerHandle,
    pub claims: Claims,
    /// Its name in the ledger.
    pub claim: Vec<u8>,
    pub registration: Registration,
    /// That of the request which has begun the call or asked for its state. The latter has no tool.
    pub record: Record,
    /// `None`: it is a task, or another process has sent it.
    pub polled: Option<PolledCall>,
    pub _permits: (Permit, Permit),
}

impl DetachedCall {
    /// Asks the ledger for the tool of a task that another process has begun.
    pub(super) async fn find_tool(&mut self) {
        if self.record.tool.is_none()
            && let Some(tool) = Box::pin(self.claims.detached_tool(&self.claim)).await
        {
            self.registration.name_tool(&tool);
            self.record.tool = Some(tool);
        }
    }

    /// Returns whether the watch is over. If not, this process is ending.
    pub(super) async fn run(mut self, until: Instant) -> bool {
        let mut pause = LOOK_PAUSE_FIRST;
        let mut waits_for_cut = true;
        loop {
            let ending = self.next_look(pause, waits_for_cut, until).await;
            match ending.map(|ending| (ending, CallState::Detached.after(ending).1)) {
                None => {
                    self.is_refused = false;
                    waits_for_cut = true;
                }
                Some((Ending::Cut(cause), Duty::Cancel)) => {
                    self.polled.iter_mut().for_each(PolledCall::free_places);
                    if waits_for_cut {
                        pause = LOOK_PAUSE_FIRST / 2;
                    }
                    if Box::pin(self.cut(cause, LOOK_PAUSE_MAX.min(2 * pause))).await {
                        return true;
                    }
                    // The attempt is repeated after each pause, for as long as the cut is in force.
                    waits_for_cut = false;
                }
                Some((ending, _)) => return !matches!(ending, Ending::Closed),
            }
            pause = LOOK_PAUSE_MAX.min(2 * pause);
        }
    }

    /// Waits for the pause to end, or for a cut before that, and returns what ends the call then.
    async fn next_look(
        &mut self,
        pause: Duration,
        waits_for_cut: bool,
        until: Instant,
    ) -> Option<Ending> {
        let shared = &self.worker.shared;
        // No view has the revision 0, so the first check compares the call with the active one.
        let mut watch = CutWatch::new(0, self.record.tool.as_deref());
        let mut phases = shared.drain.subscribe();
        let cut = poll_fn(|cx| {
            let revision = shared.views.revision();
            let polled = watch.poll(cx, shared, &self.caller);
            self.registration.note(if polled.is_ready() {
                CutStanding::Cancelling
            } else {
                CutStanding::Uncut(revision)
            });
            polled
        });
        let pause = (self.polled.as_mut()).map_or(pause, |polled| polled.next_pause(pause));
        let is_polled = self.polled.is_some();
        let cancellation = OptionFuture::from(self.polled.as_mut().map(PolledCall::cancellation));
        tokio::select! {
            _ = cut, if waits_for_cut => {}
            Some(()) = cancellation => return Some(Ending::Cancelled),
            () = self.registration.result(), if is_polled => return Some(Ending::Replied),
            () = sleep(pause) => {}
            () = Drain::reached(&mut phases, Phase::Stopping) => return Some(Ending::Closed),
        }
        if clock::instant() >= until {
            return Some(Ending::Deadline);
        }
        if self.client.connection.has_ended()
            || Box::pin(self.claims.is_concluded(&self.claim)).await
        {
            return Some(Ending::Replied);
        }
        // The call outlives this node, and another one goes on watching it.
        let cause = watch.check(shared, &self.caller);
        cause
            .filter(|cause| *cause != CutCause::Drain)
            .map(Ending::Cut)
    }

    /// Cancels the call, unless another node does, and returns whether it has ended. If not, the
    /// next attempt comes after `pause`.
    async fn cut(&mut self, cause: CutCause, pause: Duration) -> bool {
        let is_task = matches!(self.handle, ServerHandle::Task(_));
        if is_task && self.worker.shared.peers.are_possible() {
            if !self.is_responsible {
                sleep(HEAD_START).await;
            }
            let lasts = pause + 2 * CANCEL_WAIT;
            let taking = (self.claims).take_cancellation(&self.claim, lasts, self.is_responsible);
            self.is_responsible = taking.await;
            if !self.is_responsible {
                self.registration.note(CutStanding::Uncut(u64::MAX));
                return false;
            }
        }
        let told = timeout(CANCEL_WAIT, self.cancel()).await;
        let detail = match told.unwrap_or_else(|_| Err(Error::broken("no response in time"))) {
            Err(error) => error.detail,
            Ok(was_running) => {
                self.registration.note(CutStanding::Uncut(u64::MAX));
                if was_running {
                    self.record_cut(cause, true);
                } else if self.is_refused {
                    let record = &self.record;
                    tracing::warn!(target: LOG, request = %record.request, server = %record.server, tool = record.tool, "a call that was cut has run to its end");
                }
                if is_task {
                    self.claims.conclude_by_cut(&self.claim).await;
                }
                return true;
            }
        };
        self.registration.note(CutStanding::Refused);
        if !std::mem::replace(&mut self.is_refused, true) {
            let Record {
                request,
                server,
                tool,
                ..
            } = &self.record;
            tracing::warn!(target: LOG, %request, %server, tool, detail, "a call that was cut may run on: its server has not confirmed its end");
            self.record_cut(cause, false);
        }
        false
    }

    /// Returns `false` if the call had ended already.
    async fn cancel(&self) -> Result<bool, Error> {
        let Self {
            client, context, ..
        } = self;
        match &self.handle {
            ServerHandle::Task(task) => match client.cancel_task(task, context).await {
                Err(_) if self.is_purged(task).await.unwrap_or(false) => Ok(false),
                cancelled => cancelled,
            },
            // The id could be that of another grant's request.
            ServerHandle::Request(_) if !client.has_state() => {
                Err(Error::broken("the server has no session"))
            }
            ServerHandle::Request(id) => {
                let notice = client.call(&cancel(id, "stopped"), context)?;
                let status = client.send(notice, context).await?.status;
                status
                    .is_success()
                    .then_some(true)
                    .ok_or_else(|| Error::broken(format!("the server answered {status}")))
            }
        }
    }

    /// Whether the server no longer knows a task. It may purge one that has ended or expired, and
    /// then answers `tasks/get` with "invalid params".
    async fn is_purged(&self, task: &str) -> Result<bool, Error> {
        let Self {
            client, context, ..
        } = self;
        let mut params = json!({ "taskId": task });
        if client.era() == Era::Modern {
            params["_meta"][mcp::META_VERSION] = client.version.into();
            params["_meta"][mcp::META_CAPABILITIES]["extensions"][mcp::TASKS_EXTENSION] = json!({});
        }
        let request = mcp::request(&clock::message_id().to_string(), "tasks/get", &params);
        let reply = client
            .send(client.call(&request, context)?, context)
            .await?;
        let mut messages = Messages::of(reply, context.bounds.reply_bytes, context.budget());
        let response = messages.response().await?.unwrap_or_default();
        let response = Object::read(&response).unwrap_or_default();
        Ok(response.child("error").get("code") == Some(b"-32602"))
    }

    /// Gives the cancellation a line of its own, under the call's tool.
    fn record_cut(&self, cause: CutCause, is_accepted: bool) {
        let method = match self.handle {
            ServerHandle::Task(_) => "tasks/cancel",
            ServerHandle::Request(_) => "notifications/cancelled",
        };
        let mut record = Record {
            request: clock::request_id(),
            unix_ms: clock::now().unix_ms,
            method: Some(method.into()),
            result: Some(if is_accepted { "ok" } else { "failure" }),
            rule: None,
            approval: None,
            status: 0,
            upstream_status: None,
            decide_us: 0,
            bytes_in: 0,
            bytes_out: 0,
            limits: Vec::new(),
            notes: None,
            ..self.record.clone()
        };
        cause.note_in(&mut record);
        self.worker.shared.audit.clone().write_late(&record);
    }
}

//! Watches one call that runs without a request, and cancels it at a cut.

use super::LOG;
use crate::{
    base::{
        clock,
        drain::{Drain, Phase},
        permit::Permit,
    },
    gateway::request::{
        access::Caller,
        cut::CutWatch,
        life::{CallState, CutCause, Duty, Ending},
        state::Worker,
    },
    servers::{
        sessions::{Claims, CutStanding, Registration},
        upstream::{Context, Error, client::Client, duplex::message::cancel},
    },
};
use proto::audit::Record;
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
/// A refused cancellation is kept for this long, so that the command which has cut can name it.
const REFUSAL_KEPT: Duration = Duration::from_secs(5);

/// The id by which the server knows a detached call.
pub(super) enum ServerHandle {
    Task(String),
    /// JSON text.
    Request(Vec<u8>),
}

pub(super) struct DetachedCall {
    pub worker: Rc<Worker>,
    pub caller: Rc<Caller>,
    /// The revision of the view that has admitted the request.
    pub view: u64,
    pub client: Client,
    pub context: Context,
    pub handle: ServerHandle,
    pub claims: Claims,
    /// Its name in the ledger.
    pub claim: Vec<u8>,
    pub registration: Registration,
    /// That of the request which has begun the call or asked for its state. The latter has no tool.
    pub record: Record,
    pub _permits: (Permit, Permit),
}

impl DetachedCall {
    pub(super) async fn run(mut self, until: Instant) {
        if self.record.tool.is_none() {
            let Some(tool) = Box::pin(self.claims.detached_tool(&self.claim)).await else {
                return;
            };
            self.registration.name_tool(&tool);
            self.record.tool = Some(tool);
        }
        let ending = self.ending(until).await;
        if let (Ending::Cut(cause), (_, Duty::Cancel)) = (ending, CallState::Detached.after(ending))
        {
            Box::pin(self.cut(cause)).await;
        }
    }

    async fn ending(&self, until: Instant) -> Ending {
        let shared = &self.worker.shared;
        let mut watch = CutWatch::new(self.view, self.record.tool.as_deref());
        let mut phases = shared.drain.subscribe();
        let mut pause = LOOK_PAUSE_FIRST;
        loop {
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
            let cause = tokio::select! {
                cause = cut => Some(cause),
                () = sleep(pause) => None,
                () = Drain::reached(&mut phases, Phase::Stopping) => return Ending::Closed,
            };
            if clock::instant() >= until {
                return Ending::Deadline;
            }
            if self.client.connection.has_ended()
                || self.registration.is_replaced()
                || Box::pin(self.claims.is_concluded(&self.claim)).await
            {
                return Ending::Replied;
            }
            if let Some(cause) = cause {
                return Ending::Cut(cause);
            }
            pause = LOOK_PAUSE_MAX.min(2 * pause);
        }
    }

    async fn cut(&self, cause: CutCause) {
        let is_task = matches!(self.handle, ServerHandle::Task(_));
        if is_task && !self.claims.take_cancellation(&self.claim).await {
            return;
        }
        let told = timeout(CANCEL_WAIT, self.cancel()).await;
        let told = told.unwrap_or_else(|_| Err(Error::broken("no response in time")));
        self.record_cut(cause, told.is_ok());
        if let Err(Error { detail, .. }) = told {
            let Record {
                request,
                server,
                tool,
                ..
            } = &self.record;
            tracing::warn!(target: LOG, %request, %server, tool, detail, "a call that was cut may run on: its server has not accepted the cancellation");
            self.registration.note(CutStanding::Refused);
            sleep(REFUSAL_KEPT).await;
            if is_task {
                self.claims.return_cancellation(&self.claim).await;
            }
        }
    }

    async fn cancel(&self) -> Result<(), Error> {
        let Self {
            client, context, ..
        } = self;
        match &self.handle {
            ServerHandle::Task(task) => client.cancel_task(task, context).await,
            // The id could be that of another grant's request.
            ServerHandle::Request(_) if !client.has_state() => {
                Err(Error::broken("the server has no session"))
            }
            ServerHandle::Request(id) => {
                let notice = client.call(&cancel(id, "stopped"), context)?;
                let status = client.send(notice, context).await?.status;
                status
                    .is_success()
                    .then_some(())
                    .ok_or_else(|| Error::broken(format!("the server answered {status}")))
            }
        }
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

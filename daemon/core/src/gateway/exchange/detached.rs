//! Calls that run on after their request: as a task, or behind a stream that is polled.
//!
//! The node that has sent such a call keeps a `DetachedCall`, which cancels it at a cut. So does
//! every node at which a client asks for the state of a task, because the first one may be gone.
//! The client may fetch the result through any node. So the ledger has the call's tool, for the
//! record of that request, and it tells those nodes when there is nothing left for them to cancel.
//! A node also stores each call that it follows, so that another process can resume the watch.

mod polled;
mod resume;
mod stored;
mod watch;

pub use resume::resume_calls;

use super::{Decision, Exchange, ExchangeKind};
use crate::{
    gateway::request::{
        access::Caller,
        cut::CutWatch,
        error::LocalReply,
        life::{CutCause, Ending},
        record::ConcludedTool,
        state::SharedState,
        stopped,
    },
    servers::{
        sessions::{CutStanding, Registration, ServerLink},
        upstream::client::Client,
    },
};
use bytes::Bytes;
use daemon_base::{clock, permit::Permit, tasks::spawn_local, view::Stops};
use polled::PolledCall;
use proto::{
    admit::named_tasks,
    mcp::{MODERN, TASKS_EXTENSION},
    replies::{Reading, result_label},
    scan::{Envelope, Kind, Value, reply::Sequel},
    tagged_id::tagged,
};
use proto_ledger::{id::RequestId, location::LOCATIONS_OWNER_MAX};
use std::time::Duration;
use watch::{DetachedCall, ServerHandle};

const LOG: &str = "daemon::gateway::forward";

/// The most detached calls that a node follows.
const DETACHED_MAX: usize = 65_536;
/// The longest name of a call that is followed, which has the id of its task or request.
const CLAIM_BYTES_MAX: usize = 4 << 10;
/// How long a task is followed whose end no client fetches.
const TASK_LIFE: Duration = Duration::from_hours(24);

/// For how long the command that has cut a call can learn that it may have become a task.
const REPORTED_FOR: Duration = Duration::from_secs(10);

/// What a request has to do with a task, whose id is the one that the client knows.
pub enum TaskRole {
    None,
    MayBegin,
    AsksState(Box<str>),
    AsksResult(Box<str>),
}

impl TaskRole {
    #[inline]
    #[rustfmt::skip]
    pub fn of(request: &Envelope<'_>) -> Self {
        use proto::mcp::Method::*;
        let about = |role: fn(Box<str>) -> Self| match &named_tasks(request)[..] {
            [Some(task)] => role(Box::from(&**task)),
            _ => Self::None,
        };
        let declares = || request.capabilities.is_some_and(|all| all != b"{}");
        match request.mcp_method() {
            ToolsCall if request.task || declares() => Self::MayBegin,
            TasksGet | TasksCancel => about(Self::AsksState),
            TasksResult => about(Self::AsksResult),
            ToolsCall | Complete | Initialize | SetLevel | Ping | PromptsGet | PromptsList
            | ResourcesList | ResourcesRead | Subscribe | TemplatesList | Unsubscribe | Discover
            | Listen | ToolsList | TasksList | TasksUpdate | SkillsList | SkillsGet | DirectoryRead
            | Cancelled | Initialized | Progress | RootsChanged | TaskStatus
            | Unknown(_) => Self::None,
            EventsList | EventsPoll | EventsStream | EventsSubscribe | EventsUnsubscribe
            => Self::None,
        }
    }
}

/// The places of a call among those that are followed of its grant, and of all.
fn permits(shared: &SharedState, caller: &Caller) -> Option<(Permit, Permit)> {
    let of_grant = shared.in_flight.detached_of_grants.of(&caller.grant.id);
    let own = of_grant.try_take(LOCATIONS_OWNER_MAX);
    own.zip(shared.in_flight.detached.try_take(DETACHED_MAX))
}

/// The name of a task in the ledger. A session's own process may number its tasks as another does.
fn task_claim(decision: &Decision, task: &str) -> Vec<u8> {
    let client = decision.path.client.as_ref();
    let is_own = client.is_some_and(|client| client.connection.is_held());
    let session = decision.session_key().filter(|_| is_own);
    format!("task {} {task}", session.unwrap_or(0)).into()
}

/// The name of a polled call in the ledger, by the client's id of its request.
fn request_claim(decision: &Decision, id: &[u8]) -> Vec<u8> {
    let id = Value::new(id)
        .as_str()
        .unwrap_or_else(|| String::from_utf8_lossy(id));
    format!("request {} {id}", decision.session_key().unwrap_or(0)).into()
}

/// Lets a cut wait for a call that asks for a task or may get one, until its reply has come.
#[cold]
pub fn expect_task(
    decision: &Decision,
    call: &Envelope<'_>,
    request: RequestId,
) -> Option<Box<Registration>> {
    let is_expected = call.task || call.declares_extension(TASKS_EXTENSION);
    is_expected.then(|| {
        let name = format!("beginning {request}");
        let tool = call.name.as_deref().map(str::to_owned);
        Box::new((decision.shared().sessions.detached).register(
            &decision.claims(),
            name.as_bytes(),
            tool,
        ))
    })
}

/// Tells the watch of a request about a task which tool has begun it, so that a cut of that tool ends the request.
pub fn find_tool(decision: &Decision, watch: &CutWatch) {
    let (TaskRole::AsksState(task) | TaskRole::AsksResult(task), Some(noted)) =
        (&decision.task, watch.earlier_tool())
    else {
        return;
    };
    let shared = decision.shared();
    let claims = decision.claims();
    let claim = task_claim(decision, task);
    if let Some(tool) = shared.sessions.detached.tool_of(&claims, &claim) {
        noted.get_or_init(|| tool);
        return;
    }
    let permits = shared
        .in_flight
        .conclusions_of_grants
        .of(&decision.caller.grant.id);
    if let Some(permit) = permits.try_take(shared.bounds().calls_grant) {
        spawn_local(async move {
            if let Some(tool) = claims.detached_tool(&claim).await {
                noted.get_or_init(|| tool);
            }
            drop(permit);
        });
    }
}

/// Denies the state and the result of a task whose tool a stop has cut.
pub async fn check_stops(
    decision: &Decision,
    stops: &Stops,
    request: RequestId,
) -> Result<(), LocalReply> {
    if let TaskRole::AsksState(task) | TaskRole::AsksResult(task) = &decision.task
        && stops.in_force(0).any(|stop| stop.cuts)
        && let Some(tool) = decision
            .claims()
            .detached_tool(&task_claim(decision, task))
            .await
    {
        stopped::check_task(
            decision.shared(),
            stops,
            &decision.caller,
            &tool,
            decision.id.as_deref(),
            request,
        )?;
    }
    Ok(())
}

/// Tells the nodes that follow a task that its server has announced its end. Its client may never
/// ask for it again.
pub fn note_announced_end(decision: &Decision, task: &str) {
    let shared = decision.shared();
    let permits = shared
        .in_flight
        .conclusions_of_grants
        .of(&decision.caller.grant.id);
    if let Some(permit) = permits.try_take(shared.bounds().calls_grant) {
        let claims = decision.claims();
        let claim = task_claim(decision, &decision.task_name(task));
        spawn_local(async move {
            if claims.detached_tool(&claim).await.is_some() {
                // The result has not been fetched, so a stop of the tool must still deny it.
                claims.conclude_by_cut(&claim).await;
            }
            drop(permit);
        });
    }
}

impl Exchange {
    /// Acts on a reply that begins a task, or that tells how an earlier call has ended.
    #[inline(never)]
    pub fn note_detached(&mut self, reading: &Reading) {
        let decision = &*self.decision;
        match (&decision.task, &reading.conclusion) {
            (TaskRole::MayBegin, _) => {
                if let Some(Sequel::Task(task)) = &reading.sequel {
                    self.follow_task(task);
                }
                self.resources
                    .beginning
                    .take_if(|_| reading.answer.is_some());
            }
            (TaskRole::AsksResult(task), _) => {
                if let Some((outcome, kind)) = reading.answer {
                    // An error may be about this request, while the task runs on.
                    self.conclude(
                        task_claim(decision, task),
                        result_label(outcome, kind),
                        kind == Kind::Result,
                    );
                }
            }
            (TaskRole::AsksState(task), Some(end)) => {
                self.conclude(task_claim(decision, task), end.result, true)
            }
            (TaskRole::AsksState(task), None) => {
                if let Some((_, Kind::Result)) = reading.answer {
                    self.follow_known_task(task);
                }
            }
            (TaskRole::None, Some(end)) if matches!(decision.kind, ExchangeKind::Stream { .. }) => {
                self.conclude(request_claim(decision, &end.id), end.result, true)
            }
            (TaskRole::None, _) => {}
        }
    }

    /// The response that takes the place of one on a resumed stream, if a stop cuts the tool whose
    /// call it answers. The exchange ends with that.
    pub async fn cut_polled_result(&mut self, id: &[u8]) -> Option<Bytes> {
        let decision = &*self.decision;
        let shared = decision.shared();
        let stops = shared.views.load()?.stops.clone()?;
        stops.in_force(0).find(|stop| stop.cuts)?;
        let claim = request_claim(decision, id);
        let tool = decision.claims().detached_tool(&claim).await?;
        stopped::cuts(shared, &decision.caller, Some(&tool)).then_some(())?;
        let reply = stopped::cut_reply(Some(id), true, decision.era, self.recorder.request());
        self.end(Ending::Cut(CutCause::Stop));
        Some(reply.body)
    }

    /// Records a request that fetched the result of an earlier call under that call's tool.
    #[cold]
    pub(super) fn name_earlier_tool(&mut self) {
        let noted = self.progress.cut.earlier_tool();
        if let Some(tool) = noted.as_ref().and_then(|tool| tool.get()) {
            self.recorder.fetched_result_of(tool);
        }
    }

    /// A call that is cut before its reply may have become a task, whose id nobody will learn.
    pub(super) fn report_unknown_task(&mut self) {
        let Some(registration) = self.resources.beginning.take() else {
            return;
        };
        registration.note(CutStanding::Refused);
        let record = self.recorder.record();
        tracing::warn!(target: LOG, request = %record.request, server = %record.server, tool = record.tool, "a call that was cut may run on: it may have become a task before its reply");
        spawn_local(async move {
            tokio::time::sleep(REPORTED_FOR).await;
            drop(registration);
        });
    }

    fn conclude(&mut self, claim: Vec<u8>, result: &'static str, is_over: bool) {
        let shared = self.decision.shared();
        let permits = shared
            .in_flight
            .conclusions_of_grants
            .of(&self.decision.caller.grant.id);
        let Some(permit) = permits.try_take(shared.bounds().calls_grant) else {
            return;
        };
        let claims = self.decision.claims();
        let known = shared.sessions.detached.tool_of(&claims, &claim);
        if is_over {
            shared.sessions.detached.note_result(&claims, &claim);
        }
        let noted = self.progress.cut.earlier_tool().unwrap_or_default();
        if let Some(tool) = &known {
            noted.get_or_init(|| tool.clone());
        }
        let lookup = spawn_local(async move {
            let tool = claims.detached_tool(&claim).await?;
            noted.get_or_init(|| tool.clone());
            if is_over {
                claims.conclude(&claim).await;
            }
            drop(permit);
            Some(tool)
        });
        match known {
            Some(tool) => self.recorder.concluded(result, ConcludedTool::Known(tool)),
            None if shared.tenancy().queues_records => {
                (self.recorder).concluded(result, ConcludedTool::InLedger(lookup));
            }
            None => {}
        }
    }

    /// Follows a task that still runs, unless this node does so already.
    fn follow_known_task(&self, name: &str) {
        let decision = &*self.decision;
        let detached = &decision.shared().sessions.detached;
        if !detached.has(&decision.claims(), &task_claim(decision, name))
            && let Some(task) = name.strip_prefix(&decision.task_name(""))
        {
            self.follow_task(task);
        }
    }

    fn follow_task(&self, task: &str) {
        let decision = &*self.decision;
        let client = match (
            &decision.path.client,
            &self.resources.link,
            &decision.caller.upstream,
        ) {
            (Some(client), ..) => {
                let mut client = client.clone();
                client.connection = client.connection.at(self.resources.address);
                client
            }
            (None, Some(ServerLink::Bridge(bridge)), _) => bridge.client.clone(),
            (None, Some(ServerLink::Direct(connection)), Some((server, _))) => {
                Client::new(connection.at(self.resources.address), MODERN[0], server)
            }
            (None, ..) => return,
        };
        let claim = task_claim(decision, &decision.task_name(task));
        if let Some(call) = self.detached(client, ServerHandle::Task(task.into()), claim) {
            spawn_local(stored::follow(call, clock::instant() + TASK_LIFE));
        }
    }

    /// Returns what the call holds if it cannot be followed.
    pub(super) fn follow_polled_call(&mut self) -> Option<PolledCall> {
        let tag = (self.resources.in_session.as_ref()).and_then(|request| request.tag);
        let polled = PolledCall::take_from(self);
        let decision = &*self.decision;
        let (Some(client), Some(id)) = (&decision.path.client, &decision.id) else {
            return Some(polled);
        };
        let sent_id = tag.map_or_else(|| id.to_vec(), |tag| tagged(id, tag));
        let handle = ServerHandle::Request(sent_id);
        let Some(mut call) = self.detached(client.clone(), handle, request_claim(decision, id))
        else {
            return Some(polled);
        };
        call.polled = Some(polled);
        spawn_local(stored::follow(call, decision.latest));
        None
    }

    /// Registers a call that runs on. `None`: it cannot be followed.
    fn detached(
        &self,
        client: Client,
        handle: ServerHandle,
        claim: Vec<u8>,
    ) -> Option<DetachedCall> {
        let shared = self.decision.shared();
        let caller = &self.decision.caller;
        let record = self.recorder.record();
        let claims = self.decision.claims();
        if let Some(tool) = &record.tool {
            claims.note_detached(&claim, tool);
        } else if matches!(handle, ServerHandle::Request(_)) {
            return None;
        }
        let permits = permits(shared, caller);
        let Some(permits) = permits.filter(|_| claim.len() <= CLAIM_BYTES_MAX) else {
            tracing::warn!(target: LOG, request = %record.request, "a cut will not cancel this call: too many run without a request, or its id is too long");
            return None;
        };
        Some(DetachedCall {
            polled: None,
            worker: self.decision.worker.clone(),
            caller: caller.clone(),
            is_responsible: record.tool.is_some(),
            is_refused: false,
            registration: (shared.sessions.detached).register(&claims, &claim, record.tool.clone()),
            context: self.decision.context(),
            record: record.clone(),
            _permits: permits,
            client,
            handle,
            claims,
            claim,
        })
    }
}

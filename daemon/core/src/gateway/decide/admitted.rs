//! Makes the parts of an exchange for a message that has passed every check.

use super::{
    Message,
    checks::Admission,
    edits::Edits,
    outgoing::{self, ParamSource},
    reply_rules,
};
use crate::{
    gateway::{
        exchange::{
            CallResources, ClientLeft, Continuation, Decision, Exchange, ExchangeKind, Outgoing,
            ReplyProgress, ServerPath,
            detached::{self, TaskRole},
        },
        request::{
            access::Caller, context::RequestContext, cut::CutWatch, error::LocalReply, headers,
            record::Recorder, state::Worker,
        },
        route::{ClientProtocol, Target},
    },
    servers::{
        catalog::PageRequest,
        sessions::Session,
        upstream::{Call, Connection, ExpectedReply, bridge::Bridge},
    },
    state::marks::Working,
};
use bytes::Bytes;
use daemon_base::{
    budget::UNCOUNTED_BYTES,
    clock,
    heap::boxed,
    permit::Permit,
    view::{Binding, View},
};
use proto::{
    admit::target_of,
    held::ForwardedCall,
    http1::{FieldName, Fields},
    mcp::{
        self, Capabilities, Era,
        bridge::{self, LogLevel},
        merged::Naming,
    },
    policy::TargetKind,
    replies::ResponseKind,
    scan::{Envelope, Sender, Value, splice},
};
use proto_ledger::id::RequestId;
use std::{rc::Rc, sync::Arc, time::Instant};

/// Proof that a message was checked and may be sent to its server. Only `decide` can make one, and
/// nothing else can be forwarded.
pub struct Admitted {
    decision: Rc<Decision>,
    progress: Box<ReplyProgress>,
    resources: Box<CallResources>,
}

impl Admitted {
    pub fn decision(&self) -> Rc<Decision> {
        self.decision.clone()
    }

    /// Whether it is a Modern request to a server that may turn out to speak only the other era.
    pub fn guesses_era(&self) -> bool {
        let decision = &*self.decision;
        decision.era == Era::Modern
            && self.bridge().is_none()
            && (decision.worker)
                .access(&decision.caller, decision.bounds.arc())
                .is_some_and(|access| !access.profile.is_modern())
    }

    /// The shared connection that the message takes, if it takes one.
    pub fn bridge(&self) -> Option<Arc<Bridge>> {
        let Some(Outgoing::Bridged(bridged)) = &self.resources.outgoing else {
            return None;
        };
        Some(bridged.0.clone())
    }

    /// Lets the client answer a question of the server without a second approval.
    pub fn approved(&mut self, call: ForwardedCall) {
        self.resources.continuation = Some(Continuation::Approved(call).into());
    }

    pub(super) fn keep_marks(&mut self, working: Box<Working>) {
        self.resources.working = Some(working);
    }

    pub fn begin(self, recorder: Box<Recorder>) -> Exchange {
        Exchange {
            recorder,
            decision: self.decision,
            progress: self.progress,
            resources: self.resources,
        }
    }

    #[inline]
    pub(super) fn message(
        worker: &Rc<Worker>,
        context: &RequestContext,
        message: &mut Message<'_>,
        (binding, view): (&Binding, &View),
        admission: Admission,
        param_source: ParamSource,
        recorder: &mut Recorder,
    ) -> Result<Self, LocalReply> {
        let Message {
            envelope, protocol, ..
        } = &*message;
        let envelope = *envelope;
        let caller = &context.caller;
        let era = protocol.era;
        let calls_tool = envelope.method == "tools/call";
        let is_translated = message.target.translates(era);
        let direct = message.target.direct();
        let kind = ExchangeKind::of(envelope, era, || {
            is_translated || outgoing::notes_tools(&worker.shared, caller, (binding, view), direct)
        });
        let mut session = protocol.session.clone();
        if matches!(kind, ExchangeKind::Initialize) && direct.is_none() {
            // A server that echoed a version without sessions would begin one that no version knows.
            let version = mcp::session_version(envelope.initialize_version().as_deref());
            session = Some(Session::new(version, Capabilities::of(envelope)));
            recorder.protocol(era, session.as_ref());
        }
        let (deadline, latest) = deadlines(&kind, binding, view);
        let is_own_connection = direct.is_some() && !is_translated;
        let decision = Rc::new(Decision {
            worker: worker.clone(),
            caller: caller.clone(),
            kind,
            id: envelope.request_id().map(|id| part_of(message.bytes, id)),
            era,
            began_ns: context.began_ns,
            calls_tool,
            paid: admission.paid,
            task: TaskRole::of(envelope),
            path: ServerPath {
                reaches_server: matches!(message.target, Target::Server(_)),
                client: outgoing::client(&message.target, caller, session.as_ref(), is_translated),
                generation: is_own_connection
                    .then(|| message.target.generation(protocol.session.as_ref()))
                    .flatten(),
                list_origin: (!calls_tool).then(|| {
                    let connection = message.target.list_connection(protocol.session.as_ref());
                    let params = envelope.params.map(Value::new);
                    let cursor = params.and_then(|params| params.get("cursor")?.as_str());
                    let request = PageRequest {
                        stamp: worker.shared.catalog.stamp(),
                        begins_list: cursor.is_none(),
                    };
                    (connection, request).into()
                }),
                is_translated,
                has_state: message.target.has_state(),
                may_send_events: may_send_events(message),
                shares_tasks: calls_tool
                    && (era == Era::Modern || envelope.task)
                    && shares_tasks(direct),
                may_be_asked: may_be_asked(message),
            },
            session,
            names_in_result: caller.is_member && may_get_ids(envelope),
            bounds: caller.recent.bounds.of(&view.bounds),
            scan: view.bounds.scan(),
            timeout: binding.server.timeout,
            latest,
            left: ClientLeft::default(),
        });
        let tool = envelope.name.as_deref().filter(|_| calls_tool);
        let cut = match decision.id {
            Some(_)
                if matches!(
                    decision.task,
                    TaskRole::AsksState(_) | TaskRole::AsksResult(_)
                ) =>
            {
                CutWatch::for_earlier_call(view.revision)
            }
            Some(_) if !calls_tool && asks_for_events(envelope) => {
                CutWatch::for_events(view.revision)
            }
            Some(_) => CutWatch::new(view.revision, tool),
            None => CutWatch::default(),
        };
        let mut admitted = Self::new(decision, (binding, view), cut, deadline);
        admitted.resources.permits = admission.permits;
        admitted.progress.inner_tool = admission.inner;
        if matches!(admitted.decision.task, TaskRole::MayBegin) {
            admitted.resources.beginning =
                detached::expect_task(&admitted.decision, envelope, recorder.request());
        }
        let Self {
            decision, progress, ..
        } = &mut admitted;
        if view.rules.any || !calls_tool {
            let response = ResponseKind::of_request(envelope, target_of(envelope));
            reply_rules::apply(decision, progress, &binding.server, response);
            if envelope.mcp_method().is_greeting() {
                reply_rules::limit_capabilities(decision, progress, &binding.server);
            }
        }
        if let Some(session) = decision.session_key().filter(|_| answers_user(envelope)) {
            decision.claims().note_open_questions(session, -1);
        }

        let body = admitted.edited(message, binding, admission.is_counted, recorder)?;
        let mut call = admitted.call(context, message, body, param_source)?;
        if param_source == ParamSource::Gateway {
            let marks =
                outgoing::add_param_headers(&worker.shared, caller, envelope, &mut call.headers);
            admitted.resources.param_marks = Some(marks);
        }
        if let Some(trace) = recorder.trace() {
            trace.carry_on(&mut call.headers);
        }
        let target = std::mem::replace(&mut message.target, Target::Initialize);
        admitted.aim(target, call, &message.protocol, Some(envelope));
        Ok(admitted)
    }

    /// The opening of a session's stream, which has a `permit`, or the end of the session.
    pub(super) fn stream(
        worker: &Rc<Worker>,
        context: &RequestContext,
        protocol: &ClientProtocol,
        target: Target,
        (binding, view): (&Binding, &View),
        permit: Option<Permit>,
    ) -> Result<Self, LocalReply> {
        let caller = &context.caller;
        let session = protocol.session.as_ref();
        let generation = target.generation(session);
        let version = session.map(|session| session.version);
        let mut headers = headers::up(&context.headers, Era::Legacy, version);
        let (kind, cut) = if matches!(target, Target::End(_)) {
            (ExchangeKind::Close, CutWatch::default())
        } else {
            let last_event = context.headers.get(FieldName::LastEventId);
            let is_own = outgoing::resume(generation, last_event, &mut headers)?;
            let cut = if is_own {
                CutWatch::new(view.revision, None)
            } else {
                CutWatch::for_earlier_call(view.revision)
            };
            (ExchangeKind::Stream { is_own }, cut)
        };
        let (deadline, latest) = deadlines(&kind, binding, view);
        let decision = Rc::new(Decision {
            worker: worker.clone(),
            caller: caller.clone(),
            kind,
            id: None,
            era: Era::Legacy,
            session: session.cloned(),
            began_ns: context.began_ns,
            calls_tool: false,
            paid: None,
            task: TaskRole::None,
            path: ServerPath {
                reaches_server: matches!(target, Target::Server(_)),
                client: outgoing::client(&target, caller, session, false),
                generation,
                list_origin: None,
                is_translated: false,
                has_state: target.has_state(),
                may_send_events: true,
                // The reply to a resumed call may be a task.
                shares_tasks: (target.direct()).is_some_and(|connection| !connection.is_held()),
                may_be_asked: false,
            },
            names_in_result: true,
            bounds: caller.recent.bounds.of(&view.bounds),
            scan: view.bounds.scan(),
            timeout: binding.server.timeout,
            latest,
            left: ClientLeft::default(),
        });
        let mut admitted = Self::new(decision, (binding, view), cut, deadline);
        admitted.resources.permits.extend(permit);
        let Self {
            decision, progress, ..
        } = &mut admitted;
        reply_rules::apply(decision, progress, &binding.server, ResponseKind::Unknown);
        let call = Call {
            body: Bytes::new(),
            expects: None,
            headers,
            deadline: None,
            timeout: binding.server.timeout,
            latest,
        };
        admitted.aim(target, call, protocol, None);
        Ok(admitted)
    }

    /// A request for the state or the result of a task is under the stops and the rules of the tool
    /// whose call began that task.
    pub(super) async fn check_task(
        &mut self,
        view: &View,
        binding: &Binding,
        tool: Option<Box<str>>,
        request: RequestId,
    ) -> Result<(), LocalReply> {
        detached::find_tool(&self.decision, &self.progress.cut);
        if let Some(stops) = &view.stops {
            detached::check_stops(&self.decision, stops, request).await?;
        }
        // While the tool is not known, the result keeps the rules of all tools.
        if let Some(tool) = tool {
            let response = ResponseKind::OfTask(tool);
            reply_rules::apply(
                &self.decision,
                &mut self.progress,
                &binding.server,
                response,
            );
        }
        Ok(())
    }

    #[inline]
    fn new(
        decision: Rc<Decision>,
        (binding, view): (&Binding, &View),
        cut: CutWatch,
        deadline: Instant,
    ) -> Self {
        let recent = &decision.caller.recent.policy;
        let policy = binding.policy.as_ref().map(|policy| recent.of(policy));
        Self {
            progress: boxed(|| ReplyProgress::new(view.revision, policy, cut, deadline)),
            resources: boxed(CallResources::default),
            decision,
        }
    }

    /// Leaves the call for `forward`. Without a `message`, the client opens its session's stream.
    #[inline]
    fn aim(
        &mut self,
        target: Target,
        call: Call,
        protocol: &ClientProtocol,
        message: Option<&Envelope<'_>>,
    ) {
        let parts = (&self.decision, self.progress.policy.as_deref());
        let outgoing = outgoing::of(parts, &mut self.resources, target, call, protocol, message);
        self.resources.outgoing = Some(outgoing);
    }

    /// The bytes that the server is sent.
    #[inline]
    fn edited(
        &mut self,
        message: &Message<'_>,
        binding: &Binding,
        counts_calls: bool,
        recorder: &mut Recorder,
    ) -> Result<Bytes, LocalReply> {
        let decision = &*self.decision;
        let envelope = message.envelope;
        let mut edits = Edits::of(envelope, decision.scan);
        let direct = message.target.direct();
        if let (ExchangeKind::Initialize, None, Some(Session { version, .. })) =
            (&decision.kind, direct, &decision.session)
            && (envelope.initialize_version()).is_some_and(|named| named != *version)
        {
            edits.apply(|message, bounds| {
                let sender = Sender::Client;
                Some(splice::with_initialize_version(
                    message, version, bounds, sender,
                ))
            });
        }
        edits.narrow(decision.era, binding, counts_calls);
        if !decision.calls_tool {
            edits.cap_subscription();
        }
        if decision.caller.is_member && !decision.calls_tool {
            edits.unname(naming(&decision.caller));
        }
        if let Some(connection) = direct.filter(|_| !decision.path.is_translated) {
            let has_server_session = connection.session_id().is_some();
            edits.keep_ids_apart(decision, &mut self.resources, has_server_session);
            if decision.path.generation.is_some() && envelope.method.is_empty() {
                edits.unmark();
            }
        }
        if recorder.trace().is_some() {
            edits.carry_trace(recorder, &message.target);
        }
        if !decision.path.is_translated {
            return edits.finish(message.bytes);
        }
        edits.translate(decision, binding.policy.as_deref());
        // This copy is kept for further rounds.
        Ok(decision.caller.bytes.counted(edits.finish(message.bytes)?))
    }

    #[inline]
    fn call(
        &self,
        context: &RequestContext,
        message: &Message<'_>,
        body: Bytes,
        param_source: ParamSource,
    ) -> Result<Call, LocalReply> {
        let decision = &*self.decision;
        let deadline = if decision.path.may_be_asked {
            decision.latest
        } else {
            self.progress.deadline
        };
        let progress_token = message.envelope.progress_token;
        Ok(Call {
            headers: self.headers(context, message, param_source)?,
            body,
            expects: decision.id.clone().map(|id| ExpectedReply {
                id,
                progress_token: progress_token.map(|token| part_of(message.bytes, token)),
                is_initialize: matches!(decision.kind, ExchangeKind::Initialize),
                is_list: matches!(decision.kind, ExchangeKind::List { .. }),
            }),
            // Without a deadline, a process would get its usual timeout between two events.
            deadline: (!matches!(decision.kind, ExchangeKind::Listen { .. })).then_some(deadline),
            timeout: decision.timeout,
            latest: decision.latest,
        })
    }

    #[inline]
    fn headers(
        &self,
        context: &RequestContext,
        message: &Message<'_>,
        param_source: ParamSource,
    ) -> Result<Fields, LocalReply> {
        let decision = &*self.decision;
        let caller = &decision.caller;
        let envelope = message.envelope;
        let opens = matches!(decision.kind, ExchangeKind::Initialize);
        let session = decision.session.as_ref().filter(|_| !opens);
        let version = session.map(|session| session.version);
        let mut headers = headers::up(&context.headers, decision.era, version);
        if let Some(prepared) = message.prepared {
            prepared.replace_headers(envelope, &mut headers);
        }
        if param_source == ParamSource::Client {
            outgoing::pass_param_headers(decision, envelope, &context.headers, &mut headers);
        }
        let has_own_headers = decision.era == Era::Modern && param_source != ParamSource::Gateway;
        if decision.calls_tool && has_own_headers && message.target.is_bridge() {
            outgoing::check_param_headers(decision, envelope, &headers)?;
        } else if caller.is_member && envelope.mcp_method().is_about_tasks() {
            let own = mcp::mirrored_name(envelope);
            let own = own.as_deref().and_then(|id| naming(caller).own_id(id));
            headers::rename(&mut headers, own);
        }
        Ok(headers)
    }
}

/// Whether other grants can name the tasks of a connection. Nobody else reaches those of a
/// session's own process.
pub(super) fn shares_tasks(direct: Option<&Connection>) -> bool {
    !direct.is_some_and(Connection::is_held)
}

/// The first deadline of an exchange that begins now, and the latest that progress can lead to.
#[inline]
fn deadlines(kind: &ExchangeKind, binding: &Binding, view: &View) -> (Instant, Instant) {
    let life = if kind.is_endless() {
        view.bounds.session_life
    } else {
        binding.server.timeout
    };
    let now = clock::instant();
    (now + life, now + life.max(view.bounds.call_life))
}

/// A slice would keep a large body until the reply has ended, so a part of one is copied.
#[inline]
fn part_of(body: &Bytes, part: &[u8]) -> Bytes {
    if body.len() > UNCOUNTED_BYTES {
        Bytes::copy_from_slice(part)
    } else {
        body.slice_ref(part)
    }
}

#[cold]
fn asks_for_events(request: &Envelope<'_>) -> bool {
    target_of(request).is_some_and(|target| target.kind == TargetKind::Event)
}

fn naming(caller: &Caller) -> Naming<'_> {
    Naming {
        server: &caller.server,
        in_requests: true,
        in_result: true,
    }
}

/// Whether the result may name a task or a question. A Modern client that declares nothing gets
/// neither.
fn may_get_ids(request: &Envelope<'_>) -> bool {
    request.task
        || request.mcp_method().is_about_tasks()
        || (request.capabilities).is_some_and(|declared| declared != b"{}")
}

/// Whether the server may ask the client's user something while this request stays open.
#[inline]
fn may_be_asked(message: &Message<'_>) -> bool {
    let is_asked = match &message.protocol.session {
        Some(session) => session.capabilities.may_be_asked(),
        None => {
            let stays_open =
                message.target.is_legacy_bridge() || matches!(message.target, Target::Waiting(_));
            stays_open
                && message
                    .protocol
                    .capabilities(Some(message.envelope))
                    .may_be_asked()
        }
    };
    is_asked && bridge::may_ask(message.envelope.method)
}

/// See [`ServerPath::may_send_events`]. A Modern client is asked in a response, and the question
/// arises only where the gateway assembles the reply.
#[inline]
fn may_send_events(message: &Message<'_>) -> bool {
    message.envelope.progress_token.is_some()
        || match &message.protocol.session {
            Some(session) => session.capabilities.bits != 0,
            None => message.target.is_bridge() && LogLevel::of(message.envelope).is_some(),
        }
}

/// Whether a message may be the answer to an elicitation or to sampling. Those to `ping` and
/// `roots/list` are not.
fn answers_user(message: &Envelope<'_>) -> bool {
    message.method.is_empty()
        && message.result != Some(b"{}")
        && message.result_member("roots").is_none()
}

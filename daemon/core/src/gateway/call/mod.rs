//! A message's way from the route to the reply.
//!
//! [`begin`] routes a message and decides about it, which gives the [`NextStep`]. [`finish`] takes that step, and begins anew if
//! the message was not executed and needs another route. A message that must wait goes on in `hold`.

mod attempt;
pub mod facts;
mod hold;
mod lost;
pub mod own_stream;
mod room;

use super::{
    caller::identify,
    decide::{
        self, Admitted, Message, Ruling,
        checks::MissingFact,
        prepare::{self, Prepared},
    },
    reply::body::ResponseBody,
    request::{
        context::{NeededFact, RequestContext},
        error::{self, LocalReply},
        record::Recorder,
        scan,
        state::{SharedState, Worker},
        stopped,
    },
    route::{self, ClientProtocol, OwnMessage, Route, Target},
    send::pass::{self, PassError, Passed},
};
use crate::servers::sessions::Whereabouts;
use attempt::exchange;
use bytes::Bytes;
use daemon_base::{
    budget::UNCOUNTED_BYTES,
    clock,
    heap::{apart, rarely},
    metrics::Stage,
    net::http_io::Response,
};
use http::Method;
use proto::{audit::Rejection, held::Progress, mcp::Capabilities, scan::Envelope};
use proto_ledger::id::NodeId;
use std::{pin::pin, rc::Rc, time::Duration};

/// How often a request is routed at most. A node may have to learn a server's era, then that its session has moved.
const ROUTES_MAX: usize = 5;
/// How many facts one request waits for at most: each once, and again after a change of the view.
const FACTS_MAX: usize = 16;
/// For how long a large body is kept in case that it needs another route. Servers say so at once,
/// but may work for long. A busy server may reject an era late, so a body is kept to its end while
/// that is in doubt.
const BODY_KEPT: Duration = Duration::from_secs(1);

/// Rejected requests of one grant in a minute that have an audit record each. The others are counted, as rejections of
/// unidentified requests are: otherwise a grant could rotate the records of all others away.
const REJECTIONS_RECORDED: usize = 600;

pub enum Request {
    Message(Bytes),
    /// GET or DELETE.
    Stream(Method),
}

/// What follows the decision.
pub enum NextStep {
    Forward(Admitted),
    Pass(Box<ForOtherNode>),
    Wait(MissingFact),
}

/// A request for another node.
pub struct ForOtherNode {
    node: NodeId,
    /// See [`Route::Node`].
    found_by: Option<Capabilities>,
    protocol: ClientProtocol,
    id: Option<Bytes>,
    is_endless: bool,
}

/// A request whose route has turned out to be wrong.
struct Misrouted {
    recorder: Box<Recorder>,
    id: Option<Bytes>,
    /// The reply to a tool call that must not be sent again. Without one, nothing was executed,
    /// and the request takes another route.
    final_reply: Option<Box<LocalReply>>,
}

type Attempt = Result<Response<ResponseBody>, Misrouted>;

/// The whole way of a request to one server.
pub async fn run(
    worker: &Rc<Worker>,
    context: &mut RequestContext,
    request: Request,
    mut recorder: Box<Recorder>,
) -> Response<ResponseBody> {
    let next = begin_request(worker, context, &request, &mut recorder).await;
    finish(worker, context, request, next, recorder).await
}

async fn begin_request(
    worker: &Rc<Worker>,
    context: &mut RequestContext,
    request: &Request,
    recorder: &mut Recorder,
) -> Result<NextStep, LocalReply> {
    match (
        begin_once(worker, context, request, recorder).await,
        request,
    ) {
        (next @ Ok(NextStep::Wait(MissingFact::Fact(_))), Request::Message(body)) => {
            rarely(|| with_facts(worker, context, body, next, recorder)).await
        }
        (next, _) => next,
    }
}

/// Gets the facts that a decision lacks, and decides again, until it lacks none.
async fn with_facts(
    worker: &Rc<Worker>,
    context: &mut RequestContext,
    body: &Bytes,
    mut next: Result<NextStep, LocalReply>,
    recorder: &mut Recorder,
) -> Result<NextStep, LocalReply> {
    let shared = &worker.shared;
    let mut waiter = room::Waiter::default();
    let mut learnt = 0;
    while let Ok(NextStep::Wait(MissingFact::Fact(fact))) = next {
        context.take_permit();
        let known = if let NeededFact::Room(room) = *fact {
            // The time of the wait bounds these, and each begins the facts anew.
            learnt = 0;
            Box::pin(waiter.wait(shared, context, *room, body, recorder)).await
        } else if learnt < FACTS_MAX {
            learnt += 1;
            facts::learn(worker, context, *fact, body, recorder.request()).await;
            Ok(())
        } else {
            let message = scan::read_one(shared, context, body);
            message.and_then(|message| Err(error::MOVED.reply(message.request_id())))
        };
        next = match known {
            Ok(()) => begin_once(worker, context, &Request::Message(body.clone()), recorder).await,
            Err(reply) => Err(reply),
        };
    }
    waiter.end(shared, context);
    next
}

async fn begin_once(
    worker: &Rc<Worker>,
    context: &mut RequestContext,
    request: &Request,
    recorder: &mut Recorder,
) -> Result<NextStep, LocalReply> {
    let shared = &worker.shared;
    context.set_now(clock::now());
    context.take_permit();
    let verb = match request {
        Request::Stream(verb) => verb,
        Request::Message(body) => {
            let message = scan::read_one(shared, context, body)?;
            return begin(worker, context, &message, body, recorder).await;
        }
    };
    identify::refresh(shared, context)?;
    let protocol = ClientProtocol::of_stream(route::stream_session(shared, context)?);
    recorder.protocol(protocol.era, protocol.session.as_ref());
    let is_endless = verb == Method::GET;
    if is_endless {
        stopped::check_stream(shared, &context.caller, recorder.request())?;
    }
    match rarely(|| route::route_stream(worker, context, verb, &protocol)).await? {
        Route::Node(node, found_by) => Ok(NextStep::Pass(
            ForOtherNode {
                node,
                found_by,
                protocol,
                id: None,
                is_endless,
            }
            .into(),
        )),
        Route::Here(target) => {
            context.permit.take_if(|_| is_endless);
            decide::decide_stream(worker, context, protocol, target, recorder)
                .map(NextStep::Forward)
        }
    }
}

/// Routes a message and decides about it.
pub async fn begin(
    worker: &Rc<Worker>,
    context: &mut RequestContext,
    envelope: &Envelope<'_>,
    body: &Bytes,
    recorder: &mut Recorder,
) -> Result<NextStep, LocalReply> {
    let protocol = protocol(&worker.shared, context, envelope, recorder)?;
    decide(worker, context, envelope, body, protocol, recorder).await
}

/// Notes a message in its record, and finds its era and its session.
#[inline]
pub fn protocol(
    shared: &SharedState,
    context: &mut RequestContext,
    envelope: &Envelope<'_>,
    recorder: &mut Recorder,
) -> Result<ClientProtocol, LocalReply> {
    recorder.message(envelope, context.batch_index);
    identify::refresh(shared, context)?;
    let protocol = route::protocol(shared, context, envelope)?;
    recorder.protocol(protocol.era, protocol.session.as_ref());
    if let (Some(session), Some(id)) = (&protocol.session, envelope.cancelled_request_id()) {
        shared
            .sessions
            .cancellations
            .note(session.key, Some(id), context.began_ns);
    }
    Ok(protocol)
}

/// Routes a message whose [`protocol`] is known, and decides about it.
pub async fn decide(
    worker: &Rc<Worker>,
    context: &mut RequestContext,
    envelope: &Envelope<'_>,
    body: &Bytes,
    protocol: ClientProtocol,
    recorder: &mut Recorder,
) -> Result<NextStep, LocalReply> {
    if envelope.request_state && context.clearance.is_none() && Progress::is_in(envelope) {
        return Ok(NextStep::Wait(MissingFact::SealedState));
    }
    let has_rules = context.view.rules.any || context.caller.hides_credentials();
    if has_rules && prepare::is_needed(&worker.shared, context, envelope) {
        return apart(|| prepare_and_decide(worker, context, envelope, body, protocol, recorder))
            .await;
    }
    route_and_decide(worker, context, (envelope, body), None, protocol, recorder).await
}

/// Decides about a call as `prepare` leaves it. A later decision, and another node, begin again
/// with the call as it was sent.
async fn prepare_and_decide(
    worker: &Rc<Worker>,
    context: &mut RequestContext,
    sent: &Envelope<'_>,
    body: &Bytes,
    protocol: ClientProtocol,
    recorder: &mut Recorder,
) -> Result<NextStep, LocalReply> {
    let mut prepared = prepare::message(&worker.shared, context, sent, body).await;
    prepared.note_in(recorder);
    context.set_now(clock::now());
    let edited;
    let message = match &prepared.body {
        None => (sent, body),
        Some(body) => {
            edited = scan::read_one(&worker.shared, context, body)?;
            recorder.renamed(&edited);
            (&edited, body)
        }
    };
    route_and_decide(
        worker,
        context,
        message,
        Some(&prepared),
        protocol,
        recorder,
    )
    .await
}

async fn route_and_decide(
    worker: &Rc<Worker>,
    context: &mut RequestContext,
    (envelope, body): (&Envelope<'_>, &Bytes),
    prepared: Option<&Prepared>,
    protocol: ClientProtocol,
    recorder: &mut Recorder,
) -> Result<NextStep, LocalReply> {
    let shared = &worker.shared;
    let answered = envelope
        .method
        .is_empty()
        .then(|| route::of_answer(shared, context, envelope, &protocol));
    let route = match answered
        .flatten()
        .or_else(|| route::direct(worker, context, envelope, &protocol))
    {
        Some(route) => route,
        None => {
            // This route may start a process, open a session, or lead to a node that has not heard of a stop.
            let message = (envelope, protocol.era);
            stopped::check(
                shared,
                &context.view,
                &context.caller,
                message,
                recorder.request(),
            )?;
            rarely(|| route::route(worker, context, envelope, &protocol)).await?
        }
    };
    let mut target = match route {
        Route::Here(target) => target,
        Route::Node(node, found_by) => {
            let id = envelope.request_id().map(Bytes::copy_from_slice);
            let is_endless = envelope.mcp_method().is_endless();
            return Ok(NextStep::Pass(
                ForOtherNode {
                    node,
                    found_by,
                    protocol,
                    id,
                    is_endless,
                }
                .into(),
            ));
        }
    };
    if envelope.method.is_empty() && protocol.answers_lost_session(context, envelope, &target) {
        target = Target::Gateway(OwnMessage::Other);
    }
    let mut is_for_all = protocol.session.is_some()
        && matches!(
            target,
            Target::Gateway(OwnMessage::Cancel(_) | OwnMessage::SetLevel(_))
        );
    if let (Some(id), Some(session)) = (envelope.cancelled_request_id(), &protocol.session)
        && let Some(connection) = target.direct()
    {
        shared.waiting.cancel(session.key, id);
        is_for_all = match connection.session_id() {
            // Only the node that has sent the request knows its tag.
            Some(_) => {
                shared.peers.are_possible()
                    && shared.sessions.requests.tag_of(session, id).is_none()
            }
            None => shared.peers.are_possible() && !connection.is_held(),
        };
        if is_for_all && context.connection.via.is_some() {
            target = Target::Gateway(OwnMessage::Other);
        }
    }
    let mut message = Message {
        envelope,
        bytes: body,
        protocol,
        target,
        permit: context.permit.take(),
        prepared,
    };
    let ruling = decide::decide(worker, context, &mut message, recorder).await;
    let took_ns = recorder.decided().saturating_sub(context.read_ns);
    shared.metrics.stage(Stage::Decide, took_ns);
    let admitted = match ruling? {
        Ruling::Admit(admitted) => admitted,
        Ruling::Wait(need) => return Ok(NextStep::Wait(need)),
    };
    route::note_admitted(worker, context, envelope, &message.protocol);
    if is_for_all {
        rarely(|| pass::to_all_nodes(shared, context, body)).await;
    }
    Ok(NextStep::Forward(admitted))
}

/// What follows a decision: the server's reply, another node's, or the gateway's own.
pub async fn finish(
    worker: &Rc<Worker>,
    context: &mut RequestContext,
    request: Request,
    mut next: Result<NextStep, LocalReply>,
    mut recorder: Box<Recorder>,
) -> Response<ResponseBody> {
    let (shared, mut routes) = (&worker.shared, 1);
    let is_large = matches!(&request, Request::Message(body) if body.len() > UNCOUNTED_BYTES);
    let mut kept = Some(request);
    loop {
        let attempt = match (next, &kept) {
            (Ok(NextStep::Forward(admitted)), _) if is_large && !admitted.guesses_era() => {
                let attempt = exchange(admitted, recorder, || ());
                apart(|| forgetting(&mut kept, attempt)).await
            }
            (Ok(NextStep::Forward(admitted)), _) => exchange(admitted, recorder, || ()).await,
            (Ok(NextStep::Pass(to)), Some(request)) => {
                rarely(|| pass_on(worker, context, request, *to, recorder)).await
            }
            (Ok(NextStep::Pass(to)), None) => Err(Misrouted {
                recorder,
                id: to.id,
                final_reply: None,
            }),
            (waits @ Ok(NextStep::Wait(MissingFact::Fact(_))), Some(Request::Message(body))) => {
                next = rarely(|| with_facts(worker, context, body, waits, &mut recorder)).await;
                continue;
            }
            (Ok(NextStep::Wait(need)), Some(Request::Message(body))) => {
                return rarely(|| hold::run(worker, context, body.clone(), need, recorder)).await;
            }
            (Ok(NextStep::Wait(_)), Some(Request::Stream(_)) | None) => {
                return reject(shared, context, recorder, error::INTERNAL.reply(None));
            }
            (Err(reply), _) => return reject(shared, context, recorder, reply),
        };
        let again = match attempt {
            Ok(response) => return response,
            Err(again) => again,
        };
        (recorder, routes) = (again.recorder, routes + 1);
        if let Some(reply) = again.final_reply {
            let reply = match &kept {
                Some(call) => rarely(|| lost::renew_session(worker, context, call, *reply)).await,
                None => *reply,
            };
            return reject(shared, context, recorder, reply);
        }
        next = match &kept {
            _ if routes > ROUTES_MAX => Err(error::SESSION_GONE.reply(again.id.as_deref())),
            Some(request) => {
                rarely(|| begin_request(worker, context, request, &mut recorder)).await
            }
            None => Err(error::MOVED.reply(again.id.as_deref())),
        };
    }
}

/// Frees the request if the attempt takes long.
async fn forgetting(
    request: &mut Option<Request>,
    attempt: impl Future<Output = Attempt>,
) -> Attempt {
    let mut attempt = pin!(attempt);
    if let Ok(attempted) = tokio::time::timeout(BODY_KEPT, &mut attempt).await {
        return attempted;
    }
    *request = None;
    attempt.await
}

async fn pass_on(
    worker: &Rc<Worker>,
    context: &mut RequestContext,
    request: &Request,
    to: ForOtherNode,
    recorder: Box<Recorder>,
) -> Attempt {
    let (shared, id) = (&worker.shared, to.id.as_deref());
    let (verb, body) = match request {
        Request::Message(body) => (&Method::POST, body.clone()),
        Request::Stream(verb) => (verb, Bytes::new()),
    };
    let continues_call = to.found_by.is_none() || id.is_none();
    let passed = Passed {
        verb,
        path: context.caller.path(),
        body,
        id: to.id.clone(),
        is_endless: to.is_endless,
        continues_call,
    };
    let permit = context.permit.take();
    let owner = to
        .found_by
        .as_ref()
        .map(|capabilities| to.protocol.owner(context, capabilities));
    let session = owner.zip(worker.access(&context.caller, &context.view.bounds));
    let has_moved = async {
        let Some((owner, access)) = &session else {
            return false;
        };
        !matches!(shared.sessions.current(*owner, access).await, Some(Whereabouts::Node(node)) if node == to.node)
    };
    let passing = pass::to_node(worker, context, permit, to.node, passed, has_moved);
    let (failure, recorder) = match recorder.passing(passing).await {
        Ok(response) => return Ok(response),
        Err(failed) => failed,
    };
    let row = match (failure, session) {
        (PassError::Gone, Some((owner, access))) => {
            shared.sessions.lose_node(owner, &access, to.node);
            return Err(Misrouted {
                recorder,
                id: to.id,
                final_reply: None,
            });
        }
        (PassError::Gone, ..) => error::NODE_LOST,
        (PassError::Failed(row), ..) => row,
    };
    Ok(reject(shared, context, recorder, row.reply(id)))
}

/// Ends a request with a reply of the gateway.
#[cold]
pub fn reject(
    shared: &SharedState,
    context: &RequestContext,
    mut recorder: Box<Recorder>,
    reply: LocalReply,
) -> Response<ResponseBody> {
    recorder.answered(&reply);
    let grant = &context.caller.grant.id;
    if shared.rejections.count(grant, context.now) > REJECTIONS_RECORDED {
        recorder.write_nothing();
        let path = context.caller.path();
        let (source, status) = (context.connection.peer.ip(), reply.status.as_u16());
        let unix_ms = context.now.unix_ms;
        let mut rejection = Rejection::new(unix_ms, reply.label, source, &path, status);
        rejection.grant = Some(grant.clone());
        shared.audit.count_rejection(rejection);
    }
    identify::respond_to(context, reply)
}

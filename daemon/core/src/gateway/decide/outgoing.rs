//! Turns a checked message and its target into what is sent: the headers, the translation for a Modern server, and what a shared
//! connection must know of its client.

use super::{Message, checks::follows_inner_calls};
use crate::{
    gateway::{
        exchange::{
            CallResources, Continuation, Decision, Outgoing, affinity, rounds::Rounds,
            webhook::Unsubscription,
        },
        request::{
            access::Caller,
            context::RequestContext,
            error::{self, LocalReply},
            state::{SharedState, Worker},
        },
        route::{ClientProtocol, Target},
    },
    servers::{
        catalog::{ListConnection, PageRequest},
        sessions::{Access, ServerLink, ServerRoute, Session, Ticket},
        upstream::{Call, Connection, Context, bridge::Requester, client::Client},
    },
};
use daemon_base::{
    clock,
    view::{Binding, View},
};
use foldhash::quality::FixedState;
use proto::{
    generation::{Generation, OWN_STREAM},
    http1::{Field, FieldName, Fields},
    mcp::{
        self, Capabilities, DefinitionKind, Era, MODERN, Method, Named,
        bridge::{self, LogLevel},
        params::{self, ParamHeader},
    },
    policy::Policy,
    scan::{self, Envelope, Sender, Value, value::Type},
};
use std::{hash::BuildHasher, rc::Rc, time::Duration};
use tokio::time::timeout;

/// How long a call waits for the schema by which its client's headers are checked.
const SCHEMA_WAIT: Duration = Duration::from_secs(2);
/// Arguments with more members are not searched for the value of a header without a mark.
const SEARCHED_MEMBERS_MAX: usize = 256;

/// The request that stands for a session's own stream on a shared connection.
pub const LISTEN: &str = "subscriptions/listen";

/// What `forward` does with a call. Without a `message`, the client opens its session's stream.
#[inline]
pub fn of(
    (decision, policy): (&Rc<Decision>, Option<&Policy>),
    resources: &mut CallResources,
    target: Target,
    mut call: Call,
    protocol: &ClientProtocol,
    message: Option<&Envelope<'_>>,
) -> Outgoing {
    let server_route = match target {
        Target::Server(server_route) => server_route,
        Target::Initialize => return Outgoing::Initialize(call),
        Target::End(server_route) => return Outgoing::End(server_route),
        Target::Waiting(key) => return Outgoing::Answer(key, call),
        Target::Gateway(own) => return Outgoing::Own(own, message.map(|_| call.body)),
        Target::Unavailable(why) => return Outgoing::Unavailable(why),
    };
    let ServerRoute {
        link,
        version,
        permit,
        first_call,
        ..
    } = server_route;
    resources.permits.extend(permit);
    resources.first_call = first_call.filter(|_| decision.calls_tool);
    if let Some(message) = message.filter(|_| decision.path.is_translated) {
        make_modern(&mut call.headers, message);
        if bridge::may_ask(message.method) {
            let rounds = Rounds::new(link.clone(), call.clone());
            resources.continuation = Some(Continuation::Rounds(rounds).into());
        }
    }
    if !decision.calls_tool
        && message.is_some_and(|message| message.mcp_method() == Method::EventsSubscribe)
    {
        resources.unsubscription = Some(unsubscription((decision, policy), &link, &call, protocol));
    }
    let connection = match link {
        ServerLink::Direct(connection) => connection,
        ServerLink::Bridge(bridge) if decision.path.is_translated => {
            let requester = Requester {
                method: message.map_or(LISTEN, |message| message.method).into(),
                ..translated_requester(decision)()
            };
            return Outgoing::Bridged(Box::new((bridge, call, requester)));
        }
        ServerLink::Bridge(bridge) => {
            if message.is_none() {
                call.body = mcp::request("0", LISTEN, &bridge::all_list_changes()).into();
            }
            let requester = requester(decision, policy, protocol, message);
            return Outgoing::Bridged(Box::new((bridge, call, requester)));
        }
    };
    // The client has negotiated its version with the gateway, and the server may have chosen another.
    if let Some(version) = version.filter(|_| decision.path.client.is_some()) {
        call.headers.insert(FieldName::McpProtocolVersion, version);
    }
    match message {
        Some(message)
            if connection.without_affinity().is_some() && affinity::continues(message) =>
        {
            Outgoing::Continued(connection, call)
        }
        Some(_) => Outgoing::Call(connection, call),
        None => Outgoing::Stream(connection, call.headers),
    }
}

#[cold]
fn unsubscription(
    (decision, policy): (&Rc<Decision>, Option<&Policy>),
    link: &ServerLink,
    subscription: &Call,
    protocol: &ClientProtocol,
) -> Box<Unsubscription> {
    Box::new(Unsubscription {
        link: link.clone(),
        call: subscription.clone(),
        requester: if decision.path.is_translated {
            translated_requester(decision)()
        } else {
            requester(decision, policy, protocol, None)
        },
    })
}

/// The session's own connection, if a message goes over it as it is.
#[inline]
pub fn client(
    target: &Target,
    caller: &Caller,
    session: Option<&Session>,
    is_translated: bool,
) -> Option<Client> {
    let session = session.filter(|_| !is_translated)?;
    let Target::Server(ServerRoute {
        link: ServerLink::Direct(connection),
        version,
        ..
    }) = target
    else {
        return None;
    };
    let (server, _) = caller.upstream.as_ref()?;
    let version = version.unwrap_or(session.version);
    Some(Client::new(connection.clone(), version, server))
}

/// Gives a GET the server's own id of the client's last event, and returns whether it is for the
/// session's own stream. If a lost session has sent that event, the session's own stream begins
/// afresh, and the stream of a call is refused.
pub fn resume(
    generation: Option<Generation>,
    last_event: Option<&str>,
    headers: &mut Fields,
) -> Result<bool, LocalReply> {
    let Some(last_event) = last_event.filter(|id| !id.is_empty()) else {
        return Ok(true);
    };
    let is_own_stream = last_event.starts_with(OWN_STREAM);
    let id = last_event.strip_prefix(OWN_STREAM).unwrap_or(last_event);
    match generation.map_or(Some(id), |generation| generation.own_event(id)) {
        Some(own) => headers.insert(FieldName::LastEventId, own),
        None if is_own_stream => headers.remove(FieldName::LastEventId),
        None => return Err(error::STREAM_LOST.reply(None)),
    }
    Ok(is_own_stream)
}

#[inline(never)]
fn make_modern(headers: &mut Fields, request: &Envelope<'_>) {
    headers.remove(FieldName::LastEventId);
    headers.insert(FieldName::McpProtocolVersion, MODERN[0]);
    match request.method {
        "tools/call" => headers.insert(FieldName::McpMethod, "tools/call"),
        method => headers.insert(FieldName::McpMethod, &mcp::encode_header(method)),
    }
    if let Some(name) = mcp::mirrored_name(request) {
        headers.insert(FieldName::McpName, &mcp::encode_header(&name));
    }
}

/// The level from which a session gets log messages where its `logging/setLevel` does not reach the server.
pub fn log_level(
    decision: &Decision,
    policy: Option<&Policy>,
    session: &Session,
) -> Option<LogLevel> {
    let level = decision.shared().sessions.log_level(session)?;
    // At an endpoint for several servers the level was set for all, whatever each one's policy says.
    policy?
        .check_method("logging/setLevel")
        .is_ok()
        .then_some(level)
}

#[cold]
fn requester(
    decision: &Decision,
    policy: Option<&Policy>,
    protocol: &ClientProtocol,
    message: Option<&Envelope<'_>>,
) -> Requester {
    let capabilities = protocol.capabilities(message);
    let is_asked =
        |message: &&Envelope<'_>| capabilities.bits != 0 && bridge::may_ask(message.method);
    let purpose = message
        .filter(is_asked)
        .map(|message| protocol.purpose(message));
    Requester {
        method: message.map_or(LISTEN, |message| message.method).into(),
        era: protocol.era,
        log_level: match &protocol.session {
            Some(session) => log_level(decision, policy, session),
            None => message.and_then(LogLevel::of),
        },
        may_subscribe: policy
            .is_some_and(|policy| policy.check_method("resources/subscribe").is_ok()),
        session: protocol.session.as_ref().map(|session| session.key),
        has_tasks: protocol.era == Era::Legacy && decision.caller.is_member,
        ..plain_requester(decision, capabilities, purpose.unwrap_or_default())
    }
}

/// A translated request is a Modern one for a shared connection. The exchange keeps its permits and hears of its cancellation.
#[cold]
pub fn translated_requester(decision: &Rc<Decision>) -> impl Fn() -> Requester + use<> {
    let decision = decision.clone();
    move || {
        let session = &decision.session;
        let capabilities = session.as_ref().map(|session| session.capabilities.clone());
        let purpose = session.iter().flat_map(|session| session.key.to_le_bytes());
        Requester {
            log_level: Some(LogLevel::DEBUG),
            ..plain_requester(
                &decision,
                capabilities.unwrap_or_default(),
                purpose.collect(),
            )
        }
    }
}

/// `purpose` is what an answer must have in common with the request: see [`ClientProtocol::purpose`].
fn plain_requester(decision: &Decision, capabilities: Capabilities, purpose: Vec<u8>) -> Requester {
    let shared = decision.worker.shared.clone();
    let caller = decision.caller.clone();
    Requester {
        method: "tools/call".into(),
        era: Era::Modern,
        capabilities,
        log_level: None,
        may_subscribe: false,
        session: None,
        has_tasks: false,
        waiting: shared.waiting.clone(),
        permits: Box::new(()),
        ticket: Box::new(move |key| {
            let ticket = Ticket {
                node: shared.peers.own(),
                key,
                server: caller.server.to_string(),
            };
            ticket.seal(shared.holder(&caller, clock::now()), &purpose)
        }),
    }
}

/// Calls `each` with the `Mcp-Param-*` headers that the tool of a call declares. `None`: no list has shown that tool.
fn with_declared<T>(
    shared: &SharedState,
    caller: &Caller,
    call: &Envelope<'_>,
    each: impl FnOnce(&[ParamHeader]) -> T,
) -> Option<T> {
    let snapshot = caller.any_snapshot(&shared.catalog);
    Some(each(
        snapshot.of_account(call.name.as_deref()?)?.param_headers(),
    ))
}

/// Whose `Mcp-Param-*` headers a server gets.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum ParamSource {
    #[default]
    Nobody,
    Client,
    /// The client is Legacy or cannot send them, or a rule has changed its arguments.
    Gateway,
}

#[derive(Default)]
pub struct ParamPlan {
    pub source: ParamSource,
    /// The tool's schema is not known, or the client may know a newer one.
    pub needs_list: bool,
}

impl ParamPlan {
    /// Lists the server's tools, except after a list that did not help. A call that has its
    /// client's headers can do without the list, so it waits only briefly.
    pub(super) async fn learn_schema(
        &self,
        worker: &Worker,
        caller: &Caller,
        call: &Envelope<'_>,
        connection: &Connection,
        access: &Access<'_>,
    ) {
        if worker.shared.sessions.has_just_missed_schema(access) {
            return;
        }
        let wait = if self.source == ParamSource::Gateway {
            access.bounds.list_wait
        } else {
            SCHEMA_WAIT
        };
        let context = access.context();
        let listing = learn_tools(worker, caller, connection, &context);
        let is_late = timeout(wait, listing).await.is_err();
        if is_late || with_declared(&worker.shared, caller, call, |_| ()).is_none() {
            worker.shared.sessions.note_missed_schema(access);
        }
    }
}

#[inline]
pub fn plan_param_headers(
    shared: &SharedState,
    context: &RequestContext,
    message: &Message<'_>,
) -> ParamPlan {
    let call = message.envelope;
    let era = message.protocol.era;
    if call.method != "tools/call" {
        let is_for_events = era == Era::Modern && call.mcp_method().names() == Named::Event;
        return ParamPlan {
            source: if is_for_events {
                ParamSource::Client
            } else {
                ParamSource::Nobody
            },
            needs_list: false,
        };
    }
    let is_edited = (message.prepared).is_some_and(|prepared| prepared.has_new_arguments);
    let lacks_headers = is_edited || context.lacks_param_headers;
    if message.target.translates(era) || lacks_headers && era == Era::Modern {
        return ParamPlan {
            source: ParamSource::Gateway,
            needs_list: with_declared(shared, &context.caller, call, |_| ()).is_none(),
        };
    }
    let sent = || params::sent(&context.headers);
    if era == Era::Legacy || sent().next().is_none() {
        return ParamPlan::default();
    }
    let all_agree = with_declared(shared, &context.caller, call, |declared| {
        sent().all(|field| params::agrees(declared, call, field) != Some(false))
    });
    ParamPlan {
        source: ParamSource::Client,
        needs_list: all_agree != Some(true),
    }
}

/// Adds the client's `Mcp-Param-*` headers, as far as they agree with the call.
pub fn pass_param_headers(
    decision: &Decision,
    call: &Envelope<'_>,
    client: &Fields,
    headers: &mut Fields,
) {
    let mut add = |declared: &[ParamHeader]| {
        params::add_checked(declared, call, client, headers);
        let arguments = Value::new(call.arguments.unwrap_or(b"{}"));
        for field in params::sent(client) {
            if headers.named(field.name()).is_none()
                && params::agrees(declared, call, field).is_none()
                && repeats_some_argument(field, arguments)
            {
                headers.append(field);
            }
        }
    };
    if !decision.calls_tool
        || with_declared(decision.shared(), &decision.caller, call, &mut add).is_none()
    {
        add(&[]);
    }
}

/// Whether some argument at any depth has the header's value, and none of its name has another. An
/// object does not count, because a schema may mark `tenant.id` as `Tenant`.
fn repeats_some_argument(field: Field<'_>, arguments: Value<'_>) -> bool {
    let name = field.name().strip_prefix("mcp-param-").unwrap_or_default();
    let mut members = Vec::from_iter(arguments.members().take(SEARCHED_MEMBERS_MAX + 1));
    let mut is_repeated = false;
    for _ in 0..SEARCHED_MEMBERS_MAX {
        let Some((key, value)) = members.pop() else {
            break;
        };
        if value.kind() == Type::Object {
            members.extend(value.members().take(SEARCHED_MEMBERS_MAX));
        } else if mcp::repeats(field.value(), &value) {
            is_repeated = true;
        } else if mcp::names_argument(name, &key) {
            return false;
        }
    }
    is_repeated && members.is_empty()
}

/// Adds the `Mcp-Param-*` headers of a call whose client cannot know them, and returns the digest
/// of the marks that it has gone by.
pub fn add_param_headers(
    shared: &SharedState,
    caller: &Caller,
    call: &Envelope<'_>,
    headers: &mut Fields,
) -> u64 {
    let digest = with_declared(shared, caller, call, |declared| {
        params::add(declared, call, headers);
        digest_of(declared)
    });
    digest.unwrap_or_else(|| digest_of(&[]))
}

/// The digest of the marks that a tool has in the latest list. `None`: no list has shown that tool.
pub fn digest_of_marks(shared: &SharedState, caller: &Caller, tool: &str) -> Option<u64> {
    let snapshot = caller.any_snapshot(&shared.catalog);
    Some(digest_of(snapshot.of_account(tool)?.param_headers()))
}

fn digest_of(marks: &[ParamHeader]) -> u64 {
    FixedState::default().hash_one(marks)
}

/// Rejects a Modern call whose `Mcp-Param-*` headers are wrong, in the place of a server that does not get them.
pub fn check_param_headers(
    decision: &Decision,
    call: &Envelope<'_>,
    headers: &Fields,
) -> Result<(), LocalReply> {
    let wrong = |declared: &[ParamHeader]| {
        let name = params::first_wrong(declared, call, headers)?;
        Some(format!(
            "The header {name} is missing or differs from its argument"
        ))
    };
    match with_declared(decision.shared(), &decision.caller, call, wrong).flatten() {
        None => Ok(()),
        Some(why) => Err(error::PARAM_HEADER.explain(call.id, &why)),
    }
}

/// Asks a Modern server for its tools, whose schemas say which headers their calls need. If that fails, the server will say
/// that a header is missing.
pub async fn learn_tools(
    worker: &Worker,
    caller: &Caller,
    connection: &Connection,
    context: &Context,
) {
    let Some((server, _)) = &caller.upstream else {
        return;
    };
    let catalog = &worker.shared.catalog;
    let requested = PageRequest {
        stamp: catalog.stamp(),
        begins_list: false,
    };
    let note = |page: Vec<u8>| {
        let response = mcp::result(b"0", &page);
        if scan::read(&response, &context.bounds.scan(), Sender::Server).is_ok() {
            // The pins do not see this list, so it must judge no call.
            let key = caller.reader_key(DefinitionKind::Tool, ListConnection::Stateless);
            catalog.note_page(
                &caller.server,
                key.on_any_connection(),
                requested,
                Value::new(&page),
            );
        }
    };
    let _ = Client::new(connection.clone(), MODERN[0], server)
        .list_tools(context, note)
        .await;
}

/// Whether the catalog needs the reply, for the definitions that a policy or its deciders rely on,
/// for the tools that others call, or for the `Mcp-Param-*` headers.
pub fn notes_tools(
    shared: &SharedState,
    caller: &Caller,
    (binding, view): (&Binding, &View),
    direct: Option<&Connection>,
) -> bool {
    let policy = binding.policy.as_ref();
    policy.is_some_and(|policy| {
        policy.reads_arguments()
            || policy.has_posture()
            || policy.names_tools()
            || !policy.uses.result_masks.is_empty()
            || !policy.uses.deciders.is_empty()
    }) || caller.is_member
        || follows_inner_calls(binding, view)
        || shared.tenancy().notes_every_list
        || direct.is_none()
}

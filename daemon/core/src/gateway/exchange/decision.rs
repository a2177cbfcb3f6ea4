//! What was decided about a message. It does not change once the message is admitted.

use super::{ClientLeft, detached::TaskRole};
use crate::{
    gateway::request::{
        access::Caller,
        state::{SharedState, Worker},
        tenancy::Tenancy,
    },
    servers::{
        catalog::{ListConnection, PageRequest},
        sessions::{Claims, Session},
        upstream::{Context, client::Client},
    },
};
use bytes::Bytes;
use daemon_base::{bounds::Bounds, clock, local_arc::LocalArc};
use proto::{
    admit::PaidCall,
    generation::Generation,
    mcp::{DefinitionKind, Era, Method},
    scan::{self, Envelope, Kind, Value},
};
use std::{
    rc::Rc,
    time::{Duration, Instant},
};

pub struct Decision {
    pub worker: Rc<Worker>,
    pub caller: Rc<Caller>,
    pub kind: ExchangeKind,
    /// The request's id as JSON text, as the client wrote it.
    pub id: Option<Bytes>,
    pub era: Era,
    pub session: Option<Session>,
    /// When the client's own request arrived, in nanoseconds of the boot clock.
    pub began_ns: u64,
    pub calls_tool: bool,
    /// What a question of the server would let its client continue.
    pub paid: Option<PaidCall>,
    pub task: TaskRole,
    pub path: ServerPath,
    /// At an endpoint for several servers, the ids in the result get the server's name.
    pub names_in_result: bool,
    pub bounds: LocalArc<Bounds>,
    pub scan: scan::Bounds,
    /// The server's timeout.
    pub timeout: Duration,
    /// Progress moves the deadline up to this time.
    pub latest: Instant,
    /// No part of what was decided. It is kept here because the client's side of the call and the
    /// server's side share the decision anyway.
    pub left: ClientLeft,
}

/// How a message reaches its server.
pub struct ServerPath {
    /// The message is for the server, and not one that the gateway answers itself.
    pub reaches_server: bool,
    /// The connection of a session that gets the message directly, and its version.
    pub client: Option<Client>,
    /// See [`Target::generation`](crate::gateway::route::Target::generation).
    pub generation: Option<Generation>,
    /// For a request that is no call: the connection that takes it, and its place among the lists.
    pub list_origin: Option<Box<(ListConnection, PageRequest)>>,
    /// The client is Legacy and the server Modern.
    pub is_translated: bool,
    /// The server has a session or is a command, so a closed request does not stop its work.
    pub has_state: bool,
    /// The client has asked for progress or logs, or can be asked something before the response.
    pub may_send_events: bool,
    /// The reply may be a task, at a server where other grants could name it.
    pub shares_tasks: bool,
    /// The server may ask the user something while the call is open, so the gateway alone keeps
    /// its deadline.
    pub may_be_asked: bool,
}

/// What kind of message it is, as far as the reply is concerned.
#[derive(Debug)]
pub enum ExchangeKind {
    /// `initialize`: the reply opens the session.
    Initialize,
    /// `tools/list`: the reply is filtered.
    List {
        /// The catalog needs the reply.
        is_noted: bool,
    },
    /// A session's GET stream.
    Stream {
        /// It resumes no call.
        is_own: bool,
    },
    /// `subscriptions/listen`
    Listen {
        /// `params.notifications.toolsListChanged`
        tools: bool,
    },
    /// `events/stream`
    Events,
    /// The end of a session.
    Close,
    /// Any other request.
    Request,
    /// A notification or a response: nothing is awaited.
    Other,
}

impl ExchangeKind {
    /// `is_noted` says whether the catalog needs a list of tools.
    #[inline]
    pub fn of(message: &Envelope<'_>, era: Era, is_noted: impl FnOnce() -> bool) -> Self {
        match (message.method, message.kind) {
            ("initialize", Kind::Request) if era == Era::Legacy => Self::Initialize,
            ("tools/list", Kind::Request) => Self::List {
                is_noted: is_noted(),
            },
            (_, Kind::Request) if message.mcp_method().is_endless() => {
                if message.mcp_method() == Method::EventsStream {
                    return Self::Events;
                }
                let notifications = message
                    .params
                    .map(Value::new)
                    .and_then(|params| params.get("notifications"));
                let tools = notifications
                    .and_then(|wanted| wanted.get("toolsListChanged"))
                    .and_then(|v| v.as_bool());
                Self::Listen {
                    tools: tools == Some(true),
                }
            }
            (_, Kind::Request) => Self::Request,
            _ => Self::Other,
        }
    }
    /// Whether the reply has no end of its own.
    pub fn is_endless(&self) -> bool {
        matches!(
            self,
            Self::Stream { .. } | Self::Listen { .. } | Self::Events
        )
    }
}

impl Decision {
    /// Gives the catalog the result of this request, which is a page of definitions.
    pub fn note_page(&self, kind: DefinitionKind, result: &[u8]) {
        if let Some((connection, requested)) = self.path.list_origin.as_deref() {
            let key = self.caller.reader_key(kind, *connection);
            let catalog = &self.shared().catalog;
            catalog.note_page(&self.caller.server, key, *requested, Value::new(result));
        }
    }

    pub fn shared(&self) -> &SharedState {
        &self.worker.shared
    }

    pub fn tenancy(&self) -> &'static Tenancy {
        self.shared().tenancy()
    }

    pub fn is_own_stream(&self) -> bool {
        matches!(self.kind, ExchangeKind::Stream { is_own: true })
    }

    /// Whether it is the stream of an earlier call, which a client has resumed.
    pub fn resumes_call(&self) -> bool {
        matches!(self.kind, ExchangeKind::Stream { is_own: false })
    }

    pub fn session_key(&self) -> Option<u64> {
        self.session.as_ref().map(|session| session.key)
    }

    pub fn claims(&self) -> Claims {
        let caller = &self.caller;
        (self.shared().sessions).claims(&caller.grant.id, &caller.server)
    }

    /// The name under which a task is claimed: its id as the client knows it.
    pub fn task_name(&self, task: &str) -> String {
        if self.caller.is_member {
            format!("{}:{task}", self.caller.server)
        } else {
            task.to_owned()
        }
    }

    /// When its client has cancelled it or ended its session, in nanoseconds of the boot clock.
    #[inline]
    pub fn cancelled_ns(&self) -> Option<u64> {
        let cancellations = &self.shared().sessions.cancellations;
        cancellations.time_of(self.session_key()?, self.id.as_deref()?, self.began_ns)
    }

    /// The next deadline of a call whose deadline has come, or `None` if its time is over. The
    /// timeout does not run while the call's session has a question open at the server, and the
    /// server has all of it again after the answer.
    pub async fn extended_deadline(&self) -> Option<Instant> {
        let session = self.session_key().filter(|_| self.path.may_be_asked)?;
        let since = self.claims().since_last_question(session).await?;
        let now = clock::instant();
        let deadline = (now + self.timeout.checked_sub(since)?).min(self.latest);
        (deadline > now).then_some(deadline)
    }

    /// What a message of the gateway's own to the server needs.
    pub fn context(&self) -> Context {
        Context {
            upstreams: self.worker.upstreams.clone(),
            bounds: self.shared().bounds(),
            share: Some(self.caller.bytes.clone()),
        }
    }
}

//! What a call holds while its server works.

use super::{rounds::Rounds, webhook::Unsubscription};
use crate::{
    gateway::route::OwnMessage,
    servers::{
        sessions::{Registration, RequestInFlight, ServerLink, ServerRoute, Slot, Unavailable},
        upstream::{
            Call, Connection,
            bridge::{Bridge, Requester},
        },
    },
    state::marks::Working,
};
use bytes::Bytes;
use daemon_base::permit::Permit;
use proto::{held::ForwardedCall, http1::Fields};
use smallvec::SmallVec;
use std::{net::SocketAddr, sync::Arc};

#[derive(Default)]
pub struct CallResources {
    /// What the server is sent, until it is.
    pub outgoing: Option<Outgoing>,
    /// See [`ServerRoute::first_call`].
    pub first_call: Option<Arc<Slot>>,
    /// What follows if a Modern server asks for input.
    pub continuation: Option<Box<Continuation>>,
    /// Where a request was sent that may begin a task, or that asks about one.
    pub link: Option<ServerLink>,
    /// The replica that has replied, if the request had no session that leads there.
    pub address: Option<SocketAddr>,
    /// The id of a request on its session's own connection, until it is answered.
    pub in_session: Option<RequestInFlight>,
    /// Until the reply to a call that is expected to begin a task.
    pub beginning: Option<Box<Registration>>,
    /// A digest of the schema's marks, if the gateway has made the call's `Mcp-Param-*` headers.
    pub param_marks: Option<u64>,
    /// Ends the webhook that the request asks for.
    pub unsubscription: Option<Box<Unsubscription>>,
    /// Keeps the caller's marks alive.
    pub working: Option<Box<Working>>,
    pub permits: SmallVec<Permit, 4>,
}

/// What `forward` does with a message.
pub enum Outgoing {
    Call(Connection, Call),
    /// A call that may belong to the replica of an earlier one.
    Continued(Connection, Call),
    /// Opens the session's stream.
    Stream(Connection, Fields),
    Bridged(Box<(Arc<Bridge>, Call, Requester)>),
    /// Begins a session.
    Initialize(Call),
    /// Ends a session, which may be lost already.
    End(Option<ServerRoute>),
    /// Brings an answer to the call that waits under this key.
    Answer(u128, Call),
    /// The gateway deals with this message itself.
    Own(OwnMessage, Option<Bytes>),
    Unavailable(Box<Unavailable>),
}

/// What the gateway does with a Modern server's request for input.
pub enum Continuation {
    /// It asks a Legacy client, and repeats the request with the answers.
    Rounds(Rounds),
    /// It gives a Modern client the means to answer once without another approval.
    Approved(ForwardedCall),
}

impl CallResources {
    pub fn rounds(&mut self) -> Option<&mut Rounds> {
        match self.continuation.as_deref_mut()? {
            Continuation::Rounds(rounds) => Some(rounds),
            Continuation::Approved(_) => None,
        }
    }
}

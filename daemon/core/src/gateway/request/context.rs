//! What is known of a request beside its body.

use super::{
    access::Caller,
    headers,
    scan_report::{ScanReport, ScanTask},
};
use crate::{
    servers::{
        catalog::{ReaderKey, Stamp},
        upstream::bridge::Bridge,
    },
    state::peers::Lister,
};
use bytes::Bytes;
use daemon_base::{clock, local_arc::LocalArc, permit::Permit, view::View};
use proto::{
    decide::Answer,
    held::Clearance,
    http1::Fields,
    mcp::{DefinitionKind, Era},
    policy::InnerTool,
};
use proto_ledger::{id::NodeId, limit::CounterKey, marks, time::Now};
use std::{net::SocketAddr, rc::Rc, sync::Arc, time::Duration};

/// The two addresses of a client's connection.
#[derive(Clone, Copy, Debug)]
pub struct ConnectionInfo {
    pub peer: SocketAddr,
    pub local: SocketAddr,
    pub is_tls: bool,
    /// If the client is connected to another node.
    pub via: Option<Via>,
}

/// The node that has passed a request on, and how many have.
#[derive(Clone, Copy, Debug)]
pub struct Via {
    pub node: NodeId,
    pub hops: u8,
    pub lister: Lister,
}

/// A request whose caller is identified.
pub struct RequestContext {
    pub caller: Rc<Caller>,
    pub headers: Fields,
    pub connection: ConnectionInfo,
    /// The view that identified the caller.
    pub view: LocalArc<View>,
    /// When its head was received.
    pub arrived: Now,
    /// When the client's own request arrived, which this one may be a part of; nanoseconds of the boot clock.
    pub began_ns: u64,
    /// When it is decided about: the body or the audit queue may have taken their time.
    pub now: Now,
    /// The last reading of the boot clock, nanoseconds: where one stage ends the next begins.
    pub read_ns: u64,
    /// Of the calls that the grant may have in flight, taken before the body is read; `None`: there was none left.
    pub permit: Option<Permit>,
    /// The position of its message in a batch.
    pub batch_index: Option<u32>,
    /// For whom the gateway sends this, if it is a Modern request of its own.
    pub lister: Lister,
    /// Its client cannot send `Mcp-Param-*` headers, because it has no HTTP or uses `call_tool`.
    pub lacks_param_headers: bool,
    /// The id of a `subscriptions/listen` whose stream the gateway fills itself, JSON text.
    pub subscription_id: Option<Box<[u8]>>,
    /// What people have approved, for the one decision that follows a wait.
    pub clearance: Option<Box<Clearance>>,
    /// `None`: nothing had to be found out.
    pub facts: Option<Box<Facts>>,
}

/// What has been found out for the decision about a call.
#[derive(Default)]
pub struct Facts {
    pub marks: Option<Result<marks::Page, String>>,
    /// The node has tried to bring its copy of the server's pins up to date.
    pub pins: Option<Result<(), String>>,
    /// Whether the pins of the server's first list are stored, after a wait for that.
    pub are_pins_stored: Option<bool>,
    /// The gateway has requested the server's list.
    pub listed: Option<Result<OwnList, String>>,
    /// The call has waited for a list that another call had requested.
    pub has_awaited_list: bool,
    /// The call has waited for the stream on which its server announces changes.
    pub has_awaited_stream: bool,
    /// Each decider with its question, and its answer if it gave one.
    pub answers: Vec<(String, Bytes, Option<Answer>)>,
    /// What scanners have made of the arguments.
    pub scanned: Option<(ScanTask, ScanReport)>,
    /// The inner tool whose masks and `set` apply to the call too.
    pub inner: Option<InnerTool>,
    /// The answers are from before a wait for limits. They let the call look for room, but not run.
    pub are_answers_old: bool,
    /// For how long it has waited for limits, if it is the first of a line now.
    pub waited: Option<Duration>,
}

/// A list that the gateway has requested for one call.
pub struct OwnList {
    pub key: ReaderKey,
    pub requested: Stamp,
}

impl Facts {
    pub const NONE: &Self = &Self {
        marks: None,
        pins: None,
        are_pins_stored: None,
        listed: None,
        has_awaited_list: false,
        has_awaited_stream: false,
        answers: Vec::new(),
        scanned: None,
        inner: None,
        are_answers_old: false,
        waited: None,
    };
}

/// What must be added to the [`Facts`] before a call can be decided.
pub enum NeededFact {
    /// The call was prepared under rules that another view has replaced.
    NewView,
    Marks,
    Pins,
    StoredPins(DefinitionKind),
    List(Box<ReaderKey>),
    /// The stream of the shared connection that the call takes.
    Stream(Arc<Bridge>),
    /// The gateway's own listener at the call's server, which speaks this era.
    Watch(Era),
    /// Of these deciders, to this question.
    Answers(Vec<String>, Bytes),
    Scan(Box<ScanTask>),
    /// The call must be prepared again, with the rules of this tool too.
    EditsFor(Box<InnerTool>),
    Room(Box<Room>),
}

/// A call waits for room in a limit.
pub struct Room {
    pub key: CounterKey,
    /// The grant or person, each of which gets its turn.
    pub caller: Box<str>,
    /// The longest `wait` of the call's limits.
    pub longest: Duration,
    pub awaited: Awaited,
    /// The reply if the wait ends without room.
    pub denial: super::error::LocalReply,
}

pub enum Awaited {
    /// Earlier calls wait for the same counter.
    Turn,
    Time(Duration),
    /// Fewer calls in flight than this.
    Fewer(u64),
}

impl RequestContext {
    /// What tells apart the clients of one grant that have no session: the token, or for a person,
    /// whose token is refreshed, the sign-in and the OAuth client.
    pub fn agent(&self) -> &[u8] {
        match &self.caller.person {
            Some(person) => person.agent(),
            None => headers::bearer(&self.headers).unwrap_or_default(),
        }
    }

    /// For a further request in the same caller's name, which arrives now. It has no permit yet.
    pub fn another(&self) -> Box<Self> {
        let mut context = Self::new(
            self.caller.clone(),
            self.headers.clone(),
            self.connection,
            self.view.clone(),
            clock::now(),
        );
        context.began_ns = self.began_ns;
        context
    }

    /// For a request that arrives `now`. It has no permit yet.
    pub fn new(
        caller: Rc<Caller>,
        headers: Fields,
        connection: ConnectionInfo,
        view: LocalArc<View>,
        now: Now,
    ) -> Box<Self> {
        Box::new(Self {
            caller,
            headers,
            connection,
            view,
            arrived: now,
            began_ns: now.boot_ns,
            now,
            read_ns: now.boot_ns,
            permit: None,
            batch_index: None,
            lister: Lister::Modern,
            lacks_param_headers: false,
            subscription_id: None,
            clearance: None,
            facts: None,
        })
    }

    /// Takes a permit of the grant, unless it has one or none is left.
    pub fn take_permit(&mut self) {
        if self.permit.is_none() {
            self.permit = self
                .caller
                .calls
                .grant
                .try_take(self.view.bounds.calls_grant);
        }
    }

    pub fn set_now(&mut self, now: Now) {
        self.now = now;
        self.read_ns = now.boot_ns;
    }
}

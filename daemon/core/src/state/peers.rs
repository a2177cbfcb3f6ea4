//! What requests need of other nodes: the locations that all agree on, and streams on which requests are passed on.
//!
//! A stream begins with a [`Preface`], to which the other node replies with one byte. Only then does the request follow, as
//! HTTP/1.1: until then it is certain that nothing was executed.

use cluster::handle::{Handle, RelayStream, Relayed};
use daemon_base::{clock, lock, view::View};
use dashmap::DashMap;
use proto_ledger::{
    command::Role,
    id::NodeId,
    location::{Locate, LocationKey, Locations},
};
use serde::{Deserialize, Serialize};
use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    sync::{Mutex, mpsc},
    time::{Instant, sleep, timeout},
};

/// Longest wait for the ledger, and for another node's reply to a preface.
const WAIT: Duration = Duration::from_secs(2);
/// A node that has not replied for this long is gone, unless the leader hears it.
const SILENCE: Duration = Duration::from_secs(5);
/// Between two attempts to reach a node.
const PAUSE: Duration = Duration::from_millis(100);

/// Most calls of other nodes that wait for the admin plane.
const ADMIN_STREAMS_MAX: usize = 64;

const READY: u8 = 1;
const STOPPING: u8 = 0;

/// What the first node knows about a request beside the request itself.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Preface {
    pub client: SocketAddr,
    /// How often it was passed on, this time included.
    pub hops: u8,
    /// It may belong to a call in flight, as an answer or a session's stream does. A node that stops still serves those.
    pub continues_call: bool,
    /// It is a call of the admin API.
    #[serde(default)]
    pub is_admin: bool,
    /// No request follows: the session with this key was renewed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moved_session: Option<u64>,
    /// No request follows: the client of the session with this key has ended it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_session: Option<u64>,
    /// No request follows: the first node has learned this of a server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server_news: Option<ServerNews>,
    /// No request follows: the nodes exchange the totals of days.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_for_totals: bool,
    /// No request follows: the first node stops, and leaves its shared sessions to this one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub hands_over_sessions: bool,
    #[serde(default)]
    pub lister: Lister,
}

/// For whom a list is requested on a shared connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Lister {
    /// The session with this key.
    Session(u64),
    /// A Legacy client that has no session yet.
    Beginning,
    /// A Modern client, or one of a node that does not say.
    #[default]
    Modern,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct ServerNews {
    /// A hash of the server's name.
    pub server: u64,
    pub event: ServerEvent,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum ServerEvent {
    /// It has announced other tools or prompts, perhaps to one session alone.
    DefinitionsChanged,
    /// It has dropped one session for another.
    SessionDisplaced,
}

impl Preface {
    /// For what a node sends in its own name.
    pub fn of_node() -> Self {
        Self {
            client: (Ipv4Addr::LOCALHOST, 0).into(),
            hops: 1,
            continues_call: false,
            is_admin: false,
            moved_session: None,
            ended_session: None,
            server_news: None,
            is_for_totals: false,
            hands_over_sessions: false,
            lister: Lister::Modern,
        }
    }
}

/// Why a node received nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unreached {
    /// It has stopped, and what it held is lost.
    Gone,
    /// It is there, but this node cannot reach it now.
    NoWay,
}

pub struct Peers {
    handle: Handle,
    /// The locations of a process that has no cluster.
    memory: Option<std::sync::Mutex<Locations>>,
    /// Nodes that do not reply: when that was first noticed, and when last.
    silent: DashMap<NodeId, (Instant, Instant)>,
    to_admin: mpsc::Sender<Relayed>,
    for_admin: Mutex<mpsc::Receiver<Relayed>>,
}

impl Peers {
    pub fn new(handle: Handle) -> Self {
        let (to_admin, for_admin) = mpsc::channel(ADMIN_STREAMS_MAX);
        Self {
            handle,
            memory: None,
            to_admin,
            for_admin: Mutex::new(for_admin),
            silent: DashMap::new(),
        }
    }

    /// Of a node without a cluster.
    pub fn none() -> Self {
        Self::new(Handle::disconnected(clock::now()))
    }

    /// Of a process without a cluster, which keeps its locations in memory and reaches no other node.
    pub fn in_memory() -> Self {
        Self {
            memory: Some(Default::default()),
            ..Self::new(Handle::disconnected(clock::now()))
        }
    }

    pub fn own(&self) -> NodeId {
        self.handle.node()
    }

    /// Whether this node speaks with others at all, however many there are now.
    pub fn are_possible(&self) -> bool {
        self.memory.is_none()
            && (self.handle.role() == Role::Client || self.handle.local_addr().is_some())
    }

    /// Whether a view has all changes that a leader has confirmed to this node.
    pub(crate) fn is_up_to_date(&self, view: &View) -> bool {
        view.control >= self.handle.freshness().borrow().version
    }

    pub async fn others(&self) -> Vec<NodeId> {
        let nodes = self
            .handle
            .members()
            .await
            .into_iter()
            .map(|member| member.node);
        nodes.filter(|node| *node != self.own()).collect()
    }

    /// `None`: there is none, or the ledger did not reply in time.
    pub async fn location(&self, key: LocationKey) -> Option<Arc<[u8]>> {
        self.try_location(key).await?
    }

    /// `None`: the ledger did not reply in time.
    pub async fn try_location(&self, key: LocationKey) -> Option<Option<Arc<[u8]>>> {
        if let Some(memory) = &self.memory {
            return Some(lock(memory).get(key, clock::now().unix_ms));
        }
        timeout(WAIT, self.handle.location(key)).await.ok()?.ok()
    }

    /// The location that holds afterwards; `None`: the ledger did not reply in time.
    pub async fn locate(&self, locate: Locate) -> Option<Arc<[u8]>> {
        if let Some(memory) = &self.memory {
            return lock(memory).apply(&locate, clock::now().unix_ms);
        }
        timeout(WAIT, self.handle.locate(locate)).await.ok()?.ok()?
    }

    /// A stream to a node that is ready for a request. Waits through a short outage.
    pub async fn connect(&self, node: NodeId, preface: Preface) -> Result<RelayStream, Unreached> {
        let until = clock::tokio_instant() + 2 * SILENCE;
        loop {
            let began = clock::tokio_instant();
            match self.try_connect(node, preface).await {
                Err(Unreached::NoWay) if self.silence(node, began) < SILENCE => sleep(PAUSE).await,
                Err(Unreached::NoWay) if !self.is_heard(node).await => return Err(Unreached::Gone),
                // It may be starting or ending.
                Err(Unreached::NoWay) if clock::tokio_instant() < until => sleep(PAUSE).await,
                connected => return connected,
            }
        }
    }

    /// The same in one attempt.
    pub async fn try_connect(
        &self,
        node: NodeId,
        preface: Preface,
    ) -> Result<RelayStream, Unreached> {
        let greeting = async {
            let mut stream = self.handle.relay().open(node).await?;
            let preface = serde_json::to_vec(&preface)?;
            stream.write_u16(preface.len() as u16).await?;
            stream.write_all(&preface).await?;
            io::Result::Ok((stream.read_u8().await?, stream))
        };
        let Ok(Ok((reply, stream))) = timeout(WAIT, greeting).await else {
            return Err(Unreached::NoWay);
        };
        self.silent.remove(&node);
        (reply == READY).then_some(stream).ok_or(Unreached::Gone)
    }

    /// Notes a failed attempt, and returns for how long attempts have failed.
    fn silence(&self, node: NodeId, began: Instant) -> Duration {
        self.silent
            .retain(|_, (_, last)| clock::since(*last) < SILENCE);
        let mut silent = self.silent.entry(node).or_insert((began, began));
        silent.1 = clock::tokio_instant();
        clock::since(silent.0)
    }

    async fn is_heard(&self, node: NodeId) -> bool {
        let Ok(Ok(status)) = timeout(WAIT, self.handle.status()).await else {
            return false;
        };
        status.leader == node
            || (status.members.iter()).any(|member| member.node == node && member.reachable)
    }

    /// The next stream of another node; `None`: there will be none.
    pub async fn accept(&self) -> Option<Relayed> {
        self.handle.relay().accept().await
    }

    /// Hands a greeted stream to the admin plane. With a full queue it ends.
    pub fn pass_to_admin(&self, relayed: Relayed) {
        let _ = self.to_admin.try_send(relayed);
    }

    pub async fn accept_admin(&self) -> Option<Relayed> {
        self.for_admin.lock().await.recv().await
    }

    /// The cluster, for the tables that are not about sessions.
    pub fn handle(&self) -> &Handle {
        &self.handle
    }
}

/// Reads the preface of another node's stream and replies. `None`: no request will follow.
pub async fn greet(
    stream: &mut RelayStream,
    is_ready: impl FnOnce(&Preface) -> bool,
) -> Option<Preface> {
    let greeting = async {
        let mut preface = vec![0; stream.read_u16().await?.into()];
        stream.read_exact(&mut preface).await?;
        let preface: Preface = serde_json::from_slice(&preface)?;
        let is_ready = is_ready(&preface);
        stream
            .write_u8(if is_ready { READY } else { STOPPING })
            .await?;
        io::Result::Ok(is_ready.then_some(preface))
    };
    timeout(WAIT, greeting).await.ok()?.ok()?
}

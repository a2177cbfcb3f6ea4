//! The API of a running node.
//!
//! A [`Handle`] sends requests to the leader, whoever leads. Each request has a timeout and may end as
//! [`Error::Unreachable`]. Requests are idempotent, so one without a response can be sent again.

mod control;
mod disks;
mod leases;
mod locations;
mod results;
mod shared;
mod spent;
mod tables;
mod time;

pub use crate::replica::Stop;
pub use crate::{
    error::{Error, OpenError},
    settings::{Clock, Settings, SyncObserver, Timing},
    transport::{RelayStream, Relayed},
};
pub use control::{ControlState, OutOfTouch};
pub use leases::message_request;
pub use results::{
    Awaited, ControlFreshness, Failure, KnownMember, LeaseReply, LocalStatus, OperateResult,
};
pub(crate) use shared::{DriverRequest, NodeInfo, Shared};
pub use time::LedgerClock;

use crate::{
    join::Token,
    lock::lock,
    transport::{Stats, Watcher},
    wire::{
        Counters, DEFINITIONS_MAX, LogPosition, Operate, Push, RETURNS_MAX, Request, Response, Row,
        Status,
    },
};
use proto_ledger::{
    command::{MemberRefusal, NodeId, Role},
    control::Control,
    limit::{
        HashKey,
        lease::{LeaseRequest, LeaseReturn, RoundTrip},
        ledger::{Definition, NodeSession},
    },
    time::Now,
};
use results::error_of;
use std::{
    collections::BTreeMap,
    fmt,
    net::SocketAddr,
    path::PathBuf,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::sync::{broadcast, mpsc, oneshot, watch};

/// How long a lease or a return is retried.
pub const LEASE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long every other request is retried.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause before a voter that is behind is read again.
const BEHIND_PAUSE: Duration = Duration::from_millis(20);
/// Most requests that wait for the driver. Beyond them callers wait.
pub(crate) const QUEUED_REQUESTS_MAX: usize = 4_096;
/// Most pushes that a slow receiver can be behind before it loses the oldest.
pub(crate) const PUSHES_MAX: usize = 4_096;

/// Access to the ledger and the control plane. Clones share it. The node stops when the last one is dropped, but
/// [`Handle::close_session`] and [`Handle::shutdown`] stop it cleanly.
#[derive(Clone)]
pub struct Handle {
    shared: Arc<Shared>,
    driver: Option<mpsc::Sender<DriverRequest>>,
}

impl fmt::Debug for Handle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Handle")
            .field("node", &self.shared.info.node)
            .field("role", &self.shared.info.role)
            .field("connected", &self.driver.is_some())
            .finish_non_exhaustive()
    }
}

impl Handle {
    pub(crate) fn new(shared: Arc<Shared>, driver: mpsc::Sender<DriverRequest>) -> Self {
        Self {
            shared,
            driver: Some(driver),
        }
    }

    /// A node without a cluster, for tests: every request fails at once as [`Error::Unreachable`].
    pub fn disconnected(now: Now) -> Self {
        let known = NodeInfo {
            node: NodeId(0),
            cluster: 0,
            role: Role::Client,
            name: String::new(),
            secret: HashKey([0; 16]),
            local_addr: None,
            authority: None,
            connections: Watcher::default(),
        };
        let shared = Shared::new(known, Arc::new(move || now), now);
        // Without a cluster there is nothing to read.
        lock(&shared.applied).is_recovered = true;
        Self {
            shared: Arc::new(shared),
            driver: None,
        }
    }

    /// Statistics of its connections with other nodes.
    pub fn connections(&self) -> Stats {
        self.shared.info.connections.stats()
    }

    pub fn node(&self) -> NodeId {
        self.shared.info.node
    }

    pub fn cluster(&self) -> u128 {
        self.shared.info.cluster
    }

    pub fn role(&self) -> Role {
        self.shared.info.role
    }

    /// Its name for people.
    pub fn name(&self) -> &str {
        &self.shared.info.name
    }

    /// Where it listens for other nodes.
    pub fn local_addr(&self) -> Option<SocketAddr> {
        self.shared.info.local_addr
    }

    /// The secret that hashes identities and keys of limits: the cluster's, or the configured one.
    pub fn secret(&self) -> HashKey {
        self.shared.info.secret.clone()
    }

    /// The open session; `None` until a leader with rules that this node serves under has
    /// responded. When it changes, everything held under the earlier one is void and every limit
    /// must be defined again.
    pub fn session(&self) -> watch::Receiver<Option<NodeSession>> {
        self.shared.session.subscribe()
    }

    /// The ledger's time as estimated by this node, milliseconds since 1970.
    pub fn ledger_ms(&self, now: Now) -> u64 {
        self.time().ledger_ms(now)
    }

    /// When this node's boot clock will reach a point of the ledger's time, nanoseconds.
    pub fn boot_ns(&self, ledger_ms: u64) -> u64 {
        self.time().boot_ns(ledger_ms)
    }

    fn time(&self) -> LedgerClock {
        *lock(&self.shared.time)
    }

    /// Defines all limits of a view. Afterwards the session's limits of older revisions are no longer valid. Returns
    /// the session; if it changes, the limits must be defined again.
    pub async fn define(
        &self,
        revision: u64,
        definitions: &[Definition],
    ) -> Result<NodeSession, Error> {
        let until_ns = self.deadline_ns(REQUEST_TIMEOUT);
        let session = self.wait_for_session(REQUEST_TIMEOUT).await?;
        let pieces = definitions.len().div_ceil(DEFINITIONS_MAX).max(1);
        for piece in 0..pieces {
            let from = piece * DEFINITIONS_MAX;
            let upto = (from + DEFINITIONS_MAX).min(definitions.len());
            let request = Request::Define {
                session,
                revision,
                definitions: definitions[from..upto].to_vec(),
                last: piece + 1 == pieces,
            };
            expect_done(self.send_request(request, until_ns).await?)?;
        }
        Ok(session)
    }

    /// Whether the cluster is known to apply this version of the rules, or a later one.
    pub fn has_rules(&self, version: u32) -> bool {
        self.shared.rules_version.load(Ordering::Acquire) >= version
    }

    /// Asks the leader until that is so. It may take as long as an upgrade.
    pub async fn wait_for_rules(&self, version: u32) {
        const PAUSE: Duration = Duration::from_millis(200);
        while !self.has_rules(version) {
            let status = self.status().await;
            if !status.is_ok_and(|status| status.rules_version >= version) {
                tokio::time::sleep(PAUSE).await;
            }
        }
    }

    /// Requests quota under a session. Dropping the future loses nothing: the next response includes what was granted.
    pub async fn lease(
        &self,
        session: NodeSession,
        request: LeaseRequest,
    ) -> Result<LeaseReply, Error> {
        let sent = (self.shared.clock)();
        let request = Request::Lease { session, request };
        match self
            .send_request(request, deadline_after(sent, LEASE_TIMEOUT))
            .await?
        {
            Response::Lease { verdict, at } => Ok(LeaseReply {
                verdict,
                at,
                session,
                sent,
            }),
            other => Err(error_of(other)),
        }
    }

    /// Returns quota. The totals are absolute, so after an error they are simply sent again.
    pub async fn return_quota(
        &self,
        session: NodeSession,
        returns: &[LeaseReturn],
    ) -> Result<(), Error> {
        let until_ns = self.deadline_ns(LEASE_TIMEOUT);
        for piece in returns.chunks(RETURNS_MAX) {
            let request = Request::Return {
                session,
                returns: piece.to_vec(),
                close_session: false,
            };
            expect_done(self.send_request(request, until_ns).await?)?;
        }
        Ok(())
    }

    /// Returns all quota and closes the session.
    pub async fn close_session(
        &self,
        session: NodeSession,
        returns: &[LeaseReturn],
    ) -> Result<(), Error> {
        let (most, last) = returns.split_at(returns.len().saturating_sub(RETURNS_MAX));
        self.return_quota(session, most).await?;
        let request = Request::Return {
            session,
            returns: last.to_vec(),
            close_session: true,
        };
        let until_ns = self.deadline_ns(LEASE_TIMEOUT);
        expect_done(self.send_request(request, until_ns).await?)
    }

    /// The leader's pushes from now on. A receiver that falls behind loses the oldest ones, which costs only time.
    pub fn pushes(&self) -> broadcast::Receiver<Push> {
        self.shared.pushes.subscribe()
    }

    /// This node's copy of the control plane. The node refreshes it about once per second, and at once when the leader
    /// announces a change. Ask [`Handle::control_state`] before you conclude anything from an absence.
    pub fn control(&self) -> watch::Receiver<Arc<Control>> {
        self.shared.control.subscribe()
    }

    /// How fresh [`Handle::control`] is.
    pub fn freshness(&self) -> watch::Receiver<ControlFreshness> {
        self.shared.freshness.subscribe()
    }

    /// Counters in the ledger, and how many match in all; linearizable.
    pub async fn counters(
        &self,
        counters: Counters,
    ) -> Result<(Vec<Row>, u64, LogPosition), Error> {
        match self
            .ask(Request::Counters(counters), REQUEST_TIMEOUT)
            .await?
        {
            Response::Counters { rows, total, at } => Ok((rows, total, at)),
            other => Err(error_of(other)),
        }
    }

    /// The same as far as this voter has applied the log. Needs no leader and returns at once; `None` on a lease client.
    pub async fn applied_counters(&self, counters: Counters) -> Option<(Vec<Row>, u64)> {
        let (reply, rows) = oneshot::channel();
        let request = DriverRequest::Counters { counters, reply };
        self.driver.as_ref()?.send(request).await.ok()?;
        rows.await.ok()?
    }

    /// The `max` that applies to a limit, as far as this voter has applied the log. `None`: no node
    /// defines that limit.
    pub async fn applied_max(&self, identity: proto_ledger::limit::Identity) -> Option<u64> {
        let (reply, max) = oneshot::channel();
        self.driver
            .as_ref()?
            .send(DriverRequest::Max { identity, reply })
            .await
            .ok()?;
        max.await.ok()?
    }

    /// The cluster's status as its leader sees it.
    pub async fn status(&self) -> Result<Status, Error> {
        let until_ns = self.deadline_ns(REQUEST_TIMEOUT);
        match self.send_request(Request::Status, until_ns).await? {
            Response::Status(status) => {
                let rules_version = &self.shared.rules_version;
                rules_version.fetch_max(status.rules_version, Ordering::AcqRel);
                Ok(*status)
            }
            other => Err(error_of(other)),
        }
    }

    /// What this node knows without a request, for when no leader responds.
    pub fn local(&self) -> LocalStatus {
        self.shared.local.borrow().clone()
    }

    /// How long the leader takes to respond, as last measured.
    pub fn round_trip(&self) -> RoundTrip {
        self.shared.local.borrow().round_trip
    }

    /// The members as this node knows them. Needs no leader and returns at once; empty when the node stops.
    pub async fn members(&self) -> Vec<KnownMember> {
        let Some(driver) = &self.driver else {
            return Vec::new();
        };
        let (reply, members) = oneshot::channel();
        let sent = driver.send(DriverRequest::Members { reply }).await;
        match sent {
            Ok(()) => members.await.unwrap_or_default(),
            Err(_) => Vec::new(),
        }
    }

    /// Makes an operator's write. `Ok`: it is committed. [`Error::Unreachable`]: it may or may not be.
    pub async fn operate(&self, operate: Operate) -> Result<OperateResult, Error> {
        let own = self.node();
        let removes_itself = matches!(&operate, Operate::Remove { nodes } if nodes.contains(&own));
        let response = self.ask(Request::Operate(operate), REQUEST_TIMEOUT).await;
        // The other nodes do not talk to a removed one any more, except to reject it.
        let was_removed = || *self.shared.failed.borrow() == Some(Failure::Stopped(Stop::Removed));
        if removes_itself && (response == Ok(Response::Removed) || was_removed()) {
            return Ok(OperateResult::Done);
        }
        match response? {
            Response::Done { .. } => Ok(OperateResult::Done),
            Response::Credited(units) => Ok(OperateResult::Credited(units)),
            Response::Version(version) => Ok(OperateResult::Version(version)),
            other => Err(error_of(other)),
        }
    }

    /// Makes a token with which one node can join in this role, valid for `ttl` of the ledger's time. `None`: this node
    /// has no certificates, so nobody can join it.
    pub async fn token(&self, role: Role, ttl: Duration) -> Result<Option<Token>, Error> {
        let Some(authority) = &self.shared.info.authority else {
            return Ok(None);
        };
        let token = Token::new(authority);
        let operate = Operate::Token {
            hash: token.hash(),
            role,
            ttl_ms: u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX),
        };
        self.operate(operate).await.map(|_| Some(token))
    }

    /// The hashes of all tokens that can be used now (voters only).
    pub(crate) async fn tokens(&self) -> Result<Vec<[u8; 32]>, Error> {
        let driver = self.driver.as_ref().ok_or(Error::Unreachable)?;
        // This voter may be behind the one that acknowledged the newest token.
        let applied = self.status().await?.applied;
        loop {
            let (reply, response) = oneshot::channel();
            let request = DriverRequest::Tokens { applied, reply };
            driver.send(request).await.map_err(|_| Error::Unreachable)?;
            if let Some(tokens) = response.await.map_err(|_| Error::Unreachable)? {
                return Ok(tokens);
            }
            tokio::time::sleep(BEHIND_PAUSE).await;
        }
    }

    /// Ends when this node [awaits](LocalStatus::awaited) nothing any more.
    pub async fn caught_up(&self) {
        let mut local = self.shared.local.subscribe();
        let _ = local.wait_for(|local| local.awaited.is_none()).await;
    }

    /// Writes the machine's present state and the attachments to a new file, and returns the
    /// state's index (voters only).
    pub async fn snapshot_to(
        &self,
        path: PathBuf,
        attachments: crate::snapshot_file::Attachments,
    ) -> Result<u64, String> {
        let (reply, response) = oneshot::channel();
        let driver = self
            .driver
            .as_ref()
            .ok_or("the node is not connected to a cluster")?;
        driver
            .send(DriverRequest::Snapshot {
                path,
                attachments,
                reply,
            })
            .await
            .map_err(|_| "the node stopped")?;
        response.await.map_err(|_| "the node stopped")?
    }

    /// The voters and their addresses, as this node knows them.
    pub fn voters(&self) -> BTreeMap<NodeId, String> {
        self.shared.voters.borrow().clone()
    }

    pub(crate) fn clock(&self) -> Clock {
        self.shared.clock.clone()
    }

    /// A handle that does not keep the node running.
    pub(crate) fn downgrade(&self) -> WeakHandle {
        let driver = self.driver.as_ref().map(mpsc::Sender::downgrade);
        WeakHandle {
            shared: self.shared.clone(),
            driver: driver.unwrap_or_else(|| mpsc::channel(1).0.downgrade()),
        }
    }

    /// Why the node stopped on its own, once it has. It acknowledges nothing any more: the process should count calls
    /// in flight as charged and exit with [`Failure::exit_code`].
    pub fn failed(&self) -> watch::Receiver<Option<Failure>> {
        self.shared.failed.subscribe()
    }

    /// Stops the node: closes its connections and syncs its log. Call [`Handle::close_session`] first.
    pub async fn shutdown(&self) {
        let (reply, response) = oneshot::channel();
        if let Some(driver) = &self.driver
            && driver.send(DriverRequest::Shutdown { reply }).await.is_ok()
        {
            let _ = response.await;
        }
    }

    /// Waits for a session, at most this long.
    pub async fn wait_for_session(&self, patience: Duration) -> Result<NodeSession, Error> {
        if self.driver.is_none() {
            return Err(Error::Unreachable);
        }
        let mut session = self.session();
        let found = tokio::time::timeout(patience, session.wait_for(Option::is_some)).await;
        match found {
            Ok(Ok(session)) => session.ok_or(Error::Unreachable),
            _ => Err(Error::Unreachable),
        }
    }

    fn deadline_ns(&self, patience: Duration) -> u64 {
        deadline_after((self.shared.clock)(), patience)
    }

    /// Sends a request, unless the cluster's rules lack it. A leader of an earlier release could
    /// not read it then, and would close the connection.
    async fn ask(&self, request: Request, patience: Duration) -> Result<Response, Error> {
        let until_ns = self.deadline_ns(patience);
        if request.rules_min() > self.shared.rules_version.load(Ordering::Acquire).max(1) {
            let status = tokio::time::timeout(patience, self.status()).await;
            if status.map_err(|_| Error::Unreachable)??.rules_version < request.rules_min() {
                return Err(Error::Member(MemberRefusal::Rules));
            }
        }
        self.send_request(request, until_ns).await
    }

    async fn send_request(&self, request: Request, deadline_ns: u64) -> Result<Response, Error> {
        let driver = self.driver.as_ref().ok_or(Error::Unreachable)?;
        let (reply, response) = oneshot::channel();
        let message = DriverRequest::Send {
            request,
            deadline_ns,
            reply,
        };
        driver.send(message).await.map_err(|_| Error::Unreachable)?;
        response.await.ok().flatten().ok_or(Error::Unreachable)
    }
}

/// A handle that does not keep the node running.
#[derive(Clone)]
pub(crate) struct WeakHandle {
    shared: Arc<Shared>,
    driver: mpsc::WeakSender<DriverRequest>,
}

impl WeakHandle {
    /// A handle, as long as another one exists.
    pub(crate) fn upgrade(&self) -> Option<Handle> {
        let driver = self.driver.upgrade()?;
        Some(Handle::new(self.shared.clone(), driver))
    }
}

fn deadline_after(now: Now, patience: Duration) -> u64 {
    let patience_ns = u64::try_from(patience.as_nanos()).unwrap_or(u64::MAX);
    now.boot_ns.saturating_add(patience_ns)
}

fn expect_done(response: Response) -> Result<(), Error> {
    match response {
        Response::Done { .. } => Ok(()),
        other => Err(error_of(other)),
    }
}

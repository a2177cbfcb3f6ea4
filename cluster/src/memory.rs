//! An in-memory ledger behind a real [`Handle`], for tests. The test controls its clock and whether it responds. Real
//! nodes are opened with [`crate::node::open`].

use crate::{
    handle::{DriverRequest, Handle, NodeInfo, Shared},
    lock::lock,
    settings::Clock,
    transport::Watcher,
    wire::{LogPosition, Push, Request, Response},
};
use proto_ledger::{
    command::{NodeId, RULES_VERSION, Role},
    limit::{
        HashKey, Window,
        lease::LeaseReturn,
        ledger::{
            Bounds, Breakdown, LeaseBatchReply, LeaseOrder, LeaseOutcome, LeaseStatus, Ledger,
            NodeSession, Refusal,
        },
    },
    time::Now,
};
use std::{
    io,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
};
use tokio::sync::{mpsc, oneshot};

const NODE: NodeId = NodeId(1);
const REQUESTS_MAX: usize = 4_096;

/// How the ledger treats requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LedgerMode {
    /// Applies them and responds.
    #[default]
    Answers,
    /// Neither applies them nor responds.
    Silent,
    /// Applies them, but the response is lost: the caller sees a timeout, at once.
    Lost,
    /// Grants everything requested, in windows of this length, and records nothing.
    Grants(Window),
}

/// The test's access to the ledger.
#[derive(Clone)]
pub struct InMemoryLedger {
    shared: Arc<Shared>,
    state: Arc<Mutex<State>>,
    leases: Arc<AtomicU64>,
}

struct State {
    ledger: Ledger,
    start: Now,
    nonce: u64,
    mode: LedgerMode,
    /// Requests without a response. Their callers wait.
    unanswered: Vec<oneshot::Sender<Option<Response>>>,
}

/// Opens a ledger in this process. Its time is the wall clock at the start plus what the boot clock has counted since.
pub fn open(bounds: Bounds, clock: Clock) -> io::Result<(Handle, InMemoryLedger)> {
    let start = clock();
    let known = NodeInfo {
        node: NODE,
        cluster: 1,
        role: Role::Voter,
        name: "memory".into(),
        secret: HashKey([0; 16]),
        local_addr: None,
        connections: Watcher::default(),
        authority: None,
    };
    let memory = InMemoryLedger {
        shared: Arc::new(Shared::new(known, clock, start)),
        state: Arc::new(Mutex::new(State {
            ledger: Ledger::new(bounds),
            start,
            nonce: 0,
            mode: LedgerMode::Answers,
            unanswered: Vec::new(),
        })),
        leases: Arc::default(),
    };
    (memory.shared.rules_version).store(RULES_VERSION, Ordering::Release);
    memory.renew_session();
    let (driver, mut requests) = mpsc::channel(REQUESTS_MAX);
    let handle = Handle::new(memory.shared.clone(), driver);
    let ledger = memory.clone();
    cluster_platform::thread::spawn("memory", async move || {
        while let Some(request) = requests.recv().await {
            ledger.handle(request);
        }
    })?;
    Ok((handle, memory))
}

impl InMemoryLedger {
    /// Changes how requests are treated. Requests that still wait fail.
    pub fn set_mode(&self, mode: LedgerMode) {
        let mut state = lock(&self.state);
        state.mode = mode;
        state.unanswered.clear();
    }

    /// Ends the node's session and begins another one.
    pub fn renew_session(&self) {
        let session = {
            let mut state = lock(&self.state);
            state.nonce += 1;
            let (nonce, start_ms) = (state.nonce, state.start.unix_ms);
            state.ledger.advance(start_ms);
            state
                .ledger
                .open_session(NODE, nonce, 0, RULES_VERSION)
                .ok()
        };
        self.shared.session.send_replace(session);
    }

    /// Sends a push of the leader.
    pub fn push(&self, push: Push) {
        let _ = self.shared.pushes.send(push);
    }

    /// Requests for quota so far.
    pub fn leases(&self) -> u64 {
        self.leases.load(Ordering::Acquire)
    }

    /// Reads the ledger at the present time.
    pub fn read<T>(&self, read: impl FnOnce(&Ledger) -> T) -> T {
        self.change(|ledger| read(ledger))
    }

    /// Changes the ledger at the present time, as the commands of another node would.
    pub fn change<T>(&self, change: impl FnOnce(&mut Ledger) -> T) -> T {
        let now = (self.shared.clock)();
        let mut state = lock(&self.state);
        state.advance(now);
        change(&mut state.ledger)
    }

    fn handle(&self, message: DriverRequest) {
        let DriverRequest::Send { request, reply, .. } = message else {
            return;
        };
        if let Request::LeaseBatch { batch, .. } = &request {
            (self.leases).fetch_add(batch.orders.len() as u64, Ordering::AcqRel);
        }
        let now = (self.shared.clock)();
        let mut state = lock(&self.state);
        state.advance(now);
        match state.mode {
            LedgerMode::Silent => state.unanswered.push(reply),
            LedgerMode::Answers => {
                let response = state.apply(request);
                drop(state);
                let _ = reply.send(response);
            }
            LedgerMode::Grants(window) => {
                let response = grant_all(&request, window, state.ledger.now_ms());
                drop(state);
                let _ = reply.send(Some(response));
            }
            LedgerMode::Lost => {
                let _ = state.apply(request);
                drop(state);
                let _ = reply.send(None);
            }
        }
    }
}

/// Grants every request.
fn grant_all(request: &Request, window: Window, now_ms: u64) -> Response {
    let at = LogPosition { now_ms, term: 1 };
    let Request::LeaseBatch { batch, .. } = request else {
        return Response::Done { at };
    };
    let id = window.id(now_ms);
    let grant = |order: &LeaseOrder| {
        let lease = order.request;
        let is_known = lease.window_hint == id;
        let seen = if is_known { lease.seen_granted } else { 0 };
        let granted_total = seen + u128::from(lease.want.max(lease.min));
        let status = LeaseStatus {
            window: id,
            end_ms: window.bounds_ms(id).1,
            granted_total,
            returned_total: if is_known { lease.returned_total } else { 0 },
            used: granted_total,
            remaining: u64::MAX,
            ttl_ms: 5_000,
            generation: 0,
        };
        LeaseOutcome {
            verdict: Ok(status),
            breakdown: Some(Breakdown::default()),
        }
    };
    let reply = LeaseBatchReply {
        recorded: vec![true; batch.balances.len()],
        leases: batch.orders.iter().map(grant).collect(),
    };
    Response::LeaseBatch { reply, at }
}

impl State {
    fn advance(&mut self, now: Now) {
        let passed_ns = now.boot_ns.saturating_sub(self.start.boot_ns);
        let now_ms = self.start.unix_ms.saturating_add(passed_ns / 1_000_000);
        self.ledger.advance(now_ms);
    }

    fn apply(&mut self, request: Request) -> Option<Response> {
        let at = LogPosition {
            now_ms: self.ledger.now_ms(),
            term: 1,
        };
        let done = |done: Result<(), _>| match done {
            Ok(()) => Response::Done { at },
            Err(refusal) => Response::Refused(refusal),
        };
        Some(match request {
            Request::Define {
                session,
                revision,
                definitions,
                last,
            } => done(self.ledger.define(session, revision, &definitions, last)),
            Request::LeaseBatch { session, batch } => {
                (self.ledger.lease_batch(session, &batch)).map_or_else(Response::Refused, |reply| {
                    Response::LeaseBatch { reply, at }
                })
            }
            Request::Allow { session, windows } => (self.ledger.allow(session, &windows))
                .map_or_else(Response::Refused, |units| Response::Allowed { units, at }),
            Request::Refund {
                session,
                refunds,
                batch,
            } => match self.ledger.refund(session, &refunds) {
                Ok(()) => self.apply(Request::LeaseBatch { session, batch })?,
                Err(refusal) => Response::Refused(refusal),
            },
            Request::Release { session, windows } => done(self.ledger.release(session, &windows)),
            Request::Return {
                session,
                returns,
                close_session: close,
            } => done(self.return_quota(session, &returns, close)),
            Request::Counters(counters) => {
                let (rows, total) = self.ledger.rows(&counters);
                Response::Counters { rows, total, at }
            }
            _ => return None,
        })
    }

    fn return_quota(
        &mut self,
        session: NodeSession,
        returns: &[LeaseReturn],
        close: bool,
    ) -> Result<(), Refusal> {
        for back in returns {
            self.ledger.return_lease(session, back)?;
        }
        if close {
            self.ledger.close_session(session)?;
        }
        Ok(())
    }
}

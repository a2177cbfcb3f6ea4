//! What the stages share.

use super::{
    access::{Caller, InFlightCounters},
    callers::Callers,
    context::RequestContext,
    life::Ending,
    own_copies::OwnCopies,
    sole_client::SoleClient,
    tenancy::Tenancy,
};
use crate::{
    auth::{
        credentials::Credentials,
        identity::{Identities, TokenError},
        own_tokens::OwnTokens,
    },
    rules::{
        approvals::ApprovalStore,
        budgets::BudgetWatch,
        deciders::AnswerCache,
        outages::Outages,
        scanners::{EventFailures, EventVerdicts, ScanRoom, ScannerChecks},
    },
    servers::{
        catalog::{Catalog, Listings},
        sessions::{Access, Holder, Sessions},
        upstream::{Context, Upstreams, bridge::WaitingCalls, stdio},
    },
    spans::Spans,
    state::{
        limiter::Limiter,
        marks::{CallerMarks, MarkStore},
        peers::Peers,
        pins::{PinStore, Pins},
        usage::Copies,
    },
};
use bytes::Bytes;
use daemon_base::{
    attempts::Attempts,
    audit::Audit,
    bounds::Bounds,
    budget::ByteBudget,
    clock,
    drain::Drain,
    freshness::Freshness,
    metrics::Metrics,
    permit::{Permit, Permits, PermitsBy, SpreadPermits, SpreadPermitsBy},
    seal::Sealer,
    tasks::{spawn, spawn_local},
    view::{ActiveView, Person, View},
};
use dashmap::DashMap;
use proto_ledger::{
    id::{GrantId, ServerName},
    time::Now,
};
use std::{
    net::IpAddr,
    rc::Rc,
    sync::{Arc, Mutex},
};
use tokio::sync::{mpsc::Sender, oneshot, watch};

/// Shared by all threads: immutable, atomic, or behind a queue.
pub struct SharedState {
    pub views: Arc<ActiveView>,
    /// How old this node's knowledge of the cluster's grants is.
    pub freshness: Arc<Freshness>,
    pub identities: Arc<Identities>,
    pub own_tokens: Arc<OwnTokens>,
    pub limiter: Arc<Limiter>,
    pub budgets: BudgetWatch,
    /// A process without a data directory keeps no totals.
    pub usage: Option<Arc<Copies>>,
    pub audit: Audit,
    pub approvals: Arc<ApprovalStore>,
    pub marks: Arc<CallerMarks>,
    pub pins: Arc<Pins>,
    /// Of outside deciders.
    pub answers: AnswerCache,
    pub outages: Arc<Outages>,
    pub scan_room: ScanRoom,
    pub scanner_checks: ScannerChecks,
    pub event_failures: EventFailures,
    pub event_verdicts: EventVerdicts,
    pub metrics: Arc<Metrics>,
    /// `None`: none are exported.
    pub spans: Option<Arc<Spans>>,
    pub sessions: Arc<Sessions>,
    pub peers: Arc<Peers>,
    pub sealer: Sealer,
    pub waiting: Arc<WaitingCalls>,
    /// Each holds a permit for its stream.
    pub sse_clients: DashMap<u128, SseClient>,
    pub catalog: Arc<Catalog>,
    pub credentials: Arc<Credentials>,
    pub listings: Listings,
    pub stdio: Arc<stdio::Pool>,
    pub drain: Drain,
    pub in_flight: InFlight,
    /// Memory for bodies that are still coming and events that are not read yet.
    pub bytes: ByteBudget,
    pub failed_tokens: Attempts<IpAddr>,
    /// Requests of each grant that were rejected.
    pub rejections: Attempts<GrantId>,
    /// The client of `tollgate wrap` or `tollgate connect`; `None` in a daemon.
    pub sole_client: Option<Arc<SoleClient>>,
    pub(in crate::gateway) own_copies: OwnCopies,
    pub(super) swept: Mutex<SweepState>,
}

/// What one sweep leaves for the next.
#[derive(Default)]
pub(super) struct SweepState {
    /// The revision of the view at the last sweep.
    pub view: u64,
    /// When the lists are due, on the boot clock.
    pub lists_due_ns: u64,
    pub known_lists_due_ns: u64,
}

/// A reply was cut short: the connection is closed in the middle, so that the client notices.
#[derive(Debug, thiserror::Error)]
#[error("the reply was cut")]
pub struct Cut;

pub type EventSender = Sender<Result<QueuedEvent, Cut>>;

/// What waits in the queue of a client's stream.
pub struct QueuedEvent {
    pub bytes: Bytes,
    /// Set for a long result whose own exchange waits to hear how its delivery has ended. Dropping
    /// the receiver ends that delivery.
    pub report: Option<oneshot::Sender<Ending>>,
}

impl<T: Into<Bytes>> From<T> for QueuedEvent {
    fn from(bytes: T) -> Self {
        Self {
            bytes: bytes.into(),
            report: None,
        }
    }
}

/// A client over HTTP+SSE: its stream, and the id of its session once it has one.
#[derive(Clone)]
pub struct SseClient {
    pub out: EventSender,
    pub session: watch::Sender<Option<Arc<str>>>,
}

/// Calls and streams in flight.
#[derive(Debug, Default)]
pub struct InFlight {
    pub calls: SpreadPermits,
    pub calls_of_grants: PermitsBy<GrantId>,
    pub calls_to_servers: SpreadPermitsBy<ServerName>,
    /// Calls that wait for a person, and have none of the permits above.
    pub held: Permits,
    pub held_of_grants: PermitsBy<GrantId>,
    /// Tasks and polled calls that this node would cancel at a cut.
    pub(crate) detached: Permits,
    pub(crate) detached_of_grants: PermitsBy<GrantId>,
    /// The ends of such calls that are being noted in the ledger.
    pub(crate) conclusions_of_grants: PermitsBy<GrantId>,
    /// With the server, for those that the stream of an endpoint for several servers consists of.
    pub(super) streams_of_grants: PermitsBy<(GrantId, Option<ServerName>)>,
}

impl std::fmt::Debug for SharedState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SharedState")
    }
}

impl SharedState {
    /// Cancels all that a session has sent to this node until this time.
    pub fn cancel_all(&self, session: u64, at_ns: u64) {
        self.sessions.cancellations.note(session, None, at_ns);
        self.waiting.cancel_all(session);
    }

    /// Asks the issuer again about an opaque token whose stream or held call has outlasted the last
    /// answer. If the token is no longer active, the next check of the caller's access fails.
    #[inline]
    pub fn check_token_again(&self, view: &Arc<View>, person: Option<&Arc<Person>>, at_ms: u64) {
        let Some(person) =
            person.filter(|person| at_ms >= person.checked_until_ms && person.lives(at_ms))
        else {
            return;
        };
        let (identities, view, person) = (self.identities.clone(), view.clone(), person.clone());
        spawn(async move {
            if let Err(TokenError::Refused(_)) =
                identities.verify(&view.auth, &person.token, at_ms).await
            {
                person.withdraw();
            }
        });
    }

    pub fn new(
        freshness: Arc<Freshness>,
        limiter: Arc<Limiter>,
        audit: Audit,
        metrics: Arc<Metrics>,
        stdio: Arc<stdio::Pool>,
        peers: Peers,
        sealer: Sealer,
    ) -> Self {
        let (peers, views) = (Arc::new(peers), Arc::<ActiveView>::default());
        let catalog = Arc::<Catalog>::default();
        let pins = Arc::new(Pins::new(PinStore::in_cluster(peers.handle().clone())));
        let sessions = new_sessions(&peers, &pins, &catalog);
        let identities = Arc::<Identities>::default();
        Self {
            credentials: Credentials::of_node(peers.clone(), views.clone()),
            views,
            freshness,
            budgets: BudgetWatch::default(),
            usage: audit
                .totals()
                .map(|totals| Copies::new(totals.clone(), peers.clone())),
            own_tokens: OwnTokens::new(identities.clone(), peers.handle().clone()),
            identities,
            limiter,
            audit,
            approvals: ApprovalStore::in_cluster(peers.handle().clone()).into(),
            marks: CallerMarks::new(MarkStore::in_cluster(peers.handle().clone())).into(),
            pins,
            answers: AnswerCache::default(),
            outages: Arc::default(),
            scan_room: ScanRoom::default(),
            scanner_checks: ScannerChecks::default(),
            event_failures: EventFailures::default(),
            event_verdicts: EventVerdicts::default(),
            metrics,
            spans: None,
            sessions,
            peers,
            sealer,
            waiting: Arc::default(),
            sse_clients: DashMap::new(),
            listings: Listings::new(catalog.clone()),
            catalog,
            stdio,
            drain: Drain::default(),
            in_flight: InFlight::default(),
            bytes: ByteBudget::default(),
            failed_tokens: Attempts::default(),
            rejections: Attempts::default(),
            sole_client: None,
            own_copies: OwnCopies::default(),
            swept: Mutex::default(),
        }
    }

    /// Keeps pins elsewhere than in the cluster. It must be called before the first request.
    pub fn keep_pins_in(&mut self, store: PinStore) {
        self.pins = Pins::new(store).into();
        self.sessions = new_sessions(&self.peers, &self.pins, &self.catalog);
    }

    /// Stores what requests have left unsaved of pins and marks. It is for the end of the process,
    /// when the runtimes of those requests are gone.
    pub async fn store_unsaved(&self) {
        tokio::join!(self.pins.close(), self.marks.close());
    }

    #[inline]
    pub(in crate::gateway) fn tenancy(&self) -> &'static Tenancy {
        match self.sole_client {
            None => &Tenancy::MANY_CLIENTS,
            Some(_) => &Tenancy::ONE_CLIENT,
        }
    }

    pub fn bounds(&self) -> Arc<Bounds> {
        let view = self.views.load();
        view.map(|view| view.bounds.clone()).unwrap_or_default()
    }

    pub fn counters(&self, grant: &GrantId, server: &ServerName) -> InFlightCounters {
        InFlightCounters {
            grant: self.in_flight.calls_of_grants.of(grant),
            server: self.in_flight.calls_to_servers.of(server),
        }
    }

    pub fn stream_permit(&self, context: &RequestContext) -> Option<Permit> {
        let caller = &context.caller;
        let key = (
            caller.grant.id.clone(),
            caller.is_member.then(|| caller.server.clone()),
        );
        self.in_flight
            .streams_of_grants
            .of(&key)
            .try_take(context.view.bounds.streams_grant)
    }

    /// For what this caller keeps for the gateway.
    pub fn holder<'a>(&'a self, caller: &'a Caller, now: Now) -> Holder<'a> {
        Holder {
            sealer: &self.sealer,
            grant: caller.owner(),
            endpoint: match &caller.upstream {
                // A session at a server that tells callers apart belongs to one account.
                Some((server, _)) if !caller.is_member => server.scope(),
                Some(_) | None => &caller.endpoint,
            },
            unix_ms: now.unix_ms,
        }
    }
}

/// The catalog hears of each change that a server announces, or that pins record on any node.
fn new_sessions(peers: &Arc<Peers>, pins: &Arc<Pins>, catalog: &Arc<Catalog>) -> Arc<Sessions> {
    let told = catalog.clone();
    pins.on_change(move |server| told.outdate_declared(server));
    Sessions::new(peers.clone())
        .with_keeper(catalog.clone())
        .into()
}

/// What one thread has for itself.
pub struct Worker {
    pub shared: Arc<SharedState>,
    pub upstreams: Upstreams,
    pub(in crate::gateway) callers: Callers,
}

impl Worker {
    pub fn new(shared: Arc<SharedState>, upstreams: Upstreams) -> Rc<Self> {
        Rc::new(Self {
            shared,
            upstreams,
            callers: Callers::default(),
        })
    }

    /// Closes idle connections to servers, forgets callers, and checks scanners. Called every few
    /// seconds.
    pub fn sweep(self: &Rc<Self>) {
        self.check_scanners();
        self.upstreams.http.sweep();
        let at_ms = self.shared.freshness.expiry_ms(clock::now());
        let revision = self.shared.views.revision();
        self.callers.sweep(revision, at_ms, &self.shared.sessions);
        self.shared.own_copies.sweep(revision);
        if let Some(ending) = self.end_abandoned() {
            spawn_local(ending);
        }
    }

    /// Ends the sessions at servers that only this node knows, before it stops.
    pub async fn end_listings(&self) {
        self.shared.sessions.abandon_listings();
        if let Some(ending) = self.end_abandoned() {
            ending.await;
        }
    }

    fn end_abandoned(&self) -> Option<impl Future<Output = ()> + use<>> {
        self.shared.sessions.end_abandoned(Context {
            upstreams: self.upstreams.clone(),
            bounds: self.shared.views.load()?.bounds.clone(),
            share: None,
        })
    }

    /// `None`: the caller has chosen no server.
    pub fn access<'a>(&'a self, caller: &'a Caller, bounds: &'a Arc<Bounds>) -> Option<Access<'a>> {
        let (server, profile) = caller.upstream.as_ref()?;
        Some(Access {
            grant: &caller.grant.id,
            session_owner: caller.owner(),
            server,
            profile,
            share: &caller.bytes,
            upstreams: &self.upstreams,
            bounds,
            is_listing: false,
            is_listening: false,
            calls_tool: false,
            is_for_modern_client: false,
            began_ns: None,
            last_key: &caller.recent.slot_key,
        })
    }
}

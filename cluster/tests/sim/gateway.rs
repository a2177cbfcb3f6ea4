//! A simulated gateway process: the client, a holder and a bucket for each counter, and a copy of the control plane. It
//! replaces the limiter and the handle, but uses the real cores.

use super::{
    calls::Calls, clock::SECOND, marks::MarkPurpose, plan::Plan, policy::Terms, scenes::Scene,
    world::World,
};
use cluster::{
    client::{Action, Client, ClientSettings, NONCE_SPARE_BITS},
    handle::LedgerClock,
    machine::Machine,
    wire::{Operate, Push, Request, Response},
};
use proto_ledger::{
    command::NodeId,
    control::Control,
    limit::{
        bucket::Bucket,
        lease::{AllowanceRequest, Allowances, Holder, LeaseReturn, Message, Outbox},
        ledger::{LimitWindow, NodeSession, Refusal},
    },
    time::Now,
};
use std::{collections::BTreeMap, rc::Rc};

/// How long a lease or return is retried, and everything else.
pub const LEASE_TIMEOUT_NS: u64 = 2 * SECOND;
const TIMEOUT_NS: u64 = 4 * SECOND;
/// More than was ever granted.
const FORGED: u128 = 1 << 60;
/// Interval at which the copy of the control plane is refreshed.
const FRESH_EVERY_NS: u64 = SECOND;

/// A counter on this node.
pub struct Counter {
    pub bucket: Bucket,
    pub holder: Holder,
    /// Counts buckets, because a ticket is valid only for its own.
    pub bucket_number: u64,
}

/// What a response is for.
#[derive(Debug)]
pub enum SentRequest {
    /// The number of its exchange.
    Leases(u64),
    Allow(AllowanceRequest),
    Release(NodeSession, Vec<LimitWindow>),
    Define {
        revision: u64,
        terms: Vec<Terms>,
    },
    /// Boot clock before the request.
    Fresh(u64),
    Members,
    Operate(Operate),
    Tables(Request),
    Marks(MarkPurpose),
    Bye,
    Forge,
}

pub struct Gateway {
    pub client: Client,
    pub session: Option<NodeSession>,
    pub counters: Vec<Counter>,
    pending: BTreeMap<u64, SentRequest>,
    pub calls: Calls,
    /// The configured limits, and those that the ledger has confirmed. Calls are admitted only under the latter.
    pub wanted: Vec<Terms>,
    revision: u64,
    pub in_force: Option<Vec<Terms>>,
    pub control: Control,
    /// Boot clock before the last request that a majority confirmed.
    pub fresh_ns: Option<u64>,
    fresh_due_ns: u64,
    /// The version of the known members, the version announced by the leader, and when they may be requested.
    members_version: Option<u64>,
    members_told: u64,
    members_due_ns: u64,
    /// Voters to save for the next start.
    noted: Option<Vec<NodeId>>,
    /// It is about to stop and admits no more calls.
    pub stopping: bool,
    /// Until when it waits for the ledger to confirm its returns, once it has begun to close.
    pub closing_until_ns: Option<u64>,
    /// It has asked to close its session.
    pub is_closed: bool,
    pub allowances: Allowances,
    /// Until when the task that asks for allowances sleeps; boot clock.
    pub allowances_due_ns: Option<u64>,
    pub is_releasing: bool,
    pub outbox: Outbox,
    /// Batches of leases that wait for their responses.
    pub exchanges: BTreeMap<u64, Message>,
    /// The estimate of the replicated time.
    pub clock: LedgerClock,
    pub faults: proto_ledger::faults::Faults,
}

impl Gateway {
    pub fn new(
        plan: &Plan,
        starts: u64,
        voters: Vec<NodeId>,
        rules_max: u32,
        wanted: Vec<Terms>,
        seed: u64,
        now: Now,
    ) -> Self {
        let settings = ClientSettings {
            nonce: starts << NONCE_SPARE_BITS,
            secret_check: 7,
            rules_max,
            outstanding_max: 256,
            seed,
        };
        let counter = |index: usize| {
            let subject = plan.subject(index, &wanted);
            Counter {
                bucket: Bucket::default(),
                holder: Holder::new(subject, None, seed ^ index as u64),
                bucket_number: 0,
            }
        };
        Self {
            client: Client::new(settings, voters, now),
            session: None,
            counters: (0..plan.keys.len()).map(counter).collect(),
            pending: BTreeMap::new(),
            calls: Calls::default(),
            wanted,
            revision: 0,
            in_force: None,
            control: Control::default(),
            fresh_ns: None,
            fresh_due_ns: now.boot_ns,
            members_version: None,
            members_told: 0,
            members_due_ns: 0,
            noted: None,
            stopping: false,
            closing_until_ns: None,
            is_closed: false,
            allowances: Allowances::default(),
            allowances_due_ns: None,
            is_releasing: false,
            outbox: Outbox::default(),
            exchanges: BTreeMap::new(),
            clock: LedgerClock::new(now),
            faults: Default::default(),
        }
    }

    pub fn with_faults(mut self, faults: proto_ledger::faults::Faults) -> Self {
        self.faults = faults;
        self.client.set_faults(faults);
        self.allowances.set_faults(faults);
        self.counters
            .iter_mut()
            .for_each(|c| c.holder.set_faults(faults));
        self
    }

    pub fn send_request(
        &mut self,
        request: Request,
        patience_ns: u64,
        pending: SentRequest,
        now: Now,
    ) {
        let ticket =
            self.client
                .send_request(request, now.boot_ns.saturating_add(patience_ns), now);
        self.pending.insert(ticket, pending);
    }

    /// Makes an operator's write on this node.
    pub fn operate(&mut self, operate: Operate, now: Now) {
        let request = Request::Operate(operate.clone());
        self.send_request(request, TIMEOUT_NS, SentRequest::Operate(operate), now);
    }

    /// Sends a request about approvals or the vault.
    pub fn ask_tables(&mut self, request: Request, patience_ns: u64, now: Now) {
        let pending = SentRequest::Tables(request.clone());
        self.send_request(request, patience_ns, pending, now);
    }

    pub fn ask_marks(
        &mut self,
        request: Request,
        purpose: MarkPurpose,
        patience_ns: u64,
        now: Now,
    ) {
        self.send_request(request, patience_ns, SentRequest::Marks(purpose), now);
    }

    /// Defines the configured limits in the ledger.
    pub fn define(&mut self, plan: &Plan, now: Now) {
        let Some(session) = self.session else {
            return;
        };
        self.revision += 1;
        let definitions = plan
            .limits
            .iter()
            .zip(&self.wanted)
            .filter_map(|(limit, terms)| limit.definition(*terms))
            .collect();
        let request = Request::Define {
            session,
            revision: self.revision,
            definitions,
            last: true,
        };
        let pending = SentRequest::Define {
            revision: self.revision,
            terms: self.wanted.clone(),
        };
        self.send_request(request, TIMEOUT_NS, pending, now);
    }

    /// Returns quota that was never granted.
    pub fn forge(&mut self, index: usize, now: Now) {
        let Some((session, window, granted, _)) = self.counters[index].holder.totals() else {
            return;
        };
        let back = LeaseReturn {
            key: self.counters[index].holder.subject().key,
            window,
            returned_total: granted + FORGED,
        };
        let request = Request::Return {
            session,
            returns: vec![back],
            close_session: false,
        };
        self.send_request(request, LEASE_TIMEOUT_NS, SentRequest::Forge, now);
    }

    /// Describes what is due.
    pub fn dues(&self) -> String {
        let first = self
            .counters
            .iter()
            .min_by_key(|c| c.holder.due_ns(&c.bucket).unwrap_or(u64::MAX))
            .map(|c| (c.holder.due_ns(&c.bucket), &c.bucket, &c.holder));
        format!(
            "holder {first:?}, client {:?}, freshness {}",
            self.client.deadline_ns(),
            self.fresh_due_ns
        )
    }

    /// When something is due, boot clock.
    pub fn due_ns(&self) -> u64 {
        let holders = self
            .counters
            .iter()
            .filter_map(|c| c.holder.due_ns(&c.bucket));
        holders
            .chain(self.client.deadline_ns())
            .chain([self.fresh_due_ns])
            .chain(self.leases_due_ns())
            .min()
            .unwrap_or(u64::MAX)
    }
}

impl World {
    /// Performs all effects of the gateway's cores. Returns whether there were any.
    pub fn drive_gateway(&mut self, host: usize) -> bool {
        let mut moved = false;
        for _ in 0..10_000 {
            let now = self.now(host);
            let Some(process) = &mut self.hosts[host].process else {
                return moved;
            };
            let machine = process.voter.as_ref().map(|v| v.replica.machine());
            let gateway = &mut process.gateway;
            if gateway.fresh_due_ns <= now.boot_ns {
                gateway.fresh_due_ns = now.boot_ns + FRESH_EVERY_NS;
                gateway.refresh(now);
            }
            gateway.refresh_members(machine, now);
            if let Some(voter) = &process.voter {
                gateway.client.follow(voter.replica.leader(), now);
            }
            if let Some(voters) = gateway.noted.take() {
                self.hosts[host].voters = voters;
                continue;
            }
            if gateway.stopping && gateway.calls.is_empty() && !gateway.close(now) {
                self.stop(host);
                return true;
            }
            if let Some(action) = gateway.client.poll(now) {
                self.act(host, action, now);
            } else if !self.drive_leases(host, now) {
                return moved;
            }
            moved = true;
        }
        self.fail("a node comes to rest", "its gateway".into());
        false
    }

    fn act(&mut self, host: usize, action: Action, now: Now) {
        match action {
            Action::Send { to, id, request } => self.send_request(host, to, id, request),
            Action::Finished { ticket, response } => self.answered(host, ticket, response, now),
            Action::Session(session) => self.session_began(host, session, now),
            Action::Push(push) => self.pushed(host, push, now),
            Action::UnknownLeader(_) => {
                if let Some(gateway) = self.gateway(host) {
                    gateway.members_version = None;
                }
            }
        }
    }

    fn session_began(&mut self, host: usize, session: NodeSession, now: Now) {
        let (id, run) = (self.hosts[host].id, self.hosts[host].run);
        self.check.session_began(id, run.into(), session);
        let plan = Rc::clone(&self.plan);
        if let Some(gateway) = self.gateway(host) {
            gateway.session = Some(session);
            gateway.allowances.set_session(session);
            gateway.in_force = None;
            for counter in &mut gateway.counters {
                counter.holder.set_session(&counter.bucket, session);
            }
            gateway.define(&plan, now);
        }
    }

    fn pushed(&mut self, host: usize, push: Push, now: Now) {
        match (push, self.gateway(host)) {
            (Push::Control { version }, Some(gateway)) => {
                if gateway.control.position().upto < version {
                    gateway.refresh(now);
                }
            }
            (push, _) => self.leases_pushed(host, push, now),
        }
    }

    fn answered(&mut self, host: usize, ticket: u64, response: Option<Response>, now: Now) {
        let plan = Rc::clone(&self.plan);
        let (trace, at_ms) = (self.trace, self.true_ns / super::clock::MS);
        let Some(gateway) = self.gateway(host) else {
            return;
        };
        let Some(pending) = gateway.pending.remove(&ticket) else {
            return;
        };
        if trace {
            println!("{at_ms:>9} node {host}: {pending:?} -> {response:?}");
        }
        match (pending, response) {
            (SentRequest::Leases(number), response) => {
                gateway.exchange_answered(number, response, now);
            }
            (SentRequest::Allow(request), Some(Response::Allowed { units, at })) => {
                gateway.allowances_due_ns = None;
                gateway.clock.update(at, now);
                gateway
                    .allowances
                    .handle_response(&request, &units, at, now);
            }
            (SentRequest::Allow(_), _) => {
                gateway.allowances_due_ns = None;
                gateway.allowances.request_failed(now);
            }
            (SentRequest::Release(session, windows), response) => {
                gateway.is_releasing = false;
                if matches!(response, Some(Response::Done { .. })) {
                    gateway.allowances.released(session, &windows);
                }
            }
            (SentRequest::Define { revision, terms }, Some(Response::Done { at })) => {
                gateway.clock.update(at, now);
                if revision == gateway.revision {
                    gateway.activate(&plan, terms, now);
                }
            }
            (SentRequest::Define { revision, .. }, response) => {
                // A definition without a response is repeated; a refused one waits for the next session.
                if revision == gateway.revision && response.is_none() {
                    gateway.define(&plan, now);
                }
            }
            (
                SentRequest::Fresh(asked_ns),
                Some(Response::Fresh {
                    page,
                    members_version,
                    ..
                }),
            ) => {
                gateway.freshened(asked_ns, page, members_version, now);
            }
            (
                SentRequest::Members,
                Some(Response::Members {
                    members,
                    members_version,
                    ..
                }),
            ) => {
                gateway.members_version = Some(members_version);
                gateway.members_told = gateway.members_told.max(members_version);
                let voters = members
                    .iter()
                    .filter(|m| m.role == proto_ledger::command::Role::Voter)
                    .map(|m| m.node)
                    .collect();
                // A joining node knows no members yet.
                gateway.take_voters(voters, now);
            }
            (SentRequest::Tables(request), response) => {
                self.tables_answered(host, request, response)
            }
            (SentRequest::Marks(purpose), response) => self.marks_answered(host, purpose, response),
            (SentRequest::Bye, _) => self.stop(host),
            (SentRequest::Operate(operate), response) => self.operated(host, &operate, response),
            (SentRequest::Forge, Some(response)) => {
                self.note(Scene::Forged);
                if !matches!(
                    response,
                    Response::Refused(Refusal::Quarantined | Refusal::UnknownSession)
                        | Response::Removed
                        | Response::Forbidden
                        | Response::Done { .. }
                ) {
                    self.fail("a forged return is refused", format!("{response:?}"));
                }
            }
            (SentRequest::Fresh(_) | SentRequest::Members | SentRequest::Forge, _) => {}
        }
    }
}

impl Gateway {
    pub fn counters_of(
        &mut self,
        key: proto_ledger::limit::CounterKey,
    ) -> impl Iterator<Item = &mut Counter> {
        self.counters
            .iter_mut()
            .filter(move |c| c.holder.subject().key == key)
    }

    fn take_voters(&mut self, voters: Vec<NodeId>, now: Now) {
        if !voters.is_empty() {
            self.client.set_voters(voters.clone(), now);
            self.noted = Some(voters);
        }
    }

    /// Updates the known members: a voter reads its machine, a lease client sends a request when they are outdated.
    fn refresh_members(&mut self, machine: Option<&Machine>, now: Now) {
        let Some(machine) = machine else {
            let is_old = self.members_version != Some(self.members_told);
            if is_old && self.members_due_ns <= now.boot_ns {
                self.members_due_ns = now.boot_ns + SECOND;
                self.send_request(
                    Request::Members,
                    LEASE_TIMEOUT_NS,
                    SentRequest::Members,
                    now,
                );
            }
            return;
        };
        let version = Some(machine.members_version());
        if machine.index() > 0 && self.members_version != version {
            self.members_version = version;
            let votes = |role| role == proto_ledger::command::Role::Voter;
            let voters = machine.members().filter(|(_, e)| votes(e.role));
            let voters = voters.map(|(node, _)| node).collect();
            self.take_voters(voters, now);
        }
    }

    fn refresh(&mut self, now: Now) {
        let have = self.control.position();
        let pending = SentRequest::Fresh(now.boot_ns);
        self.send_request(Request::Fresh { have }, LEASE_TIMEOUT_NS, pending, now);
    }

    fn freshened(
        &mut self,
        asked_ns: u64,
        page: proto_ledger::control::Page,
        members_version: u64,
        now: Now,
    ) {
        // A page that does not continue the copy was a late or repeated response.
        if self.control.adopt(page).is_ok() {
            if self.control.is_complete() {
                self.fresh_ns = self.fresh_ns.max(Some(asked_ns));
            } else {
                self.refresh(now);
            }
        }
        self.members_told = members_version;
        self.pending
            .retain(|_, pending| !matches!(pending, SentRequest::Fresh(at) if at.saturating_add(60 * SECOND) < now.boot_ns));
    }
}

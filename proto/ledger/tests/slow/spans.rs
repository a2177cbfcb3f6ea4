//! Checks the allowances of a rolling limit on the real ledger, holders and buckets, without Raft.
//!
//! One seed is one history of bursts, refunds, recalls, restarts and idle counters. Its messages are
//! lost, repeated and late by up to three windows. No span may admit more than `max`.

use crate::chance::Chance;
use proto_ledger::{
    command::NodeId,
    limit::{
        CounterKey, Identity, Settled, Window,
        bucket::{Bucket, Ticket},
        lease::{
            AllowanceRequest, Allowances, Balance, Effect, Holder, LeaseResponse, LogPosition,
            PendingRequest, Subject, Wait,
        },
        ledger::{Bounds, Definition, LeaseBatch, Ledger, LimitWindow, NodeSession},
    },
    time::Now,
};
use std::collections::BTreeMap;

const SEEDS: u64 = 400;
const SPAN_MS: u64 = 2_000;
const START_MS: u64 = 1_000 * SPAN_MS;
const MAX: u64 = 24;
const KEYS: usize = 3;
const LIMIT: Definition = Definition {
    identity: Identity(1),
    window: Window::Rolling(SPAN_MS),
    max: MAX,
};

#[cfg(feature = "faults")]
type Faults = proto_ledger::faults::Faults;
#[cfg(not(feature = "faults"))]
#[derive(Clone, Copy, Default)]
struct Faults(());

#[derive(Clone)]
enum Request {
    Lease(PendingRequest),
    Balance(Balance),
    Allow(AllowanceRequest),
    Release(Vec<LimitWindow>),
}

/// What a node does when a response arrives.
type Response = Box<dyn FnOnce(&mut Node, Now)>;

enum Event {
    /// The last field says whether the node still waits for the response.
    ToLedger(usize, NodeSession, Request, bool),
    ToNode(usize, NodeSession, Response),
}

struct Node {
    session: NodeSession,
    allowances: Allowances,
    counters: Vec<(Holder, Bucket)>,
    is_releasing: bool,
    /// The calls that can still be refunded, with their keys and times.
    tickets: Vec<(usize, u64, Ticket)>,
    cut_until_ms: u64,
}

struct World {
    chance: Chance,
    faults: Faults,
    now_ms: u64,
    ledger: Ledger,
    nodes: Vec<Node>,
    events: BTreeMap<(u64, u64), Event>,
    /// Numbers events and sessions.
    serial: u64,
    /// The times of each key's admitted calls.
    admitted: [Vec<u64>; KEYS],
    from_allowances: u64,
}

fn subject(key: usize) -> Subject {
    Subject {
        identity: LIMIT.identity,
        key: CounterKey(key as u128),
        window: LIMIT.window,
        group: None,
        max: MAX,
        is_read: false,
    }
}

impl World {
    fn now(&self) -> Now {
        Now {
            unix_ms: 0,
            boot_ns: self.now_ms * 1_000_000,
        }
    }

    fn counter(&self, key: usize, session: NodeSession) -> (Holder, Bucket) {
        #[cfg_attr(not(feature = "faults"), expect(unused_mut))]
        let mut holder = Holder::new(subject(key), Some(session), self.serial << 20);
        #[cfg(feature = "faults")]
        holder.set_faults(self.faults);
        #[cfg(not(feature = "faults"))]
        let Faults(()) = self.faults;
        (holder, Bucket::default())
    }

    fn start(&mut self, node: usize) -> Node {
        self.serial += 1;
        let id = NodeId(node as u64 + 1);
        let session = self
            .ledger
            .open_session(id, self.serial, 0, 10)
            .expect("the nonce is new");
        self.ledger
            .define(session, 1, &[LIMIT], true)
            .expect("the limit is valid");
        let mut allowances = Allowances::default();
        #[cfg(feature = "faults")]
        allowances.set_faults(self.faults);
        allowances.set_session(session);
        allowances.define([(LIMIT.identity, LIMIT.window)]);
        Node {
            session,
            allowances,
            counters: (0..KEYS).map(|key| self.counter(key, session)).collect(),
            is_releasing: false,
            tickets: Vec::new(),
            cut_until_ms: 0,
        }
    }

    fn after(&mut self, delay_ms: u64, event: Event) {
        self.serial += 1;
        self.events
            .insert((self.now_ms + delay_ms, self.serial), event);
    }

    fn send(&mut self, node: usize, request: Request) {
        let session = self.nodes[node].session;
        let is_cut = self.now_ms < self.nodes[node].cut_until_ms;
        if self.chance.permille(50) {
            let delay_ms = self.chance.between(0, 3 * SPAN_MS);
            self.after(
                delay_ms,
                Event::ToLedger(node, session, request.clone(), false),
            );
        }
        if is_cut || self.chance.permille(30) {
            self.after(300, Event::ToNode(node, session, failure(request)));
        } else {
            let delay_ms = self.chance.pick(&[0, 0, 0, 20, 150]);
            self.after(delay_ms, Event::ToLedger(node, session, request, true));
        }
    }

    fn apply(&mut self, session: NodeSession, request: Request) -> Option<Response> {
        let at = LogPosition {
            now_ms: self.now_ms,
            term: 1,
        };
        let mut batch = LeaseBatch::default();
        Some(match request {
            Request::Lease(request) => {
                batch.orders.push(request.order());
                let outcome = self.ledger.lease_batch(session, &batch).ok()?.leases[0];
                if outcome.verdict.is_err() {
                    self.recall(request.request.key);
                }
                let response = LeaseResponse {
                    session,
                    at,
                    outcome,
                };
                Box::new(move |node, now| {
                    node.allowances.hear(session, at.now_ms);
                    let (holder, bucket) = &mut node.counters[request.request.key.0 as usize];
                    holder.handle_response(bucket, &request, &response, now);
                    if node.allowances.covers(holder) {
                        holder.rely_on_allowance();
                    }
                })
            }
            Request::Balance(balance) => {
                batch.balances.push(balance);
                let is_recorded = self.ledger.lease_batch(session, &batch).ok()?.recorded[0];
                Box::new(move |node, _| {
                    node.allowances.hear(session, at.now_ms);
                    if is_recorded {
                        let (holder, _) = &mut node.counters[balance.key.0 as usize];
                        holder.balance_recorded(session, &balance);
                    }
                })
            }
            Request::Allow(request) => {
                let units = self.ledger.allow(session, &request.windows).ok()?;
                Box::new(move |node, now| {
                    node.allowances.handle_response(&request, &units, at, now)
                })
            }
            Request::Release(windows) => {
                self.ledger.release(session, &windows).ok()?;
                Box::new(move |node, _| {
                    node.is_releasing = false;
                    node.allowances.released(session, &windows);
                })
            }
        })
    }

    fn recall(&mut self, key: CounterKey) {
        let (window, holders) = self
            .ledger
            .holders(LIMIT.identity, key)
            .expect("the limit is defined");
        for asked in holders {
            let node = asked.node.0 as usize - 1;
            let recall: Response = Box::new(move |node, now| {
                if LIMIT.window.bounds_ms(window).1 > node.allowances.heard_ms() {
                    let (holder, bucket) = &mut node.counters[key.0 as usize];
                    let last_grant = (asked.session, window, asked.granted_total);
                    holder.recall(bucket, Some(last_grant), now);
                }
            });
            // A node that misses a recall keeps what the ledger must go on deducting.
            if self.now_ms >= self.nodes[node].cut_until_ms && self.chance.permille(700) {
                let delay_ms = self.chance.pick(&[0, 20, 400]);
                self.after(delay_ms, Event::ToNode(node, asked.session, recall));
            }
        }
    }

    fn admit(&mut self, node: usize, key: usize, ticket: Ticket) -> Result<(), String> {
        self.nodes[node].tickets.push((key, self.now_ms, ticket));
        let times = &mut self.admitted[key];
        times.push(self.now_ms);
        let in_span = times.iter().filter(|ms| **ms + SPAN_MS > self.now_ms);
        if in_span.count() as u64 > MAX {
            return Err(format!("key {key} has admitted more than max: {times:?}"));
        }
        Ok(())
    }

    fn call(&mut self, node: usize, key: usize) -> Result<(), String> {
        let now = self.now();
        let Node {
            allowances,
            counters,
            ..
        } = &mut self.nodes[node];
        let (holder, bucket) = &mut counters[key];
        let mut ticket = bucket.try_take(1, now);
        if ticket.is_none() {
            if let Some(allowance) = allowances.serve(&subject(key), self.now_ms, now) {
                holder.adopt_allowance(bucket, &allowance, 1, now);
                ticket = bucket.try_take(1, now);
                self.from_allowances += u64::from(ticket.is_some());
            } else if allowances.is_expected(LIMIT.identity, self.now_ms) {
                return Ok(());
            }
        }
        if ticket.is_none()
            && let Wait::Admitted(taken) = holder.wait(bucket, 1, now.boot_ns + 500_000_000, now)
        {
            ticket = Some(taken);
        }
        ticket.map_or(Ok(()), |ticket| self.admit(node, key, ticket))
    }

    fn refund(&mut self, node: usize) {
        let now = self.now();
        let Some((key, charged_ms, ticket)) = self.nodes[node].tickets.pop() else {
            return;
        };
        let (holder, bucket) = &mut self.nodes[node].counters[key];
        if holder.refund_unsent(bucket, ticket, now) == Settled::Refunded {
            let place = self.admitted[key].iter().position(|ms| *ms == charged_ms);
            self.admitted[key].remove(place.expect("the call was admitted"));
        }
    }

    /// Replaces a holder by what the gateway remembers of an idle or an expired one.
    fn rest(&mut self, node: usize, key: usize) {
        let now = self.now();
        let (mut fresh, fresh_bucket) = self.counter(key, self.nodes[node].session);
        let node = &mut self.nodes[node];
        let heard_ms = node.allowances.heard_ms();
        let (holder, bucket) = &node.counters[key];
        if !holder.is_expired(heard_ms) {
            let Some(idle) = holder.idle_state(bucket, now) else {
                return;
            };
            fresh.resume(&fresh_bucket, &idle, 1, now);
            fresh.seal(&fresh_bucket, heard_ms, now);
        }
        node.counters[key] = (fresh, fresh_bucket);
        node.tickets.retain(|(of, ..)| *of != key);
    }

    /// Does what the gateway's background work does.
    fn drive(&mut self, node: usize) -> Result<(), String> {
        let now = self.now();
        if let Some(request) = self.nodes[node].allowances.next_request(self.now_ms, now) {
            self.send(node, Request::Allow(request));
        }
        let own = &mut self.nodes[node];
        if let Some((_, windows)) = own.allowances.ending().filter(|_| !own.is_releasing) {
            own.is_releasing = true;
            for (holder, bucket) in &mut own.counters {
                holder.seal(bucket, own.allowances.heard_ms(), now);
                own.is_releasing &= holder.permits_release(bucket);
            }
            if own.is_releasing {
                self.send(node, Request::Release(windows));
            }
        }
        for key in 0..KEYS {
            loop {
                let (holder, bucket) = &mut self.nodes[node].counters[key];
                match holder.poll(bucket, now) {
                    None => break,
                    Some(Effect::SendRequest(request)) => self.send(node, Request::Lease(request)),
                    Some(Effect::SendBalance(_, balance) | Effect::SendRefund(_, balance, _)) => {
                        self.send(node, Request::Balance(balance));
                    }
                    Some(Effect::Admit(_, ticket)) => self.admit(node, key, ticket)?,
                    Some(Effect::Deny(..)) => {}
                }
            }
        }
        Ok(())
    }

    fn deliver(&mut self, event: Event) {
        match event {
            Event::ToLedger(node, session, request, is_awaited) => {
                let response = self.apply(session, request.clone());
                let response = response.filter(|_| self.chance.permille(970));
                if is_awaited {
                    let delay_ms = self.chance.pick(&[0, 0, 0, 20, 150]);
                    let response = response.unwrap_or_else(|| failure(request));
                    self.after(delay_ms, Event::ToNode(node, session, response));
                }
            }
            Event::ToNode(node, session, response) if self.nodes[node].session == session => {
                let now = self.now();
                response(&mut self.nodes[node], now);
            }
            Event::ToNode(..) => {}
        }
    }

    fn step(&mut self) -> Result<(), String> {
        self.now_ms += self.chance.between(1, 40);
        self.ledger.advance(self.now_ms);
        while let Some(due) = self
            .events
            .first_entry()
            .filter(|due| due.key().0 <= self.now_ms)
        {
            let event = due.remove();
            self.deliver(event);
        }
        let node = self.chance.between(0, self.nodes.len() as u64 - 1) as usize;
        let key = self.chance.between(0, KEYS as u64 - 1) as usize;
        // Calls on both sides of a boundary are what a fixed window would let pass.
        let is_at_boundary = (self.now_ms + 200) % SPAN_MS < 400;
        match self.chance.between(0, 999) {
            0..3 => self.nodes[node] = self.start(node),
            3..10 => self.nodes[node].cut_until_ms = self.now_ms + self.chance.between(0, 4_000),
            10..50 => self.refund(node),
            50..400 => self.rest(node, key),
            dice if dice > 960 || is_at_boundary && dice > 700 => {
                for _ in 0..self.chance.pick(&[1, 3, 8, MAX]) {
                    self.call(node, key)?;
                }
            }
            _ => {}
        }
        (0..self.nodes.len()).try_for_each(|node| self.drive(node))
    }
}

fn failure(request: Request) -> Response {
    Box::new(move |node, now| match request {
        Request::Lease(request) => {
            let (holder, _) = &mut node.counters[request.request.key.0 as usize];
            holder.request_failed(&request, now);
        }
        Request::Balance(_) => {}
        Request::Allow(_) => node.allowances.request_failed(now),
        Request::Release(_) => node.is_releasing = false,
    })
}

/// Returns how many calls have begun with an allowance.
fn history(seed: u64, faults: Faults) -> Result<u64, String> {
    let ledger = Ledger::new(Bounds::default());
    #[cfg(feature = "faults")]
    let ledger = ledger.with_faults(faults);
    let mut world = World {
        chance: Chance::new(seed),
        faults,
        now_ms: START_MS,
        ledger,
        nodes: Vec::new(),
        events: BTreeMap::new(),
        serial: 0,
        admitted: Default::default(),
        from_allowances: 0,
    };
    world.ledger.advance(START_MS);
    world.nodes = (0..2 + seed as usize % 3)
        .map(|node| world.start(node))
        .collect();
    while world.now_ms < START_MS + 10 * SPAN_MS {
        world.step().map_err(|why| format!("seed={seed}: {why}"))?;
    }
    Ok(world.from_allowances)
}

#[test]
fn no_span_admits_more_than_max_although_counters_begin_with_allowances() {
    let histories = (0..SEEDS).map(|seed| history(seed, Faults::default()));
    let from_allowances: u64 = histories.map(Result::unwrap).sum();
    assert!(from_allowances > 5 * SEEDS, "{from_allowances}");
}

#[cfg(feature = "faults")]
#[test]
fn each_rule_of_a_rolling_limits_allowances_is_needed() {
    use proto_ledger::faults::Fault;
    for fault in [
        Fault::SpentUnitsMakeRoom,
        Fault::FirstAllowanceSpent,
        Fault::LastWindowForgotten,
        Fault::ReleasedUnreported,
        Fault::AllowanceOfferedWithoutRoom,
        Fault::SilentAllowanceNotCarried,
        Fault::UsedWindowHasRoom,
    ] {
        let caught = (0..10 * SEEDS).position(|seed| history(seed, fault.into()).is_err());
        println!("{fault:?}: {caught:?}");
        assert!(caught.is_some(), "{fault:?} was not caught");
    }
}

//! Calls, as the limiter admits them: one clock reading per call, one wait per limit, and a refused call gives
//! everything back.

use super::{
    accounts::Taken,
    clock::MS,
    event::Event,
    policy::{Mode, Terms},
    scenes::Scene,
    world::World,
};
use proto_ledger::{
    control::Kind,
    limit::{
        Settled,
        bucket::Ticket,
        lease::{self, QuotaDenial, WAIT_MAX_NS, Wait},
        ledger::NodeSession,
    },
    time::Now,
};
use std::collections::BTreeMap;

/// Pause between attempts of a call that must succeed.
const RETRY_NS: u64 = 50 * MS;

/// Calls in flight on one gateway.
#[derive(Default)]
pub struct Calls {
    next: u64,
    running: BTreeMap<u64, Call>,
    waiting: BTreeMap<(usize, lease::WaitingCall), u64>,
}

struct Call {
    /// The grant stored in the cluster that the call uses, if any.
    grant: Option<&'static str>,
    /// Counters and amounts, in the order in which they are charged.
    charges: Vec<(usize, u64)>,
    /// How many of the charges it has passed.
    passed: usize,
    /// The terms in force when it was evaluated. It keeps them while it waits.
    terms: Vec<Terms>,
    /// Counter, number of its bucket, session, and units.
    tickets: Vec<(usize, u64, NodeSession, Ticket)>,
    /// The clock reading of the call.
    read: Now,
    read_true_ns: u64,
    /// It is repeated until this true time.
    retry_until_ns: Option<u64>,
    has_waited: bool,
}

impl Calls {
    pub fn is_empty(&self) -> bool {
        self.running.is_empty()
    }

    /// How many calls wait for quota.
    pub fn waiting(&self) -> u64 {
        self.waiting.len() as u64
    }

    /// How many units of a key those calls need.
    pub fn waiting_units(&self, index: usize) -> u64 {
        let waiting = self.waiting.iter().filter(|((of, _), _)| *of == index);
        let calls = waiting.map(|(_, id)| &self.running[id]);
        calls.map(|call| call.charges[call.passed].1).sum()
    }
}

impl World {
    /// A call arrives. It is evaluated a little later, with the present clock reading.
    pub fn call_arrives(
        &mut self,
        host: usize,
        grant: Option<&'static str>,
        charges: Vec<(usize, u64)>,
        retry_until_ns: Option<u64>,
    ) {
        let (read, read_true_ns, run) = (self.now(host), self.true_ns, self.hosts[host].run);
        let Some(gateway) = self.gateway(host) else {
            return;
        };
        if gateway.stopping {
            return;
        }
        let calls = &mut gateway.calls;
        calls.next += 1;
        let id = calls.next;
        let call = Call {
            grant,
            charges,
            passed: 0,
            terms: Vec::new(),
            tickets: Vec::new(),
            read,
            read_true_ns,
            retry_until_ns,
            has_waited: false,
        };
        calls.running.insert(id, call);
        let think_ns = 5_000 + self.rng.below(200_000);
        self.later(think_ns, Event::Take { host, run, id });
    }

    /// Evaluates a call: first its grant, then its limits.
    pub fn call_takes(&mut self, host: usize, id: u64) {
        let freshness_ns = self.plan.freshness_ns;
        let Some(gateway) = self.gateway(host) else {
            return;
        };
        let Some(call) = gateway.calls.running.get_mut(&id) else {
            return;
        };
        let is_defined = gateway.in_force.is_some();
        call.terms = gateway.in_force.clone().unwrap_or_default();
        if let Some(name) = call.grant {
            let is_fresh = gateway
                .fresh_ns
                .is_some_and(|at_ns| call.read.boot_ns.saturating_sub(at_ns) <= freshness_ns);
            let is_granted = gateway.control.get(Kind::Grant, name).is_some();
            let (version, read_true_ns) = (gateway.control.position().upto, call.read_true_ns);
            self.note(match (is_fresh, is_granted) {
                (true, true) => Scene::UnderGrant,
                (true, false) => Scene::NotGranted,
                (false, _) => Scene::Stale,
            });
            if !is_fresh || !is_granted || !is_defined {
                return self.call_refused(host, id, None);
            }
            self.check
                .grant_used(name, version, read_true_ns, freshness_ns);
        } else if !is_defined {
            return self.call_refused(host, id, None);
        }
        self.call_takes_more(host, id);
    }

    fn call_takes_more(&mut self, host: usize, id: u64) {
        loop {
            let now = self.now(host);
            let gives_up = self.rng.below(100) == 0 && self.plan.is_stormy();
            let plan = std::rc::Rc::clone(&self.plan);
            let Some(gateway) = self.gateway(host) else {
                return;
            };
            let Some(call) = gateway.calls.running.get_mut(&id) else {
                return;
            };
            let Some((index, amount)) = call.charges.get(call.passed).copied() else {
                return self.call_admitted(host, id);
            };
            let terms = call.terms[plan.keys[index].limit];
            if terms.mode == Mode::Absent {
                call.passed += 1;
                continue;
            }
            let round_trip = gateway.client.round_trip();
            let counter = &mut gateway.counters[index];
            let ticket = match counter.bucket.try_take(amount, call.read) {
                Some(ticket) => ticket,
                None => {
                    let until_ns = now.boot_ns + WAIT_MAX_NS;
                    counter.holder.set_round_trip(round_trip);
                    let subject = plan.subject(index, &call.terms);
                    counter.holder.set_subject(subject);
                    let ledger_ms = gateway.clock.ledger_ms(now);
                    if plan.limit_of(index).takes_allowances(terms)
                        && let Some(allowance) = gateway.allowances.serve(&subject, ledger_ms, now)
                    {
                        (counter.holder).adopt_allowance(&counter.bucket, &allowance, amount, now);
                    }
                    match counter.holder.wait(&counter.bucket, amount, until_ns, now) {
                        Wait::Admitted(ticket) => ticket,
                        Wait::Denied(denial) => return self.charge_denied(host, id, denial),
                        Wait::Pending(call) if gives_up => {
                            counter.holder.cancel(&counter.bucket, call, now);
                            self.note(Scene::GaveUp);
                            return self.call_refused(host, id, None);
                        }
                        Wait::Pending(waiting) => {
                            call.has_waited = true;
                            gateway.calls.waiting.insert((index, waiting), id);
                            self.note_if_counted(Scene::PacedWaited);
                            return self.note(Scene::Waited);
                        }
                    }
                }
            };
            self.call_took(host, id, index, ticket, false);
        }
    }

    fn call_took(&mut self, host: usize, id: u64, index: usize, ticket: Ticket, was_waiting: bool) {
        let Some(gateway) = self.gateway(host) else {
            return;
        };
        let (Some(call), Some(session)) = (gateway.calls.running.get_mut(&id), gateway.session)
        else {
            return self.fail("quota is taken under a session", String::new());
        };
        let taken = Taken {
            index,
            session,
            window: ticket.window(),
            amount: ticket.amount(),
        };
        let number = gateway.counters[index].bucket_number;
        call.tickets.push((index, number, session, ticket));
        call.passed += 1;
        let read_true_ns = call.read_true_ns;
        let paused = self.hosts[host].resumed_ns >= read_true_ns && self.hosts[host].resumed_ns > 0;
        self.took(&taken, paused);
        if self.plan.fitting.is_some() {
            self.fitting_took((host, id), &taken);
        }
        let (now_ms, call) = (self.true_ms(), (host, self.hosts[host].run, id));
        let early_ms = if was_waiting {
            0
        } else {
            (self.true_ns - read_true_ns).div_ceil(MS)
        };
        if let Err((invariant, how)) =
            self.check
                .accounts
                .took_in_span(call, taken, now_ms - early_ms, now_ms)
        {
            self.fail(invariant, how);
        }
    }

    /// The holder responds to a waiting call.
    pub fn call_continues(
        &mut self,
        host: usize,
        index: usize,
        call: lease::WaitingCall,
        answer: Result<Ticket, QuotaDenial>,
    ) {
        let Some(gateway) = self.gateway(host) else {
            return;
        };
        let Some(id) = gateway.calls.waiting.remove(&(index, call)) else {
            return self.fail("a call is answered once", format!("{call:?} {answer:?}"));
        };
        // The window of the call's next limit may have ended during the wait.
        let now = self.now(host);
        if let Some(call) = (self.gateway(host)).and_then(|g| g.calls.running.get_mut(&id)) {
            call.read = now;
        }
        match answer {
            Ok(ticket) => {
                self.call_took(host, id, index, ticket, true);
                self.call_takes_more(host, id);
            }
            Err(denial) => self.charge_denied(host, id, denial),
        }
    }

    /// A limit has no room for the call's next charge. In shadow mode the call goes on without it.
    fn charge_denied(&mut self, host: usize, id: u64, denial: QuotaDenial) {
        let plan = std::rc::Rc::clone(&self.plan);
        let Some(call) = (self.gateway(host)).and_then(|g| g.calls.running.get_mut(&id)) else {
            return;
        };
        let (charge, arrived_ns) = (call.charges[call.passed], call.read_true_ns);
        let is_shadow = call.terms[plan.keys[charge.0].limit].mode == Mode::Shadow;
        call.passed += 1;
        if plan.fitting.is_some() {
            self.fitting_denied(charge, denial, arrived_ns);
        }
        if is_shadow {
            self.note(Scene::Shadowed);
            self.call_takes_more(host, id);
        } else {
            self.call_refused(host, id, Some(denial));
        }
    }

    /// Gives back what the call took. A call that must succeed is repeated.
    fn call_refused(&mut self, host: usize, id: u64, denial: Option<QuotaDenial>) {
        let now = self.now(host);
        let Some(gateway) = self.gateway(host) else {
            return;
        };
        let Some(call) = gateway.calls.running.remove(&id) else {
            return;
        };
        self.note(match denial {
            Some(QuotaDenial::Limit { lost: 0, .. }) => Scene::Limited,
            Some(QuotaDenial::Limit { .. }) => Scene::LimitedByLoss,
            Some(QuotaDenial::Held) => Scene::Held,
            Some(QuotaDenial::Keys { .. }) => Scene::KeysFull,
            _ => Scene::Unreachable,
        });
        if !call.tickets.is_empty() {
            self.note(Scene::RolledBack);
        }
        self.trace(|| format!("node {host} call {id} refused {denial:?}"));
        if let Some(plan) = self.plan.failing {
            return self.failing_refused(plan, denial, call.read_true_ns);
        }
        if self.plan.fleet.is_some() {
            return self.fleet_refused(call.charges[0].0, denial);
        }
        self.fitting_undone(host, id);
        if self.plan.is_calm {
            return self.calm_refused(call.charges[0].1, denial);
        }
        if self.plan.incident.is_some() {
            return self.paced_refused(call.charges[0], denial, call.read_true_ns);
        }
        if call.retry_until_ns.is_some() && denial == Some(QuotaDenial::Unreachable) {
            let how = format!("node {} denies call {id}", self.hosts[host].id.0);
            return self.fail("a healthy cluster is reachable", how);
        }
        for ticket in call.tickets {
            self.give_back(host, id, ticket, None, now);
        }
        if call.retry_until_ns.is_some() && matches!(denial, Some(QuotaDenial::Keys { .. })) {
            // Another rule denies this caller, so its limit owes it nothing.
            return self.probe_admitted(call.charges[0].0);
        }
        let retry = call
            .retry_until_ns
            .filter(|until| self.true_ns + RETRY_NS < *until);
        if let Some(until_ns) = retry {
            let event = Event::Retry {
                host,
                run: self.hosts[host].run,
                charges: call.charges,
                until_ns,
            };
            self.later(RETRY_NS, event);
        }
    }

    fn call_admitted(&mut self, host: usize, id: u64) {
        self.note(Scene::Admitted);
        let long = self.rng.below(10) == 0;
        let work_ns = if self.plan.fitting.is_some() {
            self.fitting_work_ns()
        } else {
            (1 + self.rng.below(if long { 4_000 } else { 100 })) * MS
        };
        let run = self.hosts[host].run;
        let call = self.gateway(host).and_then(|g| g.calls.running.get(&id));
        let has_waited = call.is_some_and(|call| call.has_waited);
        match call.map(|call| (call.charges[0], call.retry_until_ns)) {
            Some(_) if self.plan.incident.is_some() => self.paced_admitted(has_waited),
            Some(((index, _), Some(_))) => self.probe_admitted(index),
            Some(((_, amount), None)) if self.plan.is_calm => self.calm_admitted(amount),
            _ => {}
        }
        self.later(work_ns, Event::Settle { host, run, id });
    }

    /// The servers answer the admitted calls at once, and so before the ledger answers anything.
    pub fn settle_calls_now(&mut self, host: usize) {
        let run = self.hosts[host].run;
        let calls = self
            .gateway(host)
            .into_iter()
            .flat_map(|own| &own.calls.running);
        let admitted = calls.filter(|(_, call)| call.passed == call.charges.len());
        let ids: Vec<u64> = admitted.map(|(id, _)| *id).collect();
        for id in ids {
            self.later(1, Event::Settle { host, run, id });
        }
    }

    /// The reply's stream has ended.
    pub fn call_settles(&mut self, host: usize, id: u64) {
        let refunds = self.rng.below(1_000) < self.plan.refunds || self.calm_crosses_refill(host);
        let refunds = refunds || self.fitting.is_failing;
        if self.fitting.is_failing {
            self.fitting_undone(host, id);
        }
        let now = self.now(host);
        let Some(gateway) = self.gateway(host) else {
            return;
        };
        let Some(call) = gateway.calls.running.remove(&id) else {
            return;
        };
        let mut refunded = 0;
        if refunds && call.retry_until_ns.is_none() {
            for ticket in call.tickets {
                let refund_max = self.plan.limit_of(ticket.0).refund_max;
                refunded += self.give_back(host, id, ticket, Some(refund_max), now);
            }
        }
        if self.plan.is_calm {
            self.calm_settled(refunded);
        }
    }

    /// Puts units back into the bucket: as a bounded refund, or those of a refused call. Returns how
    /// many have gone back.
    fn give_back(
        &mut self,
        host: usize,
        id: u64,
        (index, number, session, ticket): (usize, u64, NodeSession, Ticket),
        refund_max: Option<u64>,
        now: Now,
    ) -> u64 {
        let taken = Taken {
            index,
            session,
            window: ticket.window(),
            amount: ticket.amount(),
        };
        let Some(gateway) = self.gateway(host) else {
            return 0;
        };
        let c = &mut gateway.counters[index];
        if c.bucket_number != number {
            return 0;
        }
        let is_back = match refund_max {
            Some(most) => match c.holder.refund(&c.bucket, ticket, most, now) {
                Settled::RefundBound => {
                    self.note(Scene::RefundBounded);
                    return 0;
                }
                settled => settled == Settled::Refunded,
            },
            None => c.holder.roll_back(&c.bucket, ticket, now),
        };
        if is_back {
            if refund_max.is_some() {
                self.note(Scene::Refunded);
            }
            let true_ns = self.true_ns;
            self.check.gave_back(&taken, true_ns);
            let call = (host, self.hosts[host].run, id);
            self.check.accounts.gave_back_in_span(call, index);
        } else if refund_max.is_some() {
            self.note(Scene::RefundedLate);
        }
        if is_back { taken.amount } else { 0 }
    }
}

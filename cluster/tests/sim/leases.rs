//! What the limiter does for a simulated gateway: it sends the holders' messages in batches, keeps
//! the node's allowances, and gives quota back.

use super::{
    clock::{MS, SECOND},
    gateway::{Gateway, LEASE_TIMEOUT_NS, SentRequest},
    plan::Plan,
    policy::Terms,
    scenes::Scene,
    world::World,
};
use cluster::{
    handle::message_request,
    wire::{Push, Request, Response},
};
use proto_ledger::{
    limit::{
        Identity,
        bucket::Bucket,
        lease::{AllowanceRequest, Effect, Holder, LeaseResponse},
    },
    time::Now,
};

/// How long a node that stops waits for the ledger to confirm its returns.
const CLOSE_NS: u64 = 5 * SECOND;

impl Gateway {
    /// The ledger has confirmed these terms.
    pub fn activate(&mut self, plan: &Plan, terms: Vec<Terms>, now: Now) {
        let former = self.in_force.replace(terms.clone()).unwrap_or_default();
        let limits = plan.limits.iter().zip(&terms);
        let short = limits.filter(|(limit, terms)| limit.takes_allowances(**terms));
        self.allowances
            .define(short.map(|(limit, _)| (limit.identity, limit.window())));
        for (at, limit) in plan.limits.iter().enumerate() {
            if former.get(at) != Some(&terms[at]) {
                self.give_up(|identity| identity == limit.identity, now);
            }
        }
    }

    fn give_up(&mut self, is_meant: impl Fn(Identity) -> bool, now: Now) {
        self.allowances.give_up(&is_meant);
        let counters = self.counters.iter_mut();
        for c in counters.filter(|c| is_meant(c.holder.subject().identity)) {
            c.holder.recall(&c.bucket, None, now);
            c.holder.definition_changed();
        }
    }

    /// Goes on closing the session of a process that stops. Returns `false` once it gives up.
    pub fn close(&mut self, now: Now) -> bool {
        if self.is_closed {
            return true;
        }
        if self.closing_until_ns.is_none() {
            self.closing_until_ns = Some(now.boot_ns + CLOSE_NS);
            self.give_up(|_| true, now);
        }
        let is_late = self.closing_until_ns <= Some(now.boot_ns);
        let Some(session) = self.session.filter(|_| !is_late) else {
            self.is_closed = true;
            return false;
        };
        for c in self
            .counters
            .iter_mut()
            .filter(|c| c.bucket.remaining() > 0)
        {
            c.holder.recall(&c.bucket, None, now);
        }
        if self.counters.iter().all(|c| c.holder.is_settled(&c.bucket)) {
            self.is_closed = true;
            let request = Request::Return {
                session,
                returns: Vec::new(),
                close_session: true,
            };
            self.send_request(request, LEASE_TIMEOUT_NS, SentRequest::Bye, now);
        }
        true
    }

    /// Replaces unused holders by what must be remembered of them, and recreates them. Returns how many had something
    /// to remember.
    pub fn rest(&mut self, now: Now) -> u64 {
        let mut rested = 0;
        for c in &mut self.counters {
            let bucket = Bucket::default();
            let mut fresh = Holder::new(*c.holder.subject(), self.session, now.boot_ns);
            fresh.set_faults(self.faults);
            if !c.holder.is_expired(self.allowances.heard_ms()) {
                let Some(rest) = c.holder.idle_state(&c.bucket, now) else {
                    continue;
                };
                rested += 1;
                fresh.resume(&bucket, &rest, 1, now);
                fresh.seal(&bucket, self.allowances.heard_ms(), now);
            }
            c.holder = fresh;
            c.bucket = bucket;
            c.bucket_number += 1;
        }
        rested
    }

    pub fn is_asking(&self) -> bool {
        self.exchanges.values().any(|own| !own.requests.is_empty())
    }

    /// When an allowance is to be asked for, or the wait of a closing node ends; boot clock.
    pub fn leases_due_ns(&self) -> Option<u64> {
        let closing_ns = self.closing_until_ns.filter(|_| !self.is_closed);
        self.allowances_due_ns.into_iter().chain(closing_ns).min()
    }

    /// As the gateway's task does, this sleeps until the time that it has computed, and so notices a
    /// jump of the ledger's time late.
    fn next_allowance_request(&mut self, now: Now) -> Option<AllowanceRequest> {
        let is_woken = self.allowances.take_due_sooner();
        if !is_woken && self.allowances_due_ns > Some(now.boot_ns) {
            return None;
        }
        let ledger_ms = self.clock.ledger_ms(now);
        let request = self.allowances.next_request(ledger_ms, now);
        let due_ms = self.allowances.due_ms(ledger_ms, now);
        let pause_ms = due_ms.map(|due_ms| due_ms.saturating_sub(ledger_ms).min(1_000));
        self.allowances_due_ns = pause_ms.map(|ms| now.boot_ns + ms * MS);
        request
    }

    /// Asks for the allowances that are due, and releases those that were given up.
    fn tend_allowances(&mut self, now: Now) -> bool {
        if let Some(request) = self.next_allowance_request(now) {
            let allow = Request::Allow {
                session: request.session,
                windows: request.windows.clone(),
            };
            self.send_request(allow, LEASE_TIMEOUT_NS, SentRequest::Allow(request), now);
            return true;
        }
        let is_free = |session| !self.is_releasing && self.client.session() == Some(session);
        let ending = self.allowances.ending();
        let Some((session, windows)) = ending.filter(|(session, _)| is_free(*session)) else {
            return false;
        };
        let is_ending = |identity| windows.iter().any(|window| window.identity == identity);
        let mut has_report = false;
        let mut is_permitted = true;
        for c in &mut self.counters {
            if is_ending(c.holder.subject().identity) {
                has_report |= c.holder.seal(&c.bucket, self.allowances.heard_ms(), now);
                is_permitted &= c.holder.permits_release(&c.bucket);
            }
        }
        if !is_permitted {
            return has_report;
        }
        self.is_releasing = true;
        let release = Request::Release {
            session,
            windows: windows.clone(),
        };
        let pending = SentRequest::Release(session, windows);
        self.send_request(release, LEASE_TIMEOUT_NS, pending, now);
        true
    }

    /// Sends the next message of the outbox, and returns its number of requests and balances.
    fn send_message(&mut self, now: Now) -> Option<usize> {
        let round_trip = self.client.round_trip();
        let message = self.outbox.next_message(self.session?, round_trip, now)?;
        let count = message.requests.len() + message.balances.len();
        let number = self.exchanges.keys().next_back().map_or(0, |last| last + 1);
        let request = message_request(&message);
        self.exchanges.insert(number, message);
        self.send_request(request, LEASE_TIMEOUT_NS, SentRequest::Leases(number), now);
        Some(count)
    }

    pub fn exchange_answered(&mut self, number: u64, response: Option<Response>, now: Now) {
        let message = self.exchanges.remove(&number).expect("it was sent");
        let session = message.session;
        let reply = match response {
            Some(Response::LeaseBatch { reply, at }) => Some((reply, at)),
            _ => None,
        };
        let at = reply.as_ref().map(|(_, at)| *at);
        self.outbox.message_ended(&message, at, now);
        let Some((reply, at)) = reply else {
            for request in &message.requests {
                for c in self.counters_of(request.request.key) {
                    c.holder.request_failed(request, now);
                }
            }
            return;
        };
        self.allowances.hear(session, at.now_ms);
        self.clock.update(at, now);
        for (request, outcome) in message.requests.iter().zip(reply.leases) {
            let response = LeaseResponse {
                session,
                at,
                outcome,
            };
            let counters = self.counters.iter_mut();
            for c in counters.filter(|c| c.holder.subject().key == request.request.key) {
                c.holder.handle_response(&c.bucket, request, &response, now);
                if c.holder.subject().group.is_some() {
                    c.holder.forgo_renewal();
                } else if self.allowances.covers(&c.holder) {
                    c.holder.rely_on_allowance();
                }
            }
        }
        let recorded = message.balances.iter().zip(reply.recorded);
        for (balance, _) in recorded.filter(|(_, is_recorded)| *is_recorded) {
            for c in self.counters_of(balance.key) {
                c.holder.balance_recorded(session, balance);
            }
        }
    }
}

impl World {
    /// Performs the effects of a gateway's holders and allowances. Returns whether there were any.
    pub fn drive_leases(&mut self, host: usize, now: Now) -> bool {
        let Some(gateway) = self.gateway(host) else {
            return false;
        };
        let mut is_refill = false;
        let mut has_effect = false;
        let mut answer = None;
        'holders: for (index, c) in gateway.counters.iter_mut().enumerate() {
            while let Some(effect) = c.holder.poll(&c.bucket, now) {
                has_effect = true;
                match effect {
                    Effect::SendRequest(request) => {
                        is_refill |= !request.request.waiting;
                        gateway.outbox.order(request);
                    }
                    // A faulty holder could send balances for ever, and must be inspected meanwhile.
                    Effect::SendBalance(session, balance) => {
                        gateway.outbox.report(session, balance, None);
                        break;
                    }
                    Effect::SendRefund(session, balance, charged_ns) => {
                        gateway.outbox.report(session, balance, Some(charged_ns));
                        break;
                    }
                    Effect::Admit(call, ticket) => answer = Some((index, call, Ok(ticket))),
                    Effect::Deny(call, denial) => answer = Some((index, call, Err(denial))),
                }
                if answer.is_some() {
                    break 'holders;
                }
            }
        }
        let count = gateway.send_message(now).unwrap_or(0);
        let has_tended = gateway.tend_allowances(now);
        if is_refill && self.plan.is_calm && self.plan.refunds > 0 {
            self.settle_calls_now(host);
        }
        if count > 1 {
            self.note(Scene::LeasedTogether);
        }
        let Some((index, call, result)) = answer else {
            return has_effect || count > 0 || has_tended;
        };
        self.call_continues(host, index, call, result);
        true
    }

    pub fn leases_pushed(&mut self, host: usize, push: Push, now: Now) {
        let Some(gateway) = self.gateway(host) else {
            return;
        };
        let scene = match push {
            Push::Unused => {
                return self.fail("a node gets only what it can read", format!("{push:?}"));
            }
            Push::RecallOf {
                session,
                key,
                window,
                granted_total,
                ..
            } => {
                let mut scene = Scene::Recalled;
                let heard_ms = gateway.allowances.heard_ms();
                for c in gateway.counters_of(key) {
                    if c.holder.subject().window.bounds_ms(window).1 <= heard_ms {
                        continue;
                    }
                    if c.holder
                        .totals()
                        .is_none_or(|(_, known, ..)| known < window)
                    {
                        scene = Scene::RecalledUnseen;
                    }
                    (c.holder).recall(&c.bucket, Some((session, window, granted_total)), now);
                }
                scene
            }
            Push::Renewed { key, generation } => {
                for c in gateway.counters_of(key) {
                    c.holder.update_generation(generation);
                }
                Scene::Renewed
            }
            Push::Lowered { identity, .. } => {
                gateway.give_up(|other| other == identity, now);
                Scene::Overruled
            }
            Push::Reset {
                key,
                window,
                generation,
            } => {
                for c in gateway.counters_of(key) {
                    c.holder.reset(window, generation);
                }
                Scene::Renewed
            }
            Push::Control { .. } => return,
        };
        self.note(scene);
    }
}

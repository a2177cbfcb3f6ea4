//! Takes the charges of a call: at once while the buckets have enough, and otherwise after a wait.

use super::{
    ReserveError, Unspent,
    counter::{ChargeError, Counter, State},
    outages::Outage,
    reservation::{HeldCharge, PartialReservation, Reservation, Terms},
    state::LimiterState,
    waiting::{take_from_allowance, wait_for_quota},
};
use daemon_base::clock;
use proto::policy::Code;
use proto_ledger::{
    limit::{Charge, Kind, OnUnreachable, bucket::Ticket},
    time::Now,
};
use std::sync::Arc;
use tokio::time::Instant;

/// Why a charge was not taken at once.
pub(super) enum Shortage {
    Refused(ChargeError),
    /// This counter's bucket has too little, or was filled under another variant of the limit.
    Empty(Arc<Counter>),
}

fn units(counter: Arc<Counter>, charge: &Charge<'_>, ticket: Ticket) -> HeldCharge {
    HeldCharge::Units {
        counter,
        limit: Terms::from(&**charge.limit),
        ticket,
    }
}

impl LimiterState {
    /// Takes the charges from `first` on without a lock. Stops at one that it cannot take that way.
    pub(super) fn take_at_once(
        self: &Arc<Self>,
        charges: &[Charge<'_>],
        first: usize,
        taking: &mut PartialReservation,
    ) -> Result<(), (usize, Shortage)> {
        for (index, charge) in charges.iter().enumerate().skip(first) {
            let held = self.take_one(charge, taking.now);
            if let Some(held) = held.map_err(|shortage| (index, shortage))? {
                taking.tickets.held.push(held);
            }
        }
        Ok(())
    }

    /// Returns `None` if there is nothing to take.
    fn take_one(
        self: &Arc<Self>,
        charge: &Charge<'_>,
        now: Now,
    ) -> Result<Option<HeldCharge>, Shortage> {
        let limit = charge.limit;
        if charge.amount == 0 {
            return Ok(None);
        }
        if charge.amount > limit.max && !limit.counts_only {
            let remaining = if limit.kind == Kind::InFlight {
                limit.max
            } else {
                let at_ms = self.handle.ledger_ms(now);
                limit.max.saturating_sub(self.charged(charge.key, at_ms))
            };
            return Err(Shortage::Refused(ChargeError::limit(remaining, None)));
        }
        let counter = match self.counter(charge, now) {
            Err(short) if limit.counts_only && short.code != Code::Rule => return Ok(None),
            found => found.map_err(Shortage::Refused)?,
        };
        match (&counter.state, limit.kind) {
            (State::InFlight { .. }, Kind::InFlight) => counter
                .acquire(charge.amount, limit)
                .map(|permit| Some(HeldCharge::Permit(permit)))
                .map_err(Shortage::Refused),
            (State::Rate(rate), Kind::Rate(_)) if rate.has_other_variant(limit) => {
                Err(Shortage::Empty(counter))
            }
            (State::Rate(rate), Kind::Rate(_)) => {
                let ticket = rate.bucket.try_take(charge.amount, now);
                let from_allowance = || take_from_allowance(self, &counter, rate, charge, now);
                let Some(ticket) = ticket.or_else(from_allowance) else {
                    return Err(Shortage::Empty(counter));
                };
                if rate.bucket.take_low() {
                    self.refill(&counter, rate, now);
                }
                Ok(Some(units(counter, charge, ticket)))
            }
            // Two limits have the same hash. A charge must never be skipped, so the call is refused.
            _ => Err(Shortage::Refused(ChargeError::UNREACHABLE)),
        }
    }

    /// Continues where [`LimiterState::take_at_once`] has stopped. All waits share one deadline.
    pub(super) async fn take_rest(
        self: &Arc<Self>,
        charges: &[Charge<'_>],
        mut stopped: (usize, Shortage),
        mut taking: PartialReservation,
    ) -> Result<Reservation, ReserveError> {
        let since = clock::tokio_instant();
        let (untaken, refused) = loop {
            let (index, counter) = match stopped {
                (index, Shortage::Empty(counter)) => (index, counter),
                (index, Shortage::Refused(short)) => break (index, ReserveError::at(index, short)),
            };
            // Quota that is fetched for a call that cannot pass would only have to go back.
            let mut later = charges.iter().enumerate().skip(index + 1);
            let known = |(at, charge)| Some((at, self.known_limit(charge, taking.now)?));
            if let Some((at, short)) = later.find_map(known) {
                break (index, ReserveError::at(at, short));
            }
            match self.wait(counter, &charges[index], since).await {
                Ok(held) => taking.tickets.held.extend(held),
                Err(short) => break (index, ReserveError::at(index, short)),
            }
            // The window of a later limit may have ended during the wait.
            taking.now = (self.clock)();
            match self.take_at_once(charges, index + 1, &mut taking) {
                Ok(()) => return Ok(std::mem::take(&mut taking.tickets)),
                Err(next) => stopped = next,
            }
        };
        drop(taking);
        Err(self.latest(charges, untaken, refused).await)
    }

    /// What `on_unreachable: allow` admits.
    fn take_outage(&self, charge: &Charge<'_>, now: Now) -> Option<Outage> {
        let limit = charge.limit;
        let (Kind::Rate(window), OnUnreachable::Allow) = (limit.kind, limit.on_unreachable) else {
            return None;
        };
        let at_ms = self.handle.ledger_ms(now);
        let id = window.id(at_ms);
        (self.outages).take(
            charge.key,
            (id, window.bounds_ms(id).1),
            (charge.amount, limit.max),
            at_ms,
        )
    }

    /// Waits for one charge, and applies what the limit says about a call that gets no quota.
    async fn wait(
        self: &Arc<Self>,
        counter: Arc<Counter>,
        charge: &Charge<'_>,
        since: Instant,
    ) -> Result<Option<HeldCharge>, ChargeError> {
        let limit = charge.limit;
        let rate = counter.as_rate().ok_or(ChargeError::UNREACHABLE)?;
        let short = match wait_for_quota(self, &counter, rate, charge, since).await {
            Ok(ticket) => return Ok(Some(units(counter, charge, ticket))),
            Err(short) => short,
        };
        let now = (self.clock)();
        if matches!(short.code, Code::Rule | Code::Overloaded) {
            // The counter may exist only because of a key that the caller invented.
            self.deactivate(&counter, now);
        }
        let is_reached = short.code == Code::Limit && limit.is_bounded_by_ledger();
        if limit.counts_only && !is_reached && short.code != Code::Rule {
            return Ok(None);
        }
        if short.code != Code::Unreachable {
            return Err(short);
        }
        if short.unspent == Unspent::Held {
            // The ledger answers, so `on_unreachable` does not apply.
            self.metrics.unreachable("held");
            return Err(short);
        }
        let Some(outage) = self.take_outage(charge, now) else {
            self.metrics.unreachable(self.why_unreachable());
            return Err(short);
        };
        self.metrics.unreachable("allowed");
        Ok(Some(HeldCharge::Outage {
            counter,
            limit: Terms::from(&**limit),
            outage,
        }))
    }
}

//! The charges of a call, and how they are settled.

use super::{
    counter::{Counter, CounterPermit, State},
    directory::StoredCharge,
    outages::Outage,
};
use daemon_base::permit::Permit;
use proto_ledger::{
    limit::{Limit, Outcome, RefundOn, Settled, bucket::Ticket},
    time::Now,
};
use smallvec::SmallVec;
use std::sync::Arc;

/// The charges that a call holds. If it is dropped without [`Reservation::settle`], they stay charged, because the
/// result of the call is unknown. In-flight permits are released in any case.
#[derive(Debug, Default)]
#[must_use = "dropped tickets stay charged"]
pub struct Reservation {
    /// In the order of the caller's list.
    pub(super) held: SmallVec<HeldCharge, 2>,
}

#[derive(Debug)]
pub(super) enum HeldCharge {
    Units {
        counter: Arc<Counter>,
        limit: Terms,
        ticket: Ticket,
    },
    /// Units admitted while the ledger was unreachable.
    Outage {
        counter: Arc<Counter>,
        limit: Terms,
        outage: Outage,
    },
    Permit(CounterPermit),
    /// Units that are counted in a state directory.
    Stored(Box<StoredCharge>),
    /// A call in flight, where there is no cluster.
    ProcessPermit(Permit),
}

/// What of a limit settles a charge. It is copied, because all grants of a policy share the limit.
#[derive(Clone, Copy, Debug)]
pub(super) struct Terms {
    refund_on: RefundOn,
    refund_max: u64,
}

impl From<&Limit> for Terms {
    fn from(limit: &Limit) -> Self {
        Self {
            refund_on: limit.refund_on,
            refund_max: limit.refund_max,
        }
    }
}

/// One line of the limits in an audit record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Charged {
    /// The limit's identity hash.
    pub identity: u128,
    pub window: u64,
    pub amount: u64,
    pub settled: Settled,
}

/// The charges taken so far. Dropping it gives everything back, whether a charge was refused or the caller went away.
pub(super) struct PartialReservation {
    pub(super) tickets: Reservation,
    pub(super) now: Now,
}

impl Drop for PartialReservation {
    fn drop(&mut self) {
        for held in self.tickets.held.drain(..) {
            match held {
                HeldCharge::Units {
                    counter, ticket, ..
                } => {
                    if let State::Rate(rate) = &counter.state {
                        let mut inner = rate.lock();
                        inner.holder.roll_back(&rate.bucket, ticket, self.now);
                        counter.schedule_return(rate, &inner);
                    }
                }
                HeldCharge::Outage { outage, .. } => {
                    outage.refund(self.now.unix_ms);
                }
                HeldCharge::Permit(permit) => drop(permit),
                HeldCharge::ProcessPermit(permit) => drop(permit),
                HeldCharge::Stored(stored) => drop(stored.settle(Outcome::Unsent)),
            }
        }
    }
}

impl Reservation {
    /// Takes the in-flight permits out, so that they outlast the settlement.
    pub fn take_permits(&mut self) -> Self {
        let is_permit = |held: &HeldCharge| {
            matches!(held, HeldCharge::Permit(_) | HeldCharge::ProcessPermit(_))
        };
        let (permits, rest) = self.held.drain(..).partition(is_permit);
        self.held = rest;
        Self { held: permits }
    }

    pub fn is_empty(&self) -> bool {
        self.held.is_empty()
    }

    /// The limits of a gateway from which it has units.
    pub fn limits(&self) -> impl Iterator<Item = &Arc<Limit>> {
        self.held.iter().filter_map(|held| match held {
            HeldCharge::Units { counter, .. } | HeldCharge::Outage { counter, .. } => {
                Some(&counter.limit)
            }
            HeldCharge::Permit(_) | HeldCharge::ProcessPermit(_) | HeldCharge::Stored(_) => None,
        })
    }

    /// Settles every charge exactly once and returns the results in the order of the caller's list. In-flight permits
    /// are released and not listed. The clock is read only for refunds.
    pub fn settle(self, outcome: Outcome, now: impl Fn() -> Now) -> SmallVec<Charged, 2> {
        self.held
            .into_iter()
            .filter_map(|held| held.settle(outcome, &now))
            .collect()
    }
}

impl HeldCharge {
    fn settle(self, outcome: Outcome, now: &impl Fn() -> Now) -> Option<Charged> {
        let (counter, window, amount, settled) = match self {
            HeldCharge::Permit(_) | HeldCharge::ProcessPermit(_) => return None,
            HeldCharge::Stored(stored) => return Some(stored.settle(outcome)),
            HeldCharge::Units {
                counter,
                limit,
                ticket,
            } => {
                let (window, amount) = (ticket.window(), ticket.amount());
                let settled = match &counter.state {
                    State::Rate(rate) if limit.refund_on.covers(outcome) => {
                        let mut inner = rate.lock();
                        let (holder, bucket) = (&mut inner.holder, &rate.bucket);
                        let settled = match outcome {
                            Outcome::Unsent => holder.refund_unsent(bucket, ticket, now()),
                            _ => holder.refund(bucket, ticket, limit.refund_max, now()),
                        };
                        counter.schedule_return(rate, &inner);
                        settled
                    }
                    _ => Settled::Charged,
                };
                (counter, window, amount, settled)
            }
            HeldCharge::Outage {
                counter,
                limit,
                outage,
            } => {
                let (window, amount) = (outage.window, outage.amount);
                let settled = if limit.refund_on.covers(outcome) {
                    outage.refund(now().unix_ms)
                } else {
                    Settled::Charged
                };
                (counter, window, amount, settled)
            }
        };
        Some(Charged {
            identity: counter.limit.identity.0,
            window,
            amount,
            settled,
        })
    }
}

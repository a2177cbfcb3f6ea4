//! The quota that a call has reserved. The recorder keeps it, because the record says how it was
//! settled.

use super::Recorder;
use crate::state::limiter::{Charged, Reservation};
use daemon_base::clock;
use proto::{audit::LimitLine, policy::BUDGET_RULE};
use proto_ledger::limit::{Outcome, RefundOn, Scale, Settled};
use smallvec::SmallVec;

impl Recorder {
    /// Keeps the reservation of a forwarded call, and notes its cost if it has a price. That adds
    /// to the cost of an earlier attempt that has stayed charged.
    pub fn hold(&mut self, reservation: Reservation, cost: Option<u64>) {
        self.reservation = Some(reservation);
        self.reserved_cost = cost.unwrap_or(0);
        if let Some(cost) = cost {
            *self.notes().cost.get_or_insert(0) += cost;
        }
    }
    /// Takes the permits of limits on calls in flight, which the settlement would release. Those of a sole client go to its
    /// report instead, since its front knows when the call is over.
    pub fn take_permits(&mut self) -> Option<Reservation> {
        let permits = self.reservation.as_mut()?.take_permits();
        let Some(report) = &self.report else {
            return Some(permits);
        };
        report.keep_permits(permits);
        None
    }
    /// Whether a settlement is still open.
    pub fn holds(&self) -> bool {
        self.reservation.is_some()
    }
    /// Settles the reservation, once: a second call finds none.
    pub fn settle(&mut self, outcome: Outcome) {
        let Some(reservation) = self.reservation.take() else {
            return;
        };
        // Without its limit, an amount in millionths would be read as a whole number.
        for limit in reservation
            .limits()
            .filter(|limit| limit.scale == Scale::Micro)
        {
            self.notes().counters.push(limit.clone());
        }
        let lines = if self.reserved_cost > 0 && RefundOn::default().covers(outcome) {
            self.refund_cost(reservation, outcome)
        } else {
            reservation.settle(outcome, clock::now)
        };
        if lines.iter().any(|line| line.settled == Settled::Refunded) {
            self.caller.metrics.refunded();
        }
        self.record.limits = lines
            .into_iter()
            .map(
                |Charged {
                     identity,
                     window,
                     amount,
                     settled,
                 }| LimitLine {
                    identity,
                    window,
                    amount,
                    settled,
                },
            )
            .collect();
    }
    /// Settles a priced call that its server has not executed. The call keeps its cost if a counter
    /// of its budget stays charged, as it does once the window has ended.
    #[cold]
    fn refund_cost(&mut self, reservation: Reservation, outcome: Outcome) -> SmallVec<Charged, 2> {
        let of_budget: SmallVec<u128, 2> = reservation
            .limits()
            .filter(|limit| *limit.rule == *BUDGET_RULE)
            .map(|limit| limit.identity.0)
            .collect();
        // With one reading of the clock, no window ends between `per_person` and `max`.
        let now = clock::now();
        let lines = reservation.settle(outcome, || now);
        let is_refunded = lines
            .iter()
            .filter(|line| of_budget.contains(&line.identity))
            .all(|line| line.settled == Settled::Refunded);
        let reserved = self.reserved_cost;
        if is_refunded && let Some(cost) = &mut self.notes().cost {
            *cost -= reserved;
        }
        lines
    }
}

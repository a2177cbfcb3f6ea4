//! Remembered refusals: a used-up limit must not cause a request for every call.

use super::{MS, QuotaDenial};

/// A refusal counts for the first time span, then for twice as long with every repetition, up to the second or a tenth
/// of the window.
const VALID_NS: (u64, u64) = (250 * MS, 5_000 * MS);

/// A refusal of the ledger. It is dropped with a newer generation, term, session, window or definition.
#[derive(Clone, Copy, Debug)]
pub(super) struct RememberedDenial {
    /// The smallest amount that was refused.
    amount_min: u64,
    /// Units that were left.
    pub(super) remaining: u64,
    /// The counter's generation then.
    pub(super) generation: u64,
    /// Until when no new request is sent, boot clock nanoseconds, and how long that is.
    until_ns: u64,
    valid_ns: u64,
    /// When the newest refused request was sent, boot clock nanoseconds.
    asked_ns: u64,
    /// What the first refusal of `amount_min` has recalled from other nodes.
    pub(super) recall: Recall,
}

/// A refusal makes the leader recall the unused quota of other nodes. It is final only if a later request is refused too.
#[derive(Clone, Copy, Debug)]
pub(super) struct Recall {
    /// When their returns have reached the leader, boot clock nanoseconds.
    pub(super) until_ns: u64,
    /// When they will be committed, replicated milliseconds since 1970.
    pub(super) committed_ms: u64,
}

impl RememberedDenial {
    /// Remembers that this amount was refused. Repeated refusals are remembered for longer each time.
    pub(super) fn remember(
        former: Option<Self>,
        (amount, remaining, generation): (u64, u64, u64),
        window_ns: u64,
        (asked_ns, recall): (u64, Recall),
        (now_ns, dice): (u64, u64),
    ) -> Self {
        let longest = VALID_NS.1.min((window_ns / 10).max(MS));
        let valid_ns = former
            .map_or(VALID_NS.0, |former| former.valid_ns.saturating_mul(2))
            .min(longest);
        // Up to a quarter is random, so that nodes that were refused together do not retry together.
        let jitter = dice.checked_rem(valid_ns / 4).unwrap_or(0);
        Self {
            amount_min: former.map_or(amount, |former| former.amount_min.min(amount)),
            remaining,
            generation,
            until_ns: now_ns.saturating_add(valid_ns - jitter),
            valid_ns,
            asked_ns,
            recall: former
                .filter(|former| former.covers(amount))
                .map_or(recall, |former| former.recall),
        }
    }

    /// Whether a call of this amount would be refused too.
    pub(super) fn covers(&self, amount: u64) -> bool {
        amount >= self.amount_min
    }

    pub(super) fn until_ns(&self) -> u64 {
        self.until_ns
    }

    pub(super) fn is_valid(&self, now_ns: u64) -> bool {
        now_ns < self.until_ns
    }

    pub(super) fn is_final(&self) -> bool {
        self.asked_ns >= self.recall.until_ns
    }

    /// Only a final refusal sends a call away until the window's end.
    pub(super) fn denial(&self, end_ms: u64) -> QuotaDenial {
        let end_ms = match self.is_final() {
            true => end_ms,
            false => end_ms.min(self.recall.committed_ms),
        };
        QuotaDenial::Limit {
            remaining: self.remaining,
            end_ms,
        }
    }
}

//! Remembered refusals: a used-up limit must not cause a request for every call.
//!
//! A refusal makes the leader recall what other nodes hold. It is *final* once the nodes that the
//! leader hears hold too little for the call, or have had as long as a call may wait. Until then
//! calls wait, and the node asks again at growing intervals.

use super::{MS, QuotaDenial, RETRY_MS, WAIT_MAX_NS};

/// A refusal counts for the first time span, then for twice as long with every repetition, up to the second or a tenth
/// of the window.
const VALID_NS: (u64, u64) = (250 * MS, 5_000 * MS);

/// A refusal of the ledger. It is dropped with a newer generation, term, session, window or definition.
#[derive(Clone, Copy, Debug)]
pub(super) struct RememberedDenial {
    /// The smallest amount that was refused.
    amount_min: u64,
    /// The amount of the latest refusal, for which `limit` has the time to try again.
    pub(super) amount: u64,
    /// What calls are told, as far as is known.
    limit: QuotaDenial,
    /// Calls up to this amount may fit once other nodes have returned what they hold.
    reach: u64,
    /// The counter's generation then.
    pub(super) generation: u64,
    /// Until when no new request is sent, boot clock nanoseconds, and how long that is.
    until_ns: u64,
    valid_ns: u64,
    /// When the first refusal of `amount_min` arrived, and with it the recall.
    recalled_ns: u64,
    is_final: bool,
}

/// One refusal of a waiting call.
#[derive(Clone, Copy, Debug)]
pub(super) struct Refused {
    pub(super) amount: u64,
    /// What the ledger and this node have together.
    pub(super) remaining: u64,
    /// What other nodes may return. `None`: they have units, and the ledger cannot tell whether
    /// those are spent, because its rules are older than version 7.
    pub(super) held: Option<u64>,
    /// The part of `held` that no recall will bring back, because its nodes are silent.
    pub(super) silent: u64,
    pub(super) lost: u64,
    pub(super) max: Option<u64>,
    pub(super) generation: u64,
    pub(super) end_ms: u64,
    pub(super) window_ns: u64,
    /// When the request was sent, and how long a recall takes to be answered.
    pub(super) sent_ns: u64,
    pub(super) linger_ns: u64,
}

impl RememberedDenial {
    /// Remembers a refusal. Repeated ones are remembered for longer each time.
    pub(super) fn remember(former: Option<Self>, refused: Refused, now_ns: u64, dice: u64) -> Self {
        let same = former.filter(|former| former.covers(refused.amount));
        // Units leave a rolling limit's span and are leased again, so what other nodes hold after a
        // refusal for good has not been recalled yet.
        let fits = |held: u64| refused.remaining.saturating_add(held) >= refused.amount;
        let is_held_anew =
            |former: &Self| former.reach < refused.amount && refused.held.is_some_and(fits);
        let recalled = same.filter(|former| !is_held_anew(former));
        let recalled_ns = recalled.map_or(now_ns, |former| former.recalled_ns);
        let follows_recall = refused.sent_ns >= recalled_ns.saturating_add(refused.linger_ns);
        let reach = match refused.held {
            Some(held) => refused.remaining.saturating_add(held),
            None if follows_recall => refused.remaining,
            None => u64::MAX,
        };
        let may_fit = reach >= refused.amount;
        let recall_ns = now_ns.saturating_sub(recalled_ns);
        // Even if the call cannot fit, the answers to the recall tell how much is left.
        let is_final = if reach.saturating_sub(refused.silent) >= refused.amount {
            recall_ns >= WAIT_MAX_NS
        } else {
            refused.held.is_some_and(|held| held <= refused.silent) || follows_recall
        };
        let mut longest_ns = VALID_NS.1.min((refused.window_ns / 10).max(MS));
        if may_fit {
            longest_ns = longest_ns.min(RETRY_MS * MS);
        }
        let valid_ns = (former.filter(|former| former.is_final))
            .map_or(VALID_NS.0, |former| former.valid_ns.saturating_mul(2))
            .min(longest_ns);
        let pause_ns = if is_final {
            // Up to a quarter is random, so that nodes that were refused together do not retry together.
            valid_ns - dice.checked_rem(valid_ns / 4).unwrap_or(0)
        } else {
            recall_ns.min(2 * VALID_NS.0).max(refused.linger_ns)
        };
        Self {
            amount_min: same.map_or(refused.amount, |former| former.amount_min),
            amount: refused.amount,
            limit: QuotaDenial::Limit {
                remaining: refused.remaining,
                lost: refused.lost,
                max: refused.max,
                end_ms: refused.end_ms,
            },
            reach,
            generation: refused.generation,
            until_ns: now_ns.saturating_add(pause_ns),
            valid_ns,
            recalled_ns,
            is_final,
        }
    }

    /// Whether a call of this amount would be refused too.
    pub(super) fn covers(&self, amount: u64) -> bool {
        amount >= self.amount_min
    }

    /// Units leave a rolling limit's span by this time, so the refusal counts no longer.
    pub(super) fn end_by(&mut self, at_ns: u64) {
        self.until_ns = self.until_ns.min(at_ns);
    }

    pub(super) fn until_ns(&self) -> u64 {
        self.until_ns
    }

    pub(super) fn is_valid(&self, now_ns: u64) -> bool {
        now_ns < self.until_ns
    }

    pub(super) fn is_final(&self) -> bool {
        self.is_final
    }

    /// A call is sent away until the window's end only if nothing that nodes hold could admit it.
    pub(super) fn denial(&self, amount: u64) -> QuotaDenial {
        if amount <= self.reach {
            QuotaDenial::Held
        } else {
            self.limit
        }
    }
}

//! What happened, kept apart from the machines under test, and the invariants.

use super::node::Holding;
use proto_ledger::limit::ledger::NodeSession;
use std::collections::HashMap;

pub const CHARGED: &str = "charged <= max";
pub const IN_SPAN: &str = "charged <= max in every span";
pub const NOTHING_TWICE: &str = "spent + returned + bucket <= granted";
pub const IN_TIME: &str = "nothing is spent after its window's end";
pub const LIVE: &str = "what is left is not refused";

/// Counters are told apart by their number.
pub type Key = usize;

#[derive(Debug, Default)]
pub struct Book {
    /// Admitted less refunded, by counter and window.
    charged: HashMap<(Key, u64), i128>,
    /// The same by session.
    spent: HashMap<(NodeSession, Key, u64), i128>,
    /// The calls under rolling limits that were not refunded: number, time and amount.
    calls: HashMap<Key, Vec<(u64, u64, u64)>>,
    /// The largest `max` of a window.
    max: HashMap<(Key, u64), u64>,
    /// What the ledger has granted to a session, as its verdicts said.
    granted: HashMap<(NodeSession, Key, u64), u128>,
}

impl Book {
    /// `max` is in force in this window, among others perhaps.
    pub fn rule(&mut self, key: Key, window: u64, max: u64) {
        let largest = self.max.entry((key, window)).or_default();
        *largest = max.max(*largest);
    }

    pub fn granted(&mut self, session: NodeSession, key: Key, window: u64, total: u128) {
        let most = self.granted.entry((session, key, window)).or_default();
        *most = total.max(*most);
    }

    /// A call was admitted at a moment of the ledger's time.
    pub fn admit(
        &mut self,
        (session, key, window): (NodeSession, Key, u64),
        amount: u64,
        (now_ms, end_ms): (u64, u64),
    ) -> Result<(), String> {
        *self.spent.entry((session, key, window)).or_default() += i128::from(amount);
        let charged = self.charged.entry((key, window)).or_default();
        *charged += i128::from(amount);
        let max = self.max.get(&(key, window)).copied().unwrap_or_default();
        if *charged > i128::from(max) {
            return Err(format!(
                "{CHARGED}: counter {key}, window {window}: {charged} > {max}"
            ));
        }
        if now_ms > end_ms {
            return Err(format!(
                "{IN_TIME}: counter {key}, window {window}: {} ms late",
                now_ms - end_ms
            ));
        }
        Ok(())
    }

    /// A call under a rolling limit was admitted at a moment of the ledger's time.
    pub fn admit_in_span(
        &mut self,
        key: Key,
        span_ms: u64,
        call: (u64, u64, u64),
    ) -> Result<(), String> {
        let (_, now_ms, _) = call;
        let calls = self.calls.entry(key).or_default();
        calls.retain(|(_, at_ms, _)| at_ms + span_ms > now_ms);
        calls.push(call);
        let charged: u64 = calls.iter().map(|(.., amount)| amount).sum();
        let windows = [now_ms / span_ms - 1, now_ms / span_ms];
        let max = windows.map(|window| self.max.get(&(key, window)).copied().unwrap_or(0));
        if charged > max[0].max(max[1]) {
            return Err(format!("{IN_SPAN}: counter {key}: {charged} > {max:?}"));
        }
        Ok(())
    }

    pub fn refund_in_span(&mut self, key: Key, call: u64) {
        let calls = self.calls.entry(key).or_default();
        calls.retain(|(number, ..)| *number != call);
    }

    pub fn refund(&mut self, (session, key, window): (NodeSession, Key, u64), amount: u64) {
        *self.spent.entry((session, key, window)).or_default() -= i128::from(amount);
        *self.charged.entry((key, window)).or_default() -= i128::from(amount);
    }

    pub fn charged(&self, key: Key, window: u64) -> u64 {
        let charged = self
            .charged
            .get(&(key, window))
            .copied()
            .unwrap_or_default();
        u64::try_from(charged).unwrap_or_default()
    }

    /// No unit is in two places.
    pub fn audit(&self, key: Key, holding: &Holding) -> Result<(), String> {
        let Some((session, window, granted, returned)) = holding.holder.totals() else {
            return Ok(());
        };
        let spent = self
            .spent
            .get(&(session, key, window))
            .copied()
            .unwrap_or_default();
        let in_hand =
            i128::from(holding.bucket.remaining()) + i128::from(holding.holder.reserved());
        let sum = spent + returned as i128 + in_hand;
        if sum > granted as i128 {
            return Err(format!(
                "{NOTHING_TWICE}: counter {key}, window {window}: {spent} + {returned} + {in_hand} > {granted}"
            ));
        }
        let told = self.granted.get(&(session, key, window)).copied();
        if granted > told.unwrap_or_default() && granted > returned {
            return Err(format!(
                "{NOTHING_TWICE}: counter {key}, window {window}: {granted} of {told:?} granted"
            ));
        }
        Ok(())
    }
}

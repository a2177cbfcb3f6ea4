//! The accounts of allowances and of batches. An allowance is entered at once for every counter of
//! its limit, which is what the ledger only implies.

use super::{Broken, Line, QuotaAccounts, Scene};
use proto_ledger::limit::{
    CounterKey,
    ledger::{
        Balance, LeaseBatch, LeaseBatchReply, LeaseReturn, Ledger, LimitWindow, NodeSession,
        SpentReport,
    },
};
use std::collections::BTreeMap;

pub const BEFORE_ITS_WINDOW: &str = "an allowance precedes the leases of its window";
pub const ONE_FOR_A_NODE: &str = "a node has one allowance";
pub const AT_MOST_HALF: &str = "allowances are at most half of max";
pub const RECORDED: &str = "a confirmed balance is recorded";
pub const FORGOTTEN_COUNT: &str = "forgotten allowances count as used";

/// The units of each allowance that is not released.
pub(super) type Granted = BTreeMap<(LimitWindow, NodeSession), u64>;

impl QuotaAccounts {
    /// The counters of a limit.
    pub(super) fn keys_of(&self, window: LimitWindow) -> Vec<CounterKey> {
        let keys = self.keys.iter();
        let keys = keys.filter(|(_, identity, _)| *identity == window.identity);
        keys.map(|(key, ..)| *key).collect()
    }

    pub(super) fn allowed(
        &mut self,
        session: NodeSession,
        window: LimitWindow,
        units: u64,
        now_ms: u64,
    ) -> Result<(), Broken> {
        let how = || format!("{units} for {session:?} in {window:?} at {now_ms}");
        let key = self.keys_of(window)[0];
        if self.is_rolling(key) && self.window_of(key, now_ms) > Some(window.window) {
            // This grants nothing. It says whether the next allowance has room, which the spans check.
            return Ok(());
        }
        if let Some(known) = self.allowances.get(&(window, session)) {
            self.scenes.note(Scene::AllowanceRepeated);
            let is_over = self.window_of(self.keys_of(window)[0], now_ms) > Some(window.window);
            let is_same = *known == units || (is_over && units == 0);
            return (is_same.then_some(()))
                .ok_or(("a repeated question grants nothing new", how()));
        }
        let others = (self.allowances.iter()).filter(|((of, _), _)| *of == window);
        let node = self.nodes.get(&session);
        let has_one = (others.clone()).any(|((_, other), _)| self.nodes.get(other) == node);
        let granted: u64 = others.map(|(_, units)| *units).sum();
        if units == 0 {
            self.scenes
                .note_many(Scene::AllowanceRefused, has_one.into());
            return Ok(());
        }
        let keys = self.keys_of(window);
        let max = self.in_force.get(&window.identity).copied().unwrap_or(0);
        let present = self.window_of(keys[0], now_ms);
        let books = keys
            .iter()
            .filter_map(|key| self.accounts.get(&(*key, window.window)));
        let mut lines = books.flat_map(|book| book.lines.values());
        let is_untouched =
            lines.all(|line| line.is_implied || line.precedes_opening || line.granted == 0);
        if present > Some(window.window) || present == Some(window.window) && !is_untouched {
            return Err((BEFORE_ITS_WINDOW, how()));
        }
        self.scenes.note_many(
            Scene::AllowedAtOnce,
            (present == Some(window.window)).into(),
        );
        if has_one {
            return Err((ONE_FOR_A_NODE, how()));
        }
        if granted + units > max / 2 || units > max / 4 {
            return Err((AT_MOST_HALF, how()));
        }
        self.scenes.note(Scene::Allowed);
        let is_cut = granted + units == max / 2 && units < granted / 2;
        self.scenes.note_many(Scene::AllowanceCut, is_cut.into());
        self.allowances.insert((window, session), units);
        for key in keys {
            let book = self.accounts.entry((key, window.window)).or_default();
            book.max = book.max.max(max);
            book.behind_ms = book.behind_ms.max(self.lag_ms);
            book.ahead_ms = book.ahead_ms.max(-self.lag_ms);
            let line = book.lines.entry(session).or_default();
            line.granted = units.into();
            line.is_confirmed = false;
            line.is_implied = true;
        }
        Ok(())
    }

    /// No reply names the allowances that a large fleet gets with the first one of a begun window.
    pub(super) fn allowed_to_fleet(
        &mut self,
        window: LimitWindow,
        ledger: &Ledger,
        now_ms: u64,
    ) -> Result<(), Broken> {
        let has_begun = self.window_of(self.keys_of(window)[0], now_ms) == Some(window.window);
        let nodes = self.defined.get(&window.identity).map_or(0, BTreeMap::len);
        if !has_begun || nodes < 6 || self.is_rolling(self.keys_of(window)[0]) {
            return Ok(());
        }
        for (session, units) in ledger.allowed(window) {
            if self.live.contains(&session) && !self.allowances.contains_key(&(window, session)) {
                self.allowed(session, window, units, now_ms)?;
            }
        }
        Ok(())
    }

    /// The counters that a session has not named get its allowances back.
    pub(super) fn released(
        &mut self,
        session: NodeSession,
        is_meant: impl Fn(LimitWindow) -> bool,
    ) {
        let own =
            (self.allowances).extract_if(.., |(window, of), _| *of == session && is_meant(*window));
        for ((window, _), _) in own.collect::<Vec<_>>() {
            for key in self.keys_of(window) {
                let is_over = self.window_of(key, self.now_ms) > Some(window.window);
                let book = self.accounts.get_mut(&(key, window.window));
                let line = book.and_then(|book| book.lines.get_mut(&session));
                if let Some(line) = line.filter(|line| line.is_implied && !is_over) {
                    line.returned = line.granted;
                    self.scenes.note(Scene::Released);
                }
            }
        }
    }

    /// An operator's change of a counter makes the ledger store all its allowances, unless it knows
    /// only the counter's last window.
    pub(super) fn store_implied(&mut self, key: CounterKey, now_ms: u64) {
        let is_known = |line: &Line| line.is_confirmed && line.granted > 0;
        if let Some(book) = self.present(key, now_ms)
            && book.lines.values().any(is_known)
        {
            book.lines
                .values_mut()
                .for_each(|line| line.is_implied = false);
        }
    }

    /// The ledger forgets all allowances, while nodes may go on spending them.
    pub(super) fn forget_allowances(&mut self) {
        for ((window, session), _) in std::mem::take(&mut self.allowances) {
            for key in self.keys_of(window) {
                if !self.is_halved(key, window.window) {
                    continue;
                }
                let book = self.accounts.entry((key, window.window)).or_default();
                let line = book.lines.entry(session).or_default();
                book.forgotten += line.out();
                line.credited += line.out();
                self.scenes.note(Scene::Forgotten);
            }
        }
    }

    /// Whether a short window follows those that count as used up.
    pub(super) fn is_halved(&self, key: CounterKey, window: u64) -> bool {
        let of = self.keys.iter().find(|(k, _, _)| *k == key);
        of.is_some_and(|(_, identity, length)| {
            let carried = u64::from(length.span_ms().is_some());
            let follows = length.id(self.used_up_ms) + 1 + carried == window;
            follows && length.is_short() && !self.opened.contains(identity)
        })
    }

    /// The units of a window that count as used because its allowances are forgotten.
    pub(super) fn half(&self, key: CounterKey, window: u64) -> u128 {
        let of = self.keys.iter().find(|(k, _, _)| *k == key);
        let max = of.and_then(|(_, identity, _)| self.in_force.get(identity));
        let max = max.filter(|_| self.is_halved(key, window));
        max.map_or(0, |max| u128::from(max / 2))
    }

    pub(super) fn balance(
        &mut self,
        session: NodeSession,
        balance: &Balance,
        now_ms: u64,
    ) -> Result<(), Broken> {
        let key = balance.key;
        let window = balance.window;
        let book = self.accounts.get_mut(&(key, window));
        let line = book.and_then(|book| book.lines.get_mut(&session));
        let is_newest = line.is_some_and(|line| {
            line.is_implied = false;
            line.is_confirmed = true;
            if balance.returned_total > line.returned {
                line.reported = line.reported.min(balance.spent_total.into());
            }
            balance.returned_total >= line.returned
        });
        let back = LeaseReturn {
            key,
            window,
            returned_total: balance.returned_total,
        };
        self.returned(session, &back, now_ms)?;
        let report = SpentReport {
            key,
            window,
            spent_total: balance.spent_total,
        };
        if is_newest {
            self.reported(session, &report, now_ms);
        }
        Ok(())
    }

    pub(super) fn lease_batch(
        &mut self,
        session: NodeSession,
        batch: &LeaseBatch,
        reply: &LeaseBatchReply,
        now_ms: u64,
    ) -> Result<(), Broken> {
        let recorded = batch.balances.iter().zip(&reply.recorded);
        for (balance, _) in recorded.filter(|(_, is_recorded)| **is_recorded) {
            if self.window_of(balance.key, now_ms) < Some(balance.window) {
                return Err((RECORDED, format!("{balance:?} before its window")));
            }
            self.balance(session, balance, now_ms)?;
        }
        for (order, outcome) in batch.orders.iter().zip(&reply.leases) {
            self.leased(session, &order.request, &outcome.verdict)?;
            if let Some((status, breakdown)) = outcome.status().zip(outcome.breakdown) {
                let report = SpentReport {
                    key: order.request.key,
                    window: status.window,
                    spent_total: breakdown.spent_total,
                };
                let book = self.accounts.get_mut(&(report.key, report.window));
                if let Some(line) = book.and_then(|book| book.lines.get_mut(&session)) {
                    line.reported = line.reported.min(report.spent_total.into());
                }
                self.reported(session, &report, now_ms);
            }
        }
        Ok(())
    }
}

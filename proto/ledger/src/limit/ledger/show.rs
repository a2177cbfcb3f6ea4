//! The ledger's counters for operators and for recalls.

use super::{
    Conflict, CounterHolder, Counters, Definition, Frozen, Holding, Ledger, Loss, NodeSession,
    ROWS_MAX, Row,
    counter::{Counter, HolderTotals},
    deductions::Deductions,
    lease::used_shown,
    rolling::stored_key,
};
use crate::{
    id::NodeId,
    limit::{CounterKey, Identity},
};
use std::{
    borrow::Cow,
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, BinaryHeap},
};

impl Ledger {
    /// Counters in their present windows, and the number of all that match. Unless a key is given this reads every
    /// counter: to do that on another thread, use [`Ledger::freeze`].
    pub fn rows(&self, counters: &Counters) -> (Vec<Row>, u64) {
        let Some(key) = counters.key else {
            return self.freeze().rows(counters);
        };
        let fits = |counter: &Counter| {
            counters
                .identity
                .is_none_or(|identity| identity.family() == counter.identity().family())
        };
        match self.shown(key) {
            Some((counter, end_ms)) if fits(&counter) && counters.most > 0 => {
                (vec![row(self.deductions(), key, &counter, end_ms)], 1)
            }
            Some((counter, _)) if fits(&counter) => (Vec::new(), 1),
            _ => (Vec::new(), 0),
        }
    }

    /// What can still be leased of a counter in its present window, and the generation that a lease would report.
    pub fn available(&self, key: CounterKey) -> Option<(u64, u64)> {
        let (counter, end_ms) = self.shown(key)?;
        let limit = self.limits.get(counter.identity())?;
        let used = self.deductions().tally(&counter, end_ms, None).used;
        Some((
            limit.active_max.saturating_sub(used),
            counter.generation.saturating_add(limit.generation),
        ))
    }

    /// The active `max` of a limit, while some node defines that limit.
    pub fn defined_max(&self, identity: Identity) -> Option<u64> {
        let limit = self.limits.get(identity)?;
        limit.retired_ms.is_none().then_some(limit.active_max)
    }

    /// The limit of a counter that the ledger has seen in its present window.
    pub fn identity_of(&self, key: CounterKey) -> Option<Identity> {
        Some(self.shown(key)?.0.identity())
    }

    /// The present window of a counter, and the live sessions that hold units of it. Of a counter
    /// that the ledger has not seen, these are the sessions with an allowance.
    pub fn holders(
        &self,
        identity: Identity,
        key: CounterKey,
    ) -> Option<(u64, Vec<CounterHolder>)> {
        let present = self.counter_at(self.places(key).present);
        let (window, rows) = self.live_rows(identity, present)?;
        let holders = rows.iter().map(|row| CounterHolder {
            node: row.node,
            session: row.session,
            granted_total: row.granted(),
            out: row.out,
        });
        Some((window, holders.collect()))
    }

    /// The window and the rows of a counter, or of one that the ledger has not seen.
    fn live_rows(
        &self,
        identity: Identity,
        counter: Option<&Counter>,
    ) -> Option<(u64, Vec<HolderTotals>)> {
        let window = self.limits.get(identity)?.window;
        let unseen = Counter::new(identity, window.id(self.now_ms), 0);
        let counter = counter.unwrap_or(&unseen);
        let rows = self
            .deductions()
            .rows(counter, window.until_ms(counter.window));
        let rows = rows.filter(|row| row.out > 0 && self.nodes.is_live(row.session));
        Some((counter.window, rows.collect()))
    }

    /// What live sessions of the chosen nodes hold of a counter, and have not reported as spent.
    pub fn held_by(
        &self,
        identity: Identity,
        key: CounterKey,
        is_chosen: impl Fn(NodeId) -> bool,
    ) -> u64 {
        let shown = self.shown(key).map(|(counter, _)| counter);
        let rows = self
            .live_rows(identity, shown.as_deref())
            .into_iter()
            .flat_map(|(_, rows)| rows);
        rows.filter(|row| is_chosen(row.node))
            .map(|row| row.out.saturating_sub(row.spent))
            .fold(0, u64::saturating_add)
    }

    /// Whether this definition has the active `max`, while some node defines a larger one.
    pub fn overrules(&self, definition: &Definition) -> bool {
        let limit = self.limits.get(definition.identity);
        limit.is_some_and(|limit| {
            limit.active_max == definition.max && limit.overruled().next().is_some()
        })
    }

    /// The limits of which some node defines a larger `max` than the active one, in ascending
    /// order.
    pub fn overruled_limits(&self) -> impl Iterator<Item = Identity> {
        let limits = self.limits.iter();
        limits.filter_map(|(identity, limit)| limit.overruled().next().map(|_| *identity))
    }

    /// The nodes that define a larger `max` for this limit than the active one.
    pub fn overruled_nodes(&self, identity: Identity) -> impl Iterator<Item = NodeId> {
        let limit = self.limits.get(identity).into_iter();
        limit
            .flat_map(|limit| limit.overruled())
            .flat_map(|slots| self.nodes.iter().filter(|node| slots.has(node.slot)))
            .map(|node| node.id)
    }

    /// What ended sessions have taken with them of windows that last beyond `present_ms`, and what
    /// the sessions of silent nodes hold. Limits that no node defines any more are left out. If
    /// there are such sessions, this reads every counter.
    pub fn losses(&self, present_ms: u64, silent: &BTreeSet<NodeId>) -> Vec<Loss> {
        if silent.is_empty() && self.nodes.lost().next().is_none() {
            return Vec::new();
        }
        let is_final = |node: NodeId, session: NodeSession| {
            let is_silent = silent.contains(&node) && self.nodes.is_live(session);
            (is_silent || self.nodes.is_lost(session)).then_some(!is_silent)
        };
        let mut losses = BTreeMap::new();
        let mut add = |node: NodeId, is_final: bool, end_ms: u64, counters: u64, limits: u64| {
            let loss = losses.entry((node, is_final)).or_insert(Loss {
                node,
                is_final,
                counters: 0,
                limits: 0,
                end_ms,
            });
            loss.counters += counters;
            loss.limits += limits;
            loss.end_ms = loss.end_ms.max(end_ms);
        };
        let matters =
            |end_ms, identity| end_ms > present_ms && self.defined_max(identity).is_some();
        let mut limits = BTreeSet::new();
        for ((end_ms, identity), allowance) in self.allowances.iter() {
            if matters(end_ms, identity)
                && allowance.as_row().out > 0
                && let Some(is_final) = is_final(allowance.node, allowance.session)
            {
                let is_new = limits.insert((allowance.node, is_final, identity));
                add(allowance.node, is_final, end_ms, 0, is_new.into());
            }
        }
        let counters = self.counters.freeze();
        let counters = counters.iter();
        for (_, end_ms, counter) in
            counters.filter(|(_, end_ms, counter)| matters(*end_ms, counter.identity()))
        {
            for row in counter.rows() {
                let held = is_final(row.node, row.session).filter(|_| row.out > row.spent);
                if held == Some(false) {
                    add(row.node, false, end_ms, 1, 0);
                }
                if held == Some(true) || row.lost > 0 {
                    add(row.node, true, end_ms, 1, 0);
                }
            }
        }
        losses.into_values().collect()
    }

    /// Limits that live sessions define differently, at most [`super::CONFLICTS_MAX`].
    pub fn conflicts(&self) -> Vec<Conflict> {
        let node = |slot: u16| self.nodes.iter().find(|node| node.slot == slot);
        self.limits
            .conflicts()
            .into_iter()
            .map(|(identity, sources)| Conflict {
                identity,
                sources: sources
                    .into_iter()
                    .filter_map(|(slot, max)| Some((node(slot)?.id, max)))
                    .collect(),
            })
            .collect()
    }
}

/// The order of counters: the fullest first, then by key.
type Rank = (Reverse<u64>, CounterKey);

impl Frozen {
    /// Like [`Ledger::rows`], for a state that no longer changes.
    pub fn rows(&self, counters: &Counters) -> (Vec<Row>, u64) {
        let most = counters.most.min(ROWS_MAX);
        let mut first: BinaryHeap<Rank> = BinaryHeap::with_capacity(most.saturating_add(1));
        let mut total = 0u64;
        for (key, counter, end_ms) in self.shown() {
            let fits = counters.key.is_none_or(|wanted| wanted == key)
                && counters
                    .identity
                    .is_none_or(|identity| identity.family() == counter.identity().family());
            if !fits {
                continue;
            }
            total = total.saturating_add(1);
            let fullness = if counters.fullest {
                self.permille(&counter, end_ms)
            } else {
                0
            };
            first.push((Reverse(fullness), key));
            if first.len() > most {
                first.pop();
            }
        }
        let ranks = first.into_sorted_vec();
        let mut rows: Vec<Option<Row>> = ranks.iter().map(|_| None).collect();
        let places: std::collections::BTreeMap<CounterKey, usize> = ranks
            .iter()
            .enumerate()
            .map(|(at, (_, key))| (*key, at))
            .collect();
        for (key, counter, end_ms) in self.shown() {
            if let Some(at) = places.get(&key) {
                rows[*at] = Some(row(self.deductions(), key, &counter, end_ms));
            }
        }
        (rows.into_iter().flatten().collect(), total)
    }

    /// Every counter, as [`Ledger::shown`] has it.
    fn shown(&self) -> impl Iterator<Item = (CounterKey, Cow<'_, Counter>, u64)> {
        let deductions = self.deductions();
        let mut rolling = BTreeMap::<_, [Option<&Counter>; 2]>::new();
        for (key, _, counter) in self.counters.iter() {
            if let Some(dates) = counter.dates() {
                let is_last = dates.end_ms <= deductions.now_ms;
                rolling.entry(stored_key(key, counter)).or_default()[usize::from(is_last)] =
                    Some(counter);
            }
        }
        let spans = rolling
            .into_iter()
            .filter_map(move |(key, [present, last])| {
                let (counter, end_ms) = deductions.last_span(present, last)?;
                Some((key, counter, end_ms))
            });
        let fixed = (self.counters.iter()).filter(|(.., counter)| counter.dates().is_none());
        let fixed = fixed.map(|(key, end_ms, counter)| (key, Cow::Borrowed(counter), end_ms));
        fixed.chain(spans)
    }

    /// How much of its `max` a counter has spent: nothing if no node defines its limit any more.
    fn permille(&self, counter: &Counter, end_ms: u64) -> u64 {
        let deductions = self.deductions();
        let limit = deductions.limits.get(counter.identity());
        let Some(limit) = limit.filter(|limit| limit.retired_ms.is_none()) else {
            return 0;
        };
        let max = limit.active_max;
        let tally = deductions.tally(counter, end_ms, None);
        let unspent = tally.held.saturating_add(tally.lost);
        let spent = used_shown(tally.used, max).saturating_sub(unspent);
        u64::try_from(u128::from(spent) * 1_000 / u128::from(max.max(1))).unwrap_or(u64::MAX)
    }
}

/// The active `max` of a counter's limit: 0 once the ledger has forgotten the limit.
fn max_of(deductions: Deductions<'_>, counter: &Counter) -> u64 {
    let limit = deductions.limits.get(counter.identity());
    limit.map_or(0, |limit| limit.active_max)
}

fn row(deductions: Deductions<'_>, key: CounterKey, counter: &Counter, end_ms: u64) -> Row {
    let nodes = deductions.nodes;
    let mut holders: Vec<Holding> = (deductions.rows(counter, end_ms))
        .map(|row| {
            let lost = row.lost_with(nodes);
            let leased = row.out.saturating_sub(lost);
            Holding {
                node: row.node,
                leased: leased.into(),
                // A session that has closed has spent all that it did not return.
                spent: if nodes.is_live(row.session) {
                    row.spent.into()
                } else {
                    leased.into()
                },
                lost: row.lost.saturating_add(lost),
            }
        })
        .collect();
    holders.sort_unstable_by_key(|holding| holding.node);
    let max = max_of(deductions, counter);
    let tally = deductions.tally(counter, end_ms, None);
    Row {
        key,
        identity: counter.identity(),
        window: counter.window,
        end_ms,
        max,
        used: used_shown(tally.used, max).into(),
        lost: tally.lost.into(),
        holders,
    }
}

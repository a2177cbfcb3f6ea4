//! The ledger as records: for snapshots, and to be read on another thread while commands go on.

use super::{
    Bounds, Ledger, NodeSession,
    allowances::{AllowanceTable, GrantedAllowance, WindowKey},
    counter::{Counter, HolderTotals},
    deductions::Deductions,
    limits::{LedgerLimit, LedgerLimits, NodeSet},
    nodes::{Node, Nodes},
    rolling::Dates,
    table::{FrozenTable, Keys, Table, Wide},
};
use crate::{
    id::NodeId,
    limit::{CounterKey, Identity, Window},
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// One piece of a ledger's state. It is opaque, usually some 50 bytes, at most some 100 KiB.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record(Piece);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Piece {
    Meta {
        now_ms: u64,
        used_up_ms: Option<u64>,
        last_session: u64,
    },
    Node(Node),
    Lost(NodeSession, NodeId),
    Limit(LimitPiece),
    Group {
        key: CounterKey,
        end_ms: u64,
        count: u32,
    },
    Counter(CounterPiece),
    /// The slots of lease clients with a live session. Version 1 of the rules has none.
    Clients(Vec<u16>),
    /// A counter of which something was reported as spent: how much, for each of its rows. Version 2 of the rules has none.
    Spent(CounterPiece, Vec<u64>),
    /// A limit whose windows were opened. It follows that limit. Version 2 of the rules has none.
    Opened(Identity),
    /// Version 6 of the rules has none.
    Allowance(WindowKey, GrantedAllowance),
    /// Like `Spent`, for a rolling limit. Version 7 of the rules has none.
    Rolling(CounterPiece, Vec<u64>, Dates),
    /// Like `Allowance`, while it [is unheard](GrantedAllowance::is_unheard). Version 10 of the
    /// rules has none.
    Unheard(WindowKey, GrantedAllowance),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct LimitPiece {
    identity: Identity,
    window: Window,
    sources: Vec<(u64, Vec<u16>)>,
    named: Vec<u16>,
    generation: u64,
    retired_ms: Option<u64>,
    active_max: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct CounterPiece {
    key: CounterKey,
    identity: Identity,
    window: u64,
    end_ms: u64,
    used: u64,
    generation: u64,
    rows: Vec<RowPiece>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct RowPiece {
    node: NodeId,
    session: NodeSession,
    out: u64,
    lost: u64,
    returned: u128,
}

/// A state that no longer changes. It shares its tables with the ledger until the ledger writes to them.
#[derive(Clone, Debug)]
pub struct Frozen {
    now_ms: u64,
    rules: u32,
    used_up_ms: Option<u64>,
    nodes: Nodes,
    limits: Arc<LedgerLimits>,
    allowances: Arc<AllowanceTable>,
    pub(super) counters: FrozenTable<Counter>,
    groups: FrozenTable<Keys>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the records are not a ledger's state: {0}")]
pub struct LoadError(pub &'static str);

impl Ledger {
    /// The present state, to be written later or on another thread. This is cheap.
    pub fn freeze(&self) -> Frozen {
        Frozen {
            now_ms: self.now_ms,
            used_up_ms: self.used_up_ms,
            rules: self.rules,
            allowances: self.allowances.clone(),
            nodes: self.nodes.clone(),
            limits: self.limits.clone(),
            counters: self.counters.freeze(),
            groups: self.groups.freeze(),
        }
    }

    /// Restores the state from its records.
    pub fn load(
        bounds: Bounds,
        records: impl IntoIterator<Item = Record>,
    ) -> Result<Self, LoadError> {
        let mut ledger = Self::new(bounds);
        let mut records = records.into_iter();
        let Some(Record(Piece::Meta {
            now_ms,
            used_up_ms,
            last_session,
        })) = records.next()
        else {
            return Err(LoadError("they begin otherwise"));
        };
        (ledger.now_ms, ledger.used_up_ms) = (now_ms, used_up_ms);
        ledger.counters = Table::new(now_ms);
        ledger.groups = Table::new(now_ms);
        ledger.nodes.skip(last_session);
        let mut limits = LedgerLimits::default();
        for Record(piece) in records {
            match piece {
                Piece::Meta { .. } => return Err(LoadError("they begin twice")),
                Piece::Node(node) => ensure(
                    ledger.nodes.restore(node, bounds.nodes_max),
                    "a node does not fit",
                )?,
                Piece::Lost(session, node) => ensure(
                    ledger.nodes.restore_lost(session, node),
                    "a lost session does not fit",
                )?,
                Piece::Clients(slots) => limits.restore_clients(bits(&slots, bounds.nodes_max)?),
                Piece::Limit(piece) => {
                    ensure(limits.len() < bounds.limits_max, "too many limits")?;
                    let identity = piece.identity;
                    let limit = piece.limit(bounds.nodes_max)?;
                    ensure(limits.restore(identity, limit), "a limit comes twice")?;
                }
                Piece::Group { key, end_ms, count } => ensure(
                    ledger.groups.insert(key, end_ms, Keys { count }),
                    "a group is over or comes twice",
                )?,
                Piece::Opened(identity) => ensure(
                    limits.restore_opened(identity),
                    "an unknown limit was opened",
                )?,
                Piece::Allowance(key, allowance) => ledger.restore_allowance(key, allowance)?,
                Piece::Unheard(key, mut allowance) => {
                    allowance.is_unheard = true;
                    ledger.restore_allowance(key, allowance)?;
                }
                Piece::Counter(piece) => ledger.restore_counter(piece, &[], None)?,
                Piece::Spent(piece, spent) => ledger.restore_counter(piece, &spent, None)?,
                Piece::Rolling(piece, spent, dates) => {
                    ledger.restore_counter(piece, &spent, Some(dates))?
                }
            }
        }
        ledger.limits = Arc::new(limits);
        Ok(ledger)
    }

    fn restore_allowance(
        &mut self,
        key: WindowKey,
        allowance: GrantedAllowance,
    ) -> Result<(), LoadError> {
        let allowances = Arc::make_mut(&mut self.allowances);
        let fits = key.0 > self.now_ms && allowances.len() < self.bounds.counters_max;
        ensure(
            fits && allowances.put(key, allowance).is_none(),
            "an allowance is over, comes twice or is one too many",
        )
    }

    fn restore_counter(
        &mut self,
        piece: CounterPiece,
        spent: &[u64],
        dates: Option<Dates>,
    ) -> Result<(), LoadError> {
        ensure(
            self.counters.len() < self.bounds.counters_max,
            "too many counters",
        )?;
        let (key, end_ms) = (piece.key, piece.end_ms);
        let counter = piece.counter(spent)?.with_dates(dates);
        self.counted.insert((end_ms, counter.identity()));
        ensure(
            self.counters.insert(key, end_ms, counter),
            "a counter is over or comes twice",
        )
    }
}

impl Frozen {
    pub(super) fn deductions(&self) -> Deductions<'_> {
        Deductions {
            rules: self.rules,
            now_ms: self.now_ms,
            used_up_ms: self.used_up_ms,
            nodes: &self.nodes,
            limits: &self.limits,
            allowances: &self.allowances,
        }
    }

    /// The whole state in pieces.
    pub fn records(&self) -> impl Iterator<Item = Record> + '_ {
        let meta = Piece::Meta {
            now_ms: self.now_ms,
            used_up_ms: self.used_up_ms,
            last_session: self.nodes.last_session(),
        };
        let nodes = self.nodes.iter().map(|node| Piece::Node(*node));
        let lost = self
            .nodes
            .lost()
            .map(|(session, node)| Piece::Lost(session, node));
        let clients = self.limits.clients();
        let clients = (!clients.is_empty()).then(|| Piece::Clients(clients.iter().collect()));
        let limits = self.limits.iter().flat_map(|(identity, limit)| {
            let opened = limit.is_opened.then_some(Piece::Opened(*identity));
            std::iter::once(Piece::Limit(LimitPiece::new(*identity, limit))).chain(opened)
        });
        let groups = self.groups.iter().map(|(key, end_ms, keys)| Piece::Group {
            key,
            end_ms,
            count: keys.count,
        });
        let counters = self
            .counters
            .iter()
            .map(|(key, end_ms, counter)| CounterPiece::of(key, end_ms, counter));
        let allowances = self.allowances.iter();
        let allowances = allowances.map(|(key, allowance)| {
            if allowance.is_unheard {
                Piece::Unheard(key, allowance)
            } else {
                Piece::Allowance(key, allowance)
            }
        });
        std::iter::once(meta)
            .chain(nodes)
            .chain(lost)
            .chain(clients)
            .chain(limits)
            .chain(allowances)
            .chain(groups)
            .chain(counters)
            .map(Record)
    }
}

impl LimitPiece {
    fn new(identity: Identity, limit: &LedgerLimit) -> Self {
        let sources = limit.sources.iter();
        Self {
            identity,
            window: limit.window,
            sources: sources
                .map(|(max, nodes)| (*max, nodes.iter().collect()))
                .collect(),
            named: limit.named.iter().collect(),
            generation: limit.generation,
            retired_ms: limit.retired_ms,
            active_max: limit.active_max,
        }
    }

    fn limit(self, nodes_max: usize) -> Result<LedgerLimit, LoadError> {
        let mut last = None;
        let mut sources = smallvec::SmallVec::new();
        for (max, slots) in self.sources {
            let is_next = last.is_none_or(|last| last < max) && !slots.is_empty();
            ensure(is_next, "a limit's sources are not in order")?;
            last = Some(max);
            sources.push((max, bits(&slots, nodes_max)?));
        }
        Ok(LedgerLimit {
            window: self.window,
            sources,
            named: bits(&self.named, nodes_max)?,
            generation: self.generation,
            retired_ms: self.retired_ms,
            active_max: self.active_max,
            // Set by the next piece.
            is_opened: false,
        })
    }
}

fn bits(slots: &[u16], nodes_max: usize) -> Result<NodeSet, LoadError> {
    let mut bits = NodeSet::default();
    for slot in slots {
        ensure(usize::from(*slot) < nodes_max, "a limit of an unknown node")?;
        bits.set(*slot);
    }
    Ok(bits)
}

impl CounterPiece {
    fn of(key: CounterKey, end_ms: u64, counter: &Counter) -> Piece {
        let mut rows: Vec<&HolderTotals> = counter.rows().collect();
        rows.sort_unstable_by_key(|row| row.node);
        let spent: Vec<u64> = rows.iter().map(|row| row.spent).collect();
        let rows = rows.into_iter().map(|row| RowPiece {
            node: row.node,
            session: row.session,
            out: row.out,
            lost: row.lost,
            returned: row.returned.0,
        });
        let piece = Self {
            key,
            identity: counter.identity(),
            window: counter.window,
            end_ms,
            used: counter.used,
            generation: counter.generation,
            rows: rows.collect(),
        };
        if let Some(dates) = counter.dates() {
            Piece::Rolling(piece, spent, dates.clone())
        } else if spent.iter().all(|spent| *spent == 0) {
            Piece::Counter(piece)
        } else {
            Piece::Spent(piece, spent)
        }
    }

    /// The counter, and how much of each row was reported as spent.
    fn counter(self, spent: &[u64]) -> Result<Counter, LoadError> {
        ensure(
            spent.is_empty() || spent.len() == self.rows.len(),
            "the reports do not fit a counter's holders",
        )?;
        let mut counter = Counter::new(self.identity, self.window, self.used);
        counter.generation = self.generation;
        let mut last = NodeId(0);
        for (at, row) in self.rows.into_iter().enumerate() {
            ensure(last < row.node, "a counter's holders are not in order")?;
            last = row.node;
            counter.put(HolderTotals {
                node: row.node,
                session: row.session,
                out: row.out,
                spent: spent.get(at).copied().unwrap_or(0),
                lost: row.lost,
                returned: Wide(row.returned),
            });
        }
        Ok(counter)
    }
}

fn ensure(holds: bool, problem: &'static str) -> Result<(), LoadError> {
    if holds {
        Ok(())
    } else {
        Err(LoadError(problem))
    }
}

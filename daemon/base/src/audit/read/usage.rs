//! Counts calls, denials and amounts.

use super::{
    Cursor, Entry, Filter, Trail,
    filter::Judged,
    merge::{Damage, in_memory, of_node},
};
use proto::admin::trail::{Amount, GetAudit, GetUsage, ROWS_MAX, Usage, UsageRow};
use proto_ledger::{limit::Scale, time::rfc3339};
use std::{collections::BTreeMap, ops::ControlFlow, time::Instant};

/// Most rows that are counted apart. Of these a reply has the largest.
const COUNTED_MAX: usize = 100_000;
/// Most amounts in all rows together.
const AMOUNTS_MAX: usize = 30_000;
/// The key of the row for all that have none of their own.
const OTHERS: &str = "(others)";

/// What calls are counted by.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Group {
    Grant,
    Person,
    Server,
    Tool,
}

/// A question for usage.
pub struct Census {
    filter: Filter,
    by: Vec<Group>,
    cursor: Cursor,
}

/// The sum of calls, or of several replies.
#[derive(Default)]
pub struct Totals {
    rows: BTreeMap<Vec<String>, UsageRow>,
    amounts: usize,
    is_cut: bool,
    cursor: Cursor,
    /// All but the rows.
    usage: Usage,
}

impl Census {
    /// Errors: what is wrong with it.
    pub fn new(query: &GetUsage) -> Result<Self, String> {
        let words = query
            .by
            .split(',')
            .map(str::trim)
            .filter(|word| !word.is_empty());
        let by = words.map(|word| <Group as clap::ValueEnum>::from_str(word, true));
        let by = by
            .collect::<Result<Vec<_>, _>>()
            .ok()
            .filter(|by| by.len() <= 4);
        let query = query.clone();
        let mut census = Self {
            by: by.ok_or("`by` takes grant, person, server and tool, with commas between them")?,
            cursor: Cursor::of(query.after.as_deref())?.unwrap_or_default(),
            filter: Filter::new(&GetAudit {
                grant: query.grant,
                person: query.person,
                server: query.server,
                tool: query.tool,
                denied: query.denied,
                since: query.since,
                until: query.until,
                failed: query.failed,
                ..GetAudit::default()
            })?,
        };
        census.filter.misses_counts = !query.failed;
        Ok(census)
    }

    /// Nothing yet, at the place where this question begins.
    pub fn totals(&self) -> Totals {
        Totals {
            cursor: self.cursor.clone(),
            ..Totals::default()
        }
    }

    /// The row that counts this one line.
    pub fn row(&self, entry: Entry) -> UsageRow {
        let key = self.by.iter().map(|group| match group {
            Group::Grant => &entry.grant,
            Group::Person => &entry.person,
            Group::Server => &entry.server,
            Group::Tool => &entry.tool,
        });
        let kept = entry.limits.iter();
        let kept = kept.filter(|charge| charge.settled != "refunded" && charge.window != 0);
        let amounts = kept.map(|charge| {
            let named = entry
                .counters
                .iter()
                .find(|named| named.identity == charge.identity);
            Amount {
                identity: charge.identity.clone(),
                counter: named.map(|named| named.name.clone()),
                units: charge.amount,
                millionths: named.is_some_and(|named| named.millionths),
                amount: String::new(),
            }
        });
        UsageRow {
            key: key.map(|value| value.clone().unwrap_or_default()).collect(),
            person_name: entry
                .person_name
                .clone()
                .filter(|_| self.by.contains(&Group::Person)),
            calls: 1,
            denied: entry.is_denied().into(),
            amounts: amounts.collect(),
        }
    }
}

impl Trail {
    /// The usage on the node with this id. At the deadline it ends, and says where to go on.
    pub fn usage(mut self, census: &Census, node: u64, deadline: Instant) -> Usage {
        let (mut totals, mut damage) = (Totals::default(), Damage::default());
        let own = census.cursor.positions.get(&node).copied();
        let from = (own.unwrap_or_default(), census.filter.since_ms);
        let stop = self.forward(from, deadline, |segment, line| {
            match census.filter.judge(line.bytes) {
                Judged::Wanted(entry) if entry.is_tool_call() => totals.add_row(census.row(*entry)),
                Judged::Damaged if segment.is_damage(line) => damage.add(|| segment.place(line)),
                Judged::Wanted(_) | Judged::Unwanted | Judged::Damaged => {}
            }
            ControlFlow::Continue(())
        });
        totals.cursor.positions.insert(node, stop.next);
        let usage = &mut totals.usage;
        if own.is_none() && self.is_short(&census.filter) {
            usage
                .remarks
                .push(in_memory(self.oldest_ms().map(rfc3339).as_deref()));
        }
        usage.remarks.extend(
            self.deleted_until_ms
                .filter(|_| census.filter.asked_since_ms == 0)
                .map(super::deleted),
        );
        let earlier = self
            .earlier_sink
            .iter()
            .filter(|_| census.filter.asked_since_ms == 0);
        usage.remarks.extend(earlier.map(|sink| sink.remark()));
        self.note_gaps(&census.filter);
        usage.more = !stop.is_complete;
        usage.is_partial = !self.problems.is_empty() || damage.count > 0;
        usage.damaged = damage.count;
        usage
            .remarks
            .extend(self.problems.into_iter().chain(damage.remark()));
        totals.finish(None)
    }
}

impl Totals {
    /// Adds the reply of a node, whose name may be empty.
    pub fn add(&mut self, node: &str, other: Usage) {
        other.rows.into_iter().for_each(|row| self.add_row(row));
        if let Ok(Some(next)) = Cursor::of(other.next.as_deref()) {
            self.cursor.advance(next);
        }
        let usage = &mut self.usage;
        usage.more |= other.more;
        usage.is_partial |= other.is_partial;
        usage.damaged += other.damaged;
        usage
            .remarks
            .extend(other.remarks.iter().map(|remark| of_node(node, remark)));
        usage
            .unheard
            .retain(|unheard| !other.unheard.contains(unheard));
        usage.unheard.extend(other.unheard);
    }

    fn add_row(&mut self, mut row: UsageRow) {
        if self.rows.len() >= COUNTED_MAX && !self.rows.contains_key(&row.key) {
            row.key.fill(OTHERS.into());
            self.is_cut = true;
        }
        let name = row
            .person_name
            .filter(|_| row.key.iter().any(|own| own != OTHERS));
        let sum = self.rows.entry(row.key).or_default();
        sum.person_name = name.or(sum.person_name.take());
        sum.calls = sum.calls.saturating_add(row.calls);
        sum.denied = sum.denied.saturating_add(row.denied);
        for amount in row.amounts {
            match sum
                .amounts
                .binary_search_by(|known| known.identity.cmp(&amount.identity))
            {
                Ok(at) => {
                    let known = &mut sum.amounts[at];
                    known.units = known.units.saturating_add(amount.units);
                    known.millionths |= amount.millionths;
                    known.counter = known.counter.take().or(amount.counter);
                }
                Err(at) if self.amounts < AMOUNTS_MAX => {
                    sum.amounts.insert(at, amount);
                    self.amounts += 1;
                }
                Err(_) => self.is_cut = true,
            }
        }
    }

    /// Adds up the rows beyond the [`ROWS_MAX`] largest.
    fn keep_largest(&mut self) {
        if self.rows.len() <= ROWS_MAX {
            return;
        }
        let mut rows: Vec<_> = std::mem::take(&mut self.rows).into_iter().collect();
        rows.sort_by_key(|(_, row)| std::cmp::Reverse(row.calls));
        (self.amounts, self.is_cut) = (0, true);
        for (rank, (mut key, row)) in rows.into_iter().enumerate() {
            if rank >= ROWS_MAX {
                key.fill(OTHERS.into());
            }
            self.add_row(UsageRow { key, ..row });
        }
    }

    /// The rows with the most calls.
    pub fn finish(mut self, limit: Option<u32>) -> Usage {
        self.keep_largest();
        let rows = self
            .rows
            .into_iter()
            .map(|(key, row)| UsageRow { key, ..row });
        let mut usage = Usage {
            rows: rows.collect(),
            next: Some(self.cursor.to_string()),
            ..self.usage
        };
        usage.rows.sort_by_key(|row| std::cmp::Reverse(row.calls));
        usage
            .rows
            .truncate(limit.map_or(usize::MAX, |limit| limit as usize));
        for amount in usage.rows.iter_mut().flat_map(|row| &mut row.amounts) {
            let scale = if amount.millionths {
                Scale::Micro
            } else {
                Scale::Integer
            };
            amount.amount = scale.show(amount.units);
        }
        if self.is_cut {
            usage.is_partial = true;
            usage.remarks.push(format!(
                "there are more than {ROWS_MAX} rows or {AMOUNTS_MAX} amounts: the smallest rows count as {OTHERS}, and further \
                 amounts not at all; narrow the question"
            ));
        }
        usage
    }
}

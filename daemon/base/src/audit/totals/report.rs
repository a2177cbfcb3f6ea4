//! Adds up the parts of a period.

use super::{
    DailyTotals, Day, Header,
    part::{Body, NameTable, OTHERS, Sums},
};
use foldhash::HashMap;
use proto::{
    admin::usage::{self, DayTotals, TotalsRow},
    policy::Glob,
};
use proto_ledger::{id::NodeId, limit::Scale};
use std::{cmp::Reverse, ops::RangeInclusive};

/// Most rows that are counted apart. A report has the largest of these.
const COUNTED_MAX: usize = 1_000_000;

/// What a report has a column for. The first four are in the order of a part's names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Column {
    Grant,
    Person,
    Server,
    Tool,
    Day,
}

pub struct Selection {
    pub days: RangeInclusive<Day>,
    pub by: Vec<Column>,
    /// For the grant, the person, the server and the tool.
    pub filters: [Option<Glob>; 4],
    pub rows_max: usize,
    /// The runs of other nodes that have just handed over all that they have counted.
    pub heard_runs: Vec<u64>,
    pub absent: Vec<AbsentNode>,
}

/// A member that has not answered, or a former member.
pub struct AbsentNode {
    pub node: NodeId,
    /// The last day on which it may have served.
    pub until: Day,
    pub is_member: bool,
}

/// The days on which absent nodes may have served without a report. A node that has not closed its
/// last part may have gone on after that part's day.
fn unreported(headers: &[Header], absent: &[AbsentNode]) -> Vec<RangeInclusive<Day>> {
    let mut last_parts = HashMap::<NodeId, (Day, bool)>::default();
    for header in headers {
        let last = last_parts
            .entry(header.node())
            .or_insert((header.day, false));
        *last = (header.day, header.is_open).max(*last);
    }
    let days = |absent: &AbsentNode| match last_parts.get(&absent.node) {
        Some((day, is_open)) => is_open.then_some(*day..=absent.until),
        None => absent.is_member.then_some(absent.until..=absent.until),
    };
    absent.iter().filter_map(days).collect()
}

pub struct Report {
    pub rows: Vec<TotalsRow>,
    pub days: Vec<DayTotals>,
    pub total: usage::Sums,
    /// The first day that this node has a part of.
    pub first_day: Option<Day>,
}

/// The sums so far, by the places in `names` of a value for each [`Column`].
#[derive(Default)]
struct Table {
    names: NameTable,
    rows: HashMap<[u32; 5], Sums>,
    others: Sums,
}

impl Table {
    /// Returns the sums of the rows that the selection is about.
    fn add(&mut self, selection: &Selection, day: Day, body: &Body<'_>) -> Sums {
        let groups = [Column::Grant, Column::Person, Column::Server, Column::Tool];
        let is_column = groups.map(|group| selection.by.contains(&group));
        let places: Vec<_> = body
            .names
            .iter()
            .map(|name| self.names.place(name))
            .collect();
        let matches = |glob: &Glob| body.names.iter().map(|name| glob.matches(name)).collect();
        let filters: [Option<Vec<bool>>; 4] = selection
            .filters
            .each_ref()
            .map(|own| own.as_ref().map(matches));
        let mut key = [0; 5];
        if selection.by.contains(&Column::Day) {
            key[Column::Day as usize] = self.names.place(&day.to_string());
        }
        let mut total = Sums::default();
        for (row, sums) in &body.rows {
            let mut tests = filters.iter().zip(row);
            if tests.any(|(filter, place)| filter.as_ref().is_some_and(|own| !own[*place as usize]))
            {
                continue;
            }
            for column in (0..row.len()).filter(|column| is_column[*column]) {
                key[column] = places[row[column] as usize];
            }
            total.add(*sums);
            if self.rows.len() < COUNTED_MAX {
                self.rows.entry(key).or_default().add(*sums);
            } else {
                self.rows
                    .get_mut(&key)
                    .unwrap_or(&mut self.others)
                    .add(*sums);
            }
        }
        total
    }

    fn finish(mut self, selection: &Selection) -> Vec<TotalsRow> {
        let names = self.names.in_order();
        let name = |key: &[u32; 5], group: Column| names[key[group as usize] as usize];
        let mut rows: Vec<_> = self.rows.into_iter().collect();
        rows.sort_unstable_by(|(one, its), (other, sums)| {
            let values = |key| selection.by.iter().map(move |group| name(key, *group));
            let size = |sums: &Sums| Reverse((sums.cost, sums.calls));
            size(its)
                .cmp(&size(sums))
                .then_with(|| values(one).cmp(values(other)))
        });
        for (_, sums) in rows.drain(selection.rows_max.min(rows.len())..) {
            self.others.add(sums);
        }
        if selection.by.contains(&Column::Day) {
            rows.sort_by_key(|(key, _)| name(key, Column::Day));
        }
        let row = |sums: Sums, value: &dyn Fn(Column) -> String| TotalsRow {
            key: selection.by.iter().copied().map(value).collect(),
            names: Default::default(),
            sums: shown(sums),
        };
        let own = rows
            .iter()
            .map(|(key, sums)| row(*sums, &|group| name(key, group).to_owned()));
        let others = (self.others.calls > 0).then(|| row(self.others, &|_| OTHERS.to_owned()));
        own.chain(others).collect()
    }
}

fn shown(sums: Sums) -> usage::Sums {
    usage::Sums {
        calls: sums.calls,
        denied: sums.denied,
        failed: sums.failed,
        cost: Scale::Micro.show(sums.cost),
    }
}

impl DailyTotals {
    /// Answers from the parts that this node has stored. This blocks.
    pub fn report(&self, selection: &Selection) -> Report {
        let headers = self.store.headers(Day(0));
        let first_day = headers.first().map(|header| header.day);
        let unreported = unreported(&headers, &selection.absent);
        let mut table = Table::default();
        let mut total = Sums::default();
        let mut days = Vec::new();
        for day in (selection.days.start().0..=selection.days.end().0).map(Day) {
            let mut sums = Sums::default();
            let mut incomplete = first_day.is_none_or(|first| day < first)
                || unreported.iter().any(|days| days.contains(&day));
            for header in headers.iter().filter(|header| header.day == day) {
                let is_heard = header.run == self.run || selection.heard_runs.contains(&header.run);
                incomplete |= header.lacks_calls || header.is_open && !is_heard;
                if let Some(body) = Body::decode(&self.store.read(header).unwrap_or_default()) {
                    sums.add(table.add(selection, day, &body));
                } else {
                    self.store.note_damage(header);
                    incomplete = true;
                }
            }
            total.add(sums);
            days.push(DayTotals {
                date: day.to_string(),
                incomplete,
                sums: shown(sums),
            });
        }
        Report {
            rows: table.finish(selection),
            days,
            total: shown(total),
            first_day,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{
        super::part::{Part, first_id},
        *,
    };

    #[test]
    fn a_node_may_have_served_from_its_last_open_part_until_it_was_removed() {
        let part = |node, day, is_open| {
            let mut part = Part::new(Day(day), 77, first_id(NodeId(node), 77, Day(day)));
            part.change(|header| header.is_open = is_open);
            *part.header()
        };
        let headers = [
            part(1, 3, true),
            part(1, 4, false),
            part(2, 4, false),
            part(2, 5, true),
        ];
        let days = |node, is_member| {
            let (node, until) = (NodeId(node), Day(9));
            unreported(
                &headers,
                &[AbsentNode {
                    node,
                    until,
                    is_member,
                }],
            )
        };
        assert_eq!(days(1, true), []);
        assert_eq!(days(2, false), [Day(5)..=Day(9)]);
        assert_eq!(days(3, true), [Day(9)..=Day(9)]);
        assert_eq!(days(3, false), []);
    }
}

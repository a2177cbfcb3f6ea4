//! What one run has counted of one day, in memory and as bytes (daemon/tests/stored/FORMATS.md).

use super::Day;
use crate::clock;
use bincode::{config::standard, serde::borrow_decode_from_slice};
use foldhash::HashMap;
use proto::audit::Record;
use proto_ledger::id::NodeId;
use serde::{Deserialize, Serialize};

const VERSION: u8 = 1;
/// The name of all that have no row of their own.
pub(super) const OTHERS: &str = "(others)";
/// Callers choose the names of tools. A caller with so many rows gets no further one for a tool,
/// and neither does anybody in a part with the second number. From the third on, neither do people.
const ROWS_OF_CALLER_MAX: u32 = 256;
const ROWS_WITH_TOOLS_MAX: usize = 200_000;
const ROWS_WITH_PEOPLE_MAX: usize = 300_000;
pub const PART_BYTES_MAX: usize = 128 << 20;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sums {
    pub calls: u64,
    pub denied: u64,
    pub failed: u64,
    /// In millionths.
    pub cost: u64,
}

impl Sums {
    /// Judges a call as `tollgate audit --denied` and `--failed` judge its line.
    #[inline]
    pub(super) fn of(record: &Record) -> Self {
        let is_denied =
            matches!(record.decision, "deny" | "refuse") && record.code != Some("legacy_only");
        let has_failed = record.end == "cut"
            || record.decision == "error"
            || record.result.is_some_and(|result| result != "ok");
        Self {
            calls: 1,
            denied: is_denied.into(),
            failed: has_failed.into(),
            cost: record
                .notes
                .as_ref()
                .and_then(|notes| notes.cost)
                .unwrap_or(0),
        }
    }

    #[inline]
    pub fn add(&mut self, other: Self) {
        self.calls = self.calls.saturating_add(other.calls);
        self.denied = self.denied.saturating_add(other.denied);
        self.failed = self.failed.saturating_add(other.failed);
        self.cost = self.cost.saturating_add(other.cost);
    }
}

/// The beginning of a part.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    version: u8,
    pub day: Day,
    /// Tells it from all other parts.
    pub id: u64,
    pub run: u64,
    pub revision: u64,
    pub is_open: bool,
    /// Calls of that day were served without being counted.
    pub lacks_calls: bool,
}

impl Header {
    /// Most bytes that one takes.
    pub(super) const BYTES_MAX: u64 = 64;

    /// With the number of its bytes. `None`: the bytes are damaged, or of a later format.
    pub(super) fn decode(bytes: &[u8]) -> Option<(Self, usize)> {
        let (header, length): (Self, _) = borrow_decode_from_slice(bytes, standard()).ok()?;
        (header.version == VERSION).then_some((header, length))
    }

    /// The node whose run has made this part, if it is the run's first of its day. Such a part has
    /// the id [`first_id`], so that the format needs no field for the node.
    pub(super) fn node(&self) -> NodeId {
        NodeId(self.id ^ self.run ^ u64::from(self.day.0))
    }

    /// Stands for a part that cannot be read. Any copy of that part is newer.
    pub(super) fn of_damaged(day: Day, id: u64) -> Self {
        Self {
            version: VERSION,
            day,
            id,
            run: 0,
            revision: 0,
            is_open: false,
            lacks_calls: true,
        }
    }
}

pub(super) fn first_id(node: NodeId, run: u64, day: Day) -> u64 {
    node.0 ^ run ^ u64::from(day.0)
}

pub(super) fn random_id() -> u64 {
    u64::from_le_bytes(clock::random())
}

/// What follows the header.
#[derive(Serialize, Deserialize)]
pub(super) struct Body<'a> {
    #[serde(borrow)]
    pub names: Vec<&'a str>,
    /// By the places in `names` of the grant, the person, the server and the tool.
    pub rows: Vec<([u32; 4], Sums)>,
}

impl<'a> Body<'a> {
    /// Reads the bytes of a whole part.
    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        let rest = &bytes[Header::decode(bytes)?.1..];
        let (body, length): (Self, _) = borrow_decode_from_slice(rest, standard()).ok()?;
        let mut places = body.rows.iter().flat_map(|(places, _)| places);
        (length == rest.len() && places.all(|place| (*place as usize) < body.names.len()))
            .then_some(body)
    }
}

/// Numbers texts in the order in which they come.
#[derive(Default)]
pub(super) struct NameTable(HashMap<Box<str>, u32>);

impl NameTable {
    pub fn place(&mut self, name: &str) -> u32 {
        let next = self.0.len() as u32;
        self.find(name)
            .unwrap_or_else(|| *self.0.entry(name.into()).or_insert(next))
    }

    fn find(&self, name: &str) -> Option<u32> {
        self.0.get(name).copied()
    }

    pub fn in_order(&self) -> Vec<&str> {
        let mut names = vec![""; self.0.len()];
        for (name, place) in &self.0 {
            names[*place as usize] = name;
        }
        names
    }
}

pub(super) struct Part {
    header: Header,
    names: NameTable,
    rows: HashMap<[u32; 4], Sums>,
    rows_of_callers: HashMap<[u32; 2], u32>,
}

impl Part {
    pub fn new(day: Day, run: u64, id: u64) -> Self {
        let header = Header {
            run,
            revision: 1,
            lacks_calls: false,
            ..Header::of_damaged(day, id)
        };
        Self {
            header,
            names: NameTable::default(),
            rows: HashMap::default(),
            rows_of_callers: HashMap::default(),
        }
    }

    /// A part that only says that its day lacks calls.
    pub fn lacking(day: Day) -> Self {
        let mut part = Self::new(day, 0, random_id());
        part.change(|header| header.lacks_calls = true);
        part
    }

    pub fn header(&self) -> &Header {
        &self.header
    }

    pub fn change(&mut self, change: impl FnOnce(&mut Header)) {
        let before = self.header;
        change(&mut self.header);
        self.header.revision += u64::from(self.header != before);
    }

    pub fn add(&mut self, [grant, mut person, server, mut tool]: [&str; 4], sums: Sums) {
        self.header.revision += 1;
        let known =
            [grant, person, server, tool].map(|name| self.names.find(name).unwrap_or(u32::MAX));
        if let Some(row) = self.rows.get_mut(&known) {
            return row.add(sums);
        }
        if self.rows.len() >= ROWS_WITH_PEOPLE_MAX && !person.is_empty() {
            person = OTHERS;
        }
        let caller = [grant, person].map(|name| self.names.place(name));
        let of_caller = self.rows_of_callers.entry(caller).or_default();
        if *of_caller >= ROWS_OF_CALLER_MAX || self.rows.len() >= ROWS_WITH_TOOLS_MAX {
            tool = OTHERS;
        } else {
            *of_caller += 1;
        }
        let places = [grant, person, server, tool].map(|name| self.names.place(name));
        self.rows.entry(places).or_default().add(sums);
    }

    pub fn encode(&self) -> Vec<u8> {
        let body = Body {
            names: self.names.in_order(),
            rows: self
                .rows
                .iter()
                .map(|(places, sums)| (*places, *sums))
                .collect(),
        };
        // These types have nothing that cannot be encoded.
        bincode::serde::encode_to_vec((self.header, body), standard()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: Sums = Sums {
        calls: 1,
        denied: 0,
        failed: 0,
        cost: 40_000,
    };

    #[test]
    fn a_caller_who_invents_tools_loses_no_call_and_takes_no_row_from_others() {
        let mut part = Part::new(Day(1), 1, 1);
        for n in 0..1_000 {
            part.add(["g", "mallory", "s", &format!("t{n}")], ONE);
        }
        part.add(["g", "ana", "s", "draw"], ONE);
        let bytes = part.encode();
        let body = Body::decode(&bytes).unwrap();
        assert_eq!(body.rows.len(), ROWS_OF_CALLER_MAX as usize + 2);
        assert_eq!(
            body.rows.iter().map(|(_, sums)| sums.calls).sum::<u64>(),
            1_001
        );
        assert!(body.names.contains(&"draw") && !body.names.contains(&"t999"));
    }

    #[test]
    fn a_part_that_is_cut_or_of_a_later_format_is_not_read() {
        let mut part = Part::new(Day(1), 1, 1);
        part.add(["g", "", "s", "draw"], ONE);
        let mut bytes = part.encode();
        assert!((0..bytes.len()).all(|end| Body::decode(&bytes[..end]).is_none()));
        bytes[0] += 1;
        assert!(Body::decode(&bytes).is_none());
    }
}

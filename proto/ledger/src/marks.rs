//! The table of marks: what callers have done that rules with `after` remember (docs/src/marks.md).
//!
//! A node commits a [`Change::Set`] before it forwards a marking call, and reads the table before it takes a caller for unmarked.
//! It may skip the write for [`FRESH_MS`] after it has sent one. So an operator's [`Change::Clear`] names the newest write that
//! was read at least [`CLEAR_WAIT_MS`] earlier, and leaves later ones alone. No clock of the ledger is involved in that.

use crate::{digest::Digest, faulty::planted};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
};

/// Most marks of one caller, and of one rule.
pub const MARKS_MAX: usize = 16;
/// Most callers in the table. Beyond them, a marking call is denied.
pub const CALLERS_MAX: usize = 200_000;
/// How long a mark outlasts its caller's last call unless the policy says otherwise, and at most; milliseconds.
pub const LAST_MS: u64 = 3_600_000;
pub const LAST_MS_MAX: u64 = 30 * 24 * 3_600_000;
/// For how long after sending a write a node may rely on it, milliseconds of its own clock.
pub const FRESH_MS: u64 = 2_000;
/// How long a clear waits between its read and its write. The margin is for clocks that run at different speeds.
pub const CLEAR_WAIT_MS: u64 = FRESH_MS + FRESH_MS / 4;
/// The mark of a caller who has worked since a restore. It stands for all marks, since the backup
/// lacks the later ones.
pub const PRESUMED: &str = "presumed-after-restore";
/// Longest text in an entry, bytes.
const TEXT_BYTES_MAX: usize = 256;
/// How long an entry that has ended is kept for a node whose report of calls comes late.
const KEPT_MS: u64 = 24 * 3_600_000;
/// A report that is written later than this after its call may find that a mark has ended
/// meanwhile.
const LATE_MS: u64 = 50;
/// Most entries in one [`Page`], and most that one change removes for their age.
const PAGE_MAX: usize = 200;

pub fn is_mark_name(name: &str) -> bool {
    (1..=32).contains(&name.len())
        && name
            .bytes()
            .all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_' | b'-'))
}

/// How often a node reports the calls of a caller, for marks that last this long. A mark ends at most this much late.
pub fn report_interval_ms(last_ms: u64) -> u64 {
    last_ms / 12
}

/// The call that has set a mark.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MarkingCall {
    /// The grant, or the person, as operators know them.
    pub who: String,
    pub server: String,
    /// The tool, the resource or the prompt.
    pub target: String,
    /// Its id in the audit trail.
    pub request: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    pub name: String,
    /// The first call that has set it, and when.
    pub call: MarkingCall,
    pub since_ms: u64,
    pub until_ms: u64,
    last_ms: u64,
    /// The number of the last write that has set it.
    write: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MarkedCaller {
    /// A grant's id, or `person/` and a person's key.
    pub caller: String,
    pub marks: Vec<Mark>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    Set {
        caller: String,
        names: Vec<String>,
        call: MarkingCall,
        last_ms: u64,
    },
    /// The caller has made calls since this time, so the marks that it had then go on.
    Report { caller: String, since_ms: u64 },
    /// Removes the marks that no write after the one with this number has set. Without a caller it removes everybody's, and ends
    /// the time after a restore.
    Clear { caller: Option<String>, write: u64 },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    #[error("{CALLERS_MAX} callers have marks already, or this one has {MARKS_MAX}")]
    Full,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Query {
    Of(String),
    /// The callers after this one.
    After(String),
}

/// The answer to a [`Query`]. It has no mark that has ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    pub callers: Vec<MarkedCaller>,
    pub has_more: bool,
    pub head: TableHead,
    /// The ledger's time.
    pub now_ms: u64,
}

/// What belongs to the whole table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableHead {
    /// The number of the newest write.
    pub write: u64,
    /// When the state was restored from a copy, which lacks the marks that were set after it was made.
    pub restored_ms: Option<u64>,
}

impl Page {
    /// Whether the caller of a [`Query::Of`] counts as having all of these marks, under a policy whose marks last this long.
    pub fn has_all(&self, names: &[String], last_ms: u64) -> bool {
        self.has_earned(names)
            || self.is_after_restore(last_ms)
            || self.marks().any(|mark| mark.name == PRESUMED)
    }

    /// Whether calls have given it all of these marks.
    pub fn has_earned(&self, names: &[String]) -> bool {
        let has = |name: &String| self.marks().any(|mark| mark.name == *name);
        names.iter().all(has)
    }

    /// How often the calls of the caller of a [`Query::Of`] must be reported. `None`: it has no
    /// marks.
    pub fn report_interval_ms(&self) -> Option<u64> {
        self.marks()
            .map(|mark| report_interval_ms(mark.last_ms))
            .min()
    }

    /// What must be written so that the marks of a caller who has worked since this time go on.
    /// `presumed_ms` is for how long its policies take everybody for marked after a restore.
    pub fn report(
        &self,
        caller: &str,
        who: &str,
        since_ms: u64,
        presumed_ms: Option<u64>,
    ) -> Vec<Change> {
        // A mark that has ended is in no page, and goes on if the caller was at work then.
        let is_late = self.now_ms > since_ms + LATE_MS;
        let report = (is_late || self.marks().next().is_some()).then(|| Change::Report {
            caller: caller.to_owned(),
            since_ms,
        });
        let is_in_time = |last_ms: &u64| {
            (self.head.restored_ms).is_some_and(|at_ms| since_ms < at_ms.saturating_add(*last_ms))
        };
        let is_new = self.marks().all(|mark| mark.name != PRESUMED);
        let presumed = presumed_ms
            .filter(|ms| is_new && is_in_time(ms))
            .map(|last_ms| Change::Set {
                caller: caller.to_owned(),
                names: vec![PRESUMED.to_owned()],
                call: MarkingCall {
                    who: who.to_owned(),
                    ..MarkingCall::default()
                }
                .bounded(),
                last_ms,
            });
        report.into_iter().chain(presumed).collect()
    }

    pub fn is_after_restore(&self, last_ms: u64) -> bool {
        self.head
            .restored_ms
            .is_some_and(|at_ms| self.now_ms < at_ms.saturating_add(last_ms))
    }

    pub fn marks(&self) -> impl Iterator<Item = &Mark> {
        self.callers.iter().flat_map(|caller| &caller.marks)
    }
}

#[derive(Clone, Debug, Default)]
pub struct Marks {
    head: TableHead,
    callers: BTreeMap<String, MarkedCaller>,
    /// Each caller by the end of its last mark.
    by_end: BTreeSet<(u64, String)>,
    sum: u64,
    #[cfg(feature = "faults")]
    pub faults: crate::faults::Faults,
}

impl Marks {
    pub fn apply(&mut self, change: &Change, now_ms: u64) -> Result<(), Refusal> {
        self.forget_ended(now_ms);
        match change {
            Change::Set {
                caller,
                names,
                call,
                last_ms,
            } => return self.set(caller, names, call, *last_ms, now_ms),
            Change::Report { caller, since_ms } => self.edit(caller, |marks| {
                marks.retain(|mark| mark.until_ms > now_ms.min(*since_ms));
                marks.iter_mut().for_each(|mark| mark.prolong(now_ms));
            }),
            Change::Clear { caller, write } => {
                let write = if planted!(self, ClearTakesLaterMarks) {
                    u64::MAX
                } else {
                    *write
                };
                let callers = caller.clone().map_or_else(
                    || self.callers.keys().cloned().collect(),
                    |caller| vec![caller],
                );
                callers.iter().for_each(|caller| {
                    self.edit(caller, |marks| marks.retain(|mark| mark.write > write))
                });
                self.head.restored_ms.take_if(|_| caller.is_none());
            }
        }
        Ok(())
    }

    fn set(
        &mut self,
        caller: &str,
        names: &[String],
        call: &MarkingCall,
        last_ms: u64,
        now_ms: u64,
    ) -> Result<(), Refusal> {
        let known = self.callers.get(caller);
        let live = known
            .iter()
            .flat_map(|known| &known.marks)
            .filter(|mark| mark.until_ms > now_ms);
        let all = BTreeSet::from_iter(live.map(|mark| &mark.name).chain(names));
        let is_full = known.is_none() && self.callers.len() >= CALLERS_MAX;
        if is_full
            || all.len() > MARKS_MAX
            || caller.len() > TEXT_BYTES_MAX
            || !names.iter().all(|name| is_mark_name(name))
        {
            return Err(Refusal::Full);
        }
        self.head.write += 1;
        let (write, last_ms) = (self.head.write, last_ms.min(LAST_MS_MAX));
        let renumbers = !planted!(self, MarkKeepsItsNumber);
        self.edit(caller, |marks| {
            marks.retain(|mark| mark.until_ms > now_ms);
            for name in names {
                match marks.iter_mut().find(|mark| mark.name == *name) {
                    Some(mark) if renumbers => {
                        (mark.write, mark.last_ms) = (write, mark.last_ms.max(last_ms))
                    }
                    Some(_) => {}
                    None => marks.push(Mark {
                        name: name.clone(),
                        call: call.bounded(),
                        since_ms: now_ms,
                        until_ms: 0,
                        last_ms,
                        write,
                    }),
                }
            }
            marks.iter_mut().for_each(|mark| mark.prolong(now_ms));
        });
        Ok(())
    }

    fn forget_ended(&mut self, now_ms: u64) {
        for _ in 0..PAGE_MAX {
            let kept_ms = if self.callers.len() >= CALLERS_MAX {
                0
            } else {
                KEPT_MS
            };
            match self.by_end.first() {
                Some((end_ms, caller)) if end_ms.saturating_add(kept_ms) <= now_ms => {
                    self.edit(&caller.clone(), Vec::clear)
                }
                _ => break,
            }
        }
    }

    fn edit(&mut self, caller: &str, change: impl FnOnce(&mut Vec<Mark>)) {
        let mut marks = Vec::new();
        if let Some(known) = self.callers.remove(caller) {
            self.sum = self.sum.wrapping_sub(known.digest());
            self.by_end.remove(&(known.end_ms(), known.caller));
            marks = known.marks;
        }
        change(&mut marks);
        if !marks.is_empty() {
            let entry = MarkedCaller {
                caller: caller.to_owned(),
                marks,
            };
            self.sum = self.sum.wrapping_add(entry.digest());
            self.by_end.insert((entry.end_ms(), entry.caller.clone()));
            self.callers.insert(entry.caller.clone(), entry);
        }
    }

    pub fn read(&self, query: &Query, now_ms: u64) -> Page {
        let range = match query {
            Query::Of(caller) => (Bound::Included(&**caller), Bound::Included(&**caller)),
            Query::After(caller) => (Bound::Excluded(&**caller), Bound::Unbounded),
        };
        let entries = self.callers.range::<str, _>(range).map(|(_, entry)| entry);
        let mut live = entries.filter(|entry| entry.end_ms() > now_ms).cloned();
        let mut callers: Vec<_> = live.by_ref().take(PAGE_MAX).collect();
        callers
            .iter_mut()
            .for_each(|entry| entry.marks.retain(|mark| mark.until_ms > now_ms));
        Page {
            callers,
            has_more: live.next().is_some(),
            head: self.head,
            now_ms,
        }
    }

    /// From now on everybody counts as marked for a while.
    pub fn note_restore(&mut self, now_ms: u64) {
        self.head.restored_ms = Some(now_ms);
    }

    pub fn head(&self) -> TableHead {
        self.head
    }

    pub fn entries(&self) -> impl ExactSizeIterator<Item = &MarkedCaller> {
        self.callers.values()
    }

    pub fn from_parts(head: TableHead, entries: impl IntoIterator<Item = MarkedCaller>) -> Self {
        let mut table = Self {
            head,
            ..Self::default()
        };
        for entry in entries.into_iter().take(CALLERS_MAX) {
            table.edit(&entry.caller, |marks| *marks = entry.marks);
        }
        table
    }

    /// Equal for equal tables; 0 for one that was never used.
    pub fn hash(&self) -> u64 {
        let head = self.head.write.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.sum
            .wrapping_add(head)
            .wrapping_add(self.head.restored_ms.unwrap_or(0))
    }
}

impl Mark {
    /// Makes it last as if it had been set for at least so long.
    pub fn lengthen(&mut self, last_ms: u64) {
        let more_ms = last_ms.min(LAST_MS_MAX).saturating_sub(self.last_ms);
        self.last_ms += more_ms;
        self.until_ms = self
            .until_ms
            .saturating_add(more_ms + report_interval_ms(more_ms));
    }

    /// Nodes report calls only now and then, so the mark also covers those until the next report.
    fn prolong(&mut self, now_ms: u64) {
        let life_ms = self.last_ms + report_interval_ms(self.last_ms);
        self.until_ms = self.until_ms.max(now_ms.saturating_add(life_ms));
    }
}

impl MarkingCall {
    pub fn bounded(&self) -> Self {
        let cut = |text: &String| text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned();
        Self {
            who: cut(&self.who),
            server: cut(&self.server),
            target: cut(&self.target),
            request: cut(&self.request),
        }
    }
}

impl MarkedCaller {
    fn end_ms(&self) -> u64 {
        self.marks
            .iter()
            .map(|mark| mark.until_ms)
            .max()
            .unwrap_or(0)
    }

    fn digest(&self) -> u64 {
        let add = |digest: Digest, mark: &Mark| {
            let digest = digest
                .bytes(mark.name.as_bytes())
                .bytes(mark.call.request.as_bytes());
            digest
                .word(mark.since_ms)
                .word(mark.until_ms)
                .word(mark.last_ms)
                .word(mark.write)
        };
        self.marks
            .iter()
            .fold(Digest::new("marks").bytes(self.caller.as_bytes()), add)
            .finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(name: &str) -> Change {
        Change::Set {
            caller: "a".into(),
            names: vec![name.into()],
            call: MarkingCall::default(),
            last_ms: 1_200,
        }
    }

    fn has(marks: &Marks, name: &str, now_ms: u64) -> bool {
        marks
            .read(&Query::Of("a".into()), now_ms)
            .has_all(&[name.into()], 1_200)
    }

    #[test]
    fn a_mark_lasts_while_its_caller_makes_calls() {
        let mut marks = Marks::default();
        let report = |since_ms| Change::Report {
            caller: "a".into(),
            since_ms,
        };
        marks.apply(&set("m"), 0).unwrap();
        assert!(has(&marks, "m", 1_299) && !has(&marks, "m", 1_300) && !has(&marks, "other", 0));
        marks.apply(&report(1_000), 1_000).unwrap();
        assert!(has(&marks, "m", 2_299));
        marks.apply(&report(2_000), 9_000).unwrap();
        assert!(
            has(&marks, "m", 9_000),
            "the report of a node that was cut off"
        );
        marks.apply(&report(20_000), 20_000).unwrap();
        assert!(!has(&marks, "m", 20_000) && marks.entries().len() == 0);
    }

    #[test]
    fn a_clear_leaves_what_was_set_after_its_read() {
        let mut marks = Marks::default();
        marks.apply(&set("old"), 0).unwrap();
        marks.apply(&set("again"), 0).unwrap();
        let write = marks.head().write;
        marks.apply(&set("again"), 1).unwrap();
        marks
            .apply(
                &Change::Clear {
                    caller: Some("a".into()),
                    write,
                },
                2,
            )
            .unwrap();
        assert!(!has(&marks, "old", 2) && has(&marks, "again", 2));
        assert_eq!(
            Marks::from_parts(marks.head(), marks.entries().cloned()).hash(),
            marks.hash()
        );
    }

    #[test]
    fn after_a_restore_everybody_counts_as_marked_for_a_while() {
        let mut marks = Marks::default();
        marks.note_restore(100);
        assert!(has(&marks, "any", 1_299) && !has(&marks, "any", 1_300));
        marks
            .apply(
                &Change::Clear {
                    caller: None,
                    write: 0,
                },
                200,
            )
            .unwrap();
        assert!(!has(&marks, "any", 200));
    }

    #[test]
    fn a_mark_that_does_not_fit_is_refused_and_displaces_none() {
        let mut marks = Marks::default();
        (0..MARKS_MAX).for_each(|n| marks.apply(&set(&format!("m{n}")), 0).unwrap());
        assert_eq!(marks.apply(&set("more"), 0), Err(Refusal::Full));
        assert!(has(&marks, "m0", 0));
    }
}

//! One node's part of a page of lines.

use super::{
    Cursor, Filter, Position, Trail,
    filter::Judged,
    segment::{Line, Segment},
};
use crate::clock;
use proto::admin::trail::{AuditPart, AuditStep, GetAudit, LINES_DEFAULT, LINES_MAX};
use proto_ledger::time::rfc3339;
use std::{
    collections::VecDeque,
    io,
    ops::{ControlFlow, Range},
    time::Instant,
};

/// How much is read between two looks at the clock, and at once when reading backwards, bytes.
const WINDOW_BYTES: u64 = 256 << 10;
/// A part ends when it has this many bytes.
const PART_BYTES: usize = 1 << 20;

/// A question for lines.
pub struct Question {
    filter: Filter,
    /// From older lines to newer ones.
    pub(super) is_forward: bool,
    pub(super) cursor: Option<Cursor>,
    pub(super) limit: usize,
}

/// What is found so far, in the order of its writing.
#[derive(Default)]
struct Steps {
    steps: VecDeque<AuditStep>,
    records: usize,
    bytes: usize,
}

/// Where a reading has ended.
pub(super) struct Stop {
    pub next: Position,
    pub is_complete: bool,
}

impl Question {
    /// Errors: what is wrong with it.
    pub fn new(query: &GetAudit) -> Result<Self, String> {
        let before = Cursor::of(query.before.as_deref())?;
        let after = Cursor::of(query.after.as_deref())?;
        if before.is_some() && after.is_some() {
            return Err("give `before` or `after`, not both".into());
        }
        Ok(Self {
            filter: Filter::new(query)?,
            is_forward: after.is_some(),
            cursor: before.or(after),
            limit: query.limit.unwrap_or(LINES_DEFAULT).clamp(1, LINES_MAX) as usize,
        })
    }
}

impl Trail {
    /// The part of the node with this id. At the deadline it ends, and says where to go on.
    pub fn part(mut self, mut question: Question, node: u64, deadline: Instant) -> AuditPart {
        let cursor = question.cursor.as_ref();
        let own = cursor.and_then(|cursor| cursor.positions.get(&node).copied());
        match (cursor.filter(|_| own.is_none()), question.is_forward) {
            (None, _) => {}
            (Some(cursor), true) => question.filter.narrow(cursor.unix_ms, u64::MAX),
            (Some(cursor), false) => question.filter.narrow(0, cursor.unix_ms),
        }
        let (mut steps, stop) = match question.is_forward {
            true => self.newer(&question, own.unwrap_or_default(), deadline),
            false => self.older(&question, own.unwrap_or(self.end()), deadline),
        };
        self.note_gaps(&question.filter);
        let mut written_ms = 0;
        for step in &mut steps {
            written_ms = step.written_ms.max(written_ms);
            step.written_ms = written_ms;
        }
        if !question.is_forward {
            steps.reverse();
        }
        let (index, offset) = self.locate(stop.next);
        let stopped_at = self.segments.get(index).filter(|_| !stop.is_complete);
        let reached_ms = stopped_at.and_then(|segment| segment.time_at(offset));
        let start = own.or((!question.is_forward && cursor.is_none()).then(|| self.end()));
        AuditPart {
            has_arguments: true,
            id: format!("{node:x}"),
            start: start.map(|start| start.to_string()),
            next: stop.next.to_string(),
            end: self.end().to_string(),
            is_complete: stop.is_complete,
            reached_ms: reached_ms.or(steps.last().map(|step| step.written_ms)),
            steps,
            oldest: self.oldest_ms().map(rfc3339),
            is_short: self.is_short(&question.filter),
            unreadable: self.problems,
        }
    }

    /// Whether a question reaches further back than the records in memory.
    pub(super) fn is_short(&self, filter: &Filter) -> bool {
        self.is_in_memory && (self.oldest_ms()).is_none_or(|oldest_ms| filter.since_ms < oldest_ms)
    }

    /// Visits the lines behind a position, until `visit` breaks or the deadline has passed.
    pub(super) fn forward(
        &mut self,
        (from, since_ms): (Position, u64),
        deadline: Instant,
        mut visit: impl FnMut(&Segment, &Line<'_>) -> ControlFlow<()>,
    ) -> Stop {
        let (first, offset) = self.locate(from);
        let is_lost = |segment: &Segment| segment.id != from.segment;
        if from != Position::default() && self.segments.iter().all(is_lost) {
            let why = "records were deleted while they were being read, so some may be missing";
            self.problems.push(why.into());
        }
        for index in first..self.segments.len() {
            let segment =
                &*self.segments[index].resumed_at(if index == first { offset } else { 0 });
            let mut next = None;
            let start = match index == first && offset > 0 {
                true => Ok(offset),
                false => segment.seek(since_ms),
            };
            let read = start.and_then(|start| {
                let mut checked = start;
                segment.lines(start..segment.len, |line| {
                    let mut flow = visit(segment, &line);
                    if line.place.end - checked >= WINDOW_BYTES {
                        checked = line.place.end;
                        if clock::instant() >= deadline {
                            flow = ControlFlow::Break(());
                        }
                    }
                    next = flow
                        .is_break()
                        .then(|| Position::at(segment, line.place.end));
                    flow
                })
            });
            if let Some(next) = next {
                return Stop {
                    next,
                    is_complete: false,
                };
            }
            if let Err(error) = read {
                self.note(self.segments[index].name.clone(), &error);
            }
        }
        Stop {
            next: self.end(),
            is_complete: true,
        }
    }

    fn newer(
        &mut self,
        question: &Question,
        from: Position,
        deadline: Instant,
    ) -> (Vec<AuditStep>, Stop) {
        let mut found = Steps::default();
        let stop = self.forward(
            (from, question.filter.since_ms),
            deadline,
            |segment, line| {
                found.judge(question, segment, line);
                match found.records >= question.limit || found.bytes >= PART_BYTES {
                    true => ControlFlow::Break(()),
                    false => ControlFlow::Continue(()),
                }
            },
        );
        (found.steps.into(), stop)
    }

    fn older(
        &mut self,
        question: &Question,
        from: Position,
        deadline: Instant,
    ) -> (Vec<AuditStep>, Stop) {
        let (last, offset) = self.locate(from);
        let (mut found, mut next) = (Steps::default(), None);
        for index in (0..self.segments.len().min(last + 1)).rev() {
            let segment = &self.segments[index];
            let end = if index == last { offset } else { segment.len };
            let segment = &*segment.resumed_at(end);
            let read = segment.seek(question.filter.since_ms);
            match read.and_then(|start| found.backward(question, segment, start..end, deadline)) {
                Ok(None) => {}
                Ok(Some(offset)) => {
                    next = Some(Position::at(segment, offset));
                    break;
                }
                Err(error) => self.note(self.segments[index].name.clone(), &error),
            }
        }
        let stop = Stop {
            next: next.unwrap_or_default(),
            is_complete: next.is_none(),
        };
        (found.steps.into(), stop)
    }
}

impl Steps {
    /// Adds a line that is wanted or damaged, and says whether it did.
    fn judge(&mut self, question: &Question, segment: &Segment, line: &Line<'_>) -> bool {
        let (text, ended_ms) = match question.filter.judge(line.bytes) {
            Judged::Unwanted => return false,
            Judged::Wanted(entry) => (
                String::from_utf8_lossy(line.bytes).into(),
                Some(entry.ended_ms()),
            ),
            Judged::Damaged if segment.is_damage(line) => (segment.place(line), None),
            Judged::Damaged => return false,
        };
        let next = match question.is_forward {
            true => line.place.end,
            false => line.place.start,
        };
        let step = AuditStep {
            text,
            is_damaged: ended_ms.is_none(),
            written_ms: ended_ms.unwrap_or(segment.first_ms),
            next: Position::at(segment, next).to_string(),
        };
        self.records += usize::from(!step.is_damaged);
        self.bytes += size(&step);
        self.steps.push_back(step);
        true
    }

    /// Puts the lines of a range in front, as far as they fit. Returns the offset before which it has not taken all.
    fn backward(
        &mut self,
        question: &Question,
        segment: &Segment,
        range: Range<u64>,
        deadline: Instant,
    ) -> io::Result<Option<u64>> {
        let mut end = range.end;
        while end > range.start {
            let start = match segment.can_seek() {
                true => end.saturating_sub(WINDOW_BYTES).max(range.start),
                false => range.start,
            };
            let (mut window, mut ends, mut left) = (Self::default(), VecDeque::new(), None);
            let read = segment.lines(start..end, |line| {
                if window.judge(question, segment, &line) {
                    ends.push_back(line.place.end);
                }
                while (self.records + window.records > question.limit
                    || self.bytes + window.bytes > PART_BYTES)
                    && let Some(oldest) = window.steps.pop_front()
                {
                    window.records -= usize::from(!oldest.is_damaged);
                    window.bytes -= size(&oldest);
                    left = ends.pop_front();
                }
                ControlFlow::Continue(())
            });
            (self.records, self.bytes) = (self.records + window.records, self.bytes + window.bytes);
            window.steps.append(&mut self.steps);
            self.steps = window.steps;
            if left.is_some() {
                return Ok(left);
            }
            read?;
            // A full page must not wait for the search for one more line.
            let is_full = self.records >= question.limit && start > range.start;
            if is_full || clock::instant() >= deadline {
                return Ok(Some(start));
            }
            end = start;
        }
        Ok(None)
    }
}

/// About what a step takes in a reply, bytes.
fn size(step: &AuditStep) -> usize {
    step.text.len() + 2 * step.next.len()
}

//! Remembers what scanners have said about the texts of events.
//!
//! A poll passes whole or not at all. If a slow or rationed scanner does not get through it, the
//! client asks for the same events again, and the scan then goes on where it has stopped.

use super::Verdict;
use daemon_base::{hash::sha256, lock, view::Scanner};
use std::{
    collections::HashMap,
    mem::take,
    sync::Mutex,
    time::{Duration, Instant},
};

/// Verdicts are kept in two generations, of which the older one is dropped when the newer one has
/// this age or this size. One without a rewrite counts as [`ENTRY_BYTES`].
const GENERATION: Duration = Duration::from_mins(5);
const GENERATION_BYTES: usize = 4 << 20;
const ENTRY_BYTES: usize = 128;

/// A hash of a scanner and of texts, for which nobody can find other texts.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct QuestionHash([u8; 32]);

impl QuestionHash {
    pub fn of(scanner: &Scanner, texts: &[String]) -> Self {
        let question = serde_json::json!([scanner.fingerprint(), texts]);
        Self(sha256(question.to_string().as_bytes()))
    }
}

#[derive(Default)]
struct Generations {
    newer: HashMap<QuestionHash, Verdict>,
    older: HashMap<QuestionHash, Verdict>,
    newer_bytes: usize,
    /// When `newer` got its first verdict.
    began: Option<Instant>,
}

impl Generations {
    fn age(&mut self, now: Instant, coming_bytes: usize) {
        let age = self
            .began
            .map_or(Duration::ZERO, |began| now.saturating_duration_since(began));
        if age >= 2 * GENERATION {
            *self = Self::default();
        } else if age >= GENERATION || self.newer_bytes + coming_bytes > GENERATION_BYTES {
            self.older = take(&mut self.newer);
            self.newer_bytes = 0;
            self.began = Some(now);
        }
    }
}

#[derive(Default)]
pub struct EventVerdicts(Mutex<Generations>);

impl EventVerdicts {
    pub fn get(&self, question: QuestionHash, now: Instant) -> Option<Verdict> {
        let mut kept = lock(&self.0);
        kept.age(now, 0);
        let verdict = kept.newer.get(&question).or(kept.older.get(&question));
        verdict.cloned()
    }

    pub fn insert(&self, question: QuestionHash, verdict: &Verdict, now: Instant) {
        let mut bytes = ENTRY_BYTES;
        if let Verdict::Rewrite(texts) = verdict {
            bytes += texts
                .iter()
                .map(|text| size_of::<String>() + text.len())
                .sum::<usize>();
        }
        if bytes <= GENERATION_BYTES {
            let mut kept = lock(&self.0);
            kept.age(now, bytes);
            kept.began.get_or_insert(now);
            kept.newer_bytes += bytes;
            kept.newer.insert(question, verdict.clone());
        }
    }

    /// Forgets all verdicts, since a scanner may have given some without reading.
    pub fn clear(&self) {
        *lock(&self.0) = Generations::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use daemon_base::clock;

    #[test]
    fn a_verdict_outlasts_one_generation_and_not_two() {
        let verdicts = EventVerdicts::default();
        let now = clock::instant();
        let question = QuestionHash([1; 32]);
        verdicts.insert(question, &Verdict::Block, now);
        assert_eq!(
            verdicts.get(question, now + GENERATION),
            Some(Verdict::Block)
        );
        assert_eq!(verdicts.get(question, now + 2 * GENERATION), None);
    }

    #[test]
    fn long_rewrites_push_the_oldest_verdicts_out() {
        let verdicts = EventVerdicts::default();
        let now = clock::instant();
        let rewrite = Verdict::Rewrite(vec!["x".repeat(GENERATION_BYTES / 2)]);
        let questions = [1, 2, 3].map(|byte| QuestionHash([byte; 32]));
        for question in questions {
            verdicts.insert(question, &rewrite, now);
        }
        let is_kept = questions.map(|question| verdicts.get(question, now).is_some());
        assert_eq!(is_kept, [false, true, true]);
    }
}

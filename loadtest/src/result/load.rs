//! The rates and the shares of failures in a round, and what a run says about its objective.

use super::{Class, ClassResult, Histogram, Round, count};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The lengths of a round, in seconds. The wait for calls that hang is in none of them.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, PartialEq)]
pub struct Lengths {
    /// For so long requests were due. In a closed loop, for so long a worker worked on them, on
    /// average.
    pub load_s: f64,
    /// That, or until the last request was sent, if requests had to wait.
    pub sending_s: f64,
    /// That, or longer by the growth of the latencies, if the target fell behind.
    pub answering_s: f64,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq)]
pub struct CallResult {
    /// Its place in [`super::Config::mix`].
    pub call: usize,
    pub classes: BTreeMap<Class, u64>,
    /// Of its good replies.
    pub latency: Histogram,
    /// See [`Lengths::answering_s`].
    pub answering_s: f64,
    /// See [`Round::has_backlog`].
    pub has_backlog: bool,
}

/// The verdict of `run --expect`.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
pub struct Expectation {
    pub objective: String,
    pub met: bool,
    /// What was missed, or what was measured.
    pub why: String,
}

impl Expectation {
    pub fn sentence(&self) -> String {
        let verdict = if self.met { "MET" } else { "MISSED" };
        format!("{verdict} {}: {}.", self.objective, self.why)
    }
}

/// So many of so many.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Failures {
    pub failed: u64,
    pub all: u64,
}

impl Failures {
    fn among(classes: &[ClassResult]) -> Self {
        Self {
            failed: count(classes, |class| class != Class::Ok),
            all: count(classes, |_| true),
        }
    }

    pub fn share(self) -> f64 {
        self.failed as f64 / self.all.max(1) as f64
    }
}

impl Round {
    /// The requests that had no good reply, with those that were never sent.
    pub fn failed_requests(&self) -> Failures {
        Failures {
            failed: (self.count(|class| class != Class::Ok)).saturating_add(self.unsent),
            all: self.count(|_| true).saturating_add(self.unsent),
        }
    }

    /// The replies of one class as one distribution.
    pub fn latency_of(&self, class: Class) -> Histogram {
        let replies = self.classes.iter().filter(|replies| replies.class == class);
        replies.fold(Histogram::default(), |all, replies| {
            all.merged(&replies.latency)
        })
    }

    pub fn failed_streams(&self) -> Failures {
        Failures::among(&self.streams)
    }

    /// Each kind of thing that can fail, with its name.
    pub fn failures(&self) -> [(&'static str, Failures); 3] {
        [
            ("requests", self.failed_requests()),
            ("streams", self.failed_streams()),
            ("ends of sessions", Failures::among(&self.session_ends)),
        ]
    }

    pub fn sent_second(&self) -> Option<f64> {
        let sent = self.count(|_| true).saturating_add(self.abandoned);
        Some(rate(sent, self.lengths?.sending_s))
    }

    /// The answers of these classes in a second.
    pub fn answered_second(&self, wanted: impl Fn(Class) -> bool) -> f64 {
        let answers = self.count(|class| class.is_answer() && wanted(class));
        rate(
            answers,
            self.lengths
                .map_or(self.seconds, |lengths| lengths.answering_s),
        )
    }
}

impl CallResult {
    pub fn count(&self, wanted: impl Fn(Class) -> bool) -> u64 {
        let classes = self.classes.iter().filter(|(class, _)| wanted(**class));
        classes.fold(0, |sum, (_, count)| sum.saturating_add(*count))
    }

    pub fn answered_second(&self) -> f64 {
        rate(self.count(Class::is_answer), self.answering_s)
    }
}

fn rate(count: u64, seconds: f64) -> f64 {
    count as f64 / seconds.max(1e-9)
}

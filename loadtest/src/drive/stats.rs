//! What a thread counts.

use super::exchange::Exchange;
use crate::result::{Class, ClassResult, Round, Sample, TargetResult};
use hdrhistogram::Histogram as Hdr;
use loadtest_server::histogram::{Histogram, recorder};
use std::time::{Duration, Instant};

/// Texts of one class that are kept.
const SAMPLES_MAX: usize = 3;
/// Codes of one class that are counted apart; the rest is `other`.
const CODES_MAX: usize = 64;
pub const CLASSES: usize = Class::ALL.len();

#[derive(Clone, Debug)]
pub struct SecondPart {
    /// Counted from the start of measuring.
    pub second: u32,
    pub sent: u64,
    /// Requests that ended, by class.
    pub done: [u64; CLASSES],
    pub latency: Hdr<u64>,
}

impl SecondPart {
    pub fn new(second: u32) -> Self {
        Self {
            second,
            sent: 0,
            done: [0; CLASSES],
            latency: recorder(),
        }
    }
}

/// What a thread counted in a round, or all of them together.
#[derive(Debug)]
pub struct Stats {
    classes: Vec<Kept>,
    targets: Vec<(Hdr<u64>, [u64; CLASSES])>,
    /// From the intended to the actual send.
    pub late: Hdr<u64>,
    /// From the intended send to when the pacer woke.
    pub lag: Hdr<u64>,
    /// To the first event of a stream.
    pub first_event: Hdr<u64>,
    /// Everything that is only counted; the rest of it is made at the end.
    pub round: Round,
    /// When the last reply that counts came.
    pub last: Option<Instant>,
}

#[derive(Debug)]
struct Kept {
    class: Class,
    code: Option<String>,
    latency: Hdr<u64>,
}

impl Stats {
    pub fn new(targets: usize) -> Self {
        Self {
            classes: Vec::new(),
            targets: (0..targets).map(|_| (recorder(), [0; CLASSES])).collect(),
            late: recorder(),
            lag: recorder(),
            first_event: recorder(),
            round: Round::default(),
            last: None,
        }
    }

    /// Counts a request that was due at `due`.
    pub fn record(&mut self, target: usize, due: Instant, exchange: &Exchange) {
        let latency = nanos(exchange.done.saturating_duration_since(due));
        let reply = &exchange.reply;
        self.kept(reply.class, reply.code.as_deref())
            .saturating_record(latency);
        if let Some((all, classes)) = self.targets.get_mut(target) {
            all.saturating_record(latency);
            if let Some(count) = classes.get_mut(reply.class as usize) {
                *count += 1;
            }
        }
        self.late
            .saturating_record(nanos(exchange.sent.saturating_duration_since(due)));
        if let Some(first) = exchange.first_event {
            self.first_event
                .saturating_record(nanos(first.saturating_duration_since(exchange.sent)));
        }
        let round = &mut self.round;
        round.progress_events += exchange.progress;
        round.bytes_sent += exchange.bytes.0;
        round.bytes_received += exchange.bytes.1;
        round.connects += exchange.connects;
        round.sessions += exchange.opened;
        round.tools_listed += exchange.tools_listed;
        self.last = self.last.max(Some(exchange.done));
        if let Some(text) = &reply.text {
            self.sample(reply.class, target, text);
        }
    }

    fn sample(&mut self, class: Class, target: usize, text: &str) {
        let mut known = 0;
        for sample in self.round.samples.iter().filter(|s| s.class == class) {
            known += 1;
            if sample.text == text {
                return;
            }
        }
        if known < SAMPLES_MAX {
            self.round.samples.push(Sample {
                class,
                target,
                text: text.to_owned(),
            });
        }
    }

    fn kept(&mut self, class: Class, code: Option<&str>) -> &mut Hdr<u64> {
        let found = |kept: &Kept| kept.class == class && kept.code.as_deref() == code;
        let at = match self.classes.iter().position(found) {
            Some(at) => at,
            None => {
                let of_class = self.classes.iter().filter(|k| k.class == class).count();
                if of_class > CODES_MAX {
                    let rest = |k: &Kept| k.class == class && k.code.as_deref() == Some("other");
                    self.classes.iter().position(rest).unwrap_or(0)
                } else {
                    // The last one of a class takes whatever else there is.
                    let code = if of_class == CODES_MAX {
                        Some("other")
                    } else {
                        code
                    };
                    self.classes.push(Kept {
                        class,
                        code: code.map(str::to_owned),
                        latency: recorder(),
                    });
                    self.classes.len() - 1
                }
            }
        };
        &mut self.classes[at].latency
    }

    /// Takes what another thread counted in.
    pub fn add(&mut self, other: &Self) {
        for kept in &other.classes {
            let _ = self
                .kept(kept.class, kept.code.as_deref())
                .add(&kept.latency);
        }
        for (mine, more) in self.targets.iter_mut().zip(&other.targets) {
            let _ = mine.0.add(&more.0);
            for (mine, more) in mine.1.iter_mut().zip(more.1) {
                *mine += more;
            }
        }
        let _ = self.late.add(&other.late);
        let _ = self.lag.add(&other.lag);
        let _ = self.first_event.add(&other.first_event);
        let (round, more) = (&mut self.round, &other.round);
        round.progress_events += more.progress_events;
        round.listen_events += more.listen_events;
        round.bytes_sent += more.bytes_sent;
        round.bytes_received += more.bytes_received;
        round.connects += more.connects;
        round.sessions += more.sessions;
        round.tools_listed += more.tools_listed;
        round.due += more.due;
        round.unsent += more.unsent;
        round.abandoned += more.abandoned;
        self.last = self.last.max(other.last);
        for sample in &more.samples {
            self.sample(sample.class, sample.target, &sample.text);
        }
    }

    pub fn total(&self) -> u64 {
        self.classes.iter().map(|k| k.latency.len()).sum()
    }

    /// Of every class together.
    pub fn latency(&self) -> Hdr<u64> {
        let mut all = recorder();
        for kept in &self.classes {
            let _ = all.add(&kept.latency);
        }
        all
    }

    pub fn classes(&self) -> Vec<ClassResult> {
        let mut classes: Vec<ClassResult> = self
            .classes
            .iter()
            .map(|kept| ClassResult {
                class: kept.class,
                code: kept.code.clone(),
                count: kept.latency.len(),
                latency: Histogram::from(&kept.latency),
            })
            .collect();
        classes.sort_by(|a, b| (a.class, &a.code).cmp(&(b.class, &b.code)));
        classes
    }

    pub fn targets(&self) -> Vec<TargetResult> {
        let shown =
            |(target, (latency, classes)): (usize, &(Hdr<u64>, [u64; CLASSES]))| TargetResult {
                target,
                classes: by_class(classes),
                latency: Histogram::from(latency),
            };
        self.targets.iter().enumerate().map(shown).collect()
    }
}

/// Counts by class, those that are not zero.
pub fn by_class(counts: &[u64; CLASSES]) -> std::collections::BTreeMap<Class, u64> {
    let counts = Class::ALL.iter().zip(counts).filter(|(_, n)| **n > 0);
    counts.map(|(class, n)| (*class, *n)).collect()
}

pub fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

//! Counts outcomes by class and code, each with its latencies.

use crate::{
    check::CheckedReply,
    result::{Class, ClassResult},
};
use hdrhistogram::Histogram as Hdr;
use loadtest_server::histogram::{Histogram, recorder};

/// Codes of one class that are counted apart; the rest is `other`.
const CODES_MAX: usize = 64;

#[derive(Debug, Default)]
pub struct Tally(Vec<Row>);

#[derive(Debug)]
struct Row {
    class: Class,
    code: Option<String>,
    latency: Hdr<u64>,
}

impl Tally {
    pub fn record(&mut self, reply: &CheckedReply, latency_ns: u64) {
        self.row(reply.class, reply.code.as_deref())
            .saturating_record(latency_ns);
    }

    fn row(&mut self, class: Class, code: Option<&str>) -> &mut Hdr<u64> {
        let is_it = |row: &Row| row.class == class && row.code.as_deref() == code;
        if let Some(at) = self.0.iter().position(is_it) {
            return &mut self.0[at].latency;
        }
        let codes = self.0.iter().filter(|row| row.class == class).count();
        if codes >= CODES_MAX && code != Some("other") {
            return self.row(class, Some("other"));
        }
        let row = self.0.push_mut(Row {
            class,
            code: code.map(str::to_owned),
            latency: recorder(),
        });
        &mut row.latency
    }

    pub fn add(&mut self, other: &Self) {
        for row in &other.0 {
            // All histograms have the same bounds.
            let _ = self.row(row.class, row.code.as_deref()).add(&row.latency);
        }
    }

    pub fn has(&self, class: Class) -> bool {
        self.0.iter().any(|row| row.class == class)
    }

    pub fn total(&self) -> u64 {
        self.0.iter().map(|row| row.latency.len()).sum()
    }

    /// Of every class together.
    pub fn latency(&self) -> Histogram {
        let mut all = recorder();
        for row in &self.0 {
            let _ = all.add(&row.latency);
        }
        Histogram::from(&all)
    }

    pub fn results(&self) -> Vec<ClassResult> {
        let result = |row: &Row| ClassResult {
            class: row.class,
            code: row.code.clone(),
            count: row.latency.len(),
            latency: Histogram::from(&row.latency),
        };
        let mut results: Vec<_> = self.0.iter().map(result).collect();
        results.sort_by(|a, b| (a.class, &a.code).cmp(&(b.class, &b.code)));
        results
    }
}

//! The metric of OpenTelemetry's conventions for MCP. Its labels are known methods and words of the code.

use super::{WORDS_MAX, histogram::Histogram};
use std::{
    collections::BTreeMap,
    sync::{PoisonError, RwLock},
};

const MS: u64 = 1_000_000;
#[rustfmt::skip]
const BOUNDS_NS: &[u64] = &[
    10 * MS, 20 * MS, 50 * MS, 100 * MS, 200 * MS, 500 * MS, 1_000 * MS, 2_000 * MS, 5_000 * MS, 10_000 * MS, 30_000 * MS,
    60_000 * MS, 120_000 * MS, 300_000 * MS,
];
const CALL: &str = "tools/call";
/// The conventions' word for everything beyond a bound.
const OTHER: &str = "_OTHER";

/// Durations by method and by the kind of error, which is empty for a success.
pub(super) struct Operations {
    /// Separate because it is counted most often.
    calls: Histogram,
    others: RwLock<BTreeMap<[&'static str; 2], Histogram>>,
}

impl Operations {
    pub(super) fn new() -> Self {
        Self {
            calls: Histogram::new(BOUNDS_NS),
            others: RwLock::default(),
        }
    }

    #[inline]
    pub(super) fn record(&self, method: &'static str, error: Option<&'static str>, nanos: u64) {
        match (method, error) {
            (CALL, None) => self.calls.record(nanos),
            _ => self.record_other([method, error.unwrap_or_default()], nanos),
        }
    }

    fn record_other(&self, words: [&'static str; 2], nanos: u64) {
        let others = self.others.read().unwrap_or_else(PoisonError::into_inner);
        if let Some(histogram) = others.get(&words) {
            return histogram.record(nanos);
        }
        drop(others);
        let mut others = self.others.write().unwrap_or_else(PoisonError::into_inner);
        let words = match others.len() < WORDS_MAX {
            true => words,
            false => [OTHER; 2],
        };
        let histogram = others.entry(words);
        histogram
            .or_insert_with(|| Histogram::new(BOUNDS_NS))
            .record(nanos);
    }

    pub(super) fn render(&self, name: &str, out: &mut String) {
        let others = self.others.read().unwrap_or_else(PoisonError::into_inner);
        let all = [(&[CALL, ""], &self.calls)].into_iter().chain(&*others);
        for (&[method, error], histogram) in all.filter(|(_, own)| own.counts().sum::<u64>() > 0) {
            let labels = [("mcp_method_name", method), ("error_type", error)];
            Histogram::render_sum(&[histogram], name, &labels, out);
        }
    }
}

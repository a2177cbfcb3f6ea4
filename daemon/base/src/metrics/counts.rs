//! What a server's calls came to in some time, in a form that adds up over servers, times and nodes.

use super::histogram::REQUEST_BOUNDS_NS;
use std::collections::BTreeMap;

/// The buckets of a request's latency; the last has no bound.
pub const LATENCY_BUCKETS: usize = REQUEST_BOUNDS_NS.len() + 1;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Calls of tools, and other requests that were denied or failed.
    pub calls: u64,
    pub errors: u64,
    /// Calls that a server has answered with an error.
    pub tool_errors: u64,
    pub denials: BTreeMap<&'static str, u64>,
    /// Forwarded calls of tools by their latency.
    pub latency: [u64; LATENCY_BUCKETS],
}

impl Counts {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub fn add(&mut self, other: &Self) {
        self.calls += other.calls;
        self.errors += other.errors;
        self.tool_errors += other.tool_errors;
        for (code, count) in &other.denials {
            *self.denials.entry(code).or_default() += count;
        }
        for (sum, count) in self.latency.iter_mut().zip(other.latency) {
            *sum += count;
        }
    }

    /// What was counted since an earlier reading.
    pub fn since(&self, earlier: &Self) -> Self {
        let denials = self.denials.iter().map(|(code, count)| {
            let before = earlier.denials.get(code).unwrap_or(&0);
            (*code, count.saturating_sub(*before))
        });
        Self {
            calls: self.calls.saturating_sub(earlier.calls),
            errors: self.errors.saturating_sub(earlier.errors),
            tool_errors: self.tool_errors.saturating_sub(earlier.tool_errors),
            denials: denials.filter(|(_, count)| *count > 0).collect(),
            latency: std::array::from_fn(|at| self.latency[at].saturating_sub(earlier.latency[at])),
        }
    }
}

/// The latency in microseconds that this share of calls stayed under, interpolated within its bucket as Prometheus does.
/// `None`: there was no call.
pub fn latency_quantile_us(buckets: &[u64], share: f64) -> Option<u64> {
    let rank = share * buckets.iter().map(|count| *count as f64).sum::<f64>();
    let (mut below, mut lower_ns) = (0.0, 0);
    for (at, count) in buckets.iter().enumerate() {
        let upper_ns = REQUEST_BOUNDS_NS.get(at).copied().unwrap_or(lower_ns);
        let count = *count as f64;
        if count > 0.0 && below + count >= rank {
            let inside_ns = (upper_ns - lower_ns) as f64 * (rank - below) / count;
            return Some((lower_ns + inside_ns as u64) / 1_000);
        }
        (below, lower_ns) = (below + count, upper_ns);
    }
    None
}

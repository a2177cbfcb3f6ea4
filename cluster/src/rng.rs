//! Random numbers from a seed. The cores use no others, so a run with the same seeds and inputs can be repeated.

/// Not for secrets.
#[derive(Clone, Debug)]
pub struct Rng(u64);

impl Rng {
    pub fn new(seed: u64) -> Self {
        Self(seed)
    }

    pub fn next_u64(&mut self) -> u64 {
        proto_ledger::rng::next(&mut self.0)
    }

    /// Uniform in `0..end`; 0 if `end` is 0.
    pub fn below(&mut self, end: u64) -> u64 {
        self.next_u64().checked_rem(end).unwrap_or(0)
    }

    /// The pause before attempt `times`: doubles from `first` up to `longest`, with a jitter of 50 to 100 %.
    pub fn backoff(&mut self, times: u32, (first, longest): (u64, u64)) -> u64 {
        let doubled = first.saturating_mul(1 << times.saturating_sub(1).min(32));
        let half = doubled.min(longest) / 2;
        half + self.below(half)
    }
}

//! Numbers from a seed: the same bodies on every machine.

use loadtest_server::Rng;

#[derive(Clone, Debug)]
pub struct Chance(Rng);

impl Chance {
    /// All that follows depends on this seed alone.
    pub fn new(seed: u64) -> Self {
        Self(Rng::new(seed))
    }

    pub fn draw(&mut self) -> u64 {
        self.0.next()
    }

    /// A number below `end`. By division, because the baselines of the benchmarks were measured with these bodies.
    pub fn below(&mut self, end: usize) -> usize {
        (self.draw() % end.max(1) as u64) as usize
    }

    pub fn pick<'a, T: ?Sized>(&mut self, from: &[&'a T]) -> &'a T {
        from[self.below(from.len())]
    }
}

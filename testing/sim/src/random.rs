//! Seeded randomness. Each concern has its own stream, so that an extra draw in the workload does not shift
//! every fault.

use std::time::Duration;

use millpond_rules::mix;

/// One stream of random numbers.
#[derive(Clone, Debug)]
pub struct Random(u64);

impl Random {
    /// Creates a seed's named stream.
    #[must_use]
    pub fn new(seed: u64, stream: &str) -> Self {
        Self(stream.bytes().fold(mix(seed), |state, byte| mix(state ^ u64::from(byte))))
    }

    /// Returns 64 random bits.
    pub fn bits(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        mix(self.0)
    }

    /// Returns a number in `0..end`, or 0 if `end` is 0.
    pub fn below(&mut self, end: u64) -> u64 {
        if end == 0 { 0 } else { self.bits() % end }
    }

    /// Returns a number in `low..=high`.
    pub fn between(&mut self, low: u64, high: u64) -> u64 {
        low + self.below(high - low + 1)
    }

    /// As [`Self::between`], for small counts.
    pub fn count(&mut self, low: u32, high: u32) -> u32 {
        u32::try_from(self.between(u64::from(low), u64::from(high))).unwrap_or(high)
    }

    /// As [`Self::between`], for sizes.
    pub fn size(&mut self, low: usize, high: usize) -> usize {
        let drawn = self.between(low as u64, high as u64);
        usize::try_from(drawn).unwrap_or(high)
    }

    /// Returns `true` with a probability in permille.
    pub fn chance(&mut self, permille: u64) -> bool {
        self.below(1_000) < permille
    }

    /// Returns a duration between `low` and `high` milliseconds.
    pub fn millis(&mut self, low: u64, high: u64) -> Duration {
        Duration::from_millis(self.between(low, high))
    }

    /// Returns one of a non-empty list.
    pub(crate) fn one_of<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.size(0, choices.len() - 1)]
    }

    /// Picks an element, or returns `None` if there is none.
    pub fn pick<'a, T>(&mut self, choices: &'a [T]) -> Option<&'a T> {
        choices.get(self.size(0, choices.len().saturating_sub(1)))
    }
}

/// The random streams of one run.
#[derive(Clone, Debug)]
pub struct Streams {
    /// Client requests.
    pub workload: Random,
    /// Faults and their timing.
    pub faults: Random,
    /// Latencies and clock ticks.
    pub latency: Random,
    /// Entropy of stamps.
    pub ids: Random,
    /// The engine's limits.
    pub settings: Random,
}

impl Streams {
    /// Creates a seed's streams.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        let stream = |name| Random::new(seed, name);
        Self {
            workload: stream("workload"),
            faults: stream("faults"),
            latency: stream("latency"),
            ids: stream("ids"),
            settings: stream("settings"),
        }
    }
}

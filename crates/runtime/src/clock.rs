//! Environment time, and the engine's only access to the system clock. Following the wall clock directly
//! would let a clock step expire leases early or stall them.
//!
//! Stamps start at max(last committed stamp, wall clock) and advance with the monotonic clock. They catch up
//! immediately with a wall clock that is up to a second ahead, but accept a larger jump only after it has
//! lasted a minute. Stamps that are ahead of the wall clock run 10% slower until it catches up. They never
//! stall indefinitely or go backwards. While both clocks run at the same rate, a stamp is never in the future.
//!
//! While a jump is pending, [`ClockJump`] keeps it from shortening the durations that start. An environment that opens
//! meanwhile waits too. When the engine starts, only [`Clock::reference_millis`] can show that the wall clock is wrong:
//! without it, a clock that is days ahead then expires messages early.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use millpond_rules::time::Timestamp;
use millpond_rules::{ClockJump, planted};

/// The largest forward jump of the wall clock that is accepted immediately.
const PULL_AT_ONCE_MILLIS: i64 = 1_000;
/// How long a larger jump must last before it is accepted.
const PULL_AFTER: Duration = Duration::from_secs(60);

/// A reading of the monotonic and wall clocks.
#[derive(Clone, Copy, Debug)]
pub struct Reading {
    /// The time since an arbitrary fixed point. It never decreases.
    pub monotonic: Duration,
    /// Milliseconds since the Unix epoch; may jump.
    pub wall_millis: i64,
}

/// A source of time, replaceable in tests.
pub trait Clock: Send + Sync {
    /// Returns the current time. The wall clock is read first, so that a pause between the two cannot put stamps ahead.
    fn read(&self) -> Reading;

    /// Returns whether time passes by itself. Only then does a sudden advance show that the process was stalled, which
    /// gives the leases of jobs a grace period. Default: `false`.
    fn is_real_time(&self) -> bool {
        false
    }

    /// Returns the time of an independent wall clock, in Unix milliseconds. Until the two have agreed to within an hour,
    /// an environment opens only if its last commit is within an hour of [`Clock::read`]. Later jumps that the reference
    /// contradicts are for the clock itself to ignore. Default: `None`.
    fn reference_millis(&self) -> Option<i64> {
        None
    }
}

/// The operating system's clocks.
#[derive(Debug)]
pub struct SystemClock {
    start: Instant,
}

impl Default for SystemClock {
    fn default() -> Self {
        Self { start: Instant::now() }
    }
}

impl Clock for SystemClock {
    fn is_real_time(&self) -> bool {
        true
    }

    fn read(&self) -> Reading {
        let wall = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Reading {
            monotonic: self.start.elapsed(),
            wall_millis: i64::try_from(wall.as_millis()).unwrap_or(i64::MAX),
        }
    }
}

/// A source of non-decreasing timestamps, derived from clock readings.
#[derive(Debug)]
pub struct StampClock {
    last: Timestamp,
    last_monotonic: Duration,
    /// The sub-millisecond remainder carried over to the next advance, in microseconds.
    rest_micros: i64,
    ahead_since: Option<Duration>,
}

impl StampClock {
    /// Creates a clock that starts at the later of `committed` and the wall clock.
    #[must_use]
    pub fn new(committed: Timestamp, reading: Reading) -> Self {
        let wall = Timestamp::from_millis(reading.wall_millis);
        Self {
            last: if planted!(StampBackwards) { wall } else { committed.max(wall) },
            last_monotonic: reading.monotonic,
            rest_micros: 0,
            ahead_since: None,
        }
    }

    /// Advances the clock and returns the time for the next stamp.
    pub fn advance(&mut self, reading: Reading) -> Timestamp {
        let passed = reading.monotonic.saturating_sub(self.last_monotonic);
        self.last_monotonic = self.last_monotonic.max(reading.monotonic);
        let passed_micros = i64::try_from(passed.as_micros()).unwrap_or(i64::MAX);
        // In microseconds, and relative to the last stamp.
        let wall = reading.wall_millis.saturating_sub(self.last.as_millis()).saturating_mul(1_000);
        let full_speed = self.rest_micros.saturating_add(passed_micros);
        let slowed = full_speed - passed_micros / 10;
        let is_jump = wall / 1_000 - full_speed / 1_000 > PULL_AT_ONCE_MILLIS;
        self.ahead_since = is_jump
            .then(|| self.ahead_since.unwrap_or(reading.monotonic))
            .filter(|since| reading.monotonic.saturating_sub(*since) < PULL_AFTER);
        // Catching up drops the remainder. Added to the wall clock, it would start each later millisecond early.
        let now = if self.ahead_since.is_some() { full_speed } else { slowed.max(wall) };
        self.rest_micros = now % 1_000;
        self.last = Timestamp::from_millis(self.last.as_millis().saturating_add(now / 1_000));
        self.last
    }

    /// Returns the jump that is pending at the reading last given to [`StampClock::advance`].
    #[must_use]
    pub fn pending_jump(&self, reading: Reading) -> ClockJump {
        self.ahead_since.map_or_else(ClockJump::default, |since| {
            let left = PULL_AFTER.saturating_sub(reading.monotonic.saturating_sub(since));
            ClockJump::new(self.last.plus(left), Timestamp::from_millis(reading.wall_millis).since(self.last))
        })
    }

    /// Advances the clock, and returns how far it is ahead of the wall clock.
    pub(crate) fn ahead_of(&mut self, reading: Reading) -> Duration {
        self.advance(reading).since(Timestamp::from_millis(reading.wall_millis))
    }
}

/// The wall clock without its pending jump, from which environments take their time when they open. It follows the wall
/// clock backwards at once.
#[derive(Debug)]
pub(crate) struct TrustedClock(StampClock);

impl TrustedClock {
    pub(crate) fn new(reading: Reading) -> Self {
        Self(StampClock::new(Timestamp::ZERO, reading))
    }

    pub(crate) fn advance(&mut self, reading: Reading) -> Timestamp {
        if !self.0.ahead_of(reading).is_zero() {
            *self = Self::new(reading);
        }
        self.0.last
    }

    /// Returns the trusted time, and the clock of an environment whose last commit has the stamp `committed`.
    pub(crate) fn open(&mut self, committed: Timestamp, reading: Reading) -> (Timestamp, StampClock) {
        let now = self.advance(reading);
        let trusted = Reading { wall_millis: now.as_millis(), ..reading };
        (now, StampClock { ahead_since: self.0.ahead_since, ..StampClock::new(committed, trusted) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(monotonic_ms: u64, wall_millis: i64) -> Reading {
        Reading { monotonic: Duration::from_millis(monotonic_ms), wall_millis }
    }

    #[test]
    fn stamps_start_at_the_later_of_commit_and_wall_clock() {
        let mut behind = StampClock::new(Timestamp::from_millis(5_000), at(0, 1_000));
        assert_eq!(behind.advance(at(0, 1_000)).as_millis(), 5_000);
        let mut ahead = StampClock::new(Timestamp::from_millis(5_000), at(0, 9_000));
        assert_eq!(ahead.advance(at(0, 9_000)).as_millis(), 9_000);
    }

    #[test]
    fn a_large_forward_jump_is_accepted_after_a_minute() {
        let mut clock = StampClock::new(Timestamp::ZERO, at(0, 10_000));
        let hour = 3_600_000;
        assert_eq!(clock.advance(at(1_000, 11_000 + hour)).as_millis(), 11_000);
        assert_eq!(clock.advance(at(60_000, 70_000 + hour)).as_millis(), 70_000);
        assert_eq!(clock.advance(at(61_000, 71_000 + hour)).as_millis(), 71_000 + hour);
    }

    #[test]
    fn a_jump_that_is_corrected_within_a_minute_leaves_no_trace() {
        let mut clock = StampClock::new(Timestamp::ZERO, at(0, 10_000));
        clock.advance(at(1_000, 9_000_000));
        clock.advance(at(30_000, 40_000));
        assert_eq!(clock.advance(at(100_000, 9_000_000)).as_millis(), 110_000);
    }

    #[test]
    fn stamps_ahead_of_the_wall_clock_run_a_tenth_slower_and_never_back() {
        let mut clock = StampClock::new(Timestamp::from_millis(100_000), at(0, 0));
        assert_eq!(clock.advance(at(10_000, 10_000)).as_millis(), 109_000);
        assert_eq!(clock.advance(at(10_000, 10_000)).as_millis(), 109_000);
    }

    #[test]
    fn stamps_equal_a_steady_wall_clock_at_every_fraction_of_a_millisecond() {
        for (start, step) in
            [0, 400, 999].into_iter().flat_map(|start| [7, 700, 1_300].map(|step| (start, step)))
        {
            let read = |micros: u64| Reading {
                monotonic: Duration::from_micros(micros),
                wall_millis: ((start + micros) / 1_000).cast_signed(),
            };
            let mut clock = StampClock::new(Timestamp::ZERO, read(0));
            for reading in (1..1_000).map(|count| read(count * step)) {
                assert_eq!(clock.advance(reading).as_millis(), reading.wall_millis, "{start} {reading:?}");
            }
        }
    }

    #[test]
    fn a_lead_shrinks_although_readings_are_further_apart_than_it() {
        let mut clock = StampClock::new(Timestamp::from_millis(250), at(0, 0));
        let leads =
            [1_000, 2_000, 3_000, 4_000].map(|millis| clock.ahead_of(at(millis, millis.cast_signed())));
        assert_eq!(leads, [150, 50, 0, 0].map(Duration::from_millis));
    }

    #[test]
    fn sub_millisecond_remainders_accumulate() {
        let mut clock = StampClock::new(Timestamp::ZERO, at(0, 0));
        let mut last = Timestamp::ZERO;
        for step in 1..=10_000u64 {
            let monotonic = Duration::from_micros(step * 100);
            last = clock.advance(Reading { monotonic, wall_millis: 0 });
        }
        assert!((899..=901).contains(&last.as_millis()), "{last:?}");
    }
}

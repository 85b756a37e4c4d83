//! The simulated machine's clocks. The monotonic clock only advances. The wall clock also jumps by an hour
//! and is corrected later, which must neither freeze the engine's time nor move it backwards.

use std::time::Duration;

use millpond_rules::time::Timestamp;
use millpond_runtime::clock::Reading;

use crate::random::Random;

/// 2026-01-01T00:00:00Z.
const START_MILLIS: i64 = 1_767_225_600_000;
const HOUR_MILLIS: i64 = 3_600_000;

/// A clock fault.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClockFault {
    /// The wall clock jumped an hour back.
    Back,
    /// The wall clock jumped an hour ahead.
    Forward,
    /// The process froze for a while.
    Frozen,
}

/// The monotonic and wall clocks.
#[derive(Clone, Debug)]
pub struct SimClock {
    monotonic: Duration,
    /// Wall clock minus true time.
    offset_millis: i64,
    highest_wall: i64,
}

impl Default for SimClock {
    fn default() -> Self {
        Self { monotonic: Duration::ZERO, offset_millis: 0, highest_wall: START_MILLIS }
    }
}

impl SimClock {
    /// Reads both clocks.
    #[must_use]
    pub fn read(&self) -> Reading {
        let passed = i64::try_from(self.monotonic.as_millis()).unwrap_or(i64::MAX);
        Reading { monotonic: self.monotonic, wall_millis: START_MILLIS + passed + self.offset_millis }
    }

    /// Advances both clocks.
    pub fn pass(&mut self, time: Duration) {
        self.monotonic += time;
        self.highest_wall = self.highest_wall.max(self.read().wall_millis);
    }

    /// Advances by one step: usually milliseconds, sometimes seconds.
    pub fn tick(&mut self, random: &mut Random) {
        let time = match random.below(100) {
            0..70 => random.between(0, 20_000),
            70..92 => random.between(20_000, 400_000),
            92..99 => random.between(400_000, 3_000_000),
            _ => random.between(3_000_000, 20_000_000),
        };
        self.pass(Duration::from_micros(time));
    }

    /// Injects a random clock fault.
    pub fn disturb(&mut self, random: &mut Random) -> ClockFault {
        match random.below(3) {
            0 => {
                self.pass(random.millis(10_000, 90_000));
                ClockFault::Frozen
            }
            1 => {
                self.offset_millis -= HOUR_MILLIS;
                ClockFault::Back
            }
            _ => {
                self.offset_millis += HOUR_MILLIS;
                self.pass(Duration::ZERO);
                ClockFault::Forward
            }
        }
    }

    /// Corrects the wall clock.
    pub fn set_right(&mut self) {
        self.offset_millis = 0;
    }

    /// Moves the wall clock past every earlier reading, past `stamp`, and past `incarnations` opens one
    /// second apart. Lease generations derive from the open time, so a restore needs this to avoid reusing
    /// them.
    pub fn pass_all_history(&mut self, incarnations: u64, stamp: Timestamp) {
        let target =
            self.highest_wall.max(stamp.as_millis()) + 1_000 * i64::try_from(incarnations + 2).unwrap_or(0);
        let behind = target - self.read().wall_millis;
        self.pass(Duration::from_millis(u64::try_from(behind).unwrap_or(0)));
    }
}

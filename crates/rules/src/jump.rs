//! A forward jump of the wall clock that the stamps have not followed yet.
//!
//! The engine follows a jump only once it has persisted, because a spurious one would expire stored messages. A
//! duration that starts in between would be shortened by the jump, so one that outlasts the wait is measured from
//! the wall clock. If the jump is reverted, such a duration ends late, but nothing ends early.

use std::time::Duration;

use crate::state::Core;
use crate::time::Timestamp;

/// The largest jump that is added to leases and delays. A clock that is briefly years ahead must not stall work for years.
const WAIT_JUMP_MAX: Duration = Duration::from_hours(31 * 24);

/// A pending jump. The default is none.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ClockJump {
    at: Timestamp,
    by: Duration,
}

impl ClockJump {
    /// Creates a jump that takes the stamps from `at` to `at + by`.
    #[must_use]
    pub fn new(at: Timestamp, by: Duration) -> Self {
        Self { at, by }
    }

    /// Returns the end of a retention period that starts now and would end at `end` without the jump.
    pub(crate) fn keep_until(self, end: Timestamp) -> Timestamp {
        if end >= self.at { end.plus(self.by) } else { end }
    }

    /// Returns the time from which a lease or delay counts.
    pub(crate) fn start(self, now: Timestamp, length: Duration) -> Timestamp {
        if self.by <= WAIT_JUMP_MAX && now.plus(length) >= self.at { now.plus(self.by) } else { now }
    }

    /// Returns the end of a lease or delay that starts now.
    pub(crate) fn end(self, now: Timestamp, length: Duration) -> Timestamp {
        self.start(now, length).plus(length)
    }

    /// Returns what remains of a lease or delay that ends at `end`.
    pub(crate) fn remaining(self, now: Timestamp, end: Timestamp) -> Duration {
        let spans_jump = self.by <= WAIT_JUMP_MAX && end >= self.at.plus(self.by);
        end.since(if spans_jump { now.plus(self.by) } else { now })
    }
}

impl Core {
    /// Sets the jump that the stamps will make if the wall clock stays where it is.
    pub fn expect_jump(&mut self, jump: ClockJump) {
        self.jump = jump;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp::from_millis(1_000_000);
    const MINUTE: Duration = Duration::from_secs(60);

    #[test]
    fn only_a_duration_that_spans_the_jump_is_moved() {
        let jump = ClockJump::new(NOW.plus(MINUTE), 120 * MINUTE);
        for (length, moved) in [(Duration::ZERO, 0), (MINUTE / 2, 0), (MINUTE, 120), (500 * MINUTE, 120)] {
            let end = NOW.plus(length + moved * MINUTE);
            assert_eq!((jump.end(NOW, length), jump.keep_until(NOW.plus(length))), (end, end));
            assert_eq!(jump.remaining(NOW, end), length);
            assert_eq!(ClockJump::default().end(NOW, length), NOW.plus(length));
        }
    }

    #[test]
    fn an_implausible_jump_prolongs_retention_but_stalls_no_work() {
        let by = WAIT_JUMP_MAX + MINUTE;
        let end = NOW.plus(2 * MINUTE);
        let jump = ClockJump::new(NOW.plus(MINUTE), by);
        assert_eq!((jump.end(NOW, 2 * MINUTE), jump.keep_until(end)), (end, end.plus(by)));
        assert_eq!(jump.keep_until(Timestamp::NEVER), Timestamp::NEVER);
    }
}

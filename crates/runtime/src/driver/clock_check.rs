//! Keeps an environment closed while the clock has jumped since its last commit and a reference clock contradicts
//! that. Opening it could expire everything in it, and would store the wrong time.
//!
//! Invariant: one environment's stored time never vouches for another's, because it may itself be from a wrong clock.

use std::collections::HashSet;
use std::time::Duration;

use millpond_rules::limits::CLOCK_SKEW_MAX;
use millpond_rules::time::Timestamp;
use millpond_store::{StoreCause, StoreError, StoreErrorKind};

use crate::clock::Clock;

/// The start of the [`EngineError::Unavailable`](crate::EngineError::Unavailable) of such an environment. It is safe to
/// show to clients.
pub const CLOCKS_DISAGREE: &str = "the clocks of the database and the server differ by over an hour, so the \
     environment stays closed and nothing expires; correct the wrong clock or, if the database's is right, restart the \
     server with MILLPOND_TRUST_DATABASE_CLOCK=true";

/// What is known about the clock. Its verdicts last, since a clock with a reference ignores contradicted jumps once it
/// runs.
#[derive(Debug)]
pub(super) struct ClockCheck {
    /// Whether the reference has ever agreed with the clock.
    is_confirmed: bool,
    /// The environments that were opened before that.
    admitted: HashSet<Box<str>>,
    has_refused: bool,
}

impl ClockCheck {
    pub(super) fn new(clock: &dyn Clock) -> Self {
        let is_confirmed = agrees_with_reference(clock, clock.read().wall_millis);
        Self { is_confirmed, admitted: HashSet::new(), has_refused: false }
    }

    /// Checks that an environment whose last commit has the stamp `stored` may open.
    pub(super) fn admit(
        &mut self,
        clock: &dyn Clock,
        name: &str,
        stored: Timestamp,
    ) -> Result<(), StoreError> {
        let now = clock.read().wall_millis;
        self.is_confirmed = self.is_confirmed || agrees_with_reference(clock, now);
        if self.is_confirmed || self.admitted.contains(name) {
            return Ok(());
        }
        // A new environment has no stored time, so only another can show that the clock has jumped.
        let has_jumped =
            if stored == Timestamp::ZERO { self.has_refused } else { !is_close(stored.as_millis(), now) };
        if has_jumped {
            self.has_refused = true;
            let error = StoreError::new(StoreErrorKind::Unavailable, CLOCKS_DISAGREE);
            return Err(error.with_cause(StoreCause::ClocksDisagree));
        }
        self.admitted.insert(name.into());
        Ok(())
    }
}

/// Returns whether `wall_millis`, a reading of `clock`, is within an hour of its reference, or there is no reference.
pub fn agrees_with_reference(clock: &dyn Clock, wall_millis: i64) -> bool {
    clock.reference_millis().is_none_or(|reference| is_close(reference, wall_millis))
}

fn is_close(one_millis: i64, other_millis: i64) -> bool {
    Duration::from_millis(one_millis.abs_diff(other_millis)) <= CLOCK_SKEW_MAX
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::Reading;

    const HOUR: i64 = 3_600_000;
    const STORED: Timestamp = Timestamp::from_millis(1_700_000_000_000);

    /// The hours since [`STORED`] by the clock, and by its reference.
    struct Hours(i64, i64);

    impl Clock for Hours {
        fn read(&self) -> Reading {
            Reading { monotonic: Duration::ZERO, wall_millis: STORED.as_millis() + self.0 * HOUR }
        }

        fn reference_millis(&self) -> Option<i64> {
            Some(STORED.as_millis() + self.1 * HOUR)
        }
    }

    #[test]
    fn only_a_contradicted_jump_is_refused() {
        for (clock, opens) in [
            (Hours(360, 0), false),
            (Hours(-360, 0), false),
            (Hours(60, 62), false),
            (Hours(60, 60), true),
            (Hours(60, 59), true),
            (Hours(0, 360), true),
            (Hours(1, -360), true),
        ] {
            let result = ClockCheck::new(&clock).admit(&clock, "a", STORED);
            assert_eq!(result.is_ok(), opens, "{} and {}", clock.0, clock.1);
        }
    }

    #[test]
    fn an_idle_environment_reopens_although_the_reference_is_wrong() {
        let mut check = ClockCheck::new(&Hours(0, 0));
        assert!(check.admit(&Hours(5, 360), "a", STORED).is_ok(), "it jumped after the start");

        let mut check = ClockCheck::new(&Hours(0, 360));
        assert!(check.admit(&Hours(0, 360), "a", STORED).is_ok());
        assert!(check.admit(&Hours(5, 365), "a", STORED).is_ok(), "it was wrong from the start");
    }

    #[test]
    fn a_new_environment_neither_vouches_for_a_jump_nor_stores_a_known_one() {
        let clock = Hours(360, 0);
        let mut check = ClockCheck::new(&clock);
        assert!(check.admit(&clock, "first", Timestamp::ZERO).is_ok());
        assert!(check.admit(&clock, "old", STORED).is_err());
        assert!(check.admit(&clock, "second", Timestamp::ZERO).is_err());
        assert!(check.admit(&Hours(0, 0), "second", Timestamp::ZERO).is_ok());
    }
}

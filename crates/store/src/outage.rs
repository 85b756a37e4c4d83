//! Rate-limits logging in retry loops. An outage is logged when it starts, once a minute while it lasts and
//! when it ends, so that retries do not flood the log during an incident.

use std::time::Duration;

/// The interval at which an ongoing outage is logged.
const TELL_EVERY: Duration = Duration::from_secs(60);

/// The logging state of an outage. Times must come from a monotonic clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Outage(Option<Told>);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Told {
    since: Duration,
    last: Duration,
}

impl Outage {
    /// Records a failure. Returns the outage's duration so far if this failure should be logged.
    #[must_use]
    pub fn failed(&mut self, now: Duration) -> Option<Duration> {
        let Some(told) = &mut self.0 else {
            self.0 = Some(Told { since: now, last: now });
            return Some(Duration::ZERO);
        };
        if now.saturating_sub(told.last) < TELL_EVERY {
            return None;
        }
        told.last = now;
        Some(now.saturating_sub(told.since))
    }

    /// Records a success. Returns the duration of the outage that it ended, if any.
    #[must_use]
    pub fn over(&mut self, now: Duration) -> Option<Duration> {
        self.0.take().map(|told| now.saturating_sub(told.since))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_is_told_when_it_begins_once_a_minute_and_when_it_is_over() {
        let mut outage = Outage::default();
        let second = Duration::from_secs;
        assert_eq!(outage.over(second(1)), None);
        let told: Vec<_> = (10..=200).filter_map(|now| outage.failed(second(now))).collect();
        assert_eq!(told, [0, 60, 120, 180].map(second));
        assert_eq!(outage.over(second(201)), Some(second(191)));
        assert_eq!(outage.over(second(202)), None);
        assert_eq!(outage.failed(second(203)), Some(Duration::ZERO), "another one");
    }
}

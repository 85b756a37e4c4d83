//! Rate-limits logging in retry loops. An outage is logged when it starts, once a minute while it lasts and
//! when it ends, so that retries do not flood the log during an incident.

use std::time::Duration;

/// The interval at which an ongoing outage is logged.
const LOG_EVERY: Duration = Duration::from_secs(60);

/// The logging state of an outage. Times must come from a monotonic clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Outage(Option<Logged>);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Logged {
    since: Duration,
    last: Duration,
}

impl Outage {
    /// Records a failure. Returns the outage's duration so far if this failure should be logged.
    #[must_use]
    pub fn failed(&mut self, now: Duration) -> Option<Duration> {
        let Some(logged) = &mut self.0 else {
            self.0 = Some(Logged { since: now, last: now });
            return Some(Duration::ZERO);
        };
        if now.saturating_sub(logged.last) < LOG_EVERY {
            return None;
        }
        logged.last = now;
        Some(now.saturating_sub(logged.since))
    }

    /// Records a success. Returns the duration of the outage that it ended, if any.
    #[must_use]
    pub fn over(&mut self, now: Duration) -> Option<Duration> {
        self.0.take().map(|logged| now.saturating_sub(logged.since))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_is_logged_at_its_start_once_a_minute_and_at_its_end() {
        let mut outage = Outage::default();
        let second = Duration::from_secs;
        assert_eq!(outage.over(second(1)), None);
        let logged: Vec<_> = (10..=200).filter_map(|now| outage.failed(second(now))).collect();
        assert_eq!(logged, [0, 60, 120, 180].map(second));
        assert_eq!(outage.over(second(201)), Some(second(191)));
        assert_eq!(outage.over(second(202)), None);
        assert_eq!(outage.failed(second(203)), Some(Duration::ZERO), "another one");
    }
}

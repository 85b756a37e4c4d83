//! Request retries with exponential backoff. Full jitter keeps clients that failed together from retrying
//! together.

use std::time::Duration;

use tokio::time::Instant;

use crate::error::Error;

/// The longest `Retry-After` that the client waits for. Above it, the error is returned to the caller.
pub const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);

/// The number of attempts per request and the backoff between them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetryPolicy {
    /// The total number of attempts, at least 1. Default: 3.
    pub tries: u32,
    /// The maximum backoff after the first attempt. It doubles with each attempt. Default: 250 ms.
    pub base: Duration,
    /// The maximum backoff after any attempt, added to the server's `Retry-After`. Default: 8 s.
    pub cap: Duration,
}

impl Default for RetryPolicy {
    fn default() -> Self {
        Self { tries: 3, base: Duration::from_millis(250), cap: Duration::from_secs(8) }
    }
}

impl RetryPolicy {
    /// Returns a policy that never retries.
    pub fn never() -> Self {
        Self { tries: 1, ..Self::default() }
    }

    /// Returns the delay before the next attempt after `made` attempts, or `None` if there is to be no retry.
    ///
    /// Every request is safe to repeat: it reads, carries an idempotency key, or settles a fenced lease.
    /// `random` is from 0 up to 1.
    pub(crate) fn wait(&self, made: u32, error: &Error, random: f64) -> Option<Duration> {
        if made >= self.tries || !error.is_retryable() {
            return None;
        }
        let asked = error.retry_after().unwrap_or_default();
        (asked <= RETRY_AFTER_MAX).then(|| asked + self.jitter(made, random))
    }

    /// Returns the delay after `made` attempts for a caller that retries indefinitely. It is at least the
    /// server's `Retry-After`, which is capped at [`RETRY_AFTER_MAX`].
    pub(crate) fn pause(&self, made: u32, asked: Duration, random: f64) -> Duration {
        self.jitter(made, random).max(asked.min(RETRY_AFTER_MAX))
    }

    /// Returns a random fraction of the maximum backoff after `made` attempts.
    pub(crate) fn jitter(&self, made: u32, random: f64) -> Duration {
        let doubled = 1u32.checked_shl(made.saturating_sub(1)).unwrap_or(u32::MAX);
        self.base.saturating_mul(doubled).min(self.cap).mul_f64(random)
    }
}

/// The retries of one call.
pub(crate) struct Retries {
    pub(crate) policy: RetryPolicy,
    deadline: Option<Instant>,
    attempts: u32,
}

impl Retries {
    pub(crate) fn new(policy: RetryPolicy, timeout: Option<Duration>) -> Self {
        Self {
            policy,
            deadline: timeout.and_then(|timeout| Instant::now().checked_add(timeout)),
            attempts: 0,
        }
    }

    /// Counts a failed attempt. Returns the delay before the next, unless the policy or the deadline forbids it.
    pub(crate) fn after(&mut self, error: &Error) -> Option<Duration> {
        self.attempts += 1;
        let left = self.deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
        let wait = self.policy.wait(self.attempts, error, fastrand::f64());
        wait.filter(|wait| left.is_none_or(|left| *wait < left))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::{Effect, ErrorCode, Problem};

    fn refused(retryable: bool, effect: Effect, retry_after_ms: Option<u64>) -> Error {
        Error::Refused(Box::new(Problem {
            type_uri: String::new(),
            title: String::new(),
            status: 503,
            detail: String::new(),
            instance: String::new(),
            code: ErrorCode::StorageUnavailable,
            retryable,
            effect,
            retry_after_ms,
            field: None,
            value: None,
            limit: None,
        }))
    }

    fn unreachable() -> Error {
        Error::Unreachable { url: String::new(), reason: String::new() }
    }

    fn unexpected(status: u16) -> Error {
        Error::Unexpected { url: String::new(), status, reason: String::new(), retry_after: None }
    }

    const NEARLY: f64 = 0.999_999;

    fn waits(error: &Error) -> bool {
        RetryPolicy::default().wait(1, error, 0.0).is_some()
    }

    #[test]
    fn backoff_doubles_up_to_the_cap_with_full_jitter() {
        let policy = RetryPolicy { tries: 100, ..RetryPolicy::default() };
        let longest = |made| policy.wait(made, &unreachable(), NEARLY).expect("a wait").as_secs_f64().round();
        assert_eq!([3, 4, 5, 6, 7, 40, 99].map(longest), [1.0, 2.0, 4.0, 8.0, 8.0, 8.0, 8.0]);
        assert!(policy.wait(1, &unreachable(), NEARLY) < Some(Duration::from_millis(250)));
        assert_eq!(policy.wait(1, &unreachable(), 0.0), Some(Duration::ZERO));
    }

    #[test]
    fn the_default_is_three_attempts() {
        let policy = RetryPolicy::default();
        let again = |made| policy.wait(made, &unreachable(), 0.5).is_some();
        assert_eq!([1, 2, 3, 4].map(again), [true, true, false, false]);
        assert_eq!(RetryPolicy::never().wait(1, &unreachable(), 0.5), None);
    }

    #[test]
    fn jitter_is_added_to_retry_after() {
        let policy = RetryPolicy::default();
        let error = refused(true, Effect::None, Some(2_000));
        assert_eq!(policy.wait(1, &error, 0.5), Some(Duration::from_millis(2_125)));
        let long = refused(true, Effect::None, Some(60_001));
        assert_eq!(policy.wait(1, &long, 0.5), None);
    }

    #[test]
    fn indefinite_retries_honour_retry_after() {
        let policy = RetryPolicy::default();
        let asked = Duration::from_secs(5);
        assert_eq!(policy.pause(1, asked, NEARLY), asked);
        assert_eq!(policy.pause(1, Duration::ZERO, 0.5), Duration::from_millis(125));
        assert_eq!(policy.pause(40, asked, 0.75), Duration::from_secs(6));
        assert_eq!(policy.pause(1, Duration::MAX, 0.5), RETRY_AFTER_MAX);
    }

    #[test]
    fn only_transient_errors_are_retried() {
        assert!(!waits(&refused(false, Effect::None, None)));
        assert!(waits(&refused(true, Effect::None, None)));
        assert!(waits(&refused(true, Effect::Unknown, None)));
        assert!(waits(&Error::Unanswered { url: String::new(), reason: String::new() }));
        assert!(waits(&unreachable()));
        for (status, again) in
            [(429, true), (500, false), (502, true), (503, true), (504, true), (404, false)]
        {
            assert_eq!(waits(&unexpected(status)), again, "{status}");
        }
    }
}

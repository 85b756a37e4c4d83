//! A rate limit: a token bucket that holds one second of requests, kept in memory.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use crate::error::ApiError;

const BURST: Duration = Duration::from_secs(1);

pub(super) struct RateLimit {
    per_second: u32,
    /// The monotonic time at which the bucket is full again.
    full_at: Mutex<Duration>,
}

impl RateLimit {
    pub(super) fn new(per_second: u32) -> Self {
        Self { per_second: per_second.max(1), full_at: Mutex::default() }
    }

    /// Takes one token. A refused request takes none.
    pub(super) fn take(&self, now: Duration) -> Result<(), ApiError> {
        let mut full_at = self.full_at.lock().unwrap_or_else(PoisonError::into_inner);
        let after = self.after_one(*full_at, now);
        let wait = after.saturating_sub(now + BURST);
        if wait.is_zero() {
            *full_at = after;
            return Ok(());
        }
        let detail = format!("this key is limited to {} requests per second", self.per_second);
        Err(ApiError::rate_limited(detail, self.per_second, wait))
    }

    /// Returns the time until a token is available.
    pub(super) fn wait(&self, now: Duration) -> Duration {
        let full_at = *self.full_at.lock().unwrap_or_else(PoisonError::into_inner);
        self.after_one(full_at, now).saturating_sub(now + BURST)
    }

    /// Takes one token even if there is none, so that concurrent requests that all found one are all paid for.
    pub(super) fn charge(&self, now: Duration) {
        let mut full_at = self.full_at.lock().unwrap_or_else(PoisonError::into_inner);
        *full_at = self.after_one(*full_at, now);
    }

    fn after_one(&self, full_at: Duration, now: Duration) -> Duration {
        now.max(full_at) + BURST / self.per_second
    }
}

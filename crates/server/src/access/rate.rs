//! A key's rate limit: a token bucket that holds one second of requests, kept in memory.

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
        let after = now.max(*full_at) + BURST / self.per_second;
        let wait = after.saturating_sub(now + BURST);
        if wait.is_zero() {
            *full_at = after;
            return Ok(());
        }
        Err(ApiError::rate_limited(self.per_second, wait))
    }
}

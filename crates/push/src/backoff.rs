//! Exponential backoff with 50% jitter, which spreads out simultaneous retries.

use std::time::Duration;

const FIRST: Duration = Duration::from_millis(50);
const LONGEST: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug)]
pub(crate) struct Backoff {
    next: Duration,
}

impl Default for Backoff {
    fn default() -> Self {
        Self { next: FIRST }
    }
}

impl Backoff {
    /// Starts at the maximum delay, for errors that are unlikely to clear soon.
    pub(crate) fn long() -> Self {
        Self { next: LONGEST }
    }

    pub(crate) async fn wait(&mut self) {
        let wait = self.next;
        self.next = (wait * 2).min(LONGEST);
        tokio::time::sleep(wait / 2 + wait.mul_f64(fastrand::f64() / 2.0)).await;
    }
}

//! Detects stalls: times in which workers could not report although the environment stayed open, because the process
//! was frozen, the clock jumped, or the store hung. Jobs then get a grace period, as they do after a restart.

use std::time::Duration;

use millpond_rules::planted;
use millpond_rules::time::Timestamp;

use super::Environment;

/// The delay from which a commit, a read or a timer counts as a stall. It is half of the shortest heartbeat interval.
const STALL: Duration = Duration::from_millis(500);
/// How long before a lease can end an extra check is due. Without it, a freeze that ends just after the lease would
/// make no timer late enough.
const LEAD_MILLIS: i64 = 600;

impl Environment {
    /// Returns when [`Self::check_for_stall`] must be called next. It is never later than [`Self::next_due`].
    #[must_use]
    pub fn next_stall_check(&self) -> Option<Timestamp> {
        let early =
            self.core.next_lease_check().map(|at| Timestamp::from_millis(at.as_millis() - LEAD_MILLIS));
        early.filter(|at| *at > self.checked_at).into_iter().chain(self.next_due()).min()
    }

    /// Starts a grace period if this call is late or I/O has been in flight for long. Call it around each step and before
    /// reporting finished I/O, unless time passes in jumps, as it does in tests.
    pub fn check_for_stall(&mut self, now: Timestamp) {
        let expected = self.next_stall_check().map(|at| at.max(self.checked_at));
        let oldest_commit = self.commits.front().map(|commit| commit.sealed_at);
        let read =
            self.reads.keys().next().into_iter().chain(self.content_reads.keys().next()).min().copied();
        self.oldest_read =
            read.map(|id| self.oldest_read.filter(|(known, _)| *known == id).unwrap_or((id, now)));
        let oldest_read = self.oldest_read.map(|(_, since)| since);
        if [expected, oldest_commit, oldest_read].into_iter().flatten().any(|at| now.since(at) > STALL)
            && !planted!(StallUnnoticed)
        {
            self.core.resume_after_stall(now);
        }
        self.checked_at = now;
    }
}

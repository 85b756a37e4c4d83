//! The rules of a paused server, which opens a copy of a database for inspection.
//!
//! Every queue and group counts as paused, and no schedule or alert fires. No stored deadline passes either, because an old
//! copy would otherwise lose its jobs to retention and lease expiry as soon as it opened. Commands still apply.
//!
//! Invariant: the pause is never stored, and leaves all overdue work for the next opening.

use crate::planted;
use crate::queue::state::QueueState;
use crate::state::Core;
use crate::time::Timestamp;

impl Core {
    /// Pauses the environment for as long as it is open. Call it before the first command.
    pub fn pause(&mut self, since: Timestamp) {
        self.server_paused_at = Some(since);
        self.sweeps.keep_expired_and_void();
    }

    pub(crate) fn is_server_paused(&self) -> bool {
        self.server_paused_at.is_some()
    }

    /// Returns since when a queue or group has been paused, by itself or else with the server.
    pub(crate) fn paused_since(&self, queue: &QueueState) -> Option<Timestamp> {
        queue.row.paused_at.or(self.server_paused_at)
    }

    pub(crate) fn is_paused(&self, queue: &QueueState) -> bool {
        self.paused_since(queue).is_some()
    }

    /// Returns the time up to which delays, leases, waits and retention periods have ended.
    pub(crate) fn elapsed_to(&self, now: Timestamp) -> Timestamp {
        if self.is_server_paused() && !planted!(PausedTimersRun) { Timestamp::ZERO } else { now }
    }
}

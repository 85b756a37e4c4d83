//! Statistics, and the log lines about jobs that the core cannot write itself.

use millpond_rules::job::{JobState, SkippedEdit};

use super::Environment;
use crate::LOG_TARGET;

impl Environment {
    /// Records statistics of queues and groups. See [`millpond_rules::Core::keep_statistics`].
    pub fn keep_statistics(&mut self) {
        self.core.keep_statistics();
    }

    /// Logs the occurrences that schedules have skipped since the last call.
    pub(crate) fn log_skipped_occurrences(&mut self, environment: &str) {
        for (queue, key, skipped) in self.core.take_skipped_occurrences() {
            let (count, reason) = (skipped.count, skipped.reason.map(|reason| reason.word()));
            tracing::warn!(target: LOG_TARGET, %environment, %queue, %key, count, reason, "a schedule skipped occurrences");
        }
    }

    /// Logs the FIFO keys whose failed jobs clean-up has deleted since the last call.
    pub(crate) fn log_freed_keys(&mut self, environment: &str) {
        for (queue, key, job) in self.core.take_freed_keys() {
            tracing::warn!(target: LOG_TARGET, %environment, %queue, %key, %job, "delete_failed_after or delete_after removed a failed job, so later jobs of its FIFO key run");
        }
    }

    /// Logs the edits from SQL that were skipped since the last call, and returns their number.
    pub(crate) fn log_skipped_edits(&mut self, environment: &str) -> usize {
        let skipped = self.core.take_skipped_edits();
        for SkippedEdit { queue, edit, found, .. } in &skipped {
            let (job, action, seen) = (edit.id, edit.action.word(), edit.state.word());
            let found = found.map_or("deleted", JobState::word);
            tracing::warn!(target: LOG_TARGET, %environment, %queue, %job, action, seen, found, "skipped a SQL write to a job");
        }
        skipped.len()
    }
}

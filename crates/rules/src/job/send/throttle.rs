//! Throttles: one job per key in each window. Without a key, each task of a standard queue has its own windows.

use crate::apply::RuleResult;
use crate::job::transaction::{Job, Transaction};
use crate::job::{JobKey, JobState, Policy, Refusal, RefusalReason, Span};
use crate::time::Timestamp;

impl Job {
    /// Puts a draft in the current window of this length. Call it once the draft has its key and its task.
    pub(super) fn throttle(&mut self, length: Option<Span>, now: Timestamp) {
        let Some(length) = length else { return };
        // In any other queue, `task` is only a field of the payload.
        let has_tasks = self.queue.declaration.as_ref().is_some_and(|declared| !declared.tasks.is_empty());
        let is_by_task = has_tasks && self.queue.policy == Policy::Standard && self.row.key.is_none();
        let row = self.edit();
        row.throttled_at = Some(now.floor(length.duration()));
        row.throttled_task = row.task.clone().filter(|_| is_by_task);
    }

    fn throttle_window(&self) -> Option<i64> {
        self.row.throttled_at.filter(|_| self.state() != JobState::Cancelled).map(Timestamp::as_millis)
    }

    pub(in crate::job) fn throttle_entry(&self) -> Option<JobKey> {
        let window = self.throttle_window()?;
        Some(match &self.row.throttled_task {
            Some(task) => JobKey::unique(self.queue.queue, format_args!("{window}:{task}"), ""),
            None => JobKey::unique(self.queue.queue, window, self.key()),
        })
    }
}

impl Transaction<'_> {
    /// Refuses a job if another of its task holds the queue's window, as one that was sent before the task had its own does.
    pub(super) fn throttled_without_task(&mut self, job: &Job) -> RuleResult<Option<Refusal>> {
        let Some(window) = job.throttle_window().filter(|_| job.row.throttled_task.is_some()) else {
            return Ok(None);
        };
        let holder = self.get_ref(&JobKey::unique(job.queue.queue, window, ""))?;
        let holder = holder.map_or(Ok(None), |holder| self.row(holder))?;
        let holder = holder.filter(|holder| holder.task == job.row.throttled_task);
        Ok(holder.map(|holder| Refusal { reason: RefusalReason::Throttled, existing: holder.id }))
    }
}

//! A job that is released between its steps is still in the same attempt. It keeps an explicit singleton key, and a rate
//! limit can let it continue without counting a start.

use std::ops::Bound::{Excluded, Included};

use serde::{Deserialize, Serialize};

use crate::apply::RuleResult;
use crate::id::QueueNumber;
use crate::job::transaction::{Job, Transaction};
use crate::job::{Fetch, JobKey, JobQueueRow, JobRef, JobValue, JobWhy, Policy};
use crate::planted;
use crate::queue::{DeliveryRow, DeliveryState};

/// How a queued job waits to continue its attempt.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Resumption {
    /// In a separate lane and index, so that a fetch finds it behind the jobs that a rate limit holds back.
    Apart,
    /// Among the other jobs.
    InLine,
}

/// Returns the prefix of a priority in the index of the jobs that resume apart. Higher priorities sort first.
fn resumed(queue: QueueNumber, priority: i32) -> JobKey {
    JobKey::new(queue, "resumed", format_args!("{:08x}/", i32::MAX.abs_diff(priority)))
}

impl JobQueueRow {
    /// Returns the key of the count of its ready jobs that resume apart.
    pub(in crate::job) fn resumed_count(&self) -> JobKey {
        JobKey::new(self.queue, "resumed_count", "")
    }
}

impl DeliveryRow {
    /// Returns its entry among the jobs that resume apart. These are a subset of the ready index in the same order, so a
    /// fetch steps over a lane once, and fair lanes take turns.
    pub(in crate::job) fn resumed_entry(&self) -> Option<(JobKey, JobValue)> {
        let is_next = self.listed && self.state == DeliveryState::Ready;
        (is_next && self.job.as_ref()?.resumption == Some(Resumption::Apart)).then(|| {
            let turn = format!("{:016x}/", self.turn.unwrap_or(self.entered).0);
            (resumed(self.queue, self.priority).with(&turn).at(self.entered), JobValue::Ref(self.job_ref()))
        })
    }
}

impl Job {
    /// Notes that its next run continues this attempt.
    pub(in crate::job) fn await_resumption(&mut self) {
        let queue = &self.queue;
        let may_skip_limit =
            queue.rate_skips_resumes || queue.group_rate_skips_resumes || queue.limit.is_some();
        let is_apart = may_skip_limit && !self.row.has_step_to_retry();
        self.edit().resumption = Some(if is_apart { Resumption::Apart } else { Resumption::InLine });
        if self.row.journal.as_ref().is_some_and(|journal| journal.first_run_at.is_none()) {
            self.journal_mut().first_run_at = Some(self.delivery.leased_at);
        }
    }

    pub(in crate::job) fn end_resumption(&mut self) {
        if self.row.resumption.is_some() {
            self.edit().resumption = None;
        }
    }

    /// Returns whether its next run is one that a limit can ignore. A workflow's retry of a step counts as a start.
    pub(in crate::job) fn only_resumes(&self) -> bool {
        self.row.resumption.is_some() && (!self.row.has_step_to_retry() || planted!(StepRetrySkipsLimit))
    }

    pub(in crate::job) fn resumes_apart(&self) -> bool {
        self.row.resumption == Some(Resumption::Apart)
    }

    /// Returns whether it holds its singleton key although it is queued. Jobs without a key share the empty one, so one
    /// sleep would stop them all.
    pub(in crate::job) fn keeps_key(&self) -> bool {
        self.row.resumption.is_some()
            && self.has_singleton_key()
            && !self.row.frees_key
            && !planted!(SuspensionFreesKey)
    }

    fn has_singleton_key(&self) -> bool {
        self.queue.policy == Policy::Singleton && self.row.key.is_some()
    }

    /// Notes which kind of worker has leased it. A program for version 0.4 may wait for another job with the same key.
    pub(in crate::job) fn note_worker(&mut self, fetch: &Fetch) {
        let frees_key = self.has_singleton_key() && !fetch.replays_failures;
        if self.row.frees_key != frees_key {
            self.edit().frees_key = frees_key;
        }
    }
}

impl Transaction<'_> {
    /// Returns the next job that resumes apart, and advances `after` to it.
    pub(in crate::job) fn next_resumed(
        &mut self,
        queue: &JobQueueRow,
        fetch: &Fetch,
        after: &mut Option<JobKey>,
        ahead: usize,
    ) -> RuleResult<Option<JobRef>> {
        let start = resumed(queue.queue, fetch.max_priority);
        let end = resumed(queue.queue, fetch.min_priority).end();
        let found = self.first(after.as_ref().map_or(Included(&start), Excluded), &end, ahead)?;
        let Some((key, job)) = found.and_then(|(key, value)| Some((key, value.job()?))) else {
            return Ok(None);
        };
        *after = Some(key);
        Ok(Some(job))
    }

    /// Returns why a job could not take its key.
    pub(in crate::job) fn why_key_is_busy(&mut self, job: &Job) -> RuleResult<JobWhy> {
        if job.queue.policy == Policy::Singleton
            && let Some(holder) = self.get_ref(&job.unique("active"))?
            && let Some(holder) = self.load(&job.queue, holder)?
            && holder.delivery.state == DeliveryState::Delayed
        {
            return Ok(JobWhy::KeySuspended(job.key().into(), holder.row.id));
        }
        Ok(JobWhy::KeysBusy)
    }
}

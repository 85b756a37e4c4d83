//! A job that is released between its steps is still in the same attempt. It keeps an explicit singleton key, and a rate
//! limit can let it continue without counting a start.

use std::ops::Bound::{Excluded, Included};

use serde::{Deserialize, Serialize};

use crate::apply::Step;
use crate::job::limits::JOBS_MAX;
use crate::job::transaction::{Job, Transaction};
use crate::job::{Fetch, JobKey, JobQueueRow, JobRef, JobWhy, Policy};
use crate::planted;

/// How a queued job waits to continue its attempt.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Resumption {
    /// In a separate lane and index, so that a fetch finds it behind the jobs that a rate limit holds back.
    Apart,
    /// Among the other jobs.
    InLine,
}

impl JobQueueRow {
    /// Returns the prefix of the ready jobs of a priority that resume apart. Higher priorities sort first.
    fn resumed(&self, priority: i32) -> JobKey {
        JobKey::new(self.queue, "resumed", format_args!("{:08x}/", i32::MAX.abs_diff(priority)))
    }
}

impl Job {
    /// Notes that its next run continues this attempt.
    pub(in crate::job) fn await_resumption(&mut self) {
        let is_apart = self.queue.rate_skips_resumes || self.queue.group_rate_skips_resumes;
        self.edit().resumption = Some(if is_apart { Resumption::Apart } else { Resumption::InLine });
    }

    pub(in crate::job) fn end_resumption(&mut self) {
        if self.row.resumption.is_some() {
            self.edit().resumption = None;
        }
    }

    pub(in crate::job) fn resumes_apart(&self) -> bool {
        self.row.resumption == Some(Resumption::Apart)
    }

    /// Returns whether it holds its singleton key although it is queued. Jobs without a key share the empty one, so one
    /// sleep would stop them all.
    pub(in crate::job) fn keeps_key(&self) -> bool {
        self.row.resumption.is_some()
            && self.queue.policy == Policy::Singleton
            && self.row.key.is_some()
            && !planted!(SuspensionFreesKey)
    }

    pub(in crate::job) fn resumed_entry(&self) -> Option<JobKey> {
        self.resumes_apart().then(|| self.queue.resumed(self.delivery.priority).at(self.delivery.entered))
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
    ) -> Step<Option<JobRef>> {
        let (start, end) = (queue.resumed(fetch.max_priority), queue.resumed(fetch.min_priority).end());
        let found = self.first(after.as_ref().map_or(Included(&start), Excluded), &end, ahead)?;
        let Some((key, job)) = found.and_then(|(key, value)| Some((key, value.job()?))) else {
            return Ok(None);
        };
        if self.row(job).is_err() {
            let following = self.scan(Included(&key), &end, ahead)?;
            self.each(following.iter().filter_map(|(_, value)| value.job()), Self::row)?;
        }
        *after = Some(key);
        Ok(Some(job))
    }

    /// Counts the ready jobs that resume apart, up to [`JOBS_MAX`].
    pub(in crate::job) fn count_resumed(&mut self, queue: &JobQueueRow) -> Step<u64> {
        Ok(self.refs(&JobKey::new(queue.queue, "resumed", ""), None, JOBS_MAX)?.len() as u64)
    }

    /// Returns why a job could not take its key.
    pub(in crate::job) fn why_key_is_busy(&mut self, job: &Job) -> Step<JobWhy> {
        if job.queue.policy == Policy::Singleton
            && let Some(holder) = self.get_ref(&job.unique("active"))?
            && let Some(holder) = self.load(&job.queue, holder)?
            && holder.row.suspension(&holder.delivery).is_some()
        {
            return Ok(JobWhy::KeySuspended(job.key().into(), holder.row.id));
        }
        Ok(JobWhy::KeysBusy)
    }
}

//! Cancels a queue's backlog in pages. Unlike a purge, it ends each job properly, with its notification.
//!
//! The request is stored with the queue, so it continues after a crash. Fetches wait until it is done: a job that was
//! reported as cancelled must not start, and skipping such jobs would make each fetch scan the backlog.

use std::ops::Bound::Included;
use std::sync::Arc;

use crate::apply::{RuleResult, Stop};
use crate::id::{QueueNumber, Sequence};
use crate::job::settle::end::End;
use crate::job::transaction::{Job, Transaction};
use crate::job::{IndexKey, JobIndex, JobKey, JobQueueRow, JobRef, Policy, Refusal, RefusalReason};
use crate::outcome::Rejection;
use crate::planted;
use crate::stamp::Stamp;
use crate::state::{Core, Task};

impl Core {
    pub(in crate::job) fn set_cancel_before(&mut self, queue: QueueNumber, before: Option<Sequence>) {
        self.edit_job_queue(queue, |row| row.cancel_before = before);
        if before.is_some() { self.tasks.add(Task::Cancel(queue)) } else { self.recheck_fetches(queue) }
    }

    pub(crate) fn cancel_queued_jobs(&mut self, number: QueueNumber, stamp: &Stamp) -> RuleResult<()> {
        let Some(queue) = self.jobs.queues.get(&number).cloned() else { return Ok(()) };
        let Some(before) = queue.cancel_before else { return Ok(()) };
        let most = self.step_jobs();
        // Detached jobs are not in the ready index.
        if queue.is_converting() {
            return Err(Stop::Watch);
        }
        if self.maintain(stamp, |transaction| {
            let unparked =
                transaction.unpark_any(&queue, most)? + transaction.bring_back_any(&queue, most)?;
            Ok(unparked + transaction.cancel_page(&queue, before, most)?)
        })? > 0
        {
            return Err(Stop::Yield);
        }
        self.set_cancel_before(number, None);
        Ok(())
    }
}

impl Transaction<'_> {
    /// Stores the request. Returns the number of jobs that were queued when this transaction began.
    pub(in crate::job) fn cancel_all(&mut self, name: &str) -> RuleResult<u64> {
        let queue = self.core.job_queue(name)?;
        // Other policies hold queued jobs outside the indexes that are read here.
        if queue.policy != Policy::Standard {
            return Err(Rejection::Unsuited { name: name.into(), wanted: "a standard job queue" }.into());
        }
        let blocked = self.count(&JobKey::new(queue.queue, "blocked", ""))?;
        self.writes.cancels.insert(queue.queue, self.writes.next_sequence);
        let counters = self.core.queues.get(&queue.queue).map(|queue| queue.counters).unwrap_or_default();
        Ok((counters.ready + counters.delayed).saturating_sub(blocked))
    }

    /// Returns whether a request that is still being carried out applies to a job.
    pub(in crate::job) fn precedes_cancel_all(&self, job: &Job) -> bool {
        Some(job.delivery.entered) < self.cancel_before(&job.queue)
    }

    fn cancel_before(&self, queue: &JobQueueRow) -> Option<Sequence> {
        self.writes.cancels.get(&queue.queue).copied().or(queue.cancel_before)
    }

    /// Cancels the job whose key refuses a new one, if a request covers it and has yet to reach it. Otherwise neither job would
    /// run. Returns whether it did.
    pub(in crate::job) fn cancel_holder_early(
        &mut self,
        queue: &Arc<JobQueueRow>,
        conflict: Refusal,
    ) -> RuleResult<bool> {
        let is_for_key = matches!(conflict.reason, RefusalReason::DuplicateKey | RefusalReason::Throttled);
        if !is_for_key || self.cancel_before(queue).is_none() || planted!(CancelAllKeepsKey) {
            return Ok(false);
        }
        let Some(holder) = self.load_stored(queue, conflict.existing)? else { return Ok(false) };
        let is_covered = holder.state().is_queued()
            && holder.row.pending_parents == 0
            && self.precedes_cancel_all(&holder);
        Ok(is_covered && self.end(&holder, End::Cancelled(None))?)
    }

    /// Returns the number cancelled. Each cancellation can bring a lane's next job into the ready index.
    fn cancel_page(&mut self, queue: &Arc<JobQueueRow>, before: Sequence, most: usize) -> RuleResult<usize> {
        let mut cancelled = 0;
        for index in [JobIndex::Ready, JobIndex::Deferred] {
            while cancelled == 0 || !self.is_full() {
                let page = self.indexed_before(queue, index, before, most - cancelled)?;
                let ended = self.each_that_fits(page, |transaction, job| {
                    transaction
                        .load(queue, job)?
                        .map(|job| transaction.end(&job, End::Cancelled(None)))
                        .transpose()
                })?;
                match ended.iter().flatten().count() {
                    0 => break,
                    count => cancelled += count,
                }
            }
        }
        Ok(cancelled)
    }

    fn indexed_before(
        &mut self,
        queue: &JobQueueRow,
        index: JobIndex,
        before: Sequence,
        most: usize,
    ) -> RuleResult<Vec<JobRef>> {
        let mut from = IndexKey::start(queue.queue, index);
        let is_by_age = !queue.fair || index == JobIndex::Deferred;
        let end = from.end();
        let mut found = Vec::new();
        while found.len() < most
            && let Some((key, value)) = self.first(Included(&from), &end, most + 1)?
            && let Some(job) = value.job()
        {
            found.extend((job.order < before).then_some(job));
            from = if job.order < before || !is_by_age { key.after() } else { key.end_of_priority() };
        }
        Ok(found)
    }
}

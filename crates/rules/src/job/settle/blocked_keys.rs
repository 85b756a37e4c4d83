//! The FIFO keys that failed jobs block.
//!
//! Invariant: a task's job does not expire while its key is blocked, and its retention starts again when the block ends. Only the
//! last job in line stores that time, because any number can be waiting, and passes it on when it leaves. Other queues keep
//! pg-boss's rule, which has no exception.

use crate::apply::RuleResult;
use crate::job::transaction::{Job, Tally, Transaction};
use crate::job::{JobId, JobKey, JobState};
use crate::state::Core;

impl Job {
    fn blocks_key(&self) -> bool {
        self.is_fifo() && self.state() == JobState::Failed && !self.row.replaced
    }

    /// Returns whether a block of its key would stop its retention.
    pub(in crate::job) fn outlasts_blocked_key(&self) -> bool {
        self.is_fifo() && self.state().is_queued() && self.is_of_declared_task()
    }

    fn unblocked_prefix(&self) -> JobKey {
        JobKey::named(self.queue.queue, "unblocked", self.key())
    }

    pub(in crate::job) fn unblocked_entry(&self) -> Option<JobKey> {
        let has_entry = self.row.unblocked_at.is_some() && self.state().is_queued();
        has_entry.then(|| self.unblocked_prefix().at(self.delivery.entered))
    }
}

impl Core {
    /// Returns the queue, the FIFO key and the ID of each failed job that clean-up has deleted since the last call.
    pub fn take_freed_keys(&mut self) -> Vec<(Box<str>, Box<str>, JobId)> {
        std::mem::take(&mut self.jobs.freed_keys)
    }
}

impl Transaction<'_> {
    /// Reports that clean-up is about to let later jobs pass a failed one.
    pub(in crate::job) fn warn_if_key_is_freed(&mut self, job: &Job) {
        if job.blocks_key() {
            self.tally(job.queue.queue, Tally::KeyFreed(job.key().into(), job.row.id));
        }
    }

    pub(in crate::job) fn note_if_unblocked(&mut self, old: &Job, new: Option<&Job>) {
        let unblocks =
            old.blocks_key() && !new.is_some_and(Job::blocks_key) && old.queue.declaration.is_some();
        let leaves_line = old.state().is_queued() && !new.is_some_and(|new| new.state().is_queued());
        let at = if unblocks { Some(self.now) } else { old.row.unblocked_at.filter(|_| leaves_line) };
        if let Some(at) = at {
            let latest = self.writes.unblocked.entry((old.queue.queue, old.key().into())).or_insert(at);
            *latest = at.max(*latest);
        }
    }

    /// Stores the time in the last job of each unblocked key. It runs last, because another rule may have loaded that job.
    pub(in crate::job) fn write_unblocked_keys(&mut self) -> RuleResult<()> {
        let keys = std::mem::take(&mut self.writes.unblocked);
        let write = |transaction: &mut Self, ((queue, key), at): ((_, Box<str>), _)| {
            let Some(last) = transaction.last_ref(&JobKey::named(queue, "queued", &key))? else {
                return Ok(());
            };
            let Some(job) = transaction.delivery(last.delivery)?.and_then(|row| transaction.job_of(row))
            else {
                return Ok(());
            };
            let mut next = job.clone();
            next.edit().unblocked_at = job.row.unblocked_at.max(Some(at));
            transaction.replace(&job, &next)
        };
        self.each(keys, write).map(drop)
    }

    /// Returns whether a job's retention has ended, unless [`Self::keep_for_key`] extends it.
    pub(in crate::job) fn awaits_retention_check(&self, job: &Job) -> bool {
        job.outlasts_blocked_key() && job.delivery.expires_at <= self.core.elapsed_to(self.now)
    }

    /// Extends a retention that has ended, to count from when the job's key was last blocked. Returns whether that keeps the job.
    pub(in crate::job) fn keep_for_key(&mut self, job: &Job) -> RuleResult<bool> {
        if !job.outlasts_blocked_key() {
            return Ok(false);
        }
        let blocked_at = if self.get_ref(&job.unique("failed"))?.is_some() {
            Some(self.now)
        } else {
            let last = self.last_ref(&job.unblocked_prefix())?;
            let stored = last.map_or(Ok(None), |last| self.row(last))?.and_then(|row| row.unblocked_at);
            stored.max(self.writes.unblocked.get(&(job.queue.queue, job.key().into())).copied())
        };
        let until = blocked_at.map(|at| at.plus(job.row.settings.retention.duration()));
        let Some(until) = until.filter(|until| *until > self.now) else { return Ok(false) };
        self.keep_blocked(job, until).map(|()| true)
    }
}

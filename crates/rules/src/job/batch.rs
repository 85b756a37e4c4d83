//! Batches: any number of members, and a final job that is blocked until they have ended.
//!
//! A batch is one entry, which lasts as long as its final job. A member only names its batch, and costs no entry.
//! [`Transaction::save`] moves the counts, and the final job follows them at the end of the transaction, so it never sees
//! the moment at which a job is being replaced.
//!
//! Invariant: the final job is released at most once, in the commit that leaves a sealed batch with no pending member.
//! One that is cancelled then is not released until it is resumed, since its members may be resumed too.

mod add;
mod cancel;
mod intake;
mod offer;
mod row;

use std::ops::Bound::{Excluded, Included};
use std::sync::Arc;
use std::time::Duration;

pub use self::add::{AddMembers, NewBatch, NewMember};
pub use self::intake::ExternalBatch;
pub use self::row::{BatchPlace, JobBatchRow, JobBatchState, MemberCounts, Verdict};
use super::settle::end::End;
use super::transaction::{Job, Tally, Transaction};
use crate::apply::RuleResult;
use crate::id::QueueNumber;
use crate::job::{JobId, JobKey, JobOutcome, JobState, JobValue, OnParentFailure, Span};
use crate::outcome::Rejection;
use crate::time::Timestamp;

/// How long an open batch can have no pending member before it needs attention.
const IDLE_MAX: Duration = Duration::from_mins(5);

/// A batch as it is returned.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct JobBatchView {
    /// The stored batch.
    pub row: Arc<JobBatchRow>,
    /// The queue of its final job.
    pub queue: Box<str>,
    /// The state of that job.
    pub final_state: JobState,
}

impl Job {
    pub(super) fn member_of(&self) -> Option<JobId> {
        if let Some(BatchPlace::Member(batch)) = self.row.batch_place() { Some(batch) } else { None }
    }

    pub(super) fn final_of(&self) -> Option<JobId> {
        if let Some(BatchPlace::Final(batch)) = self.row.batch_place() { Some(batch) } else { None }
    }
}

impl Transaction<'_> {
    pub(super) fn batch(&mut self, id: JobId) -> RuleResult<Option<Arc<JobBatchRow>>> {
        if let Some(row) = self.writes.batches.get(&id) {
            return Ok(Some(Arc::clone(row)));
        }
        Ok(if let Some(JobValue::Batch(row)) = self.get(&JobKey::batch(QueueNumber::NONE, id))? {
            Some(row)
        } else {
            None
        })
    }

    /// Returns the batch of a final job.
    pub(super) fn batch_before(&mut self, job: &Job) -> RuleResult<Option<Arc<JobBatchRow>>> {
        job.final_of().map_or(Ok(None), |id| self.batch(id))
    }

    /// Returns a batch to change. [`Self::write_batches`] stores it.
    fn edit_batch(&mut self, id: JobId) -> RuleResult<Option<&mut JobBatchRow>> {
        let Some(stored) = self.batch(id)? else { return Ok(None) };
        let row = Arc::make_mut(self.writes.batches.entry(id).or_insert(stored));
        row.changed_at = self.now;
        Ok(Some(row))
    }

    fn final_job(&mut self, batch: &JobBatchRow) -> RuleResult<Option<Job>> {
        let (queue, id) = batch.final_job;
        self.core.jobs.queues.get(&queue).map_or(Ok(None), |queue| self.load_stored(queue, id))
    }

    /// Notes that a batch has a job in a queue, so that the queue's deletion finds the batch.
    fn enter_queue(&mut self, id: JobId, queue: QueueNumber) -> RuleResult<()> {
        if let Some(row) = self.edit_batch(id)?.filter(|row| !row.pending.contains_key(&queue)) {
            row.pending.insert(queue, 0);
            self.put(JobKey::batch(queue, id), Some(JobValue::Edge(QueueNumber::NONE, id)));
        }
        Ok(())
    }

    /// Updates a job's batch when `old` becomes `new`.
    pub(super) fn recount_batch(&mut self, old: Option<&Job>, new: Option<&Job>) -> RuleResult<()> {
        let Some((job, place)) = old.or(new).and_then(|job| Some((job, job.row.batch_place()?))) else {
            return Ok(());
        };
        let id = place.batch();
        let queue = job.queue.queue;
        if old.is_none() {
            self.enter_queue(id, queue)?;
        }
        let counted_as = |job: Option<&Job>| job?.member_of().and(Some(job?.state().max(JobState::Active)));
        let from = counted_as(old);
        let to = counted_as(new);
        // A member that is deleted after it has finished stays in the counts.
        let is_counted_alike = from == to || new.is_none() && from > Some(JobState::Active);
        let is_requeued = job.state() > JobState::Active && new.is_some_and(Job::is_blocked);
        match place {
            BatchPlace::Final(_) if new.is_none() => self.delete_batch(id)?,
            BatchPlace::Final(_) if old.is_none() || is_requeued => {
                self.edit_batch(id)?.into_iter().for_each(|row| row.final_job = (queue, job.row.id));
            }
            BatchPlace::Member(_) if !is_counted_alike => {
                let Some(row) = self.edit_batch(id)? else { return Ok(()) };
                row.move_member(queue, from, to);
                row.deleted += u64::from(new.is_none());
                if old.is_none() {
                    row.cover(job.delivery.entered);
                }
                let final_job = row.final_job;
                if from == Some(JobState::Active) && to != Some(JobState::Completed) {
                    self.follow_member(job.name(), id, final_job);
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn delete_batch(&mut self, id: JobId) -> RuleResult<()> {
        let Some(row) = self.batch(id)? else { return Ok(()) };
        self.writes.batches.remove(&id);
        if row.skipped > 0 {
            row.pending.keys().for_each(|queue| self.tally(*queue, Tally::BatchDeleted(id)));
        }
        row.pending
            .keys()
            .chain([&QueueNumber::NONE])
            .for_each(|queue| self.put(JobKey::batch(*queue, id), None));
        Ok(())
    }

    /// Stores the batches that have changed, and lets their final jobs follow.
    pub(super) fn write_batches(&mut self) -> RuleResult<()> {
        let changed = std::mem::take(&mut self.writes.batches);
        let write = |transaction: &mut Self, (id, mut row): (JobId, Arc<JobBatchRow>)| {
            let verdict = transaction.verdict_on(&row)?;
            let before = std::mem::replace(&mut Arc::make_mut(&mut row).verdict, verdict);
            transaction.put(JobKey::batch(QueueNumber::NONE, id), Some(JobValue::Batch(Arc::clone(&row))));
            if before == verdict { Ok(()) } else { transaction.follow_verdict(&row) }
        };
        self.each(changed, write).map(drop)
    }

    fn verdict_on(&mut self, batch: &JobBatchRow) -> RuleResult<Verdict> {
        let verdict = batch.next_verdict();
        let releases = verdict == Verdict::Released && batch.verdict != verdict;
        let has_stopped = |job: Job| matches!(job.state(), JobState::Cancelled | JobState::Failed);
        Ok(if releases && self.final_job(batch)?.is_some_and(has_stopped) {
            Verdict::Waiting
        } else {
            verdict
        })
    }

    fn follow_verdict(&mut self, batch: &JobBatchRow) -> RuleResult<()> {
        let Some(job) = self.final_job(batch)?.filter(|job| job.state() != JobState::Completed) else {
            return Ok(());
        };
        let mut next = job.clone();
        batch.verdict.apply_to(next.edit());
        if job.is_blocked() && !next.is_blocked() {
            self.start(&mut next, job.row.start_at.max(self.now));
        }
        self.replace(&job, &next)?;
        if batch.verdict == Verdict::Failing
            && batch.on_parent_failure == OnParentFailure::Cancel
            && next.is_blocked()
        {
            let message = format!("cancelled because a member of its batch {} did not complete", batch.id);
            let output = serde_json::json!({ "message": message, "reason": "parent_failed" }).to_string();
            self.end(&next, End::Cancelled((!self.core.space_exhausted).then_some(&*output)))?;
        }
        Ok(())
    }

    /// Prepares a draft to take the place of `job`, which may be a dead letter, if that is in a batch.
    pub(super) fn inherit_batch(&mut self, job: &Job, heir: &mut Job) -> RuleResult<()> {
        let Some(place) = job.row.batch.as_deref() else { return Ok(()) };
        let Some(batch) = self.batch(place.batch())? else { return Ok(()) };
        heir.edit().batch.clone_from(&job.row.batch);
        if heir.final_of().is_some() {
            batch.verdict.apply_to(heir.edit());
            heir.enqueue(self.now);
        }
        Ok(())
    }

    /// Takes a job out of its batch, now that its heir is stored. Returns the job as it then is.
    pub(super) fn leave_batch(&mut self, job: &Job) -> RuleResult<Job> {
        let mut left = job.clone();
        let Some(place) = job.row.batch.as_deref() else { return Ok(left) };
        // The failed member of which this is the dead letter has been deleted, but is still counted.
        if let (BatchPlace::Member(id), Some(_)) = (place, &job.row.source) {
            self.edit_batch(*id)?
                .into_iter()
                .for_each(|row| row.move_member(job.queue.queue, Some(JobState::Failed), None));
        }
        left.edit().batch = None;
        self.replace(job, &left).map(|()| left)
    }

    /// Updates the batches that a page of a deleted queue's entries names.
    pub(super) fn remove_queue_from_batches(
        &mut self,
        queue: QueueNumber,
        page: &[(JobKey, JobValue)],
    ) -> RuleResult<()> {
        let batches = page.iter().filter_map(|(_, value)| match value {
            JobValue::Edge(QueueNumber::NONE, id) => Some(*id),
            _ => None,
        });
        let remove = |transaction: &mut Self, id| {
            let Some(row) = transaction.edit_batch(id)? else { return Ok(()) };
            row.deleted += row.pending.remove(&queue).unwrap_or_default();
            if row.final_job.0 == queue { transaction.delete_batch(id) } else { Ok(()) }
        };
        self.each(batches, remove).map(drop)
    }

    /// Returns the last time at which the batch of a final job was making progress.
    pub(super) fn batch_active_at(&mut self, job: &Job) -> RuleResult<Option<Timestamp>> {
        Ok(self
            .batch_before(job)?
            .map(|row| if row.counts().pending > 0 { self.now } else { row.changed_at }))
    }

    /// Returns whether a final job waits for a batch to which jobs are probably still being added.
    pub(super) fn is_batch_filling(&mut self, job: &Job) -> RuleResult<bool> {
        Ok(self
            .batch_before(job)?
            .is_some_and(|row| row.verdict == Verdict::Idle && self.now.since(row.changed_at) < IDLE_MAX))
    }

    /// Returns when the batch of a finished job was created, if it still needs that job.
    pub(super) fn needed_by_batch_since(&mut self, job: &Job) -> RuleResult<Option<Timestamp>> {
        let Some(batch) = job.row.batch_place().map_or(Ok(None), |place| self.batch(place.batch()))? else {
            return Ok(None);
        };
        let is_needed = if job.final_of().is_some() {
            let keeps_failures =
                |keep: Span| keep == Span::ZERO || self.now.since(job.delivery.due_at) < keep.duration();
            batch.counts().pending > 0
                || batch.counts().failed > 0
                    && job.row.settings.delete_failed_after.is_some_and(keeps_failures)
                || self.dead_letter_of(job)?.is_some_and(|copy| copy.state() <= JobState::Active)
        } else {
            self.final_job(&batch)?
                .is_some_and(|last| last.state() != JobState::Completed && !batch.cancelled)
        };
        Ok(is_needed.then(|| batch.id.generated_at()))
    }

    /// Returns `None` if the final job's queue has just been deleted.
    fn batch_view(&mut self, row: Arc<JobBatchRow>) -> RuleResult<Option<JobBatchView>> {
        let job = self.final_job(&row)?;
        let queue = self.core.name_of(row.final_job.0);
        Ok(job.map(|job| JobBatchView { row, queue, final_state: job.state() }))
    }

    pub(super) fn get_batch(&mut self, id: JobId) -> RuleResult<JobBatchView> {
        let view = self.batch(id)?.map_or(Ok(None), |row| self.batch_view(row))?;
        let view = view.ok_or(Rejection::JobBatchNotFound(id))?;
        self.core.check_reach(view.row.pending.keys().copied())?;
        Ok(view)
    }

    pub(super) fn show_batch(&mut self, id: JobId) -> RuleResult<JobOutcome> {
        Ok(JobOutcome::Batch(Box::new(self.get_batch(id)?), Vec::new()))
    }

    pub(super) fn list_batches(&mut self, after: Option<JobId>, limit: usize) -> RuleResult<JobOutcome> {
        let prefix = JobKey::new(QueueNumber::NONE, "batch", "");
        let after = after.map(|id| JobKey::batch(QueueNumber::NONE, id));
        let found =
            self.scan(after.as_ref().map_or(Included(&prefix), Excluded), &prefix.end(), limit + 1)?;
        let has_more = found.len() > limit;
        let row = |(_, value)| if let JobValue::Batch(row) = value { Some(row) } else { None };
        let mut rows: Vec<_> = found.into_iter().filter_map(row).take(limit).collect();
        let next = rows.last().filter(|_| has_more).map(|row| row.id);
        rows.retain(|row| row.pending.keys().all(|queue| self.core.reaches(*queue)));
        Ok(JobOutcome::Batches(self.each(rows, Self::batch_view)?.into_iter().flatten().collect(), next))
    }
}

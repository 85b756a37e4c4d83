//! Decides what becomes of each job that is offered to a batch.
//!
//! Invariant: it is a member once, or is counted as skipped once. A skipped job with an ID has an entry for as long as its
//! batch, by which a repeated request is recognised. Two offers are of the same job if their IDs and fingerprints are equal.

use std::sync::Arc;

use super::{BatchPlace, JobBatchRow, NewMember};
use crate::apply::{RuleResult, Stop};
use crate::id::QueueNumber;
use crate::job::settle::end::End;
use crate::job::transaction::{Job, Payload, Transaction};
use crate::job::{JobId, JobKey, JobQueueRow, JobState, JobValue, NewJob, Refusal, RefusalReason};
use crate::planted;
use crate::stamp::Stamp;
use crate::state::Core;

/// The result of offering a job.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Offered {
    Added,
    /// It is a member already.
    Repeated,
    Skipped(Refusal),
}

fn skipped_of(queue: QueueNumber, batch: JobId) -> JobKey {
    JobKey::new(queue, "skipped", format_args!("{batch}/"))
}

impl Job {
    /// `put_job_batch` in SQL finds these entries by the ID.
    fn skipped_entry(&self, batch: JobId) -> JobKey {
        let fingerprint = self.row.fingerprint.unwrap_or_default();
        skipped_of(self.queue.queue, batch).with(&format!("{}/{fingerprint:x}", self.row.id))
    }

    /// Returns whether this offer repeats the stored job that has its ID.
    pub(super) fn repeats(&self, stored: &Self, batch: &JobBatchRow) -> bool {
        stored.is_or_was_in(batch)
            && (stored.row.fingerprint.is_none() || stored.row.fingerprint == self.row.fingerprint)
    }

    /// A redriven member has left its place to its heir, so only its position shows where it was.
    fn is_or_was_in(&self, batch: &JobBatchRow) -> bool {
        self.member_of() == Some(batch.id)
            || self.row.redriven_as().is_some()
                && batch.spans.iter().any(|span| span.contains(&self.delivery.entered))
    }
}

impl Transaction<'_> {
    pub(super) fn draft_member(&mut self, queue: &Arc<JobQueueRow>, member: &NewMember) -> (Job, Payload) {
        let (mut job, payload) = self.draft(queue, &member.job);
        job.edit().fingerprint = member.digest().first_chunk().copied().map(u64::from_be_bytes);
        (job, payload)
    }

    /// Stores a draft as a member, unless it conflicts with another job.
    pub(super) fn offer(
        &mut self,
        batch: &JobBatchRow,
        job: &mut Job,
        payload: &Payload,
        new: &NewJob,
    ) -> RuleResult<Offered> {
        job.edit().batch = Some(Box::new(BatchPlace::Member(batch.id)));
        let Some(refusal) = self.admit_or_debounce(job, payload, new)? else { return Ok(Offered::Added) };
        if refusal.reason != RefusalReason::DuplicateId {
            return Ok(Offered::Skipped(refusal));
        }
        match self.load_stored(&job.queue, job.row.id)? {
            Some(other) if job.repeats(&other, batch) => Ok(Offered::Repeated),
            Some(other) if self.delete_if_abandoned(&other)? => {
                Ok(self.admit_or_debounce(job, payload, new)?.map_or(Offered::Added, Offered::Skipped))
            }
            _ => Ok(Offered::Skipped(refusal)),
        }
    }

    /// Deletes a member that was cancelled with its batch, or is about to be. Returns whether its ID is now free.
    fn delete_if_abandoned(&mut self, job: &Job) -> RuleResult<bool> {
        let Some(batch) = job.member_of() else { return Ok(false) };
        if self.batch(batch)?.is_some_and(|batch| !batch.cancelled) {
            return Ok(false);
        }
        if job.awaits_cancellation() {
            self.cancel_or_stop(job)?;
        }
        let cancelled =
            self.load(&job.queue, job.reference())?.filter(|job| job.state() == JobState::Cancelled);
        cancelled.map_or(Ok(false), |job| self.end(&job, End::Deleted))
    }

    /// Returns why a job was skipped before. `batch` is as it was before this request.
    pub(super) fn earlier_skip(&mut self, batch: &JobBatchRow, job: &Job) -> RuleResult<Option<Refusal>> {
        let entry = &job.skipped_entry(batch.id);
        let value = if batch.skipped > 0 {
            self.get(entry)?
        } else if self.writes.batches.get(&batch.id).is_some_and(|row| row.skipped > 0) {
            // A new batch has another ID each time that the transaction runs, so a read would always miss.
            self.writes.entries.get(entry).cloned().flatten()
        } else {
            None
        };
        Ok(if let Some(JobValue::Text(text)) = value { serde_json::from_str(&text).ok() } else { None })
    }

    /// Counts a job with an ID as skipped, or no longer as skipped.
    pub(super) fn account_for(
        &mut self,
        batch: JobId,
        job: &Job,
        offered: Offered,
        was_skipped: bool,
    ) -> RuleResult<()> {
        match offered {
            Offered::Skipped(refusal) if !was_skipped || planted!(SkipCountedTwice) => {
                self.enter_queue(batch, job.queue.queue)?;
                let value = JobValue::Text(serde_json::json!(refusal).to_string().into());
                self.put(job.skipped_entry(batch), Some(value));
                self.count_skipped(batch, 1)
            }
            Offered::Added if was_skipped => {
                self.put(job.skipped_entry(batch), None);
                self.count_skipped(batch, -1)
            }
            _ => Ok(()),
        }
    }

    pub(super) fn count_skipped(&mut self, batch: JobId, change: i64) -> RuleResult<()> {
        if let Some(row) = self.edit_batch(batch)?.filter(|_| !planted!(SkipNotCounted)) {
            row.skipped = row.skipped.saturating_add_signed(change);
        }
        Ok(())
    }
}

impl Core {
    /// Deletes a page of the entries of the jobs that a deleted batch skipped.
    pub(crate) fn forget_skipped(&mut self, queue: QueueNumber, stamp: &Stamp) -> RuleResult<()> {
        let Some(&batch) = self.jobs.queues.get(&queue).and_then(|row| row.deleted_batches.first()) else {
            return Ok(());
        };
        let is_done = self.maintain(stamp, |transaction| {
            let (page, is_last) = transaction.first_entries(&skipped_of(queue, batch))?;
            page.into_iter().for_each(|(key, _)| transaction.put(key, None));
            Ok(is_last)
        })?;
        if is_done {
            self.edit_job_queue(queue, |row| _ = row.deleted_batches.remove(&batch));
        }
        Err(Stop::Yield)
    }
}

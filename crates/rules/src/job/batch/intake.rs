//! Creates and fills batches for applications that have already committed, and so cannot receive an error.
//!
//! Invariant: a job that does not become a member is counted as skipped if its batch exists, and is stored as cancelled
//! unless its ID is taken. A batch whose final job is refused is stored as cancelled.

use serde::Deserialize;

use super::offer::Offered;
use super::{BatchPlace, JobBatchRow, NewBatch, NewMember};
use crate::apply::RuleResult;
use crate::job::limits::BATCH_QUEUES_MAX;
use crate::job::transaction::{Job, Payload, Transaction};
use crate::job::{JobId, Refusal, RefusalReason};
use crate::queue::{DeadReason, DeliveryState};

/// Arguments of [`crate::job::ExternalJob::Batch`]. Every job has an ID.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize)]
#[serde(default)]
pub struct ExternalBatch {
    /// The batch to create first.
    pub new: Option<NewBatch>,
    /// The jobs to add.
    pub jobs: Vec<NewMember>,
    /// Whether to seal the batch afterwards.
    pub seal: bool,
}

impl Transaction<'_> {
    pub(in crate::job) fn take_batch(&mut self, id: JobId, command: &ExternalBatch) -> RuleResult<()> {
        if let Some(new) = &command.new {
            self.take_final_job(id, new)?;
        }
        let batch = self.batch(id)?;
        self.each(&command.jobs, |transaction, member| {
            transaction.take_member(id, batch.as_deref(), member)
        })?;
        if command.seal
            && let Some(row) = self.edit_batch(id)?
        {
            row.sealed = true;
        }
        Ok(())
    }

    fn take_final_job(&mut self, id: JobId, new: &NewBatch) -> RuleResult<()> {
        let Ok(queue) = self.check_batch_job(&new.queue, &new.job) else {
            self.keep_unsendable(&new.queue, &new.job);
            return Ok(());
        };
        let (mut job, payload) = self.draft_batch(id, queue, new);
        let Some(refusal) = self.admit_or_debounce(&job, &payload, &new.job)? else { return Ok(()) };
        if refusal.reason == RefusalReason::DuplicateId {
            job.edit().id = id;
        }
        self.edit_batch(id)?.into_iter().for_each(|row| row.cancelled = true);
        self.mark_refused(&mut job, refusal)?;
        self.admit(&job, &payload).map(drop)
    }

    fn take_member(&mut self, id: JobId, batch: Option<&JobBatchRow>, member: &NewMember) -> RuleResult<()> {
        let latest = self.batch(id)?;
        let queue = self.check_batch_job(&member.queue, &member.job).ok().filter(|queue| {
            latest.is_none_or(|row| {
                row.pending.len() < BATCH_QUEUES_MAX || row.pending.contains_key(&queue.queue)
            })
        });
        let Some(queue) = queue else {
            self.keep_unsendable(&member.queue, &member.job);
            return self.count_skipped(id, 1);
        };
        let (mut job, payload) = self.draft_member(queue, member);
        let earlier = batch.map_or(Ok(None), |batch| self.earlier_skip(batch, &job));
        let Some(batch) = batch.filter(|batch| !batch.sealed && !batch.cancelled) else {
            return if earlier?.is_some() { Ok(()) } else { self.take_latecomer(id, job, &payload) };
        };
        let offered = self.offer(batch, &mut job, &payload, &member.job)?;
        if let Offered::Skipped(refusal) = offered
            && refusal.reason != RefusalReason::DuplicateId
        {
            job.edit().batch = None;
            self.mark_refused(&mut job, refusal)?;
            self.admit(&job, &payload)?;
        }
        self.account_for(id, &job, offered, earlier?.is_some())
    }

    /// Cancels a job whose batch is closed or gone. Unless that was sealed, the job is stored as a member, whose place
    /// a repeated upload can take.
    fn take_latecomer(&mut self, id: JobId, mut job: Job, payload: &Payload) -> RuleResult<()> {
        let batch = self.batch(id)?;
        let other = self.load_stored(&job.queue, job.row.id)?;
        let is_member = match &other {
            Some(other) => batch.as_ref().is_some_and(|batch| job.repeats(other, batch)),
            None => batch.as_ref().is_none_or(|batch| batch.cancelled),
        };
        if batch.is_some() && !is_member {
            // This is the conflict that a repeat would meet.
            let refusal = Refusal { reason: RefusalReason::DuplicateId, existing: job.row.id };
            self.account_for(id, &job, Offered::Skipped(refusal), false)?;
        }
        if other.is_some() {
            return Ok(());
        }
        job.edit().batch = is_member.then(|| Box::new(BatchPlace::Member(id)));
        let message = format!("refused because batch {id} was sealed, cancelled or deleted");
        let output = serde_json::json!({ "message": message, "reason": "batch_closed" });
        self.set_output(&mut job, Some(&output.to_string()));
        self.finish_as(&mut job, DeliveryState::Cancelled, Some(DeadReason::Refused));
        self.admit(&job, payload).map(drop)
    }
}

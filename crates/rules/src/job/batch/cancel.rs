//! Cancels a batch's members in pages. The work that remains is stored with each queue, so it continues after a crash,
//! and a fetch can skip the members without a read.

use std::ops::Range;
use std::sync::Arc;

use crate::apply::{RuleResult, Stop};
use crate::command::WaiterId;
use crate::id::{QueueNumber, Sequence};
use crate::job::transaction::{Job, Transaction};
use crate::job::{JobAction, JobId, JobOutcome, JobQueueRow};
use crate::stamp::Stamp;
use crate::state::{Core, Task};

impl Job {
    /// Returns whether it belongs to a batch that is being cancelled.
    pub(in crate::job) fn awaits_cancellation(&self) -> bool {
        self.member_of().is_some_and(|batch| self.queue.cancelled_batches.contains_key(&batch))
    }
}

impl Core {
    pub(in crate::job) fn cancel_batch(&mut self, id: JobId, stamp: &Stamp) -> RuleResult<JobOutcome> {
        let view = self.transact(stamp, |transaction| {
            transaction.mark_cancelled(id).and_then(|()| transaction.get_batch(id))
        })?;
        for (&queue, _) in view.row.pending.iter().filter(|(_, pending)| **pending > 0) {
            self.edit_job_queue(queue, |row| _ = row.cancelled_batches.insert(id, view.row.spans.clone()));
            self.tasks.add(Task::Cancel(queue));
        }
        Ok(JobOutcome::Batch(Box::new(view), Vec::new()))
    }

    pub(in crate::job) fn await_cancellation(
        &self,
        call: WaiterId,
        id: JobId,
        stamp: &Stamp,
    ) -> RuleResult<JobOutcome> {
        let view = self.rehearse(stamp, |transaction| transaction.get_batch(id))?;
        let mut queues = view.row.pending.keys().filter_map(|queue| self.jobs.queues.get(queue));
        if queues.any(|queue| queue.cancelled_batches.contains_key(&id)) {
            self.wait_for_background(call, stamp)?;
        }
        Ok(JobOutcome::Batch(Box::new(view), Vec::new()))
    }

    pub(crate) fn cancel_members(&mut self, number: QueueNumber, stamp: &Stamp) -> RuleResult<()> {
        let Some(queue) = self.jobs.queues.get(&number).cloned() else { return Ok(()) };
        let Some((&batch, spans)) = queue.cancelled_batches.first_key_value() else { return Ok(()) };
        let rest = self
            .maintain(stamp, |transaction| transaction.cancel_some_members(&queue, batch, spans.clone()))?;
        if rest.is_empty() {
            self.note_members_cancelled(batch, number);
        }
        self.edit_job_queue(number, |row| {
            row.cancelled_batches.insert(batch, rest);
            row.cancelled_batches.retain(|_, spans| !spans.is_empty());
        });
        self.recheck_fetches(number);
        Err(Stop::Yield)
    }
}

impl Transaction<'_> {
    /// Leaves a batch alone if all of its jobs have finished.
    fn mark_cancelled(&mut self, id: JobId) -> RuleResult<()> {
        let batch = self.get_batch(id)?.row;
        let was_unfinished = self.final_job(&batch)?.map_or(Ok(false), |job| self.cancel_or_stop(&job))?;
        if !batch.cancelled && (was_unfinished || !batch.sealed || batch.counts().pending > 0) {
            self.edit_batch(id)?.into_iter().for_each(|row| row.cancelled = true);
        }
        let queues = batch.pending.iter().filter(|(_, pending)| **pending > 0);
        self.writes.remnants.batches_cancelled.extend(queues.map(|(queue, _)| (id, *queue, batch.final_job)));
        self.write_batches()
    }

    /// A job that a SQL transaction is settling cannot be cancelled, but must not run again.
    pub(in crate::job) fn cancel_or_stop(&mut self, job: &Job) -> RuleResult<bool> {
        Ok(self.transition(job, JobAction::Cancel, None)? || self.transition(job, JobAction::Stop, None)?)
    }

    /// Returns the spans that remain.
    fn cancel_some_members(
        &mut self,
        queue: &Arc<JobQueueRow>,
        batch: JobId,
        mut spans: Vec<Range<Sequence>>,
    ) -> RuleResult<Vec<Range<Sequence>>> {
        let is_done = self.batch(batch)?.is_some_and(|row| row.pending.get(&queue.queue) == Some(&0));
        let Some(span) = spans.first_mut().filter(|_| !is_done) else { return Ok(Vec::new()) };
        let (page, next) = self.step_through(queue.queue, span)?;
        self.each(page, |transaction, job| {
            let member = transaction.load(queue, job)?.filter(|job| job.member_of() == Some(batch));
            member.map(|job| transaction.cancel_or_stop(&job)).transpose()
        })?;
        span.start = next;
        spans.retain(|span| !span.is_empty());
        Ok(spans)
    }
}

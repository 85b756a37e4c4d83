//! Applies the commands of an intake page that concern jobs.
//!
//! Their sender has already committed and cannot receive an error. A job that conflicts with another is stored as
//! cancelled, with the reason as its output. One whose queue is gone is kept like a refused message.

pub(super) mod edit;
pub(crate) mod steps;
pub(crate) mod take_edit;

use std::collections::BTreeSet;
use std::sync::Arc;

use super::transaction::Transaction;
use crate::apply::take_external::REFUSED_RETENTION_MIN;
use crate::apply::{RuleResult, Stop};
use crate::change::{LeaseKey, RowKey};
use crate::external::{External, ExternalAction, ExternalCommand, ExternalId};
use crate::id::QueueNumber;
use crate::job::{ExternalJob, FlowJob, JobAction, JobQueueRow, NewJob, RefusalReason};
use crate::outcome::Rejection;
use crate::queue::{DeadLetter, DeadReason, DeliveryState, LeaseRef};
use crate::stamp::Stamp;
use crate::state::Core;

impl Core {
    /// Holds back waiting fetches between the parts of a page, which can divide a transaction.
    pub fn set_intake_partial(&mut self, is_partial: bool) {
        self.jobs.is_intake_partial = is_partial;
    }

    /// Returns the commands that it has applied. The caller applies the others, for which it needs `claims`.
    pub(crate) fn take_external_jobs(
        &mut self,
        page: &[External],
        claims: &[LeaseKey],
        stamp: &Stamp,
    ) -> Result<BTreeSet<ExternalId>, Stop> {
        if self.jobs.queues.is_empty()
            && !page.iter().any(|entry| matches!(entry.command, ExternalCommand::Job(..)))
        {
            return Ok(BTreeSet::new());
        }
        // A page is ordered by transaction, which can put a cancellation before the send that it followed.
        let mut in_call_order: Vec<&External> = page.iter().collect();
        in_call_order.sort_by_key(|external| external.id);
        let take = |transaction: &mut Transaction<'_>, external: &External| {
            Ok(transaction.take(&external.command)?.then_some(external.id))
        };
        match self.maintain(stamp, |transaction| transaction.each_or_split(in_call_order, take)) {
            Ok(taken) => Ok(taken.into_iter().flatten().collect()),
            Err(Stop::Needs(mut rows)) => {
                // Claims that are not free last for one batch, so the page needs all of them from one read.
                if rows.iter().any(|key| matches!(key, RowKey::Claim(_))) {
                    rows.extend(claims.iter().copied().map(RowKey::Claim));
                }

                Err(Stop::Needs(rows))
            }
            Err(split @ Stop::Rejected(Rejection::MustSplit(_))) => Err(split),
            Err(other) => unreachable!("a transaction only waits for rows: {other:?}"),
        }
    }
}

impl Transaction<'_> {
    /// Returns whether the command concerned a job.
    fn take(&mut self, command: &ExternalCommand) -> RuleResult<bool> {
        self.claimed = command.claim();
        match command {
            ExternalCommand::Job(command, _) => self.take_job(command).map(|()| true),
            ExternalCommand::Settle(settle) => match &settle.action {
                ExternalAction::Complete { output } => {
                    self.take_lease(&settle.lease, JobAction::Complete, output.as_deref())
                }
                ExternalAction::Fail { output, .. } => {
                    self.take_lease(&settle.lease, JobAction::Fail, output.as_deref())
                }
            },
            ExternalCommand::Extend { lease, .. } => self.take_lease(lease, JobAction::Touch, None),
            ExternalCommand::Cancel(wanted) => {
                let queue = self.core.number_of(&wanted.queue);
                let row = self.delivery(wanted.message.sequence)?;
                let row = row.filter(|row| row.message_id() == wanted.message && Some(row.queue) == queue);
                let Some(job) = row.and_then(|row| self.job_of(row)) else { return Ok(false) };
                self.transition(&job, JobAction::Cancel, None).map(|_| true)
            }
            ExternalCommand::AllowSettle { .. } | ExternalCommand::Send(_) => Ok(false),
        }
    }

    /// Applies a message-level SQL function to the job that its lease holds.
    fn take_lease(&mut self, lease: &LeaseRef, action: JobAction, output: Option<&str>) -> RuleResult<bool> {
        let Some(job) = self.job_of_lease(lease)? else { return Ok(false) };
        self.transition_by_holder(&job, action, output).map(|_| true)
    }

    fn take_job(&mut self, command: &ExternalJob) -> RuleResult<()> {
        match command {
            ExternalJob::Batch(id, batch) => self.take_batch(*id, batch),
            ExternalJob::CancelAll(name) => match self.cancel_all(name) {
                Ok(_) | Err(Stop::Rejected(_)) => Ok(()),
                Err(missed) => Err(missed),
            },
            ExternalJob::Edit(name, edit) => self.take_edit(name, edit),
            ExternalJob::Flow(jobs) => self.take_flow(jobs),
            ExternalJob::Publish(event, job, ids) => {
                let queues = self.core.jobs.queues.values().filter(|queue| queue.events.contains(event));
                self.charge_copies(job.data.as_deref(), queues.clone().count());
                let mut job = NewJob::clone(job);
                let given = job.id;
                let send = |transaction: &mut Self, queue: &Arc<JobQueueRow>| {
                    let name = transaction.core.name_of(queue.queue);
                    job.id = given.or(ids.get(&name).copied());
                    transaction.take_send(&name, &job)
                };
                self.each(queues, send).map(drop)
            }
            ExternalJob::Send(name, jobs) => {
                self.each(jobs, |transaction, job| transaction.take_send(name, job)).map(drop)
            }
            ExternalJob::Settle(name, settle) => match self.settle(name, settle) {
                Ok(_) | Err(Stop::Rejected(_)) => Ok(()),
                Err(missed) => Err(missed),
            },
            ExternalJob::Unschedule(name, key) => self.unschedule(name, key),
        }
    }

    fn take_send(&mut self, name: &str, new: &NewJob) -> RuleResult<()> {
        let queue =
            self.core.job_queue(name).ok().filter(|queue| self.core.check_new_job(queue, new).is_ok());
        let Some(queue) = queue else {
            self.keep_unsendable(name, new);
            return Ok(());
        };
        let (mut job, payload) = self.draft(queue, new);
        let refusal = self.admit_or_debounce(&job, &payload, new)?;
        if let Some(refusal) = refusal.filter(|refusal| refusal.reason != RefusalReason::DuplicateId) {
            self.mark_refused(&mut job, refusal)?;
            self.admit(&job, &payload)?;
        }
        Ok(())
    }

    /// If any job of a flow is refused, all are stored as cancelled.
    fn take_flow(&mut self, jobs: &[FlowJob]) -> RuleResult<()> {
        let drafted = match self.admit_flow(jobs) {
            Err(Stop::Rejected(_)) => {
                jobs.iter().for_each(|flow| self.keep_unsendable(&flow.queue, &flow.job));
                return Ok(());
            }
            drafted => drafted?,
        };
        let Some(first) = drafted.iter().find_map(|(.., refusal)| *refusal) else { return Ok(()) };
        let cancel = |transaction: &mut Self, (draft, payload, refusal): super::flow::Drafted| {
            // The ID of a refused job may also have been taken since, by a later job of the same flow.
            if refusal.is_some() && transaction.find_id(draft.queue.queue, draft.row.id)?.is_some() {
                return Ok(());
            }
            let stored =
                if refusal.is_none() { transaction.load(&draft.queue, draft.reference())? } else { None };
            let mut job = stored.clone().unwrap_or(draft);
            let row = job.edit();
            row.in_flow = false;
            row.blocking = false;
            row.pending_parents = 0;
            transaction.mark_refused(&mut job, refusal.unwrap_or(first))?;
            match stored {
                Some(stored) => transaction.replace(&stored, &job),
                None => transaction.admit(&job, &payload).map(drop),
            }
        };
        self.each(drafted, cancel).map(drop)
    }

    /// Keeps the message of a job that no queue can take, so that its sender can find it in the `refused` view.
    pub(super) fn keep_unsendable(&mut self, name: &str, new: &NewJob) {
        let nowhere = Arc::new(JobQueueRow { queue: QueueNumber::NONE, ..JobQueueRow::default() });
        let (job, payload) = self.draft(&nowhere, new);
        let reason =
            if self.core.number_of(name).is_some() { DeadReason::Refused } else { DeadReason::QueueDeleted };
        let mut row = job.delivery;
        row.state = DeliveryState::Cancelled;
        row.due_at = self.now;
        row.expires_at = self.now.plus(REFUSED_RETENTION_MIN);
        row.dead_letter = Some(Box::new(DeadLetter { at: self.now, reason, queue: name.into() }));
        self.writes.messages.insert(row.sequence, payload);
        self.writes.deliveries.insert(row.sequence, Some(row));
    }
}

//! Passes the end of a job to the calls that await it, and follows a job that another replaces.
//!
//! The call that created a job is in its row, and gets the outcome in the same commit. Any number of other positions can
//! await it, so those are in *wait lists*: its end stores one outcome for each list, and a chore hands that out.

use std::ops::Bound::Included;
use std::sync::Arc;

use super::{ChildRow, ChildState, numbers_after, outcome_key, outcomes_of};
use crate::apply::RuleResult;
use crate::id::{QueueNumber, Sequence};
use crate::job::settle::end::End;
use crate::job::transaction::{Job, Transaction};
use crate::job::{JobId, JobKey, JobState, JobValue};
use crate::planted;

/// Returns the prefix of the positions in a wait list.
pub(super) fn positions_in(list: Sequence) -> JobKey {
    JobKey::numbered(QueueNumber::NONE, "awaiting", list)
}

pub(super) fn position_key(list: Sequence, call: Sequence, index: u32) -> JobKey {
    positions_in(list).at(call).with("/").at(Sequence(index.into()))
}

impl Job {
    pub(in crate::job) fn is_awaited(&self) -> bool {
        self.row.waiting_caller().is_some() || !self.row.wait_lists.is_empty()
    }

    /// Keeps a job that is finishing from passing a later end to the same calls.
    pub(in crate::job) fn settle_callers(&mut self) {
        if self.is_awaited() && !planted!(OutcomeChangedByRetry) {
            let row = self.edit();
            row.wait_lists.clear();
            row.caller.iter_mut().for_each(|caller| caller.settled = true);
        }
    }
}

impl Transaction<'_> {
    /// Returns the outcome at a position that has one, unless it is damaged. A miss reads `ahead` positions.
    pub(super) fn outcome(
        &mut self,
        id: Sequence,
        index: u32,
        ahead: usize,
    ) -> RuleResult<Option<Arc<ChildRow>>> {
        let key = outcome_key(id, index);
        let found = self.first(Included(&key), &outcomes_of(id).end(), ahead)?;
        let found = found.filter(|(found, _)| *found == key);
        Ok(if let Some((_, JobValue::Child(child))) = found { Some(child) } else { None })
    }

    pub(super) fn put_outcome(
        &mut self,
        id: Sequence,
        index: u32,
        old: Option<&ChildRow>,
        mut new: ChildRow,
    ) -> RuleResult<()> {
        if let Some(call) = self.edit_call(id)?.filter(|call| old.is_none() || index < call.progress.stored) {
            call.recount(index, old, &mut new);
            let parent = call.parent;
            if ChildState::UNSUCCESSFUL.contains(&new.state)
                && let Some(queue) = self.core.number_of(&new.queue)
            {
                self.follow_child((queue, new.id), id, parent);
            }
            self.put(outcome_key(id, index), Some(JobValue::Child(Arc::new(new))));
        }
        Ok(())
    }

    /// Replaces a pending outcome. All of those count alike, so it needs no read.
    pub(super) fn replace_pending(&mut self, id: Sequence, index: u32, new: ChildRow) -> RuleResult<()> {
        self.put_outcome(id, index, Some(&ChildRow::default()), new)
    }

    fn pending_outcome(&self, job: &Job) -> ChildRow {
        ChildRow {
            queue: self.core.name_of(job.queue.queue),
            id: job.row.id,
            sent_as: job.row.sent_as.clone(),
            started_at: job.delivery.sent_at,
            ..ChildRow::default()
        }
    }

    fn final_outcome(&self, job: &Job, state: ChildState, output: Option<&str>) -> ChildRow {
        ChildRow {
            state,
            ended_at: Some(self.now),
            output: output.map(Box::from),
            output_error: job.row.output_error.clone().filter(|_| state == ChildState::Completed),
            null_output: job.row.null_output,
            ..self.pending_outcome(job)
        }
    }

    pub(super) fn deleted_outcome(&self, pending: &ChildRow) -> ChildRow {
        ChildRow { state: ChildState::Deleted, ended_at: Some(self.now), wait_list: None, ..pending.clone() }
    }

    /// Returns the outcome of a job that finished earlier.
    pub(super) fn stored_outcome(&mut self, job: &Job) -> RuleResult<ChildRow> {
        let state = match job.state() {
            JobState::Completed => ChildState::Completed,
            JobState::Failed => ChildState::Failed,
            _ => ChildState::Cancelled,
        };
        let mut job = job.clone();
        let output = self.output_to_copy(&mut job)?;
        Ok(ChildRow {
            ended_at: Some(job.delivery.due_at),
            ..self.final_outcome(&job, state, output.as_deref())
        })
    }

    /// Returns the pending outcome of a call's own child, and lets the deletion of its queue find the call.
    pub(super) fn await_own(&mut self, id: Sequence, child: &Job) -> RuleResult<ChildRow> {
        let queue = child.queue.queue;
        if self.edit_call(id)?.is_some_and(|call| call.queues.insert(queue)) {
            self.put(JobKey::ordered(queue, "called", id), Some(JobValue::Count(1)));
        }
        Ok(self.pending_outcome(child))
    }

    /// Returns the outcome of a job that a call did not create, and joins its wait list if that is pending.
    pub(super) fn await_existing(&mut self, id: Sequence, index: u32, job: &Job) -> RuleResult<ChildRow> {
        if job.state() > JobState::Active {
            return Ok(ChildRow { existing: true, ..self.stored_outcome(job)? });
        }
        if let Some(list) = job.row.wait_lists.first() {
            return Ok(self.join_wait_list(*list, id, index, job));
        }
        let list = self.allocate_sequence();
        self.add_wait_list(job, list)?;
        Ok(self.join_wait_list(list, id, index, job))
    }

    fn add_wait_list(&mut self, job: &Job, list: Sequence) -> RuleResult<()> {
        let mut next = job.clone();
        next.edit().wait_lists.push(list);
        self.replace(job, &next)
    }

    fn join_wait_list(&mut self, list: Sequence, id: Sequence, index: u32, job: &Job) -> ChildRow {
        self.put(position_key(list, id, index), Some(JobValue::Count(1)));
        ChildRow { existing: true, wait_list: Some(list), ..self.pending_outcome(job) }
    }

    /// Returns up to `most` of the calls in a job's wait lists.
    pub(super) fn sharers(&mut self, job: &Job, most: usize) -> RuleResult<Vec<Sequence>> {
        let mut calls = Vec::new();
        for list in &job.row.wait_lists {
            let prefix = positions_in(*list);
            let mut from = prefix.clone();
            while calls.len() < most
                && let Some((key, _)) = self.first(Included(&from), &prefix.end(), most - calls.len())?
                && let Some((id, _)) = numbers_after(&key, &prefix)
            {
                calls.push(Sequence(id));
                from = prefix.at(Sequence(id)).end();
            }
        }
        Ok(calls)
    }

    /// Passes an end on to the calls that await a job. `job` is as it was before.
    pub(in crate::job) fn answer_callers(&mut self, job: &Job, end: End<'_>) -> RuleResult<()> {
        let (state, output) = match end {
            End::Replaced(other, _) => return self.pass_callers_to(job, other.id),
            _ if !job.is_awaited() => return Ok(()),
            End::Deleted | End::Expired if planted!(ChildEndMissed) => return Ok(()),
            End::Cancelled(reason) => (ChildState::Cancelled, reason),
            End::Completed(output) => (ChildState::Completed, output),
            End::Deleted => (ChildState::Deleted, None),
            End::Expired => (ChildState::Expired, None),
            End::Failed(error) => (ChildState::Failed, error),
            End::Redriven => return Ok(()),
        };
        let outcome = self.final_outcome(job, state, output);
        for list in &job.row.wait_lists {
            self.end_wait_list(*list, Some(outcome.clone()));
        }
        job.row
            .waiting_caller()
            .map_or(Ok(()), |caller| self.replace_pending(caller.call, caller.index, outcome))
    }

    /// The other job may not be stored yet, so [`Self::follow_replacements`] gives it the wait lists.
    fn pass_callers_to(&mut self, job: &Job, other: JobId) -> RuleResult<()> {
        let mut lists = job.row.wait_lists.clone();
        if let Some(caller) = job.row.waiting_caller().filter(|caller| !caller.is_withdrawn) {
            let list = lists.pop().unwrap_or_else(|| self.allocate_sequence());
            lists.push(list);
            let outcome = ChildRow { id: other, ..self.join_wait_list(list, caller.call, caller.index, job) };
            self.replace_pending(caller.call, caller.index, outcome)?;
        }
        let replacements = &mut self.writes.replacements;
        for (_, queue, id) in replacements.iter_mut() {
            if (queue.queue, *id) == (job.queue.queue, job.row.id) {
                *id = other;
            }
        }
        replacements.extend(lists.into_iter().map(|list| (list, Arc::clone(&job.queue), other)));
        Ok(())
    }

    pub(super) fn follow_replacements(&mut self) -> RuleResult<()> {
        let replacements = std::mem::take(&mut self.writes.replacements);
        let followed = self.each(replacements, |transaction, (list, queue, id)| {
            let outcome = match transaction.load_stored(&queue, id)? {
                Some(job) if job.state() <= JobState::Active => return transaction.add_wait_list(&job, list),
                Some(job) => Some(transaction.stored_outcome(&job)?),
                None => None,
            };
            transaction.end_wait_list(list, outcome);
            Ok(())
        });
        followed.map(drop)
    }

    /// Points the call that awaits a redriven job at its heir.
    pub(in crate::job) fn follow_heir(&mut self, heir: &Job) -> RuleResult<()> {
        let Some(caller) = heir.row.waiting_caller() else { return Ok(()) };
        let outcome = self.await_own(caller.call, heir)?;
        self.replace_pending(caller.call, caller.index, outcome)
    }
}

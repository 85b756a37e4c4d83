//! The work on calls that does not fit in one transaction, or is due later: timeouts, cancelling children, handing an
//! outcome to a wait list, and deleting outcomes. Each chore is an entry, so it continues after a crash.

use std::ops::Bound::{Excluded, Included};
use std::sync::Arc;

use super::list::Found;
use super::outcomes::{position_key, positions_in};
use super::{CallPhase, CallRow, ChildRow, ChildState, numbers_after, outcome_key};
use crate::apply::{RuleResult, Stop};
use crate::id::{QueueNumber, Sequence};
use crate::job::due::DAMAGED;
use crate::job::transaction::{Job, Transaction};
use crate::job::{JobKey, JobValue, Span};
use crate::record::RecordKey;
use crate::stamp::Stamp;
use crate::state::{Core, Task};
use crate::time::Timestamp;

/// The time between checks of a deadline that has passed, but that a pause or a clock jump holds back.
const RECHECK: Span = Span::seconds(1);

/// The most calls that are read to learn whether any still needs a child. With more, it runs on.
const SHARERS_CHECKED: usize = 16;

/// The call or wait list that a chore concerns, and the value of its entry.
type Chore = (Sequence, JobValue);

fn chores() -> JobKey {
    JobKey::new(QueueNumber::NONE, "chore", "")
}

fn chore_key(at: Timestamp, subject: Sequence) -> JobKey {
    chores().timed(at).at(subject)
}

impl Core {
    pub(in crate::job) fn note_chore(&mut self, at: Timestamp, stamp: &Stamp) {
        if !self.jobs.has_had_chores {
            self.jobs.has_had_chores = true;
            self.batch.records.insert(RecordKey::CallChores);
        }
        if at <= stamp.now { self.tasks.add(Task::Chores) } else { self.tasks.add_at(Task::Chores, at) }
    }

    /// Runs one step of [`Task::Chores`]. The due chores share it, so that a long one holds up no other.
    pub(crate) fn run_chores(&mut self, stamp: &Stamp) -> RuleResult<()> {
        let (has_worked, next) = self.maintain(stamp, |transaction| {
            let (due, next) = transaction.due_chores()?;
            let share = transaction.core.step_jobs() / due.len().max(1);
            transaction.each_that_fits(&due, |transaction, (subject, value)| match value {
                JobValue::Child(outcome) => transaction.hand_out(*subject, outcome, share),
                JobValue::Damaged => transaction.continue_damaged(*subject, share),
                _ => transaction.continue_call(*subject, share),
            })?;
            Ok((!due.is_empty(), next))
        })?;
        if let Some(at) = next {
            self.tasks
                .add_at(Task::Chores, if at > stamp.now { at } else { stamp.now.plus(RECHECK.duration()) });
        }
        if has_worked {
            Err(Stop::Yield)
        } else if self.space_exhausted {
            Err(Stop::Watch)
        } else {
            Ok(())
        }
    }
}

impl Transaction<'_> {
    fn put_chore(&mut self, at: Timestamp, subject: Sequence, value: JobValue) {
        self.put(chore_key(at, subject), Some(value));
        self.writes.chore_at = Some(self.writes.chore_at.map_or(at, |other| other.min(at)));
    }

    /// Moves a call's chore to the time at which it next needs work.
    pub(super) fn schedule_chore(&mut self, call: &mut CallRow) {
        let due_at = if call.is_erased() {
            None
        } else if call.pass_from.is_some() && !call.only_withdraws {
            Some(Timestamp::ZERO)
        } else if call.holders == 0 {
            // Nobody waits for a deletion, so each of its steps goes behind the other chores.
            Some(self.core.elapsed_to(self.now))
        } else {
            call.deadline.filter(|_| call.phase == CallPhase::Open)
        };
        if due_at == call.chore_at {
            return;
        }
        if let Some(at) = call.chore_at {
            self.put(chore_key(at, call.progress.id), None);
        }
        if let Some(at) = due_at {
            self.put_chore(at, call.progress.id, JobValue::Count(1));
        }
        call.chore_at = due_at;
    }

    /// Stores the outcome for the positions of a wait list. Without one, the job is gone.
    pub(super) fn end_wait_list(&mut self, list: Sequence, outcome: Option<ChildRow>) {
        let outcome = outcome.unwrap_or_else(|| self.deleted_outcome(&ChildRow::default()));
        self.put_chore(
            Timestamp::ZERO,
            list,
            JobValue::Child(Arc::new(ChildRow { existing: true, ..outcome })),
        );
    }

    /// Returns the first due chores, and the time of the next if that is not due.
    fn due_chores(&mut self) -> RuleResult<(Vec<Chore>, Option<Timestamp>)> {
        let prefix = chores();
        let most = self.core.step_jobs();
        let mut due = Vec::new();
        // Cancellations and wait lists need space, which deletions free.
        let mut last = self.core.space_exhausted.then(|| prefix.timed(Timestamp::ZERO).end());
        while due.len() < most
            && !self.is_full()
            && let Some((key, value)) =
                self.first(last.as_ref().map_or(Included(&prefix), Excluded), &prefix.end(), most)?
            && let Some((millis, subject)) = numbers_after(&key, &prefix)
        {
            let at = Timestamp::from_millis(millis.cast_signed());
            if at > self.core.elapsed_to(self.now).max(Timestamp::ZERO) {
                return Ok((due, Some(at)));
            }
            due.push((Sequence(subject), value));
            last = Some(key);
        }
        Ok((due, None))
    }

    fn hand_out(&mut self, list: Sequence, outcome: &ChildRow, most: usize) -> RuleResult<()> {
        let prefix = positions_in(list);
        let page = self.scan(Included(&prefix), &prefix.end(), most + 1)?;
        let done = self.each_that_fits(page.iter().take(most), |transaction, (key, _)| {
            transaction.put(key.clone(), None);
            let Some((id, index)) = numbers_after(key, &prefix) else { return Ok(()) };
            let id = Sequence(id);
            let index = index as u32;
            if outcome.state != ChildState::Deleted {
                return transaction.replace_pending(id, index, outcome.clone());
            }
            let Some(pending) = transaction.outcome(id, index, 1)? else {
                return transaction.note_damaged_outcome(id);
            };
            transaction.replace_pending(id, index, transaction.deleted_outcome(&pending))
        })?;
        if done.len() == page.len() {
            self.put(chore_key(Timestamp::ZERO, list), None);
        }
        Ok(())
    }

    /// Only the chore of a wait list has a value that matters. Its positions then fail, or they would wait for ever.
    fn continue_damaged(&mut self, subject: Sequence, most: usize) -> RuleResult<()> {
        if self.stored_call(subject)?.is_some() {
            return self.continue_call(subject, most);
        }
        let failure = ChildRow {
            state: ChildState::Failed,
            existing: true,
            started_at: self.now,
            ended_at: Some(self.now),
            output: Some(DAMAGED.into()),
            ..ChildRow::default()
        };
        self.hand_out(subject, &failure, most)
    }

    /// A timeout needs nothing more than the write of its call.
    fn continue_call(&mut self, id: Sequence, most: usize) -> RuleResult<()> {
        let Some(call) = self.stored_call(id)? else { return Ok(()) };
        let pass_from = call.pass_from.map_or(Ok(None), |from| self.pass_children(&call, from, most))?;
        let stored = call.progress.stored;
        let is_unused = call.holders == 0 && call.pass_from.is_none();
        let kept = if is_unused { stored.saturating_sub(self.core.step_jobs() as u32) } else { stored };
        for index in kept..stored {
            // The outputs are not loaded, but deleting gigabytes in one commit would stall the store.
            self.charge.written += call.progress.output_bytes / u64::from(call.progress.total) / 4;
            self.put(outcome_key(id, index), None);
        }
        if let Some(call) = self.edit_call(id)? {
            call.pass_from = pass_from;
            call.progress.stored = kept;
        }
        Ok(())
    }

    /// Returns the position at which the pass continues.
    fn pass_children(&mut self, call: &CallRow, from: u32, most: usize) -> RuleResult<Option<u32>> {
        let id = call.progress.id;
        let Found { outcomes: pending, next, has_damage } =
            self.find_outcomes(call, from, &[ChildState::Pending], most, most)?;
        if has_damage {
            self.note_damaged_outcome(id)?;
        }
        let may_cancel = !self.core.space_exhausted;
        let done = self.each_that_fits(&pending, |transaction, (index, outcome)| {
            let job = transaction.awaited_job(outcome)?;
            if let Some(list) = outcome.wait_list.filter(|_| call.is_withdrawn()) {
                transaction.put(position_key(list, id, *index), None);
            }
            match job.filter(|job| outcome.existing || job.row.is_child_at(id, *index)) {
                // An existing job may have outlived its own call only for this one's sake.
                Some(job) if may_cancel && transaction.is_unwanted(&job)? => {
                    transaction.cancel_or_stop(&job).map(drop)
                }
                Some(job) if call.is_withdrawn() && !outcome.existing => {
                    let mut orphan = job.clone();
                    orphan.edit().caller.iter_mut().for_each(|caller| caller.is_withdrawn = true);
                    transaction.replace(&job, &orphan)
                }
                None if !outcome.existing => {
                    transaction.replace_pending(id, *index, transaction.deleted_outcome(outcome))
                }
                _ => Ok(()),
            }
        })?;
        Ok(pending.get(done.len()).map(|(index, _)| *index).or(next))
    }

    /// Returns whether a call created a job, no sender needs it, and all calls that await it are cancelled.
    fn is_unwanted(&mut self, job: &Job) -> RuleResult<bool> {
        let Some(caller) = job.sole_caller() else { return Ok(false) };
        if !caller.is_withdrawn && !self.is_call_cancelled(caller.call)? {
            return Ok(false);
        }
        let sharers = self.sharers(job, SHARERS_CHECKED + 1)?;
        if sharers.len() > SHARERS_CHECKED {
            return Ok(false);
        }
        Ok(!self.each(sharers, Self::is_call_cancelled)?.contains(&false))
    }

    /// A cancelled call withdraws from its jobs before it is deleted, so a missing one has let them run on.
    fn is_call_cancelled(&mut self, id: Sequence) -> RuleResult<bool> {
        Ok(self.stored_call(id)?.is_some_and(|call| call.phase == CallPhase::Cancelled))
    }

    /// Updates the calls whose steps, children or awaited jobs a page of a deleted queue's entries names.
    pub(in crate::job) fn remove_queue_from_calls(
        &mut self,
        queue: QueueNumber,
        page: &[(JobKey, JobValue)],
    ) -> RuleResult<()> {
        let [called, awaited] = ["called", "awaited"].map(|kind| JobKey::new(queue, kind, ""));
        let removed = self.each(page, |transaction, (key, value)| {
            if let JobValue::Step(step) = value
                && let Some(call) = &step.call
            {
                transaction.edit_call(call.id)?.into_iter().for_each(CallRow::release);
            } else if let Some((list, _)) = numbers_after(key, &awaited) {
                transaction.end_wait_list(Sequence(list), None);
            } else if let Some((id, _)) = numbers_after(key, &called)
                && let Some(call) = transaction.edit_call(Sequence(id))?
            {
                call.queues.remove(&queue);
                call.pass_from = call.next_candidate(0, ChildState::Pending);
            }
            Ok(())
        });
        removed.map(drop)
    }
}

//! Records that the handler has received an outcome that was stored earlier, or cancels a sleep or a wait. A receipt
//! stands, while a cancelled wait can be reopened.

use super::{NewStep, Place, StepAction, StepKind, StepRow, StepState, StepStored, StepView};
use crate::apply::RuleResult;
use crate::job::transaction::{Job, Transaction};
use crate::planted;

impl Transaction<'_> {
    pub(super) fn address_step(&mut self, job: &Job, number: u32, new: &NewStep) -> RuleResult<StepStored> {
        let step = self.step_of(job, number)?;
        self.check_no_damage(job)?;
        let Some(mut step) = step.filter(|step| step.row.name == new.name) else {
            return Ok(StepStored::Refused(format!(
                "the job has no step {:?} with number {number}",
                new.name
            )));
        };
        let kind = step.row.kind;
        let is_open = matches!(kind, StepKind::Call | StepKind::Sleep | StepKind::Wait)
            && !step.row.superseded
            && (step.row.order.unwrap_or_default() == 0 || planted!(ReceiptOverwritten));
        let is_unreceived_failure = step.row.is_final && step.row.order == Some(0);
        match new.action {
            StepAction::Cancel(_) if is_open => self.cancel_wait(job, step),
            StepAction::Receive(_) if is_open && !step.row.is_pending() => self.receive(job, &step, new),
            StepAction::Receive(_) if is_unreceived_failure => self.receive(job, &step, new),
            StepAction::AcceptSignal { signal, .. } if is_open && kind == StepKind::Wait => {
                self.accept_signal(job, step, signal, new)
            }
            StepAction::RefuseSignal { signal, .. } if is_open => self.refuse_signal(job, step, signal),
            StepAction::Read(_) if self.is_ending_call(job, &step.row)? => {
                // A handler that is running polls its calls, and has to wait as a suspended one does.
                step.edit().state = StepState::Pending;
                step.edit().ended_at = None;
                Ok(StepStored::Found(step, None))
            }
            _ => self.found(job, step),
        }
    }

    fn receive(&mut self, job: &Job, old: &StepView, new: &NewStep) -> RuleResult<StepStored> {
        let mut step = old.clone();
        step.edit().order = new.order;
        if old.row.is_optional {
            // Every later run needs it, and a repair must know where this run has called it.
            step.edit().is_optional = false;
            step.edit().started_after = new.started_after.or_else(|| new.order?.checked_sub(1));
        }
        if new.replay.is_some() {
            step.long_replay = step.edit().set_replay(new.replay.as_ref());
        }
        let mut next = job.clone();
        if let Some(reason) = next.journal_mut().limit_passed_by(&step.row, Some(&old.row)) {
            return Ok(new.refused(&reason));
        }
        let result = self.journal_text(job, &Place::own(job).result(step.number), step.row.result_bytes)?;
        self.rewrite(&mut next, &old.row, &step);
        self.replace(job, &next)?;
        Ok(StepStored::Stored(StepView { result, long_replay: None, ..step }, None))
    }

    fn cancel_wait(&mut self, job: &Job, mut step: StepView) -> RuleResult<StepStored> {
        let has_signal = step.row.kind == StepKind::Wait && step.row.state == StepState::Completed;
        if has_signal && !planted!(CancelledWaitKeepsSignal) {
            self.return_signal(job, &mut step)?;
        }
        let row = step.edit();
        if !has_signal {
            row.timed_out_at = row.ended_at;
        }
        row.cancel(self.now);
        self.recheck_calls(std::slice::from_ref(&step))?;
        self.put_step(&Place::own(job), &step);
        Ok(StepStored::Stored(step, None))
    }

    /// Starts a cancelled sleep or wait again, as if it had never stopped. Workers order outcomes by time, so a deadline
    /// that moved would never win a race against queued signals.
    pub(super) fn reopen_wait(
        &mut self,
        job: &Job,
        cancelled: &StepRow,
        mut step: StepView,
        signal: Option<StepView>,
    ) -> RuleResult<StepStored> {
        let row = step.edit();
        row.started_at = cancelled.started_at;
        if !planted!(ReopenedWaitRestarts) {
            row.deadline = cancelled.deadline;
        }
        row.timed_out_at = cancelled.timed_out_at;
        let mut next = job.clone();
        self.rewrite(&mut next, cancelled, &step);
        step.long_replay = None;
        self.continue_wait(job, &mut step, signal)?;
        self.replace(job, &next).map(|()| StepStored::Stored(step, None))
    }

    /// Writes a sleep or wait that is pending again. It takes the signal if that came in time, and otherwise ends if its
    /// deadline has passed.
    pub(super) fn continue_wait(
        &mut self,
        job: &Job,
        step: &mut StepView,
        signal: Option<StepView>,
    ) -> RuleResult<()> {
        let place = Place::own(job);
        let row = &step.row;
        let elapsed = self.core.elapsed_to(self.now);
        let passed = row.timed_out_at.or(row.deadline.filter(|deadline| *deadline <= elapsed));
        let signal = signal.filter(|signal| passed.is_none_or(|deadline| signal.row.started_at < deadline));
        let signal = signal.map(|signal| self.with_result(job, signal)).transpose()?;
        if let Some(signal) = signal {
            self.deliver(&place, signal, step);
            step.edit().complete(passed.unwrap_or(self.now));
        } else if let Some(deadline) = passed {
            step.edit().time_out(deadline);
        } else if step.row.kind == StepKind::Wait {
            self.index_as_pending(job, step);
        }
        self.put_step(&place, step);
        Ok(())
    }
}

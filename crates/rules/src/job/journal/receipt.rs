//! Records that the handler has received a sleep or a wait, or cancels one. A receipt stands, while a cancelled
//! wait can be reopened.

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
        let is_open = matches!(step.row.kind, StepKind::Call | StepKind::Sleep | StepKind::Wait)
            && !step.row.superseded
            && (step.row.order.unwrap_or_default() == 0 || planted!(ReceiptOverwritten));
        match new.action {
            StepAction::Cancel(_) if is_open => self.cancel_wait(job, step),
            StepAction::Receive(_) if is_open && !step.row.is_pending() => self.receive(job, &step, new),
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
        let place = Place::own(job);
        let row = step.edit();
        row.started_at = cancelled.started_at;
        if !planted!(ReopenedWaitRestarts) {
            row.deadline = cancelled.deadline;
        }
        row.timed_out_at = cancelled.timed_out_at;
        let elapsed = self.core.elapsed_to(self.now);
        let passed = row.timed_out_at.or(row.deadline.filter(|deadline| *deadline <= elapsed));
        let signal = signal.filter(|signal| passed.is_none_or(|deadline| signal.row.started_at < deadline));
        let signal = signal.map(|signal| self.with_result(job, signal)).transpose()?;
        let mut next = job.clone();
        self.rewrite(&mut next, cancelled, &step);
        step.long_replay = None;
        if let Some(signal) = signal {
            self.deliver(&place, signal, &mut step);
            step.edit().complete(passed.unwrap_or(self.now));
        } else if let Some(deadline) = passed {
            step.edit().time_out(deadline);
        } else if step.row.kind == StepKind::Wait {
            self.index_as_pending(job, &step);
        }
        self.put_step(&place, &step);
        self.replace(job, &next).map(|()| StepStored::Stored(step, None))
    }
}

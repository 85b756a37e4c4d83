//! Signals whose data a worker's schema refuses. They stay stored for a release that accepts them, and later signals pass.
//!
//! Invariant: a signal's data is in exactly one place, either with the signal or with the one wait that holds it.

use super::index::Wanted;
use super::{NewStep, Place, StepKind, StepState, StepStored, StepView};
use crate::apply::RuleResult;
use crate::job::transaction::{Job, Transaction};
use crate::planted;

impl Transaction<'_> {
    /// Takes a signal back from the wait that holds it, and lets that go on as if it had never arrived.
    pub(super) fn refuse_signal(
        &mut self,
        job: &Job,
        mut wait: StepView,
        number: u32,
    ) -> RuleResult<StepStored> {
        if wait.row.signal.is_none_or(|(held, _)| held != number) {
            return self.found(job, wait);
        }
        let candidates =
            self.candidate_steps(job, &wait.row.name, &[Some(Wanted::FirstPending(StepKind::Signal))]);
        let signal = self.take_signal_back(job, &mut wait)?;
        let next_signal = candidates?.into_iter().find(|step| step.row.is_next_signal(&wait.row.name));
        self.check_no_damage(job)?;
        if let Some(mut signal) = signal.filter(|_| !planted!(RefusedSignalLost)) {
            signal.edit().is_refused = true;
            self.put_step(&Place::own(job), &signal);
        }
        wait.edit().state = StepState::Pending;
        wait.edit().ended_at = None;
        self.continue_wait(job, &mut wait, next_signal)?;
        Ok(StepStored::Stored(wait, None))
    }

    /// Gives a refused signal to a wait, unless it was sent too late for that. Any other that the wait holds goes back in line.
    pub(super) fn accept_signal(
        &mut self,
        job: &Job,
        mut wait: StepView,
        number: u32,
        new: &NewStep,
    ) -> RuleResult<StepStored> {
        let signal = self.step_of(job, number)?;
        self.check_no_damage(job)?;
        let Some(signal) = signal.filter(|signal| signal.row.is(StepKind::Signal, &new.name)) else {
            return Ok(StepStored::Refused(format!(
                "the job has no signal {:?} with number {number}",
                new.name
            )));
        };
        let deadline = wait.row.deadline;
        let is_in_time = deadline.is_none_or(|deadline| signal.row.started_at < deadline);
        if !signal.row.is_refused || !is_in_time {
            return self.found(job, wait);
        }
        let signal = self.with_result(job, signal);
        if wait.row.state == StepState::Completed {
            self.return_signal(job, &mut wait)?;
        }
        let mut signal = signal?;
        signal.edit().is_refused = planted!(AcceptedSignalStaysRefused);
        let place = Place::own(job);
        self.deliver(&place, signal, &mut wait);
        wait.edit().complete(deadline.map_or(self.now, |deadline| deadline.min(self.now)));
        self.put_step(&place, &wait);
        Ok(StepStored::Stored(wait, None))
    }
}

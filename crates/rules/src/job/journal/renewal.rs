//! Decides which unsuccessful steps run again when a finished job is retried, resumed or redriven.
//!
//! Invariant: an outcome that the handler has received stands unless the retry names its step, because later steps may
//! depend on it.

use super::{StepKind, StepRow, StepState, StepView};
use crate::apply::RuleResult;
use crate::id::Sequence;
use crate::job::transaction::{Job, Transaction};
use crate::outcome::Rejection;
use crate::planted;

impl StepRow {
    /// Returns whether it is a failed run, a failed or timed-out call, or a timed-out wait.
    fn is_unsuccessful(&self) -> bool {
        self.is_failure() || matches!(self.state, StepState::Failed | StepState::TimedOut)
    }

    /// Returns the position at which the handler received its outcome, if it has and later runs get that too.
    fn replayed_order(&self) -> Option<u32> {
        self.order.filter(|order| *order > 0 && !self.superseded)
    }

    /// Returns whether a retry repeats it if no step depends on it.
    pub(super) fn is_renewable(&self, is_workflow: bool, has_failed: bool) -> bool {
        let is_failed = match self.state {
            StepState::Failed => self.kind == StepKind::Call || is_workflow && self.is_final,
            StepState::TimedOut => has_failed,
            _ => false,
        };
        is_failed && !self.superseded
    }

    /// Makes the job's next run repeat it. A run has all its retries again, and its next try has the next number.
    pub(super) fn renew(&mut self) {
        self.superseded = true;
        if self.kind == StepKind::Run {
            self.state = StepState::Failed;
            self.deadline = None;
            self.is_final = false;
            self.tries_refunded = self.tries;
        }
    }
}

/// Returns whether a later step of the journal has taken this one's place, which is how a wait is repeated.
pub(super) fn is_repeated(step: &StepView, steps: &[StepView]) -> bool {
    let row = &step.row;
    let mut later = steps.iter().filter(|other| other.number > step.number).map(|other| &other.row);
    row.kind == StepKind::Wait
        && row.superseded
        && later.any(|other| {
            other.kind == row.kind && other.occurrence == row.occurrence && other.name == row.name
        })
}

impl Transaction<'_> {
    /// Lets a job that runs again repeat what no step depends on: failed calls, a workflow's final failures, and after a
    /// failure timeouts too. The caller saves the job.
    pub(in crate::job) fn renew_unreceived(&mut self, job: &mut Job, has_failed: bool) -> RuleResult<()> {
        let is_workflow = job.row.workflow().is_some();
        if !has_failed && !is_workflow && !job.row.has_calls() {
            return Ok(());
        }
        for old in self.steps_of(job)? {
            let is_renewable = old.row.is_renewable(is_workflow, has_failed);
            let is_unreceived =
                old.row.order == Some(0) || old.row.is_final && planted!(ReceivedFailureRenewed);
            if is_renewable && is_unreceived && !planted!(TimeoutSurvivesRetry) {
                let mut step = old.clone();
                step.edit().renew();
                self.rewrite(job, &old.row, &step);
            }
        }
        Ok(())
    }

    /// Returns whether a plain retry of a failed job would run the unsuccessful children of one of its calls again.
    pub(crate) fn retry_reopens(&mut self, job: &Job, call: Sequence) -> RuleResult<bool> {
        Ok(self.steps_of(job)?.iter().map(|step| &step.row).any(|row| {
            row.call.as_ref().is_some_and(|own| own.id == call && !own.detached)
                && (row.superseded || row.order == Some(0))
        }))
    }

    /// Makes a job that has just been retried repeat its unsuccessful steps with these names. Whatever a workflow stored
    /// after one of them becomes optional, since its next run may take another path.
    pub(in crate::job) fn renew_named(&mut self, job: &Job, names: &[Box<str>]) -> RuleResult<()> {
        let steps = self.steps_of(job)?;
        self.check_no_damage(job)?;
        let is_named = |step: &StepView| {
            step.row.is_unsuccessful() && names.contains(&step.row.name) && !is_repeated(step, &steps)
        };
        let (named, others): (Vec<_>, Vec<_>) = steps.iter().partition(|step| is_named(step));
        if let Some(name) = names.iter().find(|name| named.iter().all(|step| step.row.name != **name)) {
            let limit = format!("the name of a failed or timed-out step of job {}", job.row.id);
            return Err(Rejection::out_of_range("steps", name, limit).into());
        }
        let first_order = named.iter().filter_map(|step| step.row.replayed_order()).min();
        let first_order =
            first_order.filter(|_| job.row.workflow().is_some() && !planted!(LaterStepStaysRequired));
        let may_follow = |row: &StepRow| {
            row.is_of_handler()
                && first_order.is_some_and(|first| row.replayed_order().is_none_or(|order| order > first))
        };
        let mut next = job.clone();
        let marked =
            named.into_iter().map(|step| (step, true)).chain(others.into_iter().map(|step| (step, false)));
        for (old, is_renewed) in marked {
            let mut step = old.clone();
            step.edit().is_optional |= may_follow(&old.row);
            if is_renewed {
                step.edit().renew();
            }
            if step != *old {
                self.rewrite(&mut next, &old.row, &step);
            }
        }
        self.replace(job, &next)
    }
}

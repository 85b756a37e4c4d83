//! Applies several sends and settlements atomically, for stores that have no application transactions.

use crate::apply::{RuleResult, Stop};
use crate::job::limits::STEPS_MAX;
use crate::job::request::check::check_target;
use crate::job::transaction::Transaction;
use crate::job::{JobOutcome, JobStep, RefusalReason};
use crate::outcome::Rejection;
use crate::queue::create::check_range;

impl Transaction<'_> {
    pub(in crate::job) fn run_steps(&mut self, steps: &[JobStep]) -> RuleResult<JobOutcome> {
        check_range("steps", steps.len(), 1, STEPS_MAX)?;
        let affected = self.each(steps, Self::run_step)?;
        if steps.iter().any(|step| matches!(step, JobStep::Send(..))) {
            self.check_quotas()?;
        }
        Ok(JobOutcome::Committed(affected))
    }

    fn run_step(&mut self, step: &JobStep) -> RuleResult<u64> {
        match step {
            JobStep::CancelAll(name) => self.cancel_all(name),
            JobStep::Send(name, new) => {
                let queue = self.core.job_queue(name)?;
                self.core.check_new_job(queue, new)?;
                let (job, payload) = self.draft(queue, new);
                match self.admit_or_debounce(&job, &payload, new)? {
                    Some(refusal) if refusal.reason == RefusalReason::DuplicateId => Ok(0),
                    Some(refusal) if refusal.reason == RefusalReason::Debounced => Ok(1),
                    Some(refusal) => Err(Stop::Rejected(Rejection::JobConflict(job.row.id, refusal))),
                    None => Ok(1),
                }
            }
            JobStep::Settle(name, action, target) => {
                check_target(*action, target)?;
                let job = self.target(self.core.job_queue(name)?, target)?;
                let applied = job.map_or(Ok(false), |job| {
                    self.settle_target(job, *action, target, target.output.as_deref())
                })?;
                if target.is_fenced() && !applied {
                    return Err(Stop::Rejected(Rejection::JobStale(target.id)));
                }
                Ok(applied.into())
            }
        }
    }
}

//! Splits a command that was rejected with [`Rejection::MustSplit`](crate::Rejection::MustSplit), and joins the outcomes
//! of its parts.

use crate::evidence::{EvidenceCommand, EvidenceOutcome};
use crate::job::{JobId, JobTarget, Redrive, SettleJobs};
use crate::{Command, JobCommand, JobOutcome, Outcome};

impl Command {
    /// Keeps its first `count` items, and returns a command with the others, if there are any.
    ///
    /// # Panics
    /// Unless it was rejected with this count.
    #[must_use]
    pub fn split_off(&mut self, count: usize) -> Option<Self> {
        Some(match self {
            Self::Evidence(EvidenceCommand::Resolve(rows, resolution)) => {
                Self::Evidence(EvidenceCommand::Resolve(rows.split_off(count), *resolution))
            }
            Self::Job(JobCommand::Redrive(queue, redrive)) => {
                let ids = redrive.ids.split_off(count);
                Self::Job(JobCommand::Redrive(queue.clone(), Redrive { ids, ..redrive.clone() }))
            }
            Self::Job(JobCommand::Settle(queue, settle)) => {
                let mut jobs = settle.jobs.split_off(count);
                // A job that is named twice is settled once. A fence ensures that by itself.
                let is_repeat = |later: &JobTarget| settle.jobs.iter().any(|first| first.id == later.id);
                jobs.retain(|later| later.is_fenced() || !is_repeat(later));
                if jobs.is_empty() {
                    return None;
                }
                let rest = SettleJobs { action: settle.action, jobs, output: settle.output.clone() };
                Self::Job(JobCommand::Settle(queue.clone(), rest))
            }
            Self::Job(JobCommand::SettleEach(jobs)) => {
                Self::Job(JobCommand::SettleEach(jobs.split_off(count)))
            }
            Self::Within(reach, command) => Self::Within(reach.clone(), Box::new(command.split_off(count)?)),
            _ => unreachable!("only a command with independent items has to be split"),
        })
    }

    /// Returns a settlement without one of its jobs, unless it has no other.
    #[must_use]
    pub fn without_job(&self, id: JobId) -> Option<Self> {
        let Self::Job(JobCommand::Settle(queue, settle)) = self else { return None };
        let mut rest = settle.clone();
        rest.jobs.retain(|target| target.id != id);
        (!rest.jobs.is_empty()).then(|| Self::Job(JobCommand::Settle(queue.clone(), rest)))
    }
}

impl Outcome {
    /// Adds the outcome of the next part of the same command.
    ///
    /// # Panics
    /// If either is a rejection.
    pub fn join(&mut self, next: Self) {
        if let (Self::Job(JobOutcome::Affected(ids, _)), Self::Job(JobOutcome::Refunded(..))) =
            (&mut *self, &next)
        {
            *self = Self::Job(JobOutcome::Refunded(std::mem::take(ids), Vec::new()));
        }
        match (self, next) {
            (
                Self::Evidence(EvidenceOutcome::Resolved(count)),
                Self::Evidence(EvidenceOutcome::Resolved(more)),
            ) => *count += more,
            (Self::Job(JobOutcome::Refunded(ids, refunded)), Self::Job(JobOutcome::Refunded(more, also))) => {
                ids.extend(more);
                refunded.extend(also);
            }
            (
                Self::Job(JobOutcome::Affected(ids, _) | JobOutcome::Refunded(ids, _)),
                Self::Job(JobOutcome::Affected(more, _)),
            ) => ids.extend(more),
            (Self::Job(JobOutcome::Redriven(results)), Self::Job(JobOutcome::Redriven(more))) => {
                results.extend(more);
            }
            _ => unreachable!("the parts of a command have outcomes of one kind"),
        }
    }
}

//! The order of a key's debounced jobs, so that an older payload never runs after a newer one.
//!
//! A job is *behind* while an earlier one is unfinished, and cannot start. The earlier one gives way instead of running
//! again, unless it has stored steps. A FIFO queue orders its jobs by itself, and runs each.

use crate::apply::RuleResult;
use crate::job::transaction::{Job, Transaction};
use crate::job::{JobId, JobKey, JobState, JobWhy, Policy, Refusal, RefusalReason};
use crate::planted;
use crate::queue::{DeadReason, DeliveryState};

const UNFINISHED: &str = "debounce";
const FINISHED: &str = "debounced";
/// A key has more than two unfinished jobs only after manual retries or a change of policy.
const SUPERSEDED_MAX: usize = 16;

impl Job {
    pub(in crate::job) fn debounce_entry(&self) -> Option<JobKey> {
        if !self.row.debounced {
            return None;
        }
        let kind = match self.state() {
            JobState::Cancelled => return None,
            JobState::Completed | JobState::Failed => FINISHED,
            JobState::Created | JobState::Retry | JobState::Active => UNFINISHED,
        };
        Some(self.debounces(kind).at(self.delivery.entered))
    }

    pub(in crate::job) fn keeps_debounce_order(&self) -> bool {
        self.row.debounced && self.queue.policy != Policy::KeyStrictFifo && !planted!(DebouncedJobsUnordered)
    }

    fn debounces(&self, kind: &str) -> JobKey {
        JobKey::named(self.queue.queue, kind, self.key())
    }
}

impl Transaction<'_> {
    /// Cancels the earlier jobs of a new one's key that wait to start over.
    pub(in crate::job) fn supersede_earlier(&mut self, new: &Job) -> RuleResult<()> {
        for earlier in self.refs(&new.debounces(UNFINISHED), None, SUPERSEDED_MAX)? {
            let Some(job) = self.load(&new.queue, earlier)? else { continue };
            if job.state().is_queued() && !job.row.has_progress() && !self.has_expired(&job) {
                self.supersede_by(&job, new.identity())?;
            }
        }
        Ok(())
    }

    /// Returns whether a job that is about to be queued has to wait for an earlier one.
    pub(in crate::job) fn is_behind(&mut self, job: &Job) -> RuleResult<bool> {
        Ok(job.keeps_debounce_order()
            && self.first_debounced(job)?.is_some_and(|first| first.delivery.entered < job.delivery.entered))
    }

    /// Lets the next job start, once `ended` has been saved as finished or deleted.
    pub(in crate::job) fn release_next_debounced(&mut self, ended: &Job) -> RuleResult<()> {
        if !ended.row.debounced || ended.state() > JobState::Active {
            return Ok(());
        }
        let Some(job) = self.first_debounced(ended)?.filter(|job| job.row.behind) else { return Ok(()) };
        let mut released = job.clone();
        released.edit().behind = false;
        self.replace(&job, &released)
    }

    /// Returns the job to which this one gives way instead of starting over.
    pub(in crate::job) fn superseding(&mut self, job: &Job) -> RuleResult<Option<JobId>> {
        if job.row.has_progress() { Ok(None) } else { self.later_debounced(job, UNFINISHED) }
    }

    /// Returns the conflict of a finished job whose payload would run after a newer one.
    pub(in crate::job) fn debounce_conflict(&mut self, job: &Job) -> RuleResult<Option<Refusal>> {
        let later =
            self.each([UNFINISHED, FINISHED], |transaction, kind| transaction.later_debounced(job, kind))?;
        let existing = later.into_iter().flatten().next();
        Ok(existing.map(|existing| Refusal { reason: RefusalReason::Debounced, existing }))
    }

    pub(in crate::job) fn why_behind(&mut self, job: &Job) -> RuleResult<JobWhy> {
        Ok(match self.first_debounced(job)? {
            Some(first) if first.delivery.state == DeliveryState::Delayed => {
                JobWhy::KeySuspended(job.key().into(), first.row.id)
            }
            _ => JobWhy::KeysBusy,
        })
    }

    /// Returns the oldest unfinished job of this one's key.
    pub(crate) fn first_debounced(&mut self, job: &Job) -> RuleResult<Option<Job>> {
        self.first_ref(&job.debounces(UNFINISHED))?.map_or(Ok(None), |first| self.load(&job.queue, first))
    }

    fn later_debounced(&mut self, job: &Job, kind: &str) -> RuleResult<Option<JobId>> {
        if !job.keeps_debounce_order() {
            return Ok(None);
        }
        // SQL stores a merged send as cancelled, after the job that took its payload and any newer one.
        let is_merged =
            job.delivery.dead_letter.as_ref().is_some_and(|dead| dead.reason == DeadReason::Refused);
        let later = if is_merged {
            self.last_ref(&job.debounces(kind))?
        } else {
            self.refs(&job.debounces(kind), Some(job.delivery.entered), 1)?.pop()
        };
        let Some(later) = later else { return Ok(None) };
        Ok(self.row(later)?.map(|row| row.id))
    }
}

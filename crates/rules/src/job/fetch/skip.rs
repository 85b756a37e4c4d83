//! The reasons for which a fetch skips a due job, one function each.
//!
//! A function that takes `why` records its reason there, unless an earlier job's is already recorded.

use crate::apply::RuleResult;
use crate::job::transaction::{Job, Transaction};
use crate::job::worker::stopping::Place;
use crate::job::{Fetch, JobKey, JobState, JobWhy};
use crate::planted;

impl Transaction<'_> {
    /// Returns whether a fetch passes over a job. Named limits come later, since they need the job as it would be leased.
    pub(super) fn skips(&mut self, job: &Job, fetch: &Fetch, why: &mut Option<JobWhy>) -> RuleResult<bool> {
        Ok(self.is_past_retention(job)
            || is_in_cancelled_batch(job, why)
            || needs_other_workflow(job, fetch, why)
            || needs_newer_worker(job, fetch, why)
            || self.is_behind_debounced_job(job, why)?
            || self.awaits_stopping_handler(job, why)?
            || self.is_key_kept_by_aborted_job(job, why)
            || is_group_ignored(job, fetch)
            || self.is_group_rate_limited(job, why)?
            || self.is_group_saturated(job, fetch, why)?
            || self.is_behind_deferred_job(job, fetch)?)
    }

    fn is_past_retention(&self, job: &Job) -> bool {
        self.has_expired(job) || self.awaits_retention_check(job)
    }

    fn is_behind_debounced_job(&mut self, job: &Job, why: &mut Option<JobWhy>) -> RuleResult<bool> {
        if job.row.behind && why.is_none() {
            *why = Some(self.why_behind(job)?);
        }
        Ok(job.row.behind)
    }

    /// Returns whether the job cleans up after, or calls, a job whose handler may still be running.
    fn awaits_stopping_handler(&mut self, job: &Job, why: &mut Option<JobWhy>) -> RuleResult<bool> {
        let waits = self.awaits_remnant(job)?;
        if waits && why.is_none() {
            *why = self.core.jobs.remnants.why(job.name());
        }
        Ok(waits)
    }

    fn is_key_kept_by_aborted_job(&self, job: &Job, why: &mut Option<JobWhy>) -> bool {
        let mut places = self.core.jobs.places.in_queue(job.queue.queue);
        let Some(place) = places.find(|place| place.excludes(job)) else { return false };
        why.get_or_insert_with(|| place.why());
        true
    }

    /// Also takes the job's lane out of the ready index until its group has room.
    fn is_group_rate_limited(&mut self, job: &Job, why: &mut Option<JobWhy>) -> RuleResult<bool> {
        if job.row.group.is_none() {
            return Ok(false);
        }
        let Some(reason) = self.enforce_group_rate(job)? else { return Ok(false) };
        why.get_or_insert(reason);
        Ok(true)
    }

    /// Returns whether the job's group is at the fetch's concurrency limit. Aborted handlers count until they stop.
    fn is_group_saturated(&mut self, job: &Job, fetch: &Fetch, why: &mut Option<JobWhy>) -> RuleResult<bool> {
        let Some(group) = &job.row.group else { return Ok(false) };
        let Some(limits) = fetch.group_limit.as_ref().filter(|_| !planted!(GroupLimitIgnored)) else {
            return Ok(false);
        };
        let active = self.group_counts(job.queue.queue, &group.id)?.active;
        let stopping = || self.core.jobs.places.in_queue(job.queue.queue).filter(|place| place.is_in(group));
        let is_saturated = active + stopping().count() as u64 >= limits.of_tier(group.tier.as_deref());
        if is_saturated {
            let saturated = || JobWhy::GroupSaturated(group.id.clone(), active);
            why.get_or_insert_with(|| stopping().next().map_or_else(saturated, Place::why));
        }
        Ok(is_saturated)
    }

    /// Returns whether a fetch that takes deferred jobs too must take an earlier job of this FIFO key first.
    fn is_behind_deferred_job(&mut self, job: &Job, fetch: &Fetch) -> RuleResult<bool> {
        if !fetch.ignore_start || !job.is_fifo() || job.state() == JobState::Retry {
            return Ok(false);
        }
        let prefix = JobKey::named(job.queue.queue, "queued", job.key());
        let mut after = None;
        while let Some(next) = self.refs(&prefix, after, 1)?.pop() {
            if self.row(next)?.is_some_and(|row| row.pending_parents == 0) {
                return Ok(next.order != job.delivery.entered);
            }
            after = Some(next.order);
        }
        Ok(true)
    }
}

/// This reason replaces an earlier one, because the fetch stops early for it.
fn is_in_cancelled_batch(job: &Job, why: &mut Option<JobWhy>) -> bool {
    let is_cancelled = job.awaits_cancellation();
    if is_cancelled {
        *why = Some(JobWhy::Cancelling);
    }
    is_cancelled
}

fn needs_other_workflow(job: &Job, fetch: &Fetch, why: &mut Option<JobWhy>) -> bool {
    let needed = job.row.workflow().filter(|needed| !fetch.workflows.covers(&needed.name, needed.version));
    let Some(needed) = needed else { return false };
    why.get_or_insert_with(|| JobWhy::WorkflowOutdated(job.row.id, needed.clone()));
    true
}

fn needs_newer_worker(job: &Job, fetch: &Fetch, why: &mut Option<JobWhy>) -> bool {
    let misreads_failure =
        job.row.needs_current_worker() && !fetch.replays_failures && !planted!(OlderWorkerGetsFailure);
    let is_outdated = misreads_failure || job.row.is_repaired() && !fetch.replays_repairs;
    if is_outdated {
        why.get_or_insert(JobWhy::WorkersOutdated(job.row.id));
    }
    is_outdated
}

fn is_group_ignored(job: &Job, fetch: &Fetch) -> bool {
    job.row.group.as_ref().is_some_and(|group| fetch.ignore_groups.contains(&group.id))
}

//! Checks each commit against the rules of work pools. A commit can hold several transitions of one job, so a rule
//! applies only where their order is certain.

use std::collections::{BTreeMap, BTreeSet};

use millpond_rules::id::Sequence;
use millpond_rules::job::limits::{FACTOR_DELAY_MAX, RERUNS_MAX};
use millpond_rules::job::{JobAction, JobId, JobState, JobStep, JobTarget, JobValue};
use millpond_rules::{Command, JobCommand};
use millpond_runtime::environment::Ticket;

use super::{Call, DONE};
use crate::auditor::{Breach, Verdict, demand};
use crate::driver::EventCounts;
use crate::jobs::stored::{Job, Stored};

#[derive(Clone, Default)]
pub(super) struct Model {
    /// The jobs that a durable `Stop` named.
    stopped: BTreeSet<JobId>,
    /// The jobs that were queued at a durable `CancelAll`.
    doomed: BTreeSet<JobId>,
    /// The last job that a cancellation in progress may affect, by pool.
    cutoffs: BTreeMap<Box<str>, Sequence>,
}

fn note(coverage: &mut EventCounts, event: &'static str, happened: bool) {
    *coverage.entry(event).or_default() += u64::from(happened);
}

/// Returns whether a job was leased since `old`, which is its state before the commit.
fn was_fetched(old: Option<&Job>, new: &Job) -> bool {
    new.delivery.lease_generation != old.map(|old| old.delivery.lease_generation).unwrap_or_default()
}

impl Model {
    pub(super) fn committed(
        &mut self,
        before: &Stored,
        after: &Stored,
        calls: &mut BTreeMap<Ticket, Call>,
        coverage: &mut EventCounts,
    ) -> Verdict {
        let lost = before.jobs.values().find(|old| !after.jobs.contains_key(&old.order()));
        demand!(lost.is_none(), "a job was lost: {lost:?}");
        let changes = || {
            let pairs = after.jobs.values().map(|new| (before.jobs.get(&new.order()), new));
            pairs.filter(|(old, new)| *new.queue != *DONE && *old != Some(*new))
        };
        for (old, new) in changes() {
            let is_barred = self.stopped.contains(&new.row.id) || self.doomed.contains(&new.row.id);
            demand!(!is_barred || !was_fetched(old, new), "a stopped or cancelled job was fetched: {new:?}");
        }
        for call in calls.values_mut().filter(|call| !call.applied) {
            if let Command::Job(JobCommand::Commit(steps)) = &call.request {
                call.applied = self.apply(steps, before, after)?;
            }
        }
        for (old, new) in changes() {
            self.check_change(old, new, coverage)?;
            let Some(old) = old.filter(|old| old.lease().is_some() && old.lease() != new.lease()) else {
                continue;
            };
            check_retry_delay(old, new, (before, after), coverage)?;
            if !calls.values().any(|call| settles(call, old)) {
                check_lost_lease(old, new, coverage)?;
            }
        }
        self.cutoffs.retain(|pool, _| after.queues[&**pool].cancel_before.is_some());
        check_notifications(after)?;
        check_limits(after, coverage)
    }

    /// Checks that either all steps or none are durable, and returns which.
    fn apply(&mut self, steps: &[JobStep], before: &Stored, after: &Stored) -> Result<bool, Breach> {
        let sent = |step: &JobStep| match step {
            JobStep::Send(pool, new) => after.find(pool, new.id?),
            _ => None,
        };
        let mut last_sent = sent(&steps[0]).map(Job::order);
        let applied = last_sent.is_some();
        for step in steps {
            let agrees = match (step, last_sent) {
                (JobStep::Send(..), _) => sent(step).is_some() == applied,
                (JobStep::Settle(pool, JobAction::Complete, target), _) => {
                    after.find(pool, target.id).is_some_and(|job| completed_by(job, target, after)) == applied
                }
                (JobStep::Settle(pool, _, target), Some(_)) => {
                    self.stopped.insert(target.id);
                    let job = after.find(pool, target.id);
                    job.is_some_and(|job| job.row.stopping || job.state() > JobState::Active)
                }
                (JobStep::CancelAll(pool), Some(cutoff)) => {
                    self.cancel_all(pool, cutoff, before, after);
                    true
                }
                // `check_change` finds a stop or cancellation that has no applied step.
                _ => true,
            };
            demand!(agrees, "{step:?} was not applied atomically with {steps:?}");
            last_sent = sent(step).map(Job::order).or(last_sent);
        }
        Ok(applied)
    }

    fn cancel_all(&mut self, pool: &str, cutoff: Sequence, before: &Stored, after: &Stored) {
        let last = self.cutoffs.entry(pool.into()).or_insert(cutoff);
        *last = cutoff.max(*last);
        for (order, new) in after.jobs.range(..=cutoff).filter(|(_, job)| *job.queue == *pool) {
            let old = before.jobs.get(order);
            if old.is_none_or(|old| old.state().is_queued()) && !was_fetched(old, new) {
                self.doomed.insert(new.row.id);
            }
        }
    }

    fn check_change(&self, old: Option<&Job>, new: &Job, coverage: &mut EventCounts) -> Verdict {
        demand!(old.is_none_or(|old| old.state() <= JobState::Active), "{old:?} had ended, but is {new:?}");
        let (state, is_stopped) = (new.state(), self.stopped.contains(&new.row.id));
        demand!(!is_stopped || !state.is_queued(), "a stopped job is queued: {new:?}");
        demand!(is_stopped || !new.row.stopping, "no step stopped {new:?}");
        let is_cut_off = self.cutoffs.get(&*new.queue).is_some_and(|cutoff| new.order() <= *cutoff);
        let is_cancelled = state == JobState::Cancelled;
        demand!(!is_cancelled || is_stopped || is_cut_off, "no step cancelled {new:?}");
        note(coverage, state.word(), true);
        note(coverage, "jobs cancelled in bulk", is_cancelled && !is_stopped);
        note(coverage, "stopped attempts", is_cancelled && new.row.stopping);
        note(coverage, "spared jobs", old.is_none() && !is_cut_off && self.cutoffs.contains_key(&*new.queue));
        Ok(())
    }

    pub(super) fn check_idle(&self, stored: &Stored) -> Verdict {
        let mut doomed = stored.jobs.values().filter(|job| self.doomed.contains(&job.row.id));
        let left = doomed.find(|job| job.state() != JobState::Cancelled);
        demand!(left.is_none(), "a cancellation of all jobs left {left:?}");
        demand!(self.cutoffs.is_empty(), "a cancellation never ends: {:?}", self.cutoffs);
        Ok(())
    }
}

fn completed_by(job: &Job, target: &JobTarget, stored: &Stored) -> bool {
    let key = format!("{:08x}/output/{:012x}", job.delivery.queue.0, job.order().0);
    let output = stored.entries.get(&*key);
    job.state() == JobState::Completed
        && target.generation == Some(job.delivery.lease_generation)
        && matches!(output, Some(JobValue::Text(text)) if Some(&**text) == target.output.as_deref())
}

/// Returns whether a call may have failed, released or completed a job.
fn settles(call: &Call, job: &Job) -> bool {
    let names = |target: &JobTarget| target.id == job.row.id && target.is_fenced();
    match &call.request {
        Command::Job(JobCommand::Settle(_, settle)) => settle.jobs.iter().any(names),
        Command::Job(JobCommand::Commit(steps)) => {
            steps.iter().any(|step| matches!(step, JobStep::Settle(_, _, target) if names(target)))
        }
        _ => false,
    }
}

/// Checks an attempt that ended without a report from its worker.
fn check_lost_lease(old: &Job, new: &Job, coverage: &mut EventCounts) -> Verdict {
    if !old.row.settings.rerun_lost || old.delivery.lost_lease_count + 1 >= RERUNS_MAX {
        return Ok(());
    }
    let attempts = new.delivery.delivery_count + u32::from(new.lease().is_none());
    let is_free = new.delivery.failure_count == old.delivery.failure_count
        && (attempts == old.delivery.delivery_count || new.state() == JobState::Cancelled);
    demand!(is_free, "a lost lease used an attempt: {old:?} became {new:?}");
    note(coverage, "reruns", new.delivery.lost_lease_count > old.delivery.lost_lease_count);
    Ok(())
}

fn check_retry_delay(
    old: &Job,
    new: &Job,
    (before, after): (&Stored, &Stored),
    coverage: &mut EventCounts,
) -> Verdict {
    let has_failed = new.delivery.failure_count > old.delivery.failure_count;
    if !has_failed || new.state() != JobState::Retry || was_fetched(Some(old), new) {
        return Ok(());
    }
    let settings = &old.row.settings;
    let factor = f64::from(settings.retry_factor_permille.unwrap_or(1_000)) / 1_000.0;
    let base = (1..old.delivery.delivery_count).fold(settings.retry_delay.0 as f64, |own, _| own * factor);
    let cap = settings.retry_delay_max.unwrap_or(FACTOR_DELAY_MAX).0 as f64;
    let (least, most) = ((base * 0.5).min(cap).floor(), (base * 1.5).min(cap).ceil());
    // The job failed at some time between the two commits.
    let delay = |stored: &Stored| new.row.start_at.since(stored.now()).as_millis() as f64;
    demand!(delay(before) >= least && delay(after) <= most, "{new:?} does not wait {least} to {most} ms");
    note(coverage, "later retries", old.delivery.delivery_count > 1);
    Ok(())
}

/// Checks that the notifications are exactly those of the ended jobs. This holds after every commit.
fn check_notifications(stored: &Stored) -> Verdict {
    let mut copies = BTreeMap::new();
    for copy in stored.jobs.values().filter(|job| *job.queue == *DONE) {
        let first = copies.insert(copy.row.source.as_ref().map(|source| source.id), copy);
        demand!(first.is_none(), "a job has a second notification: {copy:?}");
    }
    let has_ended = |job: &&Job| job.state() > JobState::Active && job.row.settings.on_complete.is_some();
    for job in stored.jobs.values().filter(has_ended) {
        let copy = copies.remove(&Some(job.row.id));
        let source = copy.filter(|copy| copy.data() == job.data()).and_then(|copy| copy.row.source.as_ref());
        let found = source.map(|source| (&*source.queue, source.state, source.retry_count));
        let wanted = (&*job.queue, Some(job.state()), job.delivery.delivery_count.saturating_sub(1));
        demand!(found == Some(wanted), "an ended job has the notification {copy:?}: {job:?}");
    }
    demand!(copies.is_empty(), "notifications have no ended job: {copies:?}");
    Ok(())
}

fn check_limits(stored: &Stored, coverage: &mut EventCounts) -> Verdict {
    for row in &stored.dump.queues {
        let Some(limit) = row.spec.concurrency_max else { continue };
        let jobs = stored.jobs.values().filter(|job| job.delivery.queue == row.number);
        let active = jobs.filter_map(Job::lease).count();
        demand!(active <= limit as usize, "{} has {active} active jobs, and a limit of {limit}", row.name);
        note(coverage, "full pools", active == limit as usize);
    }
    Ok(())
}

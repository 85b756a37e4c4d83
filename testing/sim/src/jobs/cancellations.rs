//! Checks the cancellations that continue in the background: of a queue's backlog, and of a batch.

use std::collections::BTreeSet;

use millpond_rules::id::Sequence;
use millpond_rules::job::{JobId, JobOutcome, JobState, JobStep, Refusal, RefusalReason};
use millpond_rules::{Command, JobCommand, Outcome};

use super::history::Commit;
use super::requests::Call;
use super::stored::{Job, Stored};
use crate::auditor::{Verdict, demand};
use crate::driver::EventCounts;

impl Commit<'_> {
    /// Returns whether a `cancel_all` may have reached a job.
    pub(super) fn cancels_backlog(&self, job: &Job) -> bool {
        let requests = |step: &JobStep| matches!(step, JobStep::CancelAll(queue) if **queue == *job.queue);
        self.before.queues.get(&job.queue).is_some_and(|queue| Some(job.order()) < queue.cancel_before)
            || self
                .causes
                .commands()
                .any(|own| matches!(own, JobCommand::Commit(steps) if steps.iter().any(requests)))
    }

    /// Returns whether the cancellation of its batch may have reached a job.
    pub(super) fn cancels_batch_of(&self, job: &Job) -> bool {
        let Some(place) = job.row.batch_place() else { return false };
        let stored = self.before.queues.get(&job.queue).zip(job.member_of());
        stored.is_some_and(|(queue, batch)| queue.cancelled_batches.contains_key(&batch))
            || self.causes.cancels_batch(place.batch())
    }

    /// Returns whether a job may have been cancelled along with others, without a request that names it.
    pub(super) fn cancels_in_bulk(&self, old: &Job) -> bool {
        old.row.stopping
            || self.cancels_backlog(old)
            || self.cancels_batch_of(old)
            || self.member_cancels(old)
    }
}

/// Returns the jobs of a queue that its stored `cancel_all` has yet to reach.
pub(super) fn awaiting_cancellation(stored: &Stored, queue: &str) -> Vec<JobId> {
    let Some(before) = stored.queues.get(queue).and_then(|row| row.cancel_before) else { return Vec::new() };
    let is_covered =
        |job: &&Job| *job.queue == *queue && job.state().is_queued() && job.row.pending_parents == 0;
    stored.jobs.range(..before).map(|(_, job)| job).filter(is_covered).map(|job| job.row.id).collect()
}

/// Checks that no send was refused for the key of such a job, unless that job has been resumed or its ID reused.
pub(super) fn check_refusals(call: &Call, outcome: &Outcome, stored: &Stored) -> Verdict {
    let Outcome::Job(JobOutcome::Sent(sent)) = outcome else { return Ok(()) };
    for job in sent {
        let Some(Refusal { reason, existing, .. }) = job.refusal else { continue };
        let is_for_key = matches!(reason, RefusalReason::DuplicateKey | RefusalReason::Throttled);
        let never_runs = || {
            stored.find(&job.queue, existing).is_some_and(|holder| holder.state() == JobState::Cancelled)
                || awaiting_cancellation(stored, &job.queue).contains(&existing)
        };
        demand!(
            !(is_for_key && call.awaiting_cancellation.contains(&existing) && never_runs()),
            "a job that an earlier cancel_all covers refused {job:?}"
        );
    }
    Ok(())
}

/// The unfinished jobs that a stored cancellation covers, by order.
#[derive(Clone, Default)]
pub(super) struct Doomed(BTreeSet<Sequence>);

impl Doomed {
    /// Checks that none of them starts, unless a client has resumed or retried it.
    pub(super) fn committed(&mut self, commit: &Commit<'_>, coverage: &mut EventCounts) -> Verdict {
        let Commit { before, after, causes } = commit;
        self.0.retain(|order| after.jobs.get(order).is_some_and(|job| !commit.requeues(job)));
        for order in &self.0 {
            let [old, new] = [before, after].map(|own| &own.jobs[order]);
            demand!(
                old.delivery.lease_generation == new.delivery.lease_generation,
                "a job started after its cancellation: {new:?}"
            );
        }
        for batch in after.batches.values().filter(|batch| batch.cancelled) {
            if before.batches.get(&batch.id).is_none_or(|old| !old.cancelled) {
                demand!(causes.cancels_batch(batch.id), "no request cancelled {batch:?}");
                let jobs = after.members(batch.id).chain(after.final_job(batch));
                self.0.extend(jobs.filter(|job| !commit.revives(job)).map(Job::order));
                *coverage.entry("cancelled batches").or_default() += 1;
            }
        }
        self.0.retain(|order| after.jobs[order].state() <= JobState::Active);
        Ok(())
    }

    /// Adds the jobs that were queued throughout a `cancel_all` call that has succeeded.
    pub(super) fn add_backlog(&mut self, call: &Call) {
        let Command::Job(JobCommand::Commit(steps)) = &call.request else { return };
        let [JobStep::CancelAll(queue)] = &steps[..] else { return };
        let is_covered =
            |job: &&Job| *job.queue == **queue && job.state().is_queued() && job.row.pending_parents == 0;
        self.0.extend(call.unchanged.iter().filter(is_covered).map(Job::order));
    }

    /// Checks that an idle server has cancelled them all, or stopped those that a transaction holds.
    pub(super) fn check_idle(&self, stored: &Stored) -> Verdict {
        let left = self.0.iter().map(|order| &stored.jobs[order]).find(|job| !job.row.stopping);
        demand!(left.is_none(), "a cancellation missed {left:?}");
        Ok(())
    }
}

//! Checks that each stored batch agrees with its members and its final job, and that reads return it.

use std::collections::BTreeSet;

use millpond_rules::id::QueueNumber;
use millpond_rules::job::{BatchPlace, JobBatchRow, JobId, JobState, JobValue, OnParentFailure};
use millpond_rules::{Command, JobCommand, JobOutcome};

use crate::auditor::{Verdict, demand};
use crate::jobs::requests::Call;
use crate::jobs::stored::{Job, Stored};

impl Job {
    pub(in crate::jobs) fn member_of(&self) -> Option<JobId> {
        if let Some(BatchPlace::Member(batch)) = self.row.batch_place() { Some(batch) } else { None }
    }

    pub(in crate::jobs) fn final_of(&self) -> Option<JobId> {
        if let Some(BatchPlace::Final(batch)) = self.row.batch_place() { Some(batch) } else { None }
    }
}

impl Stored {
    pub(in crate::jobs) fn members(&self, batch: JobId) -> impl Iterator<Item = &Job> {
        self.jobs.values().filter(move |job| job.member_of() == Some(batch))
    }

    pub(super) fn pending_members(&self, batch: JobId) -> impl Iterator<Item = &Job> {
        self.members(batch).filter(|job| job.state() <= JobState::Active)
    }

    pub(in crate::jobs) fn final_job(&self, batch: &JobBatchRow) -> Option<&Job> {
        self.jobs.values().find(|job| job.final_of() == Some(batch.id))
    }

    /// Returns whether a job is a finished member that clean-up has to leave for its final job.
    pub(in crate::jobs) fn keeps_member(&self, job: &Job) -> bool {
        let batch = job.member_of().and_then(|id| self.batches.get(&id)).filter(|batch| !batch.cancelled);
        job.state() > JobState::Active
            && !job.holds_key()
            && batch
                .and_then(|batch| self.final_job(batch))
                .is_some_and(|last| last.state() != JobState::Completed)
    }
}

/// Returns whether a member's end keeps the final job from being released.
pub(in crate::jobs) fn is_failing(batch: &JobBatchRow) -> bool {
    batch.counts().unsuccessful() > 0 && batch.on_parent_failure != OnParentFailure::Run
}

pub(in crate::jobs) fn check_entries(stored: &Stored) -> Verdict {
    let mut expected = BTreeSet::new();
    for batch in stored.batches.values() {
        let queues = batch.pending.keys().chain([&QueueNumber::NONE]);
        expected
            .extend(queues.map(|queue| (format!("{:08x}/batch/{:032x}", queue.0, !batch.id.0), batch.id)));
        check_members(stored, batch)?;
        check_final_job(stored, batch)?;
    }
    let found = stored.entries.iter().filter_map(|(key, value)| match value {
        JobValue::Batch(batch) => Some((key.to_string(), batch.id)),
        JobValue::Edge(QueueNumber::NONE, id) => Some((key.to_string(), *id)),
        _ => None,
    });
    let found: BTreeSet<_> = found.collect();
    demand!(found == expected, "batches have the entries {found:?} instead of {expected:?}");
    let deleted = stored.queues.values().flat_map(|queue| &queue.deleted_batches);
    let known: BTreeSet<_> = stored.batches.keys().chain(deleted).map(JobId::to_string).collect();
    for queue in stored.queues.values() {
        let prefix = format!("{:08x}/skipped/", queue.queue.0);
        let mut skips = stored.entries.keys().filter_map(|key| key.strip_prefix(&prefix)?.split_once('/'));
        let orphan = skips.find(|(batch, _)| !known.contains(*batch));
        demand!(orphan.is_none(), "the skipped job {orphan:?} outlives its batch");
    }
    for (job, id) in stored.jobs.values().filter_map(|job| Some((job, job.final_of()?))) {
        let named = stored.batches.get(&id).map(|batch| batch.final_job);
        demand!(
            named == Some((job.delivery.queue, job.row.id)),
            "a batch names {named:?} instead of {job:?}"
        );
    }
    Ok(())
}

fn check_members(stored: &Stored, batch: &JobBatchRow) -> Verdict {
    for job in stored.members(batch.id) {
        let is_covered = batch.spans.iter().any(|span| span.contains(&job.order()));
        demand!(
            is_covered && batch.pending.contains_key(&job.delivery.queue),
            "{batch:?} cannot find {job:?}"
        );
    }
    for (queue, counted) in batch.pending.iter().filter(|(queue, _)| stored.name_of(**queue).is_some()) {
        let found = stored.pending_members(batch.id).filter(|job| job.delivery.queue == *queue).count();
        demand!(found as u64 == *counted, "queue {queue} has {found} pending members of {batch:?}");
    }
    Ok(())
}

fn check_final_job(stored: &Stored, batch: &JobBatchRow) -> Verdict {
    let (queue, job) = (batch.final_job.0, stored.final_job(batch));
    demand!(
        batch.pending.contains_key(&queue) && job.is_some() == stored.name_of(queue).is_some(),
        "a batch outlives its final job: {batch:?}"
    );
    let Some(job) = job.filter(|job| job.row.pending_parents > 0) else { return Ok(()) };
    let is_drained = batch.counts().pending == 0;
    demand!(
        !(batch.sealed && is_drained) || is_failing(batch) || job.is_unsuccessful(),
        "a final job is late: {batch:?} blocks {job:?}"
    );
    let is_stuck = is_drained && !batch.sealed || is_failing(batch);
    demand!(
        job.row.failed_parents == u32::from(is_stuck),
        "stuck should be {is_stuck}: {job:?} of {batch:?}"
    );
    Ok(())
}

/// Checks the batches in a response, given that nothing was committed during its call.
pub(in crate::jobs) fn check_read(call: &Call, outcome: &JobOutcome, stored: &Stored) -> Verdict {
    let is_right = match (&call.request, outcome) {
        (_, JobOutcome::Batch(view, _)) => {
            stored.batches.get(&view.row.id) == Some(&view.row)
                && stored.final_job(&view.row).map(Job::state) == Some(view.final_state)
        }
        (Command::Job(JobCommand::ListBatches { after, limit }), JobOutcome::Batches(views, _)) => {
            let older =
                stored.batches.values().rev().filter(|batch| after.is_none_or(|after| batch.id < after));
            older
                .take(*limit)
                .filter(|batch| stored.final_job(batch).is_some())
                .eq(views.iter().map(|view| &view.row))
        }
        _ => true,
    };
    demand!(is_right, "{call:?} returned {outcome:?}, but the batches are {:?}", stored.batches);
    Ok(())
}

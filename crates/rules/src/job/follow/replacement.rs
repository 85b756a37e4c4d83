//! Records which job does the work of one that was debounced, superseded or deduplicated.
//!
//! The replaced job is cancelled, and its row names its replacement. When that row is deleted, a [`Forward`] takes over.

use serde::{Deserialize, Serialize};

use super::forwards::Forward;
use super::link::Link;
use crate::apply::RuleResult;
use crate::id::Sequence;
use crate::job::limits::RESULT_KEPT_FOR;
use crate::job::transaction::{Job, Transaction};
use crate::job::{JobId, JobQueueRow, JobState, Refusal, RefusalReason};

/// Names one job of a queue, even after its ID is reused. Its JSON is part of the storage format.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct JobIdentity {
    /// Its ID.
    pub id: JobId,
    /// Its position in creation order.
    pub order: Sequence,
}

impl Job {
    pub(in crate::job) fn identity(&self) -> JobIdentity {
        JobIdentity { id: self.row.id, order: self.delivery.entered }
    }

    /// Returns the creation order of the job as it was first sent, before any dead letter or redrive. Returns `None` for a
    /// dead letter or a redriven job that version 0.4 created, which did not record it.
    pub(in crate::job) fn first_order(&self) -> Option<Sequence> {
        let is_original = self.row.root.is_none() && self.dead_letter_source().is_none();
        self.row.sent_order.or(is_original.then_some(self.delivery.entered))
    }

    /// Returns the job in whose favour this one was cancelled.
    pub(super) fn replacement(&self) -> Option<JobIdentity> {
        self.row.gave_way_to.as_deref().copied().filter(|_| self.state() == JobState::Cancelled)
    }
}

impl Transaction<'_> {
    /// Returns the identity of the job that has an ID now.
    pub(in crate::job) fn identify(&mut self, queue: &JobQueueRow, id: JobId) -> RuleResult<JobIdentity> {
        let order = self.find_id(queue.queue, id)?.map(|job| job.order).unwrap_or_default();
        Ok(JobIdentity { id, order })
    }

    /// Returns the job that does the work of a refused one.
    pub(in crate::job) fn replacement_for(
        &mut self,
        job: &Job,
        refusal: Refusal,
    ) -> RuleResult<Option<JobIdentity>> {
        // Every job of a refused flow gets the same refusal, which may concern another of its jobs.
        if refusal.reason == RefusalReason::DuplicateId || job.row.flow.is_some() {
            return Ok(None);
        }
        // If this send was merged before and is now repeated, the job that took its payload may have been deleted.
        if refusal.reason == RefusalReason::Debounced
            && let Some(merged) = self.forwarded(job.queue.queue, Forward::Merged(job.row.id))?
        {
            return Ok(Some(merged));
        }
        self.identify(&job.queue, refusal.existing).map(Some)
    }

    /// Stores forwards from a replaced job that is being deleted, so that its viewers still reach its replacement.
    pub(in crate::job) fn forward_viewers(&mut self, job: &Job) -> RuleResult<()> {
        let Some(next) = job.replacement() else { return Ok(()) };
        if !self.is_worth_following(job, next)? {
            return Ok(());
        }
        for identity in [Some(job.identity()), self.first_identity(job)].into_iter().flatten() {
            self.forward(job.queue.queue, Forward::ReplacedId(identity.id), next)?;
            self.forward(job.queue.queue, Forward::ReplacedJob(identity), next)?;
        }
        Ok(())
    }

    /// Returns whether a job's replacement still exists, and has not finished so long ago that its result may be gone.
    fn is_worth_following(&mut self, job: &Job, next: JobIdentity) -> RuleResult<bool> {
        Ok(match self.link_of(&job.queue, next)? {
            Some(Link::Job(last)) if last.replacement().is_none() && last.state() > JobState::Active => {
                self.now < last.delivery.due_at.plus(RESULT_KEPT_FOR.duration())
            }
            link => link.is_some(),
        })
    }

    /// Returns the identity with which a redriven job was first sent, if that was in the same queue.
    pub(super) fn first_identity(&self, heir: &Job) -> Option<JobIdentity> {
        let first = heir.row.sent_as.as_deref()?;
        let order = heir.row.sent_order?;
        (self.core.number_of(&first.queue) == Some(heir.queue.queue))
            .then_some(JobIdentity { id: first.id, order })
    }
}

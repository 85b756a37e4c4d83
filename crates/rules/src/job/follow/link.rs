//! Finds one link of the chain that leads from a job's ID to the job that now does its work.
//!
//! A link is a stored job, or the forward that a deleted job left. Redrives are not links: each lookup follows them to the
//! job's last heir, which is the job that the latest redrive created.

use std::sync::Arc;

use super::forwards::Forward;
use crate::apply::RuleResult;
use crate::job::transaction::{Job, Transaction};
use crate::job::{JobId, JobIdentity, JobQueueRow, SentAs};

/// A member of a chain of replacements.
#[derive(Clone)]
pub(super) enum Link {
    Forward { queue: Arc<JobQueueRow>, from: Forward, to: JobIdentity },
    Job(Box<Job>),
}

impl Link {
    fn of_job(job: Job) -> Self {
        Self::Job(Box::new(job))
    }

    /// Returns the job that this link points to, with its queue, or `None` at the end of the chain.
    pub(super) fn next(&self) -> Option<(&Arc<JobQueueRow>, JobIdentity)> {
        match self {
            Self::Forward { queue, to, .. } => Some((queue, *to)),
            Self::Job(job) => Some((&job.queue, job.replacement()?)),
        }
    }
}

impl Transaction<'_> {
    /// Returns the link for an ID that a viewer gave.
    pub(super) fn first_link(&mut self, name: &str, id: JobId) -> RuleResult<Option<Link>> {
        let Ok(queue) = self.core.job_queue(name) else { return Ok(None) };
        if let Some(job) = self.load_link(queue, id)? {
            return self.link_after_redrives(job);
        }
        let heir = self.heir_of(&SentAs { queue: name.into(), id })?;
        let forwards = self.each([Forward::Merged(id), Forward::ReplacedId(id)], |transaction, from| {
            Ok(transaction.forwarded(queue.queue, from)?.map(|to| (from, to)))
        })?;
        // An ID that was used more than once can have forwards and an heir. It leads to the newest of them.
        let heir_order = heir.as_ref().and_then(Job::first_order);
        Ok(match forwards.into_iter().flatten().max_by_key(|(_, to)| to.order) {
            Some((from, to)) if Some(to.order) > heir_order => {
                Some(Link::Forward { queue: Arc::clone(queue), from, to })
            }
            _ => heir.map(Link::of_job),
        })
    }

    /// Returns the link that another one points to. A later job with the same ID does not count.
    pub(super) fn link_of(
        &mut self,
        queue: &Arc<JobQueueRow>,
        wanted: JobIdentity,
    ) -> RuleResult<Option<Link>> {
        if let Some(job) = self.load_link(queue, wanted.id)?.filter(|job| job.identity() == wanted) {
            return self.link_after_redrives(job);
        }
        // Both lookups run before either result is checked, so that one read serves both.
        let forward = self.forward_link(queue, wanted);
        let heir = self.heir_of(&SentAs { queue: self.core.name_of(queue.queue), id: wanted.id })?;
        let heir = heir.filter(|heir| heir.first_order() == Some(wanted.order));
        Ok(forward?.or(heir.map(Link::of_job)))
    }

    /// Loads a job. A replaced one counts even after it has expired, since its forward is stored only when it is deleted.
    fn load_link(&mut self, queue: &Arc<JobQueueRow>, id: JobId) -> RuleResult<Option<Job>> {
        Ok(self.load_stored(queue, id)?.filter(|job| job.replacement().is_some() || !self.has_expired(job)))
    }

    /// Returns the link for a job's last heir, or for the job itself if it was never redriven.
    fn link_after_redrives(&mut self, job: Job) -> RuleResult<Option<Link>> {
        let heir = self.last_heir(job.clone())?;
        // An unrelated job can have taken the ID of a deleted heir.
        let orders = job.first_order().zip(heir.first_order());
        let is_related = orders.is_none_or(|(original, found)| original == found);
        if is_related && heir.row.redriven_as().is_none() {
            return Ok(Some(Link::of_job(heir)));
        }
        // The last heir has been deleted. If it was replaced, it left a forward under the original job's identity.
        let original = self.first_identity(&job).unwrap_or(job.identity());
        self.forward_link(&job.queue, original)
    }

    fn forward_link(&mut self, queue: &Arc<JobQueueRow>, deleted: JobIdentity) -> RuleResult<Option<Link>> {
        let from = Forward::ReplacedJob(deleted);
        let to = self.forwarded(queue.queue, from)?;
        Ok(to.map(|to| Link::Forward { queue: Arc::clone(queue), from, to }))
    }
}

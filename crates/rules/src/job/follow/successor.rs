//! Finds the job that does the work of one that was redriven, debounced, superseded or deduplicated.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::forwards::Forward;
use crate::apply::Step;
use crate::id::Sequence;
use crate::job::limits::{RESULT_KEPT_FOR, SUCCESSORS_MAX};
use crate::job::transaction::{Job, Transaction};
use crate::job::{JobId, JobQueueRow, JobState, Refusal, RefusalReason, SentAs};

/// Names one job of a queue, even after its ID is reused. Its JSON is part of the storage format.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct JobIdentity {
    /// Its ID.
    pub id: JobId,
    /// Its position in creation order.
    pub order: Sequence,
}

/// Where a viewer's ID leads.
pub(super) enum Destination {
    /// The chain is too long for one poll. The next continues from where this one stopped.
    Distant,
    Job(Box<Job>),
    /// Also if a successor is gone, since the end of its predecessor is not the result.
    Missing,
}

/// A member of a chain of replacements.
#[derive(Clone)]
enum Link {
    Forward(Arc<JobQueueRow>, Forward, JobIdentity),
    Job(Box<Job>),
}

impl Link {
    fn next(&self) -> Option<(&Arc<JobQueueRow>, JobIdentity)> {
        match self {
            Self::Forward(queue, _, next) => Some((queue, *next)),
            Self::Job(job) => Some((&job.queue, job.replacement()?)),
        }
    }
}

impl Job {
    pub(in crate::job) fn identity(&self) -> JobIdentity {
        JobIdentity { id: self.row.id, order: self.delivery.entered }
    }

    /// Returns its order before its first redrive, or `None` for a copy that has not recorded it.
    pub(in crate::job) fn first_order(&self) -> Option<Sequence> {
        let is_original = self.row.root.is_none() && self.dead_letter_source().is_none();
        self.row.sent_order.or(is_original.then_some(self.delivery.entered))
    }

    fn replacement(&self) -> Option<JobIdentity> {
        self.row.gave_way_to.as_deref().copied().filter(|_| self.state() == JobState::Cancelled)
    }
}

impl Transaction<'_> {
    /// Returns the identity of the job that has an ID now.
    pub(in crate::job) fn identify(&mut self, queue: &JobQueueRow, id: JobId) -> Step<JobIdentity> {
        let order = self.find_id(queue.queue, id)?.map(|job| job.order).unwrap_or_default();
        Ok(JobIdentity { id, order })
    }

    /// Returns the job that does the work of a refused one.
    pub(in crate::job) fn replacement_for(
        &mut self,
        job: &Job,
        refusal: Refusal,
    ) -> Step<Option<JobIdentity>> {
        // Every job of a refused flow names the conflict, even if it was another's.
        if refusal.reason == RefusalReason::DuplicateId || job.row.flow.is_some() {
            return Ok(None);
        }
        // The repeat of a merged send can name a job that has been deleted.
        if refusal.reason == RefusalReason::Debounced
            && let Some(merged) = self.forwarded(job.queue.queue, Forward::Merged(job.row.id))?
        {
            return Ok(Some(merged));
        }
        self.identify(&job.queue, refusal.existing).map(Some)
    }

    /// Keeps the way from a job that is being deleted to its successor, unless that has nothing more to show.
    pub(in crate::job) fn forward_viewers(&mut self, job: &Job) -> Step<()> {
        let Some(next) = job.replacement() else { return Ok(()) };
        let is_needed = match self.link_of(&job.queue, next)? {
            Some(Link::Job(last)) if last.replacement().is_none() && last.state() > JobState::Active => {
                self.now < last.delivery.due_at.plus(RESULT_KEPT_FOR.duration())
            }
            link => link.is_some(),
        };
        for own in
            [Some(job.identity()), self.first_identity(job)].into_iter().flatten().filter(|_| is_needed)
        {
            self.forward(job.queue.queue, Forward::ReplacedId(own.id), next)?;
            self.forward(job.queue.queue, Forward::ReplacedJob(own), next)?;
        }
        Ok(())
    }

    /// Returns the job that an heir continues, if that was in the same queue.
    fn first_identity(&self, heir: &Job) -> Option<JobIdentity> {
        let first = heir.row.sent_as.as_deref()?;
        let order = heir.row.sent_order?;
        (self.core.number_of(&first.queue) == Some(heir.queue.queue))
            .then_some(JobIdentity { id: first.id, order })
    }

    pub(super) fn last_successor(&mut self, name: &str, id: JobId) -> Step<Destination> {
        let Some(mut link) = self.first_link(name, id)? else { return Ok(Destination::Missing) };
        // The first link since the last redrive into another queue.
        let mut first = link.clone();
        let mut hops = 0;
        while let Some((queue, next)) = link.next().filter(|(queue, _)| self.core.reaches(queue.queue)) {
            if first.next().is_some_and(|(earlier, _)| earlier.queue != queue.queue) {
                first = link.clone();
            }
            if hops >= SUCCESSORS_MAX && first.next().is_some_and(|(_, own)| own != next) {
                return self.shorten(&first, next).map(|()| Destination::Distant);
            }
            // Only a chain that changes its queue at every link gets this far.
            if hops == 2 * SUCCESSORS_MAX {
                return Ok(Destination::Missing);
            }
            let Some(found) = self.link_of(queue, next)? else { return Ok(Destination::Missing) };
            link = found;
            hops += 1;
        }
        Ok(match link {
            Link::Job(job) if self.core.reaches(job.queue.queue) => Destination::Job(job),
            _ => Destination::Missing,
        })
    }

    fn shorten(&mut self, first: &Link, next: JobIdentity) -> Step<()> {
        match first {
            Link::Forward(queue, from, _) => self.forward(queue.queue, *from, next),
            Link::Job(job) => {
                let mut shortened = Job::clone(job);
                shortened.edit().gave_way_to = Some(Box::new(next));
                self.replace(job, &shortened)
            }
        }
    }

    fn first_link(&mut self, name: &str, id: JobId) -> Step<Option<Link>> {
        let Ok(queue) = self.core.job_queue(name) else { return Ok(None) };
        if let Some(job) = self.load_link(queue, id)? {
            return self.link_after_redrives(job);
        }
        let heir = self.heir_of(&SentAs { queue: name.into(), id })?;
        let forwards = self.each([Forward::Merged(id), Forward::ReplacedId(id)], |transaction, from| {
            Ok(transaction.forwarded(queue.queue, from)?.map(|next| (from, next)))
        })?;
        let newest = forwards.into_iter().flatten().max_by_key(|(_, next)| next.order);
        // An ID that was used more than once leads to the newer work.
        let newest = newest.filter(|(_, next)| Some(next.order) > heir.as_ref().and_then(Job::first_order));
        let forward = newest.map(|(from, next)| Link::Forward(Arc::clone(queue), from, next));
        Ok(forward.or(heir.map(Box::new).map(Link::Job)))
    }

    fn link_of(&mut self, queue: &Arc<JobQueueRow>, wanted: JobIdentity) -> Step<Option<Link>> {
        if let Some(job) = self.load_link(queue, wanted.id)?.filter(|job| job.identity() == wanted) {
            return self.link_after_redrives(job);
        }
        let from = Forward::ReplacedJob(wanted);
        let next = self.forwarded(queue.queue, from);
        let heir = self.heir_of(&SentAs { queue: self.core.name_of(queue.queue), id: wanted.id })?;
        let heir = heir.filter(|heir| heir.first_order() == Some(wanted.order));
        let forward = next?.map(|next| Link::Forward(Arc::clone(queue), from, next));
        Ok(forward.or(heir.map(Box::new).map(Link::Job)))
    }

    /// A replaced job that has expired leads on until it is deleted, when a forward takes its place.
    fn load_link(&mut self, queue: &Arc<JobQueueRow>, id: JobId) -> Step<Option<Job>> {
        Ok(self.load_stored(queue, id)?.filter(|job| job.replacement().is_some() || !self.has_expired(job)))
    }

    fn link_after_redrives(&mut self, job: Job) -> Step<Option<Link>> {
        let first = job.first_order();
        let heir = self.last_heir(job.clone())?;
        let is_related = first.zip(heir.first_order()).is_none_or(|(own, other)| own == other);
        if is_related && heir.row.redriven_as().is_none() {
            return Ok(Some(Link::Job(Box::new(heir))));
        }
        let from = Forward::ReplacedJob(self.first_identity(&job).unwrap_or(job.identity()));
        Ok(self.forwarded(job.queue.queue, from)?.map(|next| Link::Forward(job.queue, from, next)))
    }
}

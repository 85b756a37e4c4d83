//! Flows: jobs that wait for other jobs to complete.
//!
//! A parent releases its children in the commit that completes it. A parent that fails, is cancelled or is deleted
//! leaves them blocked.

use std::collections::BTreeSet;
use std::ops::Bound::Included;
use std::sync::Arc;

use super::check::check_count;
use super::transaction::{Halt, Job, Payload, Step, Transaction};
use crate::apply::create_queue::check_range;
use crate::id::QueueNumber;
use crate::job::limits::DEPENDENCIES_MAX;
use crate::job::{
    FlowJob, JobId, JobKey, JobOutcome, JobQueueRow, JobRejection, JobValue, Refusal, Relation, SentJob,
};
use crate::outcome::Rejection;
use crate::state::Core;

/// A job of a flow as it was drafted, and the conflict that kept it from being stored.
pub(super) type Drafted = (Job, Payload, Option<Refusal>);

impl Core {
    /// Returns the queue of each job.
    pub(super) fn check_flow(&self, jobs: &[FlowJob]) -> Result<Vec<&Arc<JobQueueRow>>, Rejection> {
        check_count("jobs", jobs.len())?;
        check_range("depends_on", jobs.iter().map(|job| job.parents.len()).sum(), 0, DEPENDENCIES_MAX)?;
        let mut waiting: BTreeSet<usize> = (0..jobs.len()).collect();
        let is_free = |position: &usize, waiting: &BTreeSet<usize>| {
            let done = |parent: &usize| *parent < jobs.len() && !waiting.contains(parent);
            jobs.get(*position).is_some_and(|job| job.parents.iter().all(done))
        };
        while let Some(&first) = waiting.first() {
            let free: Vec<usize> = waiting.iter().copied().filter(|own| is_free(own, &waiting)).collect();
            if free.is_empty() {
                let value = format!("a cycle at or before job {first}");
                return Err(Rejection::out_of_range(
                    "depends_on",
                    value,
                    "other jobs of the flow, without cycles",
                ));
            }
            free.iter().for_each(|position| _ = waiting.remove(position));
        }
        let queue_of = |flow: &FlowJob| {
            let queue = self.job_queue(&flow.queue)?;
            self.check_new_job(queue, &flow.job).map(|()| queue)
        };
        jobs.iter().map(queue_of).collect()
    }
}

impl Transaction<'_> {
    pub(super) fn send_flow(&mut self, jobs: &[FlowJob]) -> Step<JobOutcome> {
        let drafted = self.admit_flow(jobs)?;
        if let Some((id, refusal)) =
            drafted.iter().find_map(|(job, _, refusal)| Some((job.row.id, (*refusal)?)))
        {
            return Err(Halt::Rejected(JobRejection::Conflict(id, refusal)));
        }
        self.check_quotas()?;
        let sent = |(flow, (job, ..)): (&FlowJob, &Drafted)| SentJob {
            queue: flow.queue.clone(),
            id: job.row.id,
            refusal: None,
        };
        Ok(JobOutcome::Sent(jobs.iter().zip(&drafted).map(sent).collect()))
    }

    /// Stores the jobs that do not conflict, and their dependencies if none does.
    pub(super) fn admit_flow(&mut self, jobs: &[FlowJob]) -> Step<Vec<Drafted>> {
        let queues = self.core.check_flow(jobs)?;
        let parents: BTreeSet<usize> = jobs.iter().flat_map(|job| job.parents.iter().copied()).collect();
        let drafted = self.each(jobs.iter().zip(queues).enumerate(), |own, (position, (flow, queue))| {
            let (mut job, payload) = own.draft(queue, &flow.job);
            let row = job.edit();
            row.pending_parents = flow.parents.iter().collect::<BTreeSet<_>>().len() as u32;
            row.blocking = parents.contains(&position);
            row.in_flow = row.blocking || row.pending_parents > 0;
            job.enqueue(own.now);
            let refusal = own.admit_or_debounce(&job, &payload, &flow.job)?;
            Ok((job, payload, refusal))
        })?;
        if drafted.iter().all(|(.., refusal)| refusal.is_none()) {
            for (flow, (child, ..)) in jobs.iter().zip(&drafted) {
                for (parent, ..) in flow.parents.iter().filter_map(|position| drafted.get(*position)) {
                    self.link((parent.queue.queue, parent.row.id), (child.queue.queue, child.row.id), true);
                }
            }
        }
        Ok(drafted)
    }

    fn link(&mut self, parent: (QueueNumber, JobId), child: (QueueNumber, JobId), present: bool) {
        for (own, relation, other) in
            [(parent, Relation::Children, child), (child, Relation::Parents, parent)]
        {
            self.put(JobKey::edge(own, relation, other), present.then_some(JobValue::Edge(other.0, other.1)));
        }
    }

    fn edges(&mut self, own: (QueueNumber, JobId), relation: Relation) -> Step<Vec<(QueueNumber, JobId)>> {
        let prefix = JobKey::edges(own.0, own.1, relation);
        let other = |(_, value)| if let JobValue::Edge(queue, id) = value { Some((queue, id)) } else { None };
        Ok(self.scan(Included(&prefix), &prefix.end(), usize::MAX)?.into_iter().filter_map(other).collect())
    }

    /// Removes the dependencies of a job that is being deleted.
    pub(super) fn unlink(&mut self, job: &Job) -> Step<()> {
        let own = (job.queue.queue, job.row.id);
        let (parents, children) = (self.edges(own, Relation::Parents), self.edges(own, Relation::Children));
        parents?.into_iter().for_each(|parent| self.link(parent, own, false));
        children?.into_iter().for_each(|child| self.link(own, child, false));
        Ok(())
    }

    pub(super) fn release_children(&mut self, parent: &Job) -> Step<()> {
        let children = self.edges((parent.queue.queue, parent.row.id), Relation::Children)?;
        let release = |own: &mut Self, (queue, id)| {
            let Some(queue) = own.core.jobs.queues.get(&queue) else { return Ok(()) };
            let Some(child) = own.load_id(queue, id)? else { return Ok(()) };
            let mut next = child.clone();
            next.edit().pending_parents = child.row.pending_parents.saturating_sub(1);
            if next.row.pending_parents == 0 && next.state().is_queued() {
                own.start(&mut next, child.row.start_at.max(own.now));
            }
            own.replace(&child, &next)
        };
        self.each(children, release).map(drop)
    }

    pub(super) fn related(&mut self, name: &str, id: JobId, relation: Relation) -> Step<JobOutcome> {
        let edges = self.edges((self.core.job_queue(name)?.queue, id), relation)?;
        let existing = edges.into_iter().filter(|(queue, _)| self.core.jobs.is_job_queue(*queue));
        let mut related: Vec<_> = existing.map(|(queue, id)| (self.core.name_of(queue), id)).collect();
        related.sort_unstable();
        Ok(JobOutcome::Related(related))
    }
}

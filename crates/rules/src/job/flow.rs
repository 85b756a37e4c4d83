//! Flows: jobs that wait for other jobs to complete.
//!
//! A parent releases its children in the commit that completes it. By default, a parent that fails, is cancelled or
//! is deleted leaves them blocked, and only then does their retention run. A redriven job's replacement takes its place.
//!
//! Invariant: clean-up does not delete a completed parent while a child can still run and read its output.

mod failure;
mod members;

use std::collections::BTreeSet;
use std::ops::Bound::Included;
use std::sync::Arc;
use std::time::Duration;

pub use self::failure::OnParentFailure;
pub use self::members::{FlowMember, FlowPlace, Members};
use super::request::check::{check_bytes, check_count};
use super::transaction::{Job, Payload, Transaction};
use crate::apply::{RuleResult, Stop};
use crate::evidence::Blocker;
use crate::id::QueueNumber;
use crate::job::limits::{DEPENDENCIES_MAX, NAME_BYTES_MAX};
use crate::job::{
    FlowJob, JobId, JobKey, JobOutcome, JobQueueRow, JobState, JobValue, Refusal, Relation, SentJob,
};
use crate::outcome::Rejection;
use crate::planted;
use crate::queue::create::check_range;
use crate::state::Core;
use crate::time::Timestamp;

/// The most children that are read to see whether a failed job blocks any, or to find one that is stuck.
const CHILDREN_CHECKED: usize = 10;
/// The bounds on the time between two checks of whether a finished job's children still need it.
const RECHECK_MIN: Duration = Duration::from_secs(1);
const RECHECK_MAX: Duration = Duration::from_secs(3600);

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
            let free: Vec<usize> =
                waiting.iter().copied().filter(|position| is_free(position, &waiting)).collect();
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
            flow.job.refuse_debounce_in("a flow")?;
            check_bytes("ref", flow.name.as_deref(), NAME_BYTES_MAX)?;
            if flow.parents.is_empty() && flow.on_parent_failure != OnParentFailure::Block {
                let value = flow.on_parent_failure.word();
                return Err(Rejection::out_of_range(
                    "on_parent_failure",
                    value,
                    "block for a job without depends_on",
                ));
            }
            self.check_new_job(queue, &flow.job).map(|()| queue)
        };
        jobs.iter().map(queue_of).collect()
    }
}

impl Transaction<'_> {
    pub(crate) fn send_flow(&mut self, jobs: &[FlowJob]) -> RuleResult<JobOutcome> {
        if jobs.iter().any(|flow| flow.job.send_id.is_some()) && jobs.iter().any(|flow| flow.job.id.is_none())
        {
            let limit = "an ID for each job, because send_id is set";
            return Err(Rejection::out_of_range("id", "missing", limit).into());
        }
        let drafted = self.admit_flow(jobs)?;
        // Some jobs of the first request may have been cleaned up since.
        let earlier =
            self.each(&drafted, |transaction, (job, _, refusal)| transaction.sent_before(job, *refusal))?;
        let earlier = earlier.into_iter().flatten().next();
        let conflict = drafted.iter().find_map(|(job, _, refusal)| Some((job.row.id, (*refusal)?)));
        match (&earlier, conflict) {
            (Some(_), _) => self.discard_writes(),
            (None, Some((id, refusal))) => return Err(Stop::Rejected(Rejection::JobConflict(id, refusal))),
            (None, None) => self.check_quotas()?,
        }
        let sent = |(flow, (job, ..)): (&FlowJob, &Drafted)| SentJob {
            queue: flow.queue.clone(),
            id: job.row.id,
            refusal: None,
            skipped: false,
            flow: earlier.as_ref().unwrap_or(job).row.flow.as_ref().map(|flow| flow.id),
        };
        Ok(JobOutcome::Sent(jobs.iter().zip(&drafted).map(sent).collect()))
    }

    /// Stores the jobs that do not conflict, and their dependencies if none does.
    pub(super) fn admit_flow(&mut self, jobs: &[FlowJob]) -> RuleResult<Vec<Drafted>> {
        let queues = self.core.check_flow(jobs)?;
        let parents: BTreeSet<usize> = jobs.iter().flat_map(|job| job.parents.iter().copied()).collect();
        let id = JobId::generate(self.stamp, self.allocate_sequence());
        let drafted =
            self.each(jobs.iter().zip(queues).enumerate(), |transaction, (position, (flow, queue))| {
                let (mut job, payload) = transaction.draft(queue, &flow.job);
                let row = job.edit();
                row.pending_parents = flow.parents.iter().collect::<BTreeSet<_>>().len() as u32;
                row.flow = Some(Box::new(FlowPlace {
                    id,
                    name: flow.name.clone(),
                    on_parent_failure: flow.on_parent_failure,
                }));
                row.blocking = parents.contains(&position);
                row.in_flow = row.blocking || row.pending_parents > 0;
                job.enqueue(transaction.now);
                let refusal = transaction.admit_or_debounce(&job, &payload, &flow.job)?;
                Ok((job, payload, refusal))
            })?;
        if drafted.iter().all(|(.., refusal)| refusal.is_none()) {
            for (flow, (child, ..)) in jobs.iter().zip(&drafted) {
                for (parent, ..) in flow.parents.iter().filter_map(|position| drafted.get(*position)) {
                    self.link(parent.name(), child.name(), true);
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

    fn edges(
        &mut self,
        own: (QueueNumber, JobId),
        relation: Relation,
    ) -> RuleResult<Vec<(QueueNumber, JobId)>> {
        self.first_edges(own, relation, usize::MAX)
    }

    fn first_edges(
        &mut self,
        own: (QueueNumber, JobId),
        relation: Relation,
        limit: usize,
    ) -> RuleResult<Vec<(QueueNumber, JobId)>> {
        let prefix = JobKey::edges(own.0, own.1, relation);
        let other = |(_, value)| if let JobValue::Edge(queue, id) = value { Some((queue, id)) } else { None };
        Ok(self.scan(Included(&prefix), &prefix.end(), limit)?.into_iter().filter_map(other).collect())
    }

    /// Returns the parents or children that are stored.
    fn relatives(&mut self, job: &Job, relation: Relation) -> RuleResult<Vec<Job>> {
        let edges = self.edges(job.name(), relation)?;
        self.stored(edges)
    }

    /// Returns whether one of the first children of a job that has not completed waits for it.
    pub(super) fn blocks_a_child(&mut self, job: &Job) -> RuleResult<bool> {
        // A dead letter that holds the place of a deleted parent has children, but is not `blocking`.
        let limit = if job.row.in_flow { CHILDREN_CHECKED } else { 0 };
        let edges = self.first_edges(job.name(), Relation::Children, limit)?;
        let waits = |child: &Job| child.is_blocked() && child.counts(job) || planted!(BlockerWithoutChild);
        Ok(self.stored(edges)?.iter().any(waits))
    }

    fn stored(&mut self, edges: Vec<(QueueNumber, JobId)>) -> RuleResult<Vec<Job>> {
        let load = |transaction: &mut Self, (queue, id)| {
            transaction
                .core
                .jobs
                .queues
                .get(&queue)
                .map_or(Ok(None), |queue| transaction.load_stored(queue, id))
        };
        Ok(self.each(edges, load)?.into_iter().flatten().collect())
    }

    /// Removes one side of a job's dependencies, or transfers it to `heir`.
    fn relink(&mut self, job: &Job, relation: Relation, heir: Option<&Job>) -> RuleResult<()> {
        for other in self.edges(job.name(), relation)? {
            let heir = heir.filter(|_| self.core.jobs.is_job_queue(other.0)).map(|heir| (heir.name(), true));
            for (own, present) in [(job.name(), false)].into_iter().chain(heir) {
                match relation {
                    Relation::Children => self.link(own, other, present),
                    Relation::Parents => self.link(other, own, present),
                }
            }
        }
        Ok(())
    }

    /// Prepares a draft to take the place of `job`, if that is in a flow.
    pub(super) fn inherit_flow(&mut self, job: &Job, heir: &mut Job) -> RuleResult<()> {
        heir.edit().flow = job.row.flow.clone();
        heir.edit().ended_before = job.row.ended_before;
        if job.row.in_flow {
            let blocking = !self.edges(job.name(), Relation::Children)?.is_empty();
            let row = heir.edit();
            row.in_flow = true;
            row.blocking = blocking;
            row.pending_parents = job.row.pending_parents;
            row.failed_parents = job.row.failed_parents;
            row.parent_outputs = job.row.parent_outputs;
            heir.enqueue(self.now);
        }
        Ok(())
    }

    /// Gives the dependencies of `job` to the stored job that takes its place.
    pub(super) fn hand_over_flow(&mut self, job: &Job, heir: &Job) -> RuleResult<()> {
        if !job.row.in_flow {
            return Ok(());
        }
        // A dead letter is only in a flow in the place of a job that failed. The heir's dependencies cannot be read, because
        // it has another ID each time that the transaction runs.
        if job.state() == JobState::Failed || job.row.source.is_some() {
            self.reopen_as_parent(job)?;
        }
        let sides = [Relation::Parents, Relation::Children];
        self.each(sides, |transaction, relation| transaction.relink(job, relation, Some(heir))).map(drop)
    }

    /// Removes the dependencies of a job that is being deleted. A failed job leaves its place to its dead letter,
    /// which holds it for a redrive but does not release any child itself.
    pub(super) fn leave_flow(&mut self, job: &Job) -> RuleResult<()> {
        if !job.row.in_flow && job.row.flow.is_none() {
            return Ok(());
        }
        let heir = self.dead_letter_of(job)?;
        // A dead letter waits for no parent, so it takes them only if none is left to count down.
        let parents =
            self.relink(job, Relation::Parents, heir.as_ref().filter(|_| job.row.pending_parents == 0));
        if let Some(heir) = &heir {
            let mut holder = heir.clone();
            let row = holder.edit();
            row.in_flow = true;
            row.flow = job.row.flow.clone();
            row.ended_before = job.row.ended_before;
            row.parent_outputs = job.row.parent_outputs;
            self.replace(heir, &holder)?;
        } else if job.row.blocking {
            self.end_as_parent(job)?;
            self.orphan_children(job)?;
        }
        self.relink(job, Relation::Children, heir.as_ref()).and(parents)
    }

    /// Starts the retention of a deleted parent's children. If its own retention has ended, theirs counts from their
    /// start time, because a chain would otherwise take one retention per job to expire.
    fn orphan_children(&mut self, parent: &Job) -> RuleResult<()> {
        let has_expired = parent.state() != JobState::Active && parent.delivery.expires_at <= self.now;
        let children = self.relatives(parent, Relation::Children)?.into_iter().filter(Job::is_blocked);
        let orphan = |transaction: &mut Self, child: Job| {
            transaction.orphan(&child, if has_expired { child.delivery.sent_at } else { transaction.now })
        };
        self.each(children, orphan).map(drop)
    }

    fn orphan(&mut self, child: &Job, since: Timestamp) -> RuleResult<()> {
        let until = child.row.start_at.max(since).plus(child.row.settings.retention.duration());
        self.keep_blocked(child, until.max(self.now))
    }

    pub(super) fn keep_blocked(&mut self, job: &Job, until: Timestamp) -> RuleResult<()> {
        let mut next = job.clone();
        next.edit().keep_until = self.core.jump.keep_until(until);
        next.enqueue(self.now);
        self.replace(job, &next)
    }

    /// Extends the retention of a blocked job, which has ended, to count from when a parent last could complete.
    /// Returns whether that keeps the job.
    pub(super) fn keep_for_parents(&mut self, job: &Job) -> RuleResult<bool> {
        let parents = self.open_parents(job)?;
        let last = self.each(&parents, Self::could_complete_at)?.into_iter().flatten().max();
        let last = last.or(self.batch_active_at(job)?);
        let until = last.map(|at| at.plus(job.row.settings.retention.duration()));
        let Some(until) = until.filter(|until| *until > self.now) else { return Ok(false) };
        self.keep_blocked(job, until).map(|()| true)
    }

    /// Postpones the clean-up of a finished job that its children or its batch need, by as long as they have needed it.
    /// Returns whether that keeps the job.
    pub(super) fn keep_for_dependents(&mut self, job: &Job) -> RuleResult<bool> {
        // They may be among the jobs that wait for its key.
        let blocks_key = job.is_fifo() && job.state() == JobState::Failed;
        if job.state() <= JobState::Active || blocks_key || planted!(ParentCleanedUpEarly) {
            return Ok(false);
        }
        let since = if job.row.in_flow {
            self.needed_by_children_since(job)?
        } else {
            self.needed_by_batch_since(job)?
        };
        let Some(since) = since else { return Ok(false) };
        let delay = self.now.since(since).clamp(RECHECK_MIN, RECHECK_MAX);
        let mut kept = job.clone();
        kept.delivery.expires_at = self.core.jump.keep_until(self.now.plus(delay));
        self.replace(job, &kept).map(|()| true)
    }

    fn needed_by_children_since(&mut self, job: &Job) -> RuleResult<Option<Timestamp>> {
        // A failed or cancelled child can be queued again. It keeps only a completed parent, because a cancelled chain
        // would otherwise be cleaned up one job at a time.
        let needs_it = |child: &Job| match child.state() {
            JobState::Completed => false,
            JobState::Cancelled | JobState::Failed => job.state() == JobState::Completed,
            _ => true,
        };
        Ok(self.relatives(job, Relation::Children)?.iter().any(needs_it).then_some(job.delivery.due_at))
    }

    /// Returns the last time at which a parent was queued or active, or its dead letter was.
    fn could_complete_at(&mut self, parent: &Job) -> RuleResult<Option<Timestamp>> {
        let copy = self.dead_letter_of(parent)?;
        let is_open = |job: &Job| job.state() <= JobState::Active && !self.has_expired(job);
        Ok(if is_open(parent) || copy.as_ref().is_some_and(is_open) {
            Some(self.now)
        } else {
            (parent.state() > JobState::Active).then_some(parent.delivery.due_at)
        })
    }

    fn open_parents(&mut self, job: &Job) -> RuleResult<Vec<Job>> {
        let mut parents = self.relatives(job, Relation::Parents)?;
        parents.retain(|parent| parent.state() != JobState::Completed && job.counts(parent));
        Ok(parents)
    }

    /// Returns what a blocked job waits for, preferably a parent that will not complete by itself.
    pub(crate) fn blocker(&mut self, job: &Job) -> RuleResult<Blocker> {
        if let Some(batch) = self.batch_before(job)? {
            return Ok(Blocker::Batch(batch));
        }
        let mut parents = self.open_parents(job)?;
        parents.retain(|parent| !self.has_expired(parent));
        let are_all_stored = parents.len() >= job.row.pending_parents as usize;
        let parent = parents.iter().max_by_key(|parent| parent.state()).filter(|_| are_all_stored);
        Ok(parent.map_or(Blocker::Gone, |parent| {
            Blocker::Parent(self.core.name_of(parent.queue.queue), parent.row.id, parent.state())
        }))
    }

    /// Returns the first of a queue's jobs that is [stuck](Job::is_stuck).
    pub(crate) fn first_stuck(&mut self, queue: QueueNumber) -> RuleResult<Option<Job>> {
        let prefix = JobKey::new(queue, "stuck", "");
        let first = self.refs(&prefix, None, CHILDREN_CHECKED)?;
        let jobs = self.each(first, |transaction, job| {
            let Some(job) = transaction.delivery(job.delivery)?.and_then(|row| transaction.job_of(row))
            else {
                return Ok(None);
            };
            Ok((job.is_stuck() && !transaction.is_batch_filling(&job)?).then_some(job))
        })?;
        Ok(jobs.into_iter().flatten().next())
    }

    /// `parent` is the job before it completed.
    pub(super) fn release_children(&mut self, parent: &Job, has_output: bool) -> RuleResult<()> {
        if !parent.row.blocking {
            return Ok(());
        }
        let outputs = u32::from(has_output || parent.row.output_error.is_some());
        let children = self.relatives(parent, Relation::Children)?;
        let release = |transaction: &mut Self, child: &Job| {
            let mut next = child.clone();
            next.edit().parent_outputs += outputs;
            transaction.count_down(child, next, child.counts(parent).into())
        };
        self.each(&children, release).map(drop)
    }

    /// Stores `next` in place of a child that has stopped waiting for some parents, and releases it if they were the last.
    fn count_down(&mut self, child: &Job, mut next: Job, parents: u32) -> RuleResult<()> {
        next.edit().pending_parents = child.row.pending_parents.saturating_sub(parents);
        if child.is_blocked() && next.row.pending_parents == 0 {
            self.start(&mut next, child.row.start_at.max(self.now));
        }
        self.replace(child, &next)
    }
}

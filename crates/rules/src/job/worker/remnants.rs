//! Remnants: work that may still be running although its attempt or call has ended.
//!
//! Invariant: a job that cleans up after another does not start beside a remnant of that job or of its descendants, for up to
//! [`STOPPING_MAX`]. Otherwise it could release a seat that the aborted step then takes. Such a job is a failure handler, a caller
//! that is about to get an error, or a flow's child or a batch's final job that runs despite a failure.
//!
//! A remnant begins with its own job. When any of its jobs ends, it gains those that follow from that end. Like the
//! [places](super::stopping) of aborted jobs, remnants are kept in memory only.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::stopping::CHECK_INTERVAL;
use super::{STOPPING_MAX, Watch, Worker, WorkerId};
use crate::apply::RuleResult;
use crate::id::{LeaseGeneration, QueueNumber, Sequence};
use crate::job::transaction::{Job, JobName, Tally, Transaction};
use crate::job::{JobId, JobQueueRow, JobRef, JobState, JobWhy};
use crate::planted;
use crate::state::{Core, Task};
use crate::time::Timestamp;

/// The most remnants. A call with a million children can have more, which then delay nothing.
const REMNANTS_MAX: usize = 100_000;
/// The most waiting jobs of a lane that a fetch steps over.
const SKIPPED_MAX: usize = 256;
/// How much earlier than the server's a worker's timer can end, since it may start when the fetch is sent.
const TIMER_LEAD: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Cause {
    /// The children of this call are being cancelled.
    Children(Sequence),
    /// The members that this batch has in this queue are being cancelled.
    Members(JobId, QueueNumber),
    /// The handler of an aborted job keeps the place with this queue and number.
    Aborted(QueueNumber, u64),
    /// A handler has timed out in this worker.
    TimedOut(WorkerId, JobName),
}

impl Cause {
    const FIRST: Self = Self::Children(Sequence(0));
}

#[derive(Debug)]
struct Remnant {
    since: Timestamp,
    why: Option<JobWhy>,
    /// After a timeout, whether the worker's last watch was without the handler.
    is_unlisted: bool,
    jobs: BTreeSet<JobName>,
}

#[derive(Debug, Default)]
pub(crate) struct Remnants {
    by_cause: BTreeMap<Cause, Remnant>,
    by_job: BTreeSet<(JobName, Cause)>,
}

/// A job that follows from the end of another.
#[derive(Debug)]
struct Follower {
    ended: JobName,
    job: JobName,
    /// The cancellation of several jobs, if the ended one can be among them.
    pass: Option<Cause>,
}

/// The effects of a transaction on remnants.
#[derive(Debug, Default)]
pub(crate) struct RemnantChanges {
    /// The calls that begin to cancel their children, each with its parent.
    pub(in crate::job) passes_begun: Vec<(Sequence, JobName)>,
    /// The calls that have none left to cancel.
    pub(in crate::job) passes_ended: Vec<(Sequence, JobName)>,
    /// The batches that begin to cancel their members in a queue, each with its final job.
    pub(in crate::job) batches_cancelled: Vec<(JobId, QueueNumber, JobName)>,
    followers: Vec<Follower>,
}

impl Remnants {
    fn causes(&self, job: JobName) -> impl Iterator<Item = Cause> {
        let from = self.by_job.range((job, Cause::FIRST)..);
        from.take_while(move |(name, _)| *name == job).map(|(_, cause)| *cause)
    }

    pub(in crate::job) fn has(&self, job: JobName) -> bool {
        self.causes(job).next().is_some() && !planted!(CleanUpBesideHandler)
    }

    pub(in crate::job) fn has_pass(&self, call: Sequence) -> bool {
        self.by_cause.contains_key(&Cause::Children(call))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_cause.is_empty()
    }

    /// Returns the handler for which a job waits.
    pub(in crate::job) fn why(&self, job: JobName) -> Option<JobWhy> {
        self.causes(job).find_map(|cause| self.by_cause.get(&cause)?.why.clone())
    }

    pub(in crate::job) fn explains(&self, why: &JobWhy) -> bool {
        self.by_cause.values().any(|remnant| remnant.why.as_ref() == Some(why))
    }

    fn add_job(&mut self, cause: Cause, job: JobName) {
        if let Some(remnant) = self.by_cause.get_mut(&cause) {
            remnant.jobs.insert(job);
            self.by_job.insert((job, cause));
        }
    }

    fn add_follower(&mut self, Follower { ended, job, pass }: Follower) {
        let causes: Vec<_> = self.causes(ended).collect();
        if causes.is_empty() {
            return;
        }
        // Those that wait for children or members to be cancelled go on to wait for the remnants of each.
        let pass = pass.and_then(|pass| self.by_cause.get(&pass));
        let jobs: Vec<_> = pass.into_iter().flat_map(|pass| &pass.jobs).copied().chain([job]).collect();
        for cause in causes {
            jobs.iter().for_each(|job| self.add_job(cause, *job));
        }
    }
}

impl Core {
    pub(super) fn begin_remnant(&mut self, cause: Cause, job: JobName, why: Option<JobWhy>) {
        let remnants = &mut self.jobs.remnants;
        let now = self.environment.stamp;
        if remnants.by_cause.len() >= REMNANTS_MAX {
            return;
        }
        let jobs = remnants.by_cause.remove(&cause).map(|earlier| earlier.jobs).unwrap_or_default();
        remnants.by_cause.insert(cause, Remnant { since: now, why, is_unlisted: false, jobs });
        remnants.add_job(cause, job);
        self.tasks.add_at(Task::Stopping, now.plus(CHECK_INTERVAL));
    }

    pub(super) fn end_remnant(&mut self, cause: Cause) {
        let Some(remnant) = self.jobs.remnants.by_cause.remove(&cause) else { return };
        for job in remnant.jobs {
            self.jobs.remnants.by_job.remove(&(job, cause));
            self.recheck_fetches(job.0);
        }
    }

    pub(in crate::job) fn note_members_cancelled(&mut self, batch: JobId, queue: QueueNumber) {
        self.end_remnant(Cause::Members(batch, queue));
    }

    /// Applies a transaction's changes, after its tallies have begun the remnants of handlers.
    pub(in crate::job) fn update_remnants(&mut self, changes: RemnantChanges) {
        for (call, parent) in changes.passes_begun {
            self.begin_remnant(Cause::Children(call), parent, None);
        }
        for (batch, queue, final_job) in changes.batches_cancelled {
            self.begin_remnant(Cause::Members(batch, queue), final_job, None);
        }
        changes.followers.into_iter().for_each(|follower| self.jobs.remnants.add_follower(follower));
        for (call, (queue, _)) in changes.passes_ended {
            self.end_remnant(Cause::Children(call));
            self.recheck_fetches(queue);
        }
    }

    /// Makes the worker of an attempt that has timed out renew its watch, which lists the handler if it still runs.
    pub(in crate::job) fn note_timed_out(&mut self, worker: &Worker, job: JobName) {
        if self.hears_cancellations(worker.id, job.0, self.environment.stamp) {
            self.begin_remnant(
                Cause::TimedOut(worker.id, job),
                job,
                Some(JobWhy::Stopping(worker.name(), job.1)),
            );
            self.jobs.roster.interrupt(worker.id);
        }
    }

    /// Notes which of a worker's handlers that have timed out are still running.
    pub(super) fn note_listed_handlers(&mut self, watch: &Watch, now: Timestamp) {
        let first = Cause::TimedOut(watch.worker.id, (QueueNumber(0), Default::default()));
        let own = self.jobs.remnants.by_cause.range(first..).map_while(|(cause, _)| match cause {
            Cause::TimedOut(worker, job) if *worker == watch.worker.id => Some((*cause, *job)),
            _ => None,
        });
        for (cause, (queue, id)) in own.collect::<Vec<_>>() {
            let mut watched = watch.queues.iter().filter(|entry| self.number_of(&entry.queue) == Some(queue));
            let is_unlisted = !watched.any(|entry| entry.stopping.contains(&id));
            self.jobs.remnants.by_cause.entry(cause).and_modify(|remnant| remnant.is_unlisted = is_unlisted);
            if self.has_remnant_ended(cause, now) {
                self.end_remnant(cause);
            }
        }
    }

    pub(super) fn end_overdue_remnants(&mut self, now: Timestamp) {
        let causes = self.jobs.remnants.by_cause.keys().copied();
        for cause in causes.filter(|cause| self.has_remnant_ended(*cause, now)).collect::<Vec<_>>() {
            self.end_remnant(cause);
        }
    }

    fn has_remnant_ended(&self, cause: Cause, now: Timestamp) -> bool {
        let Some(remnant) = self.jobs.remnants.by_cause.get(&cause) else { return true };
        let age = now.since(remnant.since);
        let Cause::TimedOut(worker, (queue, _)) = cause else { return age >= STOPPING_MAX };
        // The first watch may have been sent before the timeout.
        remnant.is_unlisted && age >= CHECK_INTERVAL
            || age >= STOPPING_MAX
            || !self.hears_cancellations(worker, queue, now)
    }
}

impl Transaction<'_> {
    /// Makes a job wait for the remnants of one that is ending.
    pub(in crate::job) fn follow_end(&mut self, ended: JobName, job: JobName) {
        self.writes.remnants.followers.push(Follower { ended, job, pass: None });
    }

    /// The same for the parent of a call.
    pub(in crate::job) fn follow_child(&mut self, child: JobName, call: Sequence, parent: JobName) {
        let pass = Some(Cause::Children(call));
        self.writes.remnants.followers.push(Follower { ended: child, job: parent, pass });
    }

    /// The same for the final job of a batch.
    pub(in crate::job) fn follow_member(&mut self, member: JobName, batch: JobId, final_job: JobName) {
        let pass = Some(Cause::Members(batch, member.0));
        self.writes.remnants.followers.push(Follower { ended: member, job: final_job, pass });
    }

    /// Notes that the handler of a failing attempt may still be running, if its time is up.
    pub(in crate::job) fn note_if_timed_out(&mut self, job: &Job) {
        let deadline = job.delivery.leased_at.plus(job.row.settings.expire_in.duration());
        if job.state() == JobState::Active
            && (job.has_timed_out || self.now.plus(TIMER_LEAD) >= deadline)
            && let Some(worker) = self.core.jobs.holders.worker_of(job.delivery.sequence)
        {
            self.tally(job.queue.queue, Tally::TimedOut(worker.clone(), job.row.id));
        }
    }

    /// Returns whether a due job has to wait for a remnant. One that has run before waits only for those of its children.
    pub(in crate::job) fn awaits_remnant(&mut self, job: &Job) -> RuleResult<bool> {
        if job.row.has_calls() {
            return self.has_ending_call(job);
        }
        Ok(job.delivery.lease_generation == LeaseGeneration::default()
            && self.core.jobs.remnants.has(job.name()))
    }

    /// If the head of a lane waits for a remnant, returns the first job behind it that does not.
    pub(in crate::job) fn overtaking(
        &mut self,
        queue: &Arc<JobQueueRow>,
        head: JobRef,
    ) -> RuleResult<Option<JobRef>> {
        if self.core.jobs.remnants.is_empty() {
            return Ok(None);
        }
        let Some(head) = self.load(queue, head)?.filter(|head| head.is_due() && !head.is_fifo()) else {
            return Ok(None);
        };
        let Some(lane) = head.lane() else { return Ok(None) };
        if !self.awaits_remnant(&head)? {
            return Ok(None);
        }
        for follower in self.refs(&lane, Some(head.place()), SKIPPED_MAX)? {
            if let Some(job) = self.load(queue, follower)?
                && !self.awaits_remnant(&job)?
            {
                return Ok(Some(follower));
            }
        }
        Ok(None)
    }
}

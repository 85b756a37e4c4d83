//! Runs job work: clients' commands, waiting fetches and timed work.
//!
//! The rules are written against a [`Transaction`], which buffers its writes. If it reads something that is not
//! cached, it is discarded, and its task runs again when the rows arrive. Nothing is ever applied in part.
//!
//! A job's delivery changes only here. Plain commands that would change one are rejected, and the core's timed work
//! hands job queues to tasks.

use std::sync::Arc;
use std::time::Duration;

use crate::apply::{Step, Stop};
use crate::command::WaiterId;
use crate::id::QueueNumber;
use crate::job::transaction::Transaction;
use crate::job::{JobCommand, JobOutcome, JobQueueRow, Policy};
use crate::outcome::Rejection;
use crate::stamp::Stamp;
use crate::state::Core;

/// How long a call waits for the background work that would complete its result.
const BACKGROUND_WAIT: Duration = Duration::from_secs(2);

impl Core {
    /// Returns `None` for a command that waits.
    pub(crate) fn dispatch_job(
        &mut self,
        id: WaiterId,
        command: &JobCommand,
        stamp: &Stamp,
    ) -> Step<Option<JobOutcome>> {
        let outcome = match command {
            JobCommand::AddToBatch(batch, add) => self.transact(stamp, |own| own.add_to_batch(*batch, add)),
            JobCommand::AwaitCancellation(batch) => self.await_cancellation(id, *batch, stamp),
            JobCommand::BlockedKeys(queue, after, limit) => {
                self.transact(stamp, |own| own.blocked_keys(queue, after.as_deref(), *limit))
            }
            JobCommand::CancelBatch(batch) => self.cancel_batch(*batch, stamp),
            JobCommand::Commit(steps) => self.transact(stamp, |own| own.run_steps(steps)),
            JobCommand::CreateBatch(new, add) => self.transact(stamp, |own| own.create_batch(new, add)),
            JobCommand::CreateQueue(name, policy, change) => {
                self.create_job_queue(name, *policy, change, stamp)
            }
            JobCommand::DeleteSchedule(queue, key) => self.delete_schedule(queue, key, stamp),
            JobCommand::Fetch(queue, fetch) => {
                return self.begin_fetch(id, queue, fetch, stamp).map(|()| None);
            }
            JobCommand::Find(queue, find) => self.transact(stamp, |own| own.find(queue, find)),
            JobCommand::FirstFlows(ranges) => self.transact(stamp, |own| own.first_flows(ranges)),
            JobCommand::Flow(jobs) => self.transact(stamp, |own| own.send_flow(jobs)),
            JobCommand::GetBatch(batch) => self
                .transact(stamp, |own| own.get_batch(*batch))
                .map(|view| JobOutcome::Batch(Box::new(view), Vec::new())),
            JobCommand::GetFlow(flow) => self.transact(stamp, |own| own.flow_members(*flow)),
            JobCommand::GetQueue(name) => self.get_job_queue(name, stamp),
            JobCommand::GroupWaits(name, groups) => self.group_waits(name, groups, stamp),
            JobCommand::Hold(name, until) => self.hold_job_queue(name, *until, stamp),
            JobCommand::ListBatches(after, limit) => {
                self.transact(stamp, |own| own.list_batches(*after, *limit))
            }
            JobCommand::ListGroups(name, after, limit) => {
                self.list_groups(id, name, after.as_deref(), *limit, stamp)
            }
            JobCommand::ListQueues(after, limit) => self.list_job_queues(after.as_deref(), *limit, stamp),
            JobCommand::ListSchedules(queue, after, limit) => {
                Ok(self.list_schedules(queue.as_deref(), after.as_deref(), *limit))
            }
            JobCommand::PauseSchedule(queue, key, paused) => self.pause_schedule(queue, key, *paused, stamp),
            JobCommand::Publish(event, job) => self.transact(stamp, |own| own.publish(event, job)),
            JobCommand::Purge(queue, find) => self.transact(stamp, |own| own.purge(queue, find)),
            JobCommand::PutSchedule(..) if self.space_exhausted => Err(Rejection::StorageFull.into()),
            JobCommand::PutSchedule(queue, spec) => self.put_schedule(queue, spec, stamp),
            JobCommand::Redrive(queue, redrive) => self.transact(stamp, |own| own.redrive(queue, redrive)),
            JobCommand::Related(queue, job, relation, page) => {
                self.transact(stamp, |own| own.related(queue, *job, *relation, page.as_ref()))
            }
            JobCommand::Report(queue, report) => self.transact(stamp, |own| own.report(queue, report)),
            JobCommand::Samples(name, from, to, limit) => {
                self.transact(stamp, |own| own.samples(name, *from, *to, *limit))
            }
            JobCommand::Search(search) => self.search(id, search, stamp),
            JobCommand::Send(queue, jobs) => self.transact(stamp, |own| own.send(queue, jobs)),
            JobCommand::SendAfter(queue, jobs, after) => {
                self.transact(stamp, |own| own.send_after(queue, jobs, *after))
            }
            JobCommand::Settle(queue, settle) => self.transact(stamp, |own| own.settle(queue, settle)),
            JobCommand::SettleEach(jobs) => self.transact(stamp, |own| own.settle_each(jobs)),
            JobCommand::Subscribe(queue, event, wanted) => self.subscribe_queue(queue, event, *wanted, stamp),
            JobCommand::Supervise(supervise) => self.supervise(id, supervise, stamp),
            JobCommand::Update(queue, update) => self.transact(stamp, |own| own.update(queue, update)),
            JobCommand::UpdateQueue(name, change) => self.update_job_queue(name, change, stamp),
            JobCommand::Wait(queue, job, wait) => return self.wait_for_job(id, queue, *job, *wait, stamp),
        };
        outcome.map(Some)
    }

    /// Runs a client's `work` and applies its writes, unless it lacks rows, is rejected or adds data for which there is
    /// no space.
    pub(crate) fn transact<T>(
        &mut self,
        stamp: &Stamp,
        work: impl FnOnce(&mut Transaction<'_>) -> Step<T>,
    ) -> Step<T> {
        self.maintain(stamp, |own| {
            let value = work(own)?;
            if own.core.space_exhausted && own.writes.add_data() {
                return Err(Rejection::StorageFull.into());
            }
            Ok(value)
        })
    }

    /// Runs background work like `transact`, but whatever the free space.
    pub(super) fn maintain<T>(
        &mut self,
        stamp: &Stamp,
        work: impl FnOnce(&mut Transaction<'_>) -> Step<T>,
    ) -> Step<T> {
        let mut transaction = Transaction::new(self, stamp);
        let result = work(&mut transaction).and_then(|value| transaction.write_batches().map(|()| value));
        let writes = transaction.finish()?;
        let value = result?;
        self.commit_jobs(writes, stamp);
        Ok(value)
    }

    /// Returns what background work would return, without applying its writes.
    pub(super) fn rehearse<T>(
        &self,
        stamp: &Stamp,
        work: impl FnOnce(&mut Transaction<'_>) -> Step<T>,
    ) -> Result<T, Stop> {
        let mut transaction = Transaction::new(self, stamp);
        let result = work(&mut transaction);
        transaction.finish().and(result)
    }

    /// Makes a call run again after the next background work, unless it has waited long enough or that work cannot run.
    pub(super) fn wait_for_background(&self, call: WaiterId, stamp: &Stamp) -> Step<()> {
        let is_recent =
            self.tasks.calls.get(&call).is_some_and(|(_, at)| stamp.now.since(*at) < BACKGROUND_WAIT);
        if is_recent && !self.space_exhausted { Err(Stop::Watch) } else { Ok(()) }
    }

    pub(super) fn job_queue(&self, name: &str) -> Result<&Arc<JobQueueRow>, Rejection> {
        let number = self.existing(name)?;
        self.jobs
            .queues
            .get(&number)
            .ok_or_else(|| Rejection::Unsuited { name: name.into(), wanted: "a job queue" })
    }

    /// Returns the policy of the job queue with this name.
    #[must_use]
    pub fn policy_of(&self, name: &str) -> Option<Policy> {
        self.job_queue(name).ok().map(|queue| queue.policy)
    }

    pub(crate) fn name_of(&self, queue: QueueNumber) -> Box<str> {
        self.queues.get(&queue).map(|queue| queue.row.name.clone()).unwrap_or_default()
    }

    /// Rejects a plain command that would change a job without updating its indexes.
    pub(crate) fn refuse_job_queue(&self, name: &str) -> Result<(), Rejection> {
        if self.jobs.queues.is_empty() || self.job_queue(name).is_err() {
            return Ok(());
        }
        Err(Rejection::Unsuited {
            name: name.into(),
            wanted: "a plain queue (use the job API for a job queue)",
        })
    }
}

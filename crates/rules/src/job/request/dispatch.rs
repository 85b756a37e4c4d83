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
use crate::job::{JobCommand as C, JobCommand, JobOutcome, JobQueueRow, Policy};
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
        let mut transact = |rule: &dyn Fn(&mut Transaction<'_>) -> _| self.transact(stamp, rule);
        let outcome = match command {
            C::AddToBatch(batch, add) => transact(&|transaction| transaction.add_to_batch(*batch, add)),
            C::AwaitBacklogs(queues) => self.await_backlogs(id, queues, stamp),
            C::AwaitCancellation(batch) => self.await_cancellation(id, *batch, stamp),
            C::BlockedKeys(queue, after, limit) => {
                transact(&|transaction| transaction.blocked_keys(queue, after.as_deref(), *limit))
            }
            C::Call(queue, new) => transact(&|transaction| transaction.call(queue, new)),
            C::CancelBatch(batch) => self.cancel_batch(*batch, stamp),
            C::Children(queue, query) => transact(&|transaction| transaction.list_children(queue, query)),
            C::Commit(steps) => transact(&|transaction| transaction.run_steps(steps)),
            C::CreateBatch(new, add) => transact(&|transaction| transaction.create_batch(new, add)),
            C::CreateQueue(name, policy, change) => self.create_job_queue(name, *policy, change, stamp),
            C::Declare(declare) => self.declare_queues(declare, stamp),
            C::DeleteSchedule(queue, key) => self.delete_schedule(queue, key, stamp),
            C::Fetch(queue, fetch) => return self.begin_fetch(id, queue, fetch, stamp).map(|()| None),
            C::Find(queue, find) => transact(&|transaction| transaction.find(queue, find)),
            C::FirstFlows(ranges) => transact(&|transaction| transaction.first_flows(ranges)),
            C::Flow(jobs) => transact(&|transaction| transaction.send_flow(jobs)),
            C::Follow(jobs, wait) => return self.follow_jobs(id, jobs, *wait, stamp),
            C::GetBatch(batch) => transact(&|transaction| transaction.show_batch(*batch)),
            C::GetFlow(flow) => transact(&|transaction| transaction.flow_members(*flow)),
            C::GetQueue(name) => self.get_job_queue(name, stamp),
            C::GroupWaits(name, groups) => self.group_waits(name, groups, stamp),
            C::Hold(name, until) => self.hold_job_queue(name, *until, stamp),
            C::Linger(queue, job, span) => transact(&|transaction| transaction.linger(queue, *job, *span)),
            C::ListBatches(after, limit) => transact(&|transaction| transaction.list_batches(*after, *limit)),
            C::ListGroups(name, after, limit) => self.list_groups(id, name, after.as_deref(), *limit, stamp),
            C::ListQueues(after, limit) => self.list_job_queues(after.as_deref(), *limit, stamp),
            C::ListSchedules(queue, after, limit) => {
                Ok(self.list_schedules(queue.as_deref(), after.as_deref(), *limit))
            }
            C::PauseSchedule(queue, key, paused) => self.pause_schedule(queue, key, *paused, stamp),
            C::Publish(event, job) => transact(&|transaction| transaction.publish(event, job)),
            C::Purge(queue, find) => transact(&|transaction| transaction.purge(queue, find)),
            C::PutSchedule(queue, spec) => self.put_schedule(queue, spec, stamp),
            C::Redrive(queue, redrive) => transact(&|transaction| transaction.redrive(queue, redrive)),
            C::Related(queue, job, relation, page) => {
                transact(&|transaction| transaction.related(queue, *job, *relation, page.as_ref()))
            }
            C::Report(queue, report) => transact(&|transaction| transaction.report(queue, report)),
            C::Samples(name, from, to, limit) => {
                transact(&|transaction| transaction.samples(name, *from, *to, *limit))
            }
            C::Search(search) => self.search(id, search, stamp),
            C::Send(queue, jobs) => transact(&|transaction| transaction.send(queue, jobs)),
            C::SendAfter(queue, jobs, after) => {
                transact(&|transaction| transaction.send_after(queue, jobs, *after))
            }
            C::Settle(queue, settle) => transact(&|transaction| transaction.settle(queue, settle)),
            C::SettleEach(jobs) => transact(&|transaction| transaction.settle_each(jobs)),
            C::Signal(queue, new) => transact(&|transaction| transaction.signal(queue, new)),
            C::Steps(name, job, at) => transact(&|transaction| transaction.list_steps(name, *job, *at)),
            C::StoreSteps(queue, steps) => transact(&|transaction| transaction.store_steps(queue, steps)),
            C::Subscribe(queue, event, wanted) => self.subscribe_queue(queue, event, *wanted, stamp),
            C::Supervise(supervise) => self.supervise(id, supervise, stamp),
            C::Update(queue, update) => transact(&|transaction| transaction.update(queue, update)),
            C::UpdateQueue(name, change) => self.update_job_queue(name, change, stamp),
            C::Wait(queue, job, wait) => return self.wait_for_job(id, queue, *job, *wait, stamp),
            C::Wake(name, id, step) => transact(&|transaction| transaction.wake(name, *id, step.as_deref())),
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
        self.maintain(stamp, |transaction| {
            let value = work(transaction)?;
            if transaction.core.space_exhausted && transaction.writes.add_data() {
                return Err(Rejection::StorageFull.into());
            }
            Ok(value)
        })
    }

    /// Runs background work like `transact`, but whatever the free space.
    pub(in crate::job) fn maintain<T>(
        &mut self,
        stamp: &Stamp,
        work: impl FnOnce(&mut Transaction<'_>) -> Step<T>,
    ) -> Step<T> {
        let mut transaction = Transaction::new(self, stamp);
        let result = work(&mut transaction).and_then(|value| {
            transaction.write_batches()?;
            transaction.write_calls().map(|()| value)
        });
        let charge = transaction.charge;
        let finished = transaction.finish();
        if let Err(Stop::Needs(_)) = finished {
            self.tasks.memory.acquire(charge.peak())?;
        }
        let writes = finished?;
        let value = result?;
        self.tasks.memory.acquire(charge.kept())?;
        self.tasks.memory.spend(charge.kept());
        self.commit_jobs(writes, stamp);
        Ok(value)
    }

    /// Returns what background work would return, without applying its writes.
    pub(in crate::job) fn rehearse<T>(
        &self,
        stamp: &Stamp,
        work: impl FnOnce(&mut Transaction<'_>) -> Step<T>,
    ) -> Result<T, Stop> {
        let mut transaction = Transaction::new(self, stamp);
        let result = work(&mut transaction);
        transaction.finish().and(result)
    }

    /// Makes a call run again after the next background work, unless it has waited long enough or that work cannot run.
    pub(in crate::job) fn wait_for_background(&self, call: WaiterId, stamp: &Stamp) -> Step<()> {
        let is_recent =
            self.tasks.calls.get(&call).is_some_and(|(_, at)| stamp.now.since(*at) < BACKGROUND_WAIT);
        if is_recent && !self.space_exhausted { Err(Stop::Watch) } else { Ok(()) }
    }

    pub(in crate::job) fn job_queue(&self, name: &str) -> Result<&Arc<JobQueueRow>, Rejection> {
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

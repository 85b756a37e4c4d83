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
use crate::job::fetch::rate::holds::HoldScope;
use crate::job::transaction::Transaction;
use crate::job::{JobCommand as C, JobCommand, JobOutcome, JobQueueRow};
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
        self.check_costs(command)?;
        let mut transact = |rule: &dyn Fn(&mut Transaction<'_>) -> _| self.transact(stamp, rule);
        let outcome = match command {
            C::AddToBatch(batch, add) => transact(&|txn| txn.add_to_batch(*batch, add)),
            C::AwaitBacklogs(queues) => self.await_backlogs(id, queues, stamp),
            C::AwaitCancellation(batch) => self.await_cancellation(id, *batch, stamp),
            C::BlockedKeys(name, from, max) => transact(&|txn| txn.blocked_keys(name, from.as_deref(), *max)),
            C::Call(queue, new) => transact(&|txn| txn.call(queue, new)),
            C::CancelBatch(batch) => self.cancel_batch(*batch, stamp),
            C::Children(queue, query) => transact(&|txn| txn.list_children(queue, query)),
            C::CloseBreaker(name, group) => self.close_breaker(name, group.as_deref(), stamp),
            C::Commit(steps) => transact(&|txn| txn.run_steps(steps)),
            C::CreateBatch(new, add) => transact(&|txn| txn.create_batch(new, add)),
            C::CreateQueue(name, policy, change) => self.create_job_queue(name, *policy, change, stamp),
            C::Declare(declare) => self.declare_queues(declare, stamp),
            C::DeleteLimit(name) => self.delete_limit(name),
            C::DeleteSchedule(queue, key) => self.delete_schedule(queue, key, stamp),
            C::Fetch(queue, fetch) => return self.begin_fetch(id, queue, fetch, stamp).map(|()| None),
            C::Find(queue, find) => transact(&|txn| txn.find(queue, find)),
            C::FirstFlows(ranges) => transact(&|txn| txn.first_flows(ranges)),
            C::Flow(jobs) => transact(&|txn| txn.send_flow(jobs)),
            C::Follow(jobs, wait) => return self.follow_jobs(id, jobs, *wait, stamp),
            C::GetBatch(batch) => transact(&|txn| txn.show_batch(*batch)),
            C::GetFlow(flow) => transact(&|txn| txn.flow_members(*flow)),
            C::GetLimit(name) => self.get_limit(name, stamp),
            C::GetQueue(name) => self.get_job_queue(name, stamp),
            C::GroupWaits(name, groups) => self.group_waits(name, groups, stamp),
            C::Hold(name, until) => self.hold_job_queue(name, HoldScope::Queue, *until, stamp),
            C::HoldGroup(name, group, end) => self.hold_job_queue(name, HoldScope::Group(group), *end, stamp),
            C::HoldLimit(name, group, until) => self.hold_limit(name, group.as_deref(), *until, stamp),
            C::HoldLimitOf(name, until) => self.hold_job_queue(name, HoldScope::Limit, *until, stamp),
            C::Linger(queue, job, span) => transact(&|txn| txn.linger(queue, *job, *span)),
            C::ListBatches(after, limit) => transact(&|txn| txn.list_batches(*after, *limit)),
            C::ListGroups(name, after, limit) => self.list_groups(id, name, after.as_deref(), *limit, stamp),
            C::ListLimits => self.list_limits(stamp),
            C::ListQueues(after, limit) => self.list_job_queues(after.as_deref(), *limit, stamp),
            C::ListSchedules(of, from, max) => Ok(self.list_schedules(of.as_deref(), from.as_deref(), *max)),
            C::PauseSchedule(queue, key, paused) => self.pause_schedule(queue, key, *paused, stamp),
            C::Publish(event, job, seed) => transact(&|txn| txn.publish(event, job, *seed)),
            C::Purge(queue, find) => transact(&|txn| txn.purge(queue, find)),
            C::PutLimit(name, settings) => self.put_limit(name, *settings, stamp),
            C::PutSchedule(queue, spec) => self.put_schedule(queue, spec, stamp),
            C::Redrive(queue, redrive) => transact(&|txn| txn.redrive(queue, redrive)),
            C::Related(name, id, side, at) => transact(&|txn| txn.related(name, *id, *side, at.as_ref())),
            C::Report(queue, report) => transact(&|txn| txn.report(queue, report)),
            C::Samples(name, from, to, limit) => transact(&|txn| txn.samples(name, *from, *to, *limit)),
            C::Search(search) => self.search(id, search, stamp),
            C::Send(queue, jobs) => transact(&|txn| txn.send(queue, jobs)),
            C::SendAfter(queue, jobs, after) => transact(&|txn| txn.send_after(queue, jobs, *after)),
            C::Settle(queue, settle) => transact(&|txn| txn.settle(queue, settle)),
            C::SettleEach(jobs) => transact(&|txn| txn.settle_each(jobs)),
            C::Signal(queue, new) => transact(&|txn| txn.signal(queue, new)),
            C::Steps(name, job, at) => transact(&|txn| txn.list_steps(name, *job, *at)),
            C::StoreSteps(queue, steps) => transact(&|txn| txn.store_steps(queue, steps)),
            C::Subscribe(queue, event, wanted) => self.subscribe_queue(queue, event, *wanted, stamp),
            C::Supervise(supervise) => self.supervise(id, supervise, stamp),
            C::Update(queue, update) => transact(&|txn| txn.update(queue, update)),
            C::UpdateQueue(name, change) => self.update_job_queue(name, change, stamp),
            C::Wait(queue, job, wait) => return self.wait_for_job(id, queue, *job, *wait, stamp),
            C::Wake(name, id, step) => transact(&|txn| txn.wake(name, *id, step.as_deref())),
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
            transaction.write_unblocked_keys()?;
            transaction.write_calls().map(|()| value)
        });
        let charge = transaction.charge;
        let damaged = std::mem::take(&mut transaction.damaged_journals);
        let finished = transaction.finish();
        if let Err(Stop::Needs(_)) = finished {
            self.tasks.memory.acquire(charge.peak())?;
        }
        let writes = finished?;
        self.quarantine_journals(damaged);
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

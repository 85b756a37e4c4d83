//! Runs job work: clients' commands, waiting fetches and timed work.
//!
//! The rules are written against a [`Transaction`], which buffers its writes. If it reads something that is not
//! cached, it is discarded, and its task runs again when the rows arrive. Nothing is ever applied in part.
//!
//! A job's delivery changes only here. Plain commands that would change one are rejected, and the core's timed work
//! hands job queues to tasks.

mod cancel_all;
mod check;
mod commit;
mod dead_letters;
mod due;
mod edit;
mod evidence;
mod fetch;
mod find;
mod flow;
mod grace;
mod health;
mod history;
mod index;
mod intake;
mod notify;
mod occurrences;
mod queues;
mod redrive;
mod sample;
mod schedules;
mod send;
mod serve;
mod settle;
mod steps;
mod transaction;
mod update;
mod watch;
mod workers;

use std::sync::Arc;

use crate::change::RowKey;
use crate::command::WaiterId;
use crate::id::QueueNumber;
use crate::job::{JobCommand, JobOutcome, JobQueueRow, JobRejection};
use crate::outcome::Rejection;
use crate::stamp::Stamp;
use crate::state::{Core, Task};
pub(super) use check::check_span;
pub(super) use history::error_in;
use transaction::Transaction;
pub(super) use transaction::{Halt, Step};

/// The reason a task has not finished.
#[derive(Debug)]
pub(super) enum Unfinished {
    /// It needs these rows.
    Needs(Vec<RowKey>),
    /// It has reached its work limit for this batch.
    Yield,
    /// It waits for other work.
    Watch,
}

impl Core {
    /// Runs the job work that can proceed. Call it after a batch's commands and before [`Core::seal`].
    pub fn run_jobs(&mut self, stamp: &Stamp) {
        self.set_stamp(stamp);
        self.add_timed_job_tasks(stamp);
        self.jobs.tasks.resume_yielded();
        self.run_job_tasks(stamp);
        self.jobs.tasks.resume_watching();
        self.run_job_tasks(stamp);
        self.end_watches(stamp.now);
        self.forget_abandoned(stamp.now);
        self.run_alerts(stamp);
    }

    fn add_timed_job_tasks(&mut self, stamp: &Stamp) {
        while let Some(&(deadline, queue, call)) = self.jobs.deadlines.first()
            && deadline <= stamp.now
        {
            self.jobs.end_deadline(deadline, queue, call);
        }
        if self.jobs.next_occurrence().is_some_and(|at| at <= stamp.now) {
            self.jobs.tasks.add(Task::Schedules);
        }
        if self.jobs.statistics.due_at.is_some_and(|at| at <= stamp.now) {
            self.jobs.tasks.add(Task::Sample);
        }
    }

    fn run_job_tasks(&mut self, stamp: &Stamp) {
        while let Some(task) = self.jobs.tasks.next() {
            match self.run_job_task(task, stamp) {
                Ok(()) => self.jobs.tasks.finish(task),
                Err(Unfinished::Needs(rows)) => {
                    self.pin_caches(task);
                    self.jobs.tasks.wait_for(task, rows);
                }
                Err(Unfinished::Yield) => self.jobs.tasks.yield_to_next_batch(task),
                Err(Unfinished::Watch) => self.jobs.tasks.watch(task),
            }
            if let Task::Due(queue) = task {
                self.refresh_wake(queue);
                self.jobs.recheck_waiters(queue);
            }
            self.serve_changed_queues(stamp);
        }
    }

    fn pin_caches(&mut self, task: Task) {
        self.jobs.tasks.pin(task, (self.jobs.entries.serial(), self.rows.serial()));
    }

    fn run_job_task(&mut self, task: Task, stamp: &Stamp) -> Result<(), Unfinished> {
        match task {
            Task::Cancel(_) | Task::Schedules if self.space_exhausted => Err(Unfinished::Watch),
            Task::Call(id) => self.run_job_call(id, stamp),
            Task::Cancel(queue) => self.cancel_queued_jobs(queue, stamp),
            Task::Due(queue) => self.run_due_jobs(queue, stamp),
            Task::Expire => self.expire_jobs(stamp),
            Task::History => match self.write_pending_histories() {
                reads if reads.is_empty() => Ok(()),
                reads => Err(Unfinished::Needs(reads)),
            },
            Task::Intake => Ok(()),
            Task::Quarantine => self.run_quarantine(stamp),
            Task::Sample => self.sample_changed(stamp),
            Task::Schedules => self.fire_schedules(stamp),
            Task::Serve(queue) if self.awaits_batch(queue) => self.serve_batches(queue, stamp),
            Task::Serve(queue) => self.serve_fetches(queue, stamp),
            Task::Sweep => self.sweep_job_entries(stamp),
            Task::Undo => self.undo_job_leases(stamp),
            Task::Wake(queue) => self.wake_workers(queue, stamp),
        }
    }

    /// Returns whether the calls that wait on a queue want batches. Those on one queue are all of one kind.
    fn awaits_batch(&self, queue: QueueNumber) -> bool {
        let mut calls = self.jobs.fetches_on(queue).filter_map(|(id, _)| self.jobs.calls.get(&id));
        calls.next().is_some_and(|(command, _)| command.batch_lease().is_some())
    }

    fn run_job_call(&mut self, id: WaiterId, stamp: &Stamp) -> Result<(), Unfinished> {
        let Some((command, _)) = self.jobs.calls.get(&id) else { return Ok(()) };
        let command = Arc::clone(command);
        let outcome = match self.dispatch_job(id, &command, stamp) {
            Ok(Some(outcome)) => outcome,
            Ok(None) => return Ok(()),
            Err(Halt::Rejected(rejection)) => JobOutcome::Rejected(rejection),
            Err(Halt::Unfinished(unfinished)) => return Err(unfinished),
        };
        self.jobs.answer(id, outcome);
        Ok(())
    }

    /// Returns `None` for a fetch or a watch, which joins its queue's waiters.
    fn dispatch_job(
        &mut self,
        id: WaiterId,
        command: &JobCommand,
        stamp: &Stamp,
    ) -> Step<Option<JobOutcome>> {
        if !self.keeps_records {
            return Err(Halt::Rejected(JobRejection::Unsupported));
        }
        let outcome = match command {
            JobCommand::Alert(command) => self.dispatch_alert(command, stamp).map(JobOutcome::Alert),
            JobCommand::App(command) => {
                return Ok(self.dispatch_app(id, command, stamp)?.map(JobOutcome::App));
            }
            JobCommand::BlockedKeys(queue, after, limit) => {
                self.transact(stamp, |own| own.blocked_keys(queue, after.as_deref(), *limit))
            }
            JobCommand::Commit(steps) => self.transact(stamp, |own| own.run_steps(steps)),
            JobCommand::CreateQueue(name, policy, change) => {
                self.create_job_queue(name, *policy, change, stamp)
            }
            JobCommand::DeleteSchedule(queue, key) => self.delete_schedule(queue, key, stamp),
            JobCommand::Evidence(command) => self.dispatch_evidence(command, stamp).map(JobOutcome::Evidence),
            JobCommand::Fetch(queue, fetch) => {
                return self.begin_fetch(id, queue, fetch, stamp).map(|()| None);
            }
            JobCommand::Find(queue, find) => self.transact(stamp, |own| own.find(queue, find)),
            JobCommand::Flow(jobs) => self.transact(stamp, |own| own.send_flow(jobs)),
            JobCommand::GetQueue(name) => self.get_job_queue(name, stamp),
            JobCommand::ListQueues(after, limit) => self.list_job_queues(after.as_deref(), *limit, stamp),
            JobCommand::ListSchedules(queue, after, limit) => {
                Ok(self.list_schedules(queue.as_deref(), after.as_deref(), *limit))
            }
            JobCommand::Publish(event, job) => self.transact(stamp, |own| own.publish(event, job)),
            JobCommand::Purge(queue, find) => self.transact(stamp, |own| own.purge(queue, find)),
            JobCommand::PutSchedule(..) if self.space_exhausted => Err(Rejection::StorageFull.into()),
            JobCommand::PutSchedule(queue, spec) => self.put_schedule(queue, spec, stamp),
            JobCommand::Redrive(queue, redrive) => self.transact(stamp, |own| own.redrive(queue, redrive)),
            JobCommand::Related(queue, job, relation) => {
                self.transact(stamp, |own| own.related(queue, *job, *relation))
            }
            JobCommand::Samples(name, from, to, limit) => {
                self.transact(stamp, |own| own.samples(name, *from, *to, *limit))
            }
            JobCommand::Send(queue, jobs) => self.transact(stamp, |own| own.send(queue, jobs)),
            JobCommand::Settle(queue, settle) => self.transact(stamp, |own| own.settle(queue, settle)),
            JobCommand::Subscribe(queue, event, wanted) => self.subscribe_queue(queue, event, *wanted, stamp),
            JobCommand::Supervise(supervise) => self.supervise(id, supervise, stamp),
            JobCommand::Update(queue, update) => self.transact(stamp, |own| own.update(queue, update)),
            JobCommand::UpdateQueue(name, change) => self.update_job_queue(name, change, stamp),
            JobCommand::Worker(command) => {
                return Ok(self.dispatch_worker(id, command, stamp)?.map(JobOutcome::Worker));
            }
        };
        outcome.map(Some)
    }

    /// Runs a client's `work` and applies its writes, unless it lacks rows, is rejected or adds data for which there is
    /// no space.
    fn transact<T>(&mut self, stamp: &Stamp, work: impl FnOnce(&mut Transaction<'_>) -> Step<T>) -> Step<T> {
        self.run_transaction(stamp, |own| {
            let value = work(own)?;
            if own.core.space_exhausted && own.writes.add_data() {
                return Err(Rejection::StorageFull.into());
            }
            Ok(value)
        })
    }

    fn run_transaction<T>(
        &mut self,
        stamp: &Stamp,
        work: impl FnOnce(&mut Transaction<'_>) -> Step<T>,
    ) -> Step<T> {
        let mut transaction = Transaction::new(self, stamp);
        let result = work(&mut transaction);
        let writes = transaction.finish()?;
        let value = result?;
        self.commit_jobs(writes, stamp);
        Ok(value)
    }

    /// Runs background work like `transact`, but never rejects it.
    fn maintain<T>(
        &mut self,
        stamp: &Stamp,
        work: impl FnOnce(&mut Transaction<'_>) -> Step<T>,
    ) -> Result<T, Unfinished> {
        self.run_transaction(stamp, work).map_err(Halt::unfinished)
    }

    /// Returns what background work would return, without applying its writes.
    fn rehearse<T>(
        &self,
        stamp: &Stamp,
        work: impl FnOnce(&mut Transaction<'_>) -> Step<T>,
    ) -> Result<T, Unfinished> {
        let mut transaction = Transaction::new(self, stamp);
        let result = work(&mut transaction);
        transaction.finish().and(result).map_err(Halt::unfinished)
    }

    fn job_queue(&self, name: &str) -> Result<&Arc<JobQueueRow>, Rejection> {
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
    pub(super) fn refuse_job_queue(&self, name: &str) -> Result<(), Rejection> {
        if self.jobs.queues.is_empty() || self.job_queue(name).is_err() {
            return Ok(());
        }
        Err(Rejection::Unsuited {
            name: name.into(),
            wanted: "a plain queue (use the job API for a job queue)",
        })
    }
}

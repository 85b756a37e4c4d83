//! Runs commands and background work as tasks. This is the one way in which a rule waits for rows: it returns
//! [`Stop::Needs`] without having changed anything, and runs again from the start when they have been read.

use std::sync::Arc;

use crate::apply::{Needs, RuleResult, Stop};
use crate::change::RowKey;
use crate::command::{Command, WaiterId};
use crate::id::QueueNumber;
use crate::outcome::Outcome;
use crate::queue::claim_cache::claims_among;
use crate::stamp::Stamp;
use crate::state::{Core, Task};

impl Core {
    /// Accepts a command, and returns its outcome if it finishes at once. Otherwise the outcome arrives under `id`, in
    /// [`Core::take_outcomes`] or an [`Effect`](crate::Effect). [`Command::CancelWait`] cancels one that waits.
    pub fn submit(&mut self, id: WaiterId, command: &Arc<Command>, stamp: &Stamp) -> Option<Outcome> {
        if command.is_task() {
            self.tasks.add(Task::Call(id));
        } else {
            let mut missing = self.needed(command);
            missing.retain(|key| self.lacks(key) && !self.admit_if_unused(key));
            match if missing.is_empty() { self.apply(command, stamp) } else { Err(Needs(missing)) } {
                Ok(Outcome::Waiting) => return None,
                Ok(outcome) => return Some(outcome),
                Err(Needs(rows)) => self.suspend(Task::Call(id), rows),
            }
        }
        self.tasks.calls.insert(id, (Arc::clone(command), stamp.now));
        None
    }

    /// Resumes the tasks whose rows have arrived, ahead of new work. Call it before a batch's commands.
    /// `admit` decides whether a command that does not run as a task fits in this batch. Otherwise it stays resumed.
    pub fn resume_tasks(&mut self, stamp: &Stamp, admit: impl FnMut(&Command) -> bool) {
        self.set_stamp(stamp);
        for task in self.tasks.resume(admit) {
            self.advance(task, stamp);
        }
    }

    /// Runs the tasks that can proceed. Call it after a batch's commands and before [`Core::seal`].
    pub fn run_tasks(&mut self, stamp: &Stamp) {
        self.set_stamp(stamp);
        self.add_timed_tasks(stamp);
        self.tasks.resume_yielded();
        self.tasks.resume_admitted();
        self.run_runnable(stamp);
        self.tasks.resume_watching();
        self.run_runnable(stamp);
        self.end_watches(stamp.now);
        self.forget_abandoned(stamp.now);
        self.run_alerts(stamp);
    }

    fn add_timed_tasks(&mut self, stamp: &Stamp) {
        self.tasks.fire_timers(stamp.now);
        while let Some(&(deadline, queue, call)) = self.jobs.deadlines.first()
            && deadline <= stamp.now
        {
            self.end_deadline(deadline, queue, call);
        }
        if self.jobs.next_occurrence().is_some_and(|at| at <= stamp.now) {
            self.tasks.add(Task::Schedules);
        }
        if self.jobs.statistics.due_at.is_some_and(|at| at <= stamp.now) {
            self.tasks.add(Task::Sample);
        }
    }

    fn run_runnable(&mut self, stamp: &Stamp) {
        while let Some(task) = self.tasks.next() {
            self.advance(task, stamp);
        }
    }

    fn advance(&mut self, task: Task, stamp: &Stamp) {
        // Requests wait for the intake, so it must not queue behind them. It applies one bounded page at a time.
        self.tasks.memory.payer = Some(task).filter(|task| self.tasks.direct_command(*task).is_none());
        let step = self.run_task(task, stamp);
        self.tasks.memory.payer = None;
        if !matches!(step, Err(Stop::Needs(_))) {
            self.claims.note_progress(task);
            self.tasks.memory.release(task);
        }
        match step {
            Ok(()) => self.tasks.finish(task),
            Err(Stop::Memory(bytes)) => self.tasks.wait_for_memory(task, bytes),
            Err(Stop::Needs(rows)) => self.suspend(task, rows),
            Err(Stop::Rejected(rejection)) => unreachable!("background work was rejected: {rejection:?}"),
            Err(Stop::Watch) => self.tasks.watch(task),
            Err(Stop::Yield) => self.tasks.yield_to_next_batch(task),
        }
        if let Task::Due(queue) = task {
            self.refresh_wake(queue);
            self.recheck_fetches(queue);
        }
        self.serve_changed_queues(stamp);
    }

    /// Makes a task wait for a read. Whatever is cached meanwhile stays until the task makes progress.
    fn suspend(&mut self, task: Task, rows: Vec<RowKey>) {
        self.tasks.pin(task, [self.jobs.entries.serial(), self.jobs.index.serial(), self.rows.serial()]);
        self.claims.keep_for(task, &rows);
        self.tasks.wait_for(task, rows);
    }

    fn run_task(&mut self, task: Task, stamp: &Stamp) -> RuleResult<()> {
        match task {
            Task::Backlog(_) | Task::Cancel(_) | Task::CountGroups(_) | Task::Schedules
                if self.space_exhausted =>
            {
                Err(Stop::Watch)
            }
            Task::Schedules if self.is_server_paused() => Err(Stop::Watch),
            Task::Backlog(queue) => self.continue_pass(queue, stamp),
            Task::Breakers(queue) => {
                self.advance_breakers(queue, stamp.now);
                Ok(())
            }
            Task::Call(id) => self.run_call(id, stamp),
            Task::Cancel(queue) => {
                self.cancel_queued_jobs(queue, stamp).and_then(|()| self.cancel_members(queue, stamp))
            }
            Task::Chores => self.run_chores(stamp),
            Task::CountGroups(queue) => self.count_groups(queue, stamp),
            Task::Due(queue) => self.run_due_jobs(queue, stamp),
            Task::Expire => self.expire_jobs(stamp),
            Task::History => match self.write_pending_histories() {
                reads if reads.is_empty() => Ok(()),
                reads => Err(Stop::Needs(reads)),
            },
            Task::Limit(limit) => self.slide_limit(limit, stamp),
            Task::Quarantine => self.run_quarantine(stamp),
            Task::Rates(queue) => self.slide_rate_windows(queue, stamp),
            Task::Sample => self.sample_changed(stamp),
            Task::Schedules => self.fire_schedules(stamp),
            Task::Serve(_) if self.jobs.is_intake_partial => Err(Stop::Watch),
            Task::Serve(queue) if self.awaits_batch(queue) => self.serve_batches(queue, stamp),
            Task::Serve(queue) => self.serve_fetches(queue, stamp),
            Task::Skipped(queue) => self.forget_skipped(queue, stamp),
            Task::Stopping => {
                self.free_overdue_places(stamp.now);
                Ok(())
            }
            Task::Sweep => self.sweep_job_entries(stamp),
            Task::Turns => self.review_claims(stamp.now),
            Task::Undo => self.undo_job_leases(stamp),
            Task::Wake(queue) => self.wake_workers(queue, stamp),
            Task::WakeTargets => {
                self.review_wake_targets(stamp);
                Ok(())
            }
        }
    }

    /// Returns whether the calls that wait on a queue want batches. Those on one queue are all of one kind.
    fn awaits_batch(&self, queue: QueueNumber) -> bool {
        let mut calls = self.jobs.fetches_on(queue).filter_map(|(id, _)| self.tasks.calls.get(&id));
        calls.next().is_some_and(|(command, _)| command.batch_lease().is_some())
    }

    fn run_call(&mut self, id: WaiterId, stamp: &Stamp) -> RuleResult<()> {
        let Some((command, _)) = self.tasks.calls.get(&id) else { return Ok(()) };
        let command = Arc::clone(command);
        match self.run_command(id, &command, stamp) {
            // The task that serves a fetch or a watch needs its command. Other waiters have their own copy.
            Ok(Outcome::Waiting) if command.is_task() => {}
            Ok(Outcome::Waiting) => _ = self.tasks.calls.remove(&id),
            Ok(outcome) => self.tasks.answer(id, outcome),
            Err(Stop::Rejected(rejection)) => self.tasks.answer(id, Outcome::Rejected(rejection)),
            // Idempotency keys are not pinned, so one that was read earlier may be gone by the next attempt.
            Err(Stop::Needs(rows)) => return Err(Stop::Needs([rows, self.needed(&command)].concat())),
            Err(unfinished) => return Err(unfinished),
        }
        Ok(())
    }

    /// Returns the outcomes of submitted commands, to be released once the batch is durable.
    pub fn take_outcomes(&mut self) -> Vec<(WaiterId, Outcome)> {
        std::mem::take(&mut self.tasks.outcomes)
    }

    /// Returns the reads that tasks wait for, each with the number to pass to [`Core::read_finished`].
    pub fn take_reads(&mut self) -> Vec<(u64, Vec<RowKey>)> {
        let reads = self.tasks.take_reads();
        for key in reads.iter().flat_map(|(_, rows)| claims_among(rows)) {
            self.claims.begin_use(key);
        }
        reads
    }

    /// Reports a finished read. Call it after [`Core::absorb_rows`].
    pub fn read_finished(&mut self, read: u64) {
        self.tasks.read_finished(read);
    }

    /// Returns the number of commands that wait for [`Core::resume_tasks`].
    #[must_use]
    pub fn resumed_commands(&self) -> usize {
        self.tasks.resumed_calls()
    }

    /// Returns the number of commands that wait for the reads of the next [`Core::take_reads`].
    #[must_use]
    pub fn suspended_commands(&self) -> usize {
        self.tasks.suspended_calls()
    }

    /// Returns whether a command other than a long poll, the return of a lease or a history is unfinished.
    #[must_use]
    pub fn has_unfinished_commands(&self) -> bool {
        self.tasks.any(|task| matches!(task, Task::Call(_) | Task::History | Task::Undo))
    }
}

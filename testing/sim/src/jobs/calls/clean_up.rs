//! Checks that clean-up never starts beside the handler that it undoes, within the wait that keys have.
//!
//! One process holds every job. Its handlers ignore aborts and timeouts for a random time, during which its watches list them.
//! The server owes the wait for 30 s, unless it restarts or the process misses a renewal.

use std::collections::BTreeMap;

use millpond_rules::id::Sequence;
use millpond_rules::job::worker::{
    RENEWAL_TIMEOUT, STOPPING_MAX, Watch, WatchedQueue, Worker, WorkerCommand, WorkerId, WorkerOutcome,
};
use millpond_rules::job::{ChildState, JobState, StepState};
use millpond_rules::time::Timestamp;
use millpond_rules::{Command, JobCommand, Outcome};

use super::endings::Ending;
use super::{Commit, FAILURES, Name, QUEUES, World};
use crate::auditor::{Verdict, demand};
use crate::driver::Driver;
use crate::jobs::stored::Job;

/// A handler whose lease has ended.
#[derive(Debug)]
struct Handler {
    job: Name,
    order: Sequence,
    since: Timestamp,
}

#[derive(Default)]
pub(super) struct Process {
    last_number: u64,
    cancellations_after: u64,
    /// When it sent the last watch that has had a response, and when that came.
    watched: Option<(Timestamp, Timestamp)>,
    handlers: Vec<Handler>,
    /// The jobs that were cancelled with a call, each with the job that made it.
    parents: BTreeMap<Sequence, Sequence>,
    /// The failure handlers that have been sent, each with the job that it undoes and the time.
    undone: BTreeMap<Sequence, (Sequence, Timestamp)>,
}

impl Process {
    /// Returns its identity and a new number.
    pub(super) fn next_request(&mut self) -> (Worker, u64) {
        let mut worker = Worker::default();
        worker.id = WorkerId(1);
        worker.host = "host".into();
        self.last_number += 1;
        (worker, self.last_number)
    }

    /// Drops what the server no longer owes.
    pub(super) fn forget(&mut self) {
        *self = Self { last_number: self.last_number, ..Self::default() };
    }

    fn expire(&mut self, now: Timestamp) {
        if self.watched.is_none_or(|(sent_at, _)| now.since(sent_at) >= RENEWAL_TIMEOUT) {
            self.forget();
        }
        self.handlers.retain(|handler| now.since(handler.since) < STOPPING_MAX);
        self.undone.retain(|_, (_, since)| now.since(*since) < STOPPING_MAX);
    }

    /// Returns a handler of a job, or of a descendant that was cancelled with it.
    fn handler_below(&self, job: Sequence) -> Option<&Handler> {
        let is_below = |handler: &&Handler| {
            std::iter::successors(Some(handler.order), |child| self.parents.get(child).copied())
                .any(|own| own == job)
        };
        self.handlers.iter().find(is_below)
    }

    pub(super) fn check_commit(
        &mut self,
        commit: &Commit<'_>,
        endings: &[Ending<'_>],
        driver: &mut Driver,
    ) -> Verdict {
        let now = commit.after.now();
        self.expire(now);
        let Some((_, answered_at)) = self.watched else { return Ok(()) };
        let has_started = |job: &&Job| {
            job.lease().is_some()
                && commit.before.jobs.get(&job.order()).is_none_or(|was| was.lease() != job.lease())
        };
        for job in commit.after.jobs.values().filter(has_started) {
            self.check_start(commit, job, driver)?;
        }
        for was in commit.before.jobs.values().filter(|job| job.lease().is_some()) {
            let has_ended = commit.after.jobs.get(&was.order()).is_none_or(|job| job.lease() != was.lease());
            if has_ended && commit.outlives_lease(was, answered_at) {
                self.handlers.push(Handler {
                    job: was.name(),
                    order: was.order(),
                    since: commit.before.now(),
                });
            }
        }
        // A job that runs again has left its earlier ending behind.
        let is_finished =
            |order: &Sequence| commit.after.jobs.get(order).is_none_or(|job| !job.is_unfinished());
        self.parents.retain(|child, parent| is_finished(child) && is_finished(parent));
        self.undone.retain(|_, (source, _)| is_finished(source));
        for ending in endings {
            self.note_ending(commit, ending);
        }
        Ok(())
    }

    fn note_ending(&mut self, commit: &Commit<'_>, ending: &Ending<'_>) {
        let job = ending.job;
        let is_source = |copy: &&Job| {
            let source = copy.row.source.as_ref().filter(|source| source.reason.is_some());
            source.is_some_and(|source| (source.queue.clone(), source.id) == job.name())
        };
        for copy in commit.created().filter(is_source) {
            self.undone.insert(copy.order(), (job.order(), commit.before.now()));
        }
        // A child that other calls have awaited can be cancelled long after its own.
        let was_awaited =
            commit.before.jobs.get(&job.order()).is_none_or(|was| !was.row.wait_lists.is_empty());
        if ending.is(ChildState::Cancelled)
            && commit.cancels_with_call(job)
            && !was_awaited
            && let Some(caller) = job.row.called_by()
            && let Some(parent) = commit.after.find(&caller.queue, caller.id)
            && parent.order() < job.order()
            && parent.state() > JobState::Active
        {
            self.parents.insert(job.order(), parent.order());
        }
    }

    fn check_start(&mut self, commit: &Commit<'_>, job: &Job, driver: &mut Driver) -> Verdict {
        if let Some((source, _)) = self.undone.remove(&job.order()) {
            let handler = self.handler_below(source);
            demand!(handler.is_none(), "{job:?} starts beside {handler:?}");
            let child = commit.after.jobs.get(&source).and_then(|source| commit.doomed_child_of(source));
            demand!(child.is_none(), "{job:?} starts before the cancellation of {child:?}");
            driver.note("started failure handlers");
        }
        let calls = commit.after.calls_of(job);
        let failed = calls.filter(|(step, _)| step.row.state == StepState::Failed && !step.row.superseded);
        for (_, call) in failed.filter(|(step, _)| step.row.order == Some(0) && job.row.sent_as.is_none()) {
            for outcome in
                commit.after.outcomes(call.id).into_iter().filter(|own| own.state != ChildState::Completed)
            {
                let is_of_child = |handler: &&Handler| {
                    handler.job == (outcome.queue.clone(), outcome.id)
                        && outcome.ended_at > Some(handler.since)
                };
                let handler = self.handlers.iter().find(is_of_child).filter(|_| !outcome.existing);
                demand!(handler.is_none(), "{job:?} can compensate beside {handler:?}");
            }
        }
        Ok(())
    }
}

impl<'a> Commit<'a> {
    /// Returns whether the handler of a job whose lease ends in this commit is certain to be aborted or to time out.
    fn outlives_lease(&self, was: &Job, watched_at: Timestamp) -> bool {
        let is_due = was.delivery.due_at <= self.after.now();
        let now = self.after.jobs.get(&was.order());
        match self.request {
            Some(Command::DeleteQueue(_)) => false,
            // The worker's own settlement, or a completion, leaves no handler behind.
            Some(Command::Job(JobCommand::Settle(_, settle))) if settle.jobs[0].is_fenced() => false,
            _ if now.is_some_and(|job| job.state() == JobState::Completed) => false,
            // A watch that is on its way cannot list the handler.
            _ if is_due => {
                was.delivery.due_at > watched_at && !matches!(self.request, Some(Command::Worker(_)))
            }
            _ => now.is_none_or(|job| job.row.aborted_lease == Some(was.delivery.lease_generation)),
        }
    }

    /// Returns an active child that a finished job's call is about to cancel.
    fn doomed_child_of(&self, parent: &Job) -> Option<&'a Job> {
        let calls = self
            .after
            .calls_of(parent)
            .filter(|(step, call)| step.row.state == StepState::Cancelled && !call.detached);
        let calls: Vec<_> = calls.map(|(_, call)| call.id).collect();
        self.after.originals().find(|job| {
            let row = &job.row;
            let is_spared = job.is_shared() || row.debounced || row.stopping || !row.wait_lists.is_empty();
            let is_child =
                row.called_by().is_some_and(|caller| calls.contains(&caller.call) && !caller.settled);
            let was_active = self.before.jobs.get(&job.order()).is_some_and(|was| was.lease() == job.lease());
            job.lease().is_some() && was_active && is_child && !is_spared && row.sent_as.is_none()
        })
    }
}

impl World {
    /// Lets some handlers end, and renews the watch.
    pub(super) fn watch(&mut self) -> Verdict {
        let (sent_at, openings) = (self.driver.now(), self.driver.openings);
        self.process.handlers.retain(|_| !self.random.chance(300));
        let mut watch = Watch::default();
        (watch.worker, watch.number) = self.process.next_request();
        watch.cancellations_after = Some(self.process.cancellations_after);
        for queue in QUEUES.into_iter().chain([FAILURES]) {
            let mut watched = WatchedQueue::default();
            watched.queue = queue.into();
            watched.fetch.max_jobs = 0;
            let handlers = self.process.handlers.iter().filter(|handler| *handler.job.0 == *queue);
            watched.stopping = handlers.map(|handler| handler.job.1).collect();
            watch.queues.push(watched);
        }
        let outcome = self.send(Command::Worker(WorkerCommand::Watch(watch)))?;
        let now = self.driver.now();
        self.process.expire(now);
        if let Outcome::Worker(WorkerOutcome::Cancelled(_, cancelled)) = outcome {
            self.process.cancellations_after = cancelled.last().map_or(0, |last| last.number);
        }
        self.process.watched = (self.driver.openings == openings).then_some((sent_at, now));
        Ok(())
    }

    /// Tries to start the jobs that follow from an operator's request.
    pub(super) fn fetch_clean_up(&mut self) -> Verdict {
        if !self.process.handlers.is_empty() {
            self.driver.note("fetches beside an aborted handler");
        } else if self.random.chance(700) {
            return Ok(());
        }
        [FAILURES].into_iter().chain(QUEUES).try_for_each(|queue| self.fetch_from(queue).map(drop))
    }
}

//! The requests of senders and operators, which end jobs in every way and queue them again.

use millpond_rules::job::{
    ExternalJob, Find, JobAction, JobId, JobQueueChange, JobState, Policy, Redrive, Selection, SettleJobs,
    Span,
};
use millpond_rules::{Command, JobCommand};

use super::handlers::{NAMES, draw_job};
use super::{DEAD, ENDS, FAILURES, QUEUES, World};
use crate::auditor::{Breach, Verdict, demand};
use crate::driver::Simulation;
use crate::jobs::client::STEPS_MAX;
use crate::jobs::stored::Job;
use crate::jobs::workload::{delete_queue, settlement, target};

impl World {
    pub(super) fn create_queue(&mut self, name: &str) -> Verdict {
        let has_policy = [QUEUES[1], FAILURES].contains(&name);
        let policy = if has_policy { self.random.one_of(&Policy::ALL) } else { Policy::Standard };
        let mut change = JobQueueChange::default();
        change.fair = Some(name == QUEUES[0] && self.random.chance(300));
        if QUEUES.contains(&name) {
            let options = &mut change.options;
            options.dead_letter = Some(Some(DEAD.into()));
            options.on_complete = Some(Some(ENDS.into()));
            options.on_failure = Some(Some(FAILURES.into()));
            options.retry_limit = Some(self.random.count(0, 1));
            options.expire_in = Some(Span::seconds(60));
            options.delete_after = Some(Span::seconds(self.random.one_of(&[30, 200])));
        }
        self.perform(JobCommand::CreateQueue { queue: name.into(), policy, settings: change.into() })
    }

    pub(super) fn send_root(&mut self) -> Verdict {
        let (queue, job) = draw_job(&mut self.random);
        self.send_job(queue, job)
    }

    pub(super) fn operate(&mut self) -> Verdict {
        if self.random.chance(15) {
            let name = self.random.one_of(&[QUEUES[0], QUEUES[1], DEAD]);
            self.driver.note("deleted queues");
            self.send(delete_queue(name, true))?;
            // The process has yet to watch the new queue.
            self.process.forget();
            return self.create_queue(name);
        }
        let needs_parent = self.random.chance(400);
        let jobs = self.stored.jobs.values().filter(|job| match job.row.source {
            Some(_) => *job.queue == *DEAD && !needs_parent,
            None => job.state() != JobState::Completed && (job.row.has_calls() || !needs_parent),
        });
        let jobs: Vec<_> = jobs.filter(|job| job.row.redriven_as().is_none()).cloned().collect();
        let Some(job) = self.random.pick(&jobs) else { return self.send_root() };
        self.operate_on(job)?;
        // The next request then meets the background work that this one has caused.
        let is_child = |child: &&Job| child.row.caller.as_ref().is_some_and(|caller| caller.id == job.row.id);
        let child = self.stored.originals().filter(is_child).last().cloned();
        child.filter(|_| self.random.chance(300)).map_or(Ok(()), |child| self.operate_on(&child))
    }

    pub(super) fn operate_on(&mut self, job: &Job) -> Verdict {
        if job.row.called_by().is_some() && job.is_unfinished() && self.random.chance(150) {
            return self.send_duplicate(job);
        }
        let (queue, id) = job.name();
        let action = match (self.random.below(16), job.state()) {
            (0, _) => return self.purge(&queue, vec![id]),
            (1, _) => JobAction::Delete,
            _ if *queue == *DEAD => return self.redrive(job, None),
            (_, JobState::Cancelled) => JobAction::Resume,
            (_, JobState::Completed) => JobAction::Delete,
            (_, JobState::Failed) => JobAction::Retry,
            (2..7, _) => return self.redrive(job, QUEUES.into_iter().find(|other| **other != *queue)),
            (7, _) => return self.perform(JobCommand::Wake { queue, job: id, step: Some(NAMES[0].into()) }),
            (8, _) => JobAction::CompleteQueued,
            (9, _) => JobAction::Stop,
            (10, _) => JobAction::Fail,
            (11, _) => JobAction::FailTerminal,
            _ => JobAction::Cancel,
        };
        let mut settle = settlement(action, vec![target(id)]);
        if matches!(action, JobAction::Resume | JobAction::Retry) {
            settle.jobs[0].discard_steps = self.random.chance(150);
        } else if self.random.chance(300) {
            return self.settle_from_sql(queue, settle);
        }
        self.perform(JobCommand::Settle(queue, settle))
    }

    fn redrive(&mut self, job: &Job, destination: Option<&str>) -> Verdict {
        let mut redrive = Redrive::default();
        redrive.ids = vec![job.row.id];
        redrive.destination = destination.map(Box::from);
        self.perform(JobCommand::Redrive(job.name().0, redrive))
    }

    fn settle_from_sql(&mut self, queue: Box<str>, settle: SettleJobs) -> Verdict {
        let mut transaction =
            self.driver.disk.begin_transaction().expect("the memory store accepts SQL commands");
        self.command = Some(Command::Job(JobCommand::Settle(queue.clone(), settle.clone())));
        self.driver.trace.note(|| format!("SQL: {:?}", self.command));
        transaction.set_now(self.driver.now());
        let written = transaction.job(ExternalJob::Settle(queue, settle));
        demand!(written.is_ok() && transaction.commit().is_ok(), "a transaction has failed: {written:?}");
        self.stored.dump.external = self.driver.dump()?.external;
        for _ in 0..STEPS_MAX {
            self.step_with_faults()?;
            if self.stored.dump.external.is_empty() {
                self.command = None;
                self.driver.note("SQL settlements");
                return Ok(());
            }
        }
        Err(Breach(format!("{:?} stays in the intake", self.command)))
    }

    fn purge(&mut self, queue: &str, ids: Vec<JobId>) -> Verdict {
        let mut find = Find::default();
        find.selection = Selection::Ids(ids);
        self.perform(JobCommand::Purge(queue.into(), find))
    }

    /// Deletes the notifications that have been checked.
    pub(super) fn purge_notifications(&mut self) -> Verdict {
        for queue in [ENDS, FAILURES] {
            let ids =
                self.stored.jobs.values().filter(|job| *job.queue == *queue).map(|job| job.row.id).collect();
            self.purge(queue, ids)?;
        }
        Ok(())
    }
}

//! Draws the requests of senders and operators.

use std::collections::BTreeSet;

use millpond_rules::job::{FromStep, JobAction, JobState, NewJob, NewRepair, NewSignal, Repaired};
use millpond_rules::{JobCommand, JobOutcome, Outcome};

use super::handlers::SIGNAL;
use super::{CHILDREN, QUEUE, World};
use crate::auditor::{Breach, Verdict, demand};
use crate::jobs::steps::journals;
use crate::jobs::stored::Job;
use crate::jobs::workload::{settlement, target};

const JOBS: usize = 2;

impl World {
    fn jobs_in(&self, queue: &str) -> Vec<Job> {
        self.stored.jobs.values().filter(|job| *job.queue == *queue).cloned().collect()
    }

    fn settle(&mut self, job: &Job, action: JobAction) -> Verdict {
        self.perform(JobCommand::Settle((*job.queue).into(), settlement(action, vec![target(job.row.id)])))
            .map(drop)
    }

    pub(super) fn operate(&mut self) -> Verdict {
        let jobs = self.jobs_in(QUEUE);
        let ended =
            jobs.iter().find(|job| job.state() > JobState::Active).filter(|_| self.random.chance(700));
        let Some(job) = ended.or(self.random.pick(&jobs)).filter(|_| jobs.len() >= JOBS) else {
            let mut job = NewJob::default();
            job.key = Some(self.random.bits().to_string().into());
            return self.perform(JobCommand::Send(QUEUE.into(), vec![job])).map(drop);
        };
        match (job.state(), self.random.below(20)) {
            (JobState::Failed, 0..4) => self.settle(job, JobAction::Retry),
            (JobState::Cancelled | JobState::Failed, _) | (_, 0) => self.repair(job),
            (_, 1) => self.settle(job, JobAction::Cancel),
            (_, 2..5) => self.check_sample(),
            (_, 5..10) => self.signal(job),
            _ => self.end_child(),
        }
    }

    /// Asks what a repair would discard, and then makes it with all or some of those names.
    fn repair(&mut self, job: &Job) -> Verdict {
        let steps = journals::steps(&self.stored, job);
        let from = self.random.pick(&steps).filter(|_| self.random.chance(800)).map(|step| {
            if self.random.chance(500) {
                FromStep::Name(step.row.name.clone())
            } else {
                FromStep::Number(step.number)
            }
        });
        let has_data = from.is_none() || self.random.chance(250);
        let data = has_data.then(|| Some(self.random.bits().to_string().into()));
        let mut repair = NewRepair { id: job.row.id, from, data, discard: Vec::new(), validate_only: true };
        let outcome = self.perform(JobCommand::Repair(QUEUE.into(), repair.clone().into()))?;
        let Outcome::Job(JobOutcome::Repaired(Repaired::Done(discarded))) = outcome else { return Ok(()) };
        let listed = discarded.iter().filter(|each| each.must_be_listed && self.random.chance(850));
        repair.discard = listed.map(|each| each.step.row.name.clone()).collect();
        repair.validate_only = false;
        let outcome = self.perform(JobCommand::Repair(QUEUE.into(), repair.into()))?;
        if matches!(outcome, Outcome::Job(JobOutcome::Repaired(Repaired::NotListed(_)))) {
            self.driver.note("refused repairs");
        }
        Ok(())
    }

    fn signal(&mut self, job: &Job) -> Verdict {
        let data = self.random.bits().to_string();
        let signal = NewSignal {
            id: job.row.id,
            name: SIGNAL.into(),
            data: Some(data.as_str().into()),
            idempotency_key: Some(data.into()),
        };
        self.perform(JobCommand::Signal(QUEUE.into(), Box::new(signal))).map(drop)
    }

    fn end_child(&mut self) -> Verdict {
        let mut children = self.jobs_in(CHILDREN);
        children.retain(|job| job.state().is_queued());
        let action = self.random.one_of(&[
            JobAction::CompleteQueued,
            JobAction::CompleteQueued,
            JobAction::FailTerminal,
        ]);
        self.random.pick(&children).map_or(Ok(()), |child| self.settle(child, action))
    }

    /// Checks that a sample with room for all waiting jobs has each of them once.
    fn check_sample(&mut self) -> Verdict {
        let waiting = |world: &Self| {
            let jobs = world.jobs_in(QUEUE).into_iter();
            let waiting = jobs.filter(|job| job.state().is_queued() && job.row.workflow().is_some());
            waiting.map(|job| job.row.id).collect::<BTreeSet<_>>()
        };
        let before = waiting(self);
        let outcome =
            self.perform(JobCommand::SampleWaiting { queues: Vec::new(), size: before.len().max(1) })?;
        let Outcome::Job(JobOutcome::Waiting(versions, _)) = outcome else {
            return Err(Breach(format!("a sample has returned {outcome:?}")));
        };
        let mut sampled: Vec<_> =
            versions.iter().flat_map(|version| &version.jobs).map(|(id, _)| *id).collect();
        sampled.sort();
        // A lease can have expired meanwhile.
        if before == waiting(self) && !before.is_empty() {
            demand!(sampled.iter().eq(&before), "{versions:?} should have {before:?}");
            self.driver.note("samples");
        }
        Ok(())
    }

    pub(super) fn delete_parents(&mut self) -> Verdict {
        let parents = |world: &Self| world.stored.jobs.values().find(|job| *job.queue != *CHILDREN).cloned();
        while let Some(job) = parents(self) {
            self.settle(&job, JobAction::Delete)?;
        }
        Ok(())
    }
}

//! The requests of senders and operators.

use millpond_rules::JobCommand;
use millpond_rules::job::{
    AddMembers, CircuitBreaker, JobAction, JobGroup, JobQueueChange, JobState, LimitSettings, NewBatch,
    NewJob, NewMember, OnParentFailure, Policy, RateLimit, Span, UpdateJobs,
};
use millpond_rules::record::Record;

use super::handlers::Handler;
use super::{FAIR, FIFO, GROUPS, LIMITS, QUEUES, UNITS_MAX, World};
use crate::auditor::{Verdict, demand};
use crate::jobs::workload::delete_queue;

/// The number of queued jobs at which senders pause, since every commit is checked against all jobs.
const BACKLOG_MAX: usize = 14;

impl World {
    pub(super) fn create(&mut self) -> Verdict {
        LIMITS.into_iter().try_for_each(|name| self.change_limit(name))?;
        for queue in QUEUES {
            let mut change = JobQueueChange::default();
            change.fair = Some(queue == FAIR);
            change.limit = Some(Some(LIMITS[0].into()));
            change.circuit_breaker = Some(Some(self.draw_breaker()));
            change.options.retry_delay = Some(Span(self.random.one_of(&[0, 1_000])));
            change.options.delete_after = Some(Span::seconds(1));
            let policy = if queue == FIFO { Policy::KeyStrictFifo } else { Policy::Standard };
            self.perform(JobCommand::CreateQueue { queue: queue.into(), policy, settings: change.into() })?;
        }
        Ok(())
    }

    pub(super) fn delete(&mut self) -> Verdict {
        self.stop_workers(&QUEUES);
        for queue in QUEUES {
            self.hold(queue)?;
            self.send(&delete_queue(queue, true))?;
        }
        LIMITS.into_iter().try_for_each(|name| self.perform(JobCommand::DeleteLimit(name.into())))?;
        let left = self.stored.dump.records.iter().find(|record| **record != Record::CallChores);
        demand!(left.is_none(), "deleting the queues and limits left {left:?}");
        Ok(())
    }

    fn draw_breaker(&mut self) -> CircuitBreaker {
        CircuitBreaker {
            failures: self.random.count(2, 3),
            max_open: Span::seconds(self.random.one_of(&[5, 30, 90])),
        }
    }

    fn draw_cost(&mut self) -> Option<u64> {
        self.random.chance(850).then(|| self.random.one_of(&[0, 1, 2, 2, 3, 3, 5, 5, UNITS_MAX]) * self.unit)
    }

    fn draw_group(&mut self) -> Option<JobGroup> {
        let mut group = JobGroup::default();
        group.id = self.random.one_of(&GROUPS)?.into();
        Some(group)
    }

    pub(super) fn draw_job(&mut self, queue: &str) -> NewJob {
        let mut job = NewJob::default();
        job.data = Some(self.random.one_of(&Handler::MIX).payload().into());
        job.key = (queue == FIFO).then(|| self.random.one_of(&["k", "l", "m", "n"]).into());
        job.group = self.draw_group();
        job.priority = self.random.chance(150).into();
        job.options.cost = Some(self.draw_cost());
        job.options.retry_limit = Some(self.random.one_of(&[0, 1, 1, 2]));
        job.options.expire_in = Some(Span::seconds(self.random.one_of(&[3, 60, 60])));
        job
    }

    pub(super) fn send_jobs(&mut self) -> Verdict {
        let queue = self.random.one_of(&QUEUES);
        if self.stored.jobs.values().filter(|job| job.state().is_queued()).count() >= BACKLOG_MAX {
            return self.perform(JobCommand::GetQueue(queue.into()));
        }
        let jobs: Vec<_> = (0..self.random.size(1, 4)).map(|_| self.draw_job(queue)).collect();
        let max = self.stored.limit_of(queue).map_or(u64::MAX, |(_, limit)| limit.max);
        let fits = |job: &NewJob| job.options.cost.flatten() <= Some(max);
        let mut all_fit = jobs.iter().all(fits);
        let command = if self.random.chance(800) {
            JobCommand::Send(queue.into(), jobs)
        } else {
            let job = self.draw_job(queue);
            all_fit &= fits(&job);
            let batch =
                NewBatch { name: None, queue: queue.into(), job, on_parent_failure: OnParentFailure::Run };
            let member = |job| NewMember { queue: queue.into(), job, repeat: None, digest: None };
            let members =
                AddMembers { jobs: jobs.into_iter().map(member).collect(), seal: true, member: None };
            self.driver.note("batches");
            JobCommand::CreateBatch(batch.into(), members.into())
        };
        let outcome = self.call(command.clone())?;
        demand!(outcome.is_some() == all_fit, "with a maximum of {max}, {command:?} returns {outcome:?}");
        Ok(())
    }

    pub(super) fn operate(&mut self) -> Verdict {
        let queue = self.random.one_of(&QUEUES);
        match self.random.below(20) {
            0..4 => self.change_limit(LIMITS[0]),
            4..9 => self.hold(queue),
            9..11 => self.change_queue(queue),
            11..14 => self.change_job(),
            14 => {
                let group = self.random.one_of(&GROUPS);
                self.perform(JobCommand::CloseBreaker { queue: queue.into(), group: group.map(Box::from) })
            }
            _ => self.send_jobs(),
        }
    }

    fn change_limit(&mut self, name: &str) -> Verdict {
        let drawn = LimitSettings {
            max: self.random.one_of(&[3, 5, UNITS_MAX, UNITS_MAX]) * self.unit,
            per: Span::seconds(self.random.one_of(&[1, 2, 4])),
            per_group: self.random.chance(500),
            count_resumes: self.random.chance(500),
            ..LimitSettings::UNLIMITED
        };
        let kept = self.stored.limit(name).filter(|_| self.random.chance(600));
        let settings = self.draw_concurrency(name, LimitSettings { max: drawn.max, ..kept.unwrap_or(drawn) });
        self.put_limit(name, settings)
    }

    pub(super) fn put_limit(&mut self, name: &str, settings: LimitSettings) -> Verdict {
        self.perform(JobCommand::PutLimit(name.into(), settings.into()))?;
        demand!(self.stored.limit(name) == Some(settings), "{name} is not stored with {settings:?}");
        Ok(())
    }

    fn change_queue(&mut self, queue: &str) -> Verdict {
        let row = &self.stored.queues[queue];
        let mut change = JobQueueChange::default();
        let rate = RateLimit { max: 2, per: Span::seconds(1) };
        match self.random.below(6) {
            _ if row.limit.as_deref() != Some(LIMITS[0]) => change.limit = Some(Some(LIMITS[0].into())),
            _ if row.circuit_breaker.is_none() => change.circuit_breaker = Some(Some(self.draw_breaker())),
            0 => change.circuit_breaker = Some(None),
            1 => change.rate_limit = Some(row.rate_limit.xor(Some(rate))),
            2 | 3 => change.group_rate_limit = Some(row.group_rate_limit.xor(Some(rate))),
            _ => change.limit = Some(self.random.chance(500).then(|| LIMITS[1].into())),
        }
        self.perform(JobCommand::UpdateQueue(queue.into(), change.into()))
    }

    fn change_job(&mut self) -> Verdict {
        let is_waiting = |state: JobState| state.is_queued() || state == JobState::Failed;
        let jobs: Vec<_> = self.stored.jobs.values().filter(|job| is_waiting(job.state())).cloned().collect();
        let Some(job) = self.random.pick(&jobs) else { return Ok(()) };
        let mut update = UpdateJobs::default();
        update.id = Some(job.row.id);
        match self.random.below(5) {
            _ if job.state() == JobState::Failed => return self.settle(job, JobAction::Delete, |_| {}),
            0 => return self.settle(job, JobAction::Cancel, |_| {}),
            1 => update.group = Some(self.draw_group()),
            2 => update.priority = Some(1 - job.delivery.priority),
            _ => update.options.cost = Some(self.draw_cost()),
        }
        self.perform(JobCommand::Update((*job.queue).into(), update.into()))
    }
}

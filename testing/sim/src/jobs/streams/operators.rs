//! Sends jobs, ends them and brings them back. IDs are reused, but no two sends have the same payload.

use millpond_rules::JobCommand;
use millpond_rules::job::{
    JobAction, JobId, JobQueueChange, JobState, JobTarget, NewJob, Policy, Redrive, SettleJobs, Span,
};

use super::{DEAD, QUEUE, World};
use crate::auditor::Verdict;
use crate::jobs::client::SerialClient;
use crate::jobs::workload::delete_queue;

/// The number of IDs that senders use.
pub(super) const IDS: u64 = 5;

pub(super) fn settle(queue: &str, action: JobAction, target: JobTarget) -> JobCommand {
    let mut settle = SettleJobs::default();
    settle.action = action;
    settle.jobs = vec![target];
    JobCommand::Settle(queue.into(), settle)
}

impl World {
    pub(super) fn create_queues(&mut self) -> Verdict {
        for (name, dead_letter) in [(DEAD, None), (QUEUE, Some(DEAD.into()))] {
            if self.stored.queues.contains_key(name) {
                continue;
            }
            let mut change = JobQueueChange::default();
            change.fair = Some(self.driver.streams.workload.chance(300));
            change.options.dead_letter = Some(dead_letter);
            change.options.retry_limit = Some(1);
            change.options.expire_in = Some(Span::seconds(60));
            self.call(JobCommand::CreateQueue {
                queue: name.into(),
                policy: Policy::Standard,
                settings: change.into(),
            })?;
        }
        Ok(())
    }

    pub(super) fn manage(&mut self) -> Verdict {
        let random = &mut self.driver.streams.workload;
        if random.chance(10) {
            self.driver.note("deleted queues");
            return self.request(&delete_queue(QUEUE, true)).map(drop);
        }
        let jobs: Vec<_> = self.stored.jobs.values().collect();
        let Some(job) = random.pick(&jobs).filter(|_| jobs.len() > 3 || random.chance(600)) else {
            return self.send();
        };
        let mut target = JobTarget::default();
        target.id = job.row.id;
        let action = match (random.below(10), job.state()) {
            (1.., JobState::Created) if *job.queue == *DEAD => {
                let mut redrive = Redrive::default();
                redrive.ids = vec![job.row.id];
                redrive.validate_only = random.chance(100);
                return self.call(JobCommand::Redrive(DEAD.into(), redrive)).map(drop);
            }
            _ if *job.queue == *DEAD || job.row.successor.is_some() => JobAction::Delete,
            (0, _) | (_, JobState::Completed) | (..5, JobState::Failed) => JobAction::Delete,
            (_, JobState::Failed) => JobAction::Retry,
            (_, JobState::Cancelled) => JobAction::Resume,
            (1..4, _) => JobAction::Cancel,
            (4, _) => JobAction::FailTerminal,
            _ => return Ok(()),
        };
        target.discard_steps = matches!(action, JobAction::Resume | JobAction::Retry) && random.chance(400);
        self.call(settle(&job.queue, action, target)).map(drop)
    }

    fn send(&mut self) -> Verdict {
        let mut job = NewJob::default();
        job.data = Some(self.next_number().to_string().into());
        let random = &mut self.driver.streams.workload;
        job.id = Some(JobId(random.between(1, IDS).into()));
        job.options.retention = random.chance(150).then(|| Span::seconds(30));
        job.options.delete_after = random.chance(200).then(|| Span::seconds(5));
        if random.chance(400) {
            job.key = Some("debounced".into());
            job.debounce_delay = Some(Span(random.one_of(&[0, 2_000])));
        }
        self.call(JobCommand::Send(QUEUE.into(), vec![job])).map(drop)
    }
}

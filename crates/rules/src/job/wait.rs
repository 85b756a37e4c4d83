//! Callers that wait for a job to finish. The command runs again when its job ends or its deadline passes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use super::check::check_span;
use crate::apply::Step;
use crate::command::WaiterId;
use crate::id::QueueNumber;
use crate::job::{JobId, JobOutcome, JobState, Span};
use crate::limits::WAIT_MAX;
use crate::outcome::Rejection;
use crate::stamp::Stamp;
use crate::state::{Core, Task};

#[derive(Debug, Default)]
pub(crate) struct Waiters {
    by_call: BTreeMap<WaiterId, (QueueNumber, JobId)>,
    by_job: BTreeSet<(QueueNumber, JobId, WaiterId)>,
}

impl Waiters {
    pub(super) fn is_empty(&self) -> bool {
        self.by_call.is_empty()
    }
}

impl Core {
    /// Returns `None` if the caller has to wait.
    pub(super) fn wait_for_job(
        &mut self,
        call: WaiterId,
        name: &str,
        id: JobId,
        wait: Span,
        stamp: &Stamp,
    ) -> Step<Option<JobOutcome>> {
        self.end_job_wait(call);
        check_span("wait", Some(wait), Span::ZERO, WAIT_MAX.into())?;
        let deadline = self.tasks.calls.get(&call).map_or(stamp.now, |(_, at)| *at).plus(wait.duration());
        if deadline <= stamp.now {
            return Ok(Some(JobOutcome::Done));
        }
        let job = self.rehearse(stamp, |own| own.load_id(own.core.job_queue(name)?, id))?;
        let Some(job) = job.filter(|job| job.state() <= JobState::Active) else {
            return Ok(Some(JobOutcome::Done));
        };
        // Counted apart from long polls, so that callers cannot lock out the workers that they wait for.
        let (waiters, limit) = (&mut self.jobs.waiters, self.settings.waiters);
        if waiters.by_call.len() >= limit {
            return Err(Rejection::WaiterLimit { limit }.into());
        }
        waiters.by_call.insert(call, (job.queue.queue, id));
        waiters.by_job.insert((job.queue.queue, id, call));
        self.tasks.add_at(Task::Call(call), deadline);
        Ok(None)
    }

    pub(super) fn end_job_wait(&mut self, call: WaiterId) {
        if let Some((queue, id)) = self.jobs.waiters.by_call.remove(&call) {
            self.jobs.waiters.by_job.remove(&(queue, id, call));
            self.tasks.cancel_timer(Task::Call(call));
        }
    }

    pub(super) fn wake_job_waiters(&mut self, queue: QueueNumber, ids: RangeInclusive<JobId>) {
        let range = (queue, *ids.start(), WaiterId(0))..=(queue, *ids.end(), WaiterId(u64::MAX));
        self.jobs.waiters.by_job.range(range).for_each(|(.., call)| self.tasks.add(Task::Call(*call)));
    }
}

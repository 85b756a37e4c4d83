//! Suspends a job until one of its sleeps or waits ends, and wakes it.

use super::{Place, StepKind, StepPage, Suspension};
use crate::apply::RuleResult;
use crate::job::limits::SPAN_MAX;
use crate::job::transaction::{Job, Transaction};
use crate::job::{JobId, JobOutcome, JobState, Policy, Span};
use crate::outcome::Rejection;
use crate::planted;
use crate::time::Timestamp;

impl Job {
    pub(super) fn can_suspend(&self) -> bool {
        !matches!(self.queue.policy, Policy::Short | Policy::Stately)
    }

    /// Forgets its last suspension, along with the start time if that came from it and has not passed.
    pub(in crate::job) fn forget_suspension(&mut self, now: Timestamp) {
        if self.row.journal.is_some()
            && let Some(last) = self.journal_mut().suspension.take()
            && last.until == self.row.start_at
        {
            self.edit().start_at = last.until.min(now);
        }
    }
}

impl Transaction<'_> {
    /// Notes that a released job waits for these steps, and returns its start time. That is now if one of them has
    /// ended since the worker saw it pending.
    pub(in crate::job) fn suspend(
        &mut self,
        job: &mut Job,
        numbers: &[u32],
        resume_after: Option<Span>,
    ) -> RuleResult<Timestamp> {
        let steps = self.each(numbers, |transaction, number| transaction.step_of(job, *number))?;
        // The job is about to fail, which must not keep the other jobs of the request from being released.
        if self.has_met_damage(job) {
            return Ok(self.now);
        }
        let mut awaited = Vec::new();
        for (number, step) in numbers.iter().zip(steps) {
            let limit = || format!("the number of one of the job's {} steps", job.journal_length());
            awaited.push(step.ok_or_else(|| Rejection::out_of_range("wait_for", number, limit()))?.row);
        }
        let must_wait = awaited.iter().all(|row| row.is_waiting()) || planted!(SuspendedDespiteSignal);
        awaited.sort_by_key(|row| row.deadline.unwrap_or(Timestamp::NEVER));
        let Some(first) = awaited.first().filter(|_| must_wait) else { return Ok(self.now) };
        let until = first.deadline.unwrap_or_else(|| self.now.plus(SPAN_MAX.duration()));
        let until =
            resume_after.map_or(until, |span| until.min(self.core.jump.end(self.now, span.duration())));
        // A sleep beside a wait is usually its deadline. Released programs expect a task's job to name the sleep.
        let prefers_wait = first.kind == StepKind::Sleep && job.row.workflow().is_some();
        let beside =
            awaited.iter().find(|row| prefers_wait && matches!(row.kind, StepKind::Call | StepKind::Wait));
        let shown = beside.unwrap_or(first);
        job.journal_mut().suspension = Some(Suspension {
            kind: shown.kind,
            name: shown.name.clone(),
            deadline: shown.deadline,
            sleep: beside.map(|_| first.name.clone()),
            until,
            is_counted: matches!(shown.kind, StepKind::Call | StepKind::Wait),
        });
        Ok(until)
    }

    /// Makes a job ready if it is suspended. The caller saves it.
    pub(super) fn end_suspension(&mut self, job: &mut Job) {
        if job.row.suspension(&job.delivery).is_some() {
            self.start(job, self.now);
            self.end_snooze(job);
        }
    }

    /// Lets a job run again without ending a wait, for a branch of its handler that was still at work.
    pub(in crate::job) fn linger(&mut self, queue: &str, id: JobId, linger: Span) -> RuleResult<JobOutcome> {
        let Some(job) = self.load_id(self.core.job_queue(queue)?, id)? else {
            return Ok(JobOutcome::Steps(None));
        };
        let mut next = job.clone();
        let journal = next.journal_mut();
        journal.linger = journal.linger.max(Some(linger));
        self.end_suspension(&mut next);
        self.replace(&job, &next).map(|()| JobOutcome::Steps(Some(StepPage::default())))
    }

    /// Ends a job's sleeps, waits and retry delays as their deadlines would, or only those and the calls with a name.
    pub(in crate::job) fn wake(
        &mut self,
        queue: &str,
        id: JobId,
        name: Option<&str>,
    ) -> RuleResult<JobOutcome> {
        let Some(job) = self.load_id(self.core.job_queue(queue)?, id)? else {
            return Ok(JobOutcome::Steps(None));
        };
        let mut steps = if job.state() <= JobState::Active { self.steps_of(&job)? } else { Vec::new() };
        steps.retain(|step| {
            step.row.is_waiting()
                && name.map_or(step.row.kind != StepKind::Call, |name| *step.row.name == *name)
        });
        self.recheck_calls(&steps)?;
        for step in &mut steps {
            step.edit().time_out(self.now);
            self.put_step(&Place::own(&job), step);
        }
        if !steps.is_empty() {
            let mut next = job.clone();
            self.end_suspension(&mut next);
            self.replace(&job, &next)?;
        }
        Ok(JobOutcome::Steps(Some(StepPage { steps, ..StepPage::default() })))
    }
}

//! The transitions of a job after it is created.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::check::{check_bytes, check_copies, check_count, check_delay};
use super::transaction::{Job, Tally, Transaction};
use crate::apply::{Step, Stop};
use crate::change::LeaseKey;
use crate::job::limits::{FACTOR_DELAY_MAX, OUTPUT_BYTES_MAX, RETRY_LIMIT_MAX, SPAN_MAX};
use crate::job::{JobAction, JobOutcome, JobQueueRow, JobState, JobTarget, JobValue, SettleJobs, Span};
use crate::limits::RETENTION_MIN;
use crate::outcome::Rejection;
use crate::planted;
use crate::queue::{DeadLetter, DeadReason, DeliveryState, Hold};
use crate::stamp::mix;
use crate::time::Timestamp;

impl Job {
    /// Returns when an active job's lease ends, given its last heartbeat.
    pub(crate) fn lease_end(&self, beat: Timestamp, grace: Span) -> Timestamp {
        let settings = &self.row.settings;
        let expiry = self.delivery.leased_at.plus(settings.expire_in.duration() + grace.duration());
        settings.heartbeat.map_or(expiry, |interval| expiry.min(beat.plus(interval.duration())))
    }

    /// Keeps a job that is released from being deleted before a worker can fetch it.
    fn keep_for_fetch(&mut self, due_at: Timestamp) {
        let row = self.edit();
        row.keep_until =
            row.keep_until.max(due_at.plus(RETENTION_MIN.min(row.settings.retention.duration())));
    }
}

impl Transaction<'_> {
    pub(crate) fn settle(&mut self, name: &str, settle: &SettleJobs) -> Step<JobOutcome> {
        let queue = self.core.job_queue(name)?;
        check_count("jobs", settle.jobs.len())?;
        let outputs = settle.jobs.iter().map(|job| &job.output).chain([&settle.output]);
        outputs
            .map(Option::as_deref)
            .try_for_each(|output| check_bytes("output", output, OUTPUT_BYTES_MAX))?;
        check_copies("output", settle.output.as_deref(), settle.jobs.len())?;
        settle.jobs.iter().try_for_each(|target| check_delay(settle.action, target))?;
        let mut settled = BTreeSet::new();
        let affected = self.each(&settle.jobs, |own, target| {
            let Some(job) = own.target(queue, target)?.filter(|_| settled.insert(target.id)) else {
                return Ok(None);
            };
            let output = target.output.as_deref().or(settle.output.as_deref());
            Ok(own.transition_and_defer(&job, settle.action, output, target.delay)?.then_some(target.id))
        })?;
        Ok(JobOutcome::Affected(affected.into_iter().flatten().collect(), None))
    }

    /// Returns the job that a target names, if it passes the target's fences.
    pub(crate) fn target(&mut self, queue: &Arc<JobQueueRow>, target: &JobTarget) -> Step<Option<Job>> {
        let (void_below, claimed) = (self.core.environment.leases_void_below, self.claimed);
        let is_that_attempt = |job: &Job| {
            let generation = job.delivery.lease_generation;
            job.state() == JobState::Active
                // A restore voids a lease, but not a SQL settlement that was committed before the backup.
                && (generation >= void_below || claimed == Some(LeaseKey::of(&job.delivery)))
                && target.generation.is_none_or(|fence| fence == generation || planted!(AckWithoutGeneration))
                && target.retry_count.is_none_or(|fence| fence == job.retry_count())
        };
        Ok(self.load_id(queue, target.id)?.filter(|job| !target.is_fenced() || is_that_attempt(job)))
    }

    /// As [`Self::transition`], and defers the job if it is queued afterwards.
    pub(super) fn transition_and_defer(
        &mut self,
        job: &Job,
        action: JobAction,
        output: Option<&str>,
        delay: Option<Span>,
    ) -> Step<bool> {
        let applied = self.transition(job, action, output)?;
        if let Some(delay) = delay.filter(|_| applied)
            && let Some(queued) =
                self.load(&job.queue, job.reference())?.filter(|own| own.state().is_queued())
        {
            let mut next = queued.clone();
            // Only a retry holds its FIFO key while it is deferred. This job has just held it, so there is no conflict.
            next.edit().retrying |= job.is_fifo();
            self.start(&mut next, self.core.jump.end(self.now, delay.duration()));
            self.replace(&queued, &next)?;
        }
        Ok(applied)
    }

    /// Applies an action. Returns whether the job was in a state that allows it.
    pub(crate) fn transition(&mut self, job: &Job, action: JobAction, output: Option<&str>) -> Step<bool> {
        let state = job.state();
        let allowed = match action {
            JobAction::Complete | JobAction::Release | JobAction::Touch => state == JobState::Active,
            JobAction::Cancel | JobAction::CompleteQueued | JobAction::Fail | JobAction::FailTerminal => {
                state <= JobState::Active
            }
            JobAction::Delete => true,
            JobAction::Stop => state <= JobState::Active && !job.row.stopping,
            JobAction::Resume => state == JobState::Cancelled,
            JobAction::Retry => state == JobState::Failed && job.row.redriven_as().is_none(),
        };
        // These cannot lead to another delivery of a job that a SQL transaction is completing.
        let is_harmless = matches!(
            action,
            JobAction::Complete | JobAction::CompleteQueued | JobAction::Stop | JobAction::Touch
        );
        if !allowed || !(is_harmless || self.claim(job)) {
            return Ok(false);
        }
        match action {
            JobAction::Stop if state == JobState::Active => {
                let mut next = job.clone();
                next.edit().stopping = true;
                self.replace(job, &next)?;
            }
            JobAction::Cancel | JobAction::Stop => {
                self.cancel(job)?;
                self.notify_holder(job);
            }
            JobAction::Complete | JobAction::CompleteQueued => self.complete(job, output)?,
            JobAction::Delete => self.delete(job)?,
            JobAction::Fail | JobAction::FailTerminal => {
                return self.fail(job, output, action == JobAction::Fail);
            }
            JobAction::Release => self.release(job)?,
            JobAction::Resume | JobAction::Retry => self.requeue(job)?,
            JobAction::Touch => self.touch(job)?,
        }
        Ok(true)
    }

    pub(super) fn set_output(&mut self, job: &mut Job, output: Option<&str>) {
        if output.is_some() || job.row.output_bytes > 0 {
            job.edit().output_bytes = output.map_or(0, str::len) as u64;
            self.put(job.entry("output"), output.map(|output| JobValue::Text(output.into())));
        }
    }

    pub(super) fn finish_as(&self, job: &mut Job, state: DeliveryState, reason: Option<DeadReason>) {
        if job.row.blocking {
            job.edit().ended_before = true;
        }
        let (keep, delivery) = (job.row.settings.delete_after, &mut job.delivery);
        (delivery.state, delivery.due_at) = (state, self.now);
        delivery.expires_at = if keep == Span::ZERO {
            Timestamp::NEVER
        } else {
            self.core.jump.keep_until(self.now.plus(keep.duration()))
        };
        // The job must stay for as long as it holds its deduplication key.
        if let Some(until) = job.row.dedup.as_ref().and_then(|own| own.until)
            && state != DeliveryState::Cancelled
        {
            delivery.expires_at = delivery.expires_at.max(until);
        }
        let queue = || self.core.name_of(job.queue.queue);
        delivery.dead_letter =
            reason.map(|reason| Box::new(DeadLetter { at: self.now, reason, queue: queue() }));
    }

    fn tally_finished(&mut self, job: &Job) {
        self.tally(job.queue.queue, Tally::Finished(Box::new(job.delivery.clone()), job.row.start_at));
    }

    pub(crate) fn cancel(&mut self, job: &Job) -> Step<()> {
        self.cancel_alone(job, None).and(self.end_as_parent(job))
    }

    /// Cancels a job without changing its children. An `output` replaces its own.
    pub(super) fn cancel_alone(&mut self, job: &Job, output: Option<&str>) -> Step<()> {
        let mut next = job.clone();
        if output.is_some() {
            self.set_output(&mut next, output);
        }
        self.finish_as(&mut next, DeliveryState::Cancelled, Some(DeadReason::Cancelled));
        self.replace(job, &next).and(self.notify_end(&next, output))
    }

    fn complete(&mut self, job: &Job, output: Option<&str>) -> Step<()> {
        let mut next = job.clone();
        if job.row.in_flow {
            (next.edit().pending_parents, next.edit().blocking) = (0, false);
        }
        self.set_output(&mut next, output);
        self.finish_as(&mut next, DeliveryState::Completed, None);
        self.replace(job, &next)?;
        self.tally_finished(&next);
        let notified = self.notify_end(&next, output);
        if job.row.blocking { self.release_children(job).and(notified) } else { notified }
    }

    pub(crate) fn delete(&mut self, job: &Job) -> Step<()> {
        if job.row.output_bytes > 0 {
            self.put(job.entry("output"), None);
        }
        if job.row.source.as_ref().is_some_and(|source| source.output_bytes > 0) {
            self.put(job.entry("source"), None);
        }
        if job.row.report_bytes > 0 {
            self.put(job.entry("report"), None);
        }
        let unlinked = if job.row.in_flow || job.row.flow.is_some() { self.leave_flow(job) } else { Ok(()) };
        self.save(Some(job), None).and(unlinked)
    }

    /// Fails a job. It is retried if it has retries left and its policy allows another job in that state. Returns
    /// `false` if it cannot even be failed, because another job holds its FIFO key.
    pub(crate) fn fail(&mut self, job: &Job, output: Option<&str>, may_retry: bool) -> Step<bool> {
        let mut next = job.clone();
        next.delivery.failure_count = next.delivery.failure_count.saturating_add(1);
        next.edit().output_bytes = output.map_or(0, str::len) as u64;
        let may_retry = may_retry && job.retry_count() < job.row.settings.retry_limit;
        if may_retry && job.row.stopping {
            return self.cancel(job).map(|()| true);
        }
        next.delivery.lost_lease_count = 0;
        if may_retry && self.save(Some(job), Some(&self.retried(&next)))?.is_none() {
            self.record_attempt(job, output)?;
        } else {
            self.finish_as(&mut next, DeliveryState::Dead, Some(DeadReason::AttemptsSpent));
            if self.save(Some(job), Some(&next))?.is_some() {
                return Ok(false);
            }
            self.record_attempt(job, output)?;
            self.tally_finished(&next);
            self.notify_end(&next, output).and(self.end_as_parent(job))?;
        }
        self.set_output(&mut job.clone(), output);
        Ok(true)
    }

    fn retried(&self, job: &Job) -> Job {
        let (mut next, start_at) = (job.clone(), self.core.jump.end(self.now, self.retry_delay(job)));
        next.edit().retrying = true;
        self.start(&mut next, start_at);
        next
    }

    /// Returns the delay before a retry. With backoff it is delay × growth^retries × jitter, capped at the maximum.
    fn retry_delay(&self, job: &Job) -> Duration {
        let settings = &job.row.settings;
        let random = mix(self.stamp.entropy ^ mix(job.delivery.sequence.0));
        if let Some(factor) = settings.retry_factor_permille {
            let most = settings.retry_delay_max.unwrap_or(FACTOR_DELAY_MAX).0;
            let growth = (f64::from(factor) / 1_000.0).powi(job.retry_count().try_into().unwrap_or(i32::MAX));
            let jitter = 0.5 + (random % 1_001) as f64 / 1_000.0;
            // The cast saturates, and makes 0 × infinity 0.
            return Span(((settings.retry_delay.0 as f64 * growth * jitter).round() as u64).min(most))
                .duration();
        }
        if !settings.retry_backoff {
            return settings.retry_delay.duration();
        }
        let least = settings.retry_delay.max(Span::seconds(1)).0 << job.retry_count().min(15);
        Span(least + random % least).min(settings.retry_delay_max.unwrap_or(SPAN_MAX)).duration()
    }

    /// Returns an active job to its queue without using an attempt. If a newer job has taken its place under the
    /// policy, it waits as a retry, and fails if that place is taken too.
    pub(super) fn release(&mut self, job: &Job) -> Step<()> {
        if job.row.stopping {
            return self.cancel(job);
        }
        let mut next = job.clone();
        next.delivery.delivery_count = job.retry_count();
        // The attempt does not count, so neither does the time that it took.
        next.edit().keep_until = job.row.keep_until.plus(self.now.since(job.delivery.leased_at));
        next.keep_for_fetch(self.now);
        if job.row.keep_until <= self.now {
            next.edit().keep_until = self.core.jump.keep_until(next.row.keep_until);
        }
        next.enqueue(self.now);
        for retrying in [job.row.retrying, true] {
            next.edit().retrying = retrying;
            if self.save(Some(job), Some(&next))?.is_none() {
                return Ok(());
            }
        }
        let output = r#"{"message":"the job was released, but its key already has a queued job"}"#;
        self.fail(job, Some(output), false).map(drop)
    }

    /// Resumes a cancelled job or retries a failed one.
    fn requeue(&mut self, job: &Job) -> Step<()> {
        let (mut next, has_failed) = (job.clone(), job.state() == JobState::Failed);
        let row = next.edit();
        (row.retrying, row.stopping, row.successor) = (has_failed, false, None);
        row.settings.retry_limit = (row.settings.retry_limit + u32::from(has_failed)).min(RETRY_LIMIT_MAX);
        self.start(&mut next, job.row.start_at.max(self.now));
        match self.save(Some(job), Some(&next))? {
            Some(refusal) => Err(Stop::Rejected(Rejection::JobConflict(job.row.id, refusal))),
            None => self.withdraw_dead_letter(job),
        }
    }

    /// Returns the time from which a heartbeat that is sent now counts.
    pub(super) fn beat(&self, job: &Job) -> Timestamp {
        self.core.jump.start(self.now, job.row.settings.heartbeat.map_or(Duration::ZERO, Span::duration))
    }

    fn touch(&mut self, job: &Job) -> Step<()> {
        let mut next = job.clone();
        (next.edit().heartbeat_at, next.edit().outage_graces) = (Some(self.now), 0);
        next.delivery.hold = Hold::Extended;
        let renewed = job.row.settings.heartbeat.map(|_| job.lease_end(self.beat(job), job.row.grace));
        next.delivery.due_at =
            renewed.into_iter().chain(self.grace_end(job)).fold(job.delivery.due_at, Ord::max);
        self.replace(job, &next)
    }
}

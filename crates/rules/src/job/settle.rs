//! The transitions of a job after it is created. Those that end it continue in [`self::end`].

mod blocked_keys;
pub(crate) mod cancel_all;
pub(crate) mod dead_letters;
pub(super) mod end;
pub(crate) mod notify;
pub(crate) mod redrive;
pub(crate) mod wait;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use self::end::End;
use super::request::check::{check_bytes, check_copies, check_count, check_target};
use super::transaction::{Job, Tally, Transaction};
use crate::apply::{RuleResult, Stop};
use crate::change::LeaseKey;
use crate::job::limits::{FACTOR_DELAY_MAX, OUTPUT_BYTES_MAX, SPAN_MAX};
use crate::job::worker::AbortReason;
use crate::job::{
    JobAction, JobId, JobIdentity, JobOutcome, JobQueueRow, JobState, JobTarget, Refusal, SettleJobs, Span,
};
use crate::limits::RETENTION_MIN;
use crate::outcome::Rejection;
use crate::planted;
use crate::queue::Hold;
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
    pub(crate) fn settle(&mut self, name: &str, settle: &SettleJobs) -> RuleResult<JobOutcome> {
        let queue = self.core.job_queue(name)?;
        check_count("jobs", settle.jobs.len())?;
        check_bytes("output", settle.output.as_deref(), OUTPUT_BYTES_MAX)?;
        check_copies("output", settle.output.as_deref(), settle.jobs.len())?;
        settle.jobs.iter().try_for_each(|target| check_target(settle.action, target))?;
        let mut settled = BTreeSet::new();
        let affected = self.each_or_split(&settle.jobs, |transaction, target| {
            if let Some(report) = &target.report {
                transaction.store_last_report(queue, report)?;
            }
            let Some(job) = transaction.target(queue, target)?.filter(|_| settled.insert(target.id)) else {
                return Ok(None);
            };
            let shared =
                settle.output.as_deref().filter(|_| target.output_error.is_none() && !target.null_output);
            let output = target.output.as_deref().or(shared);
            Ok(transaction.settle_target(job, settle.action, target, output)?.then_some(target.id))
        })?;
        let affected = affected.into_iter().flatten().collect();
        let refunded = std::mem::take(&mut self.writes.refunded);
        Ok(if refunded.is_empty() {
            JobOutcome::Affected(affected, None)
        } else {
            JobOutcome::Refunded(affected, refunded)
        })
    }

    pub(super) fn settle_each(&mut self, jobs: &[(Box<str>, JobId, JobAction)]) -> RuleResult<JobOutcome> {
        check_count("jobs", jobs.len())?;
        let affected = self.each_or_split(jobs, |transaction, (name, id, action)| {
            let job =
                transaction.core.job_queue(name).map_or(Ok(None), |queue| transaction.load_id(queue, *id))?;
            Ok(job
                .map_or(Ok(false), |job| transaction.transition_unless_conflict(&job, *action))?
                .then_some(*id))
        })?;
        Ok(JobOutcome::Affected(affected.into_iter().flatten().collect(), None))
    }

    /// As [`Self::transition`], but skips a job that another keeps from being queued again.
    pub(crate) fn transition_unless_conflict(&mut self, job: &Job, action: JobAction) -> RuleResult<bool> {
        match self.transition(job, action, None) {
            Err(Stop::Rejected(Rejection::JobConflict(..))) => Ok(false),
            other => other,
        }
    }

    /// Returns the job that a target names, if it passes the target's fences.
    pub(crate) fn target(&mut self, queue: &Arc<JobQueueRow>, target: &JobTarget) -> RuleResult<Option<Job>> {
        let void_below = self.core.environment.leases_void_below;
        let claimed = self.claimed;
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

    /// Applies an action to the job of a target. By default, a fenced failure or release counts as that of the job's
    /// worker, which need not hear of it.
    pub(super) fn settle_target(
        &mut self,
        mut job: Job,
        action: JobAction,
        target: &JobTarget,
        output: Option<&str>,
    ) -> RuleResult<bool> {
        if target.output_error.is_some() {
            job.edit().output_error.clone_from(&target.output_error);
        }
        if target.null_output {
            job.edit().null_output = true;
        }
        job.outage = target.outage;
        job.has_timed_out = target.timed_out;
        if target.failed_step.is_some() || !target.failed_steps.is_empty() {
            job = self.supersede_steps(&job, action, target)?;
        }
        if target.departed {
            return self.depart(&job, output);
        }
        if action != JobAction::Touch {
            job.end_departure();
        }
        let aborts = target.abort || matches!(action, JobAction::Cancel | JobAction::Delete);
        let applied = if target.is_fenced() && !aborts {
            self.transition_by_holder(&job, action, output)?
        } else {
            self.transition(&job, action, output)?
        };
        let has_more = target.delay.is_some()
            || !target.wait_for.is_empty()
            || target.discard_steps
            || !target.steps.is_empty();
        if applied
            && has_more
            && let Some(queued) =
                self.load(&job.queue, job.reference())?.filter(|current| current.state().is_queued())
        {
            if target.discard_steps {
                self.discard_steps(&queued)?;
            } else if !target.steps.is_empty() {
                self.renew_named(&queued, &target.steps)?;
            } else {
                self.postpone(&queued, action, target)?;
            }
        }
        Ok(applied)
    }

    /// Defers a job that has just failed or been released, by the target's delay or until its wait ends.
    fn postpone(&mut self, job: &Job, action: JobAction, target: &JobTarget) -> RuleResult<()> {
        let mut next = job.clone();
        next.outage = target.outage;
        let start_at = match target.delay.max(self.outage_pause(&next)) {
            Some(delay) => self.core.jump.end(self.now, delay.duration()),
            None => self.suspend(&mut next, &target.wait_for, target.resume_after)?,
        };
        // Only a retry holds its FIFO key while it is deferred. This job has just held it, so there is no conflict.
        next.edit().retrying |= job.is_fifo();
        self.start(&mut next, start_at);
        if action == JobAction::Release && (target.delay.is_some() || planted!(ResumedJobGoesLast)) {
            next.edit().snoozed = true;
            next.end_resumption();
        }
        self.end_snooze(&mut next);
        self.replace(job, &next)
    }

    /// Applies an action, and aborts the handler if that ends its attempt early. Returns whether the job was in a state
    /// that allows the action.
    pub(crate) fn transition(
        &mut self,
        job: &Job,
        action: JobAction,
        output: Option<&str>,
    ) -> RuleResult<bool> {
        let Some(reason) = AbortReason::of(action).filter(|_| job.state() == JobState::Active) else {
            return self.transition_by_holder(job, action, output);
        };
        let mut aborted = job.clone();
        aborted.edit().aborted_lease = Some(job.delivery.lease_generation);
        let applied = self.transition_by_holder(&aborted, action, output)?;
        if applied {
            self.abort_handler(job, reason);
        }
        Ok(applied)
    }

    /// As [`Self::transition`], for the worker that holds the job.
    pub(crate) fn transition_by_holder(
        &mut self,
        job: &Job,
        action: JobAction,
        output: Option<&str>,
    ) -> RuleResult<bool> {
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
                self.replace(job, &next).map(|()| true)
            }
            JobAction::Cancel | JobAction::Stop => self.end(job, End::Cancelled(None)),
            JobAction::Complete | JobAction::CompleteQueued => self.end(job, End::Completed(output)),
            JobAction::Delete => {
                self.tally(job.queue.queue, Tally::Deleted(job.delivery.message_id()));
                self.end(job, End::Deleted)
            }
            JobAction::Fail => self.fail(job, output),
            JobAction::FailTerminal => {
                self.note_if_timed_out(job);
                self.end(job, End::Failed(output))
            }
            JobAction::Release => self.release(job).map(|()| true),
            JobAction::Resume | JobAction::Retry => self.requeue(job).map(|()| true),
            JobAction::Touch => self.touch(job).map(|()| true),
        }
    }

    /// Fails an attempt. The job is retried if it has retries left and its policy allows another job in that state.
    /// Returns `false` if it cannot even be failed, because another job holds its FIFO key.
    pub(crate) fn fail(&mut self, job: &Job, error: Option<&str>) -> RuleResult<bool> {
        self.note_if_timed_out(job);
        let job = &mut job.clone();
        job.end_departure();
        let is_refunded = self.count_failed_attempt(job, error);
        let may_retry = is_refunded || job.retry_count() < job.row.settings.retry_limit;
        if may_retry && job.row.stopping {
            return self.end(job, End::Cancelled(None));
        }
        if may_retry && let Some(newer) = self.superseding(job)? {
            self.record_attempt(job, error)?;
            return self.supersede(&job.with_failure(error), newer).map(|()| true);
        }
        if is_refunded {
            return self.refund(job, error).map(|()| true);
        }
        if may_retry && self.save(Some(job), Some(&self.retried(&job.with_failure(error))))?.is_none() {
            return self.record_failure(job, error).map(|()| true);
        }
        self.end(job, End::Failed(error))
    }

    /// Retries a job without using an attempt. As in a release, a newer job supersedes it if its policy leaves no place.
    fn refund(&mut self, job: &Job, error: Option<&str>) -> RuleResult<()> {
        let failed = job.with_failure(error);
        let mut next = self.retried(&failed);
        next.delivery.delivery_count = job.retry_count();
        if self.save(Some(job), Some(&next))?.is_some() {
            next.edit().retrying = false;
            if let Some(refusal) = self.save_or_wait(job, next)? {
                self.record_attempt(job, error)?;
                return self.give_way(&failed, refusal);
            }
        }
        self.writes.refunded.push(job.row.id);
        self.record_failure(job, error)
    }

    fn retried(&self, job: &Job) -> Job {
        let delay = self.retry_delay(job, job.retry_count().saturating_sub(job.row.backoff_from));
        let delay = delay.max(self.outage_pause(job).unwrap_or_default().duration());
        let mut next = job.clone();
        let start_at = self.core.jump.end(self.now, delay);
        next.end_resumption();
        next.edit().retrying = true;
        self.start(&mut next, start_at);
        next
    }

    /// Returns the delay before a retry. With backoff it is delay × growth^retries × jitter, capped at the maximum.
    pub(super) fn retry_delay(&self, job: &Job, retries: u32) -> Duration {
        let settings = &job.row.settings;
        let random = mix(self.stamp.entropy ^ mix(job.delivery.sequence.0));
        if let Some(factor) = settings.retry_factor_permille {
            let most = settings.retry_delay_max.unwrap_or(FACTOR_DELAY_MAX).0;
            let growth = (f64::from(factor) / 1_000.0).powi(retries.try_into().unwrap_or(i32::MAX));
            let jitter = 0.5 + (random % 1_001) as f64 / 1_000.0;
            // The cast saturates, and makes 0 × infinity 0.
            return Span(((settings.retry_delay.0 as f64 * growth * jitter).round() as u64).min(most))
                .duration();
        }
        if !settings.retry_backoff {
            return settings.retry_delay.duration();
        }
        let least = settings.retry_delay.max(Span::seconds(1)).0 << retries.min(15);
        Span(least + random % least).min(settings.retry_delay_max.unwrap_or(SPAN_MAX)).duration()
    }

    /// Returns an active job to its queue without using an attempt. If a newer job has taken its place under the
    /// policy, it waits as a retry. If that place is taken too, the newer job supersedes it.
    pub(super) fn release(&mut self, job: &Job) -> RuleResult<()> {
        if job.row.stopping {
            return self.end(job, End::Cancelled(None)).map(drop);
        }
        if let Some(newer) = self.superseding(job)? {
            return self.supersede(job, newer);
        }
        let mut next = job.clone();
        next.delivery.delivery_count = job.retry_count();
        // The attempt does not count, so neither does the time that it took.
        next.edit().keep_until = job.row.keep_until.plus(self.now.since(job.delivery.leased_at));
        next.keep_for_fetch(self.now);
        if job.row.keep_until <= self.now {
            next.edit().keep_until = self.core.jump.keep_until(next.row.keep_until);
        }
        if job.row.has_progress() {
            next.await_resumption();
            // Only a retry holds its FIFO key.
            next.edit().retrying |= job.is_fifo();
        }
        next.enqueue(self.now);
        let Some(refusal) = self.save(Some(job), Some(&next))? else { return Ok(()) };
        let mut as_retry = next.clone();
        as_retry.edit().retrying = true;
        if self.save(Some(job), Some(&as_retry))?.is_none() || self.save_or_wait(job, next)?.is_none() {
            return Ok(());
        }
        self.give_way(job, refusal)
    }

    /// Saves a job that is queued again. If its policy has no place for it but a call needs its own result, it waits.
    pub(super) fn save_or_wait(&mut self, job: &Job, mut next: Job) -> RuleResult<Option<Refusal>> {
        let Some(refusal) = self.save(Some(job), Some(&next))? else { return Ok(None) };
        if !self.needs_own_run(job, refusal)? {
            return Ok(Some(refusal));
        }
        next.edit().waits_for_key = true;
        self.save(Some(job), Some(&next))
    }

    /// Cancels a job in favour of the one that has its place under the policy.
    fn give_way(&mut self, job: &Job, refusal: Refusal) -> RuleResult<()> {
        self.share_with_successor(job, refusal)?;
        self.supersede(job, refusal.existing)
    }

    /// Cancels a job whose work a newer one does.
    fn supersede(&mut self, job: &Job, existing: JobId) -> RuleResult<()> {
        let newer = self.identify(&job.queue, existing)?;
        self.supersede_by(job, newer)
    }

    /// As [`Self::supersede`], for a newer job that may not be stored yet.
    pub(super) fn supersede_by(&mut self, job: &Job, newer: JobIdentity) -> RuleResult<()> {
        let existing = newer.id;
        let message = format!("superseded by job {existing}, which has the same key");
        let reason =
            serde_json::json!({ "message": message, "reason": "superseded", "existing_id": existing });
        self.end(job, End::Replaced(newer, &reason.to_string())).map(drop)
    }

    /// Resumes a cancelled job or retries a failed one.
    fn requeue(&mut self, job: &Job) -> RuleResult<()> {
        if let Some(refusal) = self.debounce_conflict(job)? {
            return Err(Stop::Rejected(Rejection::JobConflict(job.row.id, refusal)));
        }
        let mut next = job.clone();
        let has_failed = job.state() == JobState::Failed;
        next.redeclare();
        next.end_departure();
        let row = next.edit();
        row.behind = self.is_behind(job)?;
        row.retrying = has_failed;
        row.stopping = false;
        row.detached = job.queue.is_detaching();
        row.successor = None;
        row.failed_round = None;
        row.outage_since = None;
        row.add_retries(has_failed.into());
        self.start(&mut next, job.row.start_at.max(self.now));
        let save = |transaction: &mut Self, next: &Job| transaction.save(Some(job), Some(next));
        if let Some(refusal) = self.store_past_blocked(&mut next, save)? {
            return Err(Stop::Rejected(Rejection::JobConflict(job.row.id, refusal)));
        }
        self.announce(job, None);
        let renewed = self.renew_steps(&next, has_failed);
        let reopened = if job.row.blocking { self.reopen_as_parent(job) } else { Ok(()) };
        reopened.and(renewed).and(self.withdraw_dead_letter(job))
    }

    fn renew_steps(&mut self, job: &Job, has_failed: bool) -> RuleResult<()> {
        let mut next = job.clone();
        self.renew_unreceived(&mut next, has_failed)?;
        if next.row == job.row { Ok(()) } else { self.replace(job, &next) }
    }

    /// Returns the time from which a heartbeat that is sent now counts.
    pub(super) fn beat(&self, job: &Job) -> Timestamp {
        self.core.jump.start(self.now, job.row.settings.heartbeat.map_or(Duration::ZERO, Span::duration))
    }

    fn touch(&mut self, job: &Job) -> RuleResult<()> {
        let mut next = job.clone();
        next.edit().heartbeat_at = Some(self.now);
        next.edit().outage_graces = 0;
        next.delivery.hold = Hold::Extended;
        let renewed = job.row.settings.heartbeat.map(|_| job.lease_end(self.beat(job), job.row.grace));
        next.delivery.due_at =
            renewed.into_iter().chain(self.grace_end(job)).fold(job.delivery.due_at, Ord::max);
        self.replace(job, &next)
    }
}

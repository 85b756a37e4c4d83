//! Reports the outcomes of attempts and steps to the breakers, and decides which failures are refunded.
//!
//! A job that returns early looks like a success, so successes can keep a breaker closed throughout an outage. A failure that its
//! worker calls an outage is therefore refunded whatever the breaker's state, until `max_open`.

use super::row::{FailedStep, PROBE_INTERVAL_MAX, PROBE_INTERVAL_MIN};
use super::{BreakerState, Failure};
use crate::apply::RuleResult;
use crate::evidence::error_summary;
use crate::job::due::HEARTBEAT_MISSED;
use crate::job::stream::digest;
use crate::job::transaction::{Job, Tally, Transaction};
use crate::job::{JobState, Span, StepRow};
use crate::planted;

fn digest_of(step: &StepRow) -> u32 {
    digest(step.occurrence.into(), &step.name) as u32
}

impl Job {
    pub(super) fn breaker_group(&self) -> Option<&str> {
        self.row.group.as_ref().map(|group| &*group.id)
    }

    /// Returns whether it was sent without retries, so that only an operator may repeat it.
    pub(super) fn runs_once(&self) -> bool {
        self.row.settings.retry_limit <= self.row.retries_added
    }
}

impl Transaction<'_> {
    /// Counts a failed attempt, and returns whether it is refunded. The caller saves the job.
    pub(in crate::job) fn count_failed_attempt(&mut self, job: &mut Job, output: Option<&str>) -> bool {
        let is_by_operator =
            job.state() != JobState::Active || job.row.aborted_lease == Some(job.delivery.lease_generation);
        if is_by_operator {
            return false;
        }
        if output != Some(HEARTBEAT_MISSED) {
            self.count_failure(job, output);
        }
        let may_run_again = !job.runs_once() || planted!(BreakerRerunsSingleAttempt);
        let is_outage = self.is_breaker_open(job) || self.outage_pause(job).is_some();
        is_outage && may_run_again && !planted!(OpenBreakerUsesRetry)
    }

    /// The same for a try of a step. If it is refunded, returns the shortest delay of the next try: without one, the
    /// worker would not suspend the job.
    pub(in crate::job) fn count_failed_try(&mut self, job: &mut Job, output: Option<&str>) -> Option<Span> {
        self.count_failure(job, output);
        let pause = self.is_breaker_open(job).then_some(PROBE_INTERVAL_MIN).or(self.outage_pause(job));
        pause.filter(|_| !planted!(OpenBreakerUsesStepTry))
    }

    /// Returns the shortest delay after a reported outage that is refunded although no breaker is open. It grows as the
    /// interval between probes does.
    pub(in crate::job) fn outage_pause(&self, job: &Job) -> Option<Span> {
        let since = job.row.outage_since.filter(|_| job.outage == Some(true))?;
        let lasted = Span::from(self.now.since(since));
        let breakers = self.breakers(&job.queue);
        let mut states =
            [None, job.breaker_group()].into_iter().filter_map(|scope| breakers.of(scope)?.state(self.now));
        let is_refunded = lasted < job.queue.circuit_breaker?.max_open
            && states.all(|state| state == BreakerState::Recovering);
        is_refunded.then(|| lasted.clamp(PROBE_INTERVAL_MIN, PROBE_INTERVAL_MAX))
    }

    /// Counts a completion, unless the job had passed the failing step before this run, and so says nothing about it.
    pub(in crate::job) fn count_completion(&mut self, job: &Job) -> RuleResult<()> {
        let group = job.breaker_group();
        let now = self.now;
        let awaited = self.breakers(&job.queue).awaited_step(group, now).cloned();
        if let Some(step) = awaited.filter(|_| job.state() == JobState::Active && job.row.journal.is_some())
            && self.has_replayed(job, &step.name, step.occurrence)?
        {
            self.edit_breakers(&job.queue).return_probe(group, job.delivery.leased_at, now);
        } else {
            self.count_success(job);
        }
        Ok(())
    }

    /// Counts a completion, or the success of a step that had failed.
    pub(in crate::job) fn count_success(&mut self, job: &Job) {
        let group = job.breaker_group();
        let now = self.now;
        if job.state() != JobState::Active || !self.breakers(&job.queue).awaits_success(group) {
            return;
        }
        if self.is_failure_handler(job) {
            self.edit_breakers(&job.queue).return_probe(group, job.delivery.leased_at, now);
        } else {
            self.edit_breakers(&job.queue).count_success(group, job.delivery.leased_at, now);
        }
    }

    /// Counts a step's success at its first try, if that step has been failing in other jobs.
    pub(in crate::job) fn count_step_success(&mut self, job: &Job, step: &StepRow) {
        let awaited = self.breakers(&job.queue).awaited_step(job.breaker_group(), self.now);
        if awaited.is_some_and(|awaited| awaited.digest == digest_of(step)) {
            self.count_success(job);
        }
    }

    /// Remembers the step whose failure is about to be counted.
    pub(in crate::job) fn note_failed_step(&mut self, job: &Job, step: &StepRow) {
        if job.queue.circuit_breaker.is_some() && job.outage != Some(false) && !self.is_failure_handler(job) {
            self.edit_breakers(&job.queue).failed_step = Some(FailedStep {
                digest: digest_of(step),
                name: step.name.clone(),
                occurrence: step.occurrence,
                message: job.delivery.message_id(),
            });
        }
    }

    /// Returns whether it handles the failure of a job of its own queue, and so does not do that queue's work.
    fn is_failure_handler(&self, job: &Job) -> bool {
        let source = job.row.source.as_ref().filter(|_| job.is_handling_failure());
        source.is_some_and(|source| self.core.number_of(&source.queue) == Some(job.queue.queue))
    }

    fn count_failure(&mut self, job: &mut Job, output: Option<&str>) {
        if self.is_failure_handler(job) {
            return;
        }
        let output = output.unwrap_or_default();
        let now = self.now;
        if job.outage == Some(false) {
            if !self.breakers(&job.queue).are_closed() {
                self.edit_breakers(&job.queue).return_probe(job.breaker_group(), job.delivery.leased_at, now);
            }
            return;
        }
        let failure = Failure::of(job, output);
        let Some(settings) = job.queue.circuit_breaker else {
            return self.tally(job.queue.queue, Tally::Unguarded(Box::new(failure)));
        };
        // PostgreSQL cannot parse JSON that contains a NUL.
        let error = error_summary(output).replace('\0', " ");
        let breakers = self.edit_breakers(&job.queue);
        breakers.count_failure(&failure, &error, settings, now);
        job.edit().failed_round.get_or_insert(breakers.round);
        if job.outage == Some(true) {
            job.edit().outage_since.get_or_insert(now);
        }
    }

    /// Returns whether an open breaker covers the job's failure.
    fn is_breaker_open(&self, job: &Job) -> bool {
        job.outage != Some(false)
            && self.breakers(&job.queue).open_for(job.breaker_group(), self.now).is_some()
    }
}

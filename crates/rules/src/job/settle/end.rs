//! The end of a job. However it ends, it passes through [`Transaction::end`], which updates all that depends on it:
//!
//! | Dependent | Effect |
//! | --- | --- |
//! | Keys and limits | They follow from the job's state, so [`Transaction::save`] frees them. |
//! | The next debounced job of its key | It may start. |
//! | Callers that wait, and viewers | They are woken, and the job is kept for them. |
//! | Its queue's circuit breakers | A completion counts as a success. |
//! | Its schedule | It records the outcome. |
//! | Dead-letter and `on_complete` queues | They receive a copy, unless it is deleted. |
//! | Its `on_failure` queue | It receives a copy if the job failed, was cancelled or expired. |
//! | Calls that await it | They get its outcome, or follow the job that replaces it. |
//! | Its own pending calls | They are cancelled with their children, unless it completed. |
//! | Children | They are released, or follow their `on_parent_failure`. |
//! | Its batch | Its counts follow from the job's state too, and its final job from them. |
//! | Its handler | It is aborted if a client other than its worker ended the attempt; see [`Transaction::transition`]. |
//! | The jobs that clean up after it | They wait for its [remnants](crate::job::worker::remnants). |
//!
//! A queue's deletion is one write for any number of jobs. It reaches the same dependents through `forget_jobs_of` and
//! the sweep of its entries.

use std::sync::Arc;

use crate::apply::RuleResult;
use crate::job::limits::RESULT_KEPT_FOR;
use crate::job::transaction::{Job, Tally, Transaction};
use crate::job::{FailureReason, JobIdentity, JobState, JobValue, Span};
use crate::queue::{DeadLetter, DeadReason, DeliveryState};
use crate::time::Timestamp;

/// A way in which a job ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum End<'a> {
    /// It is cancelled. A reason replaces its output.
    Cancelled(Option<&'a str>),
    /// It completes with this output.
    Completed(Option<&'a str>),
    /// It is deleted, purged or cleaned up. It may have finished before.
    Deleted,
    /// It is deleted because its retention has ended while it was queued.
    Expired,
    /// It fails for good with this error.
    Failed(Option<&'a str>),
    /// It is deleted because a redrive has stored its heir.
    Redriven,
    /// It is cancelled, with this reason, because this job of its queue does its work.
    Replaced(JobIdentity, &'a str),
}

impl<'a> End<'a> {
    fn output(self) -> Option<&'a str> {
        match self {
            Self::Cancelled(output) | Self::Completed(output) | Self::Failed(output) => output,
            Self::Deleted | Self::Expired | Self::Redriven => None,
            Self::Replaced(_, reason) => Some(reason),
        }
    }

    fn failure_reason(self) -> Option<FailureReason> {
        match self {
            Self::Cancelled(_) => Some(FailureReason::Cancelled),
            Self::Completed(_) | Self::Deleted | Self::Redriven | Self::Replaced(..) => None,
            Self::Expired => Some(FailureReason::Expired),
            Self::Failed(_) => Some(FailureReason::Failed),
        }
    }
}

impl Job {
    /// Returns the job after an attempt has failed, in the same state.
    pub(in crate::job) fn with_failure(&self, error: Option<&str>) -> Self {
        let mut next = self.clone();
        next.delivery.failure_count = next.delivery.failure_count.saturating_add(1);
        next.delivery.lost_lease_count = 0;
        next.edit().output_bytes = error.map_or(0, str::len) as u64;
        next
    }
}

impl Transaction<'_> {
    /// Ends a job. Returns `false`, with nothing changed, if it cannot fail because another job holds its FIFO key.
    pub(crate) fn end(&mut self, job: &Job, end: End<'_>) -> RuleResult<bool> {
        let has_ended = self.end_alone(job, end);
        if matches!(has_ended, Ok(false)) {
            return Ok(false);
        }
        // This also runs after a miss, so that one read serves both parts.
        let children = match end {
            End::Completed(output) => self.release_children(job, output.is_some()),
            End::Cancelled(_) | End::Failed(_) | End::Replaced(..) => self.end_as_parent(job),
            End::Deleted | End::Expired | End::Redriven => self.leave_flow(job),
        };
        children.and(has_ended)
    }

    /// As [`Self::end`], for a caller that updates the children itself.
    pub(in crate::job) fn end_alone(&mut self, job: &Job, end: End<'_>) -> RuleResult<bool> {
        let mut next = job.clone();
        let output = end.output();
        let (state, reason) = match end {
            End::Cancelled(_) | End::Replaced(..) => {
                output.into_iter().for_each(|reason| self.set_output(&mut next, Some(reason)));
                (DeliveryState::Cancelled, Some(DeadReason::Cancelled))
            }
            End::Completed(output) => {
                if job.row.in_flow || job.final_of().is_some() {
                    next.edit().pending_parents = 0;
                    next.edit().blocking = false;
                }
                self.set_output(&mut next, output);
                self.count_completion(job)?;
                (DeliveryState::Completed, None)
            }
            End::Deleted | End::Expired | End::Redriven => {
                let answered = self.answer_callers(job, end);
                // The failure handler gets a copy of the parsed input, which is about to be deleted.
                let notified = self.notify_failure(job, end.failure_reason(), None);
                return self.erase(job).and(answered).and(notified).map(|()| true);
            }
            End::Failed(error) => {
                next = job.with_failure(error);
                (DeliveryState::Dead, Some(DeadReason::AttemptsSpent))
            }
        };
        next.settle_callers();
        if job.row.settings.on_failure.is_some() && end.failure_reason().is_some() {
            next.edit().failures_sent = job.row.failures_sent.wrapping_add(1);
        }
        if job.row.has_calls() {
            // If it is queued again, it has to run in order to reopen them.
            next.forget_suspension(self.now);
        }
        let replacement = if let End::Replaced(other, _) = end { Some(Box::new(other)) } else { None };
        if job.row.gave_way_to != replacement {
            next.edit().gave_way_to = replacement;
        }
        self.finish_as(&mut next, state, reason);
        if self.save(Some(job), Some(&next))?.is_some() {
            return Ok(false);
        }
        if state == DeliveryState::Dead {
            self.record_failure(job, output)?;
        }
        if state != DeliveryState::Cancelled {
            self.tally(job.queue.queue, Tally::Finished(Box::new(next.whole_delivery()), job.row.start_at));
        }
        self.release_next_debounced(job)?;
        self.announce(job, Some(next.state()));
        let answered = self.answer_callers(job, end);
        // A dead letter copies the steps, so they end first.
        self.end_calls(&next).and(answered)?;
        let notified = self.notify_end(&next, output);
        self.notify_failure(job, end.failure_reason(), output).and(notified).map(|()| true)
    }

    fn erase(&mut self, job: &Job) -> RuleResult<()> {
        let source_bytes = job.row.source.as_ref().map_or(0, |source| source.output_bytes);
        let stored = [
            ("output", job.row.output_bytes),
            ("report", job.row.report_bytes.into()),
            ("source", source_bytes),
        ];
        for (kind, _) in stored.into_iter().filter(|(_, bytes)| *bytes > 0) {
            self.put(job.entry(kind), None);
        }
        self.erase_journals(job)?;
        self.erase_streams(job);
        self.forward_viewers(job)?;
        self.erase_step_index(job)?;
        if job.state() <= JobState::Active {
            self.announce(job, Some(JobState::Cancelled));
        }
        self.save(Some(job), None)?;
        self.release_next_debounced(job)
    }

    /// Passes a job's final state on to the callers that wait for it and to its schedule. `None` means that it is queued
    /// again.
    pub(in crate::job) fn announce(&mut self, job: &Job, state: Option<JobState>) {
        if state.is_some() && !self.core.jobs.waiters.is_empty() {
            self.tally(job.queue.queue, Tally::Ended(job.row.id));
        }
        if job.row.schedule.is_some() {
            self.tally(job.queue.queue, Tally::Scheduled(Arc::clone(&job.row), state));
        }
    }

    /// Stores the error of an attempt. `job` must be as it was during the attempt.
    pub(in crate::job) fn record_failure(&mut self, job: &Job, error: Option<&str>) -> RuleResult<()> {
        self.set_output(&mut job.clone(), error);
        self.record_attempt(job, error)
    }

    pub(in crate::job) fn set_output(&mut self, job: &mut Job, output: Option<&str>) {
        if output.is_some() || job.row.output_bytes > 0 {
            job.edit().output_bytes = output.map_or(0, str::len) as u64;
            self.put(job.entry("output"), output.map(|output| JobValue::Text(output.into())));
        }
    }

    pub(in crate::job) fn finish_as(&self, job: &mut Job, state: DeliveryState, reason: Option<DeadReason>) {
        if job.row.blocking {
            job.edit().ended_before = true;
        }
        job.end_resumption();
        let expires_at = self.clean_up_time(job, state, reason);
        let queue = || self.core.name_of(job.queue.queue);
        job.delivery.dead_letter =
            reason.map(|reason| Box::new(DeadLetter { at: self.now, reason, queue: queue() }));
        job.delivery.state = state;
        job.delivery.due_at = self.now;
        job.delivery.expires_at = expires_at;
    }

    /// Returns when a job that finishes now is deleted, unless its children still need it then.
    fn clean_up_time(&self, job: &Job, state: DeliveryState, reason: Option<DeadReason>) -> Timestamp {
        let settings = &job.row.settings;
        // Duplicates and debounced jobs are stored as cancelled in ordinary use, and need nobody's attention.
        let is_routine =
            reason.is_none_or(|reason| reason == DeadReason::Refused) || job.row.gave_way_to.is_some();
        let if_failed = settings.delete_failed_after.filter(|_| !is_routine);
        let mut keep = if_failed.unwrap_or(settings.delete_after);
        if keep == Span::ZERO {
            return Timestamp::NEVER;
        }
        // After a restart, the worker of a stream can reconnect before its viewers.
        if keep < RESULT_KEPT_FOR
            && (job.row.stream.is_some()
                || self.core.jobs.waiters.awaits(job.queue.queue, job.row.id, self.now))
        {
            keep = RESULT_KEPT_FOR;
        }
        // The job must stay for as long as it holds its deduplication key.
        let window = job.row.dedup.as_ref().and_then(|dedup| dedup.until);
        let held_until = window.filter(|_| state != DeliveryState::Cancelled).unwrap_or_default();
        self.core.jump.keep_until(self.now.plus(keep.duration())).max(held_until)
    }
}

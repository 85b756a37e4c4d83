//! The argument of a job's handler, and the failure that it can return.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use serde::Serialize;
use serde_json::{Map, Value};
use tokio_util::sync::CancellationToken;

use super::reports::Reports;
use super::verdict::Action;
use crate::jobs::{Job, JobBatch};

/// The server's limits on a job's delay and on a hold. A request beyond them would cost the job its attempt.
const DELAY_MAX: Duration = Duration::from_hours(36_525 * 24);
const HOLD_MAX: Duration = Duration::from_hours(14 * 24);

/// The reason why a handler should return early.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Cancellation {
    /// The lease expired, or another client cancelled, deleted or settled the job. The handler's result is
    /// discarded. Its progress and logs are still stored only if another client aborted it.
    LeaseLost,
    /// The worker was interrupted, or its stop timed out. The job is released unless the handler returns `Ok`.
    Stopped,
    /// The job's `expire_in` or the worker's timeout has passed. The job fails unless the handler returns `Ok`.
    TimedOut,
}

/// The worker's means of cancelling one handler.
#[derive(Clone, Debug, Default)]
pub(super) struct Signal {
    cause: Arc<OnceLock<Cancellation>>,
    token: CancellationToken,
}

impl Signal {
    pub(super) fn cancel(&self, cause: Cancellation) {
        self.cause.get_or_init(|| cause);
        self.token.cancel();
    }
}

/// The argument of a handler.
#[derive(Clone, Debug)]
pub struct ActiveJob {
    /// The job to process.
    pub job: Job,
    pub(super) batch: Option<Box<JobBatch>>,
    pub(super) signal: Signal,
    pub(super) reports: Arc<Reports>,
}

impl ActiveJob {
    /// Returns the batch of which the job is a member or the final job. The final job also has
    /// [`Job::batch_counts`].
    ///
    /// A member can [add](JobBatch::add) to its batch after it is sealed. If that fails, return the error instead of
    /// repeating the call: equal jobs are added twice within one attempt, but not by a later attempt.
    pub fn batch(&self) -> Option<&JobBatch> {
        self.batch.as_deref()
    }

    /// Waits until the handler is cancelled. It then has the
    /// [cleanup timeout](super::JobWorker::cleanup_timeout) to return.
    pub async fn cancelled(&self) -> Cancellation {
        self.signal.token.cancelled().await;
        self.cancellation().expect("the cause is set before the token is cancelled")
    }

    /// Returns whether the handler has been cancelled, and why. Blocking code can poll this.
    pub fn cancellation(&self) -> Option<Cancellation> {
        self.signal.cause.get().copied()
    }

    /// Replaces the job's progress with any JSON but `null`, of up to 4,096 bytes. For another value, the job's log
    /// says why it was not stored. Progress is sent in the same way as [logs](Self::log).
    pub fn progress<T: Serialize + ?Sized>(&self, progress: &T) {
        self.reports.progress(progress);
    }

    /// Appends a line to the job's log, truncated to 4,096 bytes. This never waits and never fails the job.
    ///
    /// The worker sends new lines twice a second, and the rest before it stores the result. It waits 6 s for
    /// that, or throughout an outage. Beyond 1,000 unsent lines or 64 KiB, it drops the oldest and counts them.
    pub fn log(&self, line: impl AsRef<str>) {
        self.reports.log(line.as_ref());
    }
}

/// A handler failure. The `?` operator converts any error into one.
///
/// It is stored as the job's output: an object with `message` and the added fields. If that is too large, long
/// strings are truncated and other large fields are left out, so the message is always kept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobFailure {
    pub(super) action: Action,
    pub(super) message: String,
    pub(super) fields: Map<String, Value>,
    pub(super) delay: Option<Duration>,
    pub(super) holds_queue: bool,
}

impl JobFailure {
    /// Creates a failure after which the job is retried, if it has retries left. Failures are grouped by the first
    /// line of `message`.
    pub fn new(message: impl Into<String>) -> Self {
        Self {
            action: Action::Fail,
            message: message.into(),
            fields: Map::new(),
            delay: None,
            holds_queue: false,
        }
    }

    /// Like [`JobFailure::new`], with `delay` in place of the job's retry delay. It is capped at 100 years.
    pub fn retry_after(message: impl Into<String>, delay: Duration) -> Self {
        Self { delay: Some(delay.min(DELAY_MAX)), ..Self::new(message) }
    }

    /// Creates a failure that skips the job's remaining retries.
    pub fn terminal(message: impl Into<String>) -> Self {
        Self { action: Action::FailTerminally, ..Self::new(message) }
    }

    /// Returns the job to its queue without using an attempt. It can be fetched again at once, so this suits a
    /// worker that is about to stop. `reason` is passed to the observer, and nothing is stored.
    pub fn release(reason: impl Into<String>) -> Self {
        Self { action: Action::Release, ..Self::new(reason) }
    }

    /// Runs the job again after `delay`, without using an attempt. The delay is capped at 100 years.
    pub fn snooze(delay: Duration) -> Self {
        Self { delay: Some(delay.min(DELAY_MAX)), ..Self::release("the handler snoozed the job") }
    }

    /// [Holds](crate::jobs::Jobs::hold) the whole queue for `delay` and then snoozes the job, as a `Retry-After`
    /// header asks. The delay is capped at 14 days. If the hold fails, the job is still snoozed.
    pub fn snooze_queue(delay: Duration) -> Self {
        Self { holds_queue: true, ..Self::snooze(delay.min(HOLD_MAX)) }
    }

    /// Adds a field to the stored error. The job's attempts record `name` and `stack` with the message.
    #[must_use]
    pub fn with(mut self, field: impl Into<String>, value: impl Into<Value>) -> Self {
        self.fields.insert(field.into(), value.into());
        self
    }
}

impl<E: std::error::Error> From<E> for JobFailure {
    fn from(error: E) -> Self {
        let failure = Self::new(error.to_string());
        match crate::error_text::root_cause(&error) {
            Some(cause) => failure.with("cause", cause),
            None => failure,
        }
    }
}

//! The names of a job's states in text. Every command uses those of a job queue's counts; JSON keeps the API's.

use std::time::SystemTime;

use millpond_client::MessageState;
use millpond_client::jobs::{Job, JobQueueStatus, JobState, StepKind};

/// The names into which the API's `created` and `retry` are divided.
pub(super) const QUEUED: [&str; 3] = ["ready", "deferred", "blocked"];

/// Returns the name of a job's state.
pub(crate) fn name(job: &Job) -> &str {
    // Comparing with `create_time` too keeps a new job ready when this machine's clock is behind the server's.
    let is_deferred = job.start_at > job.create_time.max(SystemTime::now());
    match &job.state {
        JobState::Created | JobState::Retry if job.blocked => "blocked",
        JobState::Created | JobState::Retry if is_deferred => "deferred",
        JobState::Created | JobState::Retry => "ready",
        state => state.as_str(),
    }
}

/// Returns a job's state for a table, with what it waits for.
pub(super) fn cell(job: &Job) -> String {
    match &job.waiting_for {
        Some(wait) if wait.kind == StepKind::Wait => format!("{} (signal {:?})", name(job), wait.name),
        Some(wait) if wait.kind == StepKind::Run => format!("{} (retry of step {:?})", name(job), wait.name),
        Some(wait) => format!("{} ({} {:?})", name(job), wait.kind, wait.name),
        None => name(job).to_owned(),
    }
}

/// Returns the name for a job that the message API shows in `state`. That API shows a blocked job as delayed too.
pub(crate) fn of_message(state: MessageState) -> &'static str {
    match state {
        MessageState::Dead => "failed",
        MessageState::Delayed => "deferred",
        MessageState::Leased => "active",
        state => state.as_str(),
    }
}

/// Returns the number of failed jobs that can be retried. A redriven one has been replaced.
pub(crate) fn retriable_count(status: &JobQueueStatus) -> u64 {
    status.failed_count.saturating_sub(status.redriven_count)
}

/// Returns the reason of a job queue's `why` for a table.
pub(crate) fn reason(reason: &str) -> String {
    match reason {
        "all_dead" => "all failed".to_owned(),
        "all_delayed" => "all deferred".to_owned(),
        "all_leased" => "all active".to_owned(),
        reason => reason.replace('_', " "),
    }
}

/// Returns the number of jobs in each state, as a phrase.
pub(crate) fn counts(status: &JobQueueStatus) -> String {
    let JobQueueStatus { ready_count, deferred_count, blocked_count, active_count, .. } = status;
    let JobQueueStatus { completed_count, cancelled_count, failed_count, .. } = status;
    format!(
        "{ready_count} ready, {deferred_count} deferred, {blocked_count} blocked, {active_count} active, \
         {completed_count} completed, {cancelled_count} cancelled, {failed_count} failed"
    )
}

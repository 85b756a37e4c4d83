//! The names of a job's states in text. Every command uses those of a job queue's counts; JSON keeps the API's.

use std::time::SystemTime;

use millpond_client::MessageState;
use millpond_client::jobs::{Job, JobQueueStatus, JobState, JobWait, StepKind};

/// The names into which the API's `created` and `retry` are divided.
pub(super) const QUEUED: [&str; 4] = ["ready", "waiting", "deferred", "blocked"];
/// What a job in the state `waiting` waits for. The API counts it as deferred.
pub(super) const AWAITED: [StepKind; 2] = [StepKind::Wait, StepKind::Call];

/// Returns a job's status.
pub(crate) fn name(job: &Job) -> &str {
    if let Some(status) = &job.status {
        return status.as_str();
    }
    // A server before 0.6.0 does not say it. Comparing with `create_time` too keeps a new job ready when this machine's clock is behind the server's.
    let is_deferred = job.start_at > job.create_time.max(SystemTime::now());
    let is_waiting = is_deferred && job.waiting_for.as_ref().is_some_and(|wait| AWAITED.contains(&wait.kind));
    match &job.state {
        JobState::Created | JobState::Retry if job.blocked => "blocked",
        JobState::Created | JobState::Retry if is_waiting => "waiting",
        JobState::Created | JobState::Retry if is_deferred => "deferred",
        JobState::Created | JobState::Retry => "ready",
        state => state.as_str(),
    }
}

/// Returns a job's state for a table, with what it waits for.
pub(super) fn cell(job: &Job) -> String {
    match &job.waiting_for {
        Some(wait) => format!("{} ({})", name(job), awaited(wait)),
        None => name(job).to_owned(),
    }
}

/// Describes what a suspended job waits for.
pub(super) fn awaited(wait: &JobWait) -> String {
    match &wait.kind {
        StepKind::Wait => format!("signal {:?}", wait.name),
        StepKind::Run => format!("retry of step {:?}", wait.name),
        kind => format!("{kind} {:?}", wait.name),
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

/// Returns the number of jobs that wait only for a time.
pub(crate) fn deferred_count(status: &JobQueueStatus) -> u64 {
    status.deferred_count.saturating_sub(status.waiting_count)
}

/// Returns the reason of a job queue's `why`, with `all_waiting` for an `all_delayed` in which no job waits for a time.
pub(crate) fn exact_reason(status: &JobQueueStatus) -> &str {
    match status.why.reason.as_str() {
        "all_delayed" if status.waiting_count > 0 && deferred_count(status) == 0 => "all_waiting",
        reason => reason,
    }
}

/// Returns the reason of a job queue's `why` for a table.
pub(crate) fn reason(reason: &str) -> String {
    match reason {
        // The reason ignores completed jobs, so "all failed" would be wrong.
        "all_dead" => "idle, has failed jobs".to_owned(),
        "all_delayed" => "all deferred".to_owned(),
        "all_leased" => "all active".to_owned(),
        reason => reason.replace('_', " "),
    }
}

/// Returns the number of jobs in each state, as a phrase.
pub(crate) fn counts(status: &JobQueueStatus) -> String {
    let JobQueueStatus { ready_count, waiting_count, blocked_count, active_count, .. } = status;
    let JobQueueStatus { completed_count, cancelled_count, failed_count, .. } = status;
    let waiting = if *waiting_count > 0 { format!("{waiting_count} waiting, ") } else { String::new() };
    let deferred_count = deferred_count(status);
    format!(
        "{ready_count} ready, {waiting}{deferred_count} deferred, {blocked_count} blocked, {active_count} active, \
         {completed_count} completed, {cancelled_count} cancelled, {failed_count} failed"
    )
}

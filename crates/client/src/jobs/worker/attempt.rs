//! One attempt at a job: runs the handler under its lease and timeout, and reports exactly one outcome. No handler
//! starts on a lease that may have ended.

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::{JoinError, JoinSet};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::fetcher::GRACE_MIN;
use super::handler::Signal;
use super::lease::{Lease, REQUEST_TIMEOUT};
use super::reports::{Reporter, Reports};
use super::verdict::{Action, Verdict};
use super::{ActiveJob, Cancellation, JobFailure, JobWorkerEvent};
use crate::error::Error;
use crate::error_text;
use crate::jobs::{Hold, Job};

/// How long a hold and the last report may delay the result, before and after a heartbeat has shown that the server
/// is up. The result must still be stored within the lease's grace.
const PREPARATION_MAX: Duration = Duration::from_secs(5);
pub(super) const LAST_TRY: Duration = Duration::from_secs(1);
const _: () = assert!(PREPARATION_MAX.as_secs() + LAST_TRY.as_secs() < GRACE_MIN.as_secs());

const NOT_STARTED: &str = "the handler was not started because its lease may have ended";
const STOPPED: &str = "the worker was stopped";
const TIMED_OUT: &str = "the job timed out";

pub(super) async fn run(lease: Lease, job: Job) {
    // The handler has its own task, so that its panics stay there and it cannot hold up the heartbeats.
    let mut handler = JoinSet::new();
    let heartbeats = async {
        lease.keep_alive().await;
        pending::<Infallible>().await
    };
    tokio::select! {
        biased;
        () = lease.run.worker.abandon.cancelled() => handler.shutdown().await,
        () = attempt(&lease, job, &mut handler) => {}
        never = heartbeats => match never {},
    }
    // A handler that blocks its thread cannot be dropped, so its job is still stopping.
    handler.try_join_next();
    if !handler.is_empty() {
        lease.subscription.give_up_slot();
    }
}

async fn attempt(lease: &Lease, job: Job, handler: &mut JoinSet<Verdict>) {
    let reports = Arc::new(Reports::default());
    let mut reporter = Reporter::new(lease, &reports);
    let verdict = tokio::select! {
        biased;
        verdict = execute(lease, job, Arc::clone(&reports), handler) => verdict,
        never = reporter.run() => match never {},
    };
    let hold = verdict.as_ref().filter(|verdict| verdict.holds_queue).and_then(|verdict| verdict.delay);
    if hold.is_some() || reporter.has_unsent() {
        Box::pin(prepare(lease, hold, &mut reporter)).await;
    }
    let job_id = lease.job_id();
    if let Some(why) = verdict.as_ref().and_then(|verdict| verdict.output_error.as_deref()) {
        lease.run.report(JobWorkerEvent::Trouble { error: &Error::output_not_stored(job_id, why) });
    }
    let stored = match &verdict {
        Some(verdict) if !lease.lost.is_cancelled() => lease.settle(verdict).await,
        _ => Ok(false),
    };
    lease.run.report(match (&stored, &verdict) {
        (Ok(true), Some(Verdict { action, reason, .. })) => match action {
            Action::Complete => JobWorkerEvent::Completed { job_id },
            Action::Fail | Action::FailTerminally => JobWorkerEvent::Failed { job_id, reason },
            Action::Release => JobWorkerEvent::Released { job_id, reason },
        },
        _ => JobWorkerEvent::Lost { job_id, error: stored.as_ref().err() },
    });
}

/// Sends the hold and the last report, which must precede the result. Neither can prevent it from being stored.
async fn prepare(lease: &Lease, hold: Option<Duration>, reporter: &mut Reporter<'_>) {
    let (run, jobs) = (&lease.run, &lease.run.worker.jobs);
    let requests = async {
        if let Some(delay) = hold
            && let Err(error) = jobs.hold(&run.worker.queue, Hold::For(delay)).await
        {
            run.report(JobWorkerEvent::Trouble { error: &error });
        }
        reporter.flush().await;
    };
    tokio::select! {
        biased;
        () = requests => return,
        () = run.overdue.cancelled() => {}
        () = preparation_timeout(lease) => {}
    }
    let reason = format!("the hold or last report of job {} timed out", lease.job_id());
    let error = Error::Unanswered { url: jobs.client.url().to_owned(), reason };
    run.report(JobWorkerEvent::Trouble { error: &error });
}

/// Returns when the hold and the last report must be given up.
async fn preparation_timeout(lease: &Lease) {
    sleep_until(lease.expires_at.min(Instant::now()) + PREPARATION_MAX).await;
    // While a heartbeat cannot be stored, neither could the result, so waiting does not delay it.
    let checked_at = Instant::now();
    lease.wait_for_server().await;
    // A request that was sent during an outage may have to time out first.
    sleep(LAST_TRY + checked_at.elapsed().min(REQUEST_TIMEOUT)).await;
}

/// Runs the handler and returns what to store, or `None` if the lease was lost.
async fn execute(
    lease: &Lease,
    job: Job,
    reports: Arc<Reports>,
    handler: &mut JoinSet<Verdict>,
) -> Option<Verdict> {
    let run = &lease.run;
    let valid_until = tokio::select! {
        biased;
        () = lease.lost.cancelled() => return None,
        () = run.interrupt.cancelled() => return Some(Verdict::release(STOPPED)),
        valid_until = lease.confirm() => valid_until?,
    };
    let own_deadline = run.worker.timeout.and_then(|timeout| Instant::now().checked_add(timeout));
    let deadline = own_deadline.map_or(lease.expires_at, |own| own.min(lease.expires_at));
    let signal = Signal::default();
    let batch = run.worker.jobs.batch_of(&run.worker.queue, &job).map(Box::new);
    let (shared, active) = (Arc::clone(run), ActiveJob { job, batch, signal: signal.clone(), reports });
    let subscription = Arc::clone(&lease.subscription);
    handler.spawn(async move {
        let _subscription = subscription;
        // Checked here, because another handler can block the thread before this task gets to run.
        if Instant::now() >= valid_until {
            return Verdict::release(NOT_STARTED);
        }
        (shared.handler)(active).await
    });
    let cause = tokio::select! {
        biased;
        ended = handler.join_next() => return ended.map(verdict_of),
        () = lease.lost.cancelled() => Cancellation::LeaseLost,
        () = run.interrupt.cancelled() => Cancellation::Stopped,
        () = sleep_until(deadline) => Cancellation::TimedOut,
    };
    signal.cancel(cause);
    let returned =
        timeout(run.worker.cleanup_timeout, handler.join_next()).await.ok().flatten().map(verdict_of);
    handler.abort_all();
    match (cause, returned) {
        (Cancellation::LeaseLost, _) => None,
        (Cancellation::Stopped, Some(own)) if matches!(own.action, Action::Complete | Action::Release) => {
            Some(own)
        }
        (Cancellation::Stopped, _) => Some(Verdict::release(STOPPED)),
        (Cancellation::TimedOut, own) => {
            own.or_else(|| Some(Verdict::of_failure(JobFailure::new(TIMED_OUT))))
        }
    }
}

fn verdict_of(ended: Result<Verdict, JoinError>) -> Verdict {
    ended.unwrap_or_else(|error| Verdict::of_failure(JobFailure::new(error_text::of_panic(error))))
}

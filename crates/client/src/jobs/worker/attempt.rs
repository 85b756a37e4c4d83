//! One attempt at a job: runs the handler under its lease and timeout, and reports exactly one outcome. No handler
//! starts on a lease that may have ended.

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;

use tokio::task::{JoinError, JoinSet};
use tokio::time::{Instant, sleep_until, timeout};

use super::handler::Signal;
use super::lease::Lease;
use super::verdict::{Action, Verdict};
use super::{ActiveJob, Cancellation, JobFailure, JobWorkerEvent};
use crate::error_text;
use crate::jobs::Job;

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
}

async fn attempt(lease: &Lease, job: Job, handler: &mut JoinSet<Verdict>) {
    let verdict = execute(lease, job, handler).await;
    let job_id = lease.job_id();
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

/// Runs the handler and returns what to store, or `None` if the lease was lost.
async fn execute(lease: &Lease, job: Job, handler: &mut JoinSet<Verdict>) -> Option<Verdict> {
    let run = &lease.run;
    let valid_until = tokio::select! {
        biased;
        () = run.interrupt.cancelled() => return Some(Verdict::release(STOPPED)),
        valid_until = lease.confirm() => valid_until?,
    };
    let own_deadline = run.worker.timeout.and_then(|timeout| Instant::now().checked_add(timeout));
    let deadline = own_deadline.map_or(lease.expires_at, |own| own.min(lease.expires_at));
    let signal = Signal::default();
    let (shared, active) = (Arc::clone(run), ActiveJob { job, signal: signal.clone() });
    handler.spawn(async move {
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

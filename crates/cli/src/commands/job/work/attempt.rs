//! One attempt at a job: runs the command, sends heartbeats and settles the job.

use std::convert::Infallible;
use std::ffi::OsString;
use std::sync::Arc;
use std::time::Duration;

use millpond_client::jobs::{Job, JobTarget, Jobs};
use millpond_client::{CancellationToken, Error, ErrorCode};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::RETRY_DELAY;
use super::capture::{self, Captured};
use crate::commands::work::child::{self, Ended, LEASE_LOST, TOLD_TO_STOP};
use crate::commands::work::report::Report;

/// How long after a job's `expire_in` the worker can still terminate the command and store its error.
pub(super) const GRACE: Duration = Duration::from_secs(10);
/// The longest time between heartbeats. They also detect cancellation, so every job gets them.
const HEARTBEAT_MAX: Duration = Duration::from_secs(10);

const TIMED_OUT: &str = "the job timed out";
const LOST: &str = "its lease was lost: it expired, or another client cancelled or settled the job";

/// What became of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Settled {
    Completed,
    Failed,
    /// Returned to the queue without using an attempt.
    Released,
    Lost,
}

pub(super) struct Runner {
    pub(super) jobs: Jobs,
    pub(super) queue: String,
    /// The program and its arguments.
    pub(super) command: Vec<OsString>,
    /// The connection settings for nested `millpond` commands.
    pub(super) environment: Vec<(&'static str, String)>,
    pub(super) kill: CancellationToken,
    pub(super) report: Arc<Report>,
}

impl Runner {
    pub(super) async fn run(self: Arc<Self>, job: Job) -> Settled {
        let (lost, expiry) = (CancellationToken::new(), Instant::now() + job.settings.expire_in);
        let heartbeats = async {
            self.keep_alive(&job, expiry + GRACE).await;
            lost.cancel();
            std::future::pending::<Infallible>().await
        };
        let attempt = async {
            let (ended, settled, target) = self.execute(&job, expiry, &lost).await;
            self.report.ended(&job.id, &ended);
            match self.settle(settled, target, &lost).await {
                Ok(true) => (settled, ended.result.err()),
                Ok(false) => (Settled::Lost, Some(LOST.to_owned())),
                Err(error) => (Settled::Lost, Some(format!("its result was not stored: {error}"))),
            }
        };
        let (settled, reason) = tokio::select! {
            result = attempt => result,
            never = heartbeats => match never {},
        };
        let outcome = match settled {
            Settled::Completed => "completed",
            Settled::Failed => "failed",
            Settled::Released => "released",
            Settled::Lost => "lost",
        };
        self.report.settled(&job.id, outcome, reason.as_deref());
        settled
    }

    /// Sends heartbeats, and returns once the lease is lost.
    async fn keep_alive(&self, job: &Job, deadline: Instant) {
        let (allowed, target) = (job.settings.heartbeat, [job.target()]);
        let interval = allowed.map_or(HEARTBEAT_MAX, |allowed| (allowed / 3).min(HEARTBEAT_MAX));
        let mut acknowledged = Instant::now();
        loop {
            let limit = allowed.map_or(deadline, |allowed| (acknowledged + allowed).min(deadline));
            let beat = async {
                sleep(interval).await;
                self.jobs.touch(&self.queue, &target).await
            };
            match timeout_at(limit, beat).await {
                Ok(Ok(ids)) if ids.is_empty() => return,
                Ok(Ok(_)) => acknowledged = Instant::now(),
                Ok(Err(error)) if error.code() == Some(&ErrorCode::QueueNotFound) => return,
                Ok(Err(_)) => {}
                Err(_) => return,
            }
        }
    }

    /// Runs the command, and returns how it ended and how to settle the job.
    async fn execute(
        &self,
        job: &Job,
        expiry: Instant,
        lost: &CancellationToken,
    ) -> (Ended, Settled, JobTarget) {
        let stop = || async {
            tokio::select! {
                biased;
                () = lost.cancelled() => LEASE_LOST,
                () = self.kill.cancelled() => TOLD_TO_STOP,
                () = sleep_until(expiry) => TIMED_OUT,
            }
        };
        let mut target = job.target();
        tokio::select! {
            biased;
            reason = stop() => return (Ended::not_begun(reason), Settled::Released, target),
            () = self.report.room(&job.id) => {}
        }
        let program = &self.command[0];
        let mut command = child::command(program, &self.environment);
        command.args(&self.command[1..]).envs(self.variables(job));
        let (ended, captured) = match capture::spawn(&mut command) {
            Ok(child) => capture::run(child, job.data.get().as_bytes(), stop).await,
            Err(error) => (Ended::not_spawned(&program.to_string_lossy(), &error), Captured::default()),
        };
        let (settled, output) = match &ended.result {
            Ok(()) => (Settled::Completed, captured.result()),
            Err(reason) if ended.is_fault => {
                self.report.fault(reason);
                // A command that ran may have failed for this job alone, which would then block its queue.
                match ended.code {
                    Some(_) => (Settled::Failed, captured.error(&ended)),
                    None => (Settled::Released, None),
                }
            }
            Err(_) if self.kill.is_cancelled() => (Settled::Released, None),
            Err(_) => (Settled::Failed, captured.error(&ended)),
        };
        target.output = output;
        (ended, settled, target)
    }

    fn variables(&self, job: &Job) -> impl Iterator<Item = (&'static str, String)> {
        let variables = [
            ("MILLPOND_QUEUE", Some(self.queue.clone())),
            ("MILLPOND_JOB_ID", Some(job.id.clone())),
            ("MILLPOND_LEASE_GENERATION", job.lease_generation.map(|number| number.to_string())),
            ("MILLPOND_JOB_RETRY_COUNT", Some(job.retry_count.to_string())),
            ("MILLPOND_JOB_RETRY_LIMIT", Some(job.settings.retry_limit.to_string())),
            ("MILLPOND_JOB_SINGLETON_KEY", job.singleton_key.clone()),
            ("MILLPOND_JOB_GROUP", job.group.as_ref().map(|group| group.id.clone())),
        ];
        variables.into_iter().filter_map(|(name, value)| Some((name, value?)))
    }

    /// Settles the job, and returns whether it was still ours. An outage is retried while the lease lasts.
    async fn settle(
        &self,
        settled: Settled,
        target: JobTarget,
        lost: &CancellationToken,
    ) -> Result<bool, Error> {
        let mut target = [target];
        let mut has_own_output = target[0].output.is_some();
        while !lost.is_cancelled() {
            let result = match settled {
                Settled::Completed => self.jobs.complete(&self.queue, &target).await,
                Settled::Failed => self.jobs.fail(&self.queue, &target).await,
                Settled::Lost | Settled::Released => self.jobs.release(&self.queue, &target).await,
            };
            match result {
                Ok(ids) => return Ok(!ids.is_empty()),
                Err(error) if error.is_retryable() => sleep(RETRY_DELAY).await,
                // The work is done, so an output that the server rejects must not make it run again.
                Err(error) if has_own_output => {
                    (target[0].output, has_own_output) =
                        (Some(capture::not_stored(&error.to_string())), false);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(false)
    }
}

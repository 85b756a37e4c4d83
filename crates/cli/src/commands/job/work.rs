//! `millpond job work`: runs a command for each job and completes or fails it by the exit code.

mod attempt;
mod capture;

use std::ffi::OsString;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use millpond_client::Error;
use millpond_client::jobs::{Job, JobQueueStatus, Jobs};
use tokio::task::JoinSet;
use tokio::time::Instant;

use self::attempt::{GRACE, Runner, Settled};
use super::failed;
use super::fetch::Filters;
use crate::commands::reader::Reader;
use crate::commands::work::GIVE_UP;
use crate::commands::work::report::{Report, Subject};
use crate::commands::work::session::Session;
use crate::commands::{Common, why};
use crate::exit::Outcome;

/// The timeout of a long poll.
const WAIT: Duration = Duration::from_secs(20);
/// The same with `--drain`, which checks between polls whether any job is left.
const DRAIN_WAIT: Duration = Duration::from_millis(500);
/// The delay before a failed request is retried.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Reasons for which the worker may wait until an operator acts.
const STALLS: [&str; 4] = ["filtered_out", "key_blocked", "paused", "waiting_for_parents"];

#[derive(Debug, Args)]
pub(crate) struct Work {
    /// ID or full name of the job queue
    queue: String,

    /// Program and arguments, run without a shell. It receives the payload on stdin. Exit code 0 completes the
    /// job with stdout as its output; any other fails it
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,

    /// Maximum number of commands running at once, 1 to 1000
    #[arg(long, default_value_t = 1, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..=1_000))]
    concurrency: u16,

    /// Exit when the queue has no queued or active jobs
    #[arg(long)]
    drain: bool,

    #[command(flatten)]
    filters: Filters,

    #[command(flatten)]
    common: Common,
}

impl Work {
    pub(super) async fn run(&self) -> Outcome {
        let jobs = self.common.client()?.jobs();
        let reader = Reader::Queue(self.queue.clone());
        let session = Session::start(&reader, Subject::Job, self.common.format.json, self.concurrency)?;
        let runner = Arc::new(Runner {
            jobs: jobs.clone(),
            queue: self.queue.clone(),
            command: self.command.clone(),
            environment: self.common.environment(),
            kill: session.stops.kill.clone(),
            report: Arc::clone(&session.report),
        });
        let mut pool = Pool::default();
        let mut poller = Poller { work: self, jobs, report: &session.report, is_idle: false, stall: None };
        let result = tokio::select! {
            biased;
            // Dropping a fetch closes its connection, so the server takes back any jobs it was returning.
            () = session.stops.drain.cancelled() => Ok(()),
            result = poller.run(&mut pool, &runner) => result,
        };
        tokio::select! {
            () = pool.wait_until_at_most(0) => {}
            () = session.stops.abandon.cancelled() => {}
        }
        pool.running.shutdown().await;
        let Pool { completed, failed: failures, lost, .. } = pool;
        let summary = format!("{}: {completed} completed, {failures} failed, {lost} lost", self.queue);
        session.finish(result.is_ok().then_some(summary)).await?;
        result.map_err(|error| failed(&format!("work on {}", self.queue), &error))?;
        Ok(session.exit(self.drain, failures > 0))
    }
}

/// The attempts that are running, and the results of those that have ended.
#[derive(Default)]
struct Pool {
    running: JoinSet<Settled>,
    completed: u64,
    failed: u64,
    lost: u64,
}

impl Pool {
    /// Collects the attempts that have ended, and waits until at most `count` are running.
    async fn wait_until_at_most(&mut self, count: usize) {
        loop {
            let ended = match self.running.len() > count {
                true => self.running.join_next().await,
                false => self.running.try_join_next(),
            };
            match ended {
                Some(Ok(Settled::Completed)) => self.completed += 1,
                Some(Ok(Settled::Failed)) => self.failed += 1,
                Some(Ok(Settled::Lost) | Err(_)) => self.lost += 1,
                Some(Ok(Settled::Released)) => {}
                None => return,
            }
        }
    }
}

/// Fetches jobs whenever the pool has room.
struct Poller<'a> {
    work: &'a Work,
    jobs: Jobs,
    report: &'a Report,
    /// Whether the previous fetch was empty.
    is_idle: bool,
    /// The stall that was last reported.
    stall: Option<String>,
}

impl Poller<'_> {
    async fn run(&mut self, pool: &mut Pool, runner: &Arc<Runner>) -> Result<(), Error> {
        let concurrency = usize::from(self.work.concurrency);
        if self.work.drain {
            self.report.expect(unfinished(&self.jobs.get_queue(&self.work.queue).await?.status));
        }
        let mut failing_since = None;
        loop {
            pool.wait_until_at_most(concurrency - 1).await;
            match self.poll(concurrency - pool.running.len()).await {
                Ok(Some(fetched)) => {
                    failing_since = None;
                    for job in fetched {
                        pool.running.spawn(Arc::clone(runner).run(job));
                    }
                }
                Ok(None) => return Ok(()),
                Err(error) => {
                    let is_first = failing_since.is_none();
                    let failing = failing_since.get_or_insert_with(Instant::now).elapsed();
                    if !error.is_retryable() || (self.work.drain && failing >= GIVE_UP) {
                        return Err(error);
                    }
                    if is_first {
                        self.report.say(&error.to_string());
                    }
                    tokio::time::sleep(RETRY_DELAY.max(error.retry_after().unwrap_or_default().min(WAIT)))
                        .await;
                }
            }
        }
    }

    /// Returns up to `room` jobs, or `None` once the queue is drained.
    async fn poll(&mut self, room: usize) -> Result<Option<Vec<Job>>, Error> {
        let Work { queue, drain, filters, .. } = self.work;
        let mut options = filters.options();
        (options.max_jobs, options.grace) = (u32::try_from(room).ok(), Some(GRACE));
        options.wait = if *drain { self.is_idle.then_some(DRAIN_WAIT) } else { Some(WAIT) };
        let fetched = self.jobs.fetch(queue, &options).await?;
        self.is_idle = fetched.is_empty();
        if !self.is_idle {
            return Ok(Some(fetched));
        }
        let status = self.jobs.get_queue(queue).await?.status;
        if *drain && unfinished(&status) == 0 {
            return Ok(None);
        }
        // While jobs are active, a flow that waits for them is making progress.
        let is_stalled = STALLS.contains(&status.why.reason.as_str()) && status.active_count == 0;
        let stall = is_stalled.then(|| status.why.reason.clone());
        if stall.is_some() && stall != self.stall {
            self.report.say(&why::job_sentence(queue, &status.why));
        }
        self.stall = stall;
        Ok(Some(fetched))
    }
}

fn unfinished(status: &JobQueueStatus) -> u64 {
    status.queued_count + status.active_count
}

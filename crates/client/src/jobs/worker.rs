//! A worker that fetches jobs, runs a handler on each and stores the results.
//!
//! ```no_run
//! # async fn example(client: millpond_client::Client) -> Result<(), millpond_client::Error> {
//! use std::time::Duration;
//!
//! use millpond_client::CancellationToken;
//! use millpond_client::jobs::{ActiveJob, JobFailure, JobWorker};
//!
//! let stop = CancellationToken::new(); // cancelled elsewhere, on a signal for example
//! let worker = JobWorker::new(client, "reports")
//!     .concurrency(8)
//!     .stop_timeout(Duration::from_secs(30))
//!     .observe(|event| eprintln!("{event:?}"));
//! let tally = worker.run(stop, async |active: ActiveJob| {
//!     let month: String = serde_json::from_str(active.job.data.get())?;
//!     Ok::<_, JobFailure>(format!("{month}.pdf"))
//! }).await?;
//! println!("{} completed", tally.completed);
//! # Ok(())
//! # }
//! ```
//!
//! - An idle worker waits without leasing, so a blocked or frozen process takes no job. The workers of one
//!   [`Client`] share one watch request, and [`Jobs::list_workers`](super::Jobs::list_workers) lists them as one.
//!   With a server that has no watch, they long-poll instead.
//! - If the response to a fetch is lost, the worker has the server return its jobs without using an attempt.
//! - While a handler runs, the worker sends a heartbeat after each third of the job's `heartbeat`, and at least
//!   every 10 s.
//! - If another client cancels, deletes, fails or releases a job, the watch [cancels its handler](ActiveJob::cancelled)
//!   at once. The server starts nothing in that job's place until the handler has ended, or for 30 s.
//! - A handler can store [progress](ActiveJob::progress) and [logs](ActiveJob::log), and choose when its job runs
//!   again with a [`JobFailure`].
//! - Heartbeats and results are retried through an outage, until they are stored or the server reports that the
//!   lease is gone. Every request is fenced by the lease generation.
//!
//! Delivery is at least once, so handlers must be idempotent.

mod attempt;
mod cancellations;
mod fetcher;
mod handler;
mod lease;
mod presence;
mod reports;
mod run;
mod surrogates;
mod verdict;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use tokio_util::sync::CancellationToken;

pub use self::handler::{ActiveJob, Cancellation, JobFailure};
pub(crate) use self::presence::{Identity, Presences};
use self::verdict::Verdict;
use super::{JobFilters, Jobs};
use crate::client::Client;
use crate::error::Error;
use crate::queue::Why;

/// The server's limit on the slots of a worker.
const CONCURRENCY_MAX: usize = 1_000_000;
/// The server lets a lease outlast `expire_in` by 60 s at most, and the result must be stored within that time.
const CLEANUP_MAX: Duration = Duration::from_secs(55);

type Observer = Arc<dyn Fn(JobWorkerEvent<'_>) + Send + Sync>;

/// A worker for one job queue. See the [module documentation](self) for an example.
#[derive(Clone)]
pub struct JobWorker {
    jobs: Jobs,
    queue: String,
    concurrency: usize,
    filters: JobFilters,
    timeout: Option<Duration>,
    cleanup_timeout: Duration,
    stop_timeout: Option<Duration>,
    until_empty: bool,
    give_up_after: Option<Duration>,
    interrupt: CancellationToken,
    abandon: CancellationToken,
    observer: Observer,
}

impl fmt::Debug for JobWorker {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("JobWorker")
            .field("queue", &self.queue)
            .field("concurrency", &self.concurrency)
            .finish_non_exhaustive()
    }
}

impl JobWorker {
    /// Creates a worker that runs one job at a time. `queue` is the ID or full name of a job queue.
    pub fn new(client: Client, queue: impl Into<String>) -> Self {
        Self {
            jobs: client.without_timeout().jobs(),
            queue: queue.into(),
            concurrency: 1,
            filters: JobFilters::default(),
            timeout: None,
            cleanup_timeout: Duration::from_secs(1),
            stop_timeout: None,
            until_empty: false,
            give_up_after: None,
            interrupt: CancellationToken::new(),
            abandon: CancellationToken::new(),
            observer: Arc::new(|_| {}),
        }
    }

    /// Sets the maximum number of concurrent handlers. Range: 1 to 1,000,000. Default: 1.
    #[must_use]
    pub fn concurrency(mut self, count: usize) -> Self {
        self.concurrency = count;
        self
    }

    /// Selects the jobs to take. Default: every job that is ready.
    #[must_use]
    pub fn filters(mut self, filters: JobFilters) -> Self {
        self.filters = filters;
        self
    }

    /// Cancels a handler after this long, and fails its job. Range: above 0. Default, and upper bound: the job's
    /// `expire_in`.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// Sets how long a [cancelled](ActiveJob::cancelled) handler may continue before it is dropped.
    /// Range: 0 to 55 s. Default: 1 s.
    #[must_use]
    pub fn cleanup_timeout(mut self, timeout: Duration) -> Self {
        self.cleanup_timeout = timeout;
        self
    }

    /// Limits how long a stop waits for handlers and for their results to be stored. The remaining handlers are
    /// then cancelled and their jobs released. Even if the server is down, the run ends at most the
    /// [cleanup timeout](Self::cleanup_timeout) and 2 s later. Default: no limit.
    #[must_use]
    pub fn stop_timeout(mut self, timeout: Duration) -> Self {
        self.stop_timeout = Some(timeout);
        self
    }

    /// Stops the worker once the queue has no queued or active jobs, counting deferred, blocked and filtered
    /// ones. Default: run until stopped.
    #[must_use]
    pub fn until_empty(mut self) -> Self {
        self.until_empty = true;
        self
    }

    /// Stops the worker with an error once fetching, or storing a result, has failed for this long. Default: retry
    /// forever.
    #[must_use]
    pub fn give_up_after(mut self, timeout: Duration) -> Self {
        self.give_up_after = Some(timeout);
        self
    }

    /// Stops the worker when `token` is cancelled, cancels its handlers and releases their jobs.
    #[must_use]
    pub fn interrupt_on(mut self, token: CancellationToken) -> Self {
        self.interrupt = token;
        self
    }

    /// Aborts the run as soon as `token` is cancelled. Handlers are dropped at their next await point and nothing
    /// more is stored or reported. Their attempts fail when the leases expire.
    #[must_use]
    pub fn abandon_on(mut self, token: CancellationToken) -> Self {
        self.abandon = token;
        self
    }

    /// Sets a callback for [`JobWorkerEvent`]s, which include failed requests and lost leases. It must not block,
    /// because that delays heartbeats.
    #[must_use]
    pub fn observe(mut self, observer: impl Fn(JobWorkerEvent<'_>) + Send + Sync + 'static) -> Self {
        self.observer = Arc::new(observer);
        self
    }

    /// Runs until `stop` is cancelled or, with [`JobWorker::until_empty`], until the queue is empty. It then waits
    /// for the running handlers.
    ///
    /// A job completes if the handler returns `Ok`, with the value as its output. If that cannot be stored, as above
    /// 1 MiB, the job's [`output_error`](super::Job::output_error) says why. A job fails if the handler returns a
    /// [`JobFailure`] or panics.
    ///
    /// # Errors
    /// Fails if an option is out of range, on a non-retryable error of a fetch such as `queue_not_found`, or
    /// after [`JobWorker::give_up_after`]. Running handlers finish first.
    pub async fn run<F, Fut, T>(self, stop: CancellationToken, handler: F) -> Result<JobTally, Error>
    where
        F: Fn(ActiveJob) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<T, JobFailure>> + Send + 'static,
        T: Serialize,
    {
        self.validate()?;
        let handler: run::Handler = Box::new(move |active| {
            let running = handler(active);
            Box::pin(async move { running.await.map_or_else(Verdict::of_failure, Verdict::of_output) })
        });
        run::run(self, &stop, handler).await
    }

    fn validate(&self) -> Result<(), Error> {
        let invalid = |field, value: &dyn fmt::Debug, expected| {
            Err(Error::InvalidArgument { field, value: format!("{value:?}"), expected })
        };
        if !(1..=CONCURRENCY_MAX).contains(&self.concurrency) {
            return invalid("concurrency", &self.concurrency, "1 to 1,000,000");
        }
        if self.timeout == Some(Duration::ZERO) {
            return invalid("timeout", &Duration::ZERO, "more than 0");
        }
        if self.cleanup_timeout > CLEANUP_MAX {
            return invalid("cleanup_timeout", &self.cleanup_timeout, "at most 55 s");
        }
        Ok(())
    }
}

/// Counts of the attempts in one run of a worker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct JobTally {
    /// Attempts that completed their job.
    pub completed: u64,
    /// Attempts that failed.
    pub failed: u64,
    /// Jobs that were returned to the queue without using an attempt.
    pub released: u64,
    /// Attempts whose result was not stored.
    pub lost: u64,
}

/// An event passed to the [`JobWorker::observe`] callback. Each attempt ends with exactly one of `Completed`,
/// `Failed`, `Released` and `Lost`.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum JobWorkerEvent<'a> {
    /// The server stored a completion.
    Completed {
        /// The job's ID.
        job_id: &'a str,
    },
    /// The server stored a failure.
    Failed {
        /// The job's ID.
        job_id: &'a str,
        /// The failure's message.
        reason: &'a str,
    },
    /// An attempt ended without a stored result.
    Lost {
        /// The job's ID.
        job_id: &'a str,
        /// Why the result could not be stored. `None` if the lease had expired, or another client had cancelled,
        /// deleted or settled the job.
        error: Option<&'a Error>,
    },
    /// A job returned to the queue without using an attempt.
    Released {
        /// The job's ID.
        job_id: &'a str,
        /// Why it was released.
        reason: &'a str,
    },
    /// The worker is idle although jobs are queued, and may stay so until an operator acts: the queue is paused,
    /// or its jobs are filtered out or blocked. Reported when the reason changes.
    Stalled {
        /// The server's explanation.
        why: &'a Why,
    },
    /// A request failed and will be retried, or an output, report or hold was given up.
    Trouble {
        /// The request's error.
        error: &'a Error,
    },
}

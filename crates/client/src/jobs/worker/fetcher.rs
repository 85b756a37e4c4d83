//! Fetches jobs whenever the worker has a free slot. A fetch whose outcome is unknown is abandoned before the next
//! is sent, so at most one is outstanding, and it is never sent twice.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::lease::Lease;
use super::presence::{Registration, WATCH_WAIT};
use super::run::{Run, is_outage};
use super::{JobWorkerEvent, attempt};
use crate::call::RESPONSE_TIMEOUT;
use crate::client::Client;
use crate::error::{Error, ErrorCode};
use crate::jobs::{FetchOptions, Job};

/// The server's limit on the jobs of one fetch.
const JOBS_MAX: usize = 1_000;
/// How often a worker that stops on an empty queue checks for that.
const EMPTY_WAIT: Duration = Duration::from_millis(500);
/// The delay before a failed fetch is retried.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The delay before a failed abandon request is retried. It is shorter because the fetch's leases are expiring.
const ABANDON_RETRY_DELAY: Duration = Duration::from_millis(250);
/// How long a proxy may refuse to abandon a fetch before the worker checks whether it has a rule against that.
const PROXY_RULE_AFTER: Duration = Duration::from_secs(30);
/// The bounds of a fetch's timeout while the server responds quickly. A lost response must be noticed before the
/// leases in it expire.
const TIMEOUT_MIN: Duration = Duration::from_secs(1);
const TIMEOUT_MAX: Duration = Duration::from_secs(5);
/// The minimum time by which a lease outlasts `expire_in`, so that the worker can store a timeout's error.
pub(super) const GRACE_MIN: Duration = Duration::from_secs(10);
/// After this many wakes in a row without a job, the worker pauses before each wait, to rule out a busy loop.
const EMPTY_WAKES_MAX: u32 = 3;
const EMPTY_WAKE_PAUSE: Duration = Duration::from_millis(50);
/// Reasons for which the worker may wait until an operator acts.
const STALLS: [&str; 5] = ["cost_too_high", "filtered_out", "key_blocked", "paused", "waiting_for_parents"];

pub(super) struct Fetcher<'a> {
    run: &'a Arc<Run>,
    registration: &'a Registration,
    attempts: JoinSet<()>,
    /// The number of a fetch that is in flight or whose outcome is unknown.
    outstanding: Option<u64>,
    /// Whether any fetch has succeeded.
    has_reached_server: bool,
    /// Whether the previous fetch left slots free.
    is_idle: bool,
    empty_wakes: u32,
    /// How long the previous fetch took, and the heartbeat of the latest job.
    latency: Duration,
    heartbeat: Option<Duration>,
    /// The stall that was last reported.
    stall: Option<String>,
}

impl<'a> Fetcher<'a> {
    pub(super) fn new(run: &'a Arc<Run>, registration: &'a Registration) -> Self {
        Self {
            run,
            registration,
            attempts: JoinSet::new(),
            outstanding: None,
            has_reached_server: false,
            is_idle: false,
            empty_wakes: 0,
            latency: Duration::ZERO,
            heartbeat: None,
            stall: None,
        }
    }

    /// Fetches until the queue is drained or an error ends the run. It can be dropped at any await point.
    pub(super) async fn run(&mut self) {
        let mut failing_since = None;
        loop {
            let error = match self.abandon(failing_since).await {
                Err(error) => error,
                Ok(()) => match self.step().await {
                    Ok(true) => return,
                    Ok(false) => {
                        failing_since = None;
                        continue;
                    }
                    Err(error) if is_temporary(&error) => error,
                    // At the start, a proxy's other pages mean a wrong URL, which ends the run.
                    Err(error) if self.has_reached_server && is_outage(&error) => error,
                    Err(error) => return self.run.fail(error),
                },
            };
            let is_first = failing_since.is_none();
            if !self.run.retries(*failing_since.get_or_insert_with(Instant::now), &error) {
                return;
            }
            self.is_idle = false;
            match self.outstanding {
                Some(_) if is_first => {}
                Some(_) => sleep(ABANDON_RETRY_DELAY).await,
                None => sleep(error.retry_after().unwrap_or_default().clamp(RETRY_DELAY, WATCH_WAIT)).await,
            }
        }
    }

    /// Waits for a slot and for a job, and fetches once. Returns whether the queue is drained.
    async fn step(&mut self) -> Result<bool, Error> {
        while self.room() == 0 {
            self.attempts.join_next().await;
        }
        let is_woken = self.is_idle && self.registration.can_watch() && self.wait().await;
        let (has_waited, room) = (self.is_idle && !is_woken, self.room());
        let count = self.fetch(room).await?;
        self.has_reached_server = true;
        self.is_idle = count < room;
        self.empty_wakes = if is_woken && count == 0 { self.empty_wakes.saturating_add(1) } else { 0 };
        match count {
            0 if has_waited || self.run.worker.until_empty => self.inspect_queue().await,
            _ => Ok(false),
        }
    }

    /// Returns how many jobs to fetch now.
    fn room(&mut self) -> usize {
        while self.attempts.try_join_next().is_some() {}
        (self.run.worker.concurrency - self.attempts.len()).min(JOBS_MAX)
    }

    fn idle_wait(&self) -> Duration {
        if self.run.worker.until_empty { EMPTY_WAIT } else { WATCH_WAIT }
    }

    /// Waits until it is time to fetch again. Returns whether the watch said so.
    async fn wait(&mut self) -> bool {
        if self.empty_wakes >= EMPTY_WAKES_MAX {
            sleep(EMPTY_WAKE_PAUSE).await;
        }
        let (room, timeout) = (self.room(), self.idle_wait());
        tokio::select! {
            () = self.registration.wait(room) => true,
            () = sleep(timeout) => false,
            Some(_) = self.attempts.join_next(), if self.run.worker.until_empty => false,
        }
    }

    /// Fetches up to `room` jobs, starts their attempts and returns their number.
    async fn fetch(&mut self, room: usize) -> Result<usize, Error> {
        let worker = &self.run.worker;
        let mut options = FetchOptions::from(worker.filters.clone());
        options.max_jobs = u32::try_from(room).ok();
        options.grace =
            Some(GRACE_MIN.max(worker.cleanup_timeout + attempt::LAST_TRY + Duration::from_secs(1)));
        let sent_at = Instant::now();
        let (jobs, leased_at) = match self.fetch_numbered(&options).await? {
            Some(jobs) => (jobs, sent_at),
            None => {
                options.wait = self.is_idle.then(|| self.idle_wait());
                let timeout = Client::long_poll_timeout(options.wait.unwrap_or_default());
                (worker.jobs.fetch_once(&worker.queue, &options, None, timeout).await?, Instant::now())
            }
        };
        let count = jobs.len();
        for job in jobs {
            self.heartbeat = job.settings.heartbeat;
            let lease = Lease::new(self.run, &job, self.registration.subscribe(&job), sent_at, leased_at);
            self.attempts.spawn(attempt::run(lease, job));
        }
        Ok(count)
    }

    /// Sends a fetch that can be abandoned. Returns `None` if the server is too old for that.
    async fn fetch_numbered(&mut self, options: &FetchOptions) -> Result<Option<Vec<Job>>, Error> {
        if !self.registration.can_watch() {
            return Ok(None);
        }
        let (worker, numbered) = (&self.run.worker, self.registration.next_fetch());
        let usual =
            self.heartbeat.map_or(TIMEOUT_MAX, |heartbeat| (heartbeat / 2).clamp(TIMEOUT_MIN, TIMEOUT_MAX));
        // It grows after a slow fetch, or large payloads on a slow link would never arrive.
        let (timeout, sent_at) = (usual.max(self.latency * 3).min(RESPONSE_TIMEOUT), Instant::now());
        self.outstanding = Some(numbered.fetch_number);
        let result = worker.jobs.fetch_once(&worker.queue, options, Some(numbered), timeout).await;
        self.latency = sent_at.elapsed();
        // Abandoning is a write, so it is skipped if the server rejected the fetch for lack of space.
        let is_unknown = |error: &Error| {
            let is_full = error.code() == Some(&ErrorCode::StorageFull);
            error.may_have_happened() || !is_full && error.status().is_some_and(|status| status >= 500)
        };
        if !result.as_ref().is_err_and(is_unknown) {
            self.outstanding = None;
        }
        match result {
            Err(error) if error.code() == Some(&ErrorCode::UnknownField) => {
                self.registration.fall_back();
                Ok(None)
            }
            other => other.map(Some),
        }
    }

    /// Reports a stall, and returns whether the worker is to stop because the queue is empty.
    async fn inspect_queue(&mut self) -> Result<bool, Error> {
        let worker = &self.run.worker;
        let status = match worker.jobs.get_queue(&worker.queue).await {
            Ok(queue) => queue.status,
            Err(error) if worker.until_empty => return Err(error),
            // The worker's key need not allow reads.
            Err(_) => return Ok(false),
        };
        if worker.until_empty && status.queued_count + status.active_count == 0 {
            return Ok(true);
        }
        // While jobs are active, a flow that waits for them is making progress.
        let is_stalled = STALLS.contains(&status.why.reason.as_str()) && status.active_count == 0;
        let stall = is_stalled.then(|| status.why.reason.clone());
        if stall.is_some() && stall != self.stall {
            self.run.report(JobWorkerEvent::Stalled { why: &status.why });
        }
        self.stall = stall;
        Ok(false)
    }

    /// Tries once to abandon the outstanding fetch, if there is one. A proxy that lets other requests through
    /// but never this one must not keep the worker from fetching.
    async fn abandon(&mut self, failing_since: Option<Instant>) -> Result<(), Error> {
        let Some(number) = self.outstanding else { return Ok(()) };
        if let Err(error) = abandon(self.registration, number).await {
            let worker = &self.run.worker;
            let is_proxy_rule = !is_temporary(&error)
                && failing_since.is_some_and(|since| since.elapsed() >= PROXY_RULE_AFTER)
                && !worker.jobs.get_queue(&worker.queue).await.is_err_and(|error| is_outage(&error));
            if !is_proxy_rule {
                return Err(error);
            }
            // An outage may have ended between the two requests.
            if let Err(error) = abandon(self.registration, number).await {
                self.run.report(JobWorkerEvent::Trouble { error: &error });
            }
        }
        self.outstanding = None;
        Ok(())
    }

    /// Waits for the running attempts, and meanwhile abandons the outstanding fetch.
    pub(super) async fn finish(&mut self) {
        let (run, registration, outstanding) = (self.run, self.registration, &mut self.outstanding);
        let mut attempts = std::pin::pin!(async { while self.attempts.join_next().await.is_some() {} });
        tokio::select! {
            biased;
            () = &mut attempts => {}
            () = abandon_with_retries(run, registration, outstanding) => attempts.await,
        }
    }

    pub(super) async fn abandon_last_fetch(&mut self) {
        abandon_with_retries(self.run, self.registration, &mut self.outstanding).await;
    }

    pub(super) async fn join_attempts(&mut self) {
        while self.attempts.join_next().await.is_some() {}
    }
}

/// Returns whether the error itself indicates an outage, as a proxy's 403 or 404 does not.
fn is_temporary(error: &Error) -> bool {
    error.is_retryable() || matches!(error.status(), Some(408 | 500..))
}

/// Tries once to abandon a fetch. An error means that a retry may succeed.
async fn abandon(registration: &Registration, number: u64) -> Result<(), Error> {
    match registration.abandon(number, TIMEOUT_MAX).await {
        // A server that is too old, or that rejects the key, has also rejected the fetch.
        Err(error) if !is_outage(&error) => Ok(()),
        result => result,
    }
}

async fn abandon_with_retries(run: &Run, registration: &Registration, outstanding: &mut Option<u64>) {
    let Some(number) = *outstanding else { return };
    while let Err(error) = abandon(registration, number).await {
        run.report(JobWorkerEvent::Trouble { error: &error });
        sleep(ABANDON_RETRY_DELAY).await;
    }
    *outstanding = None;
}

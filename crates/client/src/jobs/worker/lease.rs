//! The requests about one fetched job: heartbeats and its settlement.
//!
//! The server extends leases after an outage, so only its response shows that a lease is lost. The worker's own clock
//! shows only that a lease is still valid.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::JobWorkerEvent;
use super::cancellations::Subscription;
use super::run::{Run, is_outage};
use super::verdict::{Action, Verdict, output_note};
use crate::call::RESPONSE_TIMEOUT;
use crate::diagnosis::AttemptOutcome;
use crate::error::{Error, ErrorCode};
use crate::jobs::{Job, JobState, JobTarget};

/// The longest time between heartbeats. They also detect a lost lease, so every job gets them.
const HEARTBEAT_MAX: Duration = Duration::from_secs(10);
/// The maximum delay between the attempts of a heartbeat or settlement.
const RETRY_MAX: Duration = Duration::from_secs(1);
/// The timeout of a request with a small body: half of the time that the server allows after an outage.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The slowest upload of an output that the timeout allows for.
const BYTES_PER_SECOND_MIN: u64 = 40_000;

pub(super) struct Lease {
    pub(super) run: Arc<Run>,
    /// Cancelled once the server has reported that the job is no longer active under this lease.
    pub(super) lost: CancellationToken,
    /// Lets the watch cancel `lost`. The handler's task shares it, because a blocked handler outlasts its attempt.
    pub(super) subscription: Arc<Subscription>,
    /// When the job's `expire_in` ends.
    pub(super) expires_at: Instant,
    target: JobTarget,
    /// The attempt's start on the server's clock, which identifies it once its generation is gone.
    start_time: Option<SystemTime>,
    /// When the fetch was sent. The lease cannot have started earlier.
    sent_at: Instant,
    expire_in: Duration,
    heartbeat: Option<Duration>,
}

impl Lease {
    /// `leased_at` is the best estimate of the lease's start: `sent_at`, except after a long poll.
    pub(super) fn new(
        run: &Arc<Run>,
        job: &Job,
        subscription: Subscription,
        sent_at: Instant,
        leased_at: Instant,
    ) -> Self {
        Self {
            run: Arc::clone(run),
            lost: subscription.token.clone(),
            subscription: Arc::new(subscription),
            expires_at: leased_at + job.settings.expire_in,
            target: job.target(),
            start_time: job.start_time,
            sent_at,
            expire_in: job.settings.expire_in,
            heartbeat: job.settings.heartbeat,
        }
    }

    pub(super) fn job_id(&self) -> &str {
        &self.target.id
    }

    pub(super) fn generation(&self) -> u64 {
        self.target.lease_generation.unwrap_or_default()
    }

    /// Returns the time before which the handler may start, which can be in the past. Asks the server if the lease
    /// may have ended, and returns `None` if it has.
    pub(super) async fn confirm(&self) -> Option<Instant> {
        let lasts = self.heartbeat.map_or(self.expire_in, |heartbeat| heartbeat.min(self.expire_in));
        let (mut confirmed_at, now) = (self.sent_at, Instant::now());
        if now >= confirmed_at + lasts {
            match self.touch(REQUEST_TIMEOUT).await {
                Ok(true) => confirmed_at = now,
                Ok(false) => return None,
                Err(error) => self.run.report(JobWorkerEvent::Trouble { error: &error }),
            }
        }
        Some(self.expires_at.min(confirmed_at + lasts))
    }

    /// Sends heartbeats, and returns once the lease is lost.
    pub(super) async fn keep_alive(&self) {
        let interval = self.heartbeat.map_or(HEARTBEAT_MAX, |heartbeat| (heartbeat / 3).min(HEARTBEAT_MAX));
        let (mut due, mut touches) = (self.sent_at + interval, JoinSet::new());
        loop {
            tokio::select! {
                biased;
                Some(Ok((sent_at, result))) = touches.join_next() => match result {
                    Ok(true) => due = due.max(sent_at + interval),
                    Ok(false) => return self.subscription.end_lease(),
                    Err(error) => self.run.report(JobWorkerEvent::Trouble { error: &error }),
                },
                () = sleep_until(due) => {
                    // One request waits for a slow server. Concurrent ones with short timeouts get past a
                    // dead connection.
                    let timeout = if touches.is_empty() { RESPONSE_TIMEOUT } else { self.retry_interval() };
                    let (sent_at, touch) = (Instant::now(), self.touch(timeout));
                    touches.spawn(async move { (sent_at, touch.await) });
                    due = sent_at + self.retry_interval();
                }
            }
        }
    }

    /// Returns once the server has responded to a heartbeat, or the worker has given up on it.
    pub(super) async fn wait_for_server(&self) {
        let failing_since = Instant::now();
        loop {
            let sent_at = Instant::now();
            match self.touch(REQUEST_TIMEOUT).await {
                Err(error) if is_outage(&error) && self.run.retries(failing_since, &error) => {}
                _ => return,
            }
            sleep_until(sent_at + self.retry_interval()).await;
        }
    }

    fn retry_interval(&self) -> Duration {
        self.heartbeat.map_or(RETRY_MAX, |heartbeat| (heartbeat / 4).min(RETRY_MAX))
    }

    /// Sends one heartbeat, and returns whether the lease is still held.
    fn touch(&self, timeout: Duration) -> impl Future<Output = Result<bool, Error>> + use<> {
        let (run, target) = (Arc::clone(&self.run), self.target.clone());
        async move { change(&run, ("touch", None), &target, timeout).await }
    }

    /// Stores the verdict, and returns whether the lease was still held.
    pub(super) async fn settle(&self, verdict: &Verdict) -> Result<bool, Error> {
        let mut last_error = None;
        tokio::select! {
            biased;
            result = self.settle_with_retries(verdict, &mut last_error) => result,
            () = self.run.out_of_time() => Err(last_error.unwrap_or_else(|| Error::Unanswered {
                url: self.run.worker.jobs.client.url().to_owned(),
                reason: "the worker's stop timed out".to_owned(),
            })),
        }
    }

    async fn settle_with_retries(
        &self,
        verdict: &Verdict,
        last_error: &mut Option<Error>,
    ) -> Result<bool, Error> {
        let mut target = JobTarget {
            output: verdict.output.clone(),
            output_error: verdict.output_error.clone(),
            delay: verdict.delay,
            ..self.target.clone()
        };
        let (mut has_own_output, mut may_be_stored, mut failing_since) =
            (target.output.is_some(), false, None);
        loop {
            let sent_at = Instant::now();
            let error = match self.settle_once(verdict.action, &target, may_be_stored).await {
                Ok(is_stored) => return Ok(is_stored),
                Err(error) => error,
            };
            // The work is done, so an output that is rejected must not make it run again.
            if !is_outage(&error) && std::mem::take(&mut has_own_output) {
                (target.output, target.output_error) = verdict.substitute(&error.to_string());
                self.run.report(JobWorkerEvent::Trouble { error: &error });
                continue;
            }
            // Servers before 0.4 reject `output_error`.
            if let Some(why) = target.output_error.take_if(|_| !is_outage(&error)) {
                target.output = Some(output_note(&why));
                continue;
            }
            if !is_outage(&error) || !self.run.retries(*failing_since.get_or_insert(sent_at), &error) {
                return Err(error);
            }
            may_be_stored |= error.may_have_happened();
            *last_error = Some(error);
            sleep_until(sent_at + self.retry_interval()).await;
        }
    }

    async fn settle_once(
        &self,
        action: Action,
        target: &JobTarget,
        may_be_stored: bool,
    ) -> Result<bool, Error> {
        let bytes = target.output.as_ref().map_or(0, |output| output.get().len() as u64);
        let timeout = REQUEST_TIMEOUT + Duration::from_secs(bytes / BYTES_PER_SECOND_MIN);
        if !self.lost.is_cancelled() && change(&self.run, action.request(), target, timeout).await? {
            return Ok(true);
        }
        if may_be_stored { self.was_settled(action).await } else { Ok(false) }
    }

    /// Returns whether the lease ended through an earlier request of this worker, whose response was lost.
    async fn was_settled(&self, action: Action) -> Result<bool, Error> {
        let worker = &self.run.worker;
        let job = match worker
            .jobs
            .client
            .with_timeout(RESPONSE_TIMEOUT)
            .jobs()
            .get(&worker.queue, self.job_id())
            .await
        {
            Ok(job) => job,
            Err(error) if is_outage(&error) => return Err(error),
            // The job is gone, or the worker's key does not allow reads.
            Err(_) => return Ok(false),
        };
        let attempt = job.attempts.iter().rfind(|attempt| Some(attempt.start_time) == self.start_time);
        Ok(match action {
            Action::Complete => job.state == JobState::Completed && job.start_time == self.start_time,
            Action::Fail | Action::FailTerminally => {
                attempt.is_some_and(|attempt| attempt.outcome == AttemptOutcome::Failed)
            }
            Action::Release => attempt.is_none() && job.state != JobState::Cancelled,
        })
    }
}

/// Sends one request about a job, and returns whether its lease was still held.
async fn change(
    run: &Run,
    request: (&str, Option<&str>),
    target: &JobTarget,
    timeout: Duration,
) -> Result<bool, Error> {
    match run.worker.jobs.change_once(&run.worker.queue, request, target, timeout).await {
        Err(error) if error.code() == Some(&ErrorCode::QueueNotFound) => Ok(false),
        result => result,
    }
}

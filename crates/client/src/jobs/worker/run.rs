//! One run of a job worker: the state that its tasks share, and the order in which it stops.

use std::convert::Infallible;
use std::future::pending;
use std::pin::Pin;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::fetcher::Fetcher;
use super::presence::Registration;
use super::verdict::Verdict;
use super::{ActiveJob, JobTally, JobWorker, JobWorkerEvent};
use crate::combine::lock;
use crate::error::{Effect, Error};

/// How long requests may still take after a stop has timed out.
const LAST_REQUEST: Duration = Duration::from_secs(1);
/// How long a worker with no other work left tries to abandon its last fetch.
const LAST_ABANDON: Duration = Duration::from_secs(5);

pub(super) type Handler =
    Box<dyn Fn(ActiveJob) -> Pin<Box<dyn Future<Output = Verdict> + Send>> + Send + Sync>;

pub(super) struct Run {
    pub(super) worker: JobWorker,
    pub(super) handler: Handler,
    /// Ends fetching.
    stop: CancellationToken,
    /// Cancels the handlers.
    pub(super) interrupt: CancellationToken,
    /// Cancelled when the stop has timed out.
    pub(super) overdue: CancellationToken,
    failure: OnceLock<Error>,
    tally: Mutex<JobTally>,
}

pub(super) async fn run(
    worker: JobWorker,
    stop: &CancellationToken,
    handler: Handler,
) -> Result<JobTally, Error> {
    let registration = Registration::new(&worker);
    let run = Arc::new(Run {
        handler,
        stop: stop.child_token(),
        interrupt: worker.interrupt.child_token(),
        overdue: CancellationToken::new(),
        failure: OnceLock::new(),
        tally: Mutex::default(),
        worker,
    });
    let mut fetcher = Fetcher::new(&run, &registration);
    tokio::select! {
        biased;
        () = run.worker.abandon.cancelled() => {}
        () = run.work(&mut fetcher, &registration) => {}
        never = run.enforce_stop_timeout() => match never {},
    }
    // Abandoned attempts drop their handlers before the caller continues.
    fetcher.join_attempts().await;
    run.failure.get().cloned().map_or_else(|| Ok(*lock(&run.tally)), Err)
}

impl Run {
    async fn work(&self, fetcher: &mut Fetcher<'_>, registration: &Registration) {
        let fetch_and_finish = async {
            tokio::select! {
                biased;
                () = self.stop.cancelled() => {}
                () = self.interrupt.cancelled() => {}
                () = fetcher.run() => {}
            }
            self.stop.cancel();
            registration.stop_waiting();
            fetcher.finish().await;
        };
        tokio::select! {
            biased;
            () = fetch_and_finish => {}
            never = registration.watch() => match never {},
        }
        let leave = async { tokio::join!(registration.leave(), fetcher.abandon_last_fetch()) };
        tokio::select! {
            _ = tokio::time::timeout(LAST_ABANDON, leave) => {}
            () = self.out_of_time() => {}
        }
    }

    async fn enforce_stop_timeout(&self) -> Infallible {
        if let Some(timeout) = self.worker.stop_timeout {
            self.stop.cancelled().await;
            sleep(timeout).await;
            self.interrupt.cancel();
            self.overdue.cancel();
        }
        pending().await
    }

    /// Returns when a request must be given up because the stop has timed out.
    pub(super) async fn out_of_time(&self) {
        self.overdue.cancelled().await;
        sleep(LAST_REQUEST).await;
    }

    /// Returns whether a request that has been failing since then is to be retried. If not, the run ends with
    /// `error`.
    pub(super) fn retries(&self, failing_since: Instant, error: &Error) -> bool {
        let gives_up = self.worker.give_up_after.is_some_and(|limit| failing_since.elapsed() >= limit);
        match gives_up {
            true => self.fail(error.clone()),
            false => self.report(JobWorkerEvent::Trouble { error }),
        }
        !gives_up
    }

    /// Stops the worker, which then returns the first such error.
    pub(super) fn fail(&self, error: Error) {
        self.failure.get_or_init(|| error);
        self.stop.cancel();
    }

    /// Counts an event and passes it to the observer.
    pub(super) fn report(&self, event: JobWorkerEvent<'_>) {
        match event {
            JobWorkerEvent::Completed { .. } => lock(&self.tally).completed += 1,
            JobWorkerEvent::Failed { .. } => lock(&self.tally).failed += 1,
            JobWorkerEvent::Lost { .. } => lock(&self.tally).lost += 1,
            JobWorkerEvent::Released { .. } => lock(&self.tally).released += 1,
            JobWorkerEvent::Stalled { .. } | JobWorkerEvent::Trouble { .. } => {}
        }
        (self.worker.observer)(event);
    }
}

/// Returns whether a request that is safe to repeat may succeed later. Unlike [`Error::is_retryable`], this includes
/// internal errors and a proxy's error pages, because giving up would cost a job its attempt.
pub(super) fn is_outage(error: &Error) -> bool {
    let may_be_from_proxy = match error {
        Error::Unexpected { .. } => true,
        // An API gateway's JSON error can look like the server's, but states no effect.
        Error::Refused(problem) => problem.effect == Effect::Unknown,
        _ => false,
    };
    match error.status() {
        Some(500..) => true,
        // These are about the request itself.
        Some(400 | 413) => error.is_retryable(),
        _ => error.is_retryable() || may_be_from_proxy,
    }
}

//! The worker's event loop. One task makes all decisions, while handlers and requests run concurrently.

use std::collections::{HashMap, VecDeque};
use std::future::pending;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::{Id, JoinError, JoinSet};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use super::holds::{Holds, LEASES_PER_CALL_MAX};
use super::settlement::{Ended, Settled, Settlement};
use super::source_status::SourceStatus;
use super::timeouts;
use super::{Delivery, Nack, Tally, WAIT, Worker, WorkerEvent};
use crate::client::Client;
use crate::error::{Error, ErrorCode};
use crate::error_text;
use crate::message::{Lease, LeasedMessage};
use crate::request::LeaseOptions;
use crate::source::Source;

/// The visibility timeout to assume if the server reports none.
const VISIBILITY_TIMEOUT: Duration = Duration::from_secs(30);
/// How long to wait for messages before checking again whether the queue is empty.
const EMPTY_WAIT: Duration = Duration::from_secs(1);

type Call<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// The result of a lease request.
enum LeaseResult {
    Messages(Vec<LeasedMessage>),
    /// No messages arrived. The fields describe the queue.
    Nothing {
        empty: bool,
        paused: bool,
    },
    Failed(Error),
}

struct Renewal {
    leases: Vec<Lease>,
    begun: Instant,
    stale: Result<Vec<Lease>, Error>,
}

struct Run<'a> {
    worker: &'a Worker,
    stop: CancellationToken,
    holds: Holds,
    running: JoinSet<Result<(), Nack>>,
    leases: HashMap<Id, Lease>,
    ended: VecDeque<Ended>,
    /// The number of messages in the settlement that is in flight.
    settling: usize,
    /// Whether the server can ack and lease in one request.
    can_refill: bool,
    /// The number of consecutive lease requests that returned no messages.
    idle: u32,
    /// The number of consecutive failed lease requests.
    failures: u32,
    /// The `Retry-After` of the last failed lease request.
    retry_after: Duration,
    failing_since: Option<Instant>,
    reported_paused: bool,
    /// Whether the worker has stopped leasing.
    stopping: bool,
    failure: Option<Error>,
    tally: Tally,
}

pub(super) async fn run<F, Fut>(
    worker: &Worker,
    stop: CancellationToken,
    function: Arc<F>,
) -> Result<Tally, Error>
where
    F: Fn(Delivery) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Result<(), Nack>> + Send + 'static,
{
    // Read even if the timeout is configured, so that a missing queue is reported at once.
    let standing = tokio::select! {
        biased;
        () = stop.cancelled() => return Ok(Tally::default()),
        () = worker.abandon.cancelled() => return Ok(Tally::default()),
        standing = SourceStatus::of(&worker.client, &worker.source) => standing?,
    };
    let own = standing.visibility_timeout.unwrap_or(VISIBILITY_TIMEOUT);
    let mut run = Run {
        worker,
        stop,
        holds: Holds::new(worker.visibility_timeout.unwrap_or(own)),
        running: JoinSet::new(),
        leases: HashMap::new(),
        ended: VecDeque::new(),
        settling: 0,
        can_refill: true,
        idle: 0,
        failures: 0,
        retry_after: Duration::ZERO,
        failing_since: None,
        reported_paused: false,
        stopping: false,
        failure: None,
        tally: Tally::default(),
    };
    let abandoned = tokio::select! {
        biased;
        () = worker.abandon.cancelled() => true,
        () = run.work(function) => false,
    };
    if abandoned {
        // Drop the handlers before returning to the caller.
        run.running.shutdown().await;
    }
    match run.failure {
        Some(error) => Err(error),
        None => Ok(run.tally),
    }
}

impl Run<'_> {
    async fn work<F, Fut>(&mut self, function: Arc<F>)
    where
        F: Fn(Delivery) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<(), Nack>> + Send + 'static,
    {
        let mut taking: Option<Call<LeaseResult>> = None;
        let mut settle: Option<Call<Settled>> = None;
        let mut renewals: JoinSet<Renewal> = JoinSet::new();
        let stop = self.stop.clone();
        loop {
            if taking.is_none() {
                taking = self.take();
            }
            if settle.is_none() {
                settle = self.settle();
            }
            self.renew(&mut renewals);
            if taking.is_none() && settle.is_none() && self.running.is_empty() {
                return;
            }
            let next_at = self.holds.next_at();
            tokio::select! {
                // Messages that arrive together with the stop must be returned to the queue, not dropped.
                biased;
                took = either(&mut taking) => {
                    taking = None;
                    self.took(took, &function);
                }
                () = stop.cancelled(), if !self.stopping => {
                    self.stopping = true;
                    taking = None;
                }
                settled = either(&mut settle) => {
                    settle = None;
                    self.settled(settled, &function);
                }
                Some(finished) = self.running.join_next_with_id() => {
                    self.finished(finished);
                    // Handlers that ended together share the next request.
                    while let Some(finished) = self.running.try_join_next_with_id() {
                        self.finished(finished);
                    }
                }
                Some(Ok(renewal)) = renewals.join_next() => self.renewed(renewal, &mut renewals),
                () = at(next_at) => self.report_expired(Instant::now()),
            }
        }
    }

    /// Returns a request that leases as many messages as can be started at once.
    fn take(&self) -> Option<Call<LeaseResult>> {
        let busy = self.running.len() + self.ended.len() + self.settling;
        let free = self.worker.concurrency.saturating_sub(busy);
        if self.stopping || free == 0 {
            return None;
        }
        let wait = match (self.worker.until_empty, self.idle) {
            (false, _) => WAIT,
            (true, 0) if busy == 0 => Duration::ZERO,
            (true, _) => EMPTY_WAIT,
        };
        let options = self.lease_options(free, wait);
        let pause = match self.failures {
            0 => Duration::ZERO,
            made => self.worker.client.retry_policy().pause(made, self.retry_after, fastrand::f64()),
        };
        let ask_if_empty = self.worker.until_empty && busy == 0;
        let (client, source) = (self.worker.client.clone(), self.worker.source.clone());
        Some(Box::pin(async move {
            if !pause.is_zero() {
                sleep(pause).await;
            }
            match take_once(&client, &source, &options, ask_if_empty).await {
                Ok(took) => took,
                Err(error) => LeaseResult::Failed(error),
            }
        }))
    }

    fn lease_options(&self, most: usize, wait: Duration) -> LeaseOptions {
        LeaseOptions {
            max_messages: u32::try_from(most.min(LEASES_PER_CALL_MAX)).unwrap_or(1),
            // Always explicit: the queue's timeout can change, and the worker computes deadlines from its own
            // value.
            visibility_timeout: Some(self.holds.timeout()),
            wait,
            ..LeaseOptions::default()
        }
    }

    fn took<F, Fut>(&mut self, took: LeaseResult, function: &Arc<F>)
    where
        F: Fn(Delivery) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<(), Nack>> + Send + 'static,
    {
        if let LeaseResult::Failed(error) = took {
            return self.not_taken(error);
        }
        (self.failures, self.retry_after, self.failing_since) = (0, Duration::ZERO, None);
        match took {
            LeaseResult::Failed(_) => {}
            LeaseResult::Nothing { empty, paused } => {
                self.idle = self.idle.saturating_add(1);
                self.stopping |= empty;
                if paused && !self.reported_paused {
                    self.reported_paused = true;
                    self.tell(WorkerEvent::Paused);
                }
            }
            LeaseResult::Messages(messages) => {
                (self.idle, self.reported_paused) = (0, false);
                for message in messages {
                    if self.stop.is_cancelled() {
                        self.give_back(message.lease);
                    } else {
                        self.begin(message, function);
                    }
                }
            }
        }
    }

    /// Returns a message to its queue, because the worker is stopping.
    fn give_back(&mut self, lease: Lease) {
        self.holds.add(lease.clone(), Instant::now());
        let result = Err(Nack::new("the worker is stopping").after(Duration::ZERO));
        self.ended.push_back(Ended { lease, result, begun: false });
    }

    /// Starts the handler for a message.
    fn begin<F, Fut>(&mut self, message: LeasedMessage, function: &Arc<F>)
    where
        F: Fn(Delivery) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<(), Nack>> + Send + 'static,
    {
        let lease = message.lease.clone();
        let lost = self.holds.add(lease.clone(), Instant::now());
        self.tell(WorkerEvent::Taken { message: &message });
        let function = Arc::clone(function);
        // The handler runs on its own task, which isolates its panics.
        let handle = self.running.spawn(async move { function(Delivery { message, lost }).await });
        self.leases.insert(handle.id(), lease);
    }

    fn not_taken(&mut self, error: Error) {
        self.tell(WorkerEvent::Trouble { error: &error });
        self.failures = self.failures.saturating_add(1);
        self.retry_after = error.retry_after().unwrap_or_default();
        let since = *self.failing_since.get_or_insert_with(Instant::now);
        let gives_up = self.worker.give_up_after.is_some_and(|timeout| since.elapsed() >= timeout);
        if gives_up || !error.is_retryable() {
            self.stopping = true;
            self.failure.get_or_insert(error);
        }
    }

    fn finished(&mut self, finished: Result<(Id, Result<(), Nack>), JoinError>) {
        let (id, result) = match finished {
            Ok(finished) => finished,
            Err(error) => (error.id(), Err(Nack::new(error_text::of_panic(error)))),
        };
        // A lease that is known to be lost has already been reported.
        if let Some(lease) = self.leases.remove(&id)
            && self.holds.ends_at(&lease).is_some()
        {
            self.ended.push_back(Ended { lease, result, begun: true });
        }
    }

    /// Returns a request that settles the messages whose handlers have ended.
    fn settle(&mut self) -> Option<Call<Settled>> {
        let mut batch = Vec::new();
        while batch.len() < LEASES_PER_CALL_MAX
            && let Some(ended) = self.ended.pop_front()
        {
            // A lease that was reported lost in the meantime needs no settlement.
            if self.holds.settling(&ended.lease) {
                batch.push(ended);
            }
        }
        if batch.is_empty() {
            return None;
        }
        self.settling = batch.len();
        let until = batch.iter().filter_map(|ended| self.holds.ends_at(&ended.lease)).max();
        // With a nack, the new messages would wait for its request.
        let refills = self.can_refill
            && !self.stopping
            && !self.stop.is_cancelled()
            && batch.iter().all(|ended| ended.result.is_ok());
        let settlement = Settlement {
            client: self.worker.client.clone(),
            source: self.worker.source.clone(),
            observer: Arc::clone(&self.worker.observer),
            until: until.unwrap_or_else(Instant::now),
            refill: refills.then(|| self.lease_options(batch.len(), Duration::ZERO)),
        };
        Some(Box::pin(settlement.run(batch)))
    }

    fn settled<F, Fut>(&mut self, settled: Settled, function: &Arc<F>)
    where
        F: Fn(Delivery) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<(), Nack>> + Send + 'static,
    {
        self.can_refill &= !settled.cannot_refill;
        self.count(settled.ended);
        // Also after a stop that came during the request: returning them would cost each an attempt.
        for message in settled.leased {
            self.begin(message, function);
        }
    }

    fn count(&mut self, settled: Vec<(Ended, bool)>) {
        self.settling = 0;
        for (ended, held) in settled {
            let message_id = &ended.lease.message_id;
            // A lease that was reported lost is already counted, whatever the server's response says.
            if !self.holds.remove(&ended.lease) {
                continue;
            }
            match (&ended.result, held) {
                (_, false) => {
                    self.tally.lost += 1;
                    self.tell(WorkerEvent::Lost { message_id });
                }
                (Ok(()), true) => {
                    self.tally.acked += 1;
                    self.tell(WorkerEvent::Acked { message_id });
                }
                (Err(_), true) if !ended.begun => self.tally.returned += 1,
                (Err(nack), true) => {
                    self.tally.nacked += 1;
                    self.tell(WorkerEvent::Nacked { message_id, reason: &nack.reason });
                }
            }
        }
    }

    /// Starts extending the leases that are due.
    fn renew(&mut self, renewals: &mut JoinSet<Renewal>) {
        loop {
            let leases = self.holds.take_due(Instant::now());
            if leases.is_empty() {
                return;
            }
            self.extend(leases, renewals);
        }
    }

    fn extend(&self, leases: Vec<Lease>, renewals: &mut JoinSet<Renewal>) {
        let begun = Instant::now();
        let within = timeouts::of_extension(self.holds.left(&leases, begun));
        let timeout = self.holds.timeout();
        let (client, source) = (self.worker.client.clone(), self.worker.source.clone());
        renewals.spawn(async move {
            let stale = client.extend_once(&source, &leases, timeout, within).await;
            Renewal { leases, begun, stale }
        });
    }

    fn renewed(&mut self, renewal: Renewal, renewals: &mut JoinSet<Renewal>) {
        let Renewal { mut leases, begun, stale } = renewal;
        let error = match stale {
            Ok(stale) => {
                self.tell(WorkerEvent::Renewed { leases: &leases });
                let lost = self.holds.renewed(&leases, &stale, begun);
                return self.lost(&lost);
            }
            Err(error) => error,
        };
        let is_refused = matches!(error.code(), Some(ErrorCode::BeyondExpiry | ErrorCode::InvalidField));
        if is_refused && leases.len() > 1 {
            // One lease at its maximum duration fails the whole request. Bisect to find it.
            let rest = leases.split_off(leases.len() / 2);
            self.extend(leases, renewals);
            return self.extend(rest, renewals);
        }
        self.tell(WorkerEvent::Trouble { error: &error });
        if is_refused {
            self.holds.not_renewable(&leases);
        } else {
            let asked = error.retry_after().unwrap_or_default();
            self.holds.not_renewed(&leases, Instant::now(), asked);
        }
    }

    fn report_expired(&mut self, now: Instant) {
        let lost = self.holds.run_out(now);
        self.lost(&lost);
    }

    fn lost(&mut self, leases: &[Lease]) {
        for lease in leases {
            self.tally.lost += 1;
            self.tell(WorkerEvent::Lost { message_id: &lease.message_id });
        }
    }

    fn tell(&self, event: WorkerEvent<'_>) {
        (self.worker.observer)(event);
    }
}

/// Leases messages. If there are none, reads the queue's status when the worker needs it.
async fn take_once(
    client: &Client,
    source: &Source,
    options: &LeaseOptions,
    ask_if_empty: bool,
) -> Result<LeaseResult, Error> {
    let messages = client.lease(source, options).await?;
    if !messages.is_empty() {
        return Ok(LeaseResult::Messages(messages));
    }
    if !ask_if_empty {
        return Ok(LeaseResult::Nothing { empty: false, paused: false });
    }
    let SourceStatus { unfinished_count, paused, .. } = SourceStatus::of(client, source).await?;
    Ok(LeaseResult::Nothing { empty: unfinished_count == 0, paused })
}

/// Awaits the request in flight, or waits forever if there is none.
async fn either<T>(call: &mut Option<Call<T>>) -> T {
    match call {
        Some(call) => call.await,
        None => pending().await,
    }
}

async fn at(time: Option<Instant>) {
    match time {
        Some(time) => sleep_until(time).await,
        None => pending().await,
    }
}

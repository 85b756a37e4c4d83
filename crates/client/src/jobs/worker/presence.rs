//! A client's identity as a worker, and the watch request that its job workers share.
//!
//! A watch leases nothing: it returns when a queue has a job, and that queue's worker then fetches. It is renewed
//! even while no worker waits, because only a renewal shows the server that the process is alive. Every worker
//! offers to send it, and one at a time does, so it needs no task that could outlive them.

use std::collections::{BTreeMap, HashMap};
use std::convert::Infallible;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::cancellations::{AttemptKey, Cancellations, Notice, Subscription};
use super::{JobWorker, JobWorkerEvent, Observer};
use crate::call::Call;
use crate::client::Client;
use crate::combine::lock;
use crate::error::{Error, ErrorCode};
use crate::jobs::work::Numbered;
use crate::jobs::{Job, JobFilters};
use crate::wire;

/// The longest that the server holds a watch or a long poll.
pub(super) const WATCH_WAIT: Duration = Duration::from_secs(20);
/// The server shows a worker as missing 5 s after its watch has ended, so a dead connection is replaced before that.
const WATCH_TIMEOUT: Duration = Duration::from_secs(24);
/// The minimum interval between watches, unless a waiting worker needs one at once.
const RENEWAL_DELAY: Duration = Duration::from_millis(250);
/// The delay before a failed watch is retried.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How long workers do without a feature before they check whether the server has been upgraded.
const PROBE_INTERVAL: Duration = Duration::from_secs(60);
/// The timeout of the request that removes a worker from the roster.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);

/// The presences of one client, by the path of their environment's workers.
#[derive(Default)]
pub(crate) struct Presences(Mutex<HashMap<String, Arc<Presence>>>);

impl fmt::Debug for Presences {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Presences")
    }
}

/// The name under which a worker watches and fetches.
#[derive(Serialize)]
pub(crate) struct Identity {
    id: String,
    host: String,
    process_id: u32,
}

struct Presence {
    path: String,
    identity: Identity,
    state: Mutex<State>,
    cancellations: Cancellations,
    /// Held by the worker that sends the watches.
    watcher: tokio::sync::Mutex<()>,
    /// Asks that worker for a new watch.
    changed: Arc<Notify>,
}

#[derive(Default)]
struct State {
    entries: BTreeMap<u64, Entry>,
    /// The last number that was given to an entry, a watch or a fetch.
    number: u64,
    /// Until when the server counts as too old for watches.
    too_old_until: Option<Instant>,
    /// Until when watches omit `stopping`, which servers before 0.4 reject.
    omit_stopping_until: Option<Instant>,
}

/// One worker's part of the watch.
#[derive(Serialize)]
struct Entry {
    queue: String,
    slots: usize,
    /// How many jobs the worker would fetch now; 0 unless it is waiting.
    max_jobs: usize,
    #[serde(flatten)]
    filters: JobFilters,
    /// The jobs whose attempts still run although their leases have ended.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    stopping: Vec<String>,
    /// Whether a watch that is in flight will return for this worker's jobs.
    #[serde(skip)]
    is_watched: bool,
    #[serde(skip)]
    wake: Arc<Notify>,
    #[serde(skip)]
    observer: Observer,
}

#[derive(Serialize)]
struct WatchBody<'a> {
    worker: &'a Identity,
    number: u64,
    #[serde(with = "wire::some_duration")]
    wait: Duration,
    queues: Vec<&'a Entry>,
    cancellations_after: u64,
}

#[derive(Deserialize)]
struct Ready {
    ready: Vec<usize>,
    #[serde(default)]
    cancelled: Vec<Notice>,
}

/// The response to an abandon request. Its field distinguishes it from a proxy's JSON page.
#[derive(Deserialize)]
struct Abandoned {
    #[serde(rename = "released_count")]
    _released_count: IgnoredAny,
}

/// A watch that has been sent.
struct Watch {
    number: u64,
    sent_at: Instant,
    /// For each of its entries that was waiting, the entry's key.
    waiting: Vec<Option<u64>>,
    has_stopping: bool,
}

impl Watch {
    fn was_rejected_for_stopping(&self, error: &Error) -> bool {
        self.has_stopping && error.code() == Some(&ErrorCode::UnknownField)
    }
}

impl State {
    fn next_number(&mut self) -> u64 {
        self.number += 1;
        self.number
    }

    fn too_old_until(&self) -> Option<Instant> {
        self.too_old_until.filter(|until| *until > Instant::now())
    }

    fn fall_back(&mut self) {
        self.too_old_until = Some(Instant::now() + PROBE_INTERVAL);
    }
}

impl Entry {
    fn wake(&mut self) {
        if std::mem::take(&mut self.max_jobs) > 0 {
            self.wake.notify_waiters();
        }
    }
}

impl Presence {
    fn new(path: String) -> Self {
        let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
        let identity = Identity {
            id: uuid::Uuid::now_v7().to_string(),
            host: if host.is_empty() { "unknown".to_owned() } else { host },
            process_id: std::process::id(),
        };
        let changed = Arc::new(Notify::new());
        Self {
            path,
            identity,
            state: Mutex::default(),
            cancellations: Cancellations::new(Arc::clone(&changed)),
            watcher: Default::default(),
            changed,
        }
    }

    /// Returns the request for a new watch, which replaces the previous one.
    fn next_watch(&self, state: &mut State) -> (Watch, Call) {
        let number = state.next_number();
        // Read before `stopping`, so that a watch never acknowledges a notice without listing its job.
        let cancellations_after = self.cancellations.last_number();
        let sends_stopping = state.omit_stopping_until.is_none_or(|until| until <= Instant::now());
        for (key, entry) in &mut state.entries {
            entry.is_watched = entry.max_jobs > 0;
            entry.stopping = if sends_stopping { self.cancellations.stopping(*key) } else { Vec::new() };
        }
        let has_stopping = state.entries.values().any(|entry| !entry.stopping.is_empty());
        let waiting = state.entries.iter().map(|(key, entry)| entry.is_watched.then_some(*key)).collect();
        let queues = state.entries.values().collect();
        let body =
            WatchBody { worker: &self.identity, number, wait: WATCH_WAIT, queues, cancellations_after };
        let call = Call::harmless(&format!("{}:watch", self.path)).json(&body).within(WATCH_TIMEOUT);
        (Watch { number, sent_at: Instant::now(), waiting, has_stopping }, call)
    }

    /// Wakes the workers whose queues are ready, and returns when the next watch is due. A watch that has been
    /// replaced, and is therefore not the `latest`, can have returned jobs just before.
    fn watched(&self, watch: &Watch, Ready { ready, cancelled }: Ready, latest: bool) -> Instant {
        self.cancellations.deliver(cancelled);
        let mut state = lock(&self.state);
        let keys: Vec<u64> = ready.iter().filter_map(|index| *watch.waiting.get(*index)?).collect();
        for (key, entry) in &mut state.entries {
            entry.is_watched &= !latest;
            if keys.contains(key) {
                entry.wake();
            }
        }
        match (keys.is_empty(), state.entries.values().any(|entry| entry.max_jobs > 0)) {
            // A server that is shutting down ends every watch at once.
            (true, _) => watch.sent_at + RENEWAL_DELAY,
            (false, true) => Instant::now(),
            // A worker that waits again after its fetch asks for a watch itself.
            (false, false) => Instant::now() + RENEWAL_DELAY,
        }
    }

    /// Wakes the waiting workers to fetch instead, which surfaces any persistent error.
    fn not_watched(&self, error: &Error) {
        let is_too_old = error.code() == Some(&ErrorCode::NotFound);
        let mut state = lock(&self.state);
        if is_too_old {
            state.fall_back();
        }
        for entry in state.entries.values_mut() {
            entry.is_watched = false;
            entry.wake();
        }
        let observers: Vec<_> = state.entries.values().map(|entry| Arc::clone(&entry.observer)).collect();
        drop(state);
        if !is_too_old {
            observers.iter().for_each(|observer| observer(JobWorkerEvent::Trouble { error }));
        }
    }
}

/// One worker's membership in its client's watch. Dropping it ends that.
pub(super) struct Registration {
    client: Client,
    presence: Arc<Presence>,
    key: u64,
    wake: Arc<Notify>,
}

impl Registration {
    pub(super) fn new(worker: &JobWorker) -> Self {
        let (client, wake) = (worker.jobs.client.clone(), Arc::new(Notify::new()));
        let (path, queue) = client.workers_of(&worker.queue);
        let create = |path: &String| Arc::new(Presence::new(path.clone()));
        let presence = Arc::clone(lock(&client.presences().0).entry(path).or_insert_with_key(create));
        let entry = Entry {
            queue: queue.to_owned(),
            slots: worker.concurrency,
            max_jobs: 0,
            filters: worker.filters.clone(),
            stopping: Vec::new(),
            is_watched: false,
            wake: Arc::clone(&wake),
            observer: Arc::clone(&worker.observer),
        };
        let mut state = lock(&presence.state);
        let key = state.next_number();
        state.entries.insert(key, entry);
        drop(state);
        presence.changed.notify_one();
        Self { client, presence, key, wake }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.presence.state)
    }

    /// Sends the client's watches, whenever no other worker does.
    pub(super) async fn watch(&self) -> Infallible {
        let _watcher = self.presence.watcher.lock().await;
        // The server ends a watch that has been replaced. Dropping it instead would close its connection.
        let mut in_flight: JoinSet<(Watch, Result<Ready, Error>)> = JoinSet::new();
        let (mut latest, mut due, mut not_before) = (0, Some(Instant::now()), Instant::now());
        loop {
            tokio::select! {
                biased;
                Some(Ok((watch, result))) = in_flight.join_next() => match (result, watch.number == latest) {
                    (Ok(ready), true) => {
                        let renewal = self.presence.watched(&watch, ready, true);
                        due = due.or(Some(renewal));
                    }
                    (Ok(ready), false) => _ = self.presence.watched(&watch, ready, false),
                    (Err(error), true) if watch.was_rejected_for_stopping(&error) => {
                        self.state().omit_stopping_until = Some(Instant::now() + PROBE_INTERVAL);
                        due = Some(not_before);
                    }
                    (Err(error), true) => {
                        self.presence.not_watched(&error);
                        not_before = self.state().too_old_until().unwrap_or(watch.sent_at + RETRY_DELAY);
                        due = Some(not_before);
                    }
                    (Err(_), false) => {}
                },
                () = self.presence.changed.notified() => due = Some(not_before),
                () = until(due) => {
                    let (watch, call) = self.presence.next_watch(&mut self.state());
                    (latest, due) = (watch.number, None);
                    let client = self.client.clone();
                    in_flight.spawn(async move { (watch, client.fetch_once(call).await) });
                }
            }
        }
    }

    /// Waits until the queue has a job, or the watch has failed.
    pub(super) async fn wait(&self, max_jobs: usize) {
        let woken = self.wake.notified();
        let _waiting = Waiting::start(self, max_jobs);
        woken.await;
    }

    /// Sets how many jobs the worker would fetch, and returns whether a watch in flight says that it waits.
    fn set_max_jobs(&self, max_jobs: usize) -> bool {
        self.state().entries.get_mut(&self.key).is_some_and(|entry| {
            entry.max_jobs = max_jobs;
            entry.is_watched
        })
    }

    /// Lets the server wake other workers instead of this one.
    pub(super) fn stop_waiting(&self) {
        if self.set_max_jobs(0) {
            self.presence.changed.notify_one();
        }
    }

    /// Returns whether the server is expected to support watches and numbered fetches.
    pub(super) fn can_watch(&self) -> bool {
        self.state().too_old_until().is_none()
    }

    /// Makes the client's workers long-poll for a while.
    pub(super) fn fall_back(&self) {
        self.state().fall_back();
    }

    /// Subscribes to the cancellation of a job that has just been fetched.
    pub(super) fn subscribe(&self, job: &Job) -> Subscription {
        self.presence.cancellations.subscribe(
            self.key,
            AttemptKey {
                queue: job.queue.clone(),
                id: job.id.clone(),
                lease_generation: job.lease_generation.unwrap_or_default(),
            },
        )
    }

    pub(super) fn next_fetch(&self) -> Numbered<'_> {
        Numbered { worker: &self.presence.identity, fetch_number: self.state().next_number() }
    }

    /// Asks the server to release the jobs of a fetch, and to reject the fetch if it has yet to arrive.
    pub(super) async fn abandon(&self, fetch_number: u64, timeout: Duration) -> Result<(), Error> {
        let body = json!({ "worker_id": self.presence.identity.id, "fetch_numbers": [fetch_number] });
        let call = Call::harmless(&format!("{}:abandon", self.presence.path)).json(&body).within(timeout);
        self.client.fetch_once::<Abandoned>(call).await.map(drop)
    }

    /// Leaves the watch. The client's last worker also removes the client from the server's roster.
    pub(super) async fn leave(&self) {
        let farewell = {
            let mut state = self.state();
            state.entries.remove(&self.key);
            let is_last = state.entries.is_empty() && state.too_old_until().is_none();
            is_last.then(|| self.presence.next_watch(&mut state).1)
        };
        if let Some(call) = farewell {
            // If this fails, the server shows the worker as missing until it forgets it.
            let _: Result<IgnoredAny, _> = self.client.fetch_once(call.within(LEAVE_TIMEOUT)).await;
        }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.state().entries.remove(&self.key);
        self.presence.changed.notify_one();
    }
}

/// Marks a worker as waiting until it is dropped.
struct Waiting<'a>(&'a Registration);

impl<'a> Waiting<'a> {
    fn start(registration: &'a Registration, max_jobs: usize) -> Self {
        if !registration.set_max_jobs(max_jobs) {
            registration.presence.changed.notify_one();
        }
        Self(registration)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.set_max_jobs(0);
    }
}

/// Waits until `time`, or forever. A timer would round a past time up to the next millisecond.
async fn until(time: Option<Instant>) {
    match time {
        Some(time) if time <= Instant::now() => {}
        Some(time) => sleep_until(time).await,
        None => std::future::pending().await,
    }
}

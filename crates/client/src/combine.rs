//! Combines concurrent sends, and concurrent acks, into shared requests.
//!
//! A call that finds no other in flight for its queue sends its own request at once. Others join a batch,
//! which is sent when a request ends or after [`LINGER_MAX`]. If the server rejects a batch, which stores
//! nothing, each call is repeated alone and gets its own result. Each call keeps its own timeout: a batch has
//! none, and ends when its last caller stops waiting.

mod parts;

use std::collections::HashMap;
use std::fmt;
use std::hash::Hash;
use std::slice;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use tokio::sync::{Semaphore, oneshot};

use crate::client::Client;
use crate::error::{Error, ErrorCode};
pub(crate) use parts::{Acks, Events, Sent};

/// The requests in flight for one queue, above which a batch waits.
const REQUESTS: usize = 2;
/// Bounds the delay behind slow requests.
const LINGER_MAX: Duration = Duration::from_millis(10);
/// The server's limit on events or leases in a request.
const ITEMS_MAX: usize = 100;
/// Below the 1 MiB that proxies commonly accept.
const BYTES_MAX: usize = 512 << 10;

/// One call's share of a request.
pub(crate) trait Part: Sized + Send + Sync + 'static {
    /// Calls with equal keys can share a request.
    type Key: Clone + Eq + Hash + Send + Sync + 'static;
    type Output: Send + 'static;

    fn combiner(client: &Client) -> &Combiner<Self>;

    /// Returns the number of items and their size in bytes.
    fn size(&self) -> (usize, usize);

    /// Sends one request, with retries, and returns each part's result.
    fn submit(
        client: &Client,
        key: &Self::Key,
        parts: &[Self],
    ) -> impl Future<Output = Result<Vec<Self::Output>, Error>> + Send;
}

/// The queues that have calls in flight.
pub(crate) struct Combiner<P: Part>(Mutex<HashMap<P::Key, Arc<Lane<P>>>>);

struct Lane<P: Part> {
    requests: Semaphore,
    /// Its task owns the batch, so that it cannot outlive that task's runtime.
    filling: Mutex<Weak<Mutex<Batch<P>>>>,
}

type Reply<P> = oneshot::Sender<Result<<P as Part>::Output, Error>>;

struct Batch<P: Part> {
    calls: Vec<(P, Reply<P>)>,
    /// How many more items and bytes fit. Zero once the batch has been sent.
    room: (usize, usize),
}

/// Keeps a lane in its combiner.
struct Entry<P: Part> {
    client: Client,
    key: P::Key,
    /// `None` only while it is dropped.
    lane: Option<Arc<Lane<P>>>,
}

/// Submits `part`, in a shared request if others are in flight.
pub(crate) async fn submit<P: Part>(client: &Client, key: P::Key, part: P) -> Result<P::Output, Error> {
    client.bounded(combine(client, key, part)).await
}

async fn combine<P: Part>(client: &Client, key: P::Key, part: P) -> Result<P::Output, Error> {
    let (items, bytes) = part.size();
    if !(1..=ITEMS_MAX / 2).contains(&items) || bytes > BYTES_MAX / 2 {
        return submit_alone(client, &key, &part).await;
    }
    let (lane, is_first) = {
        let mut lanes = lock(&P::combiner(client).0);
        match lanes.get(&key) {
            Some(lane) => (Arc::clone(lane), false),
            None => (Arc::clone(lanes.entry(key.clone()).or_default()), true),
        }
    };
    let entry = Entry { client: client.without_timeout(), key, lane: Some(lane) };
    if is_first {
        let _permit = entry.lane.as_ref().map(|lane| lane.requests.try_acquire());
        return submit_alone(client, &entry.key, &part).await;
    }
    let (reply, result) = oneshot::channel();
    entry.join(part, reply);
    let ended =
        |_| Error::Unanswered { url: client.url().to_owned(), reason: "the runtime shut down".to_owned() };
    result.await.map_err(ended)?
}

async fn submit_alone<P: Part>(client: &Client, key: &P::Key, part: &P) -> Result<P::Output, Error> {
    let mut outputs = P::submit(client, key, slice::from_ref(part)).await?;
    Ok(outputs.pop().expect("there is one output for each part"))
}

/// Repeats one call of a rejected batch, for as long as its caller waits.
async fn repeat_alone<P: Part>(client: Client, key: P::Key, part: P, mut reply: Reply<P>) {
    tokio::select! {
        biased;
        () = reply.closed() => {}
        result = submit_alone(&client, &key, &part) => drop(reply.send(result)),
    }
}

impl<P: Part> Entry<P> {
    fn join(self, part: P, reply: Reply<P>) {
        let Some(lane) = &self.lane else { return };
        let (items, bytes) = part.size();
        let mut filling = lock(&lane.filling);
        if let Some(batch) = filling.upgrade() {
            let mut batch = lock(&batch);
            if let Some(room) = batch.room.0.checked_sub(items).zip(batch.room.1.checked_sub(bytes)) {
                batch.room = room;
                return batch.calls.push((part, reply));
            }
        }
        let batch = Batch { calls: vec![(part, reply)], room: (ITEMS_MAX - items, BYTES_MAX - bytes) };
        let batch = Arc::new(Mutex::new(batch));
        *filling = Arc::downgrade(&batch);
        drop(filling);
        tokio::spawn(self.send(batch));
    }

    async fn send(self, batch: Arc<Mutex<Batch<P>>>) {
        let (Self { client, key, .. }, Some(lane)) = (&self, &self.lane) else { return };
        let permit = tokio::time::timeout(LINGER_MAX, lane.requests.acquire()).await;
        let calls = std::mem::replace(&mut *lock(&batch), Batch { calls: Vec::new(), room: (0, 0) }).calls;
        let (parts, mut replies): (Vec<_>, Vec<_>) =
            calls.into_iter().filter(|(_, reply)| !reply.is_closed()).unzip();
        let all_gone = async {
            for reply in &mut replies {
                reply.closed().await;
            }
        };
        // Once the caller stops waiting, neither the result nor further retries are needed.
        let result = tokio::select! {
            biased;
            () = all_gone => return,
            result = P::submit(client, key, &parts) => result,
        };
        match result {
            Ok(outputs) => {
                replies.into_iter().zip(outputs).for_each(|(reply, output)| drop(reply.send(Ok(output))))
            }
            Err(error) if parts.len() > 1 && may_concern_one(&error) => {
                for (part, reply) in parts.into_iter().zip(replies) {
                    tokio::spawn(repeat_alone(client.clone(), key.clone(), part, reply));
                }
            }
            Err(error) => replies.into_iter().for_each(|reply| drop(reply.send(Err(error.clone())))),
        }
        drop(permit);
        // Callers that call again at once find the lane, and share their next request too.
        tokio::task::yield_now().await;
    }
}

impl<P: Part> Drop for Entry<P> {
    fn drop(&mut self) {
        let mut lanes = lock(&P::combiner(&self.client).0);
        // The other reference is the combiner's.
        if self.lane.take().is_some_and(|lane| Arc::strong_count(&lane) == 2) {
            lanes.remove(&self.key);
        }
    }
}

/// Returns whether a request was rejected for its contents or size, so that a part of it could succeed.
fn may_concern_one(error: &Error) -> bool {
    match error {
        _ if matches!(error.code(), Some(ErrorCode::ByteLimit | ErrorCode::MessageLimit)) => {
            !error.may_have_happened()
        }
        Error::Refused(problem) => {
            !error.may_have_happened() && [400, 409, 413, 422].contains(&problem.status)
        }
        _ => error.is_too_large_for_proxy(),
    }
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl<P: Part> Default for Combiner<P> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<P: Part> Default for Lane<P> {
    fn default() -> Self {
        Self { requests: Semaphore::new(REQUESTS), filling: Mutex::default() }
    }
}

impl<P: Part> fmt::Debug for Combiner<P> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Combiner")
    }
}

//! A worker that leases messages, runs a handler on each and settles them.
//!
//! ```no_run
//! # async fn example(client: millpond_client::Client) -> Result<(), millpond_client::Error> {
//! use millpond_client::{CancellationToken, Delivery, Nack, Worker};
//!
//! let stop = CancellationToken::new(); // cancelled elsewhere, on a signal for example
//! let worker = Worker::new(client, "mail").concurrency(8);
//! let tally = worker.run(stop, async |delivery: Delivery| {
//!     let address: String = delivery.message.event.data_as()?;
//!     println!("writing to {address}");
//!     Ok::<(), Nack>(())
//! }).await?;
//! println!("{} done", tally.acked);
//! # Ok(())
//! # }
//! ```
//!
//! - While a handler runs, its lease is extended every third of the visibility timeout. A slow handler keeps
//!   its message, while the messages of a crashed process are soon redelivered.
//! - If the lease is lost anyway, [`Delivery::lost`] is cancelled: another worker may now have the message.
//! - On shutdown the worker stops leasing, waits for running handlers and returns messages it has not
//!   started. An ack also leases the next message, so one that is in flight at that moment starts a last handler.
//!
//! Delivery is at least once. A message leased at the moment of shutdown is redelivered when its lease
//! expires.

mod holds;
mod run;
mod settlement;
mod source_status;
mod timeouts;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use crate::client::Client;
use crate::error::Error;
use crate::message::LeasedMessage;
use crate::source::Source;

/// The longest long poll that the server allows.
const WAIT: Duration = Duration::from_secs(20);

/// A worker for one queue or consumer group. See the [module documentation](self) for an example.
#[derive(Clone)]
pub struct Worker {
    client: Client,
    source: Source,
    concurrency: usize,
    visibility_timeout: Option<Duration>,
    until_empty: bool,
    give_up_after: Option<Duration>,
    abandon: CancellationToken,
    observer: Arc<dyn Fn(WorkerEvent<'_>) + Send + Sync>,
}

impl fmt::Debug for Worker {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Worker")
            .field("source", &self.source)
            .field("concurrency", &self.concurrency)
            .finish_non_exhaustive()
    }
}

impl Worker {
    /// Creates a worker that processes one message at a time.
    pub fn new(client: Client, source: impl Into<Source>) -> Self {
        Self {
            client: client.without_timeout(),
            source: source.into(),
            concurrency: 1,
            visibility_timeout: None,
            until_empty: false,
            give_up_after: None,
            abandon: CancellationToken::new(),
            observer: Arc::new(|_| {}),
        }
    }

    /// Sets the maximum number of concurrent handlers. Zero is treated as 1. Default: 1.
    #[must_use]
    pub fn concurrency(mut self, count: usize) -> Self {
        self.concurrency = count.max(1);
        self
    }

    /// Sets the lease duration. Range: 1 s to 12 h. Default: the queue's visibility timeout, read once at
    /// startup. Restart the worker to pick up a change to the queue.
    #[must_use]
    pub fn visibility_timeout(mut self, timeout: Duration) -> Self {
        self.visibility_timeout = Some(timeout);
        self
    }

    /// Stops the worker once no messages are ready, delayed or leased by any worker. For a group this covers
    /// all partitions. Default: run until stopped.
    #[must_use]
    pub fn until_empty(mut self) -> Self {
        self.until_empty = true;
        self
    }

    /// Stops the worker with an error once the server has been unavailable for this long. Default: retry
    /// forever.
    #[must_use]
    pub fn give_up_after(mut self, timeout: Duration) -> Self {
        self.give_up_after = Some(timeout);
        self
    }

    /// Aborts the run as soon as `token` is cancelled. Handlers are dropped at their next await point and
    /// nothing more is settled. Their messages are redelivered when the leases expire.
    #[must_use]
    pub fn abandon_on(mut self, token: CancellationToken) -> Self {
        self.abandon = token;
        self
    }

    /// Sets a callback for [`WorkerEvent`]s. It must not block, because no lease is extended while it runs.
    #[must_use]
    pub fn observe(mut self, observer: impl Fn(WorkerEvent<'_>) + Send + Sync + 'static) -> Self {
        self.observer = Arc::new(observer);
        self
    }

    /// Runs until `stop` is cancelled or, with [`Worker::until_empty`], until the queue is empty.
    ///
    /// A message is acked if the handler returns `Ok`, and nacked if it returns [`Nack`] or panics. Once
    /// [`Delivery::lost`] is cancelled, the message counts as lost whatever the handler returns.
    ///
    /// # Errors
    /// Fails if the queue or group cannot be read at startup, on a non-retryable error such as
    /// `queue_not_found`, or after [`Worker::give_up_after`]. Running handlers finish first, and their
    /// messages are settled if possible.
    pub async fn run<F, Fut>(self, stop: CancellationToken, function: F) -> Result<Tally, Error>
    where
        F: Fn(Delivery) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<(), Nack>> + Send + 'static,
    {
        run::run(&self, stop, Arc::new(function)).await
    }
}

/// The argument of a handler.
#[derive(Clone, Debug)]
pub struct Delivery {
    /// The message to process.
    pub message: LeasedMessage,
    /// Cancelled if the lease is lost. The handler should then return promptly.
    pub lost: CancellationToken,
}

/// A handler failure. The `?` operator converts any error into one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Nack {
    /// The error, passed to the observer and recorded in the message's attempts. Its first line is the summary
    /// by which failures are grouped; the server keeps the first [`ERROR_BYTES_MAX`](crate::ERROR_BYTES_MAX) bytes.
    pub reason: String,
    /// The delay before the retry. Range: 0 to 12 h. Default: the queue's backoff.
    pub delay: Option<Duration>,
}

impl Nack {
    /// Creates a failure that is retried after the queue's backoff.
    pub fn new(reason: impl Into<String>) -> Self {
        Self { reason: reason.into(), delay: None }
    }

    /// Sets the delay before the retry.
    #[must_use]
    pub fn after(mut self, delay: Duration) -> Self {
        self.delay = Some(delay);
        self
    }
}

impl<E: std::error::Error> From<E> for Nack {
    fn from(error: E) -> Self {
        match crate::error_text::root_cause(&error) {
            Some(cause) => Self::new(format!("{error}\nCaused by: {cause}")),
            None => Self::new(error.to_string()),
        }
    }
}

/// Message counts for one run of a worker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// Messages processed successfully.
    pub acked: u64,
    /// Messages whose handler failed.
    pub nacked: u64,
    /// Messages returned unprocessed at shutdown.
    pub returned: u64,
    /// Messages whose lease was lost before they were settled.
    pub lost: u64,
}

/// An event passed to the [`Worker::observe`] callback.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum WorkerEvent<'a> {
    /// The server confirmed an ack.
    Acked {
        /// The message's ID.
        message_id: &'a str,
    },
    /// A lease was lost before its message could be settled.
    Lost {
        /// The message's ID.
        message_id: &'a str,
    },
    /// The server confirmed a nack.
    Nacked {
        /// The message's ID.
        message_id: &'a str,
        /// The handler's failure reason.
        reason: &'a str,
    },
    /// The queue is paused but still has messages. Only reported with [`Worker::until_empty`].
    Paused,
    /// Leases were extended.
    Renewed {
        /// The leases in the extend request.
        leases: &'a [crate::message::Lease],
    },
    /// A message was leased and its handler is starting.
    Taken {
        /// The leased message.
        message: &'a LeasedMessage,
    },
    /// A request failed. The worker retries it if the error is retryable.
    Trouble {
        /// The request's error.
        error: &'a Error,
    },
}

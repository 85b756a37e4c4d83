//! An async client and worker for Millpond's native HTTP API.
//!
//! ```no_run
//! # async fn example() -> Result<(), millpond_client::Error> {
//! use millpond_client::{Client, Event, LeaseOptions, NewQueue, SendOptions};
//!
//! let client = Client::new("http://127.0.0.1:8400")?;
//! client.create_queue(&NewQueue::named("mail")).await?;
//! let event = Event::new("/signup", "welcome").json(&"ada@example.com");
//! client.send("mail", &[event], &SendOptions::default()).await?;
//! for message in client.lease("mail", &LeaseOptions::default()).await? {
//!     println!("{:?}", message.event.data);
//!     client.ack("mail", &[message.lease]).await?;
//! }
//! # Ok(())
//! # }
//! ```
//!
//! Requests that are safe to retry are attempted up to three times by default ([`RetryPolicy`]). A mutating
//! request carries the same idempotency key on every attempt, so it takes effect once. Trigger and deployment
//! requests have no key: a retry either produces the same result or is rejected. [`Client::with_timeout`] sets one
//! deadline for a call and its retries.
//!
//! | Module | Contents |
//! | --- | --- |
//! | [`client`], [`publish`], [`subscriptions`], [`triggers`], [`keys`], [`servers`], [`backups`] | API methods |
//! | [`jobs`] | Job queues, jobs, flows and schedules, with their own retry rules |
//! | [`jobs::worker`] | A worker that fetches jobs, runs a handler and stores the results |
//! | [`app`] | The versions, queues and batches of a Workers-style app |
//! | [`alerts`] | Alerts by email and webhook, and their settings |
//! | [`diagnosis`], [`failures`], [`overview`] | Attempts, losses, failures by error, and what needs attention |
//! | [`inspect`] | Messages with their attempts; peek, purge and replay for queues and groups |
//! | [`statistics`] | The history of counts, wait times and run times |
//! | [`worker`] | A worker that leases messages, runs a handler and settles them |
//! | [`event`], [`message`], [`queue`], [`topic`], [`trigger`], [`request`] | Request and response types |
//! | [`source`] | Sources and destinations of messages |
//! | [`error`], [`retry`] | Errors and the retry policy |
//!
//! This crate does not depend on the server's crates. The tests in `tests/it` check that the two agree.
#![warn(missing_docs)]

pub mod alerts;
pub mod app;
pub mod backups;
mod call;
mod cause;
pub mod client;
mod combine;
pub mod diagnosis;
mod environments;
pub mod error;
mod error_text;
pub mod event;
pub mod failures;
pub mod inspect;
pub mod jobs;
pub mod keys;
pub mod message;
mod messages;
pub mod overview;
pub mod publish;
pub mod queue;
mod queues;
pub mod request;
pub mod retry;
mod security;
pub mod servers;
mod settling;
pub mod source;
pub mod statistics;
pub mod subscriptions;
pub mod topic;
mod topics;
mod transport;
pub mod trigger;
pub mod triggers;
mod wire;
mod words;
pub mod worker;

pub use tokio_util::sync::CancellationToken;

/// Generates an idempotency key (a UUIDv7) for a send that the application may need to repeat later.
pub fn new_idempotency_key() -> String {
    uuid::Uuid::now_v7().to_string()
}

pub use cause::ErrorCause;
pub use client::{Client, ClientBuilder};
pub use error::{Effect, Error, ErrorCode, Problem};
pub use error_text::ERROR_BYTES_MAX;
pub use event::{AttributeValue, Data, Event};
pub use keys::{CreatedKey, Credential, Grant, Key, NewKey};
pub use message::{Lease, LeasedMessage, Message, MessageData, MessagePage, MessageState};
pub use publish::{DEFAULT_TOPIC, EventPage, StoredEvent};
pub use queue::{Queue, QueueMeta, QueuePage, QueueSpec, QueueStatus, Why};
pub use request::{
    DeadLetterQuery, DeleteQueue, GroupUpdate, LeaseOptions, NewGroup, NewQueue, NewTopic, PurgeTarget,
    QueueQuery, QueueUpdate, Redriven, Selection, SendOptions, Settle, SettleSend, Settled, TopicUpdate,
};
pub use retry::RetryPolicy;
pub use source::{Destination, GroupReader, Source, Start};
pub use subscriptions::{
    NewSubscription, Subscription, SubscriptionPage, SubscriptionSpec, SubscriptionUpdate,
};
pub use topic::{
    Group, GroupPage, GroupSpec, GroupStatus, Partition, PartitionPage, Topic, TopicPage, TopicSpec,
};
pub use trigger::{
    Deployment, NewTrigger, PushCounts, PushRecord, SigningSecret, Trigger, TriggerPushes, TriggerTrouble,
};
pub use triggers::{Deployments, Triggers};
pub use worker::{Delivery, Nack, Tally, Worker, WorkerEvent};

//! Stored JSON of a queue as a response showed it: its row, its counters and its `why`.

use millpond_rules::id::{LogNumber, QueueNumber, Sequence, Uid};
use millpond_rules::queue::spec::QueueSpec;
use millpond_rules::queue::{CountersRow, QueueRow, QueueView, Role, Why};
use millpond_rules::time::Timestamp;
use millpond_rules::topic::Trouble;
use serde::{Deserialize, Serialize};
use serde_with::{As, FromInto};

use super::adapters::{Hex, Millis, StoredLogNumber, StoredQueueNumber, StoredSequence, nestable};
use super::spec::StoredQueueSpec;

#[derive(Serialize, Deserialize)]
#[serde(remote = "QueueView")]
pub(super) struct StoredQueueView {
    #[serde(with = "StoredCounters")]
    counters: CountersRow,
    #[serde(rename = "row", with = "StoredQueueRow")]
    queue: QueueRow,
    waiting: u64,
    #[serde(with = "As::<FromInto<StoredWhy>>")]
    why: Why,
}
nestable!(StoredQueueView, QueueView);

#[derive(Serialize, Deserialize)]
#[serde(remote = "QueueRow")]
struct StoredQueueRow {
    annotations: Box<str>,
    #[serde(with = "Millis")]
    created_at: Timestamp,
    #[serde(with = "StoredSequence")]
    dead_purged_through: Sequence,
    deleted: bool,
    generation: u64,
    name: Box<str>,
    #[serde(with = "StoredQueueNumber")]
    number: QueueNumber,
    #[serde(with = "As::<Option<Millis>>")]
    paused_at: Option<Timestamp>,
    #[serde(with = "StoredSequence")]
    purged_through: Sequence,
    revision: u64,
    #[serde(with = "As::<FromInto<StoredRole>>")]
    role: Role,
    settled_by_sql: bool,
    #[serde(with = "StoredQueueSpec")]
    spec: QueueSpec,
    sweep_owed: bool,
    #[serde(with = "Hex")]
    uid: Uid,
    #[serde(with = "Millis")]
    updated_at: Timestamp,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "CountersRow")]
struct StoredCounters {
    cancelled: u64,
    completed: u64,
    #[serde(with = "Millis")]
    consumer_seen_at: Timestamp,
    dead: u64,
    dead_bytes: u64,
    delayed: u64,
    finished_bytes: u64,
    leased: u64,
    leased_bytes: u64,
    #[serde(with = "StoredLogNumber")]
    position: LogNumber,
    /// Stored only in the queue's row.
    #[serde(skip)]
    queue: QueueNumber,
    ready: u64,
    total_acked: u64,
    total_dead: u64,
    total_delivered: u64,
    total_expired: u64,
    total_sent: u64,
    total_undone: u64,
    waiting_bytes: u64,
}

/// Converts both ways between a core enum and its stored form. Each side of a pair serves as a pattern and an expression.
macro_rules! equivalent {
    ($core:ident, $stored:ident, $([$($one:tt)+] = [$($other:tt)+],)+) => {
        impl From<$core> for $stored {
            fn from(value: $core) -> Self {
                match value { $($core::$($one)+ => Self::$($other)+,)+ }
            }
        }

        impl From<$stored> for $core {
            fn from(value: $stored) -> Self {
                match value { $($stored::$($other)+ => Self::$($one)+,)+ }
            }
        }
    };
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum StoredRole {
    Queue,
    Topic,
    Partition(u32),
    Group(u32),
    Cursor(u32, u32, u64),
}

equivalent! {
    Role, StoredRole,
    [Queue] = [Queue],
    [Topic] = [Topic],
    [Partition { topic: QueueNumber(topic) }] = [Partition(topic)],
    [Group { topic: QueueNumber(topic) }] = [Group(topic)],
    [Cursor { group: QueueNumber(group), log: QueueNumber(log), start: LogNumber(start) }] = [Cursor(group, log, start)],
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum StoredWhy {
    Paused(#[serde(with = "Millis")] Timestamp),
    ConcurrencyFull(u32, #[serde(with = "As::<Option<Millis>>")] Option<Timestamp>),
    LeasedLimit(u32),
    NoConsumer(#[serde(with = "As::<Option<Millis>>")] Option<Timestamp>),
    TargetDown {
        error: Box<str>,
        #[serde(with = "Millis")]
        next_try: Timestamp,
        #[serde(with = "Millis")]
        since: Timestamp,
        trigger: Box<str>,
    },
    TriggerStarts(Box<str>, #[serde(with = "Millis")] Timestamp),
    NoDeployment(Box<str>),
    Delivering(()),
    AllDelayed(#[serde(with = "As::<Option<Millis>>")] Option<Timestamp>),
    AllLeased(#[serde(with = "As::<Option<Millis>>")] Option<Timestamp>),
    HeldByTransactions(#[serde(with = "Millis")] Timestamp),
    AllDead(()),
    Empty(()),
}

equivalent! {
    Why, StoredWhy,
    [Paused { since }] = [Paused(since)],
    [ConcurrencyFull { limit, until }] = [ConcurrencyFull(limit, until)],
    [LeasedLimit { limit }] = [LeasedLimit(limit)],
    [NoConsumer { since }] = [NoConsumer(since)],
    [TargetDown { trigger, trouble: Trouble { since, error, next_try } }] = [TargetDown { error, next_try, since, trigger }],
    [TriggerStarts { trigger, at }] = [TriggerStarts(trigger, at)],
    [NoDeployment { deployment }] = [NoDeployment(deployment)],
    [Delivering] = [Delivering(())],
    [AllDelayed { until }] = [AllDelayed(until)],
    [AllLeased { until }] = [AllLeased(until)],
    [HeldByTransactions { since }] = [HeldByTransactions(since)],
    [AllDead] = [AllDead(())],
    [Empty] = [Empty(())],
}

//! The arguments of the commands about queues and messages.

use std::sync::Arc;
use std::time::Duration;

use crate::command::{Idempotency, WaiterId};
use crate::id::{Incarnation, LeaseGeneration, MessageId, Sequence};
use crate::queue::spec::QueueSpec;
use crate::queue::{DeliveryState, DueKey, MessageContent, ReadyKey, Tally};
use crate::time::Timestamp;
use crate::topic::{Reading, Start};

/// Arguments of [`Command::Browse`]. Expired and purged messages are omitted. Each page read from the store
/// has its own snapshot, so a message that moves meanwhile may be missed, or appear again on a later page.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Browse {
    /// The queue's name.
    pub queue: Box<str>,
    /// The state to list. Ready messages are in delivery order; others are ordered by due time.
    pub state: DeliveryState,
    /// The previous page's [`crate::queue::Browsed::next`], for the same state.
    pub after: Option<Cursor>,
    /// The earliest due time, or dead-letter time for dead letters. Not valid for ready messages.
    pub from: Option<Timestamp>,
    /// The exclusive upper bound on the same time.
    pub until: Option<Timestamp>,
    /// The maximum number of messages. Range: 1 to 1,000.
    pub limit: usize,
    /// Whether to include contents, up to [`crate::limits::CoreSettings::browse_bytes`].
    pub contents: bool,
    /// Identifies the request while it waits.
    pub waiter: WaiterId,
}

/// A pagination cursor over a queue's messages in one state.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Cursor {
    /// A position among ready messages.
    Ready(ReadyKey),
    /// A position in any other state, ordered by due time.
    Due(DueKey),
}

/// The kind of resource to list.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Listed {
    /// The environment's queues.
    Queues,
    /// The environment's topics.
    Topics,
    /// The groups of the named topic.
    Groups(Box<str>),
    /// The partitions of the named topic.
    Partitions(Box<str>),
}

/// Arguments of [`Command::CreateQueue`]. Depending on the name ([`crate::queue::QueueRow::name`]), it can also
/// create a topic, or a group or partition of an existing topic. Their IDs are 1 to 255 characters from
/// `A-Z`, `a-z`, `0-9`, `_` and `-`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CreateQueue {
    /// The name, unique in the environment. A queue's name is 1 to 63 characters from `a-z`, `0-9` and `-`,
    /// and cannot start or end with `-`.
    pub name: Box<str>,
    /// The initial position. Groups only.
    pub start: Start,
    /// The policies. Ignored for a partition, which uses its topic's.
    pub spec: QueueSpec,
    /// Labels, annotations and display name as JSON, opaque to the core; at most 16 KiB.
    pub annotations: Box<str>,
    /// Validates the command without applying it.
    pub validate_only: bool,
}

/// Arguments of [`Command::DeleteQueue`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeleteQueue {
    /// The queue's name.
    pub name: Box<str>,
    /// If set, rejects the command unless the queue has this etag.
    pub etag: Option<Box<str>>,
    /// Succeeds even if the queue does not exist.
    pub allow_missing: bool,
    /// Deletes a queue even if it is another's dead-letter queue, and a topic together with its subscriptions.
    pub force: bool,
    /// Validates the command without applying it.
    pub validate_only: bool,
}

/// Arguments of [`Command::UpdateQueue`]. The spec and annotations are replaced in full.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UpdateQueue {
    /// The queue's name.
    pub name: Box<str>,
    /// The policies. Ignored for a partition, which uses its topic's.
    pub spec: QueueSpec,
    /// Labels, annotations and display name as JSON, opaque to the core; at most 16 KiB.
    pub annotations: Box<str>,
    /// If set, rejects the command unless the queue has this etag.
    pub etag: Option<Box<str>>,
    /// Creates the queue if it does not exist and no etag is given.
    pub allow_missing: bool,
    /// Validates the command without applying it.
    pub validate_only: bool,
}

/// Arguments of [`Command::Send`]. The messages are sent atomically.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Send {
    /// The name of the queue, topic or partition.
    pub queue: Box<str>,
    /// The messages, 1 to 100.
    pub messages: Vec<NewMessage>,
    /// Makes the send safe to retry: a repeat with the same key returns the original message IDs.
    pub idempotency: Option<Idempotency>,
}

/// A message to send.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NewMessage {
    /// The attributes and payload.
    pub content: Arc<MessageContent>,
    /// The delay before the message becomes visible. Range: 0 to 7 days. `None` uses the queue's delay.
    pub delay: Option<Duration>,
    /// The priority. Higher values are delivered first. Must be 0 for a topic.
    pub priority: i32,
    /// The time to live, capped by the queue's retention. Range: 1 s to 14 days. `None` uses the retention.
    pub time_to_live: Option<Duration>,
}

/// The ID of a reader's pin on a message's chunks, valid while the environment stays open.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct PinId {
    /// The message.
    pub sequence: Sequence,
    /// The incarnation that issued the pin. After a reopen, the sequence may belong to another message.
    pub incarnation: Incarnation,
}

/// Arguments of [`Command::OpenData`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OpenData {
    /// The name of the queue that holds the message.
    pub queue: Box<str>,
    /// The message.
    pub message: MessageId,
    /// The generation of the reader's lease. With `None`, the message must not be leased.
    pub generation: Option<LeaseGeneration>,
}

/// A reference to a message in a queue.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MessageRef {
    /// The queue's name.
    pub queue: Box<str>,
    /// The message.
    pub message: MessageId,
}

/// Arguments of [`Command::MoveMessages`]. Eligible messages are those in the queue's dead-letter set, and
/// ready or delayed ones that arrived as dead letters. They move in one commit; the rest are reported as
/// skipped.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MoveMessages {
    /// The name of the queue that holds the messages.
    pub queue: Box<str>,
    /// Up to 1,000 message IDs. Duplicates are ignored, and an empty list only validates the command.
    pub messages: Vec<MessageId>,
    /// The destination, which must differ from `queue`. `None` returns each message to its source queue
    /// or group, skipping those whose source is unknown or deleted.
    pub to: Option<Box<str>>,
    /// The totals from earlier steps of the same bulk operation, to include in its idempotency record.
    pub before: Tally,
}

/// The messages that a purge deletes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PurgeTarget {
    /// Ready and delayed messages.
    Waiting,
    /// The queue's dead-letter set.
    DeadLetters,
    /// Ready and delayed messages, and the dead-letter set.
    All,
}

/// Arguments of [`Command::Revive`]. The messages are replayed in one commit; any that are not dead letters
/// are reported as skipped.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Revive {
    /// The queue's name.
    pub queue: Box<str>,
    /// Up to 1,000 message IDs. Duplicates are ignored, and an empty list only validates the command.
    pub messages: Vec<MessageId>,
    /// The totals from earlier steps of the same bulk operation, to include in its idempotency record.
    pub before: Tally,
}

/// Arguments of [`Command::Lease`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Lease {
    /// The name of the queue or group.
    pub queue: Box<str>,
    /// The maximum number of messages. Range: 1 to 100.
    pub max_messages: u32,
    /// The number of messages to wait for, within `wait`. Range: 1 to `max_messages`.
    pub min_messages: u32,
    /// The lease duration. Range: 1 s to 12 h. `None` uses the queue's visibility timeout.
    pub visibility_timeout: Option<Duration>,
    /// How long to long-poll for messages. Range: 0 to 20 s.
    pub wait: Duration,
    /// How long to keep waiting for `min_messages` once one message is available, within `wait`. Range: 0 to
    /// 20 s. `None` uses the rest of `wait`.
    pub max_wait: Option<Duration>,
    /// Identifies the request while it waits.
    pub waiter: WaiterId,
    /// Options for reading a consumer group.
    pub reading: Reading,
}

/// A reference to a lease, used to settle it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct LeaseRef {
    /// The delivery's sequence. For a queue, it equals the message's sequence.
    pub delivery: Sequence,
    /// The message.
    pub message: MessageId,
    /// The lease's fencing token.
    pub generation: LeaseGeneration,
}

/// Arguments of [`Command::Settle`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Settle {
    /// Up to 100 settlements. If a lease appears twice, the first entry applies.
    pub settlements: Vec<Settlement>,
    /// Sends to commit with the settlements. Each can have a different destination.
    pub sends: Vec<Send>,
    /// How a stale lease affects the rest of the command.
    pub require: Require,
}

/// One lease's settlement.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Settlement {
    /// The name of the queue or group that granted the lease.
    pub queue: Box<str>,
    /// The lease.
    pub lease: LeaseRef,
    /// The action to apply.
    pub action: SettleAction,
    /// Additional context from the lease holder.
    pub holder: Holder,
}

/// Optional context for a settlement.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Holder {
    /// When the client issued the request, by its own clock. A request that arrives after a newer one for the
    /// same lease is ignored. This ordering is tracked only in memory.
    pub asked_at: Option<Timestamp>,
    /// The partition that the message must belong to. `None` skips the check.
    pub partition: Option<Box<str>>,
    /// The error of a nack, for the message's history.
    pub error: Option<Arc<str>>,
}

/// An action on a lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SettleAction {
    /// Marks the message as successfully processed.
    Ack,
    /// Sets the lease to expire after this duration, or the queue's visibility timeout. Range: 1 s to 12 h,
    /// and at most 12 h from the original grant.
    Extend(Option<Duration>),
    /// Reports a failure. The message is retried after this delay, or the queue's backoff.
    Nack(Option<Duration>),
    /// Reports that a push handler returned successfully. If the handler changed the lease's deadline, the
    /// message stops being in flight and is redelivered at that time; until then, a group still accepts the
    /// holder's ack, extension or nack. Otherwise, or if the group allows settling from SQL, the lease continues.
    EndCall,
    /// Reserves the lease for the first client that leases the message by ID. Groups only.
    Reserve,
}

/// How a stale lease affects the rest of the command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Require {
    /// Rejects the whole command. Implied if there are sends, which the message's next worker would
    /// duplicate.
    All,
    /// Settles the valid leases and reports the stale ones.
    Fresh,
}

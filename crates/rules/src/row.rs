//! All persistent state, as typed rows. Stores serialize them without knowing the queue rules.
//!
//! A message is two rows with the same sequence: an immutable [`MessageRow`], and a [`DeliveryRow`] that is
//! kept small because every state change rewrites it. Large payloads are stored in [`ChunkRow`]s.

use std::sync::Arc;

use crate::change::ProgressKey;
use crate::command::LeaseRef;
use crate::id::{Incarnation, LeaseGeneration, LogNumber, MessageId, QueueNumber, Sequence, Uid};
use crate::remembered::Remembered;
use crate::spec::{QueueSpec, TriggerSpec};
use crate::time::Timestamp;

/// An environment's single row, rewritten by each commit.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct EnvironmentRow {
    /// The incarnation that wrote this row.
    pub incarnation: Incarnation,
    /// The time of the last commit. Later commits never have an earlier one.
    pub stamp: Timestamp,
    /// The next message's sequence.
    pub next_sequence: Sequence,
    /// The next queue's number.
    pub next_queue: QueueNumber,
    /// The number of stored idempotency keys: [`DedupRow`]s other than those of events.
    pub dedup_count: u64,
    /// Leases below this generation are void because they came from a restored copy; 0 if there are none. A
    /// store writes [`LeaseGeneration::HIGHEST`] when it adopts such a copy, so the restore is not forgotten
    /// if the owner crashes before its first commit.
    pub leases_void_below: LeaseGeneration,
}

/// The kind of resource in a [`QueueRow`]. All kinds share the same numbering, counters, indexes and sweeps.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Role {
    /// A queue, whose messages are removed when they are settled.
    #[default]
    Queue,
    /// A topic, and the log of its unpartitioned messages in the order in which they became visible.
    Topic,
    /// The log of one partition of a topic.
    Partition {
        /// The topic.
        topic: QueueNumber,
    },
    /// A consumer group of a topic. Its deliveries belong to its cursors.
    Group {
        /// The topic.
        topic: QueueNumber,
    },
    /// A group's progress through one log. Messages up to its position have been delivered, and each
    /// unsettled one has a delivery row.
    Cursor {
        /// The group.
        group: QueueNumber,
        /// The log.
        log: QueueNumber,
        /// The offset after which the group starts. Messages up to it are delivered only by ID.
        start: LogNumber,
    },
}

impl Role {
    /// Returns whether its ready deliveries form a log, which retains them after they are delivered.
    #[must_use]
    pub fn is_log(self) -> bool {
        matches!(self, Self::Topic | Self::Partition { .. })
    }

    /// Returns whether its deliveries track a group's progress. Their messages are counted in the log.
    #[must_use]
    pub fn is_cursor(self) -> bool {
        matches!(self, Self::Cursor { .. })
    }
}

/// The name and policies of a queue, or of another [`Role`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct QueueRow {
    /// The number by which other rows refer to it.
    pub number: QueueNumber,
    /// The kind of resource.
    pub role: Role,
    /// Its name within the environment: a queue's ID, `topics/{topic}`, `topics/{topic}/groups/{group}`,
    /// `topics/{topic}/partitions/{partition}`, or empty for a cursor.
    pub name: Box<str>,
    /// Its permanent unique ID.
    pub uid: Uid,
    /// Increases with each change of the spec, from 1.
    pub generation: u64,
    /// Increases with each change of this row. The etag is derived from it.
    pub revision: u64,
    /// When it was created.
    pub created_at: Timestamp,
    /// When it was last changed.
    pub updated_at: Timestamp,
    /// Labels, annotations and display name as JSON, opaque to the core.
    pub annotations: Box<str>,
    /// Its policies.
    pub spec: QueueSpec,
    /// When delivery was paused, if it is.
    pub paused_at: Option<Timestamp>,
    /// The purge watermark. Ready and delayed rows whose `entered` is at most this are purged, even if still
    /// stored. Leased ones are removed when their lease ends.
    pub purged_through: Sequence,
    /// The purge watermark of dead letters, whose `entered` is assigned when they are dead-lettered.
    pub dead_purged_through: Sequence,
    /// Whether the queue is deleted. Its name is released and its rows are removed incrementally.
    pub deleted: bool,
    /// Whether purged or deleted rows may still be stored, so that a sweep is pending.
    pub sweep_owed: bool,
    /// Whether leases may be settled from SQL, so that the owner must claim a lease to end it. Never unset.
    pub settled_by_sql: bool,
}

/// Exact counts of one queue, rewritten by each commit that changes them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CountersRow {
    /// The queue.
    pub queue: QueueNumber,
    /// Deliveries in state ready.
    pub ready: u64,
    /// Deliveries in state delayed.
    pub delayed: u64,
    /// Deliveries in state leased.
    pub leased: u64,
    /// Deliveries in the queue's own dead-letter set.
    pub dead: u64,
    /// Stored deliveries in state completed.
    pub completed: u64,
    /// Stored deliveries in state cancelled.
    pub cancelled: u64,
    /// Bytes of the contents of ready and delayed deliveries, which a purge removes together.
    pub waiting_bytes: u64,
    /// Bytes of leased deliveries.
    pub leased_bytes: u64,
    /// Bytes of dead deliveries.
    pub dead_bytes: u64,
    /// Bytes of completed and cancelled deliveries.
    pub finished_bytes: u64,
    /// The total of messages sent or moved in.
    pub total_sent: u64,
    /// The total of leases granted.
    pub total_delivered: u64,
    /// Deliveries that were undone because the response never reached the client.
    pub total_undone: u64,
    /// The total of messages acked.
    pub total_acked: u64,
    /// The total of messages that ran out of attempts: dead-lettered, moved or dropped.
    pub total_dead: u64,
    /// The total of messages that expired.
    pub total_expired: u64,
    /// The time of the last poll, as of the last commit that wrote this row. For a log, the time of the last send.
    pub consumer_seen_at: Timestamp,
    /// For a log, the offset of its last message. For a cursor, the offset up to which messages were delivered.
    pub position: LogNumber,
}

impl CountersRow {
    /// Returns the number of deliveries in all states.
    #[must_use]
    pub fn messages(&self) -> u64 {
        self.ready + self.delayed + self.leased + self.dead + self.completed + self.cancelled
    }

    /// Returns the bytes of deliveries in all states.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.waiting_bytes + self.leased_bytes + self.dead_bytes + self.finished_bytes
    }
}

/// How a payload is represented in responses. The bytes are stored unchanged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DataKind {
    /// There is no payload.
    None,
    /// JSON text.
    Json,
    /// Unicode text.
    Text,
    /// Any bytes.
    Binary,
}

/// A message's attributes and payload, opaque to the core.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MessageContent {
    /// The attributes, as a flat JSON object.
    pub attributes: Box<str>,
    /// How the payload is represented in responses.
    pub data_kind: DataKind,
    /// The payload.
    pub data: Data,
}

impl MessageContent {
    /// Returns the size that counts against limits, including chunks.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        self.attributes.len().saturating_add(usize::try_from(self.data.size_bytes()).unwrap_or(usize::MAX))
    }

    /// Returns the bytes that this value holds in memory.
    #[must_use]
    pub fn held_bytes(&self) -> usize {
        self.attributes.len() + self.data.held().len()
    }
}

/// A message's payload.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Data {
    /// A payload too large to hold in memory. It is stored in chunks and read one chunk at a time.
    Chunked {
        /// The total size.
        bytes: u64,
    },
    /// The whole payload, exactly as sent.
    Whole(Box<[u8]>),
}

impl Data {
    /// Returns the payload's size.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        match self {
            Self::Chunked { bytes } => *bytes,
            Self::Whole(data) => u64::try_from(data.len()).unwrap_or(u64::MAX),
        }
    }

    /// Returns the bytes in memory: the whole payload, or nothing if it is chunked.
    #[must_use]
    pub fn held(&self) -> &[u8] {
        match self {
            Self::Chunked { .. } => &[],
            Self::Whole(data) => data,
        }
    }
}

impl From<Box<[u8]>> for Data {
    fn from(data: Box<[u8]>) -> Self {
        Self::Whole(data)
    }
}

impl From<Vec<u8>> for Data {
    fn from(data: Vec<u8>) -> Self {
        Self::Whole(data.into())
    }
}

impl From<&[u8]> for Data {
    fn from(data: &[u8]) -> Self {
        Self::Whole(data.into())
    }
}

/// The immutable part of a message.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MessageRow {
    /// The key.
    pub sequence: Sequence,
    /// The content. The store writes a [`Data::Whole`] payload into the row or, if `chunks` is 1, into chunk 0
    /// along with the row. The chunks of a [`Data::Chunked`] payload are already stored.
    pub content: Arc<MessageContent>,
    /// The number of chunks that hold the payload, or 0 if it is inline.
    pub chunks: u32,
}

/// A piece of a message's or upload's payload. All chunks have the same length, except that the last may be
/// shorter.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ChunkRow {
    /// Key: the message's sequence.
    pub sequence: Sequence,
    /// Key: the chunk's index, from 0.
    pub number: u32,
    /// The bytes, never empty.
    pub data: Arc<[u8]>,
}

/// A record of chunks that belong to no message: those of an unfinished upload or a deleted message. Any that
/// exist when the environment opens are garbage.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct UploadRow {
    /// Key: the sequence of the chunks.
    pub sequence: Sequence,
    /// The number of these chunks that are stored, numbered from 0.
    pub chunks: u32,
}

/// States of a delivery: `delayed → ready → leased → completed | dead | cancelled`, back from leased to ready
/// or delayed, and from dead to ready.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum DeliveryState {
    /// Waits for its visible time.
    Delayed,
    /// Available for delivery.
    Ready,
    /// Held by a consumer until its lease ends.
    Leased,
    /// Finished; kept for the queue's finished retention.
    Completed,
    /// Out of attempts; in the queue's dead-letter set.
    Dead,
    /// Cancelled before it finished.
    Cancelled,
}

/// When, why and where a message was dead-lettered or cancelled.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeadLetter {
    /// The time.
    pub at: Timestamp,
    /// The reason.
    pub reason: DeadReason,
    /// The name of the queue in which it happened, or to which the message was sent.
    pub queue: Box<str>,
}

/// The reason a message was dead-lettered or cancelled.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DeadReason {
    /// The queue's attempt limit was reached.
    AttemptsSpent,
    /// Too many consecutive leases expired.
    LeasesLost,
    /// A client cancelled it.
    Cancelled,
    /// It was sent from SQL, and its idempotency key was already in use at intake.
    Deduplicated,
    /// It was sent from SQL, and its queue did not exist at intake.
    QueueDeleted,
    /// It was sent from SQL, and broke its queue's limits or policy at intake.
    Refused,
    /// Its stored content is damaged.
    Damaged,
}

/// Whether a lease has been extended or is reserved.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Hold {
    /// It has its original deadline.
    #[default]
    Granted,
    /// Its holder changed the deadline.
    Extended,
    /// No client holds it yet. The first to lease the message by ID receives this same lease.
    Reserved,
}

/// The processing record of one message for one queue or group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeliveryRow {
    /// The key. It equals the message's sequence, except that a group's delivery has a sequence of its own.
    pub sequence: Sequence,
    /// The message's sequence.
    pub message: Sequence,
    /// Its queue, or [`QueueNumber::NONE`] if it was cancelled at intake and belongs to none.
    pub queue: QueueNumber,
    /// The number of chunks in its message's payload, as in its [`MessageRow`].
    pub chunks: u32,
    /// The nonce, which forms the message ID with `sent_at` and `message`.
    pub nonce: u64,
    /// When the message was sent.
    pub sent_at: Timestamp,
    /// The size of its attributes and payload.
    pub size_bytes: u64,
    /// The sequence allocated when it entered this queue, entered the dead-letter set or was replayed: its own or a
    /// later one. Purge watermarks are compared with it. For a group's delivery, the message's [`LogNumber`].
    pub entered: Sequence,
    /// Its state, which is never derived from the current time.
    pub state: DeliveryState,
    /// Higher values are delivered first.
    pub priority: i32,
    /// Whether it is a retry that sorts after new messages. Set only if the queue is `fresh_first`.
    pub retried: bool,
    /// Its sort time in the ready index, kept while leased so that revoking the lease restores its position. In a
    /// log, this holds its [`LogNumber`] instead.
    pub order_at: Timestamp,
    /// If delayed, when it becomes visible. If leased, when the lease expires. Otherwise, when it entered its
    /// state.
    pub due_at: Timestamp,
    /// When its current or last lease began. The limit on extensions is measured from it.
    pub leased_at: Timestamp,
    /// When it expires. It is not removed while leased.
    pub expires_at: Timestamp,
    /// The generation of its current or last lease.
    pub lease_generation: LeaseGeneration,
    /// The status of its current lease. A group's delayed delivery is [`Hold::Extended`] while its last holder can
    /// still settle it. Otherwise [`Hold::Granted`].
    pub hold: Hold,
    /// Leases granted.
    pub delivery_count: u32,
    /// Attempts spent.
    pub failure_count: u32,
    /// The number of consecutive expired leases.
    pub lost_lease_count: u32,
    /// Set once it has been cancelled or dead-lettered, here or in its source queue.
    pub dead_letter: Option<Box<DeadLetter>>,
}

/// The sort key of the ready index: priority descending, retry class, time, sequence.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ReadyKey {
    /// The negated priority, so that ascending order delivers the highest first.
    pub priority_descending: i64,
    /// Sorts new messages before retries, if the queue is `fresh_first`.
    pub retried: bool,
    /// [`DeliveryRow::order_at`].
    pub order_at: Timestamp,
    /// Last tie-break.
    pub sequence: Sequence,
}

/// The sort key of the indexes by time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct DueKey {
    /// The row's `due_at`, or `expires_at` in the expiry index.
    pub due_at: Timestamp,
    /// Tie-break.
    pub sequence: Sequence,
}

impl From<DueKey> for ReadyKey {
    fn from(key: DueKey) -> Self {
        Self { priority_descending: 0, retried: false, order_at: key.due_at, sequence: key.sequence }
    }
}

impl From<ReadyKey> for DueKey {
    fn from(key: ReadyKey) -> Self {
        Self { due_at: key.order_at, sequence: key.sequence }
    }
}

impl DeliveryRow {
    /// Returns whether its push handler moved the lease's deadline and then returned without an ack.
    pub(crate) fn is_rescheduled(&self) -> bool {
        self.state == DeliveryState::Delayed && self.hold == Hold::Extended && self.is_progress()
    }

    /// Returns the message's ID.
    #[must_use]
    pub fn message_id(&self) -> MessageId {
        MessageId { sent_at: self.sent_at, sequence: self.message, nonce: self.nonce }
    }

    /// Returns its current or last lease.
    #[must_use]
    pub fn lease(&self) -> LeaseRef {
        LeaseRef { delivery: self.sequence, message: self.message_id(), generation: self.lease_generation }
    }

    /// Returns whether it is a group's delivery of a message, as opposed to the message's own row.
    #[must_use]
    pub fn is_progress(&self) -> bool {
        self.message != self.sequence
    }

    /// Returns its lookup key, if it is a group's delivery.
    #[must_use]
    pub fn progress_key(&self) -> Option<ProgressKey> {
        self.is_progress().then_some(ProgressKey { cursor: self.queue, message: self.message })
    }

    /// Returns the message's offset, for a row of a log or a cursor.
    #[must_use]
    pub fn log_number(&self) -> LogNumber {
        let number =
            if self.is_progress() { self.entered.0 } else { self.order_at.as_millis().unsigned_abs() };
        LogNumber(number)
    }

    /// Returns the most memory that reading its content takes. A payload of several chunks, each but the last of
    /// `chunk_bytes`, is not loaded.
    #[must_use]
    pub fn held_bytes(&self, chunk_bytes: u64) -> u64 {
        let elsewhere = u64::from(self.chunks.saturating_sub(1)).saturating_mul(chunk_bytes);
        self.size_bytes.saturating_sub(elsewhere)
    }

    /// Returns its key in the ready index. `retried` is set only if the queue is `fresh_first`.
    #[must_use]
    pub fn ready_key(&self) -> ReadyKey {
        ReadyKey {
            priority_descending: -i64::from(self.priority),
            retried: self.retried,
            order_at: self.order_at,
            sequence: self.sequence,
        }
    }

    /// Returns its key in the due-time index of its state.
    #[must_use]
    pub fn due_key(&self) -> DueKey {
        DueKey { due_at: self.due_at, sequence: self.sequence }
    }

    /// Returns its key in the expiry index.
    #[must_use]
    pub fn expiry_key(&self) -> DueKey {
        DueKey { due_at: self.expires_at, sequence: self.sequence }
    }
}

/// Key of a [`DedupRow`].
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct DedupKey {
    /// The queue whose sends it deduplicates, or `None` for any other request to the environment.
    pub queue: Option<QueueNumber>,
    /// The full idempotency key, 1 to 255 bytes.
    pub key: Box<str>,
}

impl DedupKey {
    /// Starts an event's key. Neither an HTTP header nor SQL text can contain it, so callers' keys never collide.
    const EVENT_PREFIX: char = '\0';

    pub(crate) fn of_event(topic: QueueNumber, identity: u128) -> Self {
        Self { queue: Some(topic), key: format!("{}{identity:032x}", Self::EVENT_PREFIX).into() }
    }

    /// Returns whether this is the identity of a published event. Such a row lasts as long as its event and does
    /// not count against the limit on idempotency keys.
    #[must_use]
    pub fn is_of_event(&self) -> bool {
        self.key.starts_with(Self::EVENT_PREFIX)
    }
}

/// An idempotency record. Until it expires, a repeat of its key returns the original outcome.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DedupRow {
    /// The key.
    pub key: DedupKey,
    /// The request's digest. Reusing the key with a different digest is an error.
    pub digest: u128,
    /// The original outcome.
    pub answer: Remembered,
    /// When the record expires.
    pub expires_at: Timestamp,
}

/// A bitmap of the live messages from [`SegmentRow::first`] to [`SegmentRow::last`] in a log. Group backlogs
/// are counted from these bitmaps, so sends and expiry never have to update a group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SegmentRow {
    /// Key: the log.
    pub log: QueueNumber,
    /// Key: the segment's index in the log, from 0.
    pub index: u64,
    /// One bit per offset, starting at the lowest bit of the first word. A row whose bits are all zero is removed.
    pub live: [u64; SegmentRow::WORDS],
}

impl SegmentRow {
    /// The number of words in [`SegmentRow::live`].
    pub const WORDS: usize = 16;
    /// The number of offsets per segment.
    pub const NUMBERS: u64 = 64 * Self::WORDS as u64;
}

/// Consecutive offsets that a group leased by ID, ahead of its position or before its start. Each unsettled one
/// has a delivery row, and the position skips them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RunRow {
    /// Key: the cursor.
    pub cursor: QueueNumber,
    /// Key: the first offset.
    pub first: LogNumber,
    /// The last offset, at least `first`.
    pub last: LogNumber,
}

/// A rule that pushes a group's messages from matching topics to a target.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TriggerRow {
    /// Key: 1 to 255 of `A-Z`, `a-z`, `0-9`, `_`, `-`.
    pub id: Box<str>,
    /// A number above that of every trigger that existed at its creation. The deployment with the highest is
    /// current.
    pub number: u64,
    /// Its permanent unique ID.
    pub uid: Uid,
    /// When it was created.
    pub created_at: Timestamp,
    /// Its deployment. The trigger reads the partition with that ID and, if the deployment is current, the
    /// unpartitioned messages. With `None`, it reads all that no deployment's trigger for its group reads.
    pub deployment: Option<Box<str>>,
    /// The topic, or a prefix followed by `*`.
    pub topic: Box<str>,
    /// The consumer group's ID.
    pub group: Box<str>,
    /// The URL to push to, opaque to the core.
    pub target: Box<str>,
    /// Its policies.
    pub spec: TriggerSpec,
}

impl TriggerRow {
    /// Returns the earliest time of its first push.
    #[must_use]
    pub fn starts_at(&self) -> Timestamp {
        self.created_at.plus(self.spec.initial_delay)
    }

    /// Returns whether it matches the topic with this ID.
    #[must_use]
    pub fn matches(&self, topic: &str) -> bool {
        match self.topic.strip_suffix('*') {
            Some(prefix) => topic.starts_with(prefix),
            None => *self.topic == *topic,
        }
    }
}

/// The environment's push signing secret. It is created on first use.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct SecretRow {
    /// The secret.
    pub current: Box<str>,
    /// The previous secret, and the time until which pushes are also signed with it.
    pub previous: Option<(Box<str>, Timestamp)>,
    /// When the current secret was set.
    pub since: Timestamp,
}

impl std::fmt::Debug for SecretRow {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SecretRow").field("since", &self.since).finish_non_exhaustive()
    }
}

//! The commands that read or change an environment.

use std::sync::Arc;
use std::time::Duration;

use crate::alert::AlertCommand;
use crate::app::{AppCommand, AppOutcome, LeaseBatch};
use crate::event::EventCommand;
use crate::evidence::EvidenceCommand;
use crate::external::External;
use crate::id::{Incarnation, LeaseGeneration, MessageId, Sequence, Uid, UploadId};
use crate::job::{JobCommand, JobOutcome};
use crate::outcome::{Outcome, Tally};
use crate::row::{DeliveryState, DueKey, MessageContent, ReadyKey};
use crate::spec::{QueueSpec, TriggerSpec};
use crate::time::Timestamp;
use crate::worker::{Watch, WorkerCommand, WorkerOutcome};

/// A request to the core. Those about queues, topics and triggers are listed here, and the other subjects have their own.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Command {
    /// A command about alerts.
    Alert(AlertCommand),
    /// A command about the app.
    App(AppCommand),
    /// A command about events or subscriptions.
    Event(EventCommand),
    /// A command about the evidence of any queue or group.
    Evidence(EvidenceCommand),
    /// A command about jobs.
    Job(JobCommand),
    /// A command about workers.
    Worker(WorkerCommand),
    /// Stores the next chunk of an upload.
    AppendUpload(AppendUpload),
    /// Starts a chunked upload of a large message.
    BeginUpload(BeginUpload),
    /// Reads a page of a queue's or group's messages in one state, without leasing them.
    Browse(Browse),
    /// Cancels an upload.
    CancelUpload(UploadId),
    /// Cancels a waiting request whose caller has gone.
    CancelWait(WaiterId),
    /// Releases the pin taken by [`Command::OpenData`].
    CloseData(PinId),
    /// Creates a queue, topic, group or partition.
    CreateQueue(CreateQueue),
    /// Deletes a message that is not leased.
    DeleteMessage(MessageRef),
    /// Deletes a queue and all its messages.
    DeleteQueue(DeleteQueue),
    /// Deletes triggers.
    DeleteTriggers(TriggersOf),
    /// Completes an upload and sends its message.
    FinishUpload(FinishUpload),
    /// Reads one message.
    GetMessage(MessageRef),
    /// Reads a queue and its status.
    GetQueue {
        /// The queue's name.
        queue: Box<str>,
    },
    /// Leases messages from a queue or group.
    Lease(Lease),
    /// Leases one topic message by ID.
    LeaseMessage(LeaseMessage),
    /// Checks whether a lease is held and when it expires.
    LeaseState {
        /// The name of the queue or group that granted the lease.
        queue: Box<str>,
        /// The lease.
        lease: LeaseRef,
    },
    /// Lists queues, topics, groups or partitions, ordered by name.
    ListQueues {
        /// The kind of resource to list.
        listed: Listed,
        /// Starts after this name, which need not exist. `None` starts at the beginning.
        after: Option<Box<str>>,
        /// Whether to list in descending order.
        descending: bool,
        /// The maximum number of results. Range: 1 to [`crate::limits::LISTED_QUEUES_MAX`].
        limit: usize,
    },
    /// Lists all triggers, ordered by ID.
    ListTriggers,
    /// Moves dead letters to another queue and resets their attempts (redrive).
    MoveMessages(MoveMessages),
    /// Runs a command under an idempotency key. A repeat returns the first outcome.
    Once(Once),
    /// Opens a message's payload for reading.
    OpenData(OpenData),
    /// Pauses delivery.
    PauseQueue {
        /// The queue's name.
        queue: Box<str>,
    },
    /// Deletes messages in bulk. Current leases remain valid.
    PurgeQueue {
        /// The queue's name.
        queue: Box<str>,
        /// The messages to delete.
        target: PurgeTarget,
    },
    /// Creates triggers or replaces those of a deployment.
    PutTriggers(PutTriggers),
    /// Reports the health of a trigger's target for [`crate::outcome::Why`]. The report is kept only in
    /// memory.
    ReportTrigger {
        /// The trigger's ID.
        id: Box<str>,
        /// The trigger's UID. Reports about an earlier trigger with the same ID are ignored.
        uid: Uid,
        /// The current outage, or `None` if the target is healthy.
        trouble: Option<Trouble>,
    },
    /// Resumes delivery.
    ResumeQueue {
        /// The queue's name.
        queue: Box<str>,
    },
    /// Makes messages in a queue's dead-letter set ready again (replay).
    Revive(Revive),
    /// Sends messages.
    Send(Send),
    /// Sets the push signing secret.
    SetSecret(SetSecret),
    /// Reports the store's free space. While it is low, sends are rejected and other commands continue.
    SetSpace {
        /// Whether space is low.
        low: bool,
    },
    /// Settles leases and sends messages in one commit.
    Settle(Settle),
    /// Applies a page of commands sent from SQL, in order.
    TakeExternal(Vec<External>),
    /// Processes work that has become due.
    Tick,
    /// Revokes leases whose response never reached the client, so that they do not use up an attempt.
    Undo(Vec<LeaseRef>),
    /// Replaces a queue's policies and annotations.
    UpdateQueue(UpdateQueue),
}

impl Command {
    /// Returns whether it concerns jobs, workers, the app, alerts or evidence. Such a command runs as a task, after the
    /// work that earlier commands started.
    #[must_use]
    pub fn is_task(&self) -> bool {
        matches!(self, Self::Alert(_) | Self::App(_) | Self::Evidence(_) | Self::Job(_) | Self::Worker(_))
    }

    /// Returns whether it can wait for other clients or for a page, and is cancelled when its caller leaves.
    #[must_use]
    pub fn waits(&self) -> bool {
        matches!(self, Self::BeginUpload(_) | Self::Browse(_) | Self::Lease(_))
            || self.fetches_from().is_some()
            || self.watch().is_some()
    }

    /// Returns the outcome of a long poll that finds nothing, or `None` for another command.
    #[must_use]
    pub fn empty_outcome(&self) -> Option<Outcome> {
        match self {
            Self::App(AppCommand::Lease(lease)) => {
                Some(Outcome::App(AppOutcome::Leased(lease.version, None)))
            }
            Self::Job(JobCommand::Fetch(..)) => Some(Outcome::Job(JobOutcome::Fetched(Vec::new()))),
            Self::Lease(_) => Some(Outcome::Leased(Vec::new())),
            Self::Worker(WorkerCommand::Watch(_)) => Some(Outcome::Worker(WorkerOutcome::Ready(Vec::new()))),
            _ => None,
        }
    }

    /// Returns the queue from which it leases jobs or a batch.
    pub(crate) fn fetches_from(&self) -> Option<&str> {
        match self {
            Self::Job(JobCommand::Fetch(queue, _)) => Some(queue),
            _ => self.batch_lease().map(|lease| &*lease.queue),
        }
    }

    pub(crate) fn watch(&self) -> Option<&Watch> {
        if let Self::Worker(WorkerCommand::Watch(watch)) = self { Some(watch) } else { None }
    }

    pub(crate) fn batch_lease(&self) -> Option<&LeaseBatch> {
        if let Self::App(AppCommand::Lease(lease)) = self { Some(lease) } else { None }
    }
}

/// Arguments of [`Command::PutTriggers`]. The triggers are created atomically. Triggers of the same group and
/// deployment must not match the same topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PutTriggers {
    /// The deployment whose triggers are replaced; it becomes the current one. With `None` the triggers are
    /// standalone and their IDs must be new.
    pub deployment: Option<Box<str>>,
    /// The triggers, at least one.
    pub triggers: Vec<NewTrigger>,
    /// Validates the command without applying it.
    pub validate_only: bool,
}

/// A trigger to create. See [`crate::row::TriggerRow`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NewTrigger {
    /// The trigger's ID.
    pub id: Box<str>,
    /// The topic, or a prefix followed by `*`.
    pub topic: Box<str>,
    /// The consumer group's ID.
    pub group: Box<str>,
    /// The URL to push to, 1 to 2,048 bytes.
    pub target: Box<str>,
    /// The trigger's policies.
    pub spec: TriggerSpec,
}

/// A selection of triggers.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TriggersOf {
    /// The trigger with this ID.
    Id(Box<str>),
    /// All triggers of this deployment.
    Deployment(Box<str>),
}

/// An outage of a push target.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Trouble {
    /// When the outage began.
    pub since: Timestamp,
    /// The error from the last attempt, truncated to 1,024 bytes.
    pub error: Box<str>,
    /// When the next attempt is due.
    pub next_try: Timestamp,
}

/// Arguments of [`Command::SetSecret`].
#[derive(Clone, PartialEq, Eq)]
pub struct SetSecret {
    /// The new secret, generated by the caller: 1 to 256 bytes.
    pub secret: Box<str>,
    /// How long pushes are also signed with the previous secret. Range: 0 to 30 days.
    pub grace: Duration,
    /// Keeps and returns the existing secret, if there is one.
    pub only_if_none: bool,
}

impl std::fmt::Debug for SetSecret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SetSecret").field("grace", &self.grace).finish_non_exhaustive()
    }
}

/// The ID of a waiting request. The engine assigns increasing IDs, unique while the environment is open.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct WaiterId(pub u64);

/// Arguments of [`Command::Browse`]. Expired and purged messages are omitted. Each page read from the store
/// has its own snapshot, so a message that moves meanwhile may be missed, or appear again on a later page.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Browse {
    /// The queue's name.
    pub queue: Box<str>,
    /// The state to list. Ready messages are in delivery order; others are ordered by due time.
    pub state: DeliveryState,
    /// The previous page's [`crate::outcome::Browsed::next`], for the same state.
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

/// The initial position of a new consumer group.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Start {
    /// Starts at the oldest retained message.
    #[default]
    Earliest,
    /// Skips all messages that are already visible.
    Latest,
}

/// Arguments of [`Command::CreateQueue`]. Depending on the name ([`crate::row::QueueRow::name`]), it can also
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

/// An idempotency key and the digest of its request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Idempotency {
    /// The key, 1 to 255 bytes.
    pub key: Box<str>,
    /// The request's digest. Reusing the key with a different digest is rejected.
    pub digest: u128,
}

/// Arguments of [`Command::BeginUpload`]. Nothing is stored until the first chunk arrives.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BeginUpload {
    /// The name of the queue, topic or partition.
    pub queue: Box<str>,
    /// The message. Its [`Data::Chunked`](crate::row::Data) holds the declared length, or 0 if that is
    /// unknown.
    pub message: NewMessage,
    /// The idempotency key that the final send will use.
    pub key: Option<Box<str>>,
    /// How long to wait for upload capacity. Range: 0 to 20 s.
    pub wait: Duration,
    /// Identifies the request while it waits.
    pub waiter: WaiterId,
}

/// Arguments of [`Command::AppendUpload`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AppendUpload {
    /// The upload to append to.
    pub upload: UploadId,
    /// The chunk's index, starting at 0. Chunks must arrive in order.
    pub number: u32,
    /// One full chunk. The last may be shorter, but not empty.
    pub data: Arc<[u8]>,
}

/// Arguments of [`Command::FinishUpload`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FinishUpload {
    /// The value returned in [`Outcome::UploadBegun`](crate::Outcome).
    pub upload: Option<UploadId>,
    /// A send of one message whose [`Data::Chunked`](crate::row::Data) holds the uploaded length.
    pub send: Send,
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

/// Arguments of [`Command::Once`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Once {
    /// The key, scoped to the environment and separate from the keys of sends.
    pub idempotency: Idempotency,
    /// The command to run. Its outcome is kept for up to 24 hours, unless it is rejected or stores nothing.
    /// Reads, and sends (which have their own keys), run without being recorded. A command that waits is
    /// rejected.
    pub command: Box<Command>,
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

/// Lease options that apply only to consumer groups.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Reading {
    /// Reads only this partition. Default: all partitions and unpartitioned messages.
    pub partition: Option<Box<str>>,
    /// Reads unpartitioned messages in addition to `partition`. Default: `false`.
    pub unpinned: bool,
    /// Marks a trigger's request: the trigger's limits apply, and it does not count as a polling consumer.
    /// Default: `false`.
    pub pushes: bool,
    /// The maximum number of the group's messages in flight, including this request's; at least 1. The
    /// request is rejected if the limit is already reached. Default: only the group's own limits apply.
    pub in_flight_max: Option<u32>,
    /// Peeks instead of leasing. The returned generations cannot settle anything, and the request never waits
    /// for messages. Default: `false`.
    pub look: bool,
}

/// Arguments of [`Command::LeaseMessage`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LeaseMessage {
    /// Name of the group.
    pub queue: Box<str>,
    /// The message.
    pub message: MessageId,
    /// The lease duration. Range: 1 s to 12 h. `None` uses the group's visibility timeout.
    pub visibility_timeout: Option<Duration>,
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
    /// holder's ack, extension or nack. Otherwise the lease continues.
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

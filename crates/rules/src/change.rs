//! The types shared by the core and the stores: change sets, read requests and their results.

use crate::external::ExternalId;
use crate::id::{CommitSequence, LeaseGeneration, LogNumber, QueueNumber, Sequence};
use crate::job::{IndexKey, JobEntry, JobRange, JobScan};
use crate::queue::{
    ChunkRow, CountersRow, DeliveryRow, DeliveryState, DueKey, MessageRow, QueueRow, ReadyKey, UploadRow,
};
use crate::record::{Record, RecordKey};
use crate::row::{DedupKey, DedupRow, EnvironmentRow};
use crate::time::Timestamp;
use crate::topic::{RunRow, SecretRow, SegmentRow, TriggerRow};

/// All changes of one commit, at most one per row. Each list is in the order in which its rows were first
/// touched, which has no other significance.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ChangeSet {
    /// This commit's number. The store must be at `commit − 1`.
    pub commit: CommitSequence,
    /// The environment's row after the commit.
    pub environment: EnvironmentRow,
    /// Queues written.
    pub queues_put: Vec<QueueRow>,
    /// Deleted queues whose last row has been removed. Their counters, segments and runs are removed too.
    pub queues_removed: Vec<QueueNumber>,
    /// Counters written.
    pub counters: Vec<CountersRow>,
    /// New messages. Each has a delivery in `deliveries`.
    pub messages: Vec<MessageRow>,
    /// Deliveries written or removed.
    pub deliveries: Vec<DeliveryChange>,
    /// Idempotency records written, including those of sends.
    pub dedup_put: Vec<DedupRow>,
    /// Idempotency records removed.
    pub dedup_removed: Vec<DedupKey>,
    /// New chunks.
    pub chunks: Vec<ChunkRow>,
    /// Chunks removed. None of them is new in this commit.
    pub chunks_removed: Vec<ChunkRange>,
    /// Uploads written.
    pub uploads_put: Vec<UploadRow>,
    /// Uploads removed, because their chunks belong to a message or have all been deleted.
    pub uploads_removed: Vec<Sequence>,
    /// Logs whose segments are all removed, before any is written.
    pub segments_cleared: Vec<QueueNumber>,
    /// Segments written.
    pub segments_put: Vec<SegmentRow>,
    /// Segments removed, by log and index.
    pub segments_removed: Vec<(QueueNumber, u64)>,
    /// Runs removed, by cursor and first offset, before any is written.
    pub runs_removed: Vec<(QueueNumber, LogNumber)>,
    /// Runs written.
    pub runs_put: Vec<RunRow>,
    /// Copies of stored messages. They are created before anything is removed.
    pub copies: Vec<MessageCopy>,
    /// Triggers removed, by ID, before any is written.
    pub triggers_removed: Vec<Box<str>>,
    /// Triggers written.
    pub triggers_put: Vec<TriggerRow>,
    /// The secret, if it changed.
    pub secret: Option<SecretRow>,
    /// Records written.
    pub records_put: Vec<Record>,
    /// The number of records at the end of `records_put` that the store does not have yet.
    pub records_new: usize,
    /// Records removed, before any is written.
    pub records_removed: Vec<RecordKey>,
    /// External commands that this commit applies.
    pub external_taken: Vec<ExternalId>,
    /// Leases that ended, whose claims and settlements are obsolete.
    pub claims_removed: Vec<LeaseKey>,
    /// Leases that continue, whose claims the owner gives up so that SQL can settle them.
    pub claims_released: Vec<LeaseKey>,
    /// Low-water marks written, at most one per index.
    pub low_water: Vec<LowWater>,
}

/// An index that a store can scan in order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum StoredOrder {
    /// Ready deliveries of a queue.
    Ready(QueueNumber),
    /// Deliveries of a queue in one state other than ready.
    Due(QueueNumber, DeliveryState),
    /// All deliveries, by expiry time.
    Expiry,
    /// Idempotency records, by expiry time.
    DedupExpiry,
}

impl StoredOrder {
    /// Returns the index's queue, or `None` if it spans the environment.
    #[must_use]
    pub fn queue(self) -> Option<QueueNumber> {
        match self {
            Self::Ready(queue) | Self::Due(queue, _) => Some(queue),
            Self::Expiry | Self::DedupExpiry => None,
        }
    }
}

/// The low-water mark of an index. Until a later commit replaces it, every live row sorts after it; rows
/// awaiting deletion may sort before it. It lets scans skip PostgreSQL's dead tuples. Other stores need not
/// keep it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LowWater {
    /// The index.
    pub order: StoredOrder,
    /// The mark. In an index by time, `order_at` is that time. Idempotency records may have exactly this time.
    pub after: ReadyKey,
}

/// A copy of a stored message, including its row and its chunks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MessageCopy {
    /// The source message.
    pub from: Sequence,
    /// The new message. Its delivery is in the same commit.
    pub to: Sequence,
}

/// Consecutive chunks of one message or upload.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ChunkRange {
    /// The message or upload.
    pub sequence: Sequence,
    /// The first chunk number, inclusive.
    pub from: u32,
    /// The end of the range, exclusive.
    pub until: u32,
}

/// A change of one delivery.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum DeliveryChange {
    /// Inserts a new row.
    Insert(DeliveryRow),
    /// Replaces a stored row.
    Update(DeliveryRow),
    /// Removes the delivery and its message, but not the chunks.
    Remove(Sequence),
}

impl ChangeSet {
    /// Returns the number of rows written or removed, as a measure of the commit's cost.
    #[must_use]
    pub fn row_count(&self) -> usize {
        self.queues_put.len()
            + self.queues_removed.len()
            + self.counters.len()
            + self.messages.len()
            + self.deliveries.len()
            + self.dedup_put.len()
            + self.dedup_removed.len()
            + self.chunks.len()
            + self.chunks_removed.len()
            + self.uploads_put.len()
            + self.uploads_removed.len()
            + self.segments_cleared.len()
            + self.segments_put.len()
            + self.segments_removed.len()
            + self.runs_removed.len()
            + self.runs_put.len()
            + self.copies.len()
            + self.triggers_removed.len()
            + self.triggers_put.len()
            + usize::from(self.secret.is_some())
            + self.records_put.len()
            + self.records_removed.len()
            + self.external_taken.len()
            + self.claims_removed.len()
            + self.claims_released.len()
            + self.low_water.len()
    }
}

/// The key of an uncached row that a command needs.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum RowKey {
    /// An idempotency record.
    Dedup(DedupKey),
    /// A delivery.
    Delivery(Sequence),
    /// A group's delivery row for a message. There is at most one.
    Progress(ProgressKey),
    /// The claim on a lease that can be settled from SQL. Reading a free claim acquires it.
    Claim(LeaseKey),
    /// The first job entries of a range.
    Jobs(JobRange),
    /// The deliveries of the first jobs in a range of an index.
    JobIndex(JobRange<IndexKey>),
    /// The deliveries of the first jobs of several queues.
    JobScan(Box<JobScan>),
}

/// The key of a lease.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct LeaseKey {
    /// The delivery.
    pub delivery: Sequence,
    /// The generation granted.
    pub generation: LeaseGeneration,
}

/// The right to end a lease. It goes to the first transaction that inserts the lease's key, so a message
/// cannot be both completed from SQL and redelivered.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Claim {
    /// The owner holds the claim, from this read or an earlier one. SQL cannot settle the lease unless a
    /// commit releases the claim.
    Free,
    /// An open transaction holds the claim. It may commit or roll back.
    Held,
    /// A transaction has committed a settlement, which is in the intake or already applied.
    Settled,
}

/// The key of a group's delivery row for a topic message.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ProgressKey {
    /// The cursor.
    pub cursor: QueueNumber,
    /// The message.
    pub message: Sequence,
}

/// The results of a batch of point reads.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Rows {
    /// The commit whose snapshot the reads saw: all of its changes and no later ones.
    pub snapshot: CommitSequence,
    /// The requested deliveries, with `None` for missing ones.
    pub deliveries: Vec<(Sequence, Option<DeliveryRow>)>,
    /// The requested idempotency records, with `None` for missing ones.
    pub dedup: Vec<(DedupKey, Option<DedupRow>)>,
    /// The requested delivery rows of groups, with `None` for missing ones.
    pub progress: Vec<(ProgressKey, Option<DeliveryRow>)>,
    /// The requested claims.
    pub claims: Vec<(LeaseKey, Claim)>,
    /// The job entries of each range, in key order, up to [`JobRange::BYTES_MAX`].
    pub jobs: Vec<(JobRange, Vec<JobEntry>)>,
    /// The deliveries in each range of a job index, in key order.
    pub indexed: Vec<(JobRange<IndexKey>, Vec<DeliveryRow>)>,
    /// The deliveries of each scan of jobs, in its order.
    pub scanned: Vec<(JobScan, Vec<DeliveryRow>)>,
}

/// An ordered scan. `after` is exclusive; results ascend.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Scan {
    /// Ready deliveries of a queue in ready order.
    Ready {
        /// The queue.
        queue: QueueNumber,
        /// Starts after this key.
        after: Option<ReadyKey>,
        /// The maximum number of rows.
        limit: usize,
    },
    /// Deliveries of a queue in one state other than ready, by `due_at`.
    Due {
        /// The queue.
        queue: QueueNumber,
        /// The state.
        state: DeliveryState,
        /// Starts after this key.
        after: Option<DueKey>,
        /// The maximum number of rows.
        limit: usize,
    },
    /// Deliveries of the environment by `expires_at`.
    Expiry {
        /// Starts after this key.
        after: Option<DueKey>,
        /// The maximum number of rows.
        limit: usize,
    },
    /// Idempotency records of the environment by `expires_at`.
    DedupExpiry {
        /// Starts at this time, inclusive.
        from: Timestamp,
        /// The maximum number of rows.
        limit: usize,
    },
    /// Uploads of the environment by sequence.
    Uploads {
        /// Starts after this key.
        after: Option<Sequence>,
        /// The maximum number of rows.
        limit: usize,
    },
}

/// One page of a scan.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Page {
    /// The commit whose snapshot the scan saw: all of its changes and no later ones.
    pub snapshot: CommitSequence,
    /// Rows of a scan over deliveries.
    pub deliveries: Vec<DeliveryRow>,
    /// Rows of a scan over idempotency records.
    pub dedup: Vec<DedupRow>,
    /// Rows of a scan over uploads.
    pub uploads: Vec<UploadRow>,
    /// Whether this is the last page.
    pub end: bool,
}

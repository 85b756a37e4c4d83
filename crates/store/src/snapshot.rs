//! Consistent snapshots of a whole environment, used for export.
//!
//! A [`Snapshot`] may hold a read transaction for its lifetime. On SQLite it therefore reads only a backup or
//! a data directory without a running server. On PostgreSQL it can run alongside a server, but holds back
//! vacuum.

use millpond_rules::id::CommitSequence;
use millpond_rules::queue::{ChunkRow, CountersRow, DeliveryRow, MessageRow, QueueRow, UploadRow};
use millpond_rules::record::Record;
use millpond_rules::row::{DedupRow, EnvironmentRow};
use millpond_rules::topic::{RunRow, SecretRow, SegmentRow, TriggerRow};

use crate::{StoreError, checksum};

/// The maximum number of rows in a page.
pub const PAGE_ROWS: usize = 1_000;

/// The content size at which a page ends. The row that reaches it is included.
pub const PAGE_BYTES: usize = 1 << 20;

/// A source of snapshots: an unused data directory, a backup or a database.
pub trait Snapshots {
    /// Returns the names of all environments, sorted.
    ///
    /// # Errors
    /// `Unavailable`, `Corrupt`.
    fn environments(&self) -> Result<Vec<String>, StoreError>;

    /// Takes a snapshot of one environment.
    ///
    /// # Errors
    /// `Unavailable` (also if the environment does not exist), `Corrupt`.
    fn snapshot(&self, environment: &str) -> Result<Box<dyn Snapshot>, StoreError>;
}

/// A point-in-time view of one environment.
pub trait Snapshot {
    /// Returns the snapshot's metadata.
    fn head(&self) -> &SnapshotHead;

    /// Returns the next page, or an empty one at the end. A page holds rows of one kind, bounded by
    /// [`PAGE_ROWS`] and [`PAGE_BYTES`]. Rows are ordered by kind ([`RowKind::ALL`]), then by key.
    ///
    /// # Errors
    /// `Unavailable`, `Corrupt`.
    fn next_page(&mut self) -> Result<Vec<StoredRow>, StoreError>;

    /// Describes the acknowledged commits that are known to be missing.
    fn loss(&self) -> Option<String> {
        None
    }

    /// Describes other damage that the rows do not show, such as broken indexes.
    ///
    /// # Errors
    /// `Unavailable`, `Corrupt`.
    fn storage_faults(&mut self) -> Result<Vec<String>, StoreError> {
        Ok(Vec::new())
    }
}

/// The metadata of a snapshot.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SnapshotHead {
    /// The last commit.
    pub commit: CommitSequence,
    /// The environment's row.
    pub environment: EnvironmentRow,
    /// The number of rows of each kind.
    pub counts: RowCounts,
}

/// The kinds of row, in dependency order, which is also the order in which they are read.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum RowKind {
    /// A queue, with its counters.
    Queue,
    /// A segment of a log.
    Segment,
    /// A run of a cursor.
    Run,
    /// A trigger.
    Trigger,
    /// The push signing secret.
    Secret,
    /// An idempotency record.
    Dedup,
    /// A chunk.
    Chunk,
    /// An upload.
    Upload,
    /// A delivery, with its message.
    Delivery,
    /// A record, such as a subscription, a schedule or a job entry.
    Record,
}

impl RowKind {
    /// Every kind, in read order.
    pub const ALL: [Self; 10] = [
        Self::Queue,
        Self::Segment,
        Self::Run,
        Self::Trigger,
        Self::Secret,
        Self::Dedup,
        Self::Chunk,
        Self::Upload,
        Self::Delivery,
        Self::Record,
    ];

    /// Returns the kind's name.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Queue => "queue",
            Self::Segment => "segment",
            Self::Run => "run",
            Self::Trigger => "trigger",
            Self::Secret => "secret",
            Self::Dedup => "dedup",
            Self::Chunk => "chunk",
            Self::Upload => "upload",
            Self::Delivery => "delivery",
            Self::Record => "record",
        }
    }

    /// Returns the next kind in read order.
    #[must_use]
    pub fn next(self) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| *kind > self)
    }
}

/// Counts of rows by kind.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RowCounts([u64; RowKind::ALL.len()]);

impl RowCounts {
    /// Returns the count for one kind.
    #[must_use]
    pub fn of(&self, kind: RowKind) -> u64 {
        self.iter().find(|(other, _)| *other == kind).map_or(0, |(_, count)| count)
    }

    /// Adds to the count for one kind.
    pub fn add(&mut self, kind: RowKind, rows: u64) {
        for (other, count) in RowKind::ALL.into_iter().zip(&mut self.0) {
            if other == kind {
                *count += rows;
            }
        }
    }

    /// Iterates over the kinds and their counts.
    pub fn iter(&self) -> impl Iterator<Item = (RowKind, u64)> {
        RowKind::ALL.into_iter().zip(self.0)
    }

    /// Returns the sum of all counts.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.0.iter().fold(0, |total, rows| total.saturating_add(*rows))
    }
}

/// A row of an environment.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StoredRow {
    /// A queue, and its counters if there are any.
    Queue(Box<QueueRow>, Option<Box<CountersRow>>),
    /// A segment.
    Segment(Box<SegmentRow>),
    /// A run.
    Run(RunRow),
    /// A trigger.
    Trigger(Box<TriggerRow>),
    /// The push signing secret.
    Secret(SecretRow),
    /// An idempotency record.
    Dedup(Box<DedupRow>),
    /// A chunk. A damaged one has no data.
    Chunk(ChunkRow),
    /// An upload.
    Upload(UploadRow),
    /// A delivery and its message, if it has one. For a chunked payload, even of one chunk, only the length
    /// is included; the chunks are separate rows. A damaged message has [`checksum::damaged_content`].
    Delivery(Box<DeliveryRow>, Option<MessageRow>),
    /// A record.
    Record(Record),
}

impl StoredRow {
    /// Returns the row's kind.
    #[must_use]
    pub fn kind(&self) -> RowKind {
        match self {
            Self::Queue(..) => RowKind::Queue,
            Self::Segment(_) => RowKind::Segment,
            Self::Run(_) => RowKind::Run,
            Self::Trigger(_) => RowKind::Trigger,
            Self::Secret(_) => RowKind::Secret,
            Self::Dedup(_) => RowKind::Dedup,
            Self::Chunk(_) => RowKind::Chunk,
            Self::Upload(_) => RowKind::Upload,
            Self::Delivery(..) => RowKind::Delivery,
            Self::Record(_) => RowKind::Record,
        }
    }

    /// Returns whether this is a chunk or message that fails its checksum.
    #[must_use]
    pub fn is_damaged(&self) -> bool {
        match self {
            Self::Chunk(chunk) => checksum::is_damaged_chunk(chunk),
            Self::Delivery(_, Some(message)) => checksum::is_damaged(&message.content),
            _ => false,
        }
    }

    /// Returns the size of the message content in this row.
    #[must_use]
    pub fn held_bytes(&self) -> usize {
        match self {
            Self::Chunk(chunk) => chunk.data.len(),
            Self::Delivery(_, Some(message)) => message.content.held_bytes(),
            _ => 0,
        }
    }
}

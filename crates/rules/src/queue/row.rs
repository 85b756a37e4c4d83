//! A queue's stored rows. Topics, groups and their parts have the same ones.

use crate::id::{LogNumber, QueueNumber, Sequence, Uid};
use crate::queue::spec::QueueSpec;
use crate::time::Timestamp;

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

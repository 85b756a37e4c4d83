//! The changes that the next commit will write.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::reads::WantedScan;
use super::totals::Totals;
use crate::change::{ChunkRange, LeaseKey, MessageCopy};
use crate::external::ExternalId;
use crate::id::{LogNumber, QueueNumber, Sequence};
use crate::outcome::Effect;
use crate::queue::state::QueueState;
use crate::queue::{ChunkRow, MessageContent};
use crate::record::RecordKey;
use crate::row::DedupKey;
use crate::state::Core;

/// The changes since the last seal.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    pub(crate) rows: Vec<Sequence>,
    /// New messages, with the number of their chunks.
    pub(crate) messages: Vec<(Sequence, Arc<MessageContent>, u32)>,
    pub(crate) queues: Vec<QueueNumber>,
    pub(crate) queues_removed: Vec<QueueNumber>,
    pub(crate) dedup: Vec<DedupKey>,
    pub(crate) uploads: Vec<Sequence>,
    pub(crate) chunks: Vec<ChunkRow>,
    pub(crate) chunks_removed: Vec<ChunkRange>,
    pub(crate) effects: Vec<Effect>,
    /// Queues whose waiters may be served.
    pub(crate) queues_to_serve: Vec<QueueNumber>,
    /// The scans to request from the store.
    pub(crate) scans: Vec<WantedScan>,
    /// Logs that were emptied.
    pub(crate) logs_cleared: Vec<QueueNumber>,
    pub(crate) runs_put: BTreeMap<(QueueNumber, LogNumber), LogNumber>,
    pub(crate) runs_removed: BTreeSet<(QueueNumber, LogNumber)>,
    pub(crate) copies: Vec<MessageCopy>,
    /// Triggers created or removed.
    pub(crate) triggers: BTreeSet<Box<str>>,
    pub(crate) secret_touched: bool,
    /// Records written or removed.
    pub(crate) records: BTreeSet<RecordKey>,
    /// The copies made for subscriptions so far.
    pub(crate) routed: Totals,
    /// The first fan-out that this batch began. Its message, and those of later ones, are not stored yet.
    pub(crate) first_fan_out: Option<Sequence>,
    /// The external commands that were applied.
    pub(crate) external_taken: Vec<ExternalId>,
    /// Ended leases of queues that can be settled from SQL.
    pub(crate) claims_removed: Vec<LeaseKey>,
    /// Expired leases that cannot end until their claims are read.
    pub(crate) claims_wanted: Vec<LeaseKey>,
    /// Whether the environment's row needs a commit even if nothing else changed.
    pub(crate) environment_touched: bool,
    /// The number of due rows processed so far.
    pub(crate) due_done: usize,
}

impl Core {
    /// Marks a queue's row as dirty.
    pub(crate) fn touch_queue(&mut self, number: QueueNumber) {
        if let Some(queue) = self.queues.get_mut(&number) {
            if !queue.row_touched && !queue.counters_touched {
                self.batch.queues.push(number);
            }
            queue.row_touched = true;
            queue.counters_touched = true;
        }
    }

    pub(super) fn touch_counters(queue: &mut QueueState, batch: &mut Batch) {
        if !queue.row_touched && !queue.counters_touched {
            batch.queues.push(queue.row.number);
        }
        queue.counters_touched = true;
    }

    /// Marks a queue's counters as dirty.
    pub(crate) fn touch_counters_of(&mut self, number: QueueNumber) {
        if let Some(queue) = self.queues.get_mut(&number) {
            Self::touch_counters(queue, &mut self.batch);
        }
    }
}

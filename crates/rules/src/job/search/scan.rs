//! The store read behind a search: the first jobs of several queues, in one order.
//!
//! Every index of jobs begins with the queue, so a store merges one range per queue. That costs a seek for each queue, but
//! no index that sends and settlements would have to maintain.

use std::ops::Range;
use std::sync::Arc;

use crate::command::WaiterId;
use crate::id::QueueNumber;
use crate::job::JobId;
use crate::queue::{DeliveryRow, DeliveryState, DueKey};

/// The order of a search.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub enum JobOrder {
    /// Creation order.
    #[default]
    Oldest,
    /// Reverse creation order.
    Newest,
    /// Finished jobs only, the latest to finish first.
    LastFinished,
}

impl JobOrder {
    /// Returns a job's sort key. In creation order its time is zero.
    #[must_use]
    pub fn position(self, row: &DeliveryRow) -> DueKey {
        match self {
            Self::LastFinished => row.due_key(),
            Self::Newest | Self::Oldest => DueKey { sequence: row.entered, ..DueKey::default() },
        }
    }

    /// Returns a key that ascends in this order.
    #[must_use]
    pub fn rank(self, position: DueKey) -> (i64, u64) {
        let time = position.due_at.as_millis();
        let sequence = position.sequence.0;
        if self == Self::Oldest { (time, sequence) } else { (!time, !sequence) }
    }

    /// Returns the part of a range that follows a position.
    #[must_use]
    pub fn after(self, range: Range<DueKey>, position: DueKey) -> Range<DueKey> {
        match self {
            Self::Oldest => {
                range.start.max(DueKey { sequence: position.sequence.next(), ..position })..range.end
            }
            Self::Newest | Self::LastFinished => range.start..range.end.min(position),
        }
    }
}

/// The jobs that a scan reads in each queue.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum ScanSource {
    /// Every job. The order is by creation.
    All,
    /// The job with this ID.
    Id(JobId),
    /// The jobs in this state. No index has them in creation order, so for that a store reads and sorts them all.
    State(DeliveryState),
}

/// A request for the first jobs of several queues.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct JobScan {
    /// The search that receives the result.
    pub call: WaiterId,
    /// The jobs to read.
    pub source: ScanSource,
    /// The queues, ascending.
    pub queues: Arc<[QueueNumber]>,
    /// The order of the result.
    pub order: JobOrder,
    /// The lowest position. With [`JobOrder::LastFinished`] its sequence is zero.
    pub from: DueKey,
    /// The exclusive end of the positions.
    pub until: DueKey,
    /// The most jobs to return; at least 1.
    pub limit: usize,
}

impl JobScan {
    /// Returns whether a delivery belongs to the scan, whatever its limit.
    #[must_use]
    pub fn covers(&self, row: &DeliveryRow) -> bool {
        let is_of_source = match self.source {
            ScanSource::All => row.job.is_some(),
            ScanSource::Id(id) => row.job.as_ref().is_some_and(|job| job.id == id),
            ScanSource::State(state) => row.state == state,
        };
        is_of_source
            && (self.from..self.until).contains(&self.order.position(row))
            && self.queues.binary_search(&row.queue).is_ok()
    }

    /// Returns the scan's result, given any deliveries that include it.
    #[must_use]
    pub fn select(&self, mut rows: Vec<DeliveryRow>) -> Vec<DeliveryRow> {
        rows.retain(|row| self.covers(row));
        rows.sort_unstable_by_key(|row| self.order.rank(self.order.position(row)));
        rows.truncate(self.limit);
        rows
    }
}

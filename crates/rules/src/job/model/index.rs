//! The indexes that every job is in. Stores maintain them from a job's delivery, so they cost no row of their own.

use crate::id::{QueueNumber, Sequence};
use crate::job::transaction::range_cache::RangeKey;
use crate::job::{JobId, JobRange, JobRef};
use crate::queue::{DeliveryRow, DeliveryState};

/// An index of the jobs of a queue.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum JobIndex {
    /// Jobs that wait only for their start time, by priority and order.
    Deferred,
    /// Every job, by ID.
    Id,
    /// Every job, in creation order.
    Order,
    /// The due jobs that a fetch considers, by priority and turn or order. It omits those behind the head of a lane.
    Ready,
}

/// A job's key in an index, or a bound between keys.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct IndexKey {
    /// The queue.
    pub queue: QueueNumber,
    /// The index.
    pub index: JobIndex,
    /// The ID, the order, or the rank of the priority in the high half and the order in the low half.
    position: u128,
    /// Whether this is the bound immediately after the position.
    is_after: bool,
}

impl IndexKey {
    /// Returns the lowest key of an index.
    #[must_use]
    pub fn start(queue: QueueNumber, index: JobIndex) -> Self {
        Self { queue, index, position: 0, is_after: false }
    }

    /// Returns the key of an ID.
    #[must_use]
    pub fn id(queue: QueueNumber, id: JobId) -> Self {
        Self { position: id.0, ..Self::start(queue, JobIndex::Id) }
    }

    /// Returns the key of a position in creation order.
    #[must_use]
    pub fn order(queue: QueueNumber, order: Sequence) -> Self {
        Self { position: order.0.into(), ..Self::start(queue, JobIndex::Order) }
    }

    /// Returns a key of the ready or deferred index. Higher priorities sort first.
    #[must_use]
    pub fn ranked(queue: QueueNumber, index: JobIndex, priority: i32, order: Sequence) -> Self {
        let position = u128::from(i32::MAX.abs_diff(priority)) << 64 | u128::from(order.0);
        Self { position, ..Self::start(queue, index) }
    }

    /// Returns the bound after every key with this key's priority.
    #[must_use]
    pub fn end_of_priority(self) -> Self {
        Self { position: self.position | u128::from(u64::MAX), is_after: true, ..self }
    }

    /// Returns the bound after every key of this key's index.
    #[must_use]
    pub fn end(self) -> Self {
        Self { position: u128::MAX, is_after: true, ..self }
    }

    /// Returns the bound immediately after this key.
    #[must_use]
    pub fn after(self) -> Self {
        Self { is_after: true, ..self }
    }
}

impl RangeKey for IndexKey {
    fn successor(&self) -> Self {
        self.after()
    }

    fn held_bytes(&self) -> usize {
        0
    }
}

/// The inclusive bounds of a range of an index, in terms of a delivery's fields.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum IndexBounds {
    /// The first and last ID.
    Ids(JobId, JobId),
    /// The [listed](DeliveryRow::listed) jobs in a state, from a negated priority and order to the end of a negated
    /// priority.
    Listed(DeliveryState, (i64, i64), i64),
    /// The first and last order.
    Orders(i64, i64),
}

impl JobRange<IndexKey> {
    /// Returns the bounds. A range lies within one index, and one of ready or deferred jobs ends with a whole priority.
    #[must_use]
    pub fn bounds(&self) -> IndexBounds {
        let first = self.from.position + u128::from(self.from.is_after);
        let last = self.until.position;
        let signed = |number: u128| i64::try_from(number).unwrap_or(i64::MAX);
        let priority = |position: u128| signed(position >> 64) - i64::from(i32::MAX);
        let listed = |state| {
            IndexBounds::Listed(
                state,
                (priority(first), signed(first & u128::from(u64::MAX))),
                priority(last),
            )
        };
        match self.from.index {
            JobIndex::Deferred => listed(DeliveryState::Delayed),
            JobIndex::Id => IndexBounds::Ids(JobId(first), JobId(last)),
            JobIndex::Order => IndexBounds::Orders(signed(first), signed(last)),
            JobIndex::Ready => listed(DeliveryState::Ready),
        }
    }
}

impl DeliveryRow {
    /// Returns its keys by ID, by order and by priority. A plain message has none.
    #[must_use]
    pub fn job_keys(&self) -> [Option<IndexKey>; 3] {
        let Some(job) = &self.job else { return [None; 3] };
        let index = if self.state == DeliveryState::Ready { JobIndex::Ready } else { JobIndex::Deferred };
        [
            Some(IndexKey::id(self.queue, job.id)),
            Some(IndexKey::order(self.queue, self.entered)),
            self.listed.then(|| {
                IndexKey::ranked(self.queue, index, self.priority, self.turn.unwrap_or(self.entered))
            }),
        ]
    }

    pub(crate) fn job_ref(&self) -> JobRef {
        JobRef { order: self.entered, delivery: self.sequence, priority: self.priority }
    }
}

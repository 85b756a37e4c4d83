//! Recounts a queue from its stored deliveries, to verify its counters.

use crate::queue::{CountersRow, DeliveryRow, DeliveryState, QueueRow};

impl QueueRow {
    /// Returns whether a stored delivery was purged or its queue deleted. It is not counted, and only awaits removal.
    #[must_use]
    pub fn is_gone(&self, row: &DeliveryRow) -> bool {
        let purged = match row.state {
            DeliveryState::Ready | DeliveryState::Delayed => row.entered <= self.purged_through,
            DeliveryState::Dead => row.entered <= self.dead_purged_through,
            DeliveryState::Cancelled | DeliveryState::Completed | DeliveryState::Leased => false,
        };
        self.deleted || purged
    }
}

impl CountersRow {
    /// Adds a delivery to the count and the bytes of its state.
    pub fn count(&mut self, row: &DeliveryRow) {
        let (number, bytes) = match row.state {
            DeliveryState::Cancelled => (&mut self.cancelled, &mut self.finished_bytes),
            DeliveryState::Completed => (&mut self.completed, &mut self.finished_bytes),
            DeliveryState::Dead => (&mut self.dead, &mut self.dead_bytes),
            DeliveryState::Delayed => (&mut self.delayed, &mut self.waiting_bytes),
            DeliveryState::Leased => (&mut self.leased, &mut self.leased_bytes),
            DeliveryState::Ready => (&mut self.ready, &mut self.waiting_bytes),
        };
        *number += 1;
        *bytes = bytes.saturating_add(row.counted_bytes());
    }

    /// Returns the name of each counter that [`Self::count`] changes, with its value here and in `other`.
    #[must_use]
    pub fn compare_with(&self, other: &Self) -> [(&'static str, u64, u64); 10] {
        [
            ("ready", self.ready, other.ready),
            ("delayed", self.delayed, other.delayed),
            ("leased", self.leased, other.leased),
            ("dead", self.dead, other.dead),
            ("completed", self.completed, other.completed),
            ("cancelled", self.cancelled, other.cancelled),
            ("waiting_bytes", self.waiting_bytes, other.waiting_bytes),
            ("leased_bytes", self.leased_bytes, other.leased_bytes),
            ("dead_bytes", self.dead_bytes, other.dead_bytes),
            ("finished_bytes", self.finished_bytes, other.finished_bytes),
        ]
    }
}

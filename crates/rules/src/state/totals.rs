//! Message and byte totals, used to enforce quotas.
//!
//! Invariant: an environment's totals equal the sums of its queues' counters, excluding deleted queues.

use crate::queue::{CountersRow, DeliveryRow, MessageContent};

/// Messages and the bytes of their contents.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Totals {
    pub(crate) messages: u64,
    pub(crate) bytes: u64,
}

impl Totals {
    /// Returns the totals of a queue or log.
    pub(crate) fn of(counters: &CountersRow) -> Self {
        Self { messages: counters.messages(), bytes: counters.bytes() }
    }

    /// Returns a delivery's contribution. A group's delivery has none, because the log counts its message.
    pub(crate) fn of_row(row: &DeliveryRow) -> Self {
        if row.is_progress() {
            return Self::default();
        }
        Self { messages: 1, bytes: row.counted_bytes() }
    }

    pub(crate) fn of_content(content: &MessageContent) -> Self {
        Self { messages: 1, bytes: u64::try_from(content.size_bytes()).unwrap_or(u64::MAX) }
    }

    pub(crate) fn add(&mut self, more: Self) {
        self.messages += more.messages;
        self.bytes += more.bytes;
    }

    /// Subtracts totals that were added earlier.
    pub(crate) fn remove(&mut self, less: Self) {
        assert!(self.messages >= less.messages, "{self:?} goes below zero by {less:?}");
        assert!(self.bytes >= less.bytes, "{self:?} goes below zero by {less:?}");
        self.messages -= less.messages;
        self.bytes -= less.bytes;
    }
}

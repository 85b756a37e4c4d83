//! The fan-outs in progress, oldest first, with running totals of their pending copies.

use std::collections::BTreeMap;

use crate::id::{QueueNumber, Sequence};
use crate::record::FanOutRow;
use crate::state::Totals;

#[derive(Debug, Default)]
pub(crate) struct FanOuts {
    rows: BTreeMap<Sequence, FanOutRow>,
    by_queue: BTreeMap<QueueNumber, u64>,
    pending: Totals,
}

impl FanOuts {
    pub(crate) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    pub(crate) fn get(&self, entered: Sequence) -> Option<&FanOutRow> {
        self.rows.get(&entered)
    }

    pub(crate) fn oldest(&self) -> Option<&FanOutRow> {
        self.rows.values().next()
    }

    /// Returns the totals of all remaining copies.
    pub(crate) fn pending(&self) -> Totals {
        self.pending
    }

    pub(crate) fn pending_for(&self, queue: QueueNumber) -> u64 {
        self.by_queue.get(&queue).copied().unwrap_or(0)
    }

    pub(crate) fn put(&mut self, row: FanOutRow) {
        for queue in &row.queues {
            *self.by_queue.entry(*queue).or_default() += 1;
            self.pending.add(Totals { messages: 1, bytes: row.size_bytes });
        }
        self.rows.insert(row.entered, row);
    }

    /// Removes up to `most` copies from a fan-out and returns them. The fan-out ends with its last copy.
    pub(crate) fn take(&mut self, entered: Sequence, most: usize) -> Option<FanOutRow> {
        let mut row = self.rows.remove(&entered)?;
        let rest = row.queues.split_off(most.min(row.queues.len()));
        if !rest.is_empty() {
            self.rows.insert(entered, FanOutRow { queues: rest, ..row.clone() });
        }
        for queue in &row.queues {
            self.pending.remove(Totals { messages: 1, bytes: row.size_bytes });
            match self.by_queue.get_mut(queue) {
                Some(count) if *count > 1 => *count -= 1,
                _ => drop(self.by_queue.remove(queue)),
            }
        }
        Some(row)
    }
}

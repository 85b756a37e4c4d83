//! The only two ways to change a delivery. They keep every index, counter and batch in step with it.

use crate::change::LeaseKey;
use crate::id::Sequence;
use crate::planted;
use crate::queue::{DeliveryRow, DeliveryState, Hold};
use crate::state::{Core, Resident, Totals};
use crate::time::Timestamp;

impl Core {
    /// Writes a delivery, moving it from its old index to that of its new state and queue.
    pub(crate) fn write_row(&mut self, mut row: DeliveryRow) {
        self.number_in_log(&mut row);
        self.hold_for_adoption(&mut row);
        self.put_row(row);
    }

    /// Writes a delivery exactly as given, without assigning an offset or holding it for adoption.
    pub(crate) fn put_row(&mut self, mut row: DeliveryRow) {
        if row.state != DeliveryState::Leased && !row.is_rescheduled() {
            row.hold = Hold::Granted;
        }
        self.rows.note_size(&row);
        let next = self.next_commit();
        let sequence = row.sequence;
        let resident = self.rows.map.entry(sequence).or_insert_with(|| Resident {
            row: None,
            changed_in: next,
            stored: false,
            touched: false,
            cached: false,
            progress: None,
        });
        if !resident.touched {
            resident.touched = true;
            self.batch.rows.push(sequence);
        }
        resident.changed_in = next;
        if row.expires_at < Timestamp::NEVER {
            self.sweeps.note_expiry(row.expires_at, next);
        }
        let number = row.queue;
        resident.progress = row.progress_key();
        if let Some(key) = resident.progress {
            self.rows.by_message.insert(key, sequence);
        }
        let old = resident.row.replace(row);
        self.note_lease_end(old.as_ref(), sequence);
        self.note_app_change(old.as_ref(), sequence);
        self.note_depth(old.as_ref(), sequence);
        if let Some(old) = &old
            && let Some(queue) = self.queues.get_mut(&old.queue)
        {
            queue.unlink(old);
            self.totals.remove(Totals::of_row(old));
            Self::touch_counters(queue, &mut self.batch);
            if old.state == DeliveryState::Leased {
                // An ended lease frees capacity under the concurrency limit.
                self.batch.queues_to_serve.push(old.queue);
            }
        }
        let (Some(row), Some(queue)) = (self.rows.live(sequence), self.queues.get_mut(&number)) else {
            return;
        };
        let due = queue.link(row);
        self.totals.add(Totals::of_row(row));
        Self::touch_counters(queue, &mut self.batch);
        if row.state == DeliveryState::Ready && self.batch.queues_to_serve.last() != Some(&number) {
            self.batch.queues_to_serve.push(number);
        }
        if let Some(due) = due {
            self.note_wake(number, due);
        }
    }

    /// Assigns the log's next offset to a message that becomes visible. The offset never changes.
    fn number_in_log(&mut self, row: &mut DeliveryRow) {
        let Some(queue) = self.queues.get_mut(&row.queue).filter(|queue| queue.row.role.is_log()) else {
            return;
        };
        let old = self.rows.live(row.sequence).filter(|old| old.queue == row.queue);
        let old = old.map(|old| (old.state, old.order_at));
        match old {
            Some((DeliveryState::Ready, place)) => row.order_at = place,
            Some((_, place)) if planted!(PositionPastDelayed) => row.order_at = place,
            _ if row.state == DeliveryState::Ready || planted!(PositionPastDelayed) => {
                queue.counters.position = queue.counters.position.next();
                let number = i64::try_from(queue.counters.position.0).unwrap_or(i64::MAX);
                row.order_at = Timestamp::from_millis(number);
            }
            _ => {}
        }
    }

    /// Removes a delivery and its message, and schedules the chunks for deletion. `counted` says whether its
    /// queue's counters include it.
    pub(crate) fn erase_row(&mut self, sequence: Sequence, counted: bool) {
        if !self.fan_outs.is_empty() {
            self.finish_fan_out_of(sequence);
        }
        let next = self.next_commit();
        let Some(resident) = self.rows.map.get_mut(&sequence) else { return };
        if !resident.touched {
            resident.touched = true;
            self.batch.rows.push(sequence);
        }
        resident.changed_in = next;
        let Some(old) = resident.row.take() else { return };
        self.sweeps.note_message_left(self.wide_mark_pace());
        self.note_lease_end(Some(&old), sequence);
        self.note_app_change(Some(&old), sequence);
        // A purged delivery is not unlinked.
        if old.is_rescheduled()
            && let Some(queue) = self.queues.get_mut(&old.queue)
        {
            queue.forget_holder(sequence);
        }
        if self.may_have_history(&old) {
            self.forget_history(sequence);
        }
        let Some(resident) = self.rows.map.get(&sequence) else { return };
        // A payload sent and removed within the batch is never written, unless it was uploaded.
        let chunks_stored = resident.stored || self.uploads.knows(sequence);
        if old.chunks > 0 && chunks_stored && !old.is_progress() && !planted!(ChunksForgotten) {
            self.orphan_chunks(sequence, old.chunks);
        }
        if counted && let Some(queue) = self.queues.get_mut(&old.queue) {
            queue.unlink(&old);
            self.totals.remove(Totals::of_row(&old));
            Self::touch_counters(queue, &mut self.batch);
            if old.state == DeliveryState::Leased {
                self.batch.queues_to_serve.push(old.queue);
            }
        }
    }

    /// Drops the holder and claims of a lease that a write or removal has ended. `old` is the previous row.
    fn note_lease_end(&mut self, old: Option<&DeliveryRow>, sequence: Sequence) {
        let Some(old) = old.filter(|old| old.state == DeliveryState::Leased) else { return };
        self.update_holder(sequence);
        let key = LeaseKey::of(old);
        let goes_on = |row: &DeliveryRow| row.state == DeliveryState::Leased && LeaseKey::of(row) == key;
        if self.is_settled_by_sql(old.queue) && !self.rows.live(sequence).is_some_and(goes_on) {
            self.end_claim(key);
        }
    }
}

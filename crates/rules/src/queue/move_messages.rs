//! Moves dead letters to another queue in one commit (redrive).
//!
//! They arrive like newly sent messages and are no longer dead letters. They keep their ID, and also their
//! lease generation so that an old lease cannot match a new one.
//!
//! A group's dead letter returns to that group alone. It is stored in the topic as a completed message, which no
//! group reads from the log, and its group gets a ready delivery of it, as for a retry. Its partition is not
//! recorded, so it returns unpartitioned, and the current deployment receives it.
//!
//! Validation order: source queue, destination queue, message count.

use crate::apply::Stop;
use crate::id::QueueNumber;
use crate::outcome::{Outcome, Rejection};
use crate::planted;
use crate::queue::revive::{check_messages, distinct};
use crate::queue::{DeliveryRow, DeliveryState, MoveMessages, Role};
use crate::stamp::Stamp;
use crate::state::Core;
use crate::topic::lanes::Lane;

impl Core {
    pub(crate) fn move_messages(&mut self, moves: &MoveMessages, stamp: &Stamp) -> Result<Outcome, Stop> {
        let find = |name: &str| self.existing_queue(name);
        let number = find(&moves.queue)?;
        self.refuse_job_queue(&moves.queue)?;
        let to = moves.to.as_deref().map(find).transpose()?;
        if to == Some(number) {
            let limit = "a queue other than the one being redriven";
            return Err(Rejection::out_of_range("destination", &moves.queue, limit).into());
        }
        check_messages(&moves.messages)?;
        self.demand_messages(&moves.messages)?;
        let mut moved = Vec::new();
        let mut skipped = Vec::new();
        for message in distinct(&moves.messages) {
            let row = self.shown(number, message, stamp.now).filter(|row| is_dead_letter(row)).cloned();
            let target = row.as_ref().and_then(|row| to.or_else(|| self.home(row)));
            let (Some(row), Some(target)) = (row, target) else {
                skipped.push(message);
                continue;
            };
            self.redrive_row(row, target, stamp);
            moved.push((message, target));
        }
        self.batch.queues_to_serve.push(number);
        Ok(Outcome::Moved { moved, skipped })
    }

    pub(crate) fn redrive_row(&mut self, mut row: DeliveryRow, target: QueueNumber, stamp: &Stamp) {
        row.dead_letter = None;
        if planted!(MoveLosesGeneration) {
            row.lease_generation = crate::id::LeaseGeneration::default();
        }
        match self.queues.get(&target).map(|queue| queue.row.role) {
            Some(Role::Group { topic }) => self.return_to_group(row, target, topic, stamp),
            _ => self.move_row(row, target, stamp.now),
        }
    }

    fn return_to_group(&mut self, row: DeliveryRow, group: QueueNumber, topic: QueueNumber, stamp: &Stamp) {
        let sequence = row.sequence;
        // Passing through the log gives it an offset, which is how purges tell older deliveries from newer ones.
        self.move_row(row, topic, stamp.now);
        let Some(mut message) = self.rows.live(sequence).cloned() else { return };
        // It may be older than the topic's retention, so it gets as long as a new message does.
        if let Some(retention) = self.queues.get(&topic).and_then(|topic| topic.row.spec.retention) {
            message.expires_at = message.expires_at.max(self.jump.keep_until(stamp.now.plus(retention)));
        }
        let cursor = self.cursor_of(group, Lane { log: topic, cursor: None }, stamp);
        let delivery = self.first_delivery(cursor, &message);
        self.write_row(DeliveryRow { state: DeliveryState::Completed, ..message });
        self.move_history(sequence, delivery.sequence);
        self.note_restarted(&delivery);
        self.write_row(delivery);
    }

    /// Returns the source queue or group of a dead letter, or `None` if it is still in its source.
    pub(crate) fn home(&self, row: &DeliveryRow) -> Option<QueueNumber> {
        let home = self.number_of(&row.dead_letter.as_ref()?.queue)?;
        (home != row.queue).then_some(home)
    }
}

/// Returns whether a delivery is in its queue's dead-letter set, or arrived as a dead letter and is ready or
/// delayed.
pub(crate) fn is_dead_letter(row: &DeliveryRow) -> bool {
    match row.state {
        DeliveryState::Dead => true,
        DeliveryState::Delayed | DeliveryState::Ready => row.dead_letter.is_some(),
        DeliveryState::Cancelled | DeliveryState::Completed | DeliveryState::Leased => false,
    }
}

//! Reads one message of a queue, topic or group.
//!
//! Validation order: queue, message.

use crate::apply::Stop;
use crate::change::{ProgressKey, RowKey};
use crate::id::{MessageId, QueueNumber, Sequence};
use crate::outcome::{Outcome, Rejection};
use crate::queue::state::QueueState;
use crate::queue::{DeliveryRow, DeliveryState, MessageRef, Role};
use crate::stamp::Stamp;
use crate::state::Core;
use crate::time::Timestamp;

impl Core {
    pub(crate) fn get_message(&self, wanted: &MessageRef, stamp: &Stamp) -> Result<Outcome, Stop> {
        let (_, row) = self.find_message(wanted, stamp)?;
        Ok(Outcome::Message(Box::new(row.clone())))
    }

    /// Returns a message's delivery and the queue that holds it.
    pub(super) fn find_message(
        &self,
        wanted: &MessageRef,
        stamp: &Stamp,
    ) -> Result<(QueueNumber, &DeliveryRow), Stop> {
        let message = wanted.message;
        if message.sequence.is_external() {
            self.demand_messages(std::slice::from_ref(&message))?;
            if let Some(row) = self.refused(wanted, stamp.now) {
                return Ok((row.queue, row));
            }
        }
        let number = self.existing(&wanted.queue)?;
        self.demand_messages(std::slice::from_ref(&message))?;
        self.demand_progress(number, &[message])?;
        let row = self.shown_to(number, message, stamp.now);
        let number = row.map_or(number, |row| row.queue);
        Ok((number, row.ok_or(Rejection::MessageNotFound { message })?))
    }

    /// Stops unless each of these messages is cached or known not to exist.
    pub(crate) fn demand_messages(&self, messages: &[MessageId]) -> Result<(), Stop> {
        let missing: Vec<_> = self.rows_of(messages.iter()).filter(|key| self.lacks(key)).collect();
        if missing.is_empty() { Ok(()) } else { Err(Stop::Needs(missing)) }
    }

    /// Stops unless a group's deliveries of these cached messages are cached too, or known not to exist.
    pub(crate) fn demand_progress(&self, reader: QueueNumber, messages: &[MessageId]) -> Result<(), Stop> {
        let keys = messages.iter().filter_map(|message| self.rows.live(message.sequence));
        let keys: Vec<_> =
            keys.filter_map(|row| self.progress_key_of(reader, row)).map(RowKey::Progress).collect();
        if keys.iter().any(|key| self.lacks(key)) { Err(Stop::Needs(keys)) } else { Ok(()) }
    }

    fn progress_key_of(&self, group: QueueNumber, message: &DeliveryRow) -> Option<ProgressKey> {
        let cursor = *self.queues.get(&group)?.group()?.cursors.get(&message.queue)?;
        Some(ProgressKey { cursor, message: message.sequence })
    }

    /// As [`Core::shown`]. For a group, it returns the group's unsettled delivery, or the topic's message if the
    /// group has yet to receive it.
    pub(crate) fn shown_to(
        &self,
        reader: QueueNumber,
        message: MessageId,
        now: Timestamp,
    ) -> Option<&DeliveryRow> {
        let Role::Group { topic } = self.queues.get(&reader)?.row.role else {
            return self.shown(reader, message, now);
        };
        let row = self.shown(topic, message, now)?;
        let key = self.progress_key_of(reader, row);
        let cursor = key.and_then(|key| self.queues.get(&key.cursor));
        if let Some(own) = key.and_then(|key| self.rows.progress(&key)?) {
            return cursor?.shows(own, self.elapsed_to(now)).then_some(own);
        }
        let has_passed = |cursor: &QueueState| cursor.has_passed(row.log_number());
        let is_ahead = row.state == DeliveryState::Ready && !cursor.is_some_and(has_passed);
        (is_ahead || row.state == DeliveryState::Delayed).then_some(row)
    }

    /// Returns the delivery keys of these messages, skipping sequences that were never allocated.
    pub(crate) fn rows_of<'a>(
        &self,
        messages: impl Iterator<Item = &'a MessageId>,
    ) -> impl Iterator<Item = RowKey> {
        let end = self.environment.next_sequence;
        let sequences = messages.map(|message| message.sequence);
        let known = move |sequence: &Sequence| *sequence < end || sequence.is_external();
        sequences.filter(known).map(RowKey::Delivery)
    }

    /// Returns a message of a queue or topic, unless it was deleted or purged or has expired.
    pub(crate) fn shown(
        &self,
        number: QueueNumber,
        message: MessageId,
        now: Timestamp,
    ) -> Option<&DeliveryRow> {
        let row = self.rows.live(message.sequence).filter(|row| row.message_id() == message)?;
        let queue = self.queues.get(&row.queue)?;
        let within = row.queue == number || queue.row.role == Role::Partition { topic: number };
        (within && queue.shows(row, self.elapsed_to(now))).then_some(row)
    }
}

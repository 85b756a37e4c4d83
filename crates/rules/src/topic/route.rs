//! Routes a topic's messages into the queues of matching subscriptions, exactly once per subscription.
//!
//! Every message that enters a topic is matched in the commit that stores it, however it was sent. Its copies are
//! made in that commit too, unless they would exceed the batch's allowance. In that case the commit stores a
//! fan-out record that lists the queues, and later commits make the copies and shorten the list together.
//!
//! Invariants:
//! - while any fan-out is pending, new messages wait behind it, so a queue receives them in order;
//! - a message is never deleted before its copies are made ([`Core::finish_fan_out_of`]).

use std::borrow::Cow;
use std::sync::Arc;

use serde::Deserialize;

use crate::change::MessageCopy;
use crate::id::{QueueNumber, Sequence};
use crate::limits::{FAN_OUT_BACKLOG_MAX, FAN_OUT_BATCH_BYTES};
use crate::outcome::Rejection;
use crate::planted;
use crate::queue::retry::set_ready_order;
use crate::queue::send::first_delivery;
use crate::queue::{Data, DeliveryState, MessageContent};
use crate::record::{FanOutRow, RecordKey};
use crate::stamp::nonce;
use crate::state::{Core, Totals};
use crate::time::Timestamp;

/// The attributes that subscriptions match. A missing one matches only subscriptions that do not filter on it.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Routing<'a> {
    #[serde(borrow, rename = "type")]
    kind: Cow<'a, str>,
    #[serde(borrow)]
    source: Cow<'a, str>,
}

impl Core {
    /// Returns one queue per subscription that matches a message sent to `destination`.
    pub(crate) fn subscribed_queues(
        &self,
        destination: QueueNumber,
        content: &MessageContent,
    ) -> Vec<QueueNumber> {
        let Some(topic) =
            self.topic_id_of(destination).filter(|topic| self.subscriptions.is_listening(topic))
        else {
            return Vec::new();
        };
        let Routing { kind, source } = serde_json::from_str(&content.attributes).unwrap_or_default();
        let matching = self.subscriptions.matching(topic, &kind, &source).into_iter();
        matching.filter_map(|row| self.names.get(&row.spec.queue).copied()).collect()
    }

    /// Returns the ID of a topic, or of a partition's topic.
    pub(crate) fn topic_id_of(&self, log: QueueNumber) -> Option<&str> {
        let row = &self.queues.get(&log)?.row;
        row.role.is_log().then(|| row.name.split('/').nth(1))?
    }

    /// Applies backpressure to messages that need `copies` more copies.
    pub(crate) fn check_fan_out_backlog(&self, copies: u64) -> Result<(), Rejection> {
        let pending = self.fan_outs.pending().messages;
        if copies == 0 || pending < FAN_OUT_BACKLOG_MAX {
            return Ok(());
        }
        Err(Rejection::out_of_range("fan_out_backlog", pending, FAN_OUT_BACKLOG_MAX))
    }

    /// Routes a message that has just been written.
    pub(crate) fn route(&mut self, sequence: Sequence, content: &Arc<MessageContent>) {
        let Some(row) = self.rows.live(sequence) else { return };
        if let Some(task) = self.task_of_message(content, &[row.queue]) {
            return self.keep_task_of_message(row.queue, row.entered, Some(&task));
        }
        let queues = self.subscribed_queues(row.queue, content);
        if queues.is_empty() {
            return;
        }
        let fan_out = FanOutRow {
            entered: row.entered,
            message: sequence,
            chunks: row.chunks,
            size_bytes: row.size_bytes,
            visible_at: row.due_at,
            nonce_seed: row.nonce,
            task: self.task_of_message(content, &queues),
            queues,
        };
        let fits = fan_out.queues.len() <= self.copies_allowed(fan_out.size_bytes);
        if fits && self.fan_outs.is_empty() && matches!(content.data, Data::Whole(_)) {
            self.make_copies(&fan_out, Some(content));
        } else {
            self.batch.records.insert(RecordKey::FanOut(fan_out.entered));
            self.batch.first_fan_out.get_or_insert(fan_out.entered);
            self.fan_outs.put(fan_out);
        }
    }

    /// Returns how many more copies of this size the batch may make. An empty batch may always make one.
    fn copies_allowed(&self, size_bytes: u64) -> usize {
        let Totals { messages, bytes } = self.batch.routed;
        let by_count = (self.settings.due_per_batch as u64).saturating_sub(messages);
        let by_size = FAN_OUT_BATCH_BYTES.saturating_sub(bytes) / size_bytes.max(1);
        usize::try_from(by_count.min(by_size).max(u64::from(messages == 0))).unwrap_or(usize::MAX)
    }

    /// Continues the oldest fan-outs, up to the batch's allowance.
    pub(crate) fn continue_fan_outs(&mut self) {
        while let Some(oldest) = self.fan_outs.oldest() {
            let entered = oldest.entered;
            let most = self.copies_allowed(oldest.size_bytes);
            // The store can only copy a message that an earlier commit has written.
            if most == 0
                || self.space_exhausted
                || self.batch.first_fan_out.is_some_and(|first| first <= entered)
            {
                return;
            }
            let Some(step) = self.fan_outs.take(entered, most) else { return };
            if !planted!(FanOutProgressLost) {
                self.batch.records.insert(RecordKey::FanOut(entered));
            }
            self.make_copies(&step, None);
        }
    }

    /// Makes all remaining copies of a message that is about to be deleted, regardless of the allowance.
    pub(crate) fn finish_fan_out_of(&mut self, sequence: Sequence) {
        let Some(entered) = self.rows.live(sequence).map(|row| row.entered) else { return };
        if self.fan_outs.get(entered).is_none_or(|fan_out| fan_out.message != sequence) {
            return;
        }
        let Some(rest) = self.fan_outs.take(entered, usize::MAX) else { return };
        self.batch.records.insert(RecordKey::FanOut(entered));
        if self.batch.first_fan_out.is_none_or(|first| entered < first) {
            return self.make_copies(&rest, None);
        }
        // Purged in the batch that sent it, so it is never stored. An upload's chunks cannot be copied without it.
        let unstored = self.batch.messages.iter().find(|(own, ..)| *own == sequence);
        let content = unstored.map(|(_, content, _)| Arc::clone(content));
        if let Some(content) = content.filter(|content| matches!(content.data, Data::Whole(_))) {
            self.make_copies(&rest, Some(&content));
        }
    }

    /// Writes one message into each queue that still exists: from `content`, or else from the stored message.
    fn make_copies(&mut self, fan_out: &FanOutRow, content: Option<&Arc<MessageContent>>) {
        let now = self.environment.stamp;
        for number in &fan_out.queues {
            self.batch.routed.add(Totals { messages: 1, bytes: fan_out.size_bytes });
            let sequence = self.allocate_sequence();
            let Some(queue) = self.queues.get_mut(number).filter(|queue| !queue.row.deleted) else {
                continue;
            };
            let spec = &queue.row.spec;
            let mut row = first_delivery(*number, sequence, nonce(fan_out.nonce_seed, sequence.0), now);
            row.chunks = fan_out.chunks;
            row.size_bytes = fan_out.size_bytes;
            // Retention starts after the topic's delay, which may be longer than the queue's retention.
            let arrives_at = now.max(fan_out.visible_at);
            row.due_at = arrives_at.max(self.jump.end(now, spec.delay));
            row.state = if row.due_at > now { DeliveryState::Delayed } else { DeliveryState::Ready };
            row.expires_at = spec.retention.map_or(Timestamp::NEVER, |retention| {
                arrives_at.plus(retention).max(self.jump.keep_until(now.plus(retention)))
            });
            set_ready_order(&mut row, spec);
            queue.note_sent(now);
            match content {
                Some(content) => self.batch.messages.push((sequence, Arc::clone(content), row.chunks)),
                None => self.batch.copies.push(MessageCopy { from: fan_out.message, to: sequence }),
            }
            self.keep_task_of_message(*number, row.entered, fan_out.task.as_deref());
            self.write_row(row);
        }
    }
}

//! Publishes events to a topic atomically, storing each identity once for the topic's retention.
//!
//! Validation order: topic, free space, event count, each event, conflicts, fan-out backlog, quotas.

use std::sync::Arc;

use crate::apply::Stop;
use crate::change::RowKey;
use crate::id::{MessageId, QueueNumber};
use crate::outcome::Rejection;
use crate::planted;
use crate::queue::send::{Form, SendPlan};
use crate::queue::{NewMessage, Send};
use crate::remembered::{Remembered, SentIds};
use crate::row::{DedupKey, DedupRow};
use crate::stamp::Stamp;
use crate::state::{Core, Totals};
use crate::time::Timestamp;
use crate::topic::event::{EventOutcome, NewEvent, Publish, Published};

/// The stored event that a published one stands for.
enum Stored {
    /// One from an earlier command.
    Earlier(MessageId),
    /// The one at this index among the command's new events.
    New { index: usize, repeated: bool },
}

impl Core {
    pub(crate) fn publish(&mut self, publish: &Publish, stamp: &Stamp) -> Result<EventOutcome, Stop> {
        let name = format!("topics/{}", publish.topic).into_boxed_str();
        let Some(&topic) = self.topics.get(&publish.topic) else {
            return Err(Rejection::QueueNotFound { name }.into());
        };
        let mut send =
            Send { queue: name, messages: publish.events.iter().map(message).collect(), idempotency: None };
        self.plan_send(&send, Form::Whole, stamp)?;
        let missing: Vec<_> =
            self.rows_of_publish(publish).into_iter().filter(|key| self.lacks(key)).collect();
        if !missing.is_empty() {
            return Err(Stop::Needs(missing));
        }
        let mut fresh: Vec<&NewEvent> = Vec::new();
        let mut stored = Vec::new();
        for (at, event) in publish.events.iter().enumerate() {
            let in_command = fresh.iter().enumerate().find(|(_, own)| own.identity == event.identity);
            let in_command =
                in_command.map(|(index, own)| (own.digest, Stored::New { index, repeated: true }));
            match self.earlier_event(topic, event, stamp.now).or(in_command) {
                Some((digest, known)) if digest == event.digest => stored.push(known),
                Some(_) => return Err(Rejection::EventConflict(at).into()),
                None => {
                    stored.push(Stored::New { index: fresh.len(), repeated: false });
                    fresh.push(event);
                }
            }
        }
        send.messages = fresh.iter().copied().map(message).collect();
        let plan = SendPlan::Fresh { queue: topic, send: &send };
        self.check_quotas(std::slice::from_ref(&plan), Totals::default())?;
        let ids = self.execute_send(plan, stamp).ids;
        for (event, id) in fresh.into_iter().zip(&ids) {
            self.remember_event(topic, event, *id);
        }
        let published = stored.into_iter().filter_map(|stored| match stored {
            Stored::Earlier(message) => Some(Published { message, repeated: true }),
            Stored::New { index, repeated } => Some(Published { message: *ids.get(index)?, repeated }),
        });
        Ok(EventOutcome::Published(published.collect()))
    }

    pub(crate) fn rows_of_publish(&self, publish: &Publish) -> Vec<RowKey> {
        let Some(&topic) = self.topics.get(&publish.topic) else { return Vec::new() };
        publish.events.iter().map(|event| RowKey::Dedup(DedupKey::of_event(topic, event.identity))).collect()
    }

    /// Returns the digest and message of the unexpired event with the same identity.
    fn earlier_event(&self, topic: QueueNumber, event: &NewEvent, now: Timestamp) -> Option<(u128, Stored)> {
        let row = self.dedup.get(&DedupKey::of_event(topic, event.identity))?.row.as_ref()?;
        let Remembered::Sent(sent) = &row.answer else { return None };
        (row.expires_at > now).then_some((row.digest, Stored::Earlier(*sent.ids().first()?)))
    }

    fn remember_event(&mut self, topic: QueueNumber, event: &NewEvent, message: MessageId) {
        let Some(row) = self.rows.live(message.sequence).filter(|_| !planted!(EventIdentityLost)) else {
            return;
        };
        self.remember(DedupRow {
            key: DedupKey::of_event(topic, event.identity),
            digest: event.digest,
            answer: Remembered::Sent(SentIds::single(message)),
            expires_at: row.expires_at,
        });
    }

    pub(crate) fn locate(&self, message: MessageId, stamp: &Stamp) -> Result<EventOutcome, Stop> {
        self.demand_messages(&[message])?;
        let log = self.rows.live(message.sequence).map(|row| row.queue);
        let topic = log.filter(|log| self.shown(*log, message, stamp.now).is_some());
        let topic =
            topic.and_then(|log| self.topic_id_of(log)).ok_or(Rejection::MessageNotFound { message })?;
        Ok(EventOutcome::Located(topic.into()))
    }
}

fn message(event: &NewEvent) -> NewMessage {
    NewMessage { content: Arc::clone(&event.content), delay: None, priority: 0, time_to_live: None }
}

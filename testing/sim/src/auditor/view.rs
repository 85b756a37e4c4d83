//! Checks peeks at single messages and at pages.

use std::collections::BTreeSet;
use std::sync::Arc;

use millpond_rules::id::{LeaseGeneration, QueueNumber};
use millpond_rules::queue::{
    Browse, Browsed, Cursor, DeliveryRow, DeliveryState, DueKey, MessageContent, ReadyKey, Role,
};
use millpond_rules::time::Timestamp;

use crate::auditor::doubt::Doubt;
use crate::auditor::queue::within;
use crate::auditor::{Answered, Auditor, Breach, Life, Message, QueueModel, Verdict, demand};

impl Auditor {
    /// Checks a message that a peek returned from queue `number`. Responses about it since the peek was
    /// submitted may have been applied after the peek.
    pub fn seen(
        &mut self,
        number: QueueNumber,
        row: &DeliveryRow,
        content: Option<&Arc<MessageContent>>,
        answered: &Answered<'_>,
    ) -> Verdict {
        let id = row.message_id();
        let Some(message) = self.message(&id) else {
            return Err(Breach(format!("{id} is shown and was never sent")));
        };
        demand!(row.priority == message.priority, "{id} is shown with priority {}", row.priority);
        demand!(
            content.is_none_or(|content| *content == message.content),
            "{id} is shown with other content than was sent"
        );
        // The simulation of evidence checks the states that a group shows.
        if self.is_group(number) {
            return Ok(());
        }
        demand!(self.is_within(row.queue, number), "{id} of queue {} is shown in queue {number}", row.queue);
        let held = row.state == DeliveryState::Leased;
        demand!(
            held || row.expires_at > answered.submitted.stamp,
            "{id} is shown and expired at {:?}",
            row.expires_at
        );
        if message.changed >= answered.submitted.index {
            return Ok(());
        }
        let finished = row.state == DeliveryState::Completed;
        let expected = if finished { Life::Acked } else { Life::Alive };
        demand!(message.life == expected, "{id} is shown as {:?}, it was {:?}", row.state, message.life);
        if finished {
            return Ok(());
        }
        let doubt = Doubt::about(&[], self);
        let is_dead = row.state == DeliveryState::Dead;
        // The response waited for contents, and that of a peek after the message's death overtook it.
        if let Some((index, expires)) = message.seen_dying
            && index >= answered.submitted.index
            && !is_dead
        {
            return self.check_row(&Message { expires, dead_at: None, ..message.clone() }, row, &doubt);
        }
        self.check_row(message, row, &doubt)?;
        let home = row.dead_letter.as_ref().map(|dead| dead.queue.clone());
        let queue = self.queues.get(&number);
        // The response waited for contents, and a purge overtook it.
        if queue.is_none_or(|queue| queue.dead_emptied >= answered.submitted.index) {
            return Ok(());
        }
        let name = queue.map(|queue| queue.name.clone());
        if let Some(message) = self.by_id.get(&id).and_then(|token| self.messages.get_mut(token))
            && message.queue == row.queue
        {
            if is_dead && message.dead_at.is_none() {
                message.seen_dying = Some((answered.index, message.expires));
            }
            message.dead_at = is_dead.then_some(row.due_at);
            if is_dead {
                message.expires = (row.expires_at, row.expires_at);
            }
            message.home = home.filter(|home| Some(home) != name.as_ref());
        }
        Ok(())
    }

    /// Returns whether the messages of queue `own` are also in queue `number`, as a partition's are in its topic.
    fn is_within(&self, own: QueueNumber, number: QueueNumber) -> bool {
        let is_part = |queue: &QueueModel| queue.role == Role::Partition { topic: number };
        own == number || self.queues.get(&own).is_some_and(is_part)
    }

    /// Returns whether a message was certainly in a queue, in one state, for the whole request.
    pub fn is_certain(&self, message: &Message, number: QueueNumber, answered: &Answered<'_>) -> bool {
        let unleased = message.grants.is_empty() && message.base.generation == LeaseGeneration(0);
        // A purge may have covered it.
        let unleased = unleased && !message.moved;
        message.life == Life::Alive
            && self.is_within(message.queue, number)
            && self.queues.get(&message.queue).is_some_and(|queue| queue.alive)
            && message.changed < answered.submitted.index
            && message.expires.0 > answered.stamp
            && message.purged.is_none()
            && self.unseen_of(message.reader, message.id).is_none()
            && message.dead_at.map_or(unleased, |at| at < answered.submitted.stamp)
    }

    /// Returns whether a message may have been dropped from a response. Contents are read after the peek, and
    /// a deletion in between may get its own response later.
    pub fn may_be_taken_out(&self, message: &Message, answered: &Answered<'_>) -> bool {
        let removed = self.removals.get(&message.id.sequence);
        removed.is_some_and(|&index| index >= answered.submitted.index)
    }

    /// Checks a browsed page.
    pub fn browsed(&mut self, browse: &Browse, page: &Browsed, answered: &Answered<'_>) -> Verdict {
        let (rows, name) = (&page.deliveries, &browse.queue);
        demand!(rows.len() <= browse.limit, "{} messages are shown, asked for {}", rows.len(), browse.limit);
        demand!(page.contents == browse.contents, "contents are shown: {}", page.contents);
        let contents = if page.contents { rows.len() } else { 0 };
        demand!(answered.contents.len() == contents, "{} contents are shown", answered.contents.len());
        demand!(
            within(page.at, (answered.submitted.stamp, answered.stamp)),
            "a page is shown as of {:?}, not between {:?} and {:?}",
            page.at,
            answered.submitted.stamp,
            answered.stamp
        );
        let most = self.settings.browse_bytes;
        let bytes: usize = answered.contents.iter().map(|content| content.held_bytes()).sum();
        let bytes = u64::try_from(bytes).unwrap_or(u64::MAX);
        demand!(
            rows.len() <= 1 || bytes <= most,
            "{bytes} bytes of messages are shown at once, limit {most}"
        );
        check_places(browse, page)?;
        if !self.name_is_stable(name, answered.submitted.index) {
            return Ok(());
        }
        let Some(&number) = self.names.get(name) else {
            return Err(Breach(format!("messages of {name} are shown, which is not there")));
        };
        if !self.is_group(number) {
            self.check_complete(number, browse, page, answered)?;
        }
        for (index, row) in rows.iter().enumerate() {
            self.seen(number, row, answered.contents.get(index), answered)?;
        }
        Ok(())
    }

    fn is_group(&self, number: QueueNumber) -> bool {
        self.queues.get(&number).is_some_and(|queue| matches!(queue.role, Role::Group { .. }))
    }

    /// Checks that the page omits no message that certainly belongs on it.
    fn check_complete(
        &self,
        number: QueueNumber,
        browse: &Browse,
        page: &Browsed,
        answered: &Answered<'_>,
    ) -> Verdict {
        let shown: BTreeSet<_> = page.deliveries.iter().map(DeliveryRow::message_id).collect();
        let is_log = self.queues.get(&number).is_some_and(|queue| queue.role.is_log());
        let whole = browse.after.is_none() && page.next.is_none();
        let own = |one: &&Message| one.queue == number && self.is_certain(one, number, answered);
        for message in self.messages.values().filter(own) {
            let Some(place) = place_of(message, browse.state) else { continue };
            let taken_out = browse.contents && self.may_be_taken_out(message, answered);
            // In a log, its position is an offset that clients never see.
            if is_log {
                let left_out = whole && !taken_out && !shown.contains(&message.id);
                demand!(!left_out, "{} is {:?} and is left out of a whole log", message.id, browse.state);
                continue;
            }
            let in_time = match place {
                Cursor::Ready(_) => true,
                Cursor::Due(key) => {
                    browse.from.is_none_or(|from| key.due_at >= from)
                        && browse.until.is_none_or(|until| key.due_at < until)
                }
            };
            let on_page = in_time
                && browse.after.is_none_or(|after| place > after)
                && page.next.is_none_or(|next| place <= next);
            demand!(
                !on_page || shown.contains(&message.id) || taken_out,
                "{} is {:?} and is left out of a page",
                message.id,
                browse.state
            );
        }
        Ok(())
    }
}

/// Returns a message's position in a state's index, if it is certainly in that state.
fn place_of(message: &Message, state: DeliveryState) -> Option<Cursor> {
    let sequence = message.id.sequence;
    match state {
        DeliveryState::Dead => Some(Cursor::Due(DueKey { due_at: message.dead_at?, sequence })),
        DeliveryState::Ready => {
            let untouched = message.dead_at.is_none() && !message.moved && !message.revived;
            (untouched && message.was_ready_at_once()).then(|| {
                Cursor::Ready(ReadyKey {
                    priority_descending: -i64::from(message.priority),
                    retried: false,
                    order_at: message.id.sent_at,
                    sequence,
                })
            })
        }
        _ => None,
    }
}

/// Checks that a page's rows have the requested state, order and range.
fn check_places(browse: &Browse, page: &Browsed) -> Verdict {
    let mut last = browse.after;
    for row in &page.deliveries {
        let (id, place) = (row.message_id(), Cursor::of(row));
        demand!(row.state == browse.state, "{id} is shown among {:?} as {:?}", browse.state, row.state);
        demand!(last.is_none_or(|last| place > last), "{id} is shown out of order");
        let in_time = browse.from.is_none_or(|from: Timestamp| row.due_at >= from)
            && browse.until.is_none_or(|until| row.due_at < until);
        demand!(
            in_time,
            "{id} of {:?} is shown, asked from {:?} until {:?}",
            row.due_at,
            browse.from,
            browse.until
        );
        last = Some(place);
    }
    let Some(next) = page.next else { return Ok(()) };
    // Messages deleted while their contents were read are dropped from the page, possibly all of them.
    let whole = !page.contents;
    demand!(last.is_none_or(|last| last <= next), "a page ends before its last message");
    demand!(browse.after.is_none_or(|after| after < next), "a page leads back to where it began");
    demand!(!whole || last == Some(next), "a page ends behind its last message");
    demand!(!whole || page.deliveries.len() == browse.limit, "a short page says that there is more");
    Ok(())
}

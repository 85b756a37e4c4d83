//! Makes dead letters ready again in the same queue or group (replay).
//!
//! A replayed queue message gets at least a minute to live, so that it does not expire before it can be delivered.
//! A queue whose spec names a dead-letter queue cannot be replayed, even if that queue was force-deleted.
//!
//! Validation order: queue, dead-letter policy, message count.

use std::collections::BTreeSet;

use crate::apply::Stop;
use crate::id::MessageId;
use crate::outcome::{Outcome, Rejection};
use crate::queue::retry::reset_attempts;
use crate::queue::spec::AtLimit;
use crate::queue::{DeliveryRow, DeliveryState, Revive};
use crate::stamp::Stamp;
use crate::state::Core;
use crate::time::Timestamp;
use crate::{limits, planted};

impl Core {
    pub(crate) fn revive(&mut self, revive: &Revive, stamp: &Stamp) -> Result<Outcome, Stop> {
        let number = self.existing_reader(&revive.queue)?;
        self.refuse_job_queue(&revive.queue)?;
        let Some(queue) = self.queues.get(&number) else { return Ok(nothing()) };
        if let AtLimit::MoveTo { queue: to, .. } = &queue.row.spec.at_limit {
            let queue = revive.queue.clone();
            let to = to.clone();
            return Err(Rejection::DeadLettersElsewhere { queue, to }.into());
        }
        check_messages(&revive.messages)?;
        self.demand_messages(&revive.messages)?;
        self.demand_progress(number, &revive.messages)?;
        let mut revived = Vec::new();
        let mut skipped = Vec::new();
        for message in distinct(&revive.messages) {
            let row = self.shown_to(number, message, stamp.now);
            if let Some(row) = row.filter(|row| row.state == DeliveryState::Dead).cloned() {
                self.revive_row(row, stamp.now);
                revived.push(message);
            } else {
                skipped.push(message);
            }
        }
        Ok(Outcome::Revived { revived, skipped })
    }

    pub(crate) fn revive_row(&mut self, mut row: DeliveryRow, now: Timestamp) {
        let before = row.entered;
        let entered = self.enter_again(&row);
        let Some(queue) = self.queues.get(&row.queue) else { return };
        reset_attempts(&mut row, &queue.row.spec, entered, now);
        if planted!(ReviveKeepsEntered) {
            row.entered = before;
        }
        row.dead_letter = None;
        if !row.is_progress() {
            row.expires_at = row.expires_at.max(now.plus(limits::RETENTION_MIN));
        }
        self.note_restarted(&row);
        self.write_row(row);
    }
}

fn nothing() -> Outcome {
    Outcome::Revived { revived: Vec::new(), skipped: Vec::new() }
}

/// Checks that the number of messages is within the limit for one commit.
pub(super) fn check_messages(messages: &[MessageId]) -> Result<(), Rejection> {
    if messages.len() <= limits::MOVE_MESSAGES_MAX {
        return Ok(());
    }
    let limit = format!("at most {}", limits::MOVE_MESSAGES_MAX);
    Err(Rejection::out_of_range("message_ids", messages.len(), limit))
}

/// Iterates over the distinct messages, in order of first occurrence.
pub(super) fn distinct(messages: &[MessageId]) -> impl Iterator<Item = MessageId> + '_ {
    let mut seen = BTreeSet::new();
    messages.iter().copied().filter(move |message| seen.insert(*message))
}

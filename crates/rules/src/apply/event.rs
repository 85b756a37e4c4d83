//! Dispatches each [`EventCommand`], under its idempotency key if it has one.

use crate::apply::idempotency::{call_key, check_key, window_max};
use crate::apply::{Needs, Stop};
use crate::change::RowKey;
use crate::command::Idempotency;
use crate::event::{EventCommand, EventOutcome, EventRejection};
use crate::remembered::Remembered;
use crate::row::DedupRow;
use crate::stamp::Stamp;
use crate::state::Core;

impl Core {
    /// Applies one event command at the time of `stamp`.
    ///
    /// # Errors
    /// [`Needs`], with nothing changed, if required rows are not cached.
    pub fn apply_event(&mut self, command: &EventCommand, stamp: &Stamp) -> Result<EventOutcome, Needs> {
        self.set_stamp(stamp);
        let done = match idempotency_of(command) {
            Some(idempotency) => self.dispatch_event_once(command, idempotency, stamp),
            None => self.dispatch_event(command, stamp),
        };
        self.serve_changed_queues(stamp);
        match done {
            Ok(outcome) => Ok(outcome),
            Err(Stop::Rejected(rejection)) => Ok(EventRejection::Common(rejection).into()),
            Err(Stop::Needs(keys)) => Err(Needs(keys)),
        }
    }

    /// The equivalent of [`Core::needed`] for event commands.
    #[must_use]
    pub fn needed_for_event(&self, command: &EventCommand) -> Vec<RowKey> {
        match command {
            EventCommand::Locate(message) => self.rows_of(std::iter::once(message)).collect(),
            EventCommand::Publish(publish) => self.rows_of_publish(publish),
            _ => idempotency_of(command).map(call_key).map(RowKey::Dedup).into_iter().collect(),
        }
    }

    /// The equivalent of [`Core::missing`] for event commands.
    #[must_use]
    pub fn missing_for_event(&self, command: &EventCommand) -> Vec<RowKey> {
        self.needed_for_event(command).into_iter().filter(|key| self.lacks(key)).collect()
    }

    fn dispatch_event(&mut self, command: &EventCommand, stamp: &Stamp) -> Result<EventOutcome, Stop> {
        match command {
            EventCommand::DeleteSubscription(delete) => self.delete_subscription(delete),
            EventCommand::GetSubscription(id) => Ok(self.get_subscription(id)),
            EventCommand::ListSubscriptions => Ok(self.list_subscriptions()),
            EventCommand::Locate(message) => self.locate(*message, stamp),
            EventCommand::Publish(publish) => self.publish(publish, stamp),
            EventCommand::PutSubscription(put) => self.put_subscription(put, stamp),
        }
    }

    fn dispatch_event_once(
        &mut self,
        command: &EventCommand,
        idempotency: &Idempotency,
        stamp: &Stamp,
    ) -> Result<EventOutcome, Stop> {
        check_key(&idempotency.key)?;
        let key = call_key(idempotency);
        if let Some(row) = self.remembered(&key, idempotency.digest, stamp)? {
            return Ok(EventOutcome::Repeated(Box::new(match &row.answer {
                Remembered::Subscription(view) => EventOutcome::Subscription(view.clone()),
                _ => EventOutcome::Deleted,
            })));
        }
        let outcome = self.dispatch_event(command, stamp)?;
        let answer = match &outcome {
            EventOutcome::Deleted => Remembered::Done,
            EventOutcome::Subscription(view) => Remembered::Subscription(view.clone()),
            _ => return Ok(outcome),
        };
        let expires_at = self.jump.keep_until(stamp.now.plus(window_max(&key.key)));
        self.remember(DedupRow { key, digest: idempotency.digest, answer, expires_at });
        Ok(outcome)
    }
}

/// Returns the command's idempotency key. A validate-only command neither uses up its key nor replays an
/// earlier response.
fn idempotency_of(command: &EventCommand) -> Option<&Idempotency> {
    match command {
        EventCommand::DeleteSubscription(delete) if !delete.validate_only => delete.idempotency.as_ref(),
        EventCommand::PutSubscription(put) if !put.validate_only => put.idempotency.as_ref(),
        _ => None,
    }
}

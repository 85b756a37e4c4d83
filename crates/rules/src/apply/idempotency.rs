//! Idempotent calls: a repeated key returns the first response until the key expires. The response is stored in the same
//! commit as the call's effects.

use std::time::Duration;

use crate::apply::Stop;
use crate::change::RowKey;
use crate::command::{Command, Idempotency, WaiterId};
use crate::outcome::{Outcome, Rejection};
use crate::queue::FinishUpload;
use crate::remembered::{Remembered, SentIds};
use crate::row::{DedupKey, DedupRow};
use crate::stamp::Stamp;
use crate::state::Core;
use crate::{limits, planted};

/// Returns the deduplication key of a call other than a send.
pub(crate) fn call_key(idempotency: &Idempotency) -> DedupKey {
    DedupKey { queue: None, key: idempotency.key.clone() }
}

/// Returns the longest time for which a key is kept.
pub(crate) fn window_max(key: &str) -> Duration {
    if key.starts_with(limits::RETRY_KEY_PREFIX) || key.starts_with(limits::WORKER_KEY_PREFIX) {
        limits::RETRY_KEY_WINDOW
    } else {
        limits::IDEMPOTENCY_WINDOW_MAX
    }
}

/// Returns the response to store under the key of a call, and how long it is kept.
fn record_of(key: &str, command: &Command, outcome: &Outcome) -> Option<(Remembered, Duration)> {
    match (command, outcome) {
        (Command::Send(send) | Command::FinishUpload(FinishUpload { send, .. }), Outcome::Sent(sent))
            if key.starts_with(limits::SEND_ID_PREFIX) =>
        {
            let message = send.messages.first()?;
            let life = message.delay.unwrap_or_default() + message.time_to_live.unwrap_or_default();
            Some((Remembered::Sent(SentIds::single(*sent.ids.first()?)), life + window_max(key)))
        }
        _ => Some((Remembered::of(command, outcome)?, window_max(key))),
    }
}

impl Core {
    pub(crate) fn once(
        &mut self,
        idempotency: &Idempotency,
        command: &Command,
        stamp: &Stamp,
    ) -> Result<Outcome, Stop> {
        check_key(&idempotency.key)?;
        if command.waits() || command.is_task() || matches!(command, Command::LeaseMessage(_)) {
            // These calls may wait, and what they grant cannot be given to two clients.
            let limit = "no key on a call that waits";
            return Err(Rejection::out_of_range("idempotency-key", &idempotency.key, limit).into());
        }
        let key = call_key(idempotency);
        if let Some(row) = self.remembered(&key, idempotency.digest, stamp)? {
            return Ok(Outcome::Repeated(Box::new(row.answer.outcome())));
        }
        let outcome = self.dispatch(WaiterId(0), command, stamp)?;
        if let Some((answer, window)) = record_of(&key.key, command, &outcome) {
            let expires_at = self.jump.keep_until(stamp.now.plus(window));
            self.remember(DedupRow { key, digest: idempotency.digest, answer, expires_at });
        }
        Ok(outcome)
    }

    /// Returns the response stored under a key, or `None` if the key is unused. Rejects a key that was used
    /// for a different call. A send from SQL has no digest, so it always counts as different.
    pub(crate) fn remembered(
        &self,
        key: &DedupKey,
        digest: u128,
        stamp: &Stamp,
    ) -> Result<Option<&DedupRow>, Stop> {
        let row = self.remembered_under(key, stamp)?;
        if row.is_some_and(|row| row.digest != digest) {
            return Err(Rejection::IdempotencyKeyReused { key: key.key.clone() }.into());
        }
        Ok(row)
    }

    /// Returns the response stored under a key without comparing digests, or `None` if the key is unused.
    pub(crate) fn remembered_under(&self, key: &DedupKey, stamp: &Stamp) -> Result<Option<&DedupRow>, Stop> {
        let Some(resident) = self.dedup.get(key) else {
            return Err(Stop::Needs(vec![RowKey::Dedup(key.clone())]));
        };
        if let Some(row) = resident.row.as_ref().filter(|row| row.expires_at > stamp.now) {
            return Ok(Some(row));
        }
        let limit = self.settings.dedup_keys;
        if resident.row.is_none() && key.is_counted() && self.environment.dedup_count >= limit {
            return Err(Rejection::DedupLimit { limit }.into());
        }
        Ok(None)
    }

    /// Stores a response. Its key must be cached and unused.
    pub(crate) fn remember(&mut self, row: DedupRow) {
        if row.key.queue.is_none() && planted!(CallRowLost) {
            return;
        }
        let replaces = self.dedup.get(&row.key).is_some_and(|resident| resident.row.is_some());
        if !replaces && row.key.is_counted() {
            self.environment.dedup_count += 1;
        }
        let commit = self.next_commit();
        self.sweeps.note_dedup_expiry(row.expires_at, commit);
        self.touch_dedup(row.key.clone(), Some(row));
    }
}

/// Validates the length of an idempotency key.
pub(crate) fn check_key(key: &str) -> Result<(), Rejection> {
    let length = key.len();
    if (1..=limits::IDEMPOTENCY_KEY_BYTES_MAX).contains(&length) {
        return Ok(());
    }
    let limit = format!("1 to {} bytes", limits::IDEMPOTENCY_KEY_BYTES_MAX);
    Err(Rejection::out_of_range("idempotency-key", length, limit))
}

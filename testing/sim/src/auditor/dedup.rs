//! Checks idempotency keys on sends: within the window, a repeat returns the first response and sends nothing.

use std::time::Duration;

use millpond_rules::id::MessageId;
use millpond_rules::limits::{IDEMPOTENCY_WINDOW_MAX, RETRY_KEY_PREFIX, RETRY_KEY_WINDOW};
use millpond_rules::queue::spec::QueueSpec;
use millpond_rules::queue::{Send, Sent};
use millpond_rules::time::Timestamp;

use crate::auditor::{Answered, Auditor, Breach, Verdict, demand};

/// A send whose idempotency key is stored.
#[derive(Clone, Debug)]
pub struct Remembered {
    /// The digest of the send.
    pub digest: u128,
    /// The IDs in the first response, if it arrived.
    pub ids: Option<Vec<MessageId>>,
    /// When the key expires.
    pub expires_at: Timestamp,
}

/// Returns the longest time for which a key is kept.
pub(super) fn window_of(key: &str) -> Duration {
    if key.starts_with(RETRY_KEY_PREFIX) { RETRY_KEY_WINDOW } else { IDEMPOTENCY_WINDOW_MAX }
}

/// Returns when a queue forgets a key.
pub(super) fn remembered_until(spec: &QueueSpec, key: &str, sent_at: Timestamp) -> Timestamp {
    sent_at.plus(spec.retention.unwrap_or(Duration::MAX).min(window_of(key)))
}

/// Returns the shortest lifetime of a send's messages, which limits how long a topic keeps its key.
fn shortest_life(send: &Send) -> Duration {
    let lives = send.messages.iter().filter_map(|message| message.time_to_live);
    lives.min().unwrap_or(IDEMPOTENCY_WINDOW_MAX)
}

impl Auditor {
    /// Checks and records a send's response, alone or as part of a settle.
    pub fn send_answered(&mut self, send: &Send, sent: &Sent, answered: &Answered<'_>) -> Verdict {
        demand!(!self.space_low, "a send was taken although there is no room");
        let Some(queue) = self.queue(&send.queue) else {
            return Err(Breach(format!("a send to {} was taken, which is not there", send.queue)));
        };
        let Some(idempotency) = &send.idempotency else {
            demand!(!sent.repeated, "a send without a key was answered as repeated");
            self.sent(send, &sent.ids, answered)?;
            return self.check_quotas(answered);
        };
        let name = (queue.number, idempotency.key.clone());
        let known = self.dedup.get(&name);
        if sent.repeated {
            let Some(known) = known else {
                return Err(Breach(format!("key {} was answered as repeated, but is new", idempotency.key)));
            };
            demand!(known.digest == idempotency.digest, "key {} stands for two sends", idempotency.key);
            demand!(
                known.ids.as_ref().is_none_or(|ids| *ids == sent.ids),
                "key {} was answered with other ids than before",
                idempotency.key
            );
            demand!(
                known.expires_at > answered.submitted.stamp,
                "key {} was remembered beyond its window",
                idempotency.key
            );
            return Ok(());
        }
        demand!(
            known.is_none_or(|known| known.expires_at <= answered.stamp),
            "key {} of queue {} was sent twice within its window",
            idempotency.key,
            send.queue
        );
        let sent_at = sent.ids.first().map_or(Timestamp::ZERO, |id| id.sent_at);
        let by_queue = remembered_until(&queue.spec, &idempotency.key, sent_at);
        let by_messages = sent_at.plus(shortest_life(send));
        let expires_at = if queue.role.is_log() { by_queue.min(by_messages) } else { by_queue };
        let remembered = Remembered { digest: idempotency.digest, ids: Some(sent.ids.clone()), expires_at };
        self.dedup.insert(name, remembered);
        self.sent(send, &sent.ids, answered)?;
        self.check_quotas(answered)
    }

    /// Returns whether a key may be rejected as belonging to a different send.
    pub fn key_reused(&self, send: &Send, answered: &Answered<'_>) -> bool {
        let Some(idempotency) = &send.idempotency else { return false };
        let Some(queue) = self.queue(&send.queue) else { return false };
        let known = self.dedup.get(&(queue.number, idempotency.key.clone()));
        known.is_some_and(|known| {
            known.digest != idempotency.digest && known.expires_at > answered.submitted.stamp
        })
    }

    /// Returns whether the number of stored keys may have reached `limit`.
    #[must_use]
    pub fn keys_may_be_full(&self, limit: u64) -> bool {
        u64::try_from(self.dedup.len() + self.calls.len()).is_ok_and(|known| known >= limit)
    }
}

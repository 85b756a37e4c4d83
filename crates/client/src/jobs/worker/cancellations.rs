//! Passes the cancellations that a watch reports to their attempts. A notice can overtake the response of the
//! fetch that leased its job, so one without an attempt is kept until that fetch must have ended.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::Deserialize;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::call::RESPONSE_TIMEOUT;
use crate::combine::lock;
use crate::wire;

/// How long a notice without an attempt is kept.
const EARLY_RETENTION: Duration = RESPONSE_TIMEOUT.saturating_mul(2);

/// The identity of an attempt. The copies of a published job share an ID, so it includes the queue.
#[derive(Clone, PartialEq, Eq, Hash, Deserialize)]
pub(super) struct AttemptKey {
    pub(super) queue: String,
    pub(super) id: String,
    #[serde(with = "wire::number")]
    pub(super) lease_generation: u64,
}

/// The server's notice that a job was cancelled.
#[derive(Deserialize)]
pub(super) struct Notice {
    number: u64,
    #[serde(flatten)]
    attempt: AttemptKey,
}

#[derive(Clone, Default)]
pub(super) struct Cancellations(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    last_number: u64,
    running: HashMap<AttemptKey, CancellationToken>,
    early: HashMap<AttemptKey, Instant>,
}

impl Cancellations {
    /// Returns the number with which a watch acknowledges the notices so far.
    pub(super) fn last_number(&self) -> u64 {
        lock(&self.0).last_number
    }

    pub(super) fn deliver(&self, notices: Vec<Notice>) {
        let (mut state, now) = (lock(&self.0), Instant::now());
        state.early.retain(|_, kept_until| *kept_until > now);
        for Notice { number, attempt } in notices {
            state.last_number = state.last_number.max(number);
            match state.running.get(&attempt) {
                Some(token) => token.cancel(),
                None => _ = state.early.insert(attempt, now + EARLY_RETENTION),
            }
        }
    }

    pub(super) fn subscribe(&self, attempt: AttemptKey) -> Subscription {
        let (mut state, token) = (lock(&self.0), CancellationToken::new());
        if state.early.remove(&attempt).is_some() {
            token.cancel();
        }
        state.running.insert(attempt.clone(), token.clone());
        Subscription { token, attempt, cancellations: self.clone() }
    }
}

/// One attempt's interest in the cancellation of its job. Dropping it ends that.
pub(super) struct Subscription {
    pub(super) token: CancellationToken,
    attempt: AttemptKey,
    cancellations: Cancellations,
}

impl Drop for Subscription {
    fn drop(&mut self) {
        lock(&self.cancellations.0).running.remove(&self.attempt);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_notice_that_overtakes_its_fetch_cancels_only_that_attempt() {
        let key = |queue: &str, lease_generation| AttemptKey {
            queue: queue.into(),
            id: "j".into(),
            lease_generation,
        };
        let all = Cancellations::default();
        all.deliver([1, 2].map(|number| Notice { number, attempt: key("q", number) }).into());
        let cancelled =
            [key("q", 3), key("other", 1), key("q", 1)].map(|key| all.subscribe(key).token.is_cancelled());
        assert_eq!((cancelled, all.last_number()), ([false, false, true], 2));
        tokio::time::advance(EARLY_RETENTION).await;
        all.deliver(Vec::new());
        let state = lock(&all.0);
        assert!(state.early.is_empty() && state.running.is_empty());
    }
}

//! Passes the cancellations that a watch reports to their attempts. A notice can overtake the response of the
//! fetch that leased its job, so one without an attempt is kept until that fetch must have ended.
//!
//! An attempt is stopping from the end of its lease until it is over. Watches list such attempts, and the server
//! starts nothing in their place meanwhile.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::Deserialize;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::call::RESPONSE_TIMEOUT;
use crate::combine::lock;
use crate::wire;

/// How long a notice without an attempt is kept.
const EARLY_RETENTION: Duration = RESPONSE_TIMEOUT.saturating_mul(2);
/// The server's limit on the stopping jobs of one queue in a watch.
const STOPPING_MAX: usize = 1_000;
/// How long an attempt that has given up its slot is still listed. The server holds its place no longer.
const LISTED_WITHOUT_SLOT: Duration = Duration::from_secs(30);

/// The identity of an attempt. The copies of a published job share an ID, so it includes the queue.
#[derive(Clone, PartialEq, Eq, Hash, Deserialize)]
pub(super) struct AttemptKey {
    pub(super) queue: String,
    pub(super) id: String,
    #[serde(with = "wire::number")]
    pub(super) lease_generation: u64,
}

/// The server's notice that another client has cancelled, deleted, failed or released a job.
#[derive(Deserialize)]
pub(super) struct Notice {
    number: u64,
    #[serde(flatten)]
    attempt: AttemptKey,
}

#[derive(Clone)]
pub(super) struct Cancellations(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    last_number: u64,
    running: HashMap<AttemptKey, Running>,
    /// The running attempts whose leases have ended, with their workers' keys.
    stopping: HashMap<AttemptKey, u64>,
    early: HashMap<AttemptKey, Instant>,
    /// Asks for a new watch when `stopping` changes.
    changed: Arc<Notify>,
}

struct Running {
    worker_key: u64,
    token: CancellationToken,
    listed_until: Option<Instant>,
}

impl State {
    fn is_listed(&self, attempt: &AttemptKey) -> bool {
        let until = self.running.get(attempt).and_then(|running| running.listed_until);
        until.is_none_or(|until| Instant::now() < until)
    }

    fn end_lease(&mut self, attempt: &AttemptKey) {
        let Some(running) = self.running.get(attempt) else { return };
        running.token.cancel();
        if self.stopping.insert(attempt.clone(), running.worker_key).is_none() {
            self.changed.notify_one();
        }
    }
}

impl Cancellations {
    pub(super) fn new(changed: Arc<Notify>) -> Self {
        Self(Arc::new(Mutex::new(State { changed, ..State::default() })))
    }

    /// Returns the IDs of one worker's stopping jobs.
    pub(super) fn stopping(&self, worker_key: u64) -> Vec<String> {
        let state = lock(&self.0);
        let own =
            state.stopping.iter().filter(|(attempt, key)| **key == worker_key && state.is_listed(attempt));
        // A job that was released can be stopping under two leases.
        let ids: BTreeSet<&String> = own.map(|(attempt, _)| &attempt.id).collect();
        ids.into_iter().take(STOPPING_MAX).cloned().collect()
    }

    /// Returns the number with which a watch acknowledges the notices so far.
    pub(super) fn last_number(&self) -> u64 {
        lock(&self.0).last_number
    }

    pub(super) fn deliver(&self, notices: Vec<Notice>) {
        let (mut state, now) = (lock(&self.0), Instant::now());
        state.early.retain(|_, kept_until| *kept_until > now);
        for Notice { number, attempt } in notices {
            state.last_number = state.last_number.max(number);
            match state.running.contains_key(&attempt) {
                true => state.end_lease(&attempt),
                false => _ = state.early.insert(attempt, now + EARLY_RETENTION),
            }
        }
    }

    pub(super) fn subscribe(&self, worker_key: u64, attempt: AttemptKey) -> Subscription {
        let (mut state, token) = (lock(&self.0), CancellationToken::new());
        if state.early.remove(&attempt).is_some() {
            token.cancel();
        }
        state
            .running
            .insert(attempt.clone(), Running { worker_key, token: token.clone(), listed_until: None });
        Subscription { token, attempt, cancellations: self.clone() }
    }
}

/// One attempt's interest in the end of its lease. The attempt is over when this is dropped.
pub(super) struct Subscription {
    pub(super) token: CancellationToken,
    attempt: AttemptKey,
    cancellations: Cancellations,
}

impl Subscription {
    /// Cancels the token and lists the attempt as stopping, as a notice does.
    pub(super) fn end_lease(&self) {
        lock(&self.cancellations.0).end_lease(&self.attempt);
    }

    /// Ends the lease of a handler that cannot be dropped, and limits how long watches list it.
    pub(super) fn give_up_slot(&self) {
        let mut state = lock(&self.cancellations.0);
        state.end_lease(&self.attempt);
        if let Some(running) = state.running.get_mut(&self.attempt) {
            running.listed_until = Some(Instant::now() + LISTED_WITHOUT_SLOT);
        }
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let mut state = lock(&self.cancellations.0);
        state.running.remove(&self.attempt);
        if state.stopping.remove(&self.attempt).is_some() {
            state.changed.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(queue: &str, lease_generation: u64) -> AttemptKey {
        AttemptKey { queue: queue.into(), id: "j".into(), lease_generation }
    }

    #[test]
    fn a_job_is_stopping_while_any_of_its_attempts_runs_without_a_lease() {
        let all = Cancellations::new(Arc::default());
        let (first, second) = (all.subscribe(7, key("q", 1)), all.subscribe(7, key("q", 2)));
        assert!(all.stopping(7).is_empty());
        all.deliver(vec![Notice { number: 1, attempt: key("q", 1) }]);
        assert!(first.token.is_cancelled() && !second.token.is_cancelled());
        second.end_lease();
        assert!(all.stopping(7) == ["j"] && all.stopping(8).is_empty());
        drop(first);
        assert_eq!(all.stopping(7), ["j"]);
        drop(second);
        assert!(all.stopping(7).is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn an_attempt_without_a_slot_is_listed_for_a_limited_time() {
        let all = Cancellations::new(Arc::default());
        let (blocked, cleaning_up) = (all.subscribe(7, key("q", 1)), all.subscribe(8, key("q", 2)));
        blocked.give_up_slot();
        cleaning_up.end_lease();
        assert_eq!(all.stopping(7), ["j"]);
        tokio::time::advance(LISTED_WITHOUT_SLOT).await;
        assert!(all.stopping(7).is_empty() && all.stopping(8) == ["j"]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_notice_that_overtakes_its_fetch_cancels_only_that_attempt() {
        let all = Cancellations::new(Arc::default());
        all.deliver([1, 2].map(|number| Notice { number, attempt: key("q", number) }).into());
        let cancelled =
            [key("q", 3), key("other", 1), key("q", 1)].map(|key| all.subscribe(7, key).token.is_cancelled());
        assert_eq!((cancelled, all.last_number()), ([false, false, true], 2));
        tokio::time::advance(EARLY_RETENTION).await;
        all.deliver(Vec::new());
        let state = lock(&all.0);
        assert!(state.early.is_empty() && state.running.is_empty());
    }
}

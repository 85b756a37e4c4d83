//! Tracks an environment's pushes in flight, to make their acks cheaper.
//!
//! Each handler acks in its own request, so acks that arrive a millisecond apart would each get a commit. While many
//! pushes are in flight, an ack waits briefly for others. A push that was acked needs no command when it ends.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use millpond_rules::queue::LeaseRef;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The first waiting ack waits for at most this fraction of its push's duration. The others are released with it.
const DURATION_SHARE: u32 = 8;
/// The timer's resolution, and the longest wait.
const WAIT_MIN: Duration = Duration::from_millis(1);
const WAIT_MAX: Duration = Duration::from_millis(5);
/// Waiting acks are released as soon as they make up this fraction of the pushes in flight.
const PUSHES_SHARE: usize = 4;

#[derive(Default)]
pub(crate) struct Acks {
    state: Mutex<State>,
    released: Notify,
}

#[derive(Default)]
struct State {
    /// When each push began, or `None` once it is acked.
    pushes: BTreeMap<LeaseRef, Option<Instant>>,
    waiting: usize,
}

/// A push in flight.
pub(crate) struct Tracked<'a>(&'a Acks, LeaseRef);

/// Releases the waiting acks when dropped, so that a cancelled request cannot strand them.
struct Release<'a>(&'a Acks);

impl Acks {
    pub(crate) fn track(&self, lease: LeaseRef) -> Tracked<'_> {
        self.state().pushes.insert(lease, Some(Instant::now()));
        Tracked(self, lease)
    }

    pub(crate) async fn gather(&self, lease: LeaseRef) {
        let (released, wait, waiting, wanted) = {
            let mut state = self.state();
            let Some(Some(began)) = state.pushes.get(&lease) else { return };
            let wait = (began.elapsed() / DURATION_SHARE).min(WAIT_MAX);
            if wait < WAIT_MIN {
                return;
            }
            state.waiting += 1;
            (self.released.notified(), wait, state.waiting, state.pushes.len() / PUSHES_SHARE)
        };
        if waiting >= wanted {
            drop(Release(self));
        } else if waiting == 1 {
            let _release = Release(self);
            let _ = tokio::time::timeout(wait, released).await;
        } else {
            released.await;
        }
    }

    pub(crate) fn note_acked(&self, lease: LeaseRef) {
        if let Some(began) = self.state().pushes.get_mut(&lease) {
            *began = None;
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Tracked<'_> {
    pub(crate) fn is_acked(&self) -> bool {
        self.0.state().pushes.get(&self.1) == Some(&None)
    }
}

impl Drop for Tracked<'_> {
    fn drop(&mut self) {
        self.0.state().pushes.remove(&self.1);
    }
}

impl Drop for Release<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state();
        state.waiting = 0;
        self.0.released.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use std::pin::Pin;
    use std::task::{Context, Waker};

    use millpond_rules::id::{LeaseGeneration, MessageId, Sequence};
    use millpond_rules::time::Timestamp;
    use tokio::time::advance;

    use super::*;

    fn lease(number: u64) -> LeaseRef {
        let message = MessageId { sent_at: Timestamp::ZERO, sequence: Sequence(number), nonce: 0 };
        LeaseRef { delivery: Sequence(number), message, generation: LeaseGeneration(1) }
    }

    fn waits(ack: &mut Pin<Box<impl Future>>) -> bool {
        ack.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending()
    }

    #[tokio::test(start_paused = true)]
    async fn an_ack_does_not_wait_for_a_short_push_or_for_a_few() {
        let acks = Acks::default();
        let ack = |number| Box::pin(acks.gather(lease(number)));
        let mut pushes: Vec<_> = (0..12).map(|number| acks.track(lease(number))).collect();
        assert!(!waits(&mut ack(0)));
        advance(Duration::from_secs(1)).await;
        assert!(!waits(&mut ack(99)));
        pushes.truncate(7);
        assert!(!waits(&mut ack(0)));
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_acks_are_released_by_count_timeout_or_cancellation_of_the_first() {
        let acks = Acks::default();
        let ack = |number| Box::pin(acks.gather(lease(number)));
        let _pushes: Vec<_> = (0..12).map(|number| acks.track(lease(number))).collect();
        advance(Duration::from_secs(1)).await;
        for cause in ["enough", "time", "cancelled"] {
            let (mut first, mut second) = (ack(0), ack(1));
            assert!(waits(&mut first) && waits(&mut second), "{cause}");
            match cause {
                "enough" => assert!(!waits(&mut ack(2)) && !waits(&mut first)),
                "time" => {
                    advance(WAIT_MAX + WAIT_MIN).await;
                    assert!(!waits(&mut first));
                }
                _ => drop(first),
            }
            assert!(!waits(&mut second), "{cause}");
        }
    }

    #[test]
    fn only_the_acked_push_is_marked_and_nothing_outlives_it() {
        let acks = Acks::default();
        let pushes = [acks.track(lease(0)), acks.track(lease(1))];
        acks.note_acked(lease(1));
        acks.note_acked(lease(2));
        assert_eq!(pushes.map(|push| push.is_acked()), [false, true]);
        assert!(acks.state().pushes.is_empty());
    }
}

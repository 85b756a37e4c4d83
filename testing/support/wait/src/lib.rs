//! Waits for a condition in tests. Sleeping between polls leaves the CPU to the code under test and to other tests.

use std::time::{Duration, Instant};

/// How long a test waits for something that must happen. Only a hang reaches it, however slow the machine is.
pub const DEADLINE: Duration = Duration::from_secs(120);

const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(25);

/// Chooses the size of a long test: `full` if `MILLPOND_SOAK` is set, as in `make soak`, and otherwise `short`.
pub fn short_or_full<T>(short: T, full: T) -> T {
    if std::env::var_os("MILLPOND_SOAK").is_some() { full } else { short }
}

/// The result of one poll: `true` or `Some` ends the wait.
pub trait Polled {
    /// The value that the wait returns.
    type Value;

    /// Returns `None` to keep waiting.
    fn ready(self) -> Option<Self::Value>;
}

impl Polled for bool {
    type Value = ();

    fn ready(self) -> Option<()> {
        self.then_some(())
    }
}

impl<T> Polled for Option<T> {
    type Value = T;

    fn ready(self) -> Self {
        self
    }
}

/// Calls `poll` until it returns `true` or `Some`.
///
/// # Panics
/// After [`DEADLINE`], with `what` in the message.
#[track_caller]
pub fn eventually<P: Polled>(what: &str, mut poll: impl FnMut() -> P) -> P::Value {
    let started = Instant::now();
    loop {
        if let Some(value) = poll().ready() {
            return value;
        }
        std::thread::sleep(next_pause(what, started.elapsed()));
    }
}

/// [`eventually`] for async tests. It sleeps on a blocking thread, so a paused Tokio clock does not advance.
///
/// # Panics
/// After [`DEADLINE`], with `what` in the message.
pub async fn eventually_async<P: Polled>(what: &str, mut poll: impl AsyncFnMut() -> P) -> P::Value {
    let started = Instant::now();
    loop {
        if let Some(value) = poll().await.ready() {
            return value;
        }
        let pause = next_pause(what, started.elapsed());
        tokio::task::spawn_blocking(move || std::thread::sleep(pause))
            .await
            .expect("sleeping does not panic");
    }
}

#[track_caller]
fn next_pause(what: &str, waited: Duration) -> Duration {
    assert!(waited < DEADLINE, "timed out after {DEADLINE:?} waiting until {what}");
    (waited / 4).clamp(PAUSE_MIN, PAUSE_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn returns_the_first_ready_value() {
        let mut polls = [None, None, Some(7), Some(8)].into_iter();
        assert_eq!(eventually("there is a value", || polls.next().flatten()), 7);
    }

    #[test]
    #[should_panic(expected = "waiting until the queue is empty")]
    fn names_the_condition_at_the_deadline() {
        next_pause("the queue is empty", DEADLINE);
    }
}

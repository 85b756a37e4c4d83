//! Commits a request's commands on the request's own thread, when its environment is idle.
//!
//! Other threads take over the runtime's tasks meanwhile, so a stalled store does not stop the server. No
//! timeout or cancellation can interrupt it, so this is for handlers that have nothing else to wait for.

use std::pin::pin;
use std::sync::OnceLock;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use millpond_runtime::{Round, Wait};
use tokio::runtime::{Handle, RuntimeFlavor};

use crate::app::App;

/// After I/O that took this long, the connection first checks whether its client has gone, which revokes the leases.
const UNWATCHED_MAX: Duration = Duration::from_millis(10);
/// How long the sockets and timers can go unpolled when I/O that should have been brief is not.
const RELIEVE_AFTER: Duration = Duration::from_millis(5);

/// Runs `calls`. The commands that they submit before they first wait share a round.
pub(crate) async fn in_place<F: Future>(app: &App, calls: F) -> F::Output {
    let mut calls = pin!(calls);
    // Polled without the task's waker, since a task that wakes itself also wakes another thread.
    let (output, round) = Round::gather(|| calls.as_mut().now_or_never());
    if let Some(output) = output {
        return output;
    }
    let begun = Instant::now();
    match Handle::current().runtime_flavor() {
        RuntimeFlavor::MultiThread => round.run_in_place(|wait, io| match wait {
            Wait::Brief if app.relief.request() => io(),
            Wait::Brief | Wait::Long => tokio::task::block_in_place(io),
        }),
        _ => drop(round),
    }
    if begun.elapsed() >= UNWATCHED_MAX {
        tokio::task::yield_now().await;
    }
    calls.await
}

/// Lets one async worker block without the thread switches of `block_in_place`. The other workers may all be asleep, with
/// none polling the sockets, so a thread wakes one a little later. It starts at the first request.
///
/// A task that has just yielded on the blocked worker cannot be stolen, and waits with it.
#[derive(Default)]
pub(crate) struct Relief(OnceLock<Option<SyncSender<()>>>);

impl Relief {
    /// Returns whether this worker may block.
    fn request(&self) -> bool {
        let Some(requests) = self.0.get_or_init(Self::start) else { return false };
        // If the channel is full, a wake-up is still to come.
        let _ = requests.try_send(());
        // No other worker can steal the task that this one woke last, until a newer task takes its place.
        tokio::spawn(async {});
        true
    }

    fn start() -> Option<SyncSender<()>> {
        let runtime = Handle::current();
        if runtime.metrics().num_workers() < 2 {
            return None;
        }
        let (requests, requested) = sync_channel(1);
        let started = std::thread::Builder::new().name("millpond-relief".to_owned()).spawn(move || {
            for () in requested {
                std::thread::sleep(RELIEVE_AFTER);
                runtime.spawn(async {});
            }
        });
        started.inspect_err(|error| tracing::warn!(%error, "cannot start a thread")).ok().map(|_| requests)
    }
}

#[cfg(test)]
mod tests {
    use millpond_test_wait::DEADLINE;
    use tokio::runtime::Builder;
    use tokio::time::sleep;

    use super::*;

    #[test]
    fn woken_tasks_and_timers_run_while_a_worker_is_blocked() {
        let runtime = Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        let blocking = runtime.spawn(async {
            let relief = Relief::default();
            for is_timer in [true, false].repeat(5) {
                let (done, is_done) = sync_channel(1);
                let (wake, woken) = tokio::sync::oneshot::channel();
                tokio::spawn(async move {
                    if is_timer {
                        sleep(RELIEVE_AFTER * 4).await
                    } else {
                        woken.await.unwrap()
                    }
                    done.send(()).unwrap();
                });
                // The worker that polls the timers resumes this task, while the other sleeps.
                sleep(RELIEVE_AFTER * 3).await;
                let _ = wake.send(());
                assert!(relief.request());
                is_done.recv_timeout(DEADLINE).unwrap();
            }
        });
        runtime.block_on(blocking).unwrap();
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn an_only_worker_may_not_block() {
        assert!(!Relief::default().request());
    }
}

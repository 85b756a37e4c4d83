//! Commits a request's commands on the request's own thread, when its environment is idle.
//!
//! The runtime moves its other tasks to another thread meanwhile, so a stalled store holds up only this connection. No
//! timeout or cancellation can interrupt it, so this is for handlers that have nothing else to wait for.

use std::pin::pin;
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use millpond_runtime::Round;
use tokio::runtime::{Handle, RuntimeFlavor};

/// After I/O that took this long, the connection first checks whether its client has gone, which revokes the leases.
const UNWATCHED_MAX: Duration = Duration::from_millis(10);

/// Runs `calls`. The commands that they submit before they first wait share a round.
pub(crate) async fn in_place<F: Future>(calls: F) -> F::Output {
    let mut calls = pin!(calls);
    // Polled without the task's waker, since a task that wakes itself also wakes another thread.
    let (output, round) = Round::gather(|| calls.as_mut().now_or_never());
    if let Some(output) = output {
        return output;
    }
    let begun = Instant::now();
    match Handle::current().runtime_flavor() {
        RuntimeFlavor::MultiThread => round.run_in_place(|io| tokio::task::block_in_place(io)),
        _ => drop(round),
    }
    if begun.elapsed() >= UNWATCHED_MAX {
        tokio::task::yield_now().await;
    }
    calls.await
}

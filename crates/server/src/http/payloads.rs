//! The memory budget for the payloads and outputs in responses.
//!
//! The engine asks for a share once it knows the size of a large response, and before it loads anything, so small
//! responses and idle long polls hold none. The share stays with the request until its response is written
//! (`responses.rs`), and a client that reads too slowly while others wait is disconnected (`connection.rs`).
//!
//! Invariant: a request holds at most one share, and gives it up before it waits for another or for other clients.
//! Requests therefore cannot deadlock. The calls of a combined request each hold one, so they hardly wait.

use std::cell::Cell;
use std::time::Duration;

use millpond_rules::job::limits::PAGE_BYTES;
use millpond_runtime::{Budget, EngineError, Reserving};

use crate::http::combined::is_combined;
use crate::http::pool::{Pool, Share};

/// A byte of a share takes about three while its response is rendered: the content, the job's JSON and the body. After
/// that it takes one.
const SERVER_KIB: usize = 96 << 10;
const ENVIRONMENT_KIB: usize = 48 << 10;
/// Long enough to outlast several clients that have stopped reading.
const WAIT_MAX: Duration = Duration::from_secs(30);
const COMBINED_WAIT_MAX: Duration = Duration::from_millis(100);
const _: () = assert!(2 * PAGE_BYTES < (ENVIRONMENT_KIB as u64) << 10 && ENVIRONMENT_KIB < SERVER_KIB);

tokio::task_local! {
    /// The share of the current request.
    pub(crate) static SHARE: Cell<Option<Share>>;
}

/// Takes the share of the current request.
pub(crate) fn take_share() -> Option<Share> {
    SHARE.try_with(Cell::take).ok().flatten()
}

pub(crate) struct Payloads(Pool);

impl Default for Payloads {
    fn default() -> Self {
        Self(Pool::new(SERVER_KIB, ENVIRONMENT_KIB, WAIT_MAX))
    }
}

impl Budget for Payloads {
    fn reserve<'a>(&'a self, environment: &'a str, bytes: u64, timeout: Option<Duration>) -> Reserving<'a> {
        let kib = usize::try_from(bytes.div_ceil(1 << 10)).unwrap_or(usize::MAX).min(ENVIRONMENT_KIB);
        let held = take_share().filter(|[own, _]| own.num_permits() >= kib);
        let timeout = if is_combined() { COMBINED_WAIT_MAX } else { timeout.unwrap_or(WAIT_MAX) };
        Box::pin(async move {
            let full = |limit| EngineError::Overloaded { what: "bytes of payloads in responses", limit };
            let share = match held {
                Some(share) => share,
                None => {
                    let waited = tokio::time::timeout(timeout, self.0.reserve(environment, kib));
                    waited.await.unwrap_or(Err(ENVIRONMENT_KIB << 10)).map_err(full)?
                }
            };
            // Outside a request there is no response to hold it for.
            let _ = SHARE.try_with(|own| own.set(Some(share)));
            Ok(())
        })
    }
}

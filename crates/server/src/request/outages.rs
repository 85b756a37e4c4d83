//! Logs the requests that fail in an outage as a whole: one line when they start to fail, a count every minute, and one
//! line when they succeed again. Each error code has its own outage.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use millpond_api::ErrorCode;
use millpond_store::Outage;
use tokio::time::Instant;

/// How long after its last failure an outage ends with the success of a verb that failed. Under overload, successes
/// and failures alternate.
const QUIET: Duration = Duration::from_secs(5);
/// The same for any other verb, which proves less: reads succeed on a full disk.
const QUIET_FOR_OTHER_VERBS: Duration = Duration::from_secs(60);

/// The outages in progress.
#[derive(Debug, Default)]
pub(crate) struct Outages {
    /// Whether there are any, so that other requests take no lock.
    is_any: AtomicBool,
    by_code: Mutex<HashMap<ErrorCode, Failing>>,
}

#[derive(Debug)]
struct Failing {
    first_at: Instant,
    last_at: Instant,
    requests: u64,
    verbs: HashSet<&'static str>,
    logged: Outage,
}

impl Outages {
    pub(crate) fn is_any(&self) -> bool {
        self.is_any.load(Ordering::Relaxed)
    }

    /// Records a request that failed because of the server's condition.
    pub(super) fn failed(&self, request_id: &str, verb: &'static str, code: ErrorCode, cause: &str) {
        // A commit that was interrupted belongs to the outage that follows it.
        let code = if code == ErrorCode::OutcomeUnknown { ErrorCode::StorageUnavailable } else { code };
        let now = Instant::now();
        let mut by_code = self.lock();
        self.is_any.store(true, Ordering::Relaxed);
        let failing = by_code.entry(code).or_insert_with(|| Failing {
            first_at: now,
            last_at: now,
            requests: 0,
            verbs: HashSet::new(),
            logged: Outage::default(),
        });
        failing.last_at = now;
        failing.requests += 1;
        failing.verbs.insert(verb);
        let (due, requests) = (failing.logged.failed(now - failing.first_at), failing.requests);
        drop(by_code);
        match due {
            Some(_) if requests == 1 => tracing::error!(request_id, %code, cause, "requests are failing"),
            Some(lasted) => tracing::error!(%code, cause, requests, ?lasted, "requests are still failing"),
            None => {}
        }
    }

    /// Records a successful request.
    pub(crate) fn succeeded(&self, verb: &'static str) {
        if !self.is_any() {
            return;
        }
        let mut by_code = self.lock();
        by_code.retain(|code, failing| {
            let quiet = if failing.verbs.contains(verb) { QUIET } else { QUIET_FOR_OTHER_VERBS };
            let is_over = failing.last_at.elapsed() >= quiet;
            if is_over {
                let (requests, lasted) = (failing.requests, failing.last_at - failing.first_at);
                // A warning, so that the default level shows the end of what it showed to start.
                tracing::warn!(%code, requests, ?lasted, "requests have stopped failing");
            }
            !is_over
        });
        self.is_any.store(!by_code.is_empty(), Ordering::Relaxed);
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<ErrorCode, Failing>> {
        self.by_code.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

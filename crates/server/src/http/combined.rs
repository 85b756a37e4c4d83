//! The calls of a combined request, and the bounds on their results.

use std::time::Duration;

use axum::body::Bytes;
use axum::http::Uri;
use millpond_runtime::UNRESERVED_BYTES_MAX;

use crate::error::ApiError;
use crate::http::pool::{Pool, Share};
use crate::http::responses::SMALL_BYTES;

const SERVER_KIB: usize = 64 << 10;
const ENVIRONMENT_KIB: usize = 32 << 10;
const WAIT_MAX: Duration = Duration::from_secs(10);
const FETCHED_JOBS_MAX: usize = 10_000;
/// The most that a call with values, or any other, can return without a reservation of its own.
const FETCH_KIB: usize = (UNRESERVED_BYTES_MAX >> 10) as usize;
const CALL_KIB: usize = (SMALL_BYTES >> 10) as usize;

tokio::task_local! {
    /// The most jobs that each fetch of the combined request can return.
    pub(crate) static COMBINED: usize;
}

/// Returns whether the running handler serves one call of a combined request.
pub(crate) fn is_combined() -> bool {
    COMBINED.try_with(|_| ()).is_ok()
}

/// Returns how many of the jobs that the running fetch asks for it can have.
pub(crate) fn jobs_allowed(max_jobs: usize) -> usize {
    COMBINED.try_with(|allowed| max_jobs.min(*allowed)).unwrap_or(max_jobs)
}

/// Returns the most jobs for each fetch among the calls. All their results are held until the last is ready.
pub(crate) fn jobs_per_fetch(calls: &[Call]) -> usize {
    FETCHED_JOBS_MAX / calls.iter().filter(|call| call.is(":fetch")).count().max(1)
}

/// The memory budget for combined results. Other budgets exempt small responses, but one request can have a hundred. It is
/// reserved before any call runs, because a later refusal would hide their effects.
pub(crate) struct Results(Pool);

impl Default for Results {
    fn default() -> Self {
        Self(Pool::new(SERVER_KIB, ENVIRONMENT_KIB, WAIT_MAX))
    }
}

impl Results {
    pub(crate) async fn reserve(&self, environment: &str, calls: &[Call]) -> Result<Share, ApiError> {
        let kib = calls.iter().map(|call| if call.returns_values() { FETCH_KIB } else { CALL_KIB }).sum();
        self.0.reserve(environment, kib).await.map_err(|limit| {
            ApiError::overloaded("too many bytes are reserved for combined calls".to_owned(), limit)
        })
    }
}

pub(crate) struct Call {
    /// Its short path. The environment is that of the combined request.
    pub(crate) path: String,
    pub(crate) input: Input,
    /// The first call counts towards the key's rate limit as the request itself.
    pub(crate) is_first: bool,
}

pub(crate) enum Input {
    /// The body of a `POST`.
    Body(Bytes),
    /// The query of a `GET`.
    Query(Uri),
}

impl Call {
    fn is(&self, verb: &str) -> bool {
        self.path.ends_with(verb)
    }

    fn returns_values(&self) -> bool {
        [":fetch", ":step", ":call", "/steps"].iter().any(|verb| self.is(verb))
    }
}

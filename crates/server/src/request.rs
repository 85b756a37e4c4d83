//! Request ids, phase timings, and per-request metrics and logs.
//!
//! Metrics are always recorded. The span and log line are skipped unless the log filter enables them. A slow
//! request logs a warning unless the client or an outage caused the delay.

mod outages;

use std::cell::Cell;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method};
use millpond_api::ErrorCode;
use tokio::time::Instant;
use tracing::Span;

use crate::metrics::http::{Ending, HttpMetrics};
use crate::operation::Label;
use outages::Outages;

/// The header that carries the request id.
pub(crate) const REQUEST_ID: HeaderName = HeaderName::from_static("millpond-request-id");
/// The minimum and maximum length of a client-supplied id.
const ID_LENGTH_MIN: usize = 8;
const ID_LENGTH_MAX: usize = 64;
/// The threshold for a slow request, excluding the time to read its body and its requested long poll.
const SLOW: Duration = Duration::from_secs(1);
/// The rate limit on slow-request warnings. Further slow requests are only counted.
const WARNINGS_PER_MINUTE: u64 = 10;

/// A generator of request ids, which are unique in this process and very likely across processes.
#[derive(Clone, Debug)]
pub(crate) struct RequestIds {
    prefix: u32,
    made: Arc<AtomicU64>,
}

impl Default for RequestIds {
    fn default() -> Self {
        let random = RandomState::new().hash_one(0);
        Self { prefix: u32::try_from(random >> 32).unwrap_or(0), made: Arc::new(AtomicU64::new(1)) }
    }
}

impl RequestIds {
    /// Generates an id.
    pub(crate) fn next(&self) -> HeaderValue {
        let number = self.made.fetch_add(1, Ordering::Relaxed);
        let id = format!("req_{:08x}{number:08x}", self.prefix);
        HeaderValue::try_from(id).unwrap_or(HeaderValue::from_static("req"))
    }

    /// Returns the client's id if it is well-formed, so that the client can find its request in the log, or
    /// else a new one. The id is safe to accept because it is never used for authentication or lookups.
    fn for_request(&self, headers: &HeaderMap) -> HeaderValue {
        let mut given = headers.get_all(REQUEST_ID).iter();
        match (given.next(), given.next()) {
            (Some(id), None) if is_well_formed(id.as_bytes()) => id.clone(),
            _ => self.next(),
        }
    }
}

fn is_well_formed(id: &[u8]) -> bool {
    let legal = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_.".contains(byte);
    (ID_LENGTH_MIN..=ID_LENGTH_MAX).contains(&id.len()) && id.iter().all(legal)
}

/// The time that a request's handler spent in each phase.
#[derive(Debug, Default)]
pub(crate) struct Phases {
    body: Cell<Duration>,
    engine: Cell<Duration>,
    waited: Cell<Duration>,
}

tokio::task_local! {
    /// The timings of the current request.
    pub(crate) static PHASES: Phases;
}

impl Phases {
    /// Times the reading of a body.
    pub(crate) async fn body<F: Future>(reading: F) -> F::Output {
        Self::timed(|phases| &phases.body, reading).await
    }

    /// Times a call to the engine.
    pub(crate) async fn engine<F: Future>(call: F) -> F::Output {
        Self::timed(|phases| &phases.engine, call).await
    }

    /// Records the long-poll duration that the client requested.
    pub(crate) fn may_wait(wait: Duration) {
        // Outside a request there is nothing to record.
        let _ = PHASES.try_with(|phases| phases.waited.set(wait));
    }

    async fn timed<F: Future>(phase: fn(&Self) -> &Cell<Duration>, work: F) -> F::Output {
        let begun = Instant::now();
        let output = work.await;
        let _ = PHASES.try_with(|phases| {
            let spent = phase(phases);
            spent.set(spent.get() + begun.elapsed());
        });
        output
    }

    fn is_slow(&self, took: Duration) -> bool {
        let of_the_client = self.body.get() + self.waited.get().min(took);
        took.saturating_sub(of_the_client) >= SLOW
    }
}

/// The rate limiter for slow-request warnings.
#[derive(Debug, Default)]
pub(crate) struct Warnings {
    /// The current minute in the upper half, and its number of warnings in the lower half.
    given: AtomicU64,
}

impl Warnings {
    /// Returns whether another warning may be logged in this minute.
    fn may_warn(&self, minute: u64) -> bool {
        let count = |given: u64| {
            let (of, count) = (given >> 32, given & u64::from(u32::MAX));
            if of != minute & u64::from(u32::MAX) {
                Some((minute << 32) | 1)
            } else {
                (count < WARNINGS_PER_MINUTE).then_some(given + 1)
            }
        };
        self.given.try_update(Ordering::Relaxed, Ordering::Relaxed, count).is_ok()
    }
}

/// The shared state for request metrics and logs.
#[derive(Debug)]
pub(crate) struct Observer {
    pub(crate) ids: RequestIds,
    pub(crate) http: Arc<HttpMetrics>,
    pub(crate) outages: Outages,
    warnings: Warnings,
    started: Instant,
}

impl Observer {
    pub(crate) fn new(http: Arc<HttpMetrics>) -> Self {
        Self {
            ids: RequestIds::default(),
            http,
            outages: Outages::default(),
            warnings: Warnings::default(),
            started: Instant::now(),
        }
    }

    /// Counts and logs an error response. Only a failure of the server has a `cause`.
    pub(crate) fn refused(&self, request_id: &str, verb: &'static str, code: ErrorCode, cause: Option<&str>) {
        self.http.refused(code);
        match cause {
            Some(cause) if code == ErrorCode::Internal => {
                tracing::error!(request_id, %code, cause, "request failed");
            }
            Some(cause) => {
                tracing::debug!(request_id, %code, cause, "request failed");
                self.outages.failed(request_id, verb, code, cause);
            }
            None => tracing::debug!(request_id, %code, "request refused"),
        }
    }
}

/// A request in flight. Dropping it before it has ended records a client disconnect.
#[derive(Debug)]
pub(crate) struct Observed {
    observer: Arc<Observer>,
    pub(crate) id: HeaderValue,
    pub(crate) span: Span,
    method: &'static str,
    label: Label,
    begun: Instant,
    ended: bool,
}

impl Observed {
    pub(crate) fn begin(observer: &Arc<Observer>, parts: &Parts, label: Label) -> Self {
        let id = observer.ids.for_request(&parts.headers);
        let method = known_method(&parts.method);
        let span = tracing::info_span!("request", request_id = text(&id), method, route = label.route);
        observer.http.request_began();
        Self { observer: Arc::clone(observer), id, span, method, label, begun: Instant::now(), ended: false }
    }

    /// Returns the request id.
    pub(crate) fn id(&self) -> &str {
        text(&self.id)
    }

    /// Counts and logs an error response.
    pub(crate) fn refused(&self, code: ErrorCode, cause: Option<&str>) {
        self.observer.refused(self.id(), self.label.verb, code, cause);
    }

    /// Records the response's status and, if known, its body size.
    pub(crate) fn end(&mut self, status: u16, body_bytes: Option<u64>, phases: Option<&Phases>) {
        let took = self.count(Ending::Status(status));
        if let Some(bytes) = body_bytes {
            self.observer.http.response_body_sent(bytes);
        }
        tracing::info!(status, duration_ms = milliseconds(took), "answered");
        if status < 400 {
            self.observer.outages.succeeded(self.label.verb);
        }
        if let Some(phases) = phases.filter(|phases| phases.is_slow(took)) {
            self.warn_of(status, took, phases);
        }
    }

    fn count(&mut self, ending: Ending) -> Duration {
        let took = self.begun.elapsed();
        self.ended = true;
        self.observer.http.request_ended(self.label, ending, took);
        took
    }

    fn warn_of(&self, status: u16, took: Duration, phases: &Phases) {
        self.observer.http.was_slow();
        let minute = self.observer.started.elapsed().as_secs() / 60;
        if !self.observer.outages.is_any() && self.observer.warnings.may_warn(minute) {
            tracing::warn!(
                request_id = self.id(),
                method = self.method,
                route = self.label.route,
                status,
                duration_ms = milliseconds(took),
                body_ms = milliseconds(phases.body.get()),
                engine_ms = milliseconds(phases.engine.get()),
                wait_ms = milliseconds(phases.waited.get()),
                "slow request"
            );
        }
    }
}

impl Drop for Observed {
    fn drop(&mut self) {
        if !self.ended {
            let took = self.count(Ending::HungUp);
            let _inside = self.span.enter();
            tracing::info!(duration_ms = milliseconds(took), "client hung up");
        }
    }
}

/// Returns an id as text. Both generated and validated ids are ASCII.
fn text(id: &HeaderValue) -> &str {
    id.to_str().unwrap_or_default()
}

/// Returns a method name that is safe to log. An unknown method is arbitrary client input.
fn known_method(method: &Method) -> &'static str {
    match *method {
        Method::DELETE => "DELETE",
        Method::GET => "GET",
        Method::HEAD => "HEAD",
        Method::OPTIONS => "OPTIONS",
        Method::PATCH => "PATCH",
        Method::POST => "POST",
        Method::PUT => "PUT",
        _ => "other",
    }
}

fn milliseconds(duration: Duration) -> f64 {
    // Precision below a microsecond is noise.
    duration.as_micros() as f64 / 1_000.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_well_formed_client_request_id_is_accepted() {
        let ids = RequestIds::default();
        let taken = |given: &[&'static [u8]]| {
            let mut headers = HeaderMap::new();
            for id in given {
                headers.append(REQUEST_ID, HeaderValue::from_bytes(id).expect("a value"));
            }
            text(&ids.for_request(&headers)).to_owned()
        };
        assert_eq!(taken(&[b"trace-01.A_b"]), "trace-01.A_b");
        let long = [b'a'; ID_LENGTH_MAX + 1];
        for bad in [&b"short-7"[..], b"", b"with blank", b"a\"quote\"b", b"\xff\xff\xff\xff\xff\xff\xff\xff"]
        {
            let mut headers = HeaderMap::new();
            headers.insert(REQUEST_ID, HeaderValue::from_bytes(bad).expect("a value"));
            assert!(text(&ids.for_request(&headers)).starts_with("req_"), "{bad:?}");
        }
        assert!(is_well_formed(&long[1..]) && !is_well_formed(&long));
        assert!(taken(&[b"trace-01", b"trace-02"]).starts_with("req_"));
        assert_ne!(taken(&[]), taken(&[]));
    }

    #[test]
    fn body_reads_and_long_polls_do_not_make_a_request_slow() {
        let seconds = Duration::from_secs;
        let phases = |body, waited| Phases {
            body: Cell::new(seconds(body)),
            engine: Cell::default(),
            waited: Cell::new(seconds(waited)),
        };
        assert!(phases(0, 0).is_slow(seconds(1)));
        assert!(!phases(0, 0).is_slow(Duration::from_millis(999)));
        assert!(!phases(25, 0).is_slow(seconds(25)));
        assert!(!phases(0, 20).is_slow(seconds(20)));
        assert!(!phases(0, 20).is_slow(seconds(3)));
        assert!(phases(0, 20).is_slow(seconds(21)));
        assert!(phases(2, 20).is_slow(seconds(23)));
    }

    #[test]
    fn warnings_are_rate_limited() {
        let warnings = Warnings::default();
        let given = |minute| (0..50).filter(|_| warnings.may_warn(minute)).count() as u64;
        assert_eq!([given(1), given(1), given(2)], [WARNINGS_PER_MINUTE, 0, WARNINGS_PER_MINUTE]);
    }
}

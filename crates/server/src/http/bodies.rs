//! The memory budget and timeout for request bodies.
//!
//! A body is charged for the bytes that have arrived while it waits for more, for at most [`BODY_READ_MAX`]. A
//! declared length costs nothing, and neither does a small body that arrives in one piece, so slow clients cannot
//! lock those out. One credential may hold at most a quarter of the budget. Later stages have their own limits.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use millpond_api::ErrorCode;

use crate::access::{CALLER, Caller, Kind};
use crate::error::ApiError;
use crate::http::extract;
use crate::metrics::http::HttpMetrics;
use crate::request::Phases;
use crate::text;

/// The total size of the bodies that are being read at once.
pub const BODIES_BYTES_MAX: usize = 64 << 20;
/// The timeout for reading a body, counted from the end of the request headers.
pub const BODY_READ_MAX: Duration = Duration::from_secs(30);
/// The number of credentials that it takes to use up the budget.
const CALLERS_TO_FILL: usize = 4;

#[derive(Debug)]
pub(crate) struct Bodies {
    buffered: AtomicUsize,
    bytes_max: usize,
    read_max: Duration,
    http: Arc<HttpMetrics>,
}

/// A part of the budget, which is returned when this is dropped.
pub(crate) struct Share<'a> {
    bodies: &'a Bodies,
    /// `None` on an open server, whose clients cannot be told apart.
    caller: Option<Arc<Caller>>,
    bytes: usize,
}

impl Bodies {
    pub(crate) fn new(http: Arc<HttpMetrics>) -> Self {
        Self::bounded(BODIES_BYTES_MAX, BODY_READ_MAX, http)
    }

    fn bounded(bytes_max: usize, read_max: Duration, http: Arc<HttpMetrics>) -> Self {
        Self { buffered: AtomicUsize::new(0), bytes_max, read_max, http }
    }

    /// Reads a body of at most `limit` bytes.
    pub(crate) async fn read(&self, body: Body, limit: usize) -> Result<Bytes, ApiError> {
        extract::check_declared_length(&body, limit)?;
        let mut share = self.share(0)?;
        let reading = extract::read_body(body, limit, |bytes| share.grow_to(bytes));
        let read = Phases::body(tokio::time::timeout(self.read_max, reading)).await.unwrap_or_else(|_| {
            let detail = format!("timed out reading the request body after {:?}", self.read_max);
            Err(ApiError::retryable(ErrorCode::RequestTimeout, detail))
        })?;
        self.count_received(read.len());
        Ok(read)
    }

    /// Reads a JSON body of at most `limit` bytes, and returns it in UTF-8 without a byte order mark.
    pub(crate) async fn read_json(&self, body: Body, limit: usize) -> Result<Bytes, ApiError> {
        let bytes = self.read(body, limit).await?;
        if !text::has_mark(&bytes) {
            return Ok(bytes);
        }
        let text = text::read(&bytes[..])
            .map_err(|error| ApiError::new(ErrorCode::MalformedJson, format!("body is {error}")))?;
        if text.len() > limit {
            return Err(ApiError::too_large("body", format_args!("{} bytes in utf-8", text.len()), limit));
        }
        Ok(text.into())
    }

    /// Counts bytes of a body in the metrics.
    pub(crate) fn count_received(&self, bytes: usize) {
        self.http.request_body_read(bytes);
    }

    /// Reserves part of the budget for the caller of the running handler.
    pub(crate) fn share(&self, bytes: usize) -> Result<Share<'_>, ApiError> {
        let caller = CALLER.try_with(|caller| (caller.kind != Kind::Anonymous).then(|| Arc::clone(caller)));
        let mut share = Share { bodies: self, caller: caller.ok().flatten(), bytes: 0 };
        share.grow_to(bytes)?;
        Ok(share)
    }
}

impl Share<'_> {
    pub(crate) fn grow_to(&mut self, bytes: usize) -> Result<(), ApiError> {
        let more = bytes.saturating_sub(self.bytes);
        if more == 0 {
            return Ok(());
        }
        self.bytes = bytes;
        let add = |buffered: &AtomicUsize| buffered.fetch_add(more, Ordering::Relaxed) + more;
        let (total, own) =
            (add(&self.bodies.buffered), self.caller.as_ref().map_or(0, |caller| add(&caller.buffered)));
        let (total_max, own_max) = (self.bodies.bytes_max, self.bodies.bytes_max / CALLERS_TO_FILL);
        if own > own_max {
            return Err(ApiError::overloaded(
                "too many request body bytes are buffered for this key".to_owned(),
                own_max,
            ));
        }
        if total > total_max {
            return Err(ApiError::overloaded(
                "too many request body bytes are buffered".to_owned(),
                total_max,
            ));
        }
        Ok(())
    }
}

impl Drop for Share<'_> {
    fn drop(&mut self) {
        if self.bytes > 0 {
            let counters = self.caller.iter().map(|caller| &caller.buffered).chain([&self.bodies.buffered]);
            counters.for_each(|buffered| _ = buffered.fetch_sub(self.bytes, Ordering::Relaxed));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::pin::Pin;
    use std::task::{Context, Poll};

    use futures_util::FutureExt as _;
    use http_body::{Frame, SizeHint};

    use super::*;

    const LIMIT: usize = 4 << 10;

    /// Sends its first bytes and then stalls.
    struct Stalled {
        declared: Option<u64>,
        first: Option<Bytes>,
    }

    impl http_body::Body for Stalled {
        type Data = Bytes;
        type Error = Infallible;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
            self.first.take().map_or(Poll::Pending, |first| Poll::Ready(Some(Ok(Frame::data(first)))))
        }

        fn size_hint(&self) -> SizeHint {
            self.declared.map(SizeHint::with_exact).unwrap_or_default()
        }
    }

    fn stalled(declared: Option<u64>, sent: usize) -> Body {
        Body::new(Stalled { declared, first: Some(vec![0; sent].into()) })
    }

    fn buffered(bodies: &Bodies) -> usize {
        bodies.buffered.load(Ordering::Relaxed)
    }

    #[tokio::test]
    async fn bodies_share_a_budget_by_the_bytes_that_have_arrived() {
        let bodies = Bodies::bounded(LIMIT, BODY_READ_MAX, Arc::new(HttpMetrics::new(&[])));
        let mut idle = Box::pin(bodies.read(stalled(Some(LIMIT as u64), 0), LIMIT));
        let mut slow = Box::pin(bodies.read(stalled(None, LIMIT - 1), LIMIT));
        assert!(idle.as_mut().now_or_never().is_none() && slow.as_mut().now_or_never().is_none());
        assert_eq!(buffered(&bodies), LIMIT - 1);

        assert_eq!(bodies.read(Body::from("whole"), LIMIT).await.expect("it never waits"), "whole");
        let error = bodies.read(stalled(Some(9), 2), LIMIT).await.expect_err("one byte is left");
        assert_eq!(error.code(), ErrorCode::ServerOverloaded);
        let problem = error.problem("id");
        assert_eq!(problem.limit.as_deref(), Some("4096"));
        assert!(problem.retry_after_ms.is_some() && problem.detail.ends_with("limit 4096"), "{problem:?}");

        drop(slow);
        assert_eq!(buffered(&bodies), 0);
    }

    #[tokio::test]
    async fn a_share_grows_with_a_body_whose_length_is_not_declared() {
        let bodies = Bodies::bounded(2 * LIMIT, BODY_READ_MAX, Arc::new(HttpMetrics::new(&[])));
        let chunked = |chunks: usize| {
            let chunk = Ok::<_, Infallible>(Bytes::from(vec![b'x'; LIMIT]));
            Body::from_stream(futures_util::stream::iter(vec![chunk; chunks]))
        };
        assert_eq!(bodies.read(chunked(2), 1 << 20).await.expect("there is room").len(), 2 * LIMIT);
        let error = bodies.read(chunked(3), 1 << 20).await.expect_err("there is none");
        assert_eq!(error.code(), ErrorCode::ServerOverloaded);
        let error = bodies.read(chunked(2), LIMIT).await.expect_err("beyond its limit");
        assert_eq!(error.code(), ErrorCode::PayloadTooLarge);
        assert_eq!(buffered(&bodies), 0);
    }

    #[tokio::test]
    async fn a_stalled_body_times_out() {
        let bodies = Bodies::bounded(LIMIT, Duration::ZERO, Arc::new(HttpMetrics::new(&[])));
        for declared in [None, Some(9)] {
            let error = bodies.read(stalled(declared, 1), LIMIT).await.expect_err("it never comes");
            assert_eq!(error.code(), ErrorCode::RequestTimeout);
            assert!(error.problem("id").retry_after_ms.is_some());
            assert_eq!(buffered(&bodies), 0);
        }
        assert_eq!(bodies.read(Body::from("here"), LIMIT).await.expect("it is there"), "here");
    }

    #[tokio::test]
    async fn a_body_with_an_oversized_declared_length_reserves_no_memory() {
        let bodies = Bodies::bounded(LIMIT, BODY_READ_MAX, Arc::new(HttpMetrics::new(&[])));
        let error = bodies.read(stalled(Some(1 << 40), 1), LIMIT).await.expect_err("too long");
        assert_eq!((error.code(), buffered(&bodies)), (ErrorCode::PayloadTooLarge, 0));
    }
}

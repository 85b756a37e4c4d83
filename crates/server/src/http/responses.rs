//! The memory budget for response bodies.
//!
//! A buffered response counts until it is completely written to the socket, however slowly the client reads.
//! Small responses are exempt because the connection limit bounds them, and streams hold little at a time.
//!
//! Large payloads have already waited for their own, smaller budget (`payloads.rs`), so they do not exhaust this one.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use http_body::{Body as _, Frame, SizeHint};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::error::ApiError;
use crate::http::delivery::Deliveries;
use crate::http::pool::Share;

/// The total size of the responses that are being written at once, excluding small ones.
pub const RESPONSES_BYTES_MAX: usize = 256 << 20;
/// The largest response that is exempt from the budget.
pub(super) const SMALL_BYTES: u64 = 16 << 10;
/// The number of bytes per semaphore permit, as in a [`Share`].
const UNIT_BYTES: u64 = 1 << 10;

/// A response extension for a body that makes its own reservations: a stream, or combined results.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SelfReserved;

/// The response memory budget.
#[derive(Debug)]
pub(crate) struct ResponseBudget {
    units: Arc<Semaphore>,
    bytes_max: usize,
}

impl Default for ResponseBudget {
    fn default() -> Self {
        Self::bounded(RESPONSES_BYTES_MAX)
    }
}

impl ResponseBudget {
    fn bounded(bytes_max: usize) -> Self {
        let unit = usize::try_from(UNIT_BYTES).unwrap_or(1);
        Self { units: Arc::new(Semaphore::new(bytes_max / unit)), bytes_max }
    }

    /// Reserves memory for a response, and keeps the share of its payloads, until `deliveries` has written it. Fails if
    /// the budget is exhausted, which drops the body and so revokes its leases.
    pub(crate) fn hold(
        &self,
        response: Response,
        payloads: Option<Share>,
        deliveries: Option<&Deliveries>,
    ) -> Result<Response, ApiError> {
        let bytes = response.body().size_hint().exact().unwrap_or(0);
        if bytes <= SMALL_BYTES || response.extensions().get::<SelfReserved>().is_some() {
            return Ok(response);
        }
        let share = self.share_of(bytes)?;
        let (units, mut shares) = (share.num_permits(), vec![share]);
        for mut own in payloads.into_iter().flatten() {
            // A filter or a size limit may have left out most of what was loaded.
            let unused = own.num_permits().saturating_sub(units);
            drop(own.split(unused));
            shares.push(own);
        }
        let deliveries = deliveries.cloned();
        Ok(response.map(|body| Body::new(HeldBody { body, shares, deliveries })))
    }

    /// Reserves memory for the buffered part of a streamed response. Returns `None` if it is small enough to
    /// be exempt.
    pub(crate) fn share(&self, bytes: usize) -> Result<Option<OwnedSemaphorePermit>, ApiError> {
        let bytes = u64::try_from(bytes).unwrap_or(u64::MAX);
        if bytes <= SMALL_BYTES { Ok(None) } else { self.share_of(bytes).map(Some) }
    }

    fn share_of(&self, bytes: u64) -> Result<OwnedSemaphorePermit, ApiError> {
        let units = u32::try_from(bytes.div_ceil(UNIT_BYTES)).unwrap_or(u32::MAX);
        Arc::clone(&self.units).try_acquire_many_owned(units).map_err(|_| {
            ApiError::overloaded("too many response bytes are buffered".to_owned(), self.bytes_max)
        })
    }
}

/// A body with its memory reservations, which pass to the connection with the bytes.
#[derive(Debug)]
struct HeldBody {
    body: Body,
    shares: Vec<OwnedSemaphorePermit>,
    deliveries: Option<Deliveries>,
}

impl http_body::Body for HeldBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = Pin::new(&mut self.body).poll_frame(context);
        if let Poll::Ready(Some(Ok(frame))) = &frame
            && let Some(data) = frame.data_ref()
            && let Some(deliveries) = self.deliveries.take()
        {
            self.shares.drain(..).for_each(|share| deliveries.hold(data.len(), share));
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use axum::body::to_bytes;
    use millpond_api::ErrorCode;

    use super::*;

    const BIG: usize = 32 << 10;

    fn answer(bytes: usize) -> Response {
        Response::new(Body::from(vec![b'x'; bytes]))
    }

    #[tokio::test]
    async fn a_memory_reservation_is_held_until_the_response_is_written() {
        let responses = ResponseBudget::bounded(2 * BIG);
        let deliveries = Deliveries::default();
        let first = responses.hold(answer(BIG), None, Some(&deliveries)).expect("there is room");
        let second = responses.hold(answer(BIG), None, None).expect("there is room");
        let error = responses.hold(answer(BIG), None, None).expect_err("there is none");
        assert_eq!(error.code(), ErrorCode::ServerOverloaded);
        assert!(responses.hold(answer(16 << 10), None, None).is_ok(), "it is small");

        assert_eq!(to_bytes(first.into_body(), usize::MAX).await.expect("whole").len(), BIG);
        deliveries.flushed();
        assert_eq!(responses.units.available_permits(), 0, "nothing of it was written");
        deliveries.wrote(BIG);
        deliveries.flushed();
        assert_eq!(responses.units.available_permits(), 32);
        drop(second);
        assert_eq!(responses.units.available_permits(), 64);
    }

    #[tokio::test]
    async fn a_stream_reserves_no_memory_and_a_closed_connection_releases_its_reservation() {
        let responses = ResponseBudget::bounded(BIG);
        let mut streamed = answer(BIG);
        streamed.extensions_mut().insert(SelfReserved);
        responses.hold(streamed, None, None).expect("it takes none");
        assert_eq!(responses.units.available_permits(), 32);
        let deliveries = Deliveries::default();
        let held = responses.hold(answer(BIG), None, Some(&deliveries)).expect("there is room");
        to_bytes(held.into_body(), usize::MAX).await.expect("whole");
        deliveries.end();
        assert_eq!(responses.units.available_permits(), 32);
    }
}

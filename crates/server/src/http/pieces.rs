//! Reads a large request body in chunks, so that memory use does not depend on its size.
//!
//! One chunk is filled while the previous one is stored. Each must arrive within [`PIECE_READ_MAX`], because
//! a slow client occupies an upload slot that others may be waiting for.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use bytes::{Buf as _, Bytes, BytesMut};
use http_body::Body as _;
use millpond_api::ErrorCode;
use millpond_rules::limits::{CHUNK_BYTES, UPLOAD_STALL_MAX};

use crate::error::ApiError;
use crate::http::bodies::Share;
use crate::http::idempotency::CallDigest;
use crate::request::Phases;

/// The timeout for reading one chunk.
pub(crate) const PIECE_READ_MAX: Duration = UPLOAD_STALL_MAX;

/// The unread part of a body.
pub(crate) struct Pieces {
    body: Body,
    /// The bytes of the last frame that did not fit into the last chunk.
    rest: Bytes,
    piece: BytesMut,
    /// The digest of the request so far, if one is needed.
    pub(crate) digest: Option<CallDigest>,
    /// The number of bytes read so far.
    pub(crate) bytes: u64,
    limit: usize,
}

impl Pieces {
    /// Wraps a body of at most `limit` bytes. Its bytes are added to `digest` as they are read.
    pub(crate) fn new(body: Body, limit: usize, digest: Option<CallDigest>) -> Self {
        Self { body, rest: Bytes::new(), piece: BytesMut::new(), digest, bytes: 0, limit }
    }

    /// Returns the next chunk, of which only the last can be short, or `None` at the end. Before each wait
    /// for more bytes, `share` is charged for those that have arrived.
    pub(crate) async fn next(
        &mut self,
        share: Option<&mut Share<'_>>,
    ) -> Result<Option<Arc<[u8]>>, ApiError> {
        let filled = Phases::body(tokio::time::timeout(PIECE_READ_MAX, self.fill(share))).await;
        filled.unwrap_or_else(|_| {
            let detail = format!(
                "timed out after {PIECE_READ_MAX:?} waiting for the next {CHUNK_BYTES} bytes of the body"
            );
            Err(ApiError::retryable(ErrorCode::RequestTimeout, detail))
        })?;
        let piece: Arc<[u8]> = self.piece[..].into();
        self.piece.clear();
        Ok((!piece.is_empty()).then_some(piece))
    }

    async fn fill(&mut self, mut share: Option<&mut Share<'_>>) -> Result<(), ApiError> {
        while self.piece.len() < CHUNK_BYTES {
            if self.rest.is_empty() {
                if let Some(share) = &mut share {
                    share.grow_to(usize::try_from(self.bytes).unwrap_or(usize::MAX))?;
                }
                let Some(data) = self.read_frame().await? else { return Ok(()) };
                self.rest = data;
                continue;
            }
            let taken = self.rest.len().min(CHUNK_BYTES - self.piece.len());
            self.piece.reserve(CHUNK_BYTES - self.piece.len());
            self.piece.extend_from_slice(&self.rest[..taken]);
            self.rest.advance(taken);
        }
        Ok(())
    }

    /// Returns the body's next frame, or `None` at its end.
    async fn read_frame(&mut self) -> Result<Option<Bytes>, ApiError> {
        while let Some(frame) = poll_fn(|context| Pin::new(&mut self.body).poll_frame(context)).await {
            let frame = frame.map_err(|error| {
                let detail = format!("failed to read the request body: {error}");
                ApiError::new(ErrorCode::MalformedJson, detail)
            })?;
            let Ok(data) = frame.into_data() else { continue };
            self.bytes += u64::try_from(data.len()).unwrap_or(u64::MAX);
            if self.bytes > u64::try_from(self.limit).unwrap_or(u64::MAX) {
                let limit = self.limit;
                return Err(ApiError::too_large("body", format_args!("more than {limit} bytes"), limit));
            }
            if let Some(digest) = &mut self.digest {
                digest.add_body(&data);
            }
            return Ok(Some(data));
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use axum::http::Request;
    use futures_util::stream::{self, StreamExt as _};

    use super::*;

    fn pieces(body: Body, limit: usize) -> Pieces {
        let (parts, ()) = Request::new(()).into_parts();
        Pieces::new(body, limit, Some(CallDigest::of(&parts)))
    }

    fn frames(lengths: &[usize]) -> Vec<Result<Bytes, Infallible>> {
        lengths.iter().map(|&length| Ok(Bytes::from(vec![1; length]))).collect()
    }

    async fn lengths(mut pieces: Pieces) -> Result<Vec<usize>, ErrorCode> {
        let mut lengths = Vec::new();
        while let Some(piece) = pieces.next(None).await.map_err(|error| error.code())? {
            lengths.push(piece.len());
        }
        Ok(lengths)
    }

    #[tokio::test]
    async fn a_body_is_split_into_full_chunks_and_a_remainder() {
        let whole = CHUNK_BYTES;
        for (sent, expected) in [
            (vec![], vec![]),
            (vec![5, 6], vec![11]),
            (vec![whole], vec![whole]),
            (vec![whole - 1, 2], vec![whole, 1]),
            (vec![3 * whole + 9], vec![whole, whole, whole, 9]),
            (vec![1, 0, whole, 0], vec![whole, 1]),
        ] {
            let body = Body::from_stream(stream::iter(frames(&sent)));
            assert_eq!(lengths(pieces(body, usize::MAX)).await, Ok(expected), "{sent:?}");
        }
    }

    #[tokio::test]
    async fn a_body_is_refused_as_soon_as_it_exceeds_the_limit() {
        for (limit, expected) in [(10, Ok(vec![10])), (9, Err(ErrorCode::PayloadTooLarge))] {
            let body = Body::from_stream(stream::iter(frames(&[5, 5])));
            assert_eq!(lengths(pieces(body, limit)).await, expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_chunk_times_out() {
        let begun = tokio::time::Instant::now();
        let stalled = stream::iter(frames(&[CHUNK_BYTES, 1])).chain(stream::pending());
        let mut pieces = pieces(Body::from_stream(stalled), usize::MAX);
        assert!(pieces.next(None).await.is_ok_and(|piece| piece.is_some()));
        let error = pieces.next(None).await.expect_err("the rest never comes");
        assert_eq!((error.code(), begun.elapsed().as_secs()), (ErrorCode::RequestTimeout, 60));
        assert!(error.problem("id").retry_after_ms.is_some());
    }
}

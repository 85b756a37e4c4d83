//! Streams a large payload, reading each chunk after the connection has accepted the previous one.
//!
//! A download pins its chunks on disk even after the message is deleted, as long as it makes progress every
//! minute. The total pinned size is not limited. A download fails if its environment is reopened.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use millpond_runtime::EngineError;

type Reading = Pin<Box<dyn Future<Output = Result<Vec<u8>, EngineError>> + Send>>;

/// The bytes `at..until` of a chunked payload. The chunks stay pinned until this is dropped.
pub(crate) struct DataStream {
    pin: Arc<millpond_runtime::Pin>,
    chunk_bytes: u64,
    at: u64,
    until: u64,
    reading: Option<Reading>,
}

impl DataStream {
    pub(crate) fn new(pin: millpond_runtime::Pin, chunk_bytes: u64, at: u64, until: u64) -> Self {
        Self { pin: Arc::new(pin), chunk_bytes: chunk_bytes.max(1), at, until, reading: None }
    }

    fn read(&self) -> Reading {
        let pin = Arc::clone(&self.pin);
        let number = u32::try_from(self.at / self.chunk_bytes).unwrap_or(u32::MAX);
        Box::pin(async move { pin.chunk(number).await })
    }

    /// Trims a chunk to the requested range.
    fn cut(&self, chunk: Vec<u8>) -> Result<Bytes, EngineError> {
        let offset = usize::try_from(self.at % self.chunk_bytes).unwrap_or(usize::MAX);
        let chunk = Bytes::from(chunk);
        if offset >= chunk.len() {
            return Err(EngineError::Corrupt(format!(
                "a chunk of {} bytes ends before {offset}",
                chunk.len()
            )));
        }
        let left = usize::try_from(self.until - self.at).unwrap_or(usize::MAX);
        let end = chunk.len().min(offset.saturating_add(left));
        Ok(chunk.slice(offset..end))
    }
}

impl Body for DataStream {
    type Data = Bytes;
    type Error = EngineError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, EngineError>>> {
        if self.at >= self.until {
            return Poll::Ready(None);
        }
        let mut reading = self.reading.take().unwrap_or_else(|| self.read());
        let read = match reading.as_mut().poll(context) {
            Poll::Ready(read) => read,
            Poll::Pending => {
                self.reading = Some(reading);
                return Poll::Pending;
            }
        };
        let part = read.and_then(|chunk| self.cut(chunk));
        match &part {
            Ok(part) => self.at += u64::try_from(part.len()).unwrap_or(u64::MAX),
            Err(error) => tracing::warn!(%error, "payload download interrupted"),
        }
        Poll::Ready(Some(part.map(Frame::data)))
    }

    fn is_end_stream(&self) -> bool {
        self.at >= self.until
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.until - self.at)
    }
}

//! Copies a request's body while it is forwarded, so that the request can be deferred if its region fails.
//!
//! Nothing is read ahead of the other region, which refuses an unknown caller first. A body that outgrows the budget is
//! still forwarded, but cannot be read again.

use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};

use axum::body::Body;
use bytes::Bytes;
use http_body::{Body as HttpBody, Frame, SizeHint};
use millpond_api::limits::VERCEL_BATCH_BYTES_MAX;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The size of all copies together.
const RECORDED_BYTES_MAX: usize = 64 << 20;

type Polled = Poll<Option<Result<Frame<Bytes>, axum::Error>>>;

/// The memory budget of all recordings.
pub(super) struct Recorder(Arc<Semaphore>);

impl Default for Recorder {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(RECORDED_BYTES_MAX)))
    }
}

impl Recorder {
    pub(super) fn record(&self, body: Body) -> Recording {
        let share = Arc::clone(&self.0).try_acquire_many_owned(0).ok();
        Recording(Arc::new(Mutex::new(Some(Tape { read: Vec::new(), share, rest: body }))))
    }
}

/// A body that keeps what is read from it, until it is rewound.
#[derive(Clone)]
pub(super) struct Recording(Arc<Mutex<Option<Tape>>>);

/// As a body, it yields what was read before and then the rest.
struct Tape {
    read: Vec<u8>,
    /// `None` once `read` is incomplete.
    share: Option<OwnedSemaphorePermit>,
    rest: Body,
}

impl Recording {
    /// Ends the recording, and returns the body from its start if all that was read has been kept.
    pub(super) fn rewind(&self) -> Option<Body> {
        self.tape().take_if(|tape| tape.share.is_some()).map(Body::new)
    }

    pub(super) fn can_rewind(&self) -> bool {
        self.tape().as_ref().is_some_and(|tape| tape.share.is_some())
    }

    fn tape(&self) -> MutexGuard<'_, Option<Tape>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Tape {
    fn keep(&mut self, data: &[u8]) -> Option<()> {
        let share = self.share.as_mut().filter(|_| self.read.len() + data.len() <= VERCEL_BATCH_BYTES_MAX)?;
        share.merge(Arc::clone(share.semaphore()).try_acquire_many_owned(data.len().try_into().ok()?).ok()?);
        self.read.extend_from_slice(data);
        Some(())
    }
}

impl HttpBody for Recording {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Polled {
        let mut tape = self.tape();
        // An error rather than an end, or the region could store a part of the body.
        let Some(tape) = tape.as_mut() else {
            return Poll::Ready(Some(Err(axum::Error::new("the send was deferred"))));
        };
        let frame = ready!(Pin::new(&mut tape.rest).poll_frame(context));
        match &frame {
            None => tape.rest = Body::empty(),
            Some(Ok(frame)) if frame.data_ref().is_none_or(|data| tape.keep(data).is_some()) => {}
            Some(_) => {
                tape.read = Vec::new();
                tape.share = None;
            }
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.tape().as_ref().is_some_and(|tape| tape.rest.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        self.tape().as_ref().map(|tape| tape.rest.size_hint()).unwrap_or_default()
    }
}

impl HttpBody for Tape {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Polled {
        if self.read.is_empty() {
            return Pin::new(&mut self.rest).poll_frame(context);
        }
        self.share = None;
        Poll::Ready(Some(Ok(Frame::data(std::mem::take(&mut self.read).into()))))
    }

    fn is_end_stream(&self) -> bool {
        self.read.is_empty() && self.rest.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let whole = |rest| SizeHint::with_exact(self.read.len() as u64 + rest);
        self.rest.size_hint().exact().map(whole).unwrap_or_default()
    }
}

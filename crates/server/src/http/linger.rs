//! Drains the body of a request that was refused while the client was still sending.
//!
//! Closing a socket with unread bytes resets it, and many clients then report the reset instead of the error
//! response. The rest of the body is therefore discarded for up to [`LINGER_MAX`]. A client that takes longer
//! sees a broken pipe, which `Expect: 100-continue` avoids.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};

/// The timeout for draining a body.
const LINGER_MAX: Duration = Duration::from_secs(10);

/// A body that drains its unread bytes when it is dropped.
pub(crate) struct Lingering<B: Body<Data = Bytes> + Unpin + Send + 'static> {
    /// `None` if nothing is left to read.
    body: Option<B>,
}

impl<B: Body<Data = Bytes> + Unpin + Send + 'static> Lingering<B> {
    pub(crate) fn new(body: B) -> Self {
        Self { body: (!body.is_end_stream()).then_some(body) }
    }
}

impl<B: Body<Data = Bytes> + Unpin + Send + 'static> Body for Lingering<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let Some(body) = &mut self.body else { return Poll::Ready(None) };
        let frame = Pin::new(&mut *body).poll_frame(context);
        if matches!(frame, Poll::Ready(None | Some(Err(_)))) || body.is_end_stream() {
            self.body = None;
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_none()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map_or(SizeHint::with_exact(0), Body::size_hint)
    }
}

impl<B: Body<Data = Bytes> + Unpin + Send + 'static> Drop for Lingering<B> {
    fn drop(&mut self) {
        // Without a runtime the connection is being dropped, too.
        if let (Some(body), Ok(runtime)) = (self.body.take(), tokio::runtime::Handle::try_current()) {
            // The bytes are discarded, so a timeout is not an error.
            drop(runtime.spawn(tokio::time::timeout(LINGER_MAX, read_to_end(body))));
        }
    }
}

async fn read_to_end(mut body: impl Body<Data = Bytes> + Unpin) {
    while let Some(Ok(_)) = std::future::poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await {}
}

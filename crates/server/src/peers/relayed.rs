//! Serves the connection of a server that forwards through the store. HTTP/2 gives that one byte stream multiplexing,
//! flow control and cancellation. Each request is authenticated like any other.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::http::{Uri, Version};
use bytes::Bytes;
use http_body::{Frame, SizeHint};
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::time::sleep;
use tower::Service as _;

use crate::http::connections::CONNECTIONS;
use crate::http::delivery::Deliveries;
use crate::peers::ByteStream;
use crate::shutdown::ShutdownWatch;

/// The flow control windows, which bound the bytes in transit. The connection's is large, so that uploads that wait
/// for memory do not hold up other requests.
pub(crate) const STREAM_WINDOW: u32 = 1 << 20;
pub(crate) const CONNECTION_WINDOW: u32 = 64 << 20;
/// Twice what HTTP/1.1 accepts, since HTTP/2 counts each header's overhead.
pub(crate) const HEAD_BYTES_MAX: u32 = 128 << 10;
const CHUNK_BYTES: usize = 64 << 10;
/// How long a draining connection without requests waits for the other server, which may be frozen or gone.
const GOODBYE_MAX: Duration = Duration::from_millis(500);

/// Serves one connection until it closes or the server shuts it down.
pub async fn serve_relayed(stream: impl ByteStream + 'static, app: Router, mut shutdown: ShutdownWatch) {
    let in_flight = Arc::new(());
    let service = service_fn(|request: hyper::Request<hyper::body::Incoming>| {
        let mut request = request.map(Body::new);
        // The authority is this server's ID. The host that the client named is in `Host`.
        *request.uri_mut() = request.uri().path_and_query().cloned().map(Uri::from).unwrap_or_default();
        *request.version_mut() = Version::HTTP_11;
        let (deliveries, counted) = (Deliveries::default(), Arc::clone(&in_flight));
        request.extensions_mut().insert(deliveries.clone());
        let response = app.clone().call(request);
        async move {
            let paced = |body| Paced { body, rest: Bytes::new(), deliveries, _counted: counted };
            response.await.map(|response| response.map(paced))
        }
    });
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder
        .timer(TokioTimer::new())
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_header_list_size(HEAD_BYTES_MAX)
        .max_concurrent_streams(u32::try_from(CONNECTIONS).ok())
        // An application that stops cancels all its requests at once, which is no attack here.
        .max_pending_accept_reset_streams(CONNECTIONS)
        .max_local_error_reset_streams(None);
    let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));
    let idle = async {
        loop {
            let was_idle = Arc::strong_count(&in_flight) == 1;
            sleep(GOODBYE_MAX).await;
            if was_idle && Arc::strong_count(&in_flight) == 1 {
                break;
            }
        }
    };
    let finished = tokio::select! {
        biased;
        () = shutdown.draining() => {
            connection.as_mut().graceful_shutdown();
            tokio::select! {
                finished = connection.as_mut() => finished,
                () = idle => Ok(()),
                () = shutdown.cutting() => Ok(()),
            }
        }
        finished = connection.as_mut() => finished,
    };
    if let Err(error) = finished {
        tracing::debug!(%error, "relayed connection ended early");
    }
}

/// A response body in chunks, which HTTP/2 takes only as fast as the client reads. Taking the last counts as writing the
/// response: until then it holds its share of memory, and its leases are revoked if the client leaves.
struct Paced {
    body: Body,
    rest: Bytes,
    deliveries: Deliveries,
    _counted: Arc<()>,
}

impl http_body::Body for Paced {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if self.rest.is_empty() {
            match ready!(Pin::new(&mut self.body).poll_frame(context))
                .map(|frame| frame.map(Frame::into_data))
            {
                Some(Ok(Ok(data))) => self.rest = data,
                Some(Ok(Err(trailers))) => return Poll::Ready(Some(Ok(trailers))),
                Some(Err(error)) => return Poll::Ready(Some(Err(error))),
                None => {
                    self.deliveries.flushed();
                    return Poll::Ready(None);
                }
            }
        }
        let bytes = self.rest.len().min(CHUNK_BYTES);
        let chunk = self.rest.split_to(bytes);
        self.deliveries.wrote(bytes);
        self.deliveries.flushed();
        Poll::Ready(Some(Ok(Frame::data(chunk))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let exact = self.body.size_hint().exact().map(|bytes| bytes + self.rest.len() as u64);
        exact.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}

impl Drop for Paced {
    fn drop(&mut self) {
        self.deliveries.end();
    }
}

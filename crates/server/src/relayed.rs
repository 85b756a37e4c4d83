//! Serves the connection of a server that forwards through the store. HTTP/2 gives that one byte stream multiplexing,
//! flow control and cancellation. Each request is authenticated like any other.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::http::{Uri, Version};
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::time::sleep;
use tower::Service as _;

use crate::connections::CONNECTIONS;
use crate::peers::ByteStream;
use crate::shutdown::ShutdownWatch;

/// The flow control windows, which bound the bytes in transit. The connection's is large, so that uploads that wait
/// for memory do not hold up other requests.
pub(crate) const STREAM_WINDOW: u32 = 1 << 20;
pub(crate) const CONNECTION_WINDOW: u32 = 64 << 20;
/// Twice what HTTP/1.1 accepts, since HTTP/2 counts each header's overhead.
pub(crate) const HEAD_BYTES_MAX: u32 = 128 << 10;
/// How long a draining connection without requests waits for the other server, which may be frozen or gone.
const GOODBYE_MAX: Duration = Duration::from_millis(500);

/// Serves one connection to its end, or until it is drained or cut.
pub async fn serve_relayed(stream: impl ByteStream + 'static, app: Router, mut shutdown: ShutdownWatch) {
    let in_flight = Arc::new(());
    let service = service_fn(|request: hyper::Request<hyper::body::Incoming>| {
        let mut request = request.map(Body::new);
        // The authority is this server's ID. The host that the client named is in `Host`.
        *request.uri_mut() = request.uri().path_and_query().cloned().map(Uri::from).unwrap_or_default();
        *request.version_mut() = Version::HTTP_11;
        let (response, counted) = (app.clone().call(request), Arc::clone(&in_flight));
        async move {
            let _counted = counted;
            response.await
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

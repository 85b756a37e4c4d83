//! Connects to a server's Unix socket.

use std::io;
use std::os::unix::net::SocketAddr;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use hyper::Uri;
use hyper_util::rt::TokioIo;
use tokio::net::UnixStream;

/// The origin of requests over a socket. A server without keys accepts only a loopback name as `Host`.
pub(super) const ORIGIN: &str = "http://localhost";

/// A connector that uses one socket for every URI.
#[derive(Clone, Debug)]
pub(super) struct UnixConnector(Arc<Path>);

impl UnixConnector {
    /// Returns `None` if the path is empty, is too long for a socket or contains a null byte.
    pub(super) fn new(path: &str) -> Option<Self> {
        Some(Self(SocketAddr::from_pathname(path).ok()?.as_pathname()?.into()))
    }
}

impl tower_service::Service<Uri> for UnixConnector {
    type Response = TokioIo<UnixStream>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let path = Arc::clone(&self.0);
        Box::pin(async move { UnixStream::connect(path).await.map(TokioIo::new) })
    }
}

//! The ways in which a server reaches the one that it forwards to.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::http::Uri;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;

use crate::http::tls::Trust;

const DIAL_MAX: Duration = Duration::from_secs(4);

/// How requests reach other servers.
pub enum Transport<'a> {
    /// HTTP/1.1 to each server's URL, with these authorities for TLS.
    Network(&'a Trust),
    /// The same, or else as [`Self::Relay`] to a server that cannot be reached at its URL.
    NetworkOrRelay(&'a Trust, Dialer),
    /// HTTP/2 on one connection to each server, which serves it with [`serve_relayed`](crate::serve_relayed).
    Relay(Dialer),
    /// HTTP/1.1 to an attached server's socket.
    Socket(Dialer),
}

impl Transport<'_> {
    /// Returns the error detail for an owner that cannot be reached.
    pub(super) fn unreachable(&self) -> &'static str {
        match self {
            Self::Network(_) => {
                "the environment's owner cannot be reached: check --advertise and --ca-file, and see the log"
            }
            Self::NetworkOrRelay(..) => "the environment's owner cannot be reached: see the log",
            Self::Relay(_) => "the environment's owner does not respond through the database",
            Self::Socket(_) => {
                "no attached server is running on the data directory: start the application, or restart `millpond dashboard`"
            }
        }
    }
}

/// A connection to another server.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for S {}

type Dialing<T> = Pin<Box<dyn Future<Output = io::Result<T>> + Send>>;

/// A function that connects to the server with an ID.
#[derive(Clone)]
pub struct Dialer(Arc<dyn Fn(String) -> Dialing<Box<dyn ByteStream>> + Send + Sync>);

impl Dialer {
    /// Wraps `connect`.
    pub fn new<S, F>(connect: impl Fn(String) -> F + Send + Sync + 'static) -> Self
    where
        S: ByteStream + 'static,
        F: Future<Output = io::Result<S>> + Send + 'static,
    {
        Self(Arc::new(move |id| {
            let connecting = connect(id);
            Box::pin(async move { Ok(Box::new(connecting.await?) as Box<dyn ByteStream>) })
        }))
    }
}

/// Connects to the server whose ID is the URI's host.
#[derive(Clone)]
pub(crate) struct Connector(pub(super) Dialer);

impl tower::Service<Uri> for Connector {
    type Response = TokioIo<Box<dyn ByteStream>>;
    type Error = io::Error;
    type Future = Dialing<Self::Response>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let connecting = timeout(DIAL_MAX, (self.0.0)(uri.host().unwrap_or_default().to_owned()));
        Box::pin(async move { Ok(TokioIo::new(connecting.await??)) })
    }
}

impl Connection for Box<dyn ByteStream> {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

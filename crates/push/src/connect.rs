//! Resolves a target, checks its addresses against the allow-list and connects to them.
//!
//! Invariant: there is no second lookup between the check and the connection, which prevents DNS rebinding.
//! All push connections go through this module.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use hyper::Uri;
use hyper_rustls::{HttpsConnector, MaybeHttpsStream};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tower_service::Service;

use crate::target::{AllowList, Host, Target};

type BoxError = Box<dyn std::error::Error + Send + Sync>;
type Connecting<T, E> = Pin<Box<dyn Future<Output = Result<T, E>> + Send>>;

/// A pending DNS lookup, which yields socket addresses with the requested port.
pub type LookupFuture = Pin<Box<dyn Future<Output = io::Result<Vec<SocketAddr>>> + Send>>;

/// A DNS resolver: the system's, or a test's stub.
pub type Lookup = dyn Fn(String, u16) -> LookupFuture + Send + Sync;

/// Resolves a name with the system resolver.
pub(crate) fn system_lookup(name: String, port: u16) -> LookupFuture {
    Box::pin(async move { Ok(tokio::net::lookup_host((name, port)).await?.collect()) })
}

/// A connector for plain TCP.
#[derive(Clone)]
pub(crate) struct TcpConnector {
    pub(crate) allowed: Arc<AllowList>,
    pub(crate) lookup: Arc<Lookup>,
    /// The total timeout across all of a target's addresses.
    pub(crate) timeout: Duration,
}

impl TcpConnector {
    async fn connect(self, uri: Uri) -> io::Result<TcpStream> {
        let target = Target::of_uri(uri).map_err(|fault| io::Error::other(fault.expected))?;
        let addresses = match target.host() {
            Host::Address(address) => vec![SocketAddr::new(*address, target.port())],
            Host::Name(name) => (self.lookup)(name.clone(), target.port()).await?,
        };
        let addresses = self.allowed.divide(addresses);
        // An unresponsive address must leave time for the next one.
        let share = self.timeout / u32::try_from(addresses.allowed.len().max(1)).unwrap_or(u32::MAX);
        let mut failure = None;
        for address in &addresses.allowed {
            match tokio::time::timeout(share, TcpStream::connect(address)).await {
                Ok(Ok(stream)) => {
                    stream.set_nodelay(true)?;
                    return Ok(stream);
                }
                Ok(Err(error)) => failure = Some(describe(*address, &error.to_string())),
                Err(_) => failure = Some(describe(*address, "no response")),
            }
        }
        Err(failure.unwrap_or_else(|| match addresses.refused.first() {
            Some(address) => {
                let text = format!("address not allowed; this server may push only to {}", self.allowed);
                describe(*address, &text)
            }
            None => io::Error::other("the host name resolved to no addresses"),
        }))
    }
}

fn describe(address: SocketAddr, text: &str) -> io::Error {
    io::Error::other(format!("{address}: {text}"))
}

impl Service<Uri> for TcpConnector {
    type Response = TokioIo<TcpStream>;
    type Error = io::Error;
    type Future = Connecting<Self::Response, io::Error>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let connector = self.clone();
        Box::pin(async move { connector.connect(uri).await.map(TokioIo::new) })
    }
}

/// A connector that applies one timeout to DNS resolution, TCP connect and, for `https`, the TLS handshake.
#[derive(Clone)]
pub(crate) struct Connector {
    pub(crate) inner: HttpsConnector<TcpConnector>,
    pub(crate) timeout: Duration,
}

impl Service<Uri> for Connector {
    type Response = MaybeHttpsStream<TokioIo<TcpStream>>;
    type Error = BoxError;
    type Future = Connecting<Self::Response, BoxError>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let (connecting, timeout) = (self.inner.call(uri), self.timeout);
        Box::pin(async move {
            match tokio::time::timeout(timeout, connecting).await {
                Ok(connected) => connected,
                Err(_) => Err(format!("no connection within {} s", timeout.as_secs_f64()).into()),
            }
        })
    }
}

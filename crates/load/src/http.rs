//! A keep-alive HTTP connection with one request in flight.

use std::pin::{Pin, pin};
use std::task::Poll;

use anyhow::{Context as _, bail};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http1;
use hyper::header::{HOST, HeaderName, HeaderValue};
use hyper::{Method, Request, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;

type Driver = http1::Connection<TokioIo<TcpStream>, Full<Bytes>>;

/// A connection. [`Connection::call`] drives hyper inline, because a separate task would cost two wake-ups
/// per request.
pub(crate) struct Connection {
    sender: http1::SendRequest<Full<Bytes>>,
    driver: Pin<Box<Driver>>,
    host: HeaderValue,
}

impl Connection {
    /// Connects to `HOST:PORT`.
    pub(crate) async fn open(authority: &str) -> anyhow::Result<Self> {
        let stream = TcpStream::connect(authority).await;
        let stream = stream.with_context(|| format!("cannot connect to {authority}"))?;
        stream.set_nodelay(true)?;
        let (sender, driver) = http1::handshake(TokioIo::new(stream)).await?;
        Ok(Self { sender, driver: Box::pin(driver), host: HeaderValue::from_str(authority)? })
    }

    /// Sends a request that must succeed, and returns the response body.
    pub(crate) async fn call(&mut self, method: Method, uri: &Uri, body: Vec<u8>) -> anyhow::Result<Bytes> {
        let (status, body) = self.request(method, uri, ("content-type", "application/json"), body).await?;
        if status != StatusCode::OK {
            bail!("{uri} returned {status}: {}", String::from_utf8_lossy(&body));
        }
        Ok(body)
    }

    /// Sends a request with one header, and returns the response whatever its status.
    pub(crate) async fn request(
        &mut self,
        method: Method,
        uri: &Uri,
        header: (&'static str, &'static str),
        body: Vec<u8>,
    ) -> anyhow::Result<(StatusCode, Bytes)> {
        let mut request = Request::new(Full::new(Bytes::from(body)));
        *request.method_mut() = method;
        *request.uri_mut() = uri.clone();
        request.headers_mut().insert(HOST, self.host.clone());
        let (name, value) = header;
        request.headers_mut().insert(HeaderName::from_static(name), HeaderValue::from_static(value));
        let sent = self.sender.send_request(request);
        let response = driven(&mut self.driver, sent).await??;
        let status = response.status();
        let body = driven(&mut self.driver, response.into_body().collect()).await??.to_bytes();
        Ok((status, body))
    }
}

/// Drives the connection until `work` completes.
async fn driven<F: Future>(driver: &mut Pin<Box<Driver>>, work: F) -> anyhow::Result<F::Output> {
    let mut work = pin!(work);
    std::future::poll_fn(|context| {
        if let Poll::Ready(output) = work.as_mut().poll(context) {
            return Poll::Ready(Ok(output));
        }
        let ended = driver.as_mut().poll(context);
        // The data that the connection has just read may complete `work`.
        if let Poll::Ready(output) = work.as_mut().poll(context) {
            return Poll::Ready(Ok(output));
        }
        match ended {
            Poll::Ready(Ok(())) => Poll::Ready(Err(anyhow::anyhow!("the server closed the connection"))),
            Poll::Ready(Err(error)) => Poll::Ready(Err(error.into())),
            Poll::Pending => Poll::Pending,
        }
    })
    .await
}

//! Sends one request to a target over pooled HTTP/1.1 connections.
//!
//! Outcomes are classified by whether the target received the request: yes ([`Reply`]), possibly
//! ([`CallError::Broken`]) or no ([`CallError::Unreachable`]). Hyper replaces a pooled connection that closed
//! before the request started. Redirects are not followed and proxies are not used.
//!
//! There is no response timeout here. Drop the future to cancel the request and close its connection.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper::header::{CONTENT_LENGTH, HeaderMap, HeaderValue, RETRY_AFTER, USER_AGENT};
use hyper::{Method, Request, Response};
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::connect::capture_connection;
use hyper_util::client::legacy::{Client, Error as ClientError};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use millpond_api::Fault;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, RootCertStore};
use tokio::sync::oneshot;

use crate::connect::{Connector, Lookup, TcpConnector, system_lookup};
use crate::target::{AllowList, Target};

/// The default timeout for DNS resolution, TCP connect and the TLS handshake combined.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The default timeout for reading a response body after its headers have arrived.
pub const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum bytes of a response body that are drained so that its connection can be reused.
pub const DRAINED_BYTES_MAX: usize = 64 << 10;
/// The maximum bytes of a response body that are kept for the log.
pub const SHOWN_BYTES_MAX: usize = 1 << 10;

/// The idle timeout of a pooled connection. By default, servers close idle connections after 2 s (gunicorn)
/// to 5 s (Node, uvicorn). A request that races with such a close may or may not have been processed.
const IDLE_MAX: Duration = Duration::from_millis(1_500);
/// The maximum idle connections per target. If it were below the push concurrency, a burst of responses would
/// close some.
const IDLE_CONNECTIONS_MAX: usize = crate::TRIGGER_CALLS;

/// The settings of a [`Caller`].
#[derive(Clone)]
pub struct CallSettings {
    /// The networks that requests may be sent to.
    pub allowed: AllowList,
    /// The timeout for DNS resolution, TCP connect and the TLS handshake combined.
    pub connect_timeout: Duration,
    /// The timeout for reading a response body after its headers have arrived.
    pub drain_timeout: Duration,
    lookup: Arc<Lookup>,
    roots: RootCertStore,
}

impl Default for CallSettings {
    /// Allows only loopback, uses the system resolver, and trusts the certificate authorities that browsers trust.
    fn default() -> Self {
        Self {
            allowed: AllowList::default(),
            connect_timeout: CONNECT_TIMEOUT,
            drain_timeout: DRAIN_TIMEOUT,
            lookup: Arc::new(system_lookup),
            roots: RootCertStore { roots: webpki_roots::TLS_SERVER_ROOTS.to_vec() },
        }
    }
}

impl CallSettings {
    /// Adds trusted certificate authorities, given as one or more PEM certificates.
    pub fn trust(&mut self, pem: &[u8]) -> Result<(), Fault> {
        let none = || Fault::new("one or more certificates in PEM");
        let certificates = CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>();
        let certificates = certificates.map_err(|_| none())?;
        if certificates.is_empty() {
            return Err(none());
        }
        for certificate in certificates {
            self.roots.add(certificate).map_err(|_| none())?;
        }
        Ok(())
    }

    /// Replaces the system's DNS resolver.
    pub fn set_resolver(&mut self, lookup: Arc<Lookup>) {
        self.lookup = lookup;
    }
}

/// A `POST` request to a target.
#[derive(Clone, Debug)]
pub struct CallRequest {
    /// The destination.
    pub target: Target,
    /// The headers, excluding connection-level ones.
    pub headers: HeaderMap,
    /// The body.
    pub body: Bytes,
}

/// A target's response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    /// The status.
    pub status: u16,
    /// The delay requested by the `Retry-After` header.
    pub retry_after: Option<Duration>,
    /// The beginning of the body as text, for the log: up to [`SHOWN_BYTES_MAX`] bytes.
    pub body_start: String,
}

impl Reply {
    /// Returns whether the status is 2xx.
    #[must_use]
    pub fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }
}

/// The reason that a request got no response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The connection was lost after part of the request was sent, so it may have been processed.
    #[error("the connection broke: {error}")]
    Broken {
        /// The error message.
        error: String,
    },
    /// The target received nothing: DNS failed, the address is not allowed, the connection was refused or
    /// timed out, or the certificate is not trusted.
    #[error("the target cannot be reached: {error}")]
    Unreachable {
        /// The error message.
        error: String,
    },
}

/// The HTTP client for targets. Clones share one connection pool.
#[derive(Clone)]
pub struct Caller {
    http: Client<Connector, Full<Bytes>>,
    drain_timeout: Duration,
}

impl fmt::Debug for Caller {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Caller")
    }
}

impl Caller {
    /// Creates a client. Its connections run on the runtime in which the requests are made.
    #[must_use]
    pub fn new(settings: CallSettings) -> Self {
        let CallSettings { allowed, connect_timeout, drain_timeout, lookup, roots } = settings;
        #[expect(deprecated, reason = "the only other provider, aws-lc, is a much larger C build")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let tls = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("the provider has suites for these versions")
            .with_root_certificates(roots)
            .with_no_client_auth();
        let tcp = TcpConnector { allowed: Arc::new(allowed), lookup, timeout: connect_timeout };
        let connector = Connector { inner: HttpsConnector::from((tcp, tls)), timeout: connect_timeout };
        let http = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_MAX)
            .pool_max_idle_per_host(IDLE_CONNECTIONS_MAX)
            .build(connector);
        Self { http, drain_timeout }
    }

    /// Sends a request, and never retries once the target may have received it. `connected` is signalled as
    /// soon as there is a connection, which can be long before the handler responds.
    pub async fn call(
        &self,
        request: CallRequest,
        connected: oneshot::Sender<()>,
    ) -> Result<Reply, CallError> {
        Ok(self.read(self.send(request, connected).await?).await)
    }

    /// As [`Caller::call`], and also returns the whole body of a 2xx response. One that is cut off or exceeds `most`
    /// bytes is an error.
    pub(crate) async fn call_for_body(
        &self,
        request: CallRequest,
        connected: oneshot::Sender<()>,
        most: usize,
    ) -> Result<(Reply, Bytes), CallError> {
        let response = self.send(request, connected).await?;
        if !response.status().is_success() {
            return Ok((self.read(response).await, Bytes::new()));
        }
        let reply =
            Reply { status: response.status().as_u16(), retry_after: None, body_start: String::new() };
        match Limited::new(response.into_body(), most).collect().await {
            Ok(body) => Ok((reply, body.to_bytes())),
            Err(error) => {
                let error = format!("cannot read a response of up to {most} bytes: {}", root_cause(&*error));
                Err(CallError::Broken { error })
            }
        }
    }

    async fn send(
        &self,
        request: CallRequest,
        connected: oneshot::Sender<()>,
    ) -> Result<Response<Incoming>, CallError> {
        // Yielding lets pooled connections process pending events, in particular a close by the target.
        tokio::task::yield_now().await;
        let mut http = to_http(&request);
        let mut connection = capture_connection(&mut http);
        let response = self.http.request(http);
        tokio::pin!(response);
        let first = tokio::select! {
            biased;
            ended = &mut response => Some(ended),
            _ = connection.wait_for_connection_metadata() => None,
        };
        // The caller may have dropped the receiver.
        let _ = if first.is_none() { connected.send(()) } else { Ok(()) };
        let ended = match first {
            Some(ended) => ended,
            None => response.await,
        };
        ended.map_err(|error| {
            let text = root_cause(&error);
            if is_unsent(&error) {
                CallError::Unreachable { error: text }
            } else {
                CallError::Broken { error: text }
            }
        })
    }

    async fn read(&self, response: Response<Incoming>) -> Reply {
        let (parts, body) = response.into_parts();
        let retry_after = parts.headers.get(RETRY_AFTER).and_then(|value| value.to_str().ok());
        let retry_after = retry_after.and_then(|text| parse_retry_after(text, SystemTime::now()));
        let mut start = Vec::new();
        // Only the status matters, so an endless or truncated body does not change the result.
        let drained = drain(body, &mut start);
        let _ = tokio::time::timeout(self.drain_timeout, drained).await;
        let body_start = String::from_utf8_lossy(&start).into_owned();
        Reply { status: parts.status.as_u16(), retry_after, body_start }
    }
}

fn to_http(request: &CallRequest) -> Request<Full<Bytes>> {
    let mut http = Request::new(Full::new(request.body.clone()));
    *http.method_mut() = Method::POST;
    *http.uri_mut() = request.target.uri().clone();
    http.headers_mut().clone_from(&request.headers);
    let agent = HeaderValue::from_static(concat!("millpond/", env!("CARGO_PKG_VERSION")));
    http.headers_mut().entry(USER_AGENT).or_insert(agent);
    // hyper omits `Content-Length: 0`, and some servers reject such a request with 411.
    if request.body.is_empty() {
        http.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
    }
    http
}

/// Drains a body so that its connection can be reused, and keeps its first bytes. An oversized body is left
/// unread, which closes the connection.
async fn drain(mut body: Incoming, start: &mut Vec<u8>) {
    let mut read = 0;
    while let Some(Ok(frame)) = body.frame().await {
        let Some(data) = frame.data_ref() else { continue };
        let wanted = SHOWN_BYTES_MAX.saturating_sub(start.len()).min(data.len());
        start.extend_from_slice(&data[..wanted]);
        read += data.len();
        if read > DRAINED_BYTES_MAX {
            return;
        }
    }
}

/// Returns whether nothing was sent: connecting failed, or the connection closed before hyper began to write.
fn is_unsent(error: &ClientError) -> bool {
    let causes =
        std::iter::successors(Some(error as &(dyn std::error::Error + 'static)), |error| error.source());
    let mut of_hyper = causes.filter_map(|error| error.downcast_ref::<hyper::Error>());
    error.connect_info().is_none() || of_hyper.any(hyper::Error::is_canceled)
}

/// Returns the innermost error, because the outer ones only say that a request failed.
fn root_cause(error: &(dyn std::error::Error + 'static)) -> String {
    let causes = std::iter::successors(Some(error), |error| error.source());
    causes.last().map(ToString::to_string).unwrap_or_default()
}

/// Parses `Retry-After`, which is a number of seconds or an HTTP date.
fn parse_retry_after(text: &str, now: SystemTime) -> Option<Duration> {
    if let Ok(seconds) = text.trim().parse() {
        return Some(Duration::from_secs(seconds));
    }
    let date = httpdate::parse_http_date(text.trim()).ok()?;
    Some(date.duration_since(now).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(784_111_777);
        for (text, seconds) in [
            ("7", Some(7)),
            (" 0 ", Some(0)),
            ("Sun, 06 Nov 1994 08:50:37 GMT", Some(60)),
            ("Sunday, 06-Nov-94 08:49:38 GMT", Some(1)),
            ("Thu, 01 Jan 1970 00:00:00 GMT", Some(0)),
            ("soon", None),
            ("-1", None),
            ("1.5", None),
            ("", None),
            ("99999999999999999999", None),
        ] {
            assert_eq!(parse_retry_after(text, now), seconds.map(Duration::from_secs), "{text}");
        }
    }

    #[test]
    fn only_certificates_are_trusted() {
        let mut settings = CallSettings::default();
        for pem in ["", "no pem", "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"] {
            assert!(settings.trust(pem.as_bytes()).is_err(), "{pem}");
        }
    }
}

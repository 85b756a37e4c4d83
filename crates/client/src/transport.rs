//! Sends single requests over pooled HTTP/1.1 connections. Retries are in `call.rs`.

mod unix;

use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::header::{AUTHORIZATION, HeaderMap, HeaderValue, LOCATION, RETRY_AFTER, USER_AGENT};
use hyper::{Request, StatusCode, Uri};
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::{Client, ResponseFuture};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use serde_json::Value;

use self::unix::UnixConnector;
use crate::cause::tls_reason;
use crate::error::{Error, Problem};
use crate::security::Security;

/// The connect timeout.
const CONNECT_MAX: Duration = Duration::from_secs(5);
/// How long an idle connection is kept. It is below the idle timeouts that proxies commonly use.
const IDLE_MAX: Duration = Duration::from_secs(30);
/// The number of characters shown of a redirect's target, or of an error page that is not Millpond's.
const SHOWN_CHARS: usize = 100;
/// The `User-Agent`. Some firewalls block requests without one.
const AGENT: &str = concat!("millpond-rust/", env!("CARGO_PKG_VERSION"));

/// Connections to one server.
#[derive(Clone, Debug)]
pub(crate) struct Transport {
    http: Pool,
    authorization: Option<HeaderValue>,
    /// The server's URL, without a trailing slash.
    base: String,
}

/// A successful response.
#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

/// A pool of connections over TCP or a Unix socket.
#[derive(Clone, Debug)]
enum Pool {
    Tcp(Client<HttpsConnector<HttpConnector>, Full<Bytes>>),
    Unix(Client<UnixConnector, Full<Bytes>>),
}

impl Pool {
    fn new(url: &str, security: &Security) -> Result<Self, Error> {
        let refuse = |expected| Error::InvalidArgument { field: "url", value: url.to_owned(), expected };
        let mut builder = Client::builder(TokioExecutor::new());
        builder.pool_timer(TokioTimer::new()).pool_idle_timeout(IDLE_MAX);
        if let Some(path) = url.strip_prefix("unix:") {
            let expected = "unix:PATH with a socket path of 1 to 107 bytes (103 on macOS)";
            return Ok(Self::Unix(builder.build(UnixConnector::new(path).ok_or_else(|| refuse(expected))?)));
        }
        let is_http = |uri: Uri| {
            matches!(uri.scheme_str(), Some("http" | "https"))
                && uri.authority().is_some()
                && uri.query().is_none()
        };
        if !url.parse::<Uri>().is_ok_and(is_http) {
            return Err(refuse("http://HOST:PORT, https://HOST:PORT or unix:PATH"));
        }
        let mut connector = HttpConnector::new();
        connector.set_connect_timeout(Some(CONNECT_MAX));
        connector.set_nodelay(true);
        connector.enforce_http(false);
        Ok(Self::Tcp(builder.build(HttpsConnector::from((connector, security.tls()?)))))
    }

    fn request(&self, request: Request<Full<Bytes>>) -> ResponseFuture {
        match self {
            Self::Tcp(client) => client.request(request),
            Self::Unix(client) => client.request(request),
        }
    }
}

impl Transport {
    pub(crate) fn new(url: &str, security: &Security) -> Result<Self, Error> {
        Ok(Self {
            http: Pool::new(url, security)?,
            authorization: security.authorization()?,
            base: url.trim_end_matches('/').to_owned(),
        })
    }

    pub(crate) fn base(&self) -> &str {
        &self.base
    }

    /// Returns the part of a request's URI that precedes the API path.
    pub(crate) fn origin(&self) -> &str {
        match self.http {
            Pool::Tcp(_) => &self.base,
            Pool::Unix(_) => unix::ORIGIN,
        }
    }

    /// Sends one attempt of a request, with the timeout `most`.
    pub(crate) async fn exchange(
        &self,
        request: Request<Full<Bytes>>,
        most: Duration,
    ) -> Result<Reply, Error> {
        match tokio::time::timeout(most, self.answer(request)).await {
            Ok(result) => result,
            Err(_) => Err(self.timed_out(most)),
        }
    }

    async fn answer(&self, mut request: Request<Full<Bytes>>) -> Result<Reply, Error> {
        request.headers_mut().extend(self.authorization.clone().map(|value| (AUTHORIZATION, value)));
        request.headers_mut().insert(USER_AGENT, HeaderValue::from_static(AGENT));
        let response = self.http.request(request).await.map_err(|error| {
            let reason = tls_reason(&error).unwrap_or_else(|| root_cause(&error));
            if error.is_connect() {
                Error::Unreachable { url: self.base.clone(), reason }
            } else {
                self.unanswered(reason)
            }
        })?;
        let (parts, body) = response.into_parts();
        let body = body.collect().await.map_err(|error| self.unanswered(root_cause(&error)))?.to_bytes();
        if parts.status.is_success() {
            return Ok(Reply { headers: parts.headers, body });
        }
        Err(self.refusal(parts.status, &parts.headers, &body))
    }

    /// Converts an error response, either Millpond's problem details or a proxy's page, to an [`Error`].
    fn refusal(&self, status: StatusCode, headers: &HeaderMap, body: &[u8]) -> Error {
        let retry_after = headers.get(RETRY_AFTER).and_then(|value| parse_retry_after(value.to_str().ok()?));
        let reason = match headers.get(LOCATION).filter(|_| status.is_redirection()) {
            Some(location) => format!("{status} to {:?}", shown(location.as_bytes())),
            None => format!("{status}: {:?}", shown(body)),
        };
        let page = Error::Unexpected { url: self.base.clone(), status: status.as_u16(), reason, retry_after };
        let Ok(mut problem) = serde_json::from_slice::<Problem>(body) else { return page };
        // An API gateway's rate limit or outage can have a `status` and a `code` too, but has no `effect`.
        let has_effect = serde_json::from_slice::<Value>(body).is_ok_and(|json| json.get("effect").is_some());
        if page.is_retryable() && !has_effect {
            return page;
        }
        // Prefer the server's own field: the header has whole seconds and may come from a proxy.
        let header = retry_after.and_then(|wait| u64::try_from(wait.as_millis()).ok());
        problem.retry_after_ms = problem.retry_after_ms.or(header);
        Error::Refused(Box::new(problem))
    }

    /// Returns the error for a successful response whose body cannot be parsed.
    pub(crate) fn malformed_response(&self, error: &serde_json::Error) -> Error {
        let reason = error.to_string();
        Error::Unexpected { url: self.base.clone(), status: 200, reason, retry_after: None }
    }

    pub(crate) fn timed_out(&self, timeout: Duration) -> Error {
        // `as_secs_f64` rounds twice, which turns 3.47 into 3.4699999999999998.
        self.unanswered(format!("timed out after {} s", timeout.as_nanos() as f64 / 1e9))
    }

    fn unanswered(&self, reason: String) -> Error {
        Error::Unanswered { url: self.base.clone(), reason }
    }
}

fn shown(text: &[u8]) -> String {
    String::from_utf8_lossy(text).trim().chars().take(SHOWN_CHARS).collect()
}

/// Parses `Retry-After`, which is a number of seconds or a date.
fn parse_retry_after(text: &str) -> Option<Duration> {
    if let Ok(seconds) = text.trim().parse() {
        return Some(Duration::from_secs(seconds));
    }
    let date = httpdate::parse_http_date(text.trim()).ok()?;
    Some(date.duration_since(std::time::SystemTime::now()).unwrap_or_default())
}

/// Returns the innermost error. The outer ones only say that a request failed.
fn root_cause(error: &dyn std::error::Error) -> String {
    let mut cause = error;
    while let Some(inner) = cause.source() {
        cause = inner;
    }
    cause.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_http_https_and_unix_urls_are_accepted() {
        for url in [
            "http://127.0.0.1:8400",
            "https://localhost",
            "http://[::1]:8400/",
            "http://host/mount/",
            "unix:/a b/c?d",
        ] {
            assert!(Transport::new(url, &Security::default()).is_ok(), "{url}");
        }
        let long = format!("unix:/{}", "x".repeat(107));
        for url in [
            "",
            "unix:",
            "unix:/a\0b",
            long.as_str(),
            "127.0.0.1:8400",
            "localhost:8400",
            "ftp://host",
            "http://",
            "http://h/?q=1",
        ] {
            assert!(
                matches!(Transport::new(url, &Security::default()), Err(Error::InvalidArgument { .. })),
                "{url}"
            );
        }
    }

    #[test]
    fn a_timeout_is_reported_with_its_own_digits() {
        let transport = Transport::new("http://host", &Security::default()).expect("a valid URL");
        let text = transport.timed_out(Duration::from_millis(3_470)).to_string();
        assert!(text.contains("timed out after 3.47 s"), "{text}");
    }

    #[test]
    fn retry_after_is_parsed_as_seconds_or_a_date() {
        assert_eq!(parse_retry_after(" 7 "), Some(Duration::from_secs(7)));
        assert_eq!(parse_retry_after("Thu, 01 Jan 1970 00:00:00 GMT"), Some(Duration::ZERO));
        let far = parse_retry_after("Fri, 31 Dec 9999 23:59:59 GMT");
        assert!(far > Some(Duration::from_secs(3_600)));
        assert_eq!(parse_retry_after("soon"), None);
    }
}

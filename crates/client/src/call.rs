//! Builds an API request and sends it with retries.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{CONTENT_TYPE, HeaderName, HeaderValue};
use hyper::{Method, Request};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;

use crate::error::Error;
use crate::retry::{RETRY_AFTER_MAX, Retries, RetryPolicy};
use crate::transport::{Reply, Transport};

const JSON: HeaderValue = HeaderValue::from_static("application/json");
const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");

/// The server keeps keys with this prefix for [`RETRY_KEY_WINDOW`] instead of a day.
const RETRY_KEY_PREFIX: &str = "millpond-retry-";
const RETRY_KEY_WINDOW: Duration = Duration::from_secs(600);

/// The characters to percent-encode: all but the unreserved ones of RFC 3986.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The response timeout, in addition to any long poll.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// The response timeout of requests that process a whole queue.
pub(crate) const BULK_RESPONSE_TIMEOUT: Duration = Duration::from_secs(600);

/// An API request. All its attempts are identical, including the idempotency key.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    method: Method,
    /// Path and query.
    target: String,
    has_query: bool,
    /// Whether an idempotency key is generated when the request is sent.
    needs_key: bool,
    headers: Vec<(HeaderName, HeaderValue)>,
    body: Bytes,
    response_timeout: Duration,
}

impl Call {
    /// Creates a `GET` request.
    pub(crate) fn get(path: &str) -> Self {
        Self::new(Method::GET, path)
    }

    /// Creates a `POST` request without an idempotency key, where a repeat has no further effect or is
    /// rejected: lease, ack, nack, extend and triggers.
    pub(crate) fn harmless(path: &str) -> Self {
        Self::new(Method::POST, path)
    }

    /// Creates a request whose method or parameters make an idempotency key unnecessary.
    pub(crate) fn unkeyed(method: Method, path: &str) -> Self {
        Self::new(method, path)
    }

    /// Creates a mutating request with a generated idempotency key.
    pub(crate) fn change(method: Method, path: &str) -> Self {
        Self { needs_key: true, ..Self::new(method, path) }
    }

    fn new(method: Method, path: &str) -> Self {
        Self {
            method,
            target: path.to_owned(),
            has_query: false,
            needs_key: false,
            headers: Vec::new(),
            body: Bytes::new(),
            response_timeout: RESPONSE_TIMEOUT,
        }
    }

    /// Sets the caller's idempotency key in place of a generated one.
    pub(crate) fn key(self, key: &str) -> Result<Self, Error> {
        Self { needs_key: false, ..self }.header(IDEMPOTENCY_KEY, "idempotency_key", key)
    }

    /// Sets or replaces a header. `field` names it in the error if the value is invalid.
    pub(crate) fn header(
        mut self,
        name: HeaderName,
        field: &'static str,
        value: &str,
    ) -> Result<Self, Error> {
        let refuse = |_| Error::InvalidArgument {
            field,
            value: value.to_owned(),
            expected: "characters that are valid in an HTTP header",
        };
        let value = HeaderValue::from_bytes(value.as_bytes()).map_err(refuse)?;
        self.headers.retain(|(own, _)| *own != name);
        self.headers.push((name, value));
        Ok(self)
    }

    /// Adds a query parameter.
    pub(crate) fn query(mut self, name: &str, value: &str) -> Self {
        self.target.push(if self.has_query { '&' } else { '?' });
        self.has_query = true;
        self.target.push_str(name);
        self.target.push('=');
        self.target.push_str(&encode(value));
        self
    }

    /// Adds a query parameter, if there is a value.
    pub(crate) fn query_option(self, name: &str, value: Option<&str>) -> Self {
        match value {
            Some(value) => self.query(name, value),
            None => self,
        }
    }

    /// Adds a boolean query parameter, if it is true.
    pub(crate) fn query_flag(self, name: &str, flag: bool) -> Self {
        if flag { self.query(name, "true") } else { self }
    }

    /// Sets a JSON body.
    pub(crate) fn json<T: Serialize>(self, body: &T) -> Self {
        // Bodies are structs and maps with string keys, so serialization cannot fail.
        self.json_text(serde_json::to_vec(body).expect("the body can be written as JSON"))
    }

    /// Sets a JSON body that is already serialized.
    pub(crate) fn json_text(mut self, body: Vec<u8>) -> Self {
        self.body = body.into();
        self.headers.push((CONTENT_TYPE, JSON));
        self
    }

    /// Returns the path and query.
    pub(crate) fn into_target(self) -> String {
        self.target
    }

    /// Sets a raw body. The caller sets its content type as a header.
    pub(crate) fn bytes(mut self, body: Bytes) -> Self {
        self.body = body;
        self
    }

    /// Sets the timeout of each attempt.
    pub(crate) fn within(mut self, most: Duration) -> Self {
        self.response_timeout = most;
        self
    }

    /// Sends the request, and retries it after a retryable error.
    pub(crate) async fn reply(&self, transport: &Transport, mut retries: Retries) -> Result<Reply, Error> {
        let key = self.generated_key(&retries.policy);
        loop {
            let mut request = self.request(transport)?;
            request.headers_mut().extend(key.clone().map(|key| (IDEMPOTENCY_KEY, key)));
            let error = match transport.exchange(request, self.response_timeout).await {
                Ok(reply) => return Ok(reply),
                Err(error) => error,
            };
            let Some(wait) = retries.after(&error) else { return Err(error) };
            tokio::time::sleep(wait).await;
        }
    }

    /// Generates a short-lived key, or an ordinary one if the retries could outlast that.
    fn generated_key(&self, retry: &RetryPolicy) -> Option<HeaderValue> {
        self.needs_key.then(|| {
            let one_try = self.response_timeout.saturating_add(RETRY_AFTER_MAX).saturating_add(retry.cap);
            let prefix =
                if one_try.saturating_mul(retry.tries) < RETRY_KEY_WINDOW { RETRY_KEY_PREFIX } else { "" };
            HeaderValue::try_from(format!("{prefix}{}", uuid::Uuid::now_v7()))
                .expect("the key is printable ASCII")
        })
    }

    fn request(&self, transport: &Transport) -> Result<Request<Full<Bytes>>, Error> {
        let uri = format!("{}{}", transport.origin(), self.target);
        let mut request = Request::builder().method(self.method.clone()).uri(&uri);
        for (name, value) in &self.headers {
            request = request.header(name, value);
        }
        // Names are encoded and headers are validated, so only a URL of many kilobytes can fail here.
        let refuse =
            |_| Error::InvalidArgument { field: "address", value: uri.clone(), expected: "a shorter URL" };
        request.body(Full::new(self.body.clone())).map_err(refuse)
    }
}

/// Percent-encodes a path segment or a query component.
pub(crate) fn encode(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_query_value_is_percent_encoded() {
        let call = Call::get("/v1/queues").query("filter", "labels.a = \"ä&b\"").query_flag("x", false);
        assert_eq!(call.target, "/v1/queues?filter=labels.a%20%3D%20%22%C3%A4%26b%22");
        assert_eq!(call.query_flag("y", true).target.rsplit_once('&').map(|(_, last)| last), Some("y=true"));
    }

    #[test]
    fn a_mutation_has_one_idempotency_key_which_the_caller_can_replace() {
        let call = Call::change(Method::POST, "/");
        assert!(call.generated_key(&RetryPolicy::default()).is_some());
        let keyed = call.clone().key("mine").expect("a key");
        assert!(keyed.generated_key(&RetryPolicy::default()).is_none());
        assert_eq!(keyed.headers, [(IDEMPOTENCY_KEY, HeaderValue::from_static("mine"))]);
        assert!(call.key("a\nb").is_err());
        assert!(Call::harmless("/").headers.is_empty());
    }

    #[test]
    fn a_generated_key_outlives_every_retry() {
        let is_short = |call: &Call, retry| {
            call.generated_key(&retry)
                .is_some_and(|key| key.as_bytes().starts_with(RETRY_KEY_PREFIX.as_bytes()))
        };
        let (call, default) = (Call::change(Method::POST, "/"), RetryPolicy::default());
        assert!(is_short(&call, default));
        assert!(!is_short(&call, RetryPolicy { tries: u32::MAX, ..default }));
        assert!(!is_short(&call.within(BULK_RESPONSE_TIMEOUT), default));
    }
}

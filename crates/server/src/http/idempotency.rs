//! The `Idempotency-Key` header: repeating a request with the same key returns the original response.
//!
//! The core stores the key and a digest of the request in the same commit as the request's effects. It
//! refuses the key with any other digest.

use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue};
use axum::response::Response;
use bytes::Bytes;
use millpond_api::Fault;
use millpond_api::event::binary;
use millpond_api::limits::CALL_BYTES_MAX;
use millpond_rules::command::Idempotency;
use millpond_rules::limits::{IDEMPOTENCY_KEY_BYTES_MAX, WORKER_KEY_PREFIX};
use sha2::{Digest, Sha256};

use crate::error::ApiError;
use crate::http::bodies::Bodies;
use crate::http::extract;

/// The header that makes a request safe to retry.
pub(crate) const KEY: &str = "idempotency-key";
const VERCEL_PREFIX: &str = "vqs_";
/// The header that marks a replayed response, whose request had no new effect.
const REPLAY: HeaderName = HeaderName::from_static("millpond-idempotent-replay");

/// A request's optional idempotency key, which is validated before the body is read.
#[derive(Default)]
pub(crate) struct Key(Option<Box<str>>);

impl Key {
    /// Reads the header.
    pub(crate) fn of(headers: &HeaderMap) -> Result<Self, ApiError> {
        let mut values = headers.get_all(KEY).iter();
        let Some(value) = values.next() else { return Ok(Self(None)) };
        let refuse = |expected: &str| {
            Fault::beyond(IDEMPOTENCY_KEY_BYTES_MAX, expected)
                .at(KEY, &String::from_utf8_lossy(value.as_bytes()))
                .into()
        };
        if values.next().is_some() {
            return Err(refuse("to be given once"));
        }
        match std::str::from_utf8(value.as_bytes()) {
            Ok(key) if (1..=IDEMPOTENCY_KEY_BYTES_MAX).contains(&key.len()) => Ok(Self(Some(key.into()))),
            _ => Err(refuse(&format!("1 to {IDEMPOTENCY_KEY_BYTES_MAX} bytes of utf-8"))),
        }
    }

    /// Converts a Vercel key, which may exceed the native length limit. It is hashed, and prefixed so that it
    /// cannot collide with native keys.
    pub(crate) fn of_vercel(given: Option<&[u8]>) -> Self {
        Self::of_vercel_hash(
            given.map(|key| Sha256::digest(key).iter().map(|byte| format!("{byte:02x}")).collect()),
        )
    }

    pub(crate) fn of_vercel_hash(hash: Option<String>) -> Self {
        Self(hash.map(|hash| format!("{VERCEL_PREFIX}{hash}").into()))
    }

    /// Returns the hash of a Vercel key, in hexadecimal.
    pub(crate) fn vercel_hash(&self) -> Option<&str> {
        self.text()?.strip_prefix(VERCEL_PREFIX)
    }

    /// Returns the key's text.
    pub(crate) fn text(&self) -> Option<&str> {
        self.0.as_deref()
    }

    /// Pairs the key with the digest of the request.
    pub(crate) fn with(self, parts: &Parts, body: &[u8]) -> Option<Idempotency> {
        self.0.as_ref()?;
        let mut digest = CallDigest::of(parts);
        digest.add_body(body);
        self.with_digest(Some(digest))
    }

    /// Pairs the key with an incrementally computed digest. Without a digest, the key matches any request.
    pub(crate) fn with_digest(self, digest: Option<CallDigest>) -> Option<Idempotency> {
        self.0.map(|key| Idempotency { key, digest: digest.map_or(0, CallDigest::finish) })
    }
}

/// Returns a request's body, and its key with the digest. The key is validated before the body is read.
pub(crate) async fn keyed_body(
    bodies: &Bodies,
    parts: &Parts,
    body: Body,
) -> Result<(Bytes, Option<Idempotency>), ApiError> {
    let key = Key::of(&parts.headers)?;
    let body = extract::json_body(bodies, &parts.headers, body, CALL_BYTES_MAX).await?;
    let key = key.with(parts, &body);
    Ok((body, key))
}

/// Returns the key under which a lease, ack or nack is repeated. It is derived from the header and the request, so that
/// a client that sends one key with a lease and its ack gets no error, and is kept only as long as retries take.
pub(crate) fn retry_key(parts: &Parts, body: &[u8]) -> Option<Idempotency> {
    let given = parts.headers.get(KEY).filter(|value| !value.is_empty())?;
    let mut digest = CallDigest::of(parts);
    digest.add(given.as_bytes());
    digest.add_body(body);
    let digest = digest.finish();
    Some(Idempotency { key: format!("{WORKER_KEY_PREFIX}{digest:032x}").into(), digest })
}

/// Returns the key of a request that takes no fields, and checks that its body has none.
pub(crate) async fn no_arguments(
    bodies: &Bodies,
    parts: &Parts,
    body: Body,
) -> Result<Option<Idempotency>, ApiError> {
    let (body, key) = keyed_body(bodies, parts, body).await?;
    extract::check_no_fields(&body)?;
    Ok(key)
}

/// A hash that identifies a request. It covers the method, path, query, content type and `ce-` headers
/// (sorted by name), each prefixed with its length. The body comes last without a prefix, because its length
/// may not be known in advance.
pub(crate) struct CallDigest(Sha256);

impl CallDigest {
    /// Hashes everything except the body.
    pub(crate) fn of(parts: &Parts) -> Self {
        let mut digest = Self(Sha256::new());
        digest.add(parts.method.as_str().as_bytes());
        digest.add(parts.uri.path().as_bytes());
        digest.add(parts.uri.query().unwrap_or_default().as_bytes());
        digest.add(extract::content_type(&parts.headers).unwrap_or_default().as_bytes());
        let mut headers: Vec<_> = event_headers(&parts.headers).collect();
        headers.sort_unstable();
        digest.add(&headers.len().to_be_bytes());
        for (name, value) in headers {
            digest.add(name.as_bytes());
            digest.add(value);
        }
        digest
    }

    fn add(&mut self, bytes: &[u8]) {
        self.0.update(bytes.len().to_be_bytes());
        self.0.update(bytes);
    }

    /// Hashes the next bytes of the body.
    pub(crate) fn add_body(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    fn finish(self) -> u128 {
        let mut half = [0; 16];
        half.copy_from_slice(&self.0.finalize()[..16]);
        u128::from_be_bytes(half)
    }
}

/// Returns the headers that hold event attributes.
pub(crate) fn event_headers(headers: &HeaderMap) -> impl Iterator<Item = (&str, &[u8])> {
    let all = headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes()));
    all.filter(|(name, _)| name.starts_with(binary::HEADER_PREFIX))
}

/// Adds the replay header to a response if it is `repeated`.
pub(crate) fn mark(mut response: Response, repeated: bool) -> Response {
    if repeated {
        response.headers_mut().insert(REPLAY, HeaderValue::from_static("true"));
    }
    response
}

#[cfg(test)]
mod tests {
    use axum::http::Request;

    use super::*;

    fn digest_of(method: &str, uri: &str, headers: &[(&str, &str)], body: &[u8]) -> u128 {
        let mut request = Request::builder().method(method).uri(uri);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let mut digest = CallDigest::of(&request.body(()).expect("valid").into_parts().0);
        digest.add_body(body);
        digest.finish()
    }

    #[test]
    fn the_digest_covers_every_part_of_a_request() {
        let calls = [
            ("POST", "/v1/queues/q:send", &[][..], &b""[..]),
            ("DELETE", "/v1/queues/q:send", &[], b""),
            ("POST", "/v1/queues/p:send", &[], b""),
            ("POST", "/v1/queues/q:send?delay=1s", &[], b""),
            ("POST", "/v1/queues/q:send", &[("content-type", "text/plain")], b""),
            ("POST", "/v1/queues/q:send", &[("ce-id", "1")], b""),
            ("POST", "/v1/queues/q:send", &[("ce-id", "2")], b""),
            ("POST", "/v1/queues/q:send", &[], b"x"),
        ];
        let digests: Vec<_> =
            calls.iter().map(|(method, uri, headers, body)| digest_of(method, uri, headers, body)).collect();
        for (at, digest) in digests.iter().enumerate() {
            assert_eq!(digests.iter().position(|other| other == digest), Some(at), "{:?}", calls[at]);
        }
    }

    #[test]
    fn the_digest_ignores_other_headers_and_header_order() {
        let one = digest_of("POST", "/q", &[("ce-id", "1"), ("ce-type", "t"), ("idempotency-key", "a")], b"");
        let two = digest_of("POST", "/q", &[("ce-type", "t"), ("user-agent", "x"), ("ce-id", "1")], b"");
        assert_eq!(one, two);
    }
}

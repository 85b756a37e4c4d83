//! Standard Webhooks 1.0 signatures: one HMAC-SHA256 of `id.timestamp.body` per secret.
//!
//! A signature covers the message ID, the push time and the body, but no other headers.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use hyper::header::{HeaderMap, HeaderName, HeaderValue};
use millpond_api::Fault;
use millpond_rules::time::Timestamp;
use sha2::Sha256;

/// The message ID, which is the same in every push of a message.
pub const WEBHOOK_ID: HeaderName = HeaderName::from_static("webhook-id");
/// The time of the push, in Unix seconds.
pub const WEBHOOK_TIMESTAMP: HeaderName = HeaderName::from_static("webhook-timestamp");
/// A space-separated list with one entry per secret: `v1,` and the signature in base64.
pub const WEBHOOK_SIGNATURE: HeaderName = HeaderName::from_static("webhook-signature");

/// The minimum length of a secret, in bytes.
pub const SECRET_BYTES_MIN: usize = 24;
/// The maximum length of a secret, in bytes.
pub const SECRET_BYTES_MAX: usize = 64;

/// The prefix of a secret's text form.
const SECRET_PREFIX: &str = "whsec_";

/// A signing secret. Only [`Secret::reveal`] exposes it.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(Box<[u8]>);

impl Secret {
    /// Creates a secret from [`SECRET_BYTES_MIN`] to [`SECRET_BYTES_MAX`] random bytes.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, Fault> {
        if (SECRET_BYTES_MIN..=SECRET_BYTES_MAX).contains(&bytes.len()) {
            return Ok(Self(bytes.into()));
        }
        let expected = format!("a secret of {SECRET_BYTES_MIN} to {SECRET_BYTES_MAX} bytes");
        let limit = if bytes.len() < SECRET_BYTES_MIN { SECRET_BYTES_MIN } else { SECRET_BYTES_MAX };
        Err(Fault::beyond(limit, expected))
    }

    /// Parses `whsec_` followed by base64. The error does not include the input.
    pub fn parse(text: &str) -> Result<Self, Fault> {
        let bytes = text.strip_prefix(SECRET_PREFIX).and_then(|encoded| STANDARD.decode(encoded).ok());
        Self::from_bytes(&bytes.ok_or_else(|| Fault::new("a secret of whsec_ and base64"))?)
    }

    /// Returns the text form that [`Secret::parse`] reads, for receivers that verify signatures.
    #[must_use]
    pub fn reveal(&self) -> String {
        let mut text = SECRET_PREFIX.to_owned();
        STANDARD.encode_string(&self.0, &mut text);
        text
    }

    /// Generates a secret of 32 random bytes.
    ///
    /// # Errors
    /// The system's random number generator failed.
    pub fn draw() -> Result<Self, getrandom::Error> {
        let mut bytes = [0; 32];
        getrandom::fill(&mut bytes)?;
        Ok(Self(bytes.into()))
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.0
    }

    /// Returns an HMAC keyed with this secret.
    fn mac(&self) -> Hmac<Sha256> {
        Hmac::new_from_slice(&self.0).expect("a key may have any length")
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Secret(…)")
    }
}

/// Adds the signature headers for a push of message `id` with this body. After a rotation both secrets sign,
/// so that either verifies. Without secrets, nothing is added.
///
/// The server generates the ID, so it has no spaces or periods. An ID that is not a valid header value is not
/// signed.
pub fn sign(headers: &mut HeaderMap, secrets: &[Secret], id: &str, now: Timestamp, body: &[u8]) {
    let seconds = now.as_millis().div_euclid(1_000).to_string();
    let signatures: Vec<String> =
        secrets.iter().map(|secret| signature(secret, id, &seconds, body)).collect();
    let values =
        [(WEBHOOK_ID, id), (WEBHOOK_TIMESTAMP, &seconds), (WEBHOOK_SIGNATURE, &signatures.join(" "))];
    if signatures.is_empty() || HeaderValue::from_str(id).is_err() {
        return;
    }
    for (name, value) in values {
        headers.insert(name, HeaderValue::from_str(value).expect("ascii without control characters"));
    }
}

fn signature(secret: &Secret, id: &str, seconds: &str, body: &[u8]) -> String {
    let mut mac = secret.mac();
    for part in [id.as_bytes(), b".", seconds.as_bytes(), b".", body] {
        mac.update(part);
    }
    let mut text = "v1,".to_owned();
    STANDARD.encode_string(mac.finalize().into_bytes(), &mut text);
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secret(text: &str) -> Secret {
        Secret::parse(text).expect("a secret")
    }

    fn signed(secrets: &[Secret], id: &str, seconds: i64, body: &str) -> Vec<String> {
        let mut headers = HeaderMap::new();
        sign(&mut headers, secrets, id, Timestamp::from_millis(seconds * 1_000 + 999), body.as_bytes());
        let text =
            |name| headers.get(&name).map(|value: &HeaderValue| value.to_str().expect("ascii").to_owned());
        [WEBHOOK_ID, WEBHOOK_TIMESTAMP, WEBHOOK_SIGNATURE].into_iter().filter_map(text).collect()
    }

    /// The test vector shared by all Standard Webhooks reference libraries.
    #[test]
    fn the_signature_matches_the_reference_test_vector() {
        let secret = secret("whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw");
        let headers =
            signed(&[secret], "msg_p5jXN8AQM9LWM0D4loKWxJek", 1_614_265_330, r#"{"test": 2432232314}"#);
        let expected = "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=";
        assert_eq!(headers, ["msg_p5jXN8AQM9LWM0D4loKWxJek", "1614265330", expected]);
    }

    #[test]
    fn each_secret_adds_a_signature_and_no_secret_adds_none() {
        let (old, new) = (secret("whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"), Secret(vec![7; 32].into()));
        let one = |secret: &Secret| signed(std::slice::from_ref(secret), "msg_1", 1, "").remove(2);
        let both = signed(&[new.clone(), old.clone()], "msg_1", 1, "").remove(2);
        assert_eq!(both, format!("{} {}", one(&new), one(&old)));
        assert!(signed(&[], "msg_1", 1, "").is_empty());
        assert!(signed(&[old], "msg\n1", 1, "").is_empty());
    }

    #[test]
    fn a_secret_has_24_to_64_bytes_and_survives_its_text_form() {
        for bytes in [SECRET_BYTES_MIN, 32, SECRET_BYTES_MAX] {
            let made = Secret::from_bytes(&vec![0xa5; bytes]).expect("a legal length");
            assert_eq!(Secret::parse(&made.reveal()), Ok(made));
        }
        for (bytes, limit) in [(0, "24"), (SECRET_BYTES_MIN - 1, "24"), (SECRET_BYTES_MAX + 1, "64")] {
            let fault = Secret::from_bytes(&vec![1; bytes]).expect_err("an illegal length");
            assert_eq!(fault.limit.as_deref(), Some(limit));
        }
        for text in
            ["", "MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw", "whsec_", "whsec_%%%%", "WHSEC_MfKQ9r8GKYqrTwjUPD8I"]
        {
            assert!(Secret::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_secret_is_not_revealed_accidentally() {
        let secret = secret("whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw");
        assert_eq!(format!("{secret:?} {:?}", [&secret]), "Secret(…) [Secret(…)]");
        let fault = Secret::parse("whsec_not base64 at all").expect_err("no secret");
        assert!(!fault.expected.contains("not base64"), "{fault:?}");
    }
}

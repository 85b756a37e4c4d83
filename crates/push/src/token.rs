//! The credential sent with a push for the handler's own requests: a JSON Web Token (HS256) signed with the
//! environment's secret.
//!
//! The token identifies what was pushed; the verifier decides what it authorizes. Vercel's Python client only
//! accepts a token that has three parts and is valid for more than 15 minutes.
//!
//! Invariant: a token's header must match ours byte for byte. This rules out other algorithms, and stops a
//! push signature, whose input starts with a message ID, from passing as a token.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, crypto};
use millpond_rules::time::Timestamp;
use serde::{Deserialize, Serialize};

use crate::signature::Secret;

/// How long a token stays valid after the lease that it was issued for.
pub const TOKEN_MARGIN: Duration = Duration::from_secs(3_600);
/// The maximum length of a token, in bytes.
pub const TOKEN_BYTES_MAX: usize = 4_096;

/// `{"alg":"HS256","typ":"JWT"}`. The library would order these members differently, and servers of other versions compare
/// the bytes.
const HEADER: &str = "eyJhbGciOiJIUzI1NiIsInR5cCI6IkpXVCJ9";
const ISSUER: &str = "millpond";

/// The claims of a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claims {
    /// The environment's name.
    pub environment: String,
    /// The topic's id.
    pub topic: String,
    /// The group's id.
    pub group: String,
    /// The message's id.
    pub message: String,
    /// The issue time, with a precision of one second.
    pub issued_at: Timestamp,
    /// The expiry time, with a precision of one second.
    pub expires_at: Timestamp,
}

/// The serialized form of the claims.
#[derive(Serialize, Deserialize)]
struct Payload<'a> {
    iss: &'a str,
    iat: i64,
    exp: i64,
    env: String,
    topic: String,
    group: String,
    message: String,
}

/// The reason that a token is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// The token has expired.
    #[error("the token has expired")]
    Expired,
    /// The token is malformed or has another issuer.
    #[error("the token is not in this server's format")]
    Foreign,
    /// The signature matches none of the valid secrets.
    #[error("the token was not signed with a secret of this environment")]
    WrongSignature,
}

/// Issues a token for a push whose lease lasts until `until`. It expires [`TOKEN_MARGIN`] after `until` or
/// `now`, whichever is later.
#[must_use]
pub fn mint(secret: &Secret, push: &PushNames<'_>, until: Timestamp, now: Timestamp) -> String {
    let seconds = |time: Timestamp| time.as_millis().div_euclid(1_000);
    let payload = Payload {
        iss: ISSUER,
        iat: seconds(now),
        exp: seconds(until.max(now).plus(TOKEN_MARGIN)),
        env: push.environment.to_owned(),
        topic: push.topic.to_owned(),
        group: push.group.to_owned(),
        message: push.message.to_owned(),
    };
    let payload = serde_json::to_vec(&payload).expect("strings and numbers are JSON");
    let signed = format!("{HEADER}.{}", URL_SAFE_NO_PAD.encode(payload));
    let key = EncodingKey::from_secret(secret.bytes());
    let signature = key.and_then(|key| crypto::sign(signed.as_bytes(), &key, Algorithm::HS256));
    format!("{signed}.{}", signature.expect("a secret is never empty"))
}

/// The names that identify a push.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PushNames<'a> {
    /// The environment's name.
    pub environment: &'a str,
    /// The topic's id.
    pub topic: &'a str,
    /// The group's id.
    pub group: &'a str,
    /// The message's id.
    pub message: &'a str,
}

/// Returns whether this has the format of a push token, as opposed to another kind of credential. It does not
/// verify the token.
#[must_use]
pub fn is_ours(token: &str) -> bool {
    Parts::of(token).is_some()
}

/// Returns the environment that a token in this server's format names. The token has not been verified.
#[must_use]
pub fn claimed_environment(token: &str) -> Option<String> {
    Some(Parts::of(token)?.claims.environment)
}

/// Returns a token's claims, if one of these secrets signed it and it has not expired.
pub fn verify(token: &str, secrets: &[Secret], now: Timestamp) -> Result<Claims, TokenError> {
    let parts = Parts::of(token).ok_or(TokenError::Foreign)?;
    let signed = |secret: &Secret| {
        let key = DecodingKey::from_secret(secret.bytes());
        key.and_then(|key| crypto::verify(parts.signature, parts.signed.as_bytes(), &key, Algorithm::HS256))
            .unwrap_or(false)
    };
    if !secrets.iter().any(signed) {
        return Err(TokenError::WrongSignature);
    }
    if parts.claims.expires_at <= now {
        return Err(TokenError::Expired);
    }
    Ok(parts.claims)
}

/// The parts of a token.
struct Parts<'t> {
    signed: &'t str,
    signature: &'t str,
    claims: Claims,
}

impl<'t> Parts<'t> {
    fn of(token: &'t str) -> Option<Self> {
        if token.len() > TOKEN_BYTES_MAX {
            return None;
        }
        let (signed, signature) = token.rsplit_once('.')?;
        let payload = signed.strip_prefix(HEADER)?.strip_prefix('.')?;
        let payload = URL_SAFE_NO_PAD.decode(payload).ok()?;
        let payload: Payload<'_> = serde_json::from_slice(&payload).ok()?;
        if payload.iss != ISSUER {
            return None;
        }
        let time = |seconds: i64| seconds.checked_mul(1_000).map(Timestamp::from_millis);
        let claims = Claims {
            environment: payload.env,
            topic: payload.topic,
            group: payload.group,
            message: payload.message,
            issued_at: time(payload.iat)?,
            expires_at: time(payload.exp)?,
        };
        URL_SAFE_NO_PAD.decode(signature).is_ok().then_some(Self { signed, signature, claims })
    }
}

#[cfg(test)]
mod tests {
    use base64::engine::general_purpose::STANDARD;
    use hmac::{Hmac, KeyInit as _, Mac as _};
    use proptest::prelude::*;

    use super::*;

    const NOW: Timestamp = Timestamp::from_millis(1_800_000_000_500);
    const NAMES: PushNames<'_> = PushNames {
        environment: "orgs/default/projects/default/envs/default",
        topic: "orders",
        group: "mailer",
        message: "msg_01KC9Z1V0G00000004Q3HRAZRX",
    };

    fn secret(byte: u8) -> Secret {
        Secret::from_bytes(&[byte; 32]).expect("a legal length")
    }

    fn minted(until: Timestamp) -> String {
        mint(&secret(1), &NAMES, until, NOW)
    }

    fn after(seconds: u64) -> Timestamp {
        NOW.plus(Duration::from_secs(seconds))
    }

    #[test]
    fn a_token_has_the_message_group_and_expiry_as_claims() {
        let claims = verify(&minted(after(300)), &[secret(1)], NOW).expect("it was just made");
        let expected = Claims {
            environment: NAMES.environment.to_owned(),
            topic: "orders".to_owned(),
            group: "mailer".to_owned(),
            message: NAMES.message.to_owned(),
            issued_at: Timestamp::from_millis(1_800_000_000_000),
            expires_at: Timestamp::from_millis(1_800_003_900_000),
        };
        assert_eq!(claims, expected);
    }

    #[test]
    fn the_signature_is_the_hmac_that_earlier_versions_check() {
        let token = minted(after(0));
        let (signed, signature) = token.rsplit_once('.').expect("three parts");
        let mac = Hmac::<sha2::Sha256>::new_from_slice(&[1; 32]).expect("any length").chain_update(signed);
        assert_eq!(signature, URL_SAFE_NO_PAD.encode(mac.finalize().into_bytes()));
    }

    #[test]
    fn a_token_ends_an_hour_after_the_lease_or_after_now_if_that_is_later() {
        for (until, end) in [(after(300), 3_900), (after(0), 3_600), (Timestamp::ZERO, 3_600)] {
            let token = minted(until);
            let last = after(end - 1);
            assert!(verify(&token, &[secret(1)], last).is_ok());
            assert_eq!(verify(&token, &[secret(1)], after(end)), Err(TokenError::Expired));
        }
    }

    #[test]
    fn any_secret_in_use_verifies_and_no_other() {
        let token = minted(after(0));
        assert!(verify(&token, &[secret(2), secret(1)], NOW).is_ok());
        for secrets in [&[][..], &[secret(2)], &[secret(2), secret(3)]] {
            assert_eq!(verify(&token, secrets, NOW), Err(TokenError::WrongSignature));
            assert!(is_ours(&token));
        }
    }

    #[test]
    fn a_foreign_token_is_not_recognized() {
        let encode = |text: &str| URL_SAFE_NO_PAD.encode(text);
        let payload = |text: &str| format!("{HEADER}.{}.c2ln", encode(text));
        let own = r#"{"iss":"millpond","iat":1,"exp":2,"env":"e","topic":"t","group":"g","message":"m"}"#;
        assert!(is_ours(&payload(own)));
        let other_header = format!("{}.{}.c2ln", encode(r#"{"alg":"none","typ":"JWT"}"#), encode(own));
        for token in [
            "",
            "..",
            "vc-dev-token",
            "a.b.c",
            HEADER,
            &format!("{HEADER}."),
            &other_header,
            &payload(&own.replace("millpond", "https://oidc.vercel.com")),
            &payload(&own.replace(r#""exp":2"#, r#""exp":9223372036854775807"#)),
            &payload(&own.replace(r#""exp":2,"#, "")),
            &payload("{}"),
            &format!("{}=", payload(own)),
            &format!("{}.c2ln", payload(own)),
            &format!("{HEADER}.{}.c2ln", encode(&own.replace('e', &"e".repeat(TOKEN_BYTES_MAX)))),
        ] {
            assert!(!is_ours(token), "{token}");
            assert_eq!(verify(token, &[secret(1)], NOW), Err(TokenError::Foreign), "{token}");
        }
    }

    /// The checks that `get_token_payload` and `is_expired` in vercel_oidc 0.10.0 apply before the client
    /// uses a token.
    #[test]
    fn the_python_client_can_read_a_token_and_finds_it_valid_for_over_15_minutes() {
        for until in [Timestamp::ZERO, after(300), after(43_200)] {
            let token = minted(until);
            let parts: Vec<_> = token.split('.').collect();
            assert_eq!(parts.len(), 3);
            let text = parts[1].replace('-', "+").replace('_', "/");
            let padded = format!("{text}{}", "=".repeat((4 - text.len() % 4) % 4));
            let payload = STANDARD.decode(padded).expect("padded base64");
            let payload: serde_json::Value = serde_json::from_slice(&payload).expect("JSON");
            let end = payload["exp"].as_i64().expect("a number") * 1_000;
            assert!(end > NOW.as_millis() + 15 * 60 * 1_000, "{payload}");
        }
    }

    proptest! {
        #[test]
        fn a_tampered_token_is_rejected(at: prop::sample::Index, byte in "[A-Za-z0-9_.-]") {
            let token = minted(after(300));
            let at = at.index(token.len());
            let mut changed = token.clone();
            changed.replace_range(at..=at, &byte);
            prop_assume!(changed != token);
            prop_assert!(verify(&changed, &[secret(1)], NOW).is_err(), "{}", changed);
        }

        #[test]
        fn verifying_any_text_never_panics(token: String, payload: String) {
            let _ = verify(&token, &[secret(1)], NOW);
            let token = format!("{HEADER}.{}.", URL_SAFE_NO_PAD.encode(payload));
            let _ = verify(&token, &[secret(1)], NOW);
        }
    }
}

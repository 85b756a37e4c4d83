//! Access keys. They span environments, so they are stored with the list of environments.

use serde::{Deserialize, Serialize};

/// A stored access key. The store keeps it as JSON and interprets only its ID.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct AccessKey {
    /// The public ID.
    pub id: String,
    /// The SHA-256 of the secret, in hexadecimal. The secret itself is never stored.
    pub sha256: String,
    /// A description for people.
    pub display_name: String,
    /// The name of the org, project or environment that the key is bound to, or `*` for the whole server.
    pub parent: String,
    /// The names of its scopes.
    pub scopes: Vec<String>,
    /// The maximum number of requests per second, if any.
    pub rate_limit: Option<u32>,
    /// When it was created, in Unix milliseconds.
    pub created_at_ms: i64,
    /// When it expires, if ever.
    pub expires_at_ms: Option<i64>,
    /// When it was revoked. Revoked keys are kept, so that restoring an older backup cannot revive them.
    pub revoked_at_ms: Option<i64>,
}

impl AccessKey {
    /// Encodes the key for storage.
    #[must_use]
    pub fn to_text(&self) -> String {
        serde_json::to_string(self).expect("strings and numbers serialize")
    }

    /// Decodes a stored key. Returns `None` if the text is damaged.
    #[must_use]
    pub fn from_text(text: &str) -> Option<Self> {
        serde_json::from_str(text).ok()
    }
}

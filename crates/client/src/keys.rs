//! Access keys. Managing them needs the `admin` scope.

use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

use crate::call::{Call, encode};
use crate::client::Client;
use crate::error::Error;
use crate::wire;

/// The role of a key, and its limits. A key with scopes has the default, which is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Grant {
    /// `sender`, `worker`, `viewer` or `operator`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    /// The queues that it reaches, each a name, or a prefix and `*`. Default: all. An empty list is refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queues: Option<Vec<String>>,
    /// With `queues`, the named limits that it reaches, each a name, or a prefix and `*`. Default: none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub limits: Vec<String>,
    /// What a sender may also do: `signal`, `cancel`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub allow: Vec<String>,
    /// Whether payloads, results, progress, logs, errors and streams are hidden from it. Not for a worker.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub no_payloads: bool,
}

/// A request for a new access key, with either scopes or a role.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct NewKey {
    /// Any of `events:publish`, `events:write`, `events:read` and `admin`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub scopes: Vec<String>,
    /// Its role, if it has no scopes.
    #[serde(flatten)]
    pub grant: Grant,
    /// The org, project or environment to bind the key to, or `*` for the whole server. Default: the environment of
    /// the caller's key, or else the server's default environment.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parent: Option<String>,
    /// A human-readable description.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub display_name: Option<String>,
    /// How long the key is valid. Default: until it is revoked.
    #[serde(with = "wire::duration", skip_serializing_if = "Option::is_none")]
    pub ttl: Option<Duration>,
    /// The maximum number of requests per second. Default: no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate_limit: Option<u32>,
}

impl NewKey {
    /// Creates a request for a key with this role on all queues. [`NewKey::grant`] limits it.
    pub fn with_role(role: impl Into<String>) -> Self {
        Self { grant: Grant { role: Some(role.into()), ..Grant::default() }, ..Self::default() }
    }

    /// Creates a request for a key with these scopes.
    pub fn with_scopes(scopes: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self { scopes: scopes.into_iter().map(Into::into).collect(), ..Self::default() }
    }
}

/// An access key, without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Key {
    /// `keys/{key_id}`.
    pub name: String,
    /// The public ID.
    pub key_id: String,
    /// A human-readable description.
    pub display_name: String,
    /// The org, project or environment that the key is bound to, or `*` for the whole server.
    pub parent: String,
    /// Its scopes.
    pub scopes: Vec<String>,
    /// Its role, if it has no scopes.
    #[serde(flatten)]
    pub grant: Grant,
    /// `active`, `expired` or `revoked`.
    pub state: String,
    /// The maximum number of requests per second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate_limit: Option<u32>,
    /// When it was created.
    #[serde(with = "wire::time")]
    pub create_time: SystemTime,
    /// When it expires.
    #[serde(default, with = "wire::optional_time", skip_serializing_if = "Option::is_none")]
    pub expire_time: Option<SystemTime>,
    /// When it was revoked.
    #[serde(default, with = "wire::optional_time", skip_serializing_if = "Option::is_none")]
    pub revoke_time: Option<SystemTime>,
}

/// The caller's own credential.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Credential {
    /// Whether the server requires credentials.
    pub enforced: bool,
    /// The credential's public ID, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// The org, project or environment that it is bound to, or `*` for the whole server.
    pub parent: String,
    /// Its scopes.
    pub scopes: Vec<String>,
    /// Its role, if it has no scopes.
    #[serde(flatten)]
    pub grant: Grant,
    /// The full name of the environment that short paths address.
    pub environment: String,
}

/// A new access key. The server never returns its secret again.
#[derive(Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CreatedKey {
    /// The key.
    #[serde(flatten)]
    pub key: Key,
    /// The bearer token.
    pub secret: String,
}

impl std::fmt::Debug for CreatedKey {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("CreatedKey").field("key", &self.key).finish_non_exhaustive()
    }
}

impl Client {
    /// Describes the client's own credential. Any valid credential may ask.
    ///
    /// # Errors
    /// `credential_invalid`.
    pub async fn credential(&self) -> Result<Credential, Error> {
        self.fetch(Call::get("/v1/credential")).await
    }

    /// Creates an access key. The request is never retried, because a retry would create a second key.
    ///
    /// # Errors
    /// `key_limit`; `invalid_state` if the server does not require keys.
    pub async fn create_key(&self, key: &NewKey) -> Result<CreatedKey, Error> {
        self.fetch_once(Call::harmless("/v1/keys").json(key)).await
    }

    /// Returns every key within the caller's parent, including expired and revoked ones.
    ///
    /// # Errors
    /// `credential_scope`.
    pub async fn list_keys(&self) -> Result<Vec<Key>, Error> {
        self.fetch_all("/v1/keys", "keys").await
    }

    /// Revokes a key by its ID or name. Revoking it again changes nothing.
    ///
    /// # Errors
    /// `key_not_found`.
    pub async fn revoke_key(&self, key: &str) -> Result<Key, Error> {
        self.fetch(Call::harmless(&format!("{}:revoke", path_of(key)))).await
    }

    /// Revokes the copy of a key in another region.
    ///
    /// # Errors
    /// `key_not_found`, `region_unavailable`.
    pub async fn revoke_key_in(&self, region: &str, key: &str) -> Result<Key, Error> {
        self.fetch(Call::harmless(&format!("/r/{}{}:revoke", encode(region), path_of(key)))).await
    }

    /// Copies a key to another region, where its secret then works too. Copying it again changes nothing.
    ///
    /// # Errors
    /// `key_not_found`, `region_unavailable`; `credential_scope` without `admin` on the whole server in both regions.
    pub async fn copy_key_to(&self, region: &str, key: &str) -> Result<Key, Error> {
        let copy: serde_json::Value = self.fetch(Call::get(&format!("{}:export", path_of(key)))).await?;
        self.fetch(Call::harmless(&format!("/r/{}/v1/keys:import", encode(region))).json(&copy)).await
    }
}

/// Returns the path of a key with this ID or name.
fn path_of(key: &str) -> String {
    format!("/v1/keys/{}", encode(key.strip_prefix("keys/").unwrap_or(key)))
}

//! The rate limit for requests without a valid credential, per client address.
//!
//! A client over the limit is refused before its credential is checked, so it can neither guess keys nor cause work.
//! Credentials that were valid from that address before are exempt. Otherwise one worker with a revoked key could lock
//! out everything else on its host or behind its proxy.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use millpond_api::ErrorCode;
use quick_cache::sync::Cache;

use super::rate::RateLimit;
use super::{SecretHash, hash};
use crate::error::ApiError;
use crate::http::client::Client;

/// The maximum number of addresses, and of valid credentials, that are remembered.
const REMEMBERED_MAX: usize = 50_000;

pub(super) struct FailureLimit {
    per_second: u32,
    failing: Cache<Client, Arc<RateLimit>>,
    valid: Cache<(Client, SecretHash), ()>,
}

/// A credential that is being checked.
pub(super) struct Attempt<'a> {
    limit: &'a FailureLimit,
    client: Client,
    credential: SecretHash,
    was_valid: bool,
}

impl FailureLimit {
    pub(super) fn new(per_second: u32) -> Self {
        Self { per_second, failing: Cache::new(REMEMBERED_MAX), valid: Cache::new(REMEMBERED_MAX) }
    }

    /// Refuses a client that is over the limit, unless it has used `token` successfully before.
    pub(super) fn admit(&self, client: Client, token: &str, now: Duration) -> Result<Attempt<'_>, ApiError> {
        let credential = hash(token);
        let was_valid = self.valid.get(&(client, credential)).is_some();
        let wait = self.failing.get(&client).map_or(Duration::ZERO, |failures| failures.wait(now));
        if was_valid || wait.is_zero() {
            return Ok(Attempt { limit: self, client, credential, was_valid });
        }
        let detail =
            format!("this address is limited to {} requests per second without a valid key", self.per_second);
        Err(ApiError::rate_limited(detail, self.per_second, wait))
    }
}

impl Attempt<'_> {
    pub(super) fn succeeded(self) {
        if !self.was_valid {
            self.limit.valid.insert((self.client, self.credential), ());
        }
    }

    /// Counts the error if the credential was its cause.
    pub(super) fn failed(self, error: &ApiError, now: Duration) {
        if error.code() != ErrorCode::CredentialInvalid {
            return;
        }
        let FailureLimit { per_second, failing, valid } = self.limit;
        valid.remove(&(self.client, self.credential));
        let new = || Ok::<_, Infallible>(Arc::new(RateLimit::new(*per_second)));
        let Ok(failures) = failing.get_or_insert_with(&self.client, new);
        failures.charge(now);
    }
}

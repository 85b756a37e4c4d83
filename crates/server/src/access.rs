//! Access control: who is calling, and whether they may.
//!
//! Every request is authenticated and authorized before its body is read, in this order:
//!
//! 1. a missing or invalid credential gets 401, whatever the path;
//! 2. an environment outside the credential's parent gets 404, whether or not it exists;
//! 3. a missing scope or role, or a queue in the path that is not the key's, gets 403.
//!
//! No step consults the environment's contents, so a refused caller learns nothing about them. A server without
//! any credential configured is open: every caller is [`Caller::anonymous`].

mod audit;
mod caller;
mod failures;
pub(crate) mod guard;
mod jwks;
mod keys;
mod oidc;
mod rate;
pub(crate) mod stored_rights;

use std::sync::Arc;

use axum::http::HeaderMap;
use axum::http::header::AUTHORIZATION;
use millpond_api::ErrorCode;
use millpond_api::access::{Parent, Scope};
use millpond_api::name::EnvironmentName;
use millpond_push::token;
use millpond_runtime::{Engine, EngineError};
use quick_cache::sync::Cache;
use sha2::{Digest as _, Sha256};

use crate::error::ApiError;
use crate::http::client::Client;
use crate::http::extract::Environment;
use crate::pushes::Pushes;
pub use audit::AUDIT_TARGET;
pub(crate) use audit::{Audit, audit_declaration};
pub(crate) use caller::{CALLER, Caller, Kind, caller, reach};
use failures::{Attempt, FailureLimit};
pub(crate) use keys::{Keyring, state_of};
use oidc::Oidc;
pub use oidc::OidcSettings;

pub(crate) type SecretHash = [u8; 32];

const PUSH_CALLERS_MAX: usize = 1_000;

/// The server whose requests are authenticated.
pub(crate) trait Host {
    fn engine(&self) -> &Engine;

    /// Returns whether other servers use the store, and so may have just created a key.
    fn is_shared(&self) -> bool;

    /// Returns the verifier of an environment's push tokens, unless the environment cannot have issued any.
    fn push_verifier(&self, environment: &str) -> Option<&dyn Pushes>;
}

/// The credentials that a server accepts.
pub struct AccessControl {
    /// `None` if the server is open.
    keyring: Option<Arc<Keyring>>,
    admin: Option<(SecretHash, Arc<Caller>)>,
    oidc: Option<Oidc>,
    /// One caller for all the push tokens of an environment, so that they share one body budget.
    push_callers: Cache<String, Arc<Caller>>,
    anonymous: Arc<Caller>,
    failure_limit: Option<FailureLimit>,
}

impl AccessControl {
    pub(crate) fn open() -> Self {
        Self {
            keyring: None,
            admin: None,
            oidc: None,
            push_callers: Cache::new(PUSH_CALLERS_MAX),
            anonymous: Arc::new(Caller::anonymous()),
            failure_limit: None,
        }
    }

    /// Loads the stored keys. The server stays open only if there is no admin key, no OIDC issuer and no stored
    /// key. A revoked key counts, so that revoking the last one does not open the server.
    ///
    /// # Errors
    /// The stored keys cannot be read.
    pub async fn load(
        engine: &Engine,
        admin_key: Option<&str>,
        oidc: Option<OidcSettings>,
    ) -> Result<Self, EngineError> {
        let keyring = Keyring::load(engine.clone()).await?;
        let is_enforced = admin_key.is_some() || oidc.is_some() || !keyring.is_empty();
        let admin =
            || Arc::new(Caller::new(Kind::Key, "admin".to_owned(), Parent::server(), vec![Scope::Admin]));
        Ok(Self {
            keyring: is_enforced.then(|| Arc::new(keyring)),
            admin: admin_key.map(|secret| (hash(secret), admin())),
            oidc: oidc.map(Oidc::new),
            ..Self::open()
        })
    }

    /// Limits the requests per second without a valid credential from each client address. By default there
    /// is no limit.
    #[must_use]
    pub fn with_unauthenticated_rate_limit(mut self, per_second: Option<usize>) -> Self {
        self.failure_limit =
            per_second.map(|rate| FailureLimit::new(u32::try_from(rate).unwrap_or(u32::MAX)));
        self
    }

    /// Returns whether requests need a credential.
    #[must_use]
    pub fn is_enforced(&self) -> bool {
        self.keyring.is_some()
    }

    pub(crate) fn keyring(&self) -> Option<&Arc<Keyring>> {
        self.keyring.as_ref()
    }

    pub(crate) fn anonymous(&self) -> Arc<Caller> {
        Arc::clone(&self.anonymous)
    }

    /// Identifies the caller and counts the request against its rate limit.
    pub(crate) async fn authenticate(
        &self,
        host: &impl Host,
        headers: &HeaderMap,
    ) -> Result<Arc<Caller>, ApiError> {
        let Some(keyring) = &self.keyring else { return Ok(self.anonymous()) };
        let token = bearer(headers);
        let attempt = self.begin_attempt(host, token.unwrap_or_default())?;
        let result = self.verify(host, keyring, token).await;
        match (attempt, &result) {
            (Some(attempt), Ok(_)) => attempt.succeeded(),
            (Some(attempt), Err(error)) => attempt.failed(error, host.engine().monotonic()),
            (None, _) => {}
        }
        result
    }

    /// Checks that the caller of a relocated send may still send to `environment`. The neighbour has verified its
    /// credential, which may have expired since.
    pub(crate) async fn check_sender(&self, name: &str, environment: &str) -> Result<(), ApiError> {
        let Some(keyring) = &self.keyring else { return Ok(()) };
        if name == "admin" || name == "oidc" && self.oidc.is_some() {
            return Ok(());
        }
        let problem = match keyring.find_by_id(name).await?.filter(|key| key.parent.contains(environment)) {
            Some(key) if key.is_revoked => "was revoked".to_owned(),
            Some(key) if key.has(Scope::Publish) => return Ok(()),
            _ => format!("is not a key that may send to {environment}"),
        };
        Err(ApiError::field("sender", name, format!("sender {name} {problem}")))
    }

    /// Applies the limit on requests without a valid credential. Returns `None` if there is none.
    fn begin_attempt(&self, host: &impl Host, token: &str) -> Result<Option<Attempt<'_>>, ApiError> {
        let admit =
            |limit| Some(FailureLimit::admit(limit, Client::current()?, token, host.engine().monotonic()));
        self.failure_limit.as_ref().and_then(admit).transpose()
    }

    async fn verify(
        &self,
        host: &impl Host,
        keyring: &Arc<Keyring>,
        token: Option<&str>,
    ) -> Result<Arc<Caller>, ApiError> {
        let Some(token) = token else {
            return Err(invalid("this server requires an access key: send `Authorization: Bearer KEY`"));
        };
        let caller = match self.identify(host, keyring, token).await? {
            Identified::Caller(caller) => caller,
            Identified::Push(environment) => Box::pin(self.push_caller(host, &environment, token)).await?,
        };
        caller.admit(host.engine())?;
        Ok(caller)
    }

    /// Returns the environment whose owner should serve a request, or `None` if its credential is invalid. `resolve`
    /// finds it for a known caller. The request does not count against a rate limit.
    pub(crate) async fn locate(
        &self,
        host: &impl Host,
        headers: &HeaderMap,
        resolve: impl FnOnce(&Caller) -> Option<Arc<Environment>>,
    ) -> Option<Arc<Environment>> {
        let Some(keyring) = &self.keyring else { return resolve(&self.anonymous) };
        let token = bearer(headers)?;
        // A request that fails here stays on this server, which counts the failure when it authenticates it.
        let attempt = self.begin_attempt(host, token).ok()?;
        match self.identify(host, keyring, token).await.ok()? {
            Identified::Caller(caller) => {
                caller.check(host.engine()).ok()?;
                attempt.into_iter().for_each(Attempt::succeeded);
                resolve(&caller)
            }
            // Only the owner has the secret that verifies the claim.
            Identified::Push(name) => {
                Some(Arc::new(Environment::new(EnvironmentName::parse("env", &name).ok()?)))
            }
        }
    }

    async fn identify(
        &self,
        host: &impl Host,
        keyring: &Arc<Keyring>,
        token: &str,
    ) -> Result<Identified, ApiError> {
        match self.find_key(keyring, token).await? {
            Some(caller) => Ok(Identified::Caller(caller)),
            // Boxed, so that requests with a key do not pay for the size of this future.
            None => Box::pin(self.identify_other(host, keyring, token)).await,
        }
    }

    async fn find_key(&self, keyring: &Arc<Keyring>, secret: &str) -> Result<Option<Arc<Caller>>, ApiError> {
        let hash = hash(secret);
        match &self.admin {
            // Without the store, so that an operator can still scrape metrics during an outage.
            Some((own, admin)) if *own == hash => Ok(Some(Arc::clone(admin))),
            _ => keyring.find(&hash).await,
        }
    }

    async fn identify_other(
        &self,
        host: &impl Host,
        keyring: &Arc<Keyring>,
        token: &str,
    ) -> Result<Identified, ApiError> {
        // Vercel's clients insist that VERCEL_OIDC_TOKEN looks like a JWT, so a key may stand in for the signature.
        let signature = token.splitn(3, '.').nth(2);
        let secret = signature.unwrap_or(token);
        if host.is_shared() {
            keyring.await_new(secret).await?;
        }
        if let Some(caller) = self.find_key(keyring, secret).await? {
            return Ok(Identified::Caller(caller));
        }
        match (token::claimed_environment(token), &self.oidc) {
            _ if signature.is_none() => Err(invalid("the access key is unknown")),
            (Some(environment), _) => Ok(Identified::Push(environment)),
            (None, Some(oidc)) => oidc.verify(token, host.engine()).await.map(Identified::Caller),
            (None, None) => {
                Err(invalid("the token is not an access key, and this server has no OIDC issuer"))
            }
        }
    }

    /// Verifies the token that accompanies a push.
    async fn push_caller(
        &self,
        host: &impl Host,
        environment: &str,
        token: &str,
    ) -> Result<Arc<Caller>, ApiError> {
        // One message for every cause: the claimed environment is unverified, and must not be probed for.
        let refused = || invalid("the push token has expired or was not signed by this server");
        let pushes = host.push_verifier(environment).ok_or_else(refused)?;
        let claims = pushes.verify(environment, token).await.map_err(|_| refused())?;
        let parent = Parent::parse("env", &claims.environment).map_err(|_| refused())?;
        let new = || {
            Ok(Arc::new(Caller::new(
                Kind::Push,
                "push".to_owned(),
                parent,
                vec![Scope::Publish, Scope::Write],
            )))
        };
        self.push_callers.get_or_insert_with(environment, new)
    }
}

enum Identified {
    Caller(Arc<Caller>),
    /// An unverified push token, with the environment that it claims.
    Push(String),
}

/// Returns the bearer token. The scheme is not case-sensitive (RFC 9110, section 11.1).
pub(crate) fn bearer(headers: &HeaderMap) -> Option<&str> {
    let (scheme, token) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

/// Generated secrets have 256 random bits, so a fast, unsalted hash is enough.
pub(crate) fn hash(secret: &str) -> SecretHash {
    Sha256::digest(secret).into()
}

pub(crate) fn invalid(detail: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::CredentialInvalid, detail)
}

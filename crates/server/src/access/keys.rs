//! The stored access keys, cached by the hash of their secret.
//!
//! Invariants:
//! - a change made through this server applies before its response is sent;
//! - a revocation that this server has seen holds, even if the database goes back to a time before it;
//! - a cache older than [`CACHE_MAX`] is never used. If the store cannot refresh it, requests fail.

use std::collections::HashMap;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use millpond_api::ErrorCode;
use millpond_api::access::{KeyRequest, Parent, Scope};
use millpond_api::limits::ACCESS_KEYS_MAX;
use millpond_rules::Reach;
use millpond_runtime::{Engine, EngineError};
use millpond_store::AccessKey;
use tokio::sync::Mutex;

use super::rate::RateLimit;
use super::{Caller, Kind, SecretHash, hash, stored_rights};
use crate::error::ApiError;

const CACHE_MAX: Duration = Duration::from_secs(5);
/// The age at which a request starts a refresh in the background, so that a busy server never waits for one.
const REFRESH_AFTER: Duration = Duration::from_secs(3);
const NEW_KEYS_EVERY: Duration = Duration::from_millis(100);
/// Lets secret scanners recognize a key.
const SECRET_PREFIX: &str = "mpk_";

pub(crate) struct Keyring {
    engine: Engine,
    cache: RwLock<Cache>,
    /// Held across each read or write of the store, so that an older read cannot overwrite a newer revocation.
    turn: Arc<Mutex<()>>,
}

#[derive(Default)]
struct Cache {
    keys: HashMap<SecretHash, (AccessKey, Arc<Caller>)>,
    by_id: HashMap<String, Arc<Caller>>,
    /// The monotonic time at which the keys were read; `None` if they must be read again.
    read_at: Option<Duration>,
}

impl Keyring {
    pub(super) async fn load(engine: Engine) -> Result<Self, EngineError> {
        let keyring = Self { engine, cache: RwLock::default(), turn: Arc::default() };
        keyring.reload().await?;
        Ok(keyring)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.cache().keys.is_empty()
    }

    pub(super) async fn find(self: &Arc<Self>, hash: &SecretHash) -> Result<Option<Arc<Caller>>, ApiError> {
        self.keep_fresh().await?;
        Ok(self.cache().keys.get(hash).map(|(_, caller)| Arc::clone(caller)))
    }

    pub(super) async fn find_by_id(self: &Arc<Self>, id: &str) -> Result<Option<Arc<Caller>>, ApiError> {
        self.keep_fresh().await?;
        Ok(self.cache().by_id.get(id).cloned())
    }

    async fn keep_fresh(self: &Arc<Self>) -> Result<(), ApiError> {
        let age = self.age();
        if age >= CACHE_MAX {
            Box::pin(self.refresh_unless(|| self.age() < CACHE_MAX)).await?;
        } else if age >= REFRESH_AFTER
            && let Ok(turn) = Arc::clone(&self.turn).try_lock_owned()
        {
            let keyring = Arc::clone(self);
            // A failure is reported by the request that finds the cache too old.
            tokio::spawn(async move { drop((keyring.reload().await, turn)) });
        }
        Ok(())
    }

    /// Reads the keys again if `secret` could be one that another server has just created. Unknown keys share these
    /// reads and cause at most one per [`NEW_KEYS_EVERY`].
    pub(super) async fn await_new(&self, secret: &str) -> Result<(), ApiError> {
        if !secret.starts_with(SECRET_PREFIX) || self.cache().keys.contains_key(&hash(secret)) {
            return Ok(());
        }
        let asked_at = self.engine.monotonic();
        tokio::time::sleep(NEW_KEYS_EVERY.saturating_sub(self.age())).await;
        self.refresh_unless(|| self.cache().read_at.is_some_and(|read_at| read_at >= asked_at)).await
    }

    /// Returns all keys, ordered by ID.
    pub(crate) async fn list(&self) -> Result<Vec<AccessKey>, ApiError> {
        Ok(self.engine.access_keys().await?)
    }

    /// Creates a key and returns it with its secret.
    pub(crate) async fn create(
        &self,
        request: KeyRequest,
        parent: &Parent,
    ) -> Result<(AccessKey, String), ApiError> {
        let _turn = self.turn.lock().await;
        let now = self.engine.now().as_millis();
        self.check_room(now)?;
        let secret = format!("{SECRET_PREFIX}{}", URL_SAFE_NO_PAD.encode(random::<32>()?));
        let mut key = AccessKey::default();
        key.id = format!("key_{}", hex(&random::<8>()?));
        key.sha256 = hex(&hash(&secret));
        key.display_name = request.display_name;
        key.parent = parent.to_string();
        let scopes = request.scopes.iter().map(|scope| scope.name().to_owned()).collect();
        key.scopes = stored_rights::encode(scopes, request.grant);
        key.rate_limit = request.rate_limit;
        key.created_at_ms = now;
        key.expires_at_ms = request.expire_time;
        self.put(key.clone()).await?;
        Ok((key, secret))
    }

    /// Stores the key of another region. A stored copy only takes over a revocation, so no import revives it.
    pub(crate) async fn import(&self, key: AccessKey) -> Result<AccessKey, ApiError> {
        let _turn = self.turn.lock().await;
        let key =
            match self.list().await?.into_iter().find(|own| own.id == key.id || own.sha256 == key.sha256) {
                None => self.check_room(self.engine.now().as_millis()).map(|()| key)?,
                Some(mut own) if own.id == key.id && own.sha256 == key.sha256 => {
                    own.revoked_at_ms = own.revoked_at_ms.or(key.revoked_at_ms);
                    own
                }
                Some(own) => {
                    let detail =
                        format!("the access key {} has the same ID or the same secret, but not both", own.id);
                    return Err(ApiError::new(ErrorCode::InvalidState, detail));
                }
            };
        self.put(key.clone()).await.map(|()| key)
    }

    fn check_room(&self, now: i64) -> Result<(), ApiError> {
        if self.cache().keys.values().filter(|(key, _)| state_of(key, now) == "active").count()
            < ACCESS_KEYS_MAX
        {
            return Ok(());
        }
        let detail = format!("the server has {ACCESS_KEYS_MAX} active keys, which is the limit");
        Err(ApiError::limited(ErrorCode::KeyLimit, detail, ACCESS_KEYS_MAX))
    }

    /// Revokes the keys that `selects` picks and returns them. A key that was already revoked is unchanged.
    pub(crate) async fn revoke(
        &self,
        selects: impl Fn(&AccessKey) -> bool,
    ) -> Result<Vec<AccessKey>, ApiError> {
        let _turn = self.turn.lock().await;
        let mut keys = self.list().await?;
        keys.retain(selects);
        for key in keys.iter_mut().filter(|key| key.revoked_at_ms.is_none()) {
            key.revoked_at_ms = Some(self.engine.now().as_millis());
            self.put(key.clone()).await?;
        }
        Ok(keys)
    }

    /// The cache is invalidated first, because the write may succeed even if this future fails or is dropped.
    async fn put(&self, key: AccessKey) -> Result<(), ApiError> {
        self.cache.write().unwrap_or_else(PoisonError::into_inner).read_at = None;
        self.engine.put_access_key(key).await?;
        // On failure the next request reloads.
        let _ = self.reload().await;
        Ok(())
    }

    async fn refresh_unless(&self, is_fresh: impl Fn() -> bool) -> Result<(), ApiError> {
        // Bounded, or requests would queue up here, each to wait out the store's timeout in turn.
        let refresh = async {
            let _turn = self.turn.lock().await;
            if is_fresh() { Ok(()) } else { self.reload().await }
        };
        let late = |_| Err(EngineError::Unavailable("timed out reading the access keys".to_owned()));
        Ok(tokio::time::timeout(2 * CACHE_MAX, refresh).await.unwrap_or_else(late)?)
    }

    async fn reload(&self) -> Result<(), EngineError> {
        let read_at = Some(self.engine.monotonic());
        let mut stored = self.engine.access_keys().await?;
        self.repeat_revocations(&mut stored).await;
        let cache = self.cache();
        let entry = |key: AccessKey| {
            let hash = unhex(&key.sha256)?;
            // An unchanged key keeps its rate limit and its share of the body budget.
            let unchanged = cache.keys.get(&hash).filter(|(own, _)| *own == key);
            let caller = unchanged.map_or_else(|| caller_of(&key), |(_, caller)| Some(Arc::clone(caller)))?;
            Some((hash, (key, caller)))
        };
        let keys = stored.into_iter().map(entry).collect::<Option<HashMap<_, _>>>();
        let keys = keys.ok_or_else(|| EngineError::Corrupt("an access key cannot be decoded".to_owned()))?;
        drop(cache);
        let by_id = keys.values().map(|(key, caller)| (key.id.clone(), Arc::clone(caller))).collect();
        *self.cache.write().unwrap_or_else(PoisonError::into_inner) = Cache { keys, by_id, read_at };
        Ok(())
    }

    async fn repeat_revocations(&self, stored: &mut [AccessKey]) {
        for key in stored.iter_mut().filter(|key| key.revoked_at_ms.is_none()) {
            key.revoked_at_ms =
                unhex(&key.sha256).and_then(|hash| self.cache().keys.get(&hash)?.0.revoked_at_ms);
            if key.revoked_at_ms.is_some() {
                tracing::warn!(key_id = key.id, "the store has lost a revocation; revoking the key again");
                // The cache keeps it revoked, so after a failure the next reload tries again.
                let _ = self.engine.put_access_key(key.clone()).await;
            }
        }
    }

    fn age(&self) -> Duration {
        self.cache().read_at.map_or(Duration::MAX, |read_at| self.engine.monotonic().saturating_sub(read_at))
    }

    fn cache(&self) -> RwLockReadGuard<'_, Cache> {
        self.cache.read().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns `active`, `expired` or `revoked`.
pub(crate) fn state_of(key: &AccessKey, now_ms: i64) -> &'static str {
    match (key.revoked_at_ms, key.expires_at_ms) {
        (Some(_), _) => "revoked",
        (None, Some(at)) if at <= now_ms => "expired",
        (None, _) => "active",
    }
}

fn caller_of(key: &AccessKey) -> Option<Arc<Caller>> {
    let (scopes, grant) = stored_rights::decode(&key.scopes);
    let scopes = scopes.iter().filter_map(|name| Scope::named(name)).collect();
    let mut caller =
        Caller::new(Kind::Key, key.id.clone(), Parent::parse("parent", &key.parent).ok()?, scopes);
    if let Some(grant) = grant.as_ref().filter(|grant| !grant.queues.is_empty()) {
        caller.reach = Reach::only(&grant.queues).with_limits(&grant.limits);
    }
    caller.grant = grant;
    caller.expires_at_ms = key.expires_at_ms;
    caller.is_revoked = key.revoked_at_ms.is_some();
    caller.rate_limit = key.rate_limit.map(RateLimit::new);
    Some(Arc::new(caller))
}

fn random<const N: usize>() -> Result<[u8; N], ApiError> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes)
        .map_err(|error| ApiError::internal(format!("cannot generate a key: {error}")))?;
    Ok(bytes)
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn unhex(text: &str) -> Option<SecretHash> {
    let bytes = (0..text.len()).step_by(2).map(|at| u8::from_str_radix(text.get(at..at + 2)?, 16).ok());
    bytes.collect::<Option<Vec<_>>>()?.try_into().ok()
}

//! Opens a schema and takes ownership of its environments.

mod take_over;

use std::collections::HashMap;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use millpond_store::{
    AccessKey, Backup, Loss, Losses, Opened, Store, StoreError, StoreErrorKind, StoreFactory, StoreStats,
    VacuumBlocker, Wake,
};

use crate::connection::Target;
use crate::lineage::{Identity, Seen};
use crate::member::SharedRoster;
use crate::ownership::Ownership;
use crate::pool::Pool;
use crate::presence::{self, Busy, Presence};
use crate::relay::RelayUpkeep;
use crate::row::{self, get, unsigned};
use crate::session::Session;
use crate::settings::PostgresSettings;
use crate::store::PostgresStore;
use crate::upkeep::Upkeep;
use crate::watcher::Watcher;
use crate::{deletion, pooling, schema, sequences, text};
use take_over::{read_all, take_over};

/// The reason for declining a backup. Released CLIs match this text.
const NO_BACKUPS: &str = "the data is in PostgreSQL, whose own backups hold it";

/// Returns the reason if `error` says that this store declined a backup. The API reports a backup's error only as text.
#[must_use]
pub fn declined_backup(error: &str) -> Option<&'static str> {
    error.contains(NO_BACKUPS).then_some(NO_BACKUPS)
}

/// A [`StoreFactory`] backed by one PostgreSQL schema. Clones share the same state.
#[derive(Clone, Debug)]
pub struct PostgresFactory {
    shared: Arc<FactoryState>,
}

/// State shared by all open stores. The ownership lease is held until the last of them is dropped.
#[derive(Debug)]
pub(crate) struct FactoryState {
    pub(crate) pool: Arc<Pool>,
    pub(crate) presence: Arc<Presence>,
    ownership: Ownership,
    wake: OnceLock<Waker>,
    open: Mutex<HashMap<String, usize>>,
    full_at: Mutex<Option<Instant>>,
    measured: Mutex<Option<(Instant, u64)>>,
    renewing: Option<JoinHandle<()>>,
    pub(crate) watcher: Arc<Watcher>,
    watching: Mutex<Option<JoinHandle<()>>>,
    pub(crate) upkeep: Arc<Upkeep>,
    vacuuming: Option<JoinHandle<()>>,
    pub(crate) losses: Losses,
}

struct Waker(Wake);

impl std::fmt::Debug for Waker {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Waker")
    }
}

/// One open store, until it is dropped.
#[derive(Debug)]
pub(crate) struct OpenStore {
    pub(crate) shared: Arc<FactoryState>,
    name: String,
}

/// How long sends are rejected after a commit fails on a full disk.
const FULL_FOR: Duration = Duration::from_secs(5);
/// The maximum age of a cached size measurement.
const MEASURE_EVERY: Duration = Duration::from_secs(60);

impl PostgresFactory {
    /// Connects, creates the schema if it is missing, acquires an exclusive ownership lease and migrates it.
    ///
    /// # Errors
    /// `Unavailable` if the database is unreachable or read-only, or another server owns the schema;
    /// `Corrupt` if PostgreSQL is too old or the schema is from a newer version of Millpond.
    pub fn open(url: &str, settings: PostgresSettings) -> Result<Self, StoreError> {
        Ok(Self::open_as(
            Self::checked_pool(url, settings, presence::new_id())?,
            RelayUpkeep::default(),
            None,
        )??)
    }

    /// Returns a pool whose connections are not shared by a pooler.
    pub(crate) fn checked_pool(
        url: &str,
        settings: PostgresSettings,
        server_id: String,
    ) -> Result<Pool, StoreError> {
        let target = Target::parse(url)?;
        check_schema_name(&settings.schema)?;
        let pool = Pool::new(target, settings, server_id);
        pooling::check_own_connections(&pool)?;
        Ok(pool)
    }

    /// With `sharing`, the advertised URL and the roster, the lease is shared as soon as the schema is migrated.
    pub(crate) fn open_as(
        pool: Pool,
        relay_upkeep: RelayUpkeep,
        sharing: Option<(&str, Arc<SharedRoster>)>,
    ) -> Result<Result<Self, Busy>, StoreError> {
        let pool = Arc::new(pool);
        let session = pool.take()?;
        schema::prepare(&session, &pool.settings().schema)?;
        let (advertised, roster) = sharing.unzip();
        let is_behind = schema::is_behind(&session, &pool.settings().schema)?;
        pool.give(session);
        let presence = match Presence::take(&pool, advertised.filter(|_| !is_behind))? {
            Ok(presence) => presence,
            Err(busy) => return Ok(Err(busy)),
        };
        let renewing = Some(presence.renew(Arc::clone(&pool))?);
        // From here on, dropping the state releases the lease.
        let mut shared = FactoryState {
            pool,
            ownership: Ownership { presence: Arc::clone(&presence), roster },
            presence,
            wake: OnceLock::new(),
            open: Mutex::default(),
            full_at: Mutex::default(),
            measured: Mutex::default(),
            renewing,
            watcher: Arc::default(),
            watching: Mutex::default(),
            upkeep: Arc::default(),
            vacuuming: None,
            losses: Losses::default(),
        };
        let timeout =
            if is_behind { schema::STATEMENT_TIMEOUT } else { shared.pool.settings().answer_timeout };
        shared
            .pool
            .with_timeout(timeout, |session| schema::migrate(session, &shared.pool.settings().schema))?;
        shared.pool.with(|session| sequences::advance(session))?;
        if let Some(url) = advertised {
            shared.presence.share(&shared.pool, url)?;
        }
        shared.vacuuming =
            Some(shared.upkeep.start(Arc::clone(&shared.pool), shared.ownership.clone(), relay_upkeep)?);
        Ok(Ok(Self { shared: Arc::new(shared) }))
    }

    pub(crate) fn state(&self) -> &FactoryState {
        &self.shared
    }

    /// Returns the database's time in Unix milliseconds, from a measurement once a second. A jump that the local clock
    /// contradicts by over an hour is ignored.
    #[must_use]
    pub fn clock_millis(&self) -> i64 {
        self.shared.presence.clock.now_millis()
    }

    /// Returns how far [`PostgresFactory::clock_millis`] is ahead of the local clock, in milliseconds; negative if it is
    /// behind.
    #[must_use]
    pub fn clock_offset_millis(&self) -> i64 {
        self.shared.presence.clock.offset_millis()
    }

    /// Returns whether the schema has been dropped, which is noticed within about a second. The factory then serves
    /// nothing until another has created the schema again.
    #[must_use]
    pub fn is_dropped(&self) -> bool {
        self.shared.presence.is_dropped()
    }

    fn create(&self, session: &Session, name: &str) -> Result<bool, StoreError> {
        let sql = "with made as (insert into environment (name) values ($1) on conflict (name) do nothing returning number) \
                   insert into head (environment) select number from made returning 1";
        let rows = session.query(sql, &[&text::stored(name)], "creating an environment")?;
        Ok(!rows.is_empty())
    }

    fn try_open(&self, session: &mut Session, name: &str) -> Result<(Box<dyn Store>, Opened), StoreError> {
        let shared = &self.shared;
        let hold = shared.presence.hold().ok_or_else(not_held)?;
        if shared.ownership.roster.is_none() {
            self.create(session, name)?;
        }
        let identity = Identity::of(session)?;
        if !shared.presence.is_in(&identity) {
            return Err(not_held());
        }
        // Registered before the check, so that a handover either sees the store or prevents it.
        let open = OpenStore::new(shared, name);
        if !shared.ownership.owns(name) {
            return Err(not_held());
        }
        let taken = take_over(session, name, &identity, shared)?;
        let opened = read_all(session, &taken)?;
        let seen = Seen { epoch: taken.epoch, commit: taken.commit };
        shared.presence.memory.begin(name, seen);
        Ok((Box::new(PostgresStore::new(open, taken.number, seen, hold)), opened))
    }
}

impl StoreFactory for PostgresFactory {
    fn open(&self, environment: &str) -> Result<(Box<dyn Store>, Opened), StoreError> {
        self.shared.pool.with(|session| self.try_open(session, environment))
    }

    fn create_environment(&self, environment: &str) -> Result<bool, StoreError> {
        self.shared.pool.with(|session| self.create(session, environment))
    }

    fn has_environment(&self, environment: &str) -> Result<bool, StoreError> {
        let sql = "select 1 from environment where name = $1";
        let rows = self
            .shared
            .pool
            .with(|session| session.query(sql, &[&text::stored(environment)], "looking up an environment"))?;
        Ok(!rows.is_empty())
    }

    fn environment_names(&self) -> Result<Vec<String>, StoreError> {
        let sql = "select name from environment order by name";
        let rows = self.shared.pool.with(|session| session.query(sql, &[], "listing environments"))?;
        rows.iter().map(|row| row::text(row, 0).map(String::from)).collect()
    }

    fn delete_environment(&self, environment: &str) -> Result<bool, StoreError> {
        let _open = self.shared.check_owned(environment)?;
        let deleted = self.shared.pool.with(|session| deletion::delete(session, environment));
        self.shared.upkeep.note_deletion();
        deleted.inspect(|_| self.shared.presence.memory.forget(environment))
    }

    fn access_keys(&self) -> Result<Vec<AccessKey>, StoreError> {
        let sql = "select value from access_key order by id";
        let rows = self.shared.pool.with(|session| session.query(sql, &[], "reading access keys"))?;
        rows.iter().map(|row| row::known(0, AccessKey::from_text(&row::text(row, 0)?))).collect()
    }

    fn put_access_key(&self, key: &AccessKey) -> Result<(), StoreError> {
        let sql =
            "insert into access_key values ($1, $2) on conflict (id) do update set value = excluded.value";
        let value = key.to_text();
        let put = |session: &mut Session| {
            session.query(sql, &[&key.id, &text::stored(&value)], "storing an access key")
        };
        self.shared.pool.with(put).map(drop)
    }

    fn set_next_due(&self, environment: &str, next_due: Option<i64>) -> Result<(), StoreError> {
        let (server, term) = (self.shared.presence.id(), self.shared.presence.term());
        self.shared.check_held()?;
        // A server that was frozen here must not overwrite its successor's time.
        let sql = "update environment set next_due = $2 where name = $1 and exists (select from server \
                   where id = $3::text::uuid and coalesce(term, $4) = $4) returning 1";
        let rows = self.shared.pool.with(|session| {
            session.query(
                sql,
                &[&text::stored(environment), &next_due, &server, &term],
                "saving an environment's due time",
            )
        })?;
        match rows.is_empty() {
            true => Err(StoreError::new(
                StoreErrorKind::Unavailable,
                "the environment does not exist or has another owner",
            )),
            false => Ok(()),
        }
    }

    fn begin_backup(&self, _to: &Path) -> Result<Box<dyn Backup>, StoreError> {
        let what = format!(
            "{NO_BACKUPS}: use pg_dump (database or schema), pg_basebackup or your provider's backups"
        );
        Err(StoreError::new(StoreErrorKind::Unavailable, what))
    }

    fn vacuum_blocker(&self) -> Option<VacuumBlocker> {
        self.shared.upkeep.blocker().clone()
    }

    fn losses(&self) -> Vec<Loss> {
        self.shared.losses.list()
    }

    fn database_id(&self) -> Option<String> {
        self.shared.pool.database_id()
    }

    fn hold(&self) -> Option<u64> {
        self.shared.presence.hold()
    }

    fn owns(&self, environment: &str) -> bool {
        self.shared.ownership.owns(environment)
    }

    fn watch(&self, wake: Wake) {
        let mut watching = lock(&self.shared.watching);
        if watching.is_some() {
            tracing::error!("the SQL intake watcher is already running");
            return;
        }
        self.shared.wake.get_or_init(|| Waker(Arc::clone(&wake)));
        match self.shared.start_watching(wake) {
            Ok(thread) => *watching = Some(thread),
            Err(error) => tracing::error!(error = error.detail(), "cannot poll the SQL intake"),
        }
    }

    fn due_environments(&self, now: i64, limit: usize) -> Result<Vec<String>, StoreError> {
        let open: Vec<String> = self.shared.open().keys().cloned().collect();
        let open: Vec<_> = open.iter().map(|name| text::stored(name)).collect();
        let mut most = i64::try_from(limit).unwrap_or(i64::MAX);
        let sql = "select name from environment where next_due <= $1 and name not in (select unnest($3::text[])) \
                   order by next_due, name limit $2";
        // The rows include the environments of other servers, so the limit grows until there are enough.
        loop {
            let list = |session: &mut Session| {
                session.query_prepared(sql, &[&now, &most, &open], "listing due environments")
            };
            let rows = self.shared.pool.with(list)?;
            let names = rows.iter().map(|row| row::text(row, 0).map(String::from));
            let mut due = names.collect::<Result<Vec<_>, _>>()?;
            due.retain(|name| self.owns(name));
            if due.len() >= limit || i64::try_from(rows.len()).is_ok_and(|count| count < most) {
                due.truncate(limit);
                return Ok(due);
            }
            most = most.saturating_mul(8);
        }
    }
}

impl FactoryState {
    /// Checks that this server holds the ownership lease and may therefore serve reads.
    pub(crate) fn check_held(&self) -> Result<(), StoreError> {
        self.presence.hold().map(drop).ok_or_else(not_held)
    }

    /// Checks that this server owns the environment, and delays a handover until the result is dropped.
    fn check_owned(self: &Arc<Self>, environment: &str) -> Result<OpenStore, StoreError> {
        let open = OpenStore::new(self, environment);
        self.check_held()?;
        self.ownership.owns(environment).then_some(open).ok_or_else(not_held)
    }

    /// Asks the engine to close the environments that this server no longer owns. Returns the number of open
    /// environments, and whether all of them are owned.
    pub(crate) fn close_unowned(&self) -> (usize, bool) {
        let open = self.open();
        let count = open.len();
        let unowned: Vec<_> = open.keys().filter(|name| !self.ownership.owns(name)).cloned().collect();
        drop(open);
        if let Some(Waker(wake)) = self.wake.get() {
            unowned.iter().for_each(|name| wake(name));
        }
        (count, unowned.is_empty())
    }

    pub(crate) fn open_count(&self) -> usize {
        self.open().len()
    }

    pub(crate) fn note_full(&self) {
        *lock(&self.full_at) = Some(Instant::now());
    }

    pub(crate) fn stats(&self) -> Result<StoreStats, StoreError> {
        let space_low = lock(&self.full_at).is_some_and(|at| at.elapsed() < FULL_FOR);
        if let Some((_, used_bytes)) = lock(&self.measured).filter(|(at, _)| at.elapsed() < MEASURE_EVERY) {
            return Ok(StoreStats { used_bytes, space_low });
        }
        let sql = "select coalesce(sum(pg_total_relation_size(c.oid)), 0)::bigint from pg_class c \
                   where c.relkind = 'r' and c.relnamespace = quote_ident(current_schema())::regnamespace";
        let rows = self.pool.with(|session| session.query(sql, &[], "measuring the schema"))?;
        let used_bytes = rows.first().map_or(Ok(0), |row| unsigned(row, 0))?;
        *lock(&self.measured) = Some((Instant::now(), used_bytes));
        Ok(StoreStats { used_bytes, space_low })
    }

    fn start_watching(&self, wake: Wake) -> Result<JoinHandle<()>, StoreError> {
        let rows = self.pool.with(|session| {
            let sql = "select md5($1)";
            session.query(sql, &[&self.pool.settings().schema], "listening")
        })?;
        let digest: String = rows.first().map_or_else(|| Ok(String::new()), |row| get(row, 0))?;
        self.watcher.start(Arc::clone(&self.pool), self.ownership.clone(), format!("millpond_{digest}"), wake)
    }

    fn open(&self) -> MutexGuard<'_, HashMap<String, usize>> {
        lock(&self.open)
    }
}

impl Drop for FactoryState {
    fn drop(&mut self) {
        // `join` fails only after a panic, which has already been reported.
        let join = |thread: Option<JoinHandle<()>>| drop(thread.map(JoinHandle::join));
        self.upkeep.stop(&self.pool);
        join(self.vacuuming.take());
        self.watcher.stop();
        join(lock(&self.watching).take());
        self.presence.stop();
        join(self.renewing.take());
    }
}

impl OpenStore {
    fn new(shared: &Arc<FactoryState>, name: &str) -> Self {
        *shared.open().entry(name.to_owned()).or_default() += 1;
        Self { shared: Arc::clone(shared), name: name.to_owned() }
    }

    /// Records a durable commit, so that a database that later loses it is detected.
    pub(crate) fn note(&self, seen: Seen) {
        self.shared.presence.memory.note(&self.name, seen);
    }
}

impl Drop for OpenStore {
    fn drop(&mut self) {
        let mut open = self.shared.open();
        if let Some(count) = open.get_mut(&self.name) {
            *count -= 1;
            if *count == 0 {
                open.remove(&self.name);
            }
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn not_held() -> StoreError {
    let what = "the ownership lease was not renewed in time, or another server has taken it";
    StoreError::new(StoreErrorKind::Unavailable, what)
}

pub(crate) fn check_schema_name(name: &str) -> Result<(), StoreError> {
    let fits = (1..=63).contains(&name.len()) && !name.starts_with("pg_") && !name.contains('\0');
    if fits && name != "information_schema" {
        return Ok(());
    }
    let what = format!("invalid schema {name:?}: expected 1 to 63 bytes and not a system schema");
    Err(StoreError::new(StoreErrorKind::Unavailable, what))
}

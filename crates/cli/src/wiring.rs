//! Opens the configured storage backend. No other product code depends on a specific backend.

use std::ffi::OsString;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use millpond_runtime::clock::{Clock, Reading, SystemClock};
use millpond_server::Settings;
use millpond_server::config::Database;
use millpond_store::{Backup, Snapshots, StoreError, StoreErrorKind, StoreFactory};
pub(crate) use millpond_store_postgres::{
    CONNECTIONS_MIN, Finding, PsqlConnection, Relay, RelayListener, Role, Verdict, declined_backup,
    examine_database, unused_keywords,
};
use millpond_store_postgres::{
    Candidate, Member, PostgresFactory, PostgresSettings, PostgresSnapshots, database_of,
    with_password_source,
};
use millpond_store_sqlite::{SqliteBackup, SqliteFactory, SqliteSnapshots};
pub(crate) use millpond_store_sqlite::{SqliteSettings, foreign_entry, has_catalogue, has_current_layout};

/// A store and the clock that its environments use.
pub(crate) struct Opened {
    pub(crate) factory: Arc<dyn StoreFactory>,
    pub(crate) clock: Arc<dyn Clock>,
    /// The location of the data, for display.
    pub(crate) location: String,
    pub(crate) is_removed: IsRemoved,
}

/// Returns whether the store's schema has been dropped, or its directory deleted, since it was opened.
pub(crate) type IsRemoved = Arc<dyn Fn() -> bool + Send + Sync>;

impl Opened {
    pub(crate) fn of_directory(factory: SqliteFactory, path: &Path) -> Self {
        let location = path.display().to_string();
        let is_removed = is_replaced(path.join("catalogue.sqlite"));
        Self { factory: Arc::new(factory), clock: Arc::new(SystemClock::default()), location, is_removed }
    }

    fn of_database(factory: PostgresFactory, location: String, is_clock_trusted: bool) -> Self {
        let clock = DatabaseClock {
            own: SystemClock::default(),
            factory: factory.clone(),
            is_trusted: is_clock_trusted,
        };
        let watched = factory.clone();
        let is_removed = Arc::new(move || watched.is_dropped());
        Self { factory: Arc::new(factory), clock: Arc::new(clock), location, is_removed }
    }
}

/// A PostgreSQL schema that other servers may use too.
#[derive(Clone)]
pub(crate) struct SharedDatabase {
    pub(crate) member: Arc<Member>,
    pub(crate) location: String,
    is_clock_trusted: bool,
}

impl SharedDatabase {
    pub(crate) fn new(database: &Database, settings: &Settings) -> Result<Self, StoreError> {
        let member = Member::new(&address(database)?, postgres_settings(database, settings.assume_restart))?;
        if settings.sharing.require_sync > 0 {
            member.check_replication_is_visible()?;
        }
        Ok(Self {
            member: Arc::new(member.with_connections_max(settings.max_database_connections)),
            location: location(database)?,
            is_clock_trusted: settings.trust_database_clock,
        })
    }

    /// Opens the store as the server at `url`, or returns `None` if other processes have to stop first.
    pub(crate) fn join(&self, url: &str) -> Result<Option<Opened>, StoreError> {
        let opened = |factory| Opened::of_database(factory, self.location.clone(), self.is_clock_trusted);
        Ok(self.member.join(url)?.map(opened))
    }

    /// Gives up the ownership lease, if this server has it.
    pub(crate) async fn release(&self) {
        let member = Arc::clone(&self.member);
        // A panic has been reported already.
        drop(tokio::task::spawn_blocking(move || member.release()).await);
    }
}

/// A PostgreSQL schema that this server either holds exclusively or reaches through the relay.
#[derive(Clone)]
pub(crate) struct RelayedDatabase {
    pub(crate) candidate: Arc<Candidate>,
    pub(crate) location: String,
    is_clock_trusted: bool,
}

impl RelayedDatabase {
    pub(crate) fn new(database: &Database, settings: &Settings, role: Role) -> Result<Self, StoreError> {
        let candidate =
            Candidate::new(&address(database)?, postgres_settings(database, settings.assume_restart), role)?;
        Ok(Self {
            candidate: Arc::new(candidate.with_connections_max(settings.max_database_connections)),
            location: location(database)?,
            is_clock_trusted: settings.trust_database_clock,
        })
    }

    /// Acquires the ownership lease and opens the store. Blocks.
    pub(crate) fn take(&self) -> Result<Opened, StoreError> {
        Ok(Opened::of_database(self.candidate.take()?, self.location.clone(), self.is_clock_trusted))
    }

    /// Gives up the ownership lease, if this server has it.
    pub(crate) async fn release(&self) {
        let candidate = Arc::clone(&self.candidate);
        // A panic has been reported already.
        drop(tokio::task::spawn_blocking(move || candidate.release()).await);
    }
}

/// Connects to the database, and waits for any migration of its schema. Blocks.
pub(crate) fn prepare_database(database: &Database) -> Result<(), StoreError> {
    Member::new(&address(database)?, postgres_settings(database, false))?.prepare()
}

pub(crate) fn location(database: &Database) -> Result<String, StoreError> {
    Ok(format!("schema {} of database {}", database.schema, database_of(&database.url)?))
}

pub(crate) fn postgres_settings(database: &Database, assume_restart: bool) -> PostgresSettings {
    PostgresSettings { schema: database.schema.clone(), assume_restart, ..PostgresSettings::default() }
}

/// Opens the data directory.
pub(crate) fn open_store(settings: &Settings) -> Result<Opened, StoreError> {
    let sqlite = SqliteSettings { assume_restart: settings.assume_restart, ..SqliteSettings::default() };
    Ok(Opened::of_directory(SqliteFactory::open(&settings.data_dir, sqlite)?, &settings.data_dir))
}

pub(crate) fn database_store(database: &Database) -> Result<Opened, StoreError> {
    Ok(Opened::of_database(open_database(database)?, location(database)?, false))
}

/// Watches a file that the store keeps open, so that no new file can get its inode.
fn is_replaced(file: PathBuf) -> IsRemoved {
    let inode = move || std::fs::metadata(&file).map(|found| found.ino());
    let opened = inode().ok();
    Arc::new(move || match inode() {
        Ok(found) => opened.is_some_and(|opened| opened != found),
        Err(error) => error.kind() == std::io::ErrorKind::NotFound,
    })
}

/// Acquires a database schema, creating it if missing.
pub(crate) fn open_database(database: &Database) -> Result<PostgresFactory, StoreError> {
    PostgresFactory::open(&address(database)?, postgres_settings(database, false))
}

/// Returns the connection settings, including a password from `PGPASSWORD` or the password file, as libpq does.
pub(crate) fn address(database: &Database) -> Result<String, StoreError> {
    let variable = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty());
    let given = variable("PGPASSWORD").map(OsString::into_string).transpose();
    let given = given.map_err(|_| StoreError::new(StoreErrorKind::Unavailable, "PGPASSWORD is not UTF-8"))?;
    let of_user = || Some(Path::new(&variable("HOME")?).join(".pgpass"));
    let file = variable("PGPASSFILE").map(PathBuf::from).or_else(of_user);
    with_password_source(&database.url, given.as_deref(), file.as_deref())
}

/// Combines the database's wall clock with the local monotonic clock, so that clock skew between servers does
/// not shift deadlines when ownership changes.
struct DatabaseClock {
    own: SystemClock,
    factory: PostgresFactory,
    /// Whether the local wall clock has no say.
    is_trusted: bool,
}

impl Clock for DatabaseClock {
    fn is_real_time(&self) -> bool {
        true
    }

    fn read(&self) -> Reading {
        Reading { wall_millis: self.factory.clock_millis(), ..self.own.read() }
    }

    fn reference_millis(&self) -> Option<i64> {
        (!self.is_trusted).then(|| self.own.read().wall_millis)
    }
}

/// Opens an existing data directory.
pub(crate) fn open_directory(path: &Path) -> Result<SqliteFactory, StoreError> {
    SqliteFactory::open_existing(path, SqliteSettings::default())
}

/// Opens a data directory, creating it if missing.
pub(crate) fn open_or_create_directory(path: &Path) -> Result<SqliteFactory, StoreError> {
    SqliteFactory::open(path, SqliteSettings::default())
}

/// Begins a backup of a data directory.
pub(crate) fn begin_backup(of: &SqliteFactory, to: &Path) -> Result<Box<dyn Backup>, StoreError> {
    of.begin_backup(to)
}

/// Opens a backup for a restore.
pub(crate) fn open_backup(path: &Path) -> Result<SqliteBackup, StoreError> {
    SqliteBackup::open(path)
}

/// Opens a database schema for export. A server may be running on it.
pub(crate) fn snapshots_of_database(database: &Database) -> Result<Box<dyn Snapshots>, StoreError> {
    Ok(Box::new(PostgresSnapshots::open(&address(database)?, postgres_settings(database, false))?))
}

/// Opens a backup or an offline data directory for export.
pub(crate) fn snapshots(path: &Path) -> Result<Box<dyn Snapshots>, StoreError> {
    Ok(Box::new(SqliteSnapshots::open(path)?))
}

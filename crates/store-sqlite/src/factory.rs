//! Opens a data directory and takes ownership of its environments.
//!
//! After a failed flush, the page cache can still show WAL frames that never reached the disk. The factory
//! never builds on them: it overwrites those of its own process (see `unresolved`), and makes those of an earlier
//! process durable (see `recovery.rs`).

use std::collections::{HashMap, HashSet};
use std::fmt::Debug;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use millpond_store::{
    AccessKey, Backup, Loss, LossKind, Losses, Opened, Store, StoreError, StoreErrorKind, StoreFactory,
};
use rusqlite::Connection;

use crate::backfill::{self, Mode};
use crate::backup::NewBackup;
use crate::catalogue::{Catalogue, Entry};
use crate::checkpoint::{Checkpointer, Thread};
use crate::connection::{Database, Missing};
use crate::error::{before_commit, is_full, log_removal, of_file};
use crate::lineage::{MISSING_COMMITS_ADVICE, Mark, MarkerFiles, MarkerStore};
use crate::migrate::Schema;
use crate::recovery::{FileSystem, make_names_durable, make_rollback_durable, make_wal_durable};
use crate::redo::{self, RedoFiles};
use crate::settings::SqliteSettings;
use crate::space::{FileSpace, Space, with_reserve};
use crate::store::SqliteStore;
use crate::takeover::take_over;
use crate::writer::{SharedWriter, Writer};
use crate::{directory, planted, temporary};

/// A [`StoreFactory`] backed by SQLite files in one data directory. Clones share the same state.
#[derive(Clone, Debug)]
pub struct SqliteFactory {
    shared: Arc<FactoryState>,
}

/// State shared by all open stores. The directory stays locked until the last of them is dropped.
#[derive(Debug)]
pub(crate) struct FactoryState {
    pub(crate) settings: SqliteSettings,
    pub(crate) marker_store: Box<dyn MarkerStore>,
    pub(crate) space: Box<dyn Space>,
    pub(crate) files: Arc<dyn RedoFiles>,
    pub(crate) checkpointer: Checkpointer,
    pub(crate) catalogue: Catalogue,
    pub(crate) environments: PathBuf,
    pub(crate) vfs: Option<String>,
    pub(crate) open: Mutex<OpenStores>,
    /// Connections kept after an unresolved commit or a failed takeover or checkpoint, by file. A failed flush
    /// may have lost frames that the page cache still shows. While such a connection is open, the WAL
    /// index is not rebuilt to include those frames, and the next takeover overwrites them.
    pub(crate) unresolved: Mutex<HashMap<String, Box<dyn Debug + Send>>>,
    /// The writers that a store or a reader still uses, by file.
    pub(crate) writers: Mutex<HashMap<String, Weak<SharedWriter>>>,
    /// The files whose WAL holds nothing that a failure or an earlier process left unflushed.
    pub(crate) recovered: Mutex<HashSet<String>>,
    /// The environments that are being migrated. Unlike `open`, it is never locked during I/O.
    pub(crate) migrating: Mutex<HashSet<String>>,
    pub(crate) losses: Losses,
    pub(crate) _lock: Option<File>,
}

/// The open environments, and which of them has the large page cache.
#[derive(Debug, Default)]
pub(crate) struct OpenStores {
    counts: HashMap<String, usize>,
    first_cache_is_taken: bool,
}

/// One open store in [`OpenStores`], until it is dropped.
#[derive(Debug)]
pub(crate) struct OpenStore {
    pub(crate) shared: Arc<FactoryState>,
    pub(crate) cache_kib: u32,
    name: String,
    has_first_cache: bool,
}

impl SqliteFactory {
    /// Opens and locks a data directory, creating it if necessary.
    ///
    /// # Errors
    /// `Unavailable` if another process holds the lock or on an I/O error; `Corrupt` if the path is not a
    /// data directory or its version is unsupported; `Full`.
    pub fn open(path: &Path, settings: SqliteSettings) -> Result<Self, StoreError> {
        let lock = directory::take(path)?;
        temporary::use_directory(path);
        let catalogue =
            Database { path: path.join("catalogue.sqlite"), vfs: None, synchronous: settings.synchronous };
        let environments = path.join("environments");
        let missing = catalogue_missing(&catalogue.path, &environments)?;
        let space = FileSpace::new(path.to_owned(), &settings);
        let catalogue = with_reserve(&space, || Catalogue::open(&catalogue, missing, &FileSystem))?;
        with_reserve(&space, || mark_lost_as_due(&catalogue, &environments))?;
        let thread = Thread::spawn().map_err(of_file("starting the checkpoint thread"))?;
        let shared = FactoryState {
            marker_store: Box::new(MarkerFiles::new(path.join("lineage"))),
            space: Box::new(space),
            files: Arc::new(FileSystem),
            checkpointer: Checkpointer::new(&settings, thread),
            catalogue,
            environments,
            vfs: None,
            open: Mutex::default(),
            unresolved: Mutex::default(),
            writers: Mutex::default(),
            recovered: Mutex::default(),
            migrating: Mutex::default(),
            losses: Losses::default(),
            _lock: Some(lock),
            settings,
        };
        Ok(Self::over(shared))
    }

    pub(crate) fn over(shared: FactoryState) -> Self {
        Self { shared: Arc::new(shared) }
    }

    /// Opens and locks an existing data directory.
    ///
    /// # Errors
    /// As [`SqliteFactory::open`], and `Unavailable` if the directory does not exist.
    pub fn open_existing(path: &Path, settings: SqliteSettings) -> Result<Self, StoreError> {
        // `open` takes the lock again. A data directory is never removed, so the check stays valid in between.
        drop(directory::take_existing(path)?);
        Self::open(path, settings)
    }

    /// Removes a database that the catalogue no longer refers to. Files left by a crash or an error are never read.
    pub(crate) fn remove_files(&self, file: &str) {
        let environments = &self.shared.environments;
        self.shared.unresolved.lock().unwrap_or_else(PoisonError::into_inner).remove(file);
        self.shared.recovered().remove(file);
        let databases =
            ["", "-redo", "-shm", "-wal"].map(|end| environments.join(format!("{file}.sqlite{end}")));
        for path in databases.into_iter().chain([environments.with_file_name("lineage").join(file)]) {
            log_removal(&path, std::fs::remove_file(&path));
        }
    }

    /// Returns the shared state.
    pub(crate) fn shared(&self) -> &FactoryState {
        &self.shared
    }

    fn entry(&self, name: &str) -> Result<Entry, StoreError> {
        let known = self.shared.catalogue.find(name)?;
        if let Some(entry) = known {
            return Ok(entry);
        }
        self.shared.catalogue.create(name)?;
        let created = self.shared.catalogue.find(name)?;
        created
            .ok_or_else(|| StoreError::new(StoreErrorKind::Corrupt, "a newly created environment is missing"))
    }

    fn try_open(&self, name: &str) -> Result<(Box<dyn Store>, Opened), StoreError> {
        let entry = self.entry(name)?;
        let (store, opened) =
            self.shared.writer_of(&entry.file).take_over(|| self.open_store(name, entry))?;
        Ok((Box::new(store), opened))
    }

    fn open_store(&self, name: &str, entry: Entry) -> Result<(Writer, (SqliteStore, Opened)), StoreError> {
        let shared = &self.shared;
        let open = OpenStore::new(shared, name);
        let database = Database {
            path: shared.environments.join(format!("{}.sqlite", entry.file)),
            vfs: shared.vfs.clone(),
            synchronous: shared.settings.synchronous,
        };
        shared.recover_once(&database, &entry)?;
        let mark = shared.marker_store.load(&entry.file)?;
        let connection = database.connect_writer(entry.missing)?;
        let taken = database.prepare_writer(&connection, entry.missing, open.cache_kib).and_then(|layout| {
            // The log's statements are those of the layout that wrote it.
            shared.recover_redo_log(&database, &connection)?;
            shared.migrate(name, &connection, layout)?;
            take_over(&connection, mark.as_ref(), shared.settings.assume_restart)
        });
        let taken = match taken {
            Ok(taken) => taken,
            Err(error) => {
                shared.keep_until_reopened(&entry.file, connection);
                return Err(error);
            }
        };
        if taken.missing_commits > 0 {
            let commits = taken.missing_commits;
            tracing::error!(
                environment = name,
                commits,
                "acknowledged commits are missing. {MISSING_COMMITS_ADVICE}"
            );
            shared.losses.add(name, LossKind::CommitsLost, commits);
        }
        make_names_durable(&database, &*shared.files)?;
        shared.check_recovery(&entry.file, &connection)?;
        let mark = Mark { lineage: taken.lineage, commit: taken.opened.commit };
        let marker = shared.marker_store.begin(&entry.file, &mark)?;
        shared.unresolved.lock().unwrap_or_else(PoisonError::into_inner).remove(&entry.file);
        shared.catalogue.note_open(name)?;
        let (writer, store) = SqliteStore::new(open, database, connection, taken.epoch, entry.file, marker)
            .map_err(before_commit("opening a database"))?;
        Ok((writer, (store, taken.opened)))
    }

    fn after_full<T>(&self, attempt: impl Fn() -> Result<T, StoreError>) -> Result<T, StoreError> {
        match with_reserve(&*self.shared.space, attempt) {
            // Opening an environment and updating the catalogue are safe to retry, so an unknown outcome is
            // harmless.
            Err(error) if error.kind == StoreErrorKind::Unknown => {
                Err(StoreError { kind: StoreErrorKind::Unavailable, ..error })
            }
            other => other,
        }
    }
}

impl StoreFactory for SqliteFactory {
    fn open(&self, environment: &str) -> Result<(Box<dyn Store>, Opened), StoreError> {
        self.after_full(|| self.try_open(environment))
    }

    fn create_environment(&self, environment: &str) -> Result<bool, StoreError> {
        self.after_full(|| self.shared.catalogue.create(environment))
    }

    fn has_environment(&self, environment: &str) -> Result<bool, StoreError> {
        self.shared.catalogue.find(environment).map(|entry| entry.is_some())
    }

    fn environment_names(&self) -> Result<Vec<String>, StoreError> {
        self.shared.catalogue.names()
    }

    fn delete_environment(&self, environment: &str) -> Result<bool, StoreError> {
        let Some(entry) = self.shared.catalogue.find(environment)? else { return Ok(false) };
        self.after_full(|| self.shared.catalogue.delete(environment))?;
        self.remove_files(&entry.file);
        Ok(true)
    }

    fn access_keys(&self) -> Result<Vec<AccessKey>, StoreError> {
        self.shared.catalogue.access_keys()
    }

    fn put_access_key(&self, key: &AccessKey) -> Result<(), StoreError> {
        self.after_full(|| self.shared.catalogue.put_access_key(key))
    }

    fn set_next_due(&self, environment: &str, next_due: Option<i64>) -> Result<(), StoreError> {
        self.after_full(|| self.shared.catalogue.set_next_due(environment, next_due))
    }

    fn due_environments(&self, now: i64, limit: usize) -> Result<Vec<String>, StoreError> {
        let open = self.shared.open();
        let mut due = self.shared.catalogue.due(now, limit.saturating_add(open.counts.len()))?;
        due.retain(|name| !open.counts.contains_key(name));
        due.truncate(limit);
        Ok(due)
    }

    fn is_migrating(&self, environment: &str) -> bool {
        self.shared.migrating().contains(environment)
    }

    fn losses(&self) -> Vec<Loss> {
        self.shared.losses.list()
    }

    fn begin_backup(&self, to: &Path) -> Result<Box<dyn Backup>, StoreError> {
        Ok(Box::new(NewBackup::begin(Arc::clone(&self.shared), to)?))
    }
}

impl FactoryState {
    /// Returns an environment's database, or `None` if it was never opened.
    pub(crate) fn database_of(&self, name: &str) -> Result<Option<Database>, StoreError> {
        let Some(entry) = self.catalogue.find(name)? else {
            let context = format!("there is no environment {name}");
            return Err(StoreError::new(StoreErrorKind::Unavailable, context));
        };
        let path = self.environments.join(format!("{}.sqlite", entry.file));
        let database = Database { path, vfs: self.vfs.clone(), synchronous: self.settings.synchronous };
        Ok((!database.is_unused(entry.missing)?).then_some(database))
    }

    pub(crate) fn mark_of(&self, database: &Database) -> Result<Option<Mark>, StoreError> {
        let file = database.path.file_stem().and_then(|file| file.to_str());
        file.map_or(Ok(None), |file| self.marker_store.load(file))
    }

    pub(crate) fn writer_of(&self, file: &str) -> Arc<SharedWriter> {
        let mut writers = self.writers.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(writer) = writers.get(file).and_then(Weak::upgrade) {
            return writer;
        }
        writers.retain(|_, writer| writer.strong_count() > 0);
        let writer = Arc::default();
        writers.insert(file.to_owned(), Arc::downgrade(&writer));
        writer
    }

    /// Migrates a database. Creating an empty one is quick, and does not count as a migration.
    fn migrate(&self, name: &str, connection: &Connection, layout: Option<i64>) -> Result<(), StoreError> {
        if layout.is_some() {
            self.migrating().insert(name.to_owned());
        }
        let migrated = Schema::Environment.migrate(connection, layout);
        self.migrating().remove(name);
        migrated
    }

    fn migrating(&self) -> MutexGuard<'_, HashSet<String>> {
        self.migrating.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn recover_redo_log(&self, database: &Database, connection: &Connection) -> Result<(), StoreError> {
        let log = redo::read(&*self.files, &database.path)?;
        if planted!(RemoveLogBeforeRecovery) {
            let path = redo::path_of(&database.path);
            log_removal(&path, self.files.remove(&path));
        }
        redo::recover(connection, &log)
    }

    /// Keeps a connection open until the environment in this file is taken over.
    pub(crate) fn keep_until_reopened(&self, file: &str, connection: impl Debug + Send + 'static) {
        let mut unresolved = self.unresolved.lock().unwrap_or_else(PoisonError::into_inner);
        unresolved.insert(file.to_owned(), Box::new(connection));
        self.distrust_wal(file);
    }

    /// Records that a WAL may end in frames that are readable but not durable.
    pub(crate) fn distrust_wal(&self, file: &str) {
        self.recovered().remove(file);
    }

    /// Keeps an environment that has failed closed until its database can be written, and not only its WAL.
    fn check_recovery(&self, file: &str, connection: &Connection) -> Result<(), StoreError> {
        if !self.unresolved.lock().unwrap_or_else(PoisonError::into_inner).contains_key(file) {
            return Ok(());
        }
        match backfill::checkpoint(connection, Mode::Passive) {
            Err(error) if !is_full(&error) => Err(before_commit("checkpointing after a failure")(error)),
            _ => Ok(()),
        }
    }

    /// Makes an environment's WAL durable, the first time that this process opens it and after a failure.
    fn recover_once(&self, database: &Database, entry: &Entry) -> Result<(), StoreError> {
        if self.recovered().contains(&entry.file) {
            return Ok(());
        }
        make_rollback_durable(database, entry.missing, &*self.files)?;
        make_wal_durable(database, entry.missing, &*self.files)?;
        self.recovered().insert(entry.file.clone());
        Ok(())
    }

    fn recovered(&self) -> MutexGuard<'_, HashSet<String>> {
        self.recovered.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn open(&self) -> MutexGuard<'_, OpenStores> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl OpenStore {
    fn new(shared: &Arc<FactoryState>, name: &str) -> Self {
        let mut open = shared.open();
        *open.counts.entry(name.to_owned()).or_default() += 1;
        let has_first_cache = !std::mem::replace(&mut open.first_cache_is_taken, true);
        let settings = &shared.settings;
        let cache_kib = if has_first_cache { settings.cache_first_kib } else { settings.cache_other_kib };
        Self { shared: Arc::clone(shared), cache_kib, name: name.to_owned(), has_first_cache }
    }
}

impl Drop for OpenStore {
    fn drop(&mut self) {
        let mut open = self.shared.open();
        if self.has_first_cache {
            open.first_cache_is_taken = false;
        }
        if let Some(count) = open.counts.get_mut(&self.name) {
            *count -= 1;
            if *count == 0 {
                open.counts.remove(&self.name);
            }
        }
    }
}

/// Decides whether a missing catalogue may be created: only if no environment database exists.
fn catalogue_missing(catalogue: &Path, environments: &Path) -> Result<Missing, StoreError> {
    let mut has_databases = false;
    let context = format!("reading {}", environments.display());
    for entry in std::fs::read_dir(environments).map_err(of_file(&context))? {
        let name = entry.map_err(of_file(&context))?.file_name();
        has_databases |= Path::new(&name).extension().is_some_and(|extension| extension == "sqlite");
    }
    if !has_databases {
        return Ok(Missing::Create);
    }
    let bytes = match std::fs::metadata(catalogue) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => 0,
        found => found.map_err(of_file("reading the catalogue"))?.len(),
    };
    if bytes == 0 {
        let context = format!(
            "the catalogue {} is missing or empty, but {} contains databases: was it lost?",
            catalogue.display(),
            environments.display()
        );
        return Err(StoreError::new(StoreErrorKind::Corrupt, context));
    }
    Ok(Missing::IsLost)
}

/// Marks the first environment whose file is missing as due, so that the server reports it without waiting for a
/// request. Such an environment stays due, so many of them would crowd out the others.
fn mark_lost_as_due(catalogue: &Catalogue, environments: &Path) -> Result<(), StoreError> {
    let is_lost = |entry: Entry| {
        entry.missing == Missing::IsLost && !environments.join(format!("{}.sqlite", entry.file)).exists()
    };
    for name in catalogue.names()? {
        if catalogue.find(&name)?.is_some_and(is_lost) {
            return catalogue.note_open(&name);
        }
    }
    Ok(())
}

//! A simulated disk that can lose power, under the real SQLite. For tests only.
//!
//! SIGKILL leaves the page cache intact, so it cannot reveal a missing flush. This VFS tracks each file's
//! durable contents and its unflushed writes. A power cut keeps an arbitrary subset of those writes, sector
//! by sector and in any order. File creation and deletion are equally uncertain until flushed.
//!
//! Single writes and flushes can also fail (`fault.rs`). With one calling thread it is deterministic: the caller supplies
//! the randomness, and background checkpoints take turns with commits (`background.rs`).
//!
//! Not modelled: bad sectors, eviction from the page cache, writes that reach the disk before they are requested,
//! and flushes that falsely report success.

mod background;
mod dump;
mod fault;
mod handle;
mod image;
mod locks;
mod medium;
mod redo;
mod shared_memory;
mod vfs;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use millpond_rules::id::CommitSequence;
use millpond_store::{StoreError, StoreErrorKind};

use crate::catalogue::Catalogue;
use crate::checkpoint::Checkpointer;
use crate::connection::{Database, Missing};
use crate::factory::{FactoryState, SqliteFactory};
use crate::lineage::{Mark, Marker, MarkerStore};
use crate::recovery::WalFiles;
use crate::settings::SqliteSettings;
use crate::space::{Known, Space};

use background::Lockstep;
pub use fault::{Fault, Files, Operation};
use medium::{Failure, Medium};

/// A bug that a test can plant, to prove that it would find it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Bug {
    /// The redo log's records are dropped even if SQLite fails to commit them.
    ClearLogBeforeCommit,
    /// A failed checkpoint is neither recorded nor rewound.
    IgnoreCheckpointErrors,
    /// A commit is acknowledged although the flush of its record failed.
    IgnoreFailedLogFlush,
    /// A recovery removes the redo log as soon as it has read it.
    RemoveLogBeforeRecovery,
    /// A commit is acknowledged without a flush of its record.
    SkipLogFlush,
}

thread_local! {
    static PLANTED: Cell<Option<Bug>> = const { Cell::new(None) };
}

/// Plants a bug in this thread's stores, or removes it.
pub fn plant(bug: Option<Bug>) {
    PLANTED.set(bug);
}

pub(crate) fn planted() -> Option<Bug> {
    PLANTED.get()
}

/// An in-memory disk. Clones share the same data.
#[derive(Clone, Debug)]
pub struct Disk {
    number: u64,
    medium: Arc<Mutex<Medium>>,
}

/// A point-in-time copy of all files, without the lineage markers.
#[derive(Clone, Debug)]
pub struct Backup(BTreeMap<String, Vec<u8>>);

impl Disk {
    /// Creates an empty disk.
    ///
    /// # Errors
    /// `Unavailable` if SQLite rejects the VFS.
    pub fn new() -> Result<Self, StoreError> {
        static NEXT: AtomicU64 = AtomicU64::new(1);
        let disk = Self { number: NEXT.fetch_add(1, Ordering::Relaxed), medium: Arc::default() };
        vfs::register(disk.number, &disk.medium)
            .map_err(|code| StoreError::new(StoreErrorKind::Unavailable, format!("code {code}")))?;
        Ok(disk)
    }

    /// Opens a factory on the disk's current contents. After a power cut, the factory and its stores only
    /// return errors: drop them and open another.
    ///
    /// # Errors
    /// Any error from opening the catalogue.
    pub fn factory(&self, settings: SqliteSettings) -> Result<SqliteFactory, StoreError> {
        let catalogue = Database {
            path: format!("/{}/catalogue.sqlite", self.number).into(),
            vfs: Some(vfs::NAME.to_owned()),
            synchronous: settings.synchronous,
        };
        Ok(SqliteFactory::over(FactoryState {
            marker_store: Box::new(self.clone()),
            space: Box::new(self.clone()),
            files: Arc::new(self.clone()),
            checkpointer: Checkpointer::new(&settings, Lockstep::new(self.clone())),
            catalogue: Catalogue::open(&catalogue, Missing::Create, self)?,
            environments: format!("/{}/environments", self.number).into(),
            vfs: Some(vfs::NAME.to_owned()),
            open: Mutex::default(),
            unresolved: Mutex::default(),
            writers: Mutex::default(),
            recovered: Mutex::default(),
            migrating: Mutex::default(),
            losses: millpond_store::Losses::default(),
            _lock: None,
            settings,
        }))
    }

    /// Cuts the power and restores it. `random` decides which unflushed writes are kept, lost or torn.
    pub fn power_cut(&self, random: &mut dyn FnMut() -> u64) {
        self.medium().power_cut(random);
    }

    /// Kills the process. Existing handles then only return errors, and unflushed writes stay visible.
    pub fn kill_process(&self) {
        self.medium().close_all();
    }

    /// Makes all I/O fail after `operations` more writes, truncations, deletions and flushes, as if the power
    /// had failed during the next one. The failure lasts until [`Disk::power_cut`].
    pub fn fail_after(&self, operations: u64) {
        self.medium().operations_left = Some(operations);
    }

    /// Returns whether the failure scheduled by [`Disk::fail_after`] has begun.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.medium().operations_left == Some(0)
    }

    /// Schedules I/O errors, in place of any that are pending.
    pub fn fail(&self, fault: Fault) {
        self.medium().fault = Some(fault);
    }

    /// Makes the next `count` flushes of any file fail.
    pub fn fail_flushes(&self, count: u64) {
        self.fail(Fault { operation: Operation::Flush, files: Files::All, after: 0, times: count });
    }

    /// Cancels the pending I/O errors.
    pub fn heal(&self) {
        self.medium().fault = None;
    }

    /// Returns the number of operations that are still to fail.
    #[must_use]
    pub fn pending_errors(&self) -> u64 {
        self.medium().fault.map_or(0, |fault| fault.times)
    }

    /// Sets the capacity in bytes. `None` means unlimited.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.medium().capacity = bytes;
    }

    /// Sets how much of the capacity is reserved until the store releases it.
    pub fn set_reserve(&self, bytes: u64) {
        self.medium().reserve = bytes;
    }

    /// Returns the total size of all files.
    #[must_use]
    pub fn used_bytes(&self) -> u64 {
        self.medium().used_bytes()
    }

    /// Returns the number of writes, truncations, deletions and flushes so far.
    #[must_use]
    pub fn operations(&self) -> u64 {
        self.medium().operations
    }

    /// Copies all files as they are now.
    #[must_use]
    pub fn back_up(&self) -> Backup {
        Backup(self.medium().back_up())
    }

    /// Replaces all files with those of a backup. Existing handles then only return errors.
    pub fn restore(&self, backup: &Backup) {
        self.medium().restore(&backup.0);
    }

    /// Reads the databases of a real data directory, for [`Disk::restore`].
    #[cfg(test)]
    pub(crate) fn read_directory(&self, data: &Path) -> io::Result<Backup> {
        let mut files = BTreeMap::new();
        for folder in ["", "environments/"] {
            for entry in std::fs::read_dir(data.join(folder))? {
                let name = format!("{folder}{}", entry?.file_name().display());
                if name.ends_with(".sqlite") || name.ends_with("-wal") || name.ends_with("-redo") {
                    files.insert(format!("/{}/{name}", self.number), std::fs::read(data.join(name))?);
                }
            }
        }
        Ok(Backup(files))
    }

    fn medium(&self) -> MutexGuard<'_, Medium> {
        lock(&self.medium)
    }
}

fn lock(medium: &Mutex<Medium>) -> MutexGuard<'_, Medium> {
    medium.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Markers survive every power cut, so a lost commit shows up as a restore.
impl MarkerStore for Disk {
    fn load(&self, file: &str) -> Result<Option<Mark>, StoreError> {
        let found = self.medium().marks.get(file).cloned();
        Ok(found.map(|(lineage, commit)| Mark { lineage, commit: CommitSequence(commit) }))
    }

    fn begin(&self, file: &str, mark: &Mark) -> Result<Box<dyn Marker>, StoreError> {
        let mut marker =
            DiskMarker { disk: self.clone(), file: file.to_owned(), lineage: mark.lineage.clone() };
        marker.note(mark.commit);
        Ok(Box::new(marker))
    }
}

#[derive(Debug)]
struct DiskMarker {
    disk: Disk,
    file: String,
    lineage: String,
}

impl Marker for DiskMarker {
    fn note(&mut self, commit: CommitSequence) {
        self.disk.medium().marks.insert(self.file.clone(), (self.lineage.clone(), commit.0));
    }
}

impl WalFiles for Disk {
    fn may_exist(&self, wal: &Path) -> bool {
        self.medium().exists(&wal.to_string_lossy())
    }

    fn rewrite(&self, wal: &Path) -> io::Result<()> {
        Ok(self.medium().rewrite(&wal.to_string_lossy())?)
    }

    fn flush_directory_of(&self, file: &Path) -> io::Result<()> {
        Ok(self.medium().flush_directory_of(file)?)
    }
}

impl From<Failure> for io::Error {
    fn from(failure: Failure) -> Self {
        Self::from(match failure {
            Failure::Full => io::ErrorKind::StorageFull,
            Failure::Io => io::ErrorKind::Other,
            Failure::NotFound => io::ErrorKind::NotFound,
        })
    }
}

impl Space for Disk {
    fn give_up_reserve(&self) -> bool {
        std::mem::take(&mut self.medium().reserve) > 0
    }

    fn make_room(&self, _: u64) {
        // The store cannot read the size of simulated files, so it never requests space.
    }

    fn is_exhausted(&self, _: &Known) -> bool {
        false
    }

    fn is_low(&self, _: &Known) -> bool {
        let medium = self.medium();
        medium.capacity.is_some() && medium.reserve == 0
    }

    fn is_tight(&self, known: &Known) -> bool {
        self.is_low(known)
    }
}

//! A simulated disk that can lose power, under the real SQLite. For tests only.
//!
//! SIGKILL leaves the page cache intact, so it cannot reveal a missing flush. This VFS tracks each file's
//! durable contents and its unflushed writes. A power cut keeps an arbitrary subset of those writes, sector
//! by sector and in any order. File creation and deletion are equally uncertain until flushed.
//!
//! On one thread it is deterministic: the caller supplies the randomness, and checkpoints run on the writer.
//!
//! Not modelled: bad sectors, writes that reach the disk before they are requested, and flushes that falsely
//! report success.

mod dump;
mod handle;
mod image;
mod locks;
mod medium;
mod shared_memory;
mod vfs;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use millpond_core::id::CommitSequence;
use millpond_store::{StoreError, StoreErrorKind};

use crate::catalogue::Catalogue;
use crate::checkpoint::Checkpointer;
use crate::connection::{Database, Missing};
use crate::factory::{FactoryState, SqliteFactory};
use crate::lineage::{Mark, Marker, Witnesses};
use crate::settings::SqliteSettings;
use crate::space::{Known, Space};

use medium::Medium;

/// A disk in memory. A clone is another handle to the same.
#[derive(Clone, Debug)]
pub struct Disk {
    number: u64,
    medium: Arc<Mutex<Medium>>,
}

/// All files at one moment; marks of lineages are not among them.
#[derive(Clone, Debug)]
pub struct Backup(BTreeMap<String, Vec<u8>>);

impl Disk {
    /// An empty disk.
    ///
    /// # Errors
    /// `Unavailable`: SQLite takes no file layer.
    pub fn new() -> Result<Self, StoreError> {
        static NEXT: AtomicU64 = AtomicU64::new(1);
        let disk = Self { number: NEXT.fetch_add(1, Ordering::Relaxed), medium: Arc::default() };
        vfs::register(disk.number, &disk.medium)
            .map_err(|code| StoreError::new(StoreErrorKind::Unavailable, format!("code {code}")))?;
        Ok(disk)
    }

    /// A factory over what the disk holds now. After a power cut everything that came of it only fails: drop it and
    /// ask for another one.
    ///
    /// # Errors
    /// Those of opening the catalogue.
    pub fn factory(&self, settings: SqliteSettings) -> Result<SqliteFactory, StoreError> {
        let catalogue = Database {
            path: format!("/{}/catalogue.sqlite", self.number).into(),
            vfs: Some(vfs::NAME.to_owned()),
            synchronous: settings.synchronous,
        };
        Ok(SqliteFactory::over(FactoryState {
            witnesses: Box::new(self.clone()),
            space: Box::new(self.clone()),
            checkpointer: Checkpointer::inline(&settings),
            catalogue: Catalogue::open(&catalogue, Missing::Create)?,
            environments: format!("/{}/environments", self.number).into(),
            vfs: Some(vfs::NAME.to_owned()),
            open: Mutex::default(),
            unresolved: Mutex::default(),
            _lock: None,
            settings,
        }))
    }

    /// Cuts the power and turns it on again. What was not flushed is kept, lost or torn as `random` says.
    pub fn power_cut(&self, random: &mut dyn FnMut() -> u64) {
        self.medium().power_cut(random);
    }

    /// Everything fails after so many further writes, truncations, deletions and flushes, as if the power had gone in
    /// the middle of the next one; until [`Disk::power_cut`].
    pub fn fail_after(&self, operations: u64) {
        self.medium().operations_left = Some(operations);
    }

    /// Whether the power that [`Disk::fail_after`] takes away is gone.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.medium().operations_left == Some(0)
    }

    /// The next flushes fail, so many of them. What they should have flushed is durable or not, and a later flush
    /// does not make up for it, as on Linux.
    pub fn fail_flushes(&self, count: u64) {
        self.medium().failing_flushes = count;
    }

    /// So many flushes are still to fail.
    #[must_use]
    pub fn failing_flushes(&self) -> u64 {
        self.medium().failing_flushes
    }

    /// Room for files, in bytes; `None`: any.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.medium().capacity = bytes;
    }

    /// Bytes of capacity that are held back until the store gives them up.
    pub fn set_reserve(&self, bytes: u64) {
        self.medium().reserve = bytes;
    }

    /// Bytes of all files.
    #[must_use]
    pub fn used_bytes(&self) -> u64 {
        self.medium().used_bytes()
    }

    /// Writes, truncations, deletions and flushes so far.
    #[must_use]
    pub fn operations(&self) -> u64 {
        self.medium().operations
    }

    /// Copies all files as they are now.
    #[must_use]
    pub fn back_up(&self) -> Backup {
        Backup(self.medium().back_up())
    }

    /// Puts the files of a backup in place of those that are there. Handles of before only fail.
    pub fn restore(&self, backup: &Backup) {
        self.medium().restore(&backup.0);
    }

    /// Reads the databases of a real data directory, for [`Disk::restore`].
    #[cfg(test)]
    pub(crate) fn read_directory(&self, data: &std::path::Path) -> std::io::Result<Backup> {
        let mut files = BTreeMap::new();
        for folder in ["", "environments/"] {
            for entry in std::fs::read_dir(data.join(folder))? {
                let name = format!("{folder}{}", entry?.file_name().display());
                if name.ends_with(".sqlite") || name.ends_with("-wal") {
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

/// Marks outlive every cut, so that a lost commit shows as a restore.
impl Witnesses for Disk {
    fn load(&self, file: &str) -> Option<Mark> {
        let medium = self.medium();
        let (lineage, commit) = medium.marks.get(file)?;
        Some(Mark { lineage: lineage.clone(), commit: CommitSequence(*commit) })
    }

    fn begin(&self, file: &str, mark: &Mark) -> Result<Box<dyn Marker>, StoreError> {
        let marker = DiskMarker { disk: self.clone(), file: file.to_owned(), lineage: mark.lineage.clone() };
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
    fn note(&self, commit: CommitSequence) {
        self.disk.medium().marks.insert(self.file.clone(), (self.lineage.clone(), commit.0));
    }
}

impl Space for Disk {
    fn give_up_reserve(&self) -> bool {
        std::mem::take(&mut self.medium().reserve) > 0
    }

    fn make_room(&self, _: u64) {
        // Its files have no size that the store can read, so the store never asks for any.
    }

    fn is_exhausted(&self, _: &Known) -> bool {
        false
    }

    fn is_low(&self, _: &Known) -> bool {
        let medium = self.medium();
        medium.capacity.is_some() && medium.reserve == 0
    }

    fn is_tight(&self, _: &Known) -> bool {
        false
    }
}

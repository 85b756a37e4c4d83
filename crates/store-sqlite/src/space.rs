//! Disk space management. Low space stops sends, and exhausted space stops everything else that adds data.
//!
//! Deleting rows also needs space, which another process may have taken. A reserve file provides it. It is released in
//! parts, each when a write has failed, so that the other process cannot take all of it too.

use std::fs::{self, File, Metadata};
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use millpond_store::{StoreError, StoreErrorKind};
use rustix::fs::{FallocateFlags, fallocate, statvfs};
use rustix::io::Errno;

use crate::settings::SqliteSettings;

/// The number of parts in which the reserve is released.
const RESERVE_PARTS: u64 = 8;

/// The store's view of disk space.
pub(crate) trait Space: Send + Sync + std::fmt::Debug {
    /// Releases a part of the reserve. Returns `false` if none is left.
    fn give_up_reserve(&self) -> bool;
    /// Releases enough of the reserve to make this many bytes free, provided that part of the reserve remains.
    fn make_room(&self, bytes: u64);
    /// Returns whether the remaining space is needed for deletions.
    fn is_exhausted(&self, known: &Known) -> bool;
    /// Returns whether space is low or the reserve has been released. Replenishes the reserve if there is space.
    fn is_low(&self, known: &Known) -> bool;
    /// Returns whether the WAL should release its space before it is used again.
    fn is_tight(&self, known: &Known) -> bool;
}

/// Retries a write that fails on a full disk, releasing more of the reserve each time.
pub(crate) fn with_reserve<T>(
    space: &dyn Space,
    mut write: impl FnMut() -> Result<T, StoreError>,
) -> Result<T, StoreError> {
    loop {
        match write() {
            Err(error) if error.kind == StoreErrorKind::Full && space.give_up_reserve() => {}
            result => return result,
        }
    }
}

/// Adjustments to the free space that the file system reports.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Known {
    /// The size of the WAL file. This space is reused or released when the WAL resets.
    pub(crate) log_bytes: u64,
    /// The bytes by which the database will grow at the next checkpoint.
    pub(crate) owed_bytes: u64,
    /// Bytes of free pages inside the database. New messages reuse them until they are released.
    pub(crate) reusable_bytes: u64,
}

/// A reserve file, and the free space of its file system.
#[derive(Debug)]
pub(crate) struct FileSpace {
    directory: PathBuf,
    reserve_bytes: u64,
    low_bytes: u64,
    low_permille: u64,
    /// The space that the reserve file holds, locked while it changes.
    held_bytes: Mutex<u64>,
    /// Whether the last attempt to create the reserve failed, so that the failure is logged once.
    has_failed: AtomicBool,
}

impl FileSpace {
    pub(crate) fn new(directory: PathBuf, settings: &SqliteSettings) -> Self {
        let space = Self {
            directory,
            reserve_bytes: settings.reserve_bytes,
            low_bytes: settings.space_low_bytes,
            low_permille: u64::from(settings.space_low_permille),
            held_bytes: Mutex::new(0),
            has_failed: AtomicBool::new(false),
        };
        let existing = fs::metadata(space.path()).map_or(0, |found| allocated_bytes(&found));
        // What is left of a reserve is kept: the disk may still be full.
        let mut held = space.held();
        *held = if existing > space.reserve_bytes { space.shrink_to(space.reserve_bytes) } else { existing };
        space.replenish(&mut held, &Known::default());
        drop(held);
        space
    }

    fn path(&self) -> PathBuf {
        self.directory.join("reserve")
    }

    /// Returns the free space and the required minimum in bytes, or `None` if the file system does not report them.
    fn room(&self) -> Option<(u64, u64)> {
        let found = statvfs(&self.directory).ok()?;
        let part = found.f_blocks.saturating_mul(found.f_frsize) / 1_000 * self.low_permille;
        Some((found.f_bavail.saturating_mul(found.f_frsize), part.max(self.low_bytes)))
    }

    /// Returns whether free space would be below the minimum after using `wanted` bytes.
    fn is_short(&self, known: &Known, wanted: u64) -> bool {
        self.room().is_some_and(|(free, least)| known.lacks(free, least, wanted))
    }

    fn held(&self) -> MutexGuard<'_, u64> {
        self.held_bytes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn part_bytes(&self) -> u64 {
        self.reserve_bytes.div_ceil(RESERVE_PARTS)
    }

    /// Grows the reserve to its full size, if that leaves enough free space.
    fn replenish(&self, held: &mut u64, known: &Known) {
        if *held == self.reserve_bytes || self.is_short(known, self.reserve_bytes - *held) {
            return;
        }
        let file = File::options().write(true).create(true).truncate(false).open(self.path());
        let created = file.and_then(|file| allocate(file, self.reserve_bytes));
        let had_failed = self.has_failed.swap(created.is_err(), Ordering::Relaxed);
        *held = if created.is_ok() { self.reserve_bytes } else { self.shrink_to(*held) };
        if let (Err(error), false) = (created, had_failed) {
            tracing::error!(%error, path = %self.path().display(), "cannot create the reserve file; sends are rejected until it exists");
        }
    }

    /// Truncates the reserve, or else removes it. Returns its new size.
    fn shrink_to(&self, bytes: u64) -> u64 {
        let truncate = || File::options().write(true).open(self.path())?.set_len(bytes);
        if bytes > 0 && truncate().is_ok() {
            return bytes;
        }
        // It may not exist. If it cannot be changed, `replenish` logs that.
        let _: io::Result<()> = fs::remove_file(self.path());
        0
    }
}

impl Known {
    /// Returns whether less than `least` remains of `free` once `wanted` bytes are taken. Free pages of the database count
    /// for at most half of it: the log has to grow on the file system.
    fn lacks(&self, free: u64, least: u64, wanted: u64) -> bool {
        let free = free.saturating_add(self.log_bytes).saturating_sub(self.owed_bytes);
        free < (least / 2).saturating_add(wanted)
            || free.saturating_add(self.reusable_bytes) < least.saturating_add(wanted)
    }
}

/// Returns the space that removing a file would free, which is less than its size if it is sparse.
fn allocated_bytes(file: &Metadata) -> u64 {
    file.len().min(file.blocks().saturating_mul(512))
}

/// Gives a file real blocks.
fn allocate(file: File, bytes: u64) -> io::Result<()> {
    match fallocate(&file, FallocateFlags::empty(), 0, bytes) {
        Ok(()) | Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL) => fill_if_sparse(file, bytes),
        Err(error) => Err(error.into()),
    }
}

/// Writes bytes that do not compress. NFS 3 does not support `fallocate`, and on ZFS it only sets the file's size.
fn fill_if_sparse(mut file: File, bytes: u64) -> io::Result<()> {
    if allocated_bytes(&file.metadata()?) >= bytes {
        return Ok(());
    }
    let mut block = vec![0; 1 << 20];
    for _ in 0..bytes.div_ceil(block.len() as u64) {
        fastrand::fill(&mut block);
        file.write_all(&block)?;
    }
    file.set_len(bytes)?;
    file.sync_all()
}

impl Space for FileSpace {
    fn give_up_reserve(&self) -> bool {
        let mut held = self.held();
        let had = *held;
        *held = self.shrink_to(had.saturating_sub(self.part_bytes()));
        had > 0
    }

    fn make_room(&self, bytes: u64) {
        let mut held = self.held();
        let missing = self.room().map_or(0, |(free, _)| bytes.saturating_sub(free));
        if missing > 0 && missing.saturating_add(self.part_bytes()) <= *held {
            *held = self.shrink_to(*held - missing);
        }
    }

    fn is_exhausted(&self, known: &Known) -> bool {
        self.room().is_some_and(|(free, _)| known.lacks(free, self.low_bytes / 2, 0))
    }

    fn is_low(&self, known: &Known) -> bool {
        let mut held = self.held();
        self.replenish(&mut held, known);
        *held < self.reserve_bytes || self.is_short(known, 0)
    }

    fn is_tight(&self, known: &Known) -> bool {
        self.room().is_some_and(|(free, least)| free < least.saturating_add(known.owed_bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn space(directory: &tempfile::TempDir, low_bytes: u64) -> FileSpace {
        let settings = SqliteSettings {
            reserve_bytes: 1 << 20,
            space_low_bytes: low_bytes,
            space_low_permille: 0,
            ..SqliteSettings::default()
        };
        FileSpace::new(directory.path().to_owned(), &settings)
    }

    #[test]
    fn the_reserve_is_allocated_released_in_parts_and_replenished() {
        let directory = tempfile::tempdir().expect("a directory can be made");
        let space = space(&directory, 0);
        let blocks = || fs::metadata(directory.path().join("reserve")).map(|found| found.blocks() * 512);
        assert!(blocks().expect("it is there") >= 1 << 20);
        assert!(!space.is_low(&Known::default()));
        for left in (1..RESERVE_PARTS).rev() {
            assert!(space.give_up_reserve());
            assert_eq!(fs::metadata(space.path()).map(|found| found.len()).ok(), Some(left << 17));
        }
        assert!(space.give_up_reserve());
        assert!(blocks().is_err());
        assert!(!space.give_up_reserve(), "nothing is left");
        assert!(!space.is_low(&Known::default()), "there is room, so it is made again");
        assert!(blocks().expect("it is there again") >= 1 << 20);
    }

    #[test]
    fn without_free_space_no_reserve_is_created_and_space_is_low() {
        let directory = tempfile::tempdir().expect("a directory can be made");
        let space = space(&directory, u64::MAX / 2);
        assert!(space.is_low(&Known::default()));
        assert!(!space.give_up_reserve());
        assert!(!directory.path().join("reserve").exists());
    }

    #[test]
    fn the_rest_of_a_reserve_survives_a_restart_on_a_full_disk() {
        let directory = tempfile::tempdir().expect("a directory can be made");
        assert!(space(&directory, 0).give_up_reserve());
        let restarted = space(&directory, u64::MAX / 2);
        assert!(restarted.is_exhausted(&Known::default()));
        assert_eq!((0..RESERVE_PARTS).filter(|_| restarted.give_up_reserve()).count(), 7);
    }

    #[test]
    fn a_reserve_of_another_size_is_recreated() {
        let directory = tempfile::tempdir().expect("a directory can be made");
        fs::write(directory.path().join("reserve"), "short").expect("it is written");
        assert!(!space(&directory, 0).is_low(&Known::default()));
        assert_eq!(
            fs::metadata(directory.path().join("reserve")).map(|found| found.len()).ok(),
            Some(1 << 20)
        );
    }

    #[test]
    fn a_sparse_reserve_holds_no_space_and_is_filled() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("reserve");
        let sparse = || {
            let file = File::create(&path).unwrap();
            file.set_len(1 << 20).unwrap();
            file
        };
        let is_allocated = || fs::metadata(&path).unwrap().blocks() * 512 >= 1 << 20;
        sparse();
        assert!(!space(&directory, u64::MAX / 2).give_up_reserve(), "it has nothing to release");
        sparse();
        assert!(!space(&directory, 0).is_low(&Known::default()) && is_allocated());
        // As after `fallocate` on ZFS.
        fill_if_sparse(sparse(), 1 << 20).unwrap();
        assert!(is_allocated());
    }

    #[test]
    fn free_pages_count_for_half_the_minimum_and_a_pending_checkpoint_uses_space() {
        let directory = tempfile::tempdir().expect("a directory can be made");
        let free = space(&directory, 0).room().expect("it says").0;
        // Other tests use the same file system.
        let slack = free / 8;
        let low = |low_bytes: u64, owed_bytes: u64, reusable_bytes: u64| {
            space(&directory, low_bytes).is_short(&Known { log_bytes: 0, owed_bytes, reusable_bytes }, 0)
        };
        assert!(!low(free - slack, 0, 0) && low(free - slack, 2 * slack, 0));
        assert!(low(free + slack, 0, 0) && !low(free + slack, 0, 2 * slack));
        assert!(low(2 * free + 2 * slack, 0, 8 * free), "too little is left for the log");
    }
}

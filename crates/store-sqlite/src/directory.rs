//! The data directory's format marker and process lock.
//!
//! Deleting a running server's `lock` file lets a second server start. The two then fence each other: no data
//! is lost, but both keep failing.

use std::ffi::OsString;
use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::Write as _;
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _};
use std::path::Path;

use millpond_store::{FINDER_FILE, StoreCause, StoreError, StoreErrorKind};

use crate::connection::sync_directory;
use crate::error::of_file;
use crate::migrate::APPLICATION_ID;

/// The contents of the file `format`. Increment the number when the directory layout changes.
const FORMAT: &str = "millpond data directory, sqlite, layout 1\n";

/// Entries allowed in a directory that is not initialized yet: leftovers of an interrupted creation, a new
/// file system's `lost+found`, backups that were kept when damaged data was removed, and the Finder's file.
const HARMLESS: [&str; 5] = [FINDER_FILE, "backups", "format.new", "lock", "lost+found"];

/// Subdirectories created before `format`. If empty, they are also leftovers of an interrupted creation.
const FOLDERS: [&str; 2] = ["environments", "lineage"];

/// The offset of `application_id` in the header of a SQLite database.
const APPLICATION_ID_OFFSET: u64 = 68;

/// Returns whether a directory has Millpond's catalogue. That makes it a data directory even without its other files,
/// which tools such as Litestream do not restore.
///
/// The calling process must not have the directory open, because reading the catalogue drops SQLite's locks on it.
#[must_use]
pub fn has_catalogue(path: &Path) -> bool {
    let mut id = [0; 4];
    let catalogue = File::open(path.join("catalogue.sqlite"));
    if catalogue.and_then(|file| file.read_exact_at(&mut id, APPLICATION_ID_OFFSET)).is_err() {
        return false;
    }
    match i64::from(u32::from_be_bytes(id)) {
        // Until the first checkpoint, the ID is only in the WAL.
        0 => path.join("catalogue.sqlite-wal").exists() && path.join("environments").is_dir(),
        id => id == APPLICATION_ID,
    }
}

/// Returns whether a data directory has this version's layout, so that opening it migrates nothing.
///
/// # Errors
/// If its catalogue cannot be read, or has a layout that this version cannot open.
pub fn has_current_layout(path: &Path) -> Result<bool, StoreError> {
    let path = path.join("catalogue.sqlite");
    let flags = rusqlite::OpenFlags::SQLITE_OPEN_READ_ONLY;
    let catalogue =
        rusqlite::Connection::open_with_flags(&path, flags).map_err(crate::error::opening(&path))?;
    Ok(crate::migrate::layout_if_any(&catalogue, &path)? == Some(crate::migrate::LAYOUT))
}

/// Creates a directory that only its owner can access, because it will hold messages and signing secrets. An
/// existing directory is left unchanged.
pub(crate) fn create_private(path: &Path) -> std::io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Locks a data directory for this process, creating it if necessary. Dropping the file releases the lock.
pub(crate) fn take(path: &Path) -> Result<File, StoreError> {
    let context = |what: &str| format!("{what} {}", path.display());
    create_private(path).map_err(of_file(context("creating the data directory")))?;
    let has_format = path.join("format").try_exists().map_err(of_file(context("reading")))?;
    if !has_format && !has_catalogue(path) {
        refuse_foreign(path)?;
    }
    let lock = lock(path)?;
    if !has_format {
        create(path).map_err(of_file(context("creating the data directory")))?;
    }
    let format =
        fs::read_to_string(path.join("format")).map_err(of_file(context("reading the format of")))?;
    if format != FORMAT {
        let context = format!("{} has an unsupported format: {:?}", path.display(), format.trim_end());
        return Err(StoreError::new(StoreErrorKind::Corrupt, context));
    }
    fs::create_dir_all(path.join("lineage")).map_err(of_file(context("creating `lineage` in")))?;
    Ok(lock)
}

/// Locks a data directory that must already exist.
pub(crate) fn take_existing(path: &Path) -> Result<File, StoreError> {
    if path.join("format").exists() || has_catalogue(path) {
        return take(path);
    }
    let context = format!("{} is not a Millpond data directory", path.display());
    Err(StoreError::new(StoreErrorKind::Unavailable, context))
}

/// Returns an entry that keeps a directory from becoming a data directory, if it has one.
///
/// # Errors
/// The directory cannot be read.
pub fn foreign_entry(path: &Path) -> std::io::Result<Option<OsString>> {
    for name in names_in(path)? {
        let inner = path.join(&name);
        let is_unfinished = FOLDERS.iter().any(|folder| name == *folder)
            && inner.is_dir()
            && names_in(&inner)?.iter().all(|name| name == FINDER_FILE);
        if !is_unfinished && !HARMLESS.iter().any(|harmless| name == *harmless) {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

fn names_in(path: &Path) -> std::io::Result<Vec<OsString>> {
    fs::read_dir(path)?.map(|entry| Ok(entry?.file_name())).collect()
}

fn refuse_foreign(path: &Path) -> Result<(), StoreError> {
    let found = foreign_entry(path).map_err(of_file(format!("reading {}", path.display())))?;
    let Some(name) = found else { return Ok(()) };
    let lacking = if name == "environments" { ", but no catalogue.sqlite" } else { "" };
    let context = format!(
        "{} is not a Millpond data directory and not empty: it contains {}{lacking}",
        path.display(),
        name.to_string_lossy()
    );
    Err(StoreError::new(StoreErrorKind::Corrupt, context))
}

fn lock(path: &Path) -> Result<File, StoreError> {
    let context = format!("locking {}", path.display());
    let file = File::create(path.join("lock")).map_err(of_file(&context))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::Error(error)) => Err(of_file(&context)(error)),
        Err(TryLockError::WouldBlock) => {
            let context = format!("another process serves {}", path.display());
            Err(StoreError::new(StoreErrorKind::Unavailable, context).with_cause(StoreCause::InUse))
        }
    }
}

fn create(path: &Path) -> std::io::Result<()> {
    for folder in FOLDERS {
        fs::create_dir_all(path.join(folder))?;
    }
    let mut file = File::create(path.join("format.new"))?;
    file.write_all(FORMAT.as_bytes())?;
    file.sync_all()?;
    sync_directory(path)?;
    fs::rename(path.join("format.new"), path.join("format"))?;
    sync_directory(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(path: &Path) -> String {
        take(path).expect_err("it is refused").to_string()
    }

    #[test]
    fn one_process_at_a_time() {
        let directory = tempfile::tempdir().expect("a directory can be made");
        let path = directory.path().join("deep").join("data");
        let first = take(&path).expect("it is made");
        assert_eq!(refused(&path), format!("another process serves {}: unavailable", path.display()));
        drop(first);
        take(&path).expect("it is free again");
    }

    #[test]
    fn foreign_and_newer_directories_are_rejected_untouched() {
        let directory = tempfile::tempdir().expect("a directory can be made");
        fs::write(directory.path().join("thesis.doc"), "").expect("it is written");
        assert!(refused(directory.path()).contains("not empty: it contains thesis.doc"));
        assert_eq!(fs::read_dir(directory.path()).expect("it is read").count(), 1, "nothing was made");

        let directory = tempfile::tempdir().expect("a directory can be made");
        fs::write(directory.path().join("format"), "millpond data directory, sqlite, layout 2\n")
            .expect("ok");
        assert!(refused(directory.path()).contains("has an unsupported format"));
    }

    #[test]
    fn an_interrupted_creation_is_completed() {
        type Step = fn(&Path) -> std::io::Result<()>;
        let steps: [Step; 8] = [
            |path| fs::write(path.join(".DS_Store"), ""),
            |path| fs::create_dir_all(path.join("backups/kept")),
            |path| fs::create_dir(path.join("lost+found")),
            |path| fs::write(path.join("lock"), ""),
            |path| fs::create_dir(path.join("environments")),
            |path| fs::write(path.join("environments/.DS_Store"), ""),
            |path| fs::create_dir(path.join("lineage")),
            |path| fs::write(path.join("format.new"), &FORMAT[..9]),
        ];
        for count in 0..=steps.len() {
            let directory = tempfile::tempdir().expect("a directory can be made");
            for step in &steps[..count] {
                step(directory.path()).expect("the step works");
            }
            take(directory.path()).expect("it is made");
            let format = fs::read_to_string(directory.path().join("format"));
            assert_eq!(format.expect("it is there"), FORMAT, "after {count} steps");
            assert!(FOLDERS.iter().all(|folder| directory.path().join(folder).is_dir()));
        }
    }

    #[test]
    fn non_empty_subdirectories_with_the_same_names_are_foreign() {
        for folder in FOLDERS {
            let directory = tempfile::tempdir().expect("a directory can be made");
            fs::create_dir(directory.path().join(folder)).expect("it is made");
            fs::write(directory.path().join(folder).join("thesis.doc"), "").expect("it is written");
            assert!(refused(directory.path()).contains(&format!("not empty: it contains {folder}")));
        }
        let directory = tempfile::tempdir().expect("a directory can be made");
        fs::write(directory.path().join("lineage"), "").expect("it is written");
        assert!(refused(directory.path()).contains("not empty: it contains lineage"));
    }
}

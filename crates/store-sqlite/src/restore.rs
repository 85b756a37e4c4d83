//! Restores environments from a backup into a data directory.
//!
//! Each database is copied to a new file name, verified and migrated. One catalogue commit then switches all of them, so a
//! failed restore changes nothing. Leases in the copies are marked void even though the new files have no lineage marks,
//! because a server may be configured to assume a restart.
//!
//! An interrupted restore can leave unreferenced files in `environments`.

use std::collections::HashSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use millpond_rules::id::{Incarnation, LeaseGeneration};
use millpond_store::{AccessKey, BackedUp, StoreError, StoreErrorKind};
use rusqlite::{Connection, OpenFlags, params};

use crate::SqliteFactory;
use crate::backup::{Entry, Manifest, check, digest, manifest, open_copy};
use crate::connection::{set, sync_directory};
use crate::error::{before_commit, log_removal, of_file};

/// A backup and its manifest.
#[derive(Debug)]
pub struct SqliteBackup {
    pub(crate) directory: PathBuf,
    pub(crate) manifest: Manifest,
    /// The IDs of the keys whose current state has been read from a data directory.
    pub(crate) checked_keys: HashSet<String>,
    restores_all_keys: bool,
}

impl SqliteBackup {
    /// Reads a backup's manifest. The databases are verified when they are restored.
    ///
    /// # Errors
    /// `Unavailable` if it cannot be read; `Corrupt` if it is not a backup or its version is unsupported.
    pub fn open(directory: &Path) -> Result<Self, StoreError> {
        let (manifest, checked_keys) = (manifest(directory)?, HashSet::new());
        Ok(Self { directory: directory.to_owned(), manifest, checked_keys, restores_all_keys: false })
    }

    /// Makes a restore add every access key, including those for an org, a project or the whole server.
    pub fn include_all_keys(&mut self) {
        self.restores_all_keys = true;
    }

    /// Returns the environments in the backup.
    pub fn environments(&self) -> impl Iterator<Item = &BackedUp> {
        self.manifest.entries.iter().map(|entry| &entry.of)
    }

    /// Returns the keys that a restore of these environments adds.
    pub(crate) fn keys_for(&self, environments: &[String]) -> impl Iterator<Item = &AccessKey> {
        self.manifest
            .access_keys
            .iter()
            .filter(|key| self.restores_all_keys || environments.contains(&key.parent))
    }

    /// Opens an environment's database after verifying it against the manifest.
    pub(crate) fn open_checked(&self, environment: &str) -> Result<Connection, StoreError> {
        let entry = self.entry(environment)?;
        let path = self.directory.join(&entry.file);
        open_checked(&path, &path, entry, OpenFlags::SQLITE_OPEN_READ_ONLY)
    }

    fn entry(&self, environment: &str) -> Result<&Entry, StoreError> {
        self.manifest.entries.iter().find(|entry| entry.of.environment == environment).ok_or_else(|| {
            let context = format!("{} does not hold {environment}", self.directory.display());
            StoreError::new(StoreErrorKind::Unavailable, context)
        })
    }
}

impl SqliteFactory {
    /// Restores environments from a backup atomically, replacing any with the same names. Their next
    /// incarnations are higher than `after`. Calls `done` after each one is copied.
    ///
    /// Adds the access keys that are bound to these environments, or all after [`SqliteBackup::include_all_keys`].
    /// A key that is revoked in either place stays revoked.
    ///
    /// # Errors
    /// `Unavailable` if the backup cannot be read or lacks one of the environments; `Corrupt` if it is
    /// damaged; `Full`.
    pub fn restore(
        &self,
        backup: &SqliteBackup,
        environments: &[String],
        after: Incarnation,
        mut done: impl FnMut(&BackedUp),
    ) -> Result<(), StoreError> {
        let mut new = NewFiles { directory: self.shared().environments.clone(), files: Vec::new() };
        for name in environments {
            let entry = backup.entry(name)?;
            let file = self.shared().catalogue.random_file_name()?;
            let path = new.add(&file);
            put(&backup.directory.join(&entry.file), &path, entry, after)?;
            done(&entry.of);
        }
        sync_directory(&new.directory).map_err(of_file("flushing the directory"))?;
        let files = std::mem::take(&mut new.files);
        let named: Vec<(&str, &str)> =
            environments.iter().map(String::as_str).zip(files.iter().map(String::as_str)).collect();
        let keys = backup.keys_for(environments);
        for file in self.shared().catalogue.replace(&named, &keys.collect::<Vec<_>>())? {
            self.remove_files(&file);
        }
        Ok(())
    }
}

/// Databases that the catalogue does not refer to yet. Dropping this removes them.
struct NewFiles {
    directory: PathBuf,
    files: Vec<String>,
}

impl NewFiles {
    fn add(&mut self, file: &str) -> PathBuf {
        self.files.push(file.to_owned());
        self.directory.join(format!("{file}.sqlite"))
    }
}

impl Drop for NewFiles {
    fn drop(&mut self) {
        for file in &self.files {
            let path = self.directory.join(format!("{file}.sqlite"));
            log_removal(&path, fs::remove_file(&path));
        }
    }
}

/// Opens a database, or a copy of it, after verifying it against the manifest. `named` is the path used in errors.
fn open_checked(
    path: &Path,
    named: &Path,
    entry: &Entry,
    flags: OpenFlags,
) -> Result<Connection, StoreError> {
    let damaged = |what: &str| {
        let context = format!("{} is not what was backed up: {what}", named.display());
        StoreError::new(StoreErrorKind::Corrupt, context)
    };
    if digest(path)? != (entry.sha256.clone(), entry.of.bytes) {
        return Err(damaged("its SHA-256 is another"));
    }
    let connection = open_copy(path, flags)?;
    // The manifest's row counts predate any migration, so only the commit can be compared.
    if check(&connection, named)?.0 != entry.of.commit {
        return Err(damaged("its last commit differs"));
    }
    Ok(connection)
}

/// Copies one database, verifies it against the manifest and marks it as restored.
fn put(from: &Path, to: &Path, entry: &Entry, after: Incarnation) -> Result<(), StoreError> {
    fs::copy(from, to).map_err(of_file(format!("copying {} to {}", from.display(), to.display())))?;
    let connection = open_checked(to, from, entry, OpenFlags::SQLITE_OPEN_READ_WRITE)?;
    let change = || {
        set(&connection, "synchronous", "full")?;
        let sql = "update environment set lineage = lower(hex(randomblob(16))), leases_void_below = ?1, \
                   incarnation = max(incarnation, ?2)";
        let void_below = LeaseGeneration::HIGHEST.0.cast_signed();
        connection.execute(sql, params![void_below, after.0.cast_signed()])
    };
    change().map_err(before_commit("marking a restored copy"))?;
    connection.close().map_err(|(_, error)| before_commit("closing a restored copy")(error))?;
    File::open(to).and_then(|file| file.sync_all()).map_err(of_file(format!("flushing {}", to.display())))
}

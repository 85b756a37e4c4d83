//! Finds the access keys that were revoked after a backup was taken.
//!
//! A revocation is final, so any copy of the keys may contribute one. Only a data directory can show that a key has not
//! been revoked, since any backup may be out of date.

use std::path::Path;

use millpond_store::{AccessKey, StoreError};
use rusqlite::{Connection, OpenFlags};

use crate::SqliteBackup;
use crate::backup::{MANIFEST, manifest};
use crate::catalogue::read_access_keys;
use crate::error::opening;

impl SqliteBackup {
    /// Imports the revocations from another backup or from a data directory, whose server may be running.
    ///
    /// # Errors
    /// `Unavailable` or `Corrupt` if it cannot be read.
    pub fn add_revocations_from(&mut self, directory: &Path) -> Result<(), StoreError> {
        let is_backup = directory.join(MANIFEST).exists();
        let others = if is_backup { manifest(directory)?.access_keys } else { keys_of(directory)? };
        for other in others {
            let Some(key) = self.manifest.access_keys.iter_mut().find(|key| key.id == other.id) else {
                continue;
            };
            key.revoked_at_ms = key.revoked_at_ms.or(other.revoked_at_ms);
            if !is_backup {
                self.checked_keys.insert(other.id);
            }
        }
        Ok(())
    }

    /// Imports the revocations from the data directory that was backed up and from the backups next to this
    /// one. Any of them may have been lost, which [`SqliteBackup::unchecked_keys`] then shows.
    pub fn find_revocations(&mut self) {
        if self.manifest.access_keys.is_empty() {
            return;
        }
        let parent = self.directory.join("..");
        let siblings = std::fs::read_dir(&parent).into_iter().flatten().flatten().map(|entry| entry.path());
        let backups = siblings.filter(|path| path.join(MANIFEST).exists());
        // By default, backups are two levels below their data directory, which may have been moved since.
        let sources = self.manifest.data_dir.clone().into_iter().chain([parent.join("..")]);
        for directory in sources.chain(backups) {
            let _: Result<(), StoreError> = self.add_revocations_from(&directory);
        }
    }

    /// Returns the unrevoked keys that a restore of `environments` would add although no data directory vouches for
    /// them. `known` are the keys of the destination.
    #[must_use]
    pub fn unchecked_keys(&self, environments: &[String], known: &[AccessKey]) -> Vec<AccessKey> {
        let is_checked =
            |id: &String| self.checked_keys.contains(id) || known.iter().any(|key| key.id == *id);
        let keys =
            self.keys_for(environments).filter(|key| key.revoked_at_ms.is_none() && !is_checked(&key.id));
        keys.cloned().collect()
    }

    /// Makes a restore add these keys as revoked.
    pub fn revoke_keys(&mut self, keys: &[AccessKey], now_ms: i64) {
        for own in self.manifest.access_keys.iter_mut().filter(|own| keys.iter().any(|key| key.id == own.id))
        {
            own.revoked_at_ms.get_or_insert(now_ms);
        }
    }
}

fn keys_of(data_dir: &Path) -> Result<Vec<AccessKey>, StoreError> {
    let path = data_dir.join("catalogue.sqlite");
    let connection = Connection::open_with_flags(&path, OpenFlags::SQLITE_OPEN_READ_ONLY);
    read_access_keys(&connection.map_err(opening(&path))?)
}

//! The interface for writing backups. Environments are copied one by one, then published together atomically.

use std::path::PathBuf;

use millpond_rules::id::CommitSequence;

use crate::{RowCounts, StoreError};

/// The progress of one environment's copy.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CopyProgress {
    /// The total number of pages as of the last step.
    pub pages: u64,
    /// The number of pages still to copy; 0 when the copy is complete.
    pub pages_left: u64,
}

/// An environment in a backup.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BackedUp {
    /// The environment's name.
    pub environment: String,
    /// The last commit included.
    pub commit: CommitSequence,
    /// Rows of each kind.
    pub counts: RowCounts,
    /// The size of the copy in bytes.
    pub bytes: u64,
}

/// A backup in progress. Dropping it before [`Backup::finish`] removes its files.
pub trait Backup: Send {
    /// Returns the names of all the backend's environments, sorted.
    ///
    /// # Errors
    /// `Unavailable`.
    fn environments(&self) -> Result<Vec<String>, StoreError>;

    /// Returns the path to write the next copy to before calling [`Backup::add`].
    fn next_file(&self) -> PathBuf;

    /// Copies a closed environment to [`Backup::next_file`].
    ///
    /// # Errors
    /// `Unavailable` (also if the environment does not exist), `Full`, `Corrupt`.
    fn copy_closed(
        &mut self,
        environment: &str,
        progress: &mut dyn FnMut(CopyProgress),
    ) -> Result<(), StoreError>;

    /// Verifies and flushes the copy at [`Backup::next_file`], and adds it to the backup under this name.
    ///
    /// # Errors
    /// `Unavailable`, `Full`; `Corrupt` if the copy, and therefore its source, is inconsistent.
    fn add(&mut self, environment: &str) -> Result<BackedUp, StoreError>;

    /// Describes the acknowledged commits that the last copy of a closed environment is known to lack.
    fn loss(&self) -> Option<String> {
        None
    }

    /// Marks this as a backup of the whole server, which holds every access key. Otherwise it holds only the keys
    /// that are bound to its environments, so that it grants no access to others.
    fn include_all_keys(&mut self) {}

    /// Publishes the backup.
    ///
    /// # Errors
    /// `Unavailable`, `Full`. The partial backup is removed.
    fn finish(self: Box<Self>) -> Result<(), StoreError>;
}

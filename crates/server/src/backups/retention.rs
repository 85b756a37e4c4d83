//! Deletes old backups after a new one has finished.
//!
//! A ledger in the data directory lists each finished backup with its files, and only those files are ever deleted.
//! Names and times would not do: the backup directory may be shared with other servers, and a clock may be set back.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::path::{Path, PathBuf};

use millpond_store::FINDER_FILE;
use serde::{Deserialize, Serialize};

/// How many of its own backups a server keeps.
#[derive(Clone, Debug)]
pub struct BackupRetention {
    /// The number to keep of each selection of environments, so that partial backups never displace a full one. At
    /// least 1.
    pub(crate) keep: usize,
    pub(crate) ledger: PathBuf,
}

/// A finished backup. The ledger is a list of these, oldest first.
#[derive(Serialize, Deserialize)]
struct Entry {
    directory: PathBuf,
    /// The environments that were requested, sorted. Empty for all.
    environments: Vec<String>,
    /// The names of its files.
    files: Vec<PathBuf>,
}

impl BackupRetention {
    /// Records the backup in `directory` and deletes those that it displaces. A failure is only logged, because the
    /// new backup is intact.
    pub(super) fn apply(&self, directory: &Path, environments: Vec<String>) {
        if let Err(error) = self.record(directory, environments).map(|entries| self.prune(&entries)) {
            tracing::error!(%error, ledger = %self.ledger.display(), "cannot prune old backups");
        }
    }

    fn record(&self, directory: &Path, mut environments: Vec<String>) -> io::Result<Vec<Entry>> {
        let mut entries: Vec<Entry> = match fs::read(&self.ledger) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            text => serde_json::from_slice(&text?)?,
        };
        // The name of a deleted backup can be used again after the clock was set back.
        entries.retain(|old| old.directory != directory && old.directory.try_exists().unwrap_or(true));
        environments.sort_unstable();
        environments.dedup();
        entries.push(Entry { directory: directory.to_owned(), environments, files: files_in(directory)? });
        let draft = self.ledger.with_extension("new");
        let mut file = File::create(&draft)?;
        file.write_all(&serde_json::to_vec(&entries)?)?;
        file.sync_all()?;
        fs::rename(draft, &self.ledger)?;
        Ok(entries)
    }

    fn prune(&self, entries: &[Entry]) {
        let Some((newest, older)) = entries.split_last() else { return };
        let is_like_newest = |old: &&Entry| {
            old.environments == newest.environments && old.directory.parent() == newest.directory.parent()
        };
        let mut kept = 1;
        for old in older.iter().rev().filter(is_like_newest) {
            if kept < self.keep {
                kept += usize::from(old.is_complete());
            } else if let Err(error) = old.delete() {
                tracing::warn!(%error, directory = %old.directory.display(), "cannot delete an old backup");
            } else {
                tracing::info!(directory = %old.directory.display(), "deleted an old backup");
            }
        }
    }
}

impl Entry {
    fn is_complete(&self) -> bool {
        self.files.iter().all(|name| name == Path::new(FINDER_FILE) || self.directory.join(name).exists())
    }

    /// Deletes nothing if the backup has been added to, or replaced by a link. The next backup continues an
    /// interrupted deletion.
    fn delete(&self) -> io::Result<()> {
        let is_directory = fs::symlink_metadata(&self.directory)?.is_dir();
        let found = files_in(&self.directory)?;
        let is_foreign = |name: &PathBuf| name != Path::new(FINDER_FILE) && !self.files.contains(name);
        if !is_directory || found.iter().any(is_foreign) {
            return Err(io::Error::other("it is a link, or has files that the server did not write"));
        }
        found.iter().try_for_each(|name| fs::remove_file(self.directory.join(name)))?;
        fs::remove_dir(&self.directory)
    }
}

fn files_in(directory: &Path) -> io::Result<Vec<PathBuf>> {
    fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name().into())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Disk(tempfile::TempDir);

    impl Disk {
        fn new() -> Self {
            Self(tempfile::tempdir().expect("a directory"))
        }

        fn path(&self, name: &str) -> PathBuf {
            self.0.path().join("backups").join(name)
        }

        fn write(&self, name: &str) {
            fs::create_dir_all(self.path(name)).expect("it is created");
            fs::write(self.path(name).join("backup.json"), "{}").expect("it is written");
        }

        /// Finishes a backup, and returns the names that remain.
        fn back_up(&self, name: &str, environments: &[&str], keep: usize) -> String {
            self.write(name);
            let retention = BackupRetention { keep, ledger: self.0.path().join("backups.json") };
            retention.apply(&self.path(name), environments.iter().map(ToString::to_string).collect());
            let mut names = files_in(&self.path("")).expect("it is read");
            names.sort();
            names.iter().map(|name| name.display().to_string()).collect()
        }
    }

    #[test]
    fn the_latest_backups_of_each_selection_are_kept_whatever_their_names() {
        let disk = Disk::new();
        assert_eq!(disk.back_up("c", &[], 2), "c");
        assert_eq!(disk.back_up("b", &[], 2), "bc");
        assert_eq!(disk.back_up("a", &[], 2), "ab");
        assert_eq!(disk.back_up("x", &["one", "two"], 1), "abx");
        assert_eq!(disk.back_up("y", &["two", "one"], 1), "aby");
        assert_eq!(disk.back_up("d", &[], 1), "dy");
    }

    #[test]
    fn files_that_the_server_did_not_write_are_never_deleted() {
        let disk = Disk::new();
        disk.write("f");
        disk.back_up("a", &[], 9);
        disk.back_up("b", &[], 9);
        fs::write(disk.path("a/notes"), "").expect("it is written");
        fs::remove_dir_all(disk.path("b")).expect("it is removed");
        std::os::unix::fs::symlink(disk.path("f"), disk.path("b")).expect("it is linked");
        assert_eq!(disk.back_up("c", &[], 1), "abcf");
        assert!(disk.path("a/backup.json").exists() && disk.path("f/backup.json").exists());
    }

    #[test]
    fn a_backup_that_the_finder_has_shown_is_deleted() {
        let disk = Disk::new();
        disk.back_up("a", &[], 1);
        fs::write(disk.path("a/.DS_Store"), "").expect("it is written");
        assert_eq!(disk.back_up("b", &[], 1), "b");
    }

    #[test]
    fn a_backup_that_lost_files_does_not_count_as_kept() {
        let disk = Disk::new();
        disk.back_up("a", &[], 2);
        disk.back_up("b", &[], 2);
        fs::remove_file(disk.path("b/backup.json")).expect("it is removed");
        assert_eq!(disk.back_up("c", &[], 2), "abc");
        assert_eq!(disk.back_up("d", &[], 2), "cd");
    }
}

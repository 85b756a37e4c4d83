//! Distinguishes a restart, which keeps leases, from a restore, which voids them.
//!
//! Each database holds a random lineage ID. A separate marker file holds the same ID, the highest commit
//! known to be durable, and the marker's own inode and creation time, which a copy cannot preserve.
//!
//! - A database restored alone is behind the marker's commit.
//! - A marker restored with it has a different file identity or, if overwritten in place, a change time that
//!   differs from the one it records.
//!
//! A database is also behind its marker if SQLite's recovery stopped at damage in the write-ahead log, which is the only
//! sign of that loss. The marker is therefore written after every commit, but without a flush, so after a power failure it
//! can lag. A recent copy may then look like a restart. That is safe, because lease generations are not reused in either case.

use std::fs::{File, Metadata};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

use millpond_rules::id::CommitSequence;
use millpond_store::{Lineage, StoreError};

use crate::connection::sync_directory;
use crate::error::of_file;

/// The tolerance between the write time that a marker records and its file's change time. After a power
/// failure, the contents and the inode can be from different moments.
const WRITING_SECONDS: u64 = 60;

/// The contents of a marker, which is stored outside its database.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Mark {
    pub(crate) lineage: String,
    pub(crate) commit: CommitSequence,
}

/// Storage for markers. `file` is an environment's random file name.
pub(crate) trait MarkerStore: Send + Sync + std::fmt::Debug {
    /// Reads a marker. Returns `None` if it is missing or cannot be trusted.
    fn load(&self, file: &str) -> Option<Mark>;
    /// Durably creates a marker as a new file, so that an older marker copied over it records the wrong file
    /// identity.
    fn begin(&self, file: &str, mark: &Mark) -> Result<Box<dyn Marker>, StoreError>;
}

/// The open marker of one environment.
pub(crate) trait Marker: Send + std::fmt::Debug {
    /// Records a durable commit. A failure only makes the marker lag, which is safe.
    fn note(&self, commit: CommitSequence);
}

pub(crate) const MISSING_COMMITS_ADVICE: &str = "This is expected if you put an older copy of the database in place. \
    Otherwise the write-ahead log was damaged or deleted, and the last sends are lost and the last acks undone: check the \
    disk, and have producers resend their most recent messages.";

/// Returns how many commits a database lacks that its marker knows to have been durable.
pub(crate) fn missing_commits(mark: Option<&Mark>, lineage: &str, commit: CommitSequence) -> u64 {
    mark.filter(|mark| mark.lineage == lineage).map_or(0, |mark| mark.commit.0.saturating_sub(commit.0))
}

/// Determines whether a database with this lineage ID and commit was restarted or restored.
pub(crate) fn judge(mark: Option<&Mark>, lineage: &str, commit: CommitSequence) -> Lineage {
    match mark {
        Some(mark) if mark.lineage == lineage && mark.commit <= commit => Lineage::Restarted,
        _ => Lineage::Restored,
    }
}

/// Markers stored as one file per environment, with the fixed-width fields `lineage commit written inode born`.
#[derive(Debug)]
pub(crate) struct MarkerFiles {
    directory: PathBuf,
}

impl MarkerFiles {
    pub(crate) fn new(directory: PathBuf) -> Self {
        Self { directory }
    }
}

#[derive(Debug)]
struct MarkerFile {
    file: File,
    lineage: String,
    identity: String,
}

impl MarkerFile {
    fn write(&self, commit: CommitSequence) -> std::io::Result<()> {
        let written = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let text = format!("{} {:020} {written:020} {}\n", self.lineage, commit.0, self.identity);
        self.file.write_all_at(text.as_bytes(), 0)
    }
}

impl Marker for MarkerFile {
    fn note(&self, commit: CommitSequence) {
        let _: std::io::Result<()> = self.write(commit);
    }
}

/// Returns whether the file's change time matches the time that it records. A copy cannot set the change time.
fn is_written_at(file: &Metadata, written: u64) -> bool {
    let changed = u64::try_from(file.ctime()).unwrap_or(0);
    changed.abs_diff(written) <= WRITING_SECONDS
}

/// Returns a file's identity. Inodes are reused, so it includes the creation time where available.
fn identity(file: &Metadata) -> String {
    let born = file.created().ok().and_then(|born| born.duration_since(UNIX_EPOCH).ok());
    format!("{:020} {:020}", file.ino(), born.unwrap_or_default().as_nanos())
}

impl MarkerStore for MarkerFiles {
    fn load(&self, file: &str) -> Option<Mark> {
        let path = self.directory.join(file);
        let text = std::fs::read_to_string(&path).ok()?;
        let (lineage, rest) = text.strip_suffix('\n')?.split_once(' ')?;
        let (commit, rest) = rest.split_once(' ')?;
        let (written, itself) = rest.split_once(' ')?;
        let mark = Mark { lineage: lineage.to_owned(), commit: CommitSequence(commit.parse().ok()?) };
        let found = std::fs::metadata(&path).ok()?;
        (itself == identity(&found) && is_written_at(&found, written.parse().ok()?)).then_some(mark)
    }

    fn begin(&self, file: &str, mark: &Mark) -> Result<Box<dyn Marker>, StoreError> {
        let write = || {
            let (path, begun) = (self.directory.join(file), self.directory.join(format!("{file}.new")));
            let file = File::create(&begun)?;
            let marker =
                MarkerFile { identity: identity(&file.metadata()?), file, lineage: mark.lineage.clone() };
            marker.write(mark.commit)?;
            marker.file.sync_all()?;
            std::fs::rename(begun, path)?;
            sync_directory(&self.directory).map(|()| marker)
        };
        Ok(Box::new(write().map_err(of_file("writing a lineage"))?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mark(commit: u64) -> Mark {
        Mark { lineage: "0123456789abcdef".to_owned(), commit: CommitSequence(commit) }
    }

    #[test]
    fn a_marker_round_trips_and_a_copied_or_damaged_one_is_ignored() {
        let directory = tempfile::tempdir().expect("a directory can be made");
        let marker_store = MarkerFiles::new(directory.path().to_owned());
        assert_eq!(marker_store.load("a"), None);
        let marker = marker_store.begin("a", &mark(0)).expect("it is written");
        marker.note(CommitSequence(u64::MAX));
        assert_eq!(marker_store.load("a"), Some(mark(u64::MAX)));
        marker.note(CommitSequence(7));
        assert_eq!(marker_store.load("a"), Some(mark(7)));

        std::fs::copy(directory.path().join("a"), directory.path().join("b")).expect("it is copied");
        assert_eq!(marker_store.load("b"), None, "a copy is not the file that it names");
        std::fs::write(directory.path().join("a"), "0123").expect("it is damaged");
        assert_eq!(marker_store.load("a"), None);
    }

    #[test]
    fn a_marker_overwritten_by_an_older_copy_is_not_trusted() {
        let directory = tempfile::tempdir().expect("a directory can be made");
        let marker_store = MarkerFiles::new(directory.path().to_owned());
        marker_store.begin("a", &mark(1)).expect("it is written");
        let older = std::fs::read(directory.path().join("a")).expect("it is there");
        marker_store.begin("a", &mark(2)).expect("it is written");
        std::fs::write(directory.path().join("a"), older).expect("it is written over");
        assert_eq!(marker_store.load("a"), None);
    }

    #[test]
    fn a_database_behind_its_marker_was_restored() {
        let judged = |commit| judge(Some(&mark(5)), &mark(0).lineage, CommitSequence(commit));
        assert_eq!(
            (judged(4), judged(5), judged(6)),
            (Lineage::Restored, Lineage::Restarted, Lineage::Restarted)
        );
        assert_eq!(judge(Some(&mark(5)), "another", CommitSequence(9)), Lineage::Restored);
        assert_eq!(judge(None, "any", CommitSequence(9)), Lineage::Restored);
    }
}

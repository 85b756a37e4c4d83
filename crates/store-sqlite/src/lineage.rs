//! Distinguishes a restart, which keeps leases, from a restore, which voids them.
//!
//! Each database holds a random lineage ID. A separate marker file holds the same ID, the highest commit
//! known to be durable, and the marker's own inode and creation time, which a copy cannot preserve.
//!
//! - A database restored alone is behind the marker's commit.
//! - A marker restored with it records another file identity. That holds even if it was overwritten in place with its
//!   times preserved, because the marker is replaced by a new file soon after each commit.
//!
//! A database is also behind its marker if a recovery stopped at damage in the WAL or the redo log, which is the only
//! sign of that loss. The marker is therefore written after every commit, but without a flush, so after a power failure it
//! can lag. A recent copy may then look like a restart. That is safe, because lease generations are not reused in either case.

use std::fs::{File, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use millpond_rules::id::CommitSequence;
use millpond_store::{Lineage, StoreError};
use rusqlite::{Connection, Row};

use crate::connection::sync_directory;
use crate::error::{before_commit, lacks_descriptors, of_file};
use crate::row;

/// The tolerance between the write time that a marker records and that of its file. After a power
/// failure, the contents and the inode can be from different moments.
const WRITING_SECONDS: u64 = 60;
/// The minimum age at which a marker that has recorded commits is replaced by a new file.
const RENEW_AFTER: Duration = Duration::from_secs(10);

/// The contents of a marker, which is stored outside its database.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Mark {
    pub(crate) lineage: String,
    pub(crate) commit: CommitSequence,
}

/// Storage for markers. `file` is an environment's random file name.
pub(crate) trait MarkerStore: Send + Sync + std::fmt::Debug {
    /// Reads a marker. Returns `None` if it is missing or cannot be trusted. A lack of descriptors says nothing
    /// about it, and is an error.
    fn load(&self, file: &str) -> Result<Option<Mark>, StoreError>;
    /// Durably creates a marker as a new file, so that an older marker copied over it records the wrong file
    /// identity.
    fn begin(&self, file: &str, mark: &Mark) -> Result<Box<dyn Marker>, StoreError>;
}

/// The open marker of one environment.
pub(crate) trait Marker: Send + std::fmt::Debug {
    /// Records a durable commit. A failure only makes the marker lag, which is safe.
    fn note(&mut self, commit: CommitSequence);
    /// Invalidates the copies of this marker that lack a commit.
    fn renew(&mut self) {}
    /// Calls [`Marker::renew`], at a limited rate.
    fn renew_if_due(&mut self) {}
}

pub(crate) const MISSING_COMMITS_ADVICE: &str = "This is expected if you put an older copy of the database in place. \
    Otherwise a -redo or -wal file was damaged or deleted, and the last sends are lost and the last acks undone: check the \
    disk, and have producers resend their most recent messages.";

/// Returns how many commits a database lacks that its marker knows to have been durable.
pub(crate) fn missing_commits(mark: Option<&Mark>, lineage: &str, commit: CommitSequence) -> u64 {
    mark.filter(|mark| mark.lineage == lineage).map_or(0, |mark| mark.commit.0.saturating_sub(commit.0))
}

/// Describes the [`missing_commits`] of a database that no server has opened since.
pub(crate) fn loss(mark: Option<&Mark>, connection: &Connection) -> Result<Option<String>, StoreError> {
    let count = |row: &Row<'_>| {
        Ok(missing_commits(mark, row.get_ref(0)?.as_str()?, CommitSequence(row::unsigned(row, 1)?)))
    };
    let missing = connection.query_row("select lineage, commit_seq from environment", [], count);
    let missing = missing.map_err(before_commit("reading the last commit"))?;
    Ok((missing > 0)
        .then(|| format!("{missing} acknowledged commit(s) are missing. {MISSING_COMMITS_ADVICE}")))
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
    path: PathBuf,
    file: File,
    identity: String,
    mark: Mark,
    /// The commit that the file was created with.
    first_commit: CommitSequence,
    renew_at: Instant,
    has_logged_failure: bool,
}

impl MarkerFile {
    /// Replaces a marker with a new file. Until the directory is flushed, a power failure can bring back the old one.
    fn create(path: &Path, mark: &Mark) -> io::Result<Self> {
        let begun = path.with_extension("new");
        let file = File::create(&begun)?;
        let marker = Self {
            path: path.to_owned(),
            identity: identity(&file.metadata()?),
            file,
            mark: mark.clone(),
            first_commit: mark.commit,
            renew_at: Instant::now() + RENEW_AFTER,
            has_logged_failure: false,
        };
        marker.write()?;
        marker.file.sync_all()?;
        std::fs::rename(begun, path)?;
        Ok(marker)
    }

    fn write(&self) -> io::Result<()> {
        let written = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let Mark { lineage, commit } = &self.mark;
        let text = format!("{lineage} {:020} {written:020} {}\n", commit.0, self.identity);
        self.file.write_all_at(text.as_bytes(), 0)
    }

    /// Returns `false` if another owner has replaced the marker, or the environment was deleted.
    fn is_current(&self) -> bool {
        std::fs::metadata(&self.path).is_ok_and(|found| identity(&found) == self.identity)
    }

    fn log_failure(&mut self, error: &io::Error) {
        if !std::mem::replace(&mut self.has_logged_failure, true) {
            tracing::warn!(%error, path = %self.path.display(), "cannot update the marker that detects restores");
        }
    }
}

impl Marker for MarkerFile {
    fn note(&mut self, commit: CommitSequence) {
        self.mark.commit = commit;
        if let Err(error) = self.write() {
            self.log_failure(&error);
        }
    }

    fn renew(&mut self) {
        if self.mark.commit == self.first_commit || !self.is_current() {
            return;
        }
        self.renew_at = Instant::now() + RENEW_AFTER;
        match Self::create(&self.path, &self.mark) {
            Ok(renewed) => *self = renewed,
            Err(error) => self.log_failure(&error),
        }
    }

    fn renew_if_due(&mut self) {
        if Instant::now() >= self.renew_at {
            self.renew();
        }
    }
}

/// Returns whether the file was last written at the time that it records.
///
/// `chmod` and `chown` set the change time, so it counts only without a creation time. There, nothing else reveals a copy
/// that has preserved its times and reused an inode.
fn is_written_at(file: &Metadata, written: u64) -> bool {
    let changed = if file.created().is_ok() { file.mtime() } else { file.ctime() };
    changed.abs_diff(written.cast_signed()) <= WRITING_SECONDS
}

/// Returns a file's identity. Inodes are reused, so it includes the creation time where available.
fn identity(file: &Metadata) -> String {
    let born = file.created().ok().and_then(|born| born.duration_since(UNIX_EPOCH).ok());
    format!("{:020} {:020}", file.ino(), born.unwrap_or_default().as_nanos())
}

/// Parses a marker. Returns `None` if it is damaged, or was not written to this file.
fn trusted_mark(text: &str, file: &Metadata) -> Option<Mark> {
    let (lineage, rest) = text.strip_suffix('\n')?.split_once(' ')?;
    let (commit, rest) = rest.split_once(' ')?;
    let (written, itself) = rest.split_once(' ')?;
    let mark = Mark { lineage: lineage.to_owned(), commit: CommitSequence(commit.parse().ok()?) };
    (itself == identity(file) && is_written_at(file, written.parse().ok()?)).then_some(mark)
}

impl MarkerStore for MarkerFiles {
    fn load(&self, file: &str) -> Result<Option<Mark>, StoreError> {
        let path = self.directory.join(file);
        let read =
            || io::Result::Ok(trusted_mark(&std::fs::read_to_string(&path)?, &std::fs::metadata(&path)?));
        read().or_else(|error| {
            if lacks_descriptors(&error) {
                return Err(of_file(format!("reading {}", path.display()))(error));
            }
            if error.kind() != ErrorKind::NotFound {
                tracing::warn!(%error, path = %path.display(), "cannot read the marker that detects restores");
            }
            Ok(None)
        })
    }

    fn begin(&self, file: &str, mark: &Mark) -> Result<Box<dyn Marker>, StoreError> {
        let write = || {
            let marker = MarkerFile::create(&self.directory.join(file), mark)?;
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
        assert_eq!(marker_store.load("a").unwrap(), None);
        let mut marker = marker_store.begin("a", &mark(0)).expect("it is written");
        marker.note(CommitSequence(u64::MAX));
        assert_eq!(marker_store.load("a").unwrap(), Some(mark(u64::MAX)));
        marker.note(CommitSequence(7));
        assert_eq!(marker_store.load("a").unwrap(), Some(mark(7)));

        std::fs::copy(directory.path().join("a"), directory.path().join("b")).expect("it is copied");
        assert_eq!(marker_store.load("b").unwrap(), None, "a copy is not the file that it names");
        std::fs::write(directory.path().join("a"), "0123").expect("it is damaged");
        assert_eq!(marker_store.load("a").unwrap(), None);
    }

    #[test]
    fn a_marker_overwritten_by_an_older_copy_is_not_trusted() {
        let directory = tempfile::tempdir().expect("a directory can be made");
        let marker_store = MarkerFiles::new(directory.path().to_owned());
        marker_store.begin("a", &mark(1)).expect("it is written");
        let older = std::fs::read(directory.path().join("a")).expect("it is there");
        marker_store.begin("a", &mark(2)).expect("it is written");
        std::fs::write(directory.path().join("a"), older).expect("it is written over");
        assert_eq!(marker_store.load("a").unwrap(), None);
    }

    #[test]
    fn a_marker_invalidates_its_copies_soon_after_a_commit_unless_it_was_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let marker_store = MarkerFiles::new(directory.path().to_owned());
        let path = directory.path().join("a");
        let mut marker = MarkerFile::create(&path, &mark(1)).unwrap();
        let older = std::fs::read(&path).unwrap();
        marker.note(CommitSequence(2));
        marker.renew_at = Instant::now();
        marker.renew_if_due();
        assert_eq!(marker_store.load("a").unwrap(), Some(mark(2)));
        std::fs::write(&path, older).unwrap();
        assert_eq!(marker_store.load("a").unwrap(), None);

        marker.note(CommitSequence(3));
        marker_store.begin("a", &mark(4)).unwrap();
        marker.renew();
        assert_eq!(marker_store.load("a").unwrap(), Some(mark(4)));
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

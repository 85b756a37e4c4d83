//! Makes the WAL that an earlier process left durable, before this process builds on it.
//!
//! After a failed flush, Linux marks the unwritten pages clean and keeps them in the page cache. A new process would
//! recover those frames and append to them, and a power failure would then cut the WAL at the first of them. Another
//! flush skips clean pages, so the WAL has to be written again.
//!
//! Invariant: a rewrite changes no byte, so it is safe to interrupt.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use millpond_store::StoreError;

use crate::connection::{Database, Missing, sync_directory};
use crate::error::{of_file, opening};
use crate::settings::Synchronous;

/// The size of each read and write of a rewrite.
const BLOCK_BYTES: usize = 1 << 20;

/// Access to WAL files from outside SQLite.
pub(crate) trait WalFiles: Send + Sync + std::fmt::Debug {
    /// Returns `false` only if the file is known to be missing.
    fn may_exist(&self, wal: &Path) -> bool;
    /// Writes a file's contents over themselves, and flushes them.
    fn rewrite(&self, wal: &Path) -> io::Result<()>;
    /// Flushes the directory that contains a file.
    fn flush_directory_of(&self, file: &Path) -> io::Result<()> {
        sync_directory(&file.with_file_name("."))
    }
}

/// Makes the directory entries of an open database and its WAL durable. SQLite ignores a failure of its own attempt.
pub(crate) fn make_names_durable(database: &Database, files: &dyn WalFiles) -> Result<(), StoreError> {
    let context = format!("flushing the directory of {}", database.path.display());
    files.flush_directory_of(&database.path).map_err(of_file(context))
}

/// Flushes a new database whose creation was rolled back. SQLite deletes the rollback journal of an empty file, and a power
/// failure could then bring back a torn first page. Such a database has no commits, and so no locks to lose.
pub(crate) fn make_rollback_durable(
    database: &Database,
    missing: Missing,
    files: &dyn WalFiles,
) -> Result<(), StoreError> {
    let mut journal = database.path.clone().into_os_string();
    journal.push("-journal");
    if missing != Missing::Create || !files.may_exist(Path::new(&journal)) {
        return Ok(());
    }
    match files.rewrite(&database.path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result.map_err(of_file(format!("flushing {}", database.path.display()))),
    }
}

/// Rewrites and flushes a database's WAL, if it has one. A clean stop leaves none.
pub(crate) fn make_wal_durable(
    database: &Database,
    missing: Missing,
    files: &dyn WalFiles,
) -> Result<(), StoreError> {
    let mut name = database.path.clone().into_os_string();
    name.push("-wal");
    let wal = Path::new(&name);
    if database.synchronous == Synchronous::Off || !files.may_exist(wal) {
        return Ok(());
    }
    // The write lock keeps a previous owner that still runs from changing a block between its read and its write.
    // The connection is not reused: the kernel may evict a page that it has indexed before the rewrite reads it.
    let locked = database.connect_writer(missing)?;
    locked.execute_batch("begin immediate").map_err(opening(&database.path))?;
    match files.rewrite(wal) {
        // SQLite deletes the WAL of an empty database.
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result.map_err(of_file(format!("rewriting {}", wal.display()))),
    }
}

/// The WAL files of a real data directory.
///
/// Closing a descriptor drops all the process's POSIX locks on its file. SQLite locks the database and its `-shm`
/// file, so neither may be opened here once it has commits. It never locks the WAL.
#[derive(Debug)]
pub(crate) struct FileSystem;

impl WalFiles for FileSystem {
    fn may_exist(&self, wal: &Path) -> bool {
        wal.try_exists().unwrap_or(true)
    }

    fn rewrite(&self, wal: &Path) -> io::Result<()> {
        let file = File::options().read(true).write(true).open(wal)?;
        let length = file.metadata()?.len();
        let mut block = Vec::new();
        for offset in (0..length).step_by(BLOCK_BYTES) {
            let left = usize::try_from(length - offset).unwrap_or(usize::MAX);
            block.resize(left.min(BLOCK_BYTES), 0);
            file.read_exact_at(&mut block, offset)?;
            file.write_all_at(&block, offset)?;
        }
        file.sync_all()
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use rusqlite::{Connection, ErrorCode};

    use super::*;
    use crate::migrate::Schema;

    #[test]
    fn a_rewrite_writes_the_file_and_changes_no_byte() {
        let directory = tempfile::tempdir().unwrap();
        let wal = directory.path().join("db-wal");
        assert!(!FileSystem.may_exist(&wal));
        let mut content = vec![0; 2 * BLOCK_BYTES + 7];
        fastrand::Rng::with_seed(1).fill(&mut content);
        std::fs::write(&wal, &content).unwrap();
        File::options().write(true).open(&wal).unwrap().set_modified(UNIX_EPOCH).unwrap();

        assert!(FileSystem.may_exist(&wal));
        FileSystem.rewrite(&wal).unwrap();
        assert!(std::fs::read(&wal).unwrap() == content, "the contents differ");
        assert!(std::fs::metadata(&wal).unwrap().modified().unwrap() > UNIX_EPOCH);
    }

    /// Tries to write the database at this path in place of a rewrite.
    #[derive(Debug)]
    struct OtherWriter<'a>(&'a Path);

    impl WalFiles for OtherWriter<'_> {
        fn may_exist(&self, wal: &Path) -> bool {
            FileSystem.may_exist(wal)
        }

        fn rewrite(&self, _: &Path) -> io::Result<()> {
            let other = Connection::open(self.0).unwrap();
            other.busy_timeout(Duration::ZERO).unwrap();
            let error = other.execute_batch("begin immediate").unwrap_err();
            assert_eq!(error.sqlite_error_code(), Some(ErrorCode::DatabaseBusy));
            Err(io::Error::other("the other writer was locked out"))
        }
    }

    #[test]
    fn other_writers_are_locked_out_only_during_a_rewrite() {
        let directory = tempfile::tempdir().unwrap();
        let database =
            Database { path: directory.path().join("db"), vfs: None, synchronous: Synchronous::Full };
        let writer = database.open(Missing::Create, 0, Schema::Catalogue).unwrap();
        let error = make_wal_durable(&database, Missing::IsLost, &OtherWriter(&database.path)).unwrap_err();
        assert!(error.to_string().contains("db-wal"), "{error}");
        writer.execute_batch("begin immediate; commit").unwrap();
    }
}

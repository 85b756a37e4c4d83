//! Copies WAL frames into the database, and makes SQLite copy them again after a failure.
//!
//! A checkpoint that a commit overtakes, or that a reader holds back, counts its frames as copied without flushing the
//! database. If the flush of a later checkpoint fails, Linux marks their pages clean and never writes them. SQLite would
//! retry only the later frames, and then reuse the WAL, which has the only durable copy of the earlier ones.
//!
//! Invariant: between a failed checkpoint and the next one, [`rewind`] succeeds.
#![allow(unsafe_code, reason = "SQLite has no statement that resets the count of copied frames")]

use std::ffi::{c_int, c_void};
use std::ptr::null_mut;
use std::sync::atomic::{AtomicU32, Ordering};

use rusqlite::{Connection, Error, ffi};

use crate::error::{is_full, of_code};

/// The size of a region of the WAL index, and the offset of `nBackfill` in the first. All versions of SQLite share this
/// format, because they can use one database at the same time.
const REGION_BYTES: c_int = 32 << 10;
const BACKFILL_OFFSET: usize = 96;

/// What a checkpoint does with the WAL after copying it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Mode {
    /// Nothing. If all frames are copied, the next commit resets it.
    Passive,
    /// Ensures that the next commit resets it and reuses its blocks.
    Restart,
    Truncate,
}

/// The state of a WAL. Both counts are 0 for a database without one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Progress {
    pub(crate) is_blocked: bool,
    pub(crate) frames: u64,
    pub(crate) copied: u64,
}

impl Progress {
    /// Reads the state without copying anything.
    pub(crate) fn read(connection: &Connection) -> Result<Self, Error> {
        Self::after(connection, "pragma wal_checkpoint(noop)")
    }

    /// Returns whether every frame is in the database, and flushed.
    pub(crate) fn is_complete(self) -> bool {
        !self.is_blocked && self.copied == self.frames
    }

    fn after(connection: &Connection, sql: &str) -> Result<Self, Error> {
        connection.query_row(sql, [], |row| {
            let count = |column| row.get(column).map(|count: i64| count.max(0).cast_unsigned());
            Ok(Self { is_blocked: row.get(0)?, frames: count(1)?, copied: count(2)? })
        })
    }
}

/// Copies the frames that no reader needs.
pub(crate) fn checkpoint(connection: &Connection, mode: Mode) -> Result<Progress, Error> {
    let sql = match mode {
        Mode::Passive => "pragma wal_checkpoint(passive)",
        Mode::Restart => "pragma wal_checkpoint(restart)",
        Mode::Truncate => "pragma wal_checkpoint(truncate)",
    };
    let result = Progress::after(connection, sql);
    // Readers must return to the WAL at once, since the kernel can now evict the pages that it did not write. A write
    // that is refused for lack of space loses no earlier one.
    if result.as_ref().is_err_and(|error| !is_full(error))
        && let Err(error) = rewind(connection)
    {
        tracing::warn!(%error, file = connection.path(), "cannot rewind a failed checkpoint yet");
    }
    result
}

/// Makes the next checkpoint start at the first frame, unless the last one was complete.
///
/// Closing every connection has the same effect, but another process, such as Litestream, may have one.
pub(crate) fn rewind(connection: &Connection) -> Result<(), Error> {
    if crate::planted!(IgnoreCheckpointErrors) {
        return Ok(());
    }
    let progress = Progress::read(connection)?;
    if progress.copied == 0 || progress.is_complete() {
        return Ok(());
    }
    let index = wal_index(connection)?;
    // SAFETY: the region is aligned, and stays mapped while the connection is open. SQLite also shares this word between
    // threads, and 0 is valid until the WAL is reset, which sets it to 0 too.
    let copied = unsafe { AtomicU32::from_ptr(index.byte_add(BACKFILL_OFFSET).cast()) };
    copied.store(0, Ordering::SeqCst);
    Ok(())
}

/// Returns the address of the first region of the WAL index, which the connection has already mapped.
fn wal_index(connection: &Connection) -> Result<*mut c_void, Error> {
    let mut file: *mut ffi::sqlite3_file = null_mut();
    let mut region = null_mut();
    // SAFETY: the connection is open and used only by this thread. This file control writes a pointer to its database
    // file, whose methods include those for shared memory because it is in WAL mode.
    let code = unsafe {
        let control = ffi::SQLITE_FCNTL_FILE_POINTER;
        ffi::sqlite3_file_control(connection.handle(), c"main".as_ptr(), control, (&raw mut file).cast());
        let map = file.as_ref().and_then(|file| file.pMethods.as_ref()?.xShmMap);
        map.map(|map| map(file, 0, REGION_BYTES, 0, &raw mut region))
    };
    if code != Some(ffi::SQLITE_OK) || region.is_null() {
        return Err(of_code(ffi::SQLITE_IOERR_SHMMAP));
    }
    Ok(region)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection::{Database, Missing};
    use crate::migrate::Schema;
    use crate::settings::Synchronous;

    #[test]
    fn a_new_writer_copies_unflushed_pages_again_although_the_wal_index_survived() {
        let directory = tempfile::tempdir().unwrap();
        let database =
            Database { path: directory.path().join("db"), vfs: None, synchronous: Synchronous::Full };
        let open = || database.open(Missing::Create, 0, Schema::Catalogue).unwrap();
        let writer = open();
        let other = database.open_reader(0).unwrap();
        other.execute_batch("begin; select count(*) from access_key").unwrap();
        writer.execute_batch("insert into access_key values ('a', 'b')").unwrap();
        let partial = checkpoint(&writer, Mode::Passive).unwrap();
        assert!(partial.copied > 0 && !partial.is_complete(), "{partial:?}");
        other.execute_batch("commit").unwrap();
        drop(writer);

        let writer = open();
        let rewound = Progress::read(&other).unwrap();
        assert_eq!((rewound.frames, rewound.copied), (partial.frames, 0));
        assert!(checkpoint(&writer, Mode::Passive).unwrap().is_complete());
        assert!(Progress::read(&open()).unwrap().is_complete(), "flushed pages are not copied again");
    }
}

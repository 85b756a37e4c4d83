//! Chooses where SQLite keeps temporary data, so that a store works where only its data directory is writable.
//!
//! A commit keeps its statement journals in memory. Each holds the pages that one statement changes, and a full disk must not
//! stop deletions. A migration can sort or copy a whole table, so it uses files, which SQLite unlinks as it creates them.
//!
//! SQLite has one temporary directory for the whole process. If that is removed, it uses the system's again.

use std::env;
use std::path::{Path, PathBuf};

use rusqlite::{Connection, Error};
use rustix::fs::{Access, access};

use crate::connection::{get, set};

/// Makes SQLite create its temporary files in a directory. After a failure it keeps using the system's.
pub(crate) fn use_directory(path: &Path) {
    let change = || -> Result<(), Box<dyn std::error::Error>> {
        let path = std::path::absolute(path)?;
        let text = path.to_str().ok_or("its name is not UTF-8")?;
        Ok(set(&Connection::open_in_memory()?, "temp_store_directory", text)?)
    };
    if let Err(error) = change() {
        tracing::warn!(%error, path = %path.display(), "cannot use this directory for temporary files");
    }
}

/// Like [`use_directory`], unless the system's temporary directory is writable. A reader may need room for a copy of a
/// database, which its source's disk may lack.
pub(crate) fn fall_back_to(path: &Path) {
    let system = env::var_os("SQLITE_TMPDIR").map_or_else(env::temp_dir, PathBuf::from);
    if access(&system, Access::WRITE_OK | Access::EXEC_OK).is_err() {
        use_directory(path);
    }
}

/// Makes a writer keep its temporary data in memory.
pub(crate) fn use_memory(connection: &Connection) -> Result<(), Error> {
    set(connection, "temp_store", "memory")
}

/// Runs work whose temporary data can be as large as the database. No transaction may be open.
pub(crate) fn in_files(
    connection: &Connection,
    work: impl FnOnce() -> Result<(), Error>,
) -> Result<(), Error> {
    let before = get(connection, "temp_store")?;
    set(connection, "temp_store", "file")?;
    work().and(set(connection, "temp_store", before))
}

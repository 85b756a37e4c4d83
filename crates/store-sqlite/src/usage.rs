//! One database's use of its file system, and the recycling of its write-ahead log when space is short.

use std::path::Path;

use rusqlite::{Connection, Error};

use crate::backfill::Mode;
use crate::checkpoint::Log;
use crate::connection::get;
use crate::space::{Known, Space};

/// The largest log file that is kept while space is exhausted. Another process could take its blocks, and the next
/// deletion needs them.
const LOG_KEPT_BYTES: u64 = 8 << 20;

/// A view of an open database. No transaction may be open.
pub(crate) struct Usage<'a> {
    pub(crate) connection: &'a Connection,
    pub(crate) path: &'a Path,
    pub(crate) log: &'a Log,
    pub(crate) space: &'a dyn Space,
    pub(crate) page_bytes: u64,
}

impl Usage<'_> {
    /// Returns the bytes in the pages that a pragma counts.
    pub(crate) fn bytes(&self, pragma: &str) -> Result<u64, Error> {
        Ok(get(self.connection, pragma)?.cast_unsigned() * self.page_bytes)
    }

    pub(crate) fn known(&self) -> Result<Known, Error> {
        let length = |path: &Path| std::fs::metadata(path).map(|file| file.len());
        let (size_bytes, mut log) = (self.bytes("page_count")?, self.path.as_os_str().to_owned());
        log.push("-wal");
        Ok(Known {
            log_bytes: length(Path::new(&log)).unwrap_or(0),
            owed_bytes: size_bytes.saturating_sub(length(self.path).unwrap_or(size_bytes)),
            reusable_bytes: self.bytes("freelist_count")?,
        })
    }

    /// Empties the log, unless a reader uses it. Returns whether it did.
    pub(crate) fn recycle_log(&self) -> Result<bool, Error> {
        let known = self.known()?;
        // A log that cannot be checkpointed only grows.
        self.space.make_room(known.owed_bytes);
        let keeps = known.log_bytes <= LOG_KEPT_BYTES && self.space.is_exhausted(&known);
        self.log.empty(self.connection, if keeps { Mode::Restart } else { Mode::Truncate })
    }

    /// Empties the log if space is tight and that would help. Returns whether it did.
    pub(crate) fn relieve(&self) -> Result<bool, Error> {
        let known = self.known()?;
        // A transaction that was rolled back leaves a large file without frames.
        let is_used = self.log.bytes() > 0 || known.owed_bytes > 0 || known.log_bytes > LOG_KEPT_BYTES;
        Ok(is_used && self.space.is_tight(&known) && self.recycle_log()?)
    }
}

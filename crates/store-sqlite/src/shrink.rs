//! Returns a database's free pages to the file system, in short steps between commits.
//!
//! Databases are created with incremental vacuum. One from an earlier release has to be rebuilt by `vacuum` to get it.
//! That blocks the environment, so it waits until little live data is left.

use std::time::{Duration, Instant};

use rusqlite::{Connection, Error};

use crate::checkpoint::Log;
use crate::connection::{get, set};

/// Shrinking starts when this much is free, and more than is in use. A backlog that only fluctuates keeps its space.
const START_BYTES: u64 = 32 << 20;
/// The most live data with which a database is rebuilt.
const REBUILD_BYTES_MAX: u64 = 64 << 20;
/// The time for one step if there were commits since the last, and if there were none.
const BUSY_STEP: Duration = Duration::from_millis(10);
const IDLE_STEP: Duration = Duration::from_millis(200);
/// The least time between steps, and the time after a failure.
const REST: Duration = Duration::from_millis(500);
const RETRY_AFTER: Duration = Duration::from_secs(60);
/// The value of `pragma auto_vacuum` for incremental vacuum.
pub(crate) const INCREMENTAL: i64 = 2;

#[derive(Debug, Default)]
pub(crate) struct Shrinker {
    is_shrinking: bool,
    is_busy: bool,
    not_before: Option<Instant>,
}

impl Shrinker {
    pub(crate) fn note_commit(&mut self) {
        self.is_busy = true;
    }

    /// Takes a step if one is due. No transaction may be open.
    pub(crate) fn run(&mut self, connection: &Connection, log: &Log, page_bytes: u64) {
        if self.not_before.is_some_and(|at| Instant::now() < at) {
            return;
        }
        let rest = self.step(connection, log, page_bytes).map_or_else(
            |error| {
                tracing::warn!(%error, "cannot return free space to the file system; retrying in a minute");
                RETRY_AFTER
            },
            |()| REST,
        );
        self.not_before = Some(Instant::now() + rest);
    }

    fn step(&mut self, connection: &Connection, log: &Log, page_bytes: u64) -> Result<(), Error> {
        let bytes = |pragma| get(connection, pragma).map(|pages| pages.cast_unsigned() * page_bytes);
        let free = bytes("freelist_count")?;
        let live = bytes("page_count")?.saturating_sub(free);
        let is_busy = std::mem::take(&mut self.is_busy);
        if !self.is_shrinking && free < START_BYTES.max(live) {
            return Ok(());
        }
        if get(connection, "auto_vacuum")? == INCREMENTAL {
            release_pages(connection, if is_busy { BUSY_STEP } else { IDLE_STEP })?;
        } else if live <= REBUILD_BYTES_MAX {
            set(connection, "auto_vacuum", INCREMENTAL)?;
            connection.execute_batch("vacuum")?;
        } else {
            return Ok(());
        }
        // A checkpoint truncates the file. One that a reader blocks is repeated by the next step.
        let is_truncated = log.give_back(connection)?;
        self.is_shrinking = bytes("freelist_count")? > 0 || !is_truncated;
        Ok(())
    }
}

fn release_pages(connection: &Connection, time: Duration) -> Result<(), Error> {
    let (until, transaction) = (Instant::now() + time, connection.unchecked_transaction()?);
    while get(&transaction, "freelist_count")? > 0 {
        // The statement returns a row for each page.
        transaction.pragma(None, "incremental_vacuum", 64, |_| Ok(()))?;
        if Instant::now() >= until {
            break;
        }
    }
    transaction.commit()
}

//! Returns a database's free pages to the file system, in short steps between commits.
//!
//! Databases are created with incremental vacuum. One from an earlier release has to be rebuilt by `vacuum` to get it.
//! That blocks the environment, so it waits until little live data is left.

use std::time::{Duration, Instant};

use rusqlite::{Connection, Error};

use crate::connection::{get, set};
use crate::error::is_full;
use crate::usage::Usage;

/// Shrinking starts when this much is free, and more than is in use. A backlog that only fluctuates keeps its space.
const START_BYTES: u64 = 32 << 20;
/// While space is low, shrinking starts when this much is free: the reserve and other environments need it.
const START_WHEN_LOW_BYTES: u64 = 1 << 20;
/// The pages released by one statement, and by one transaction while space is low, when the log has little room.
const STATEMENT_PAGES: u32 = 64;
const TRANSACTION_WHEN_LOW_PAGES: u32 = 256;
/// The maximum amount of live data at which a database is rebuilt.
const REBUILD_BYTES_MAX: u64 = 64 << 20;
/// The time for one step if there were commits since the last, and if there were none.
const BUSY_STEP: Duration = Duration::from_millis(10);
const IDLE_STEP: Duration = Duration::from_millis(200);
/// The minimum interval between steps, and the delay after a failure.
const REST: Duration = Duration::from_millis(500);
const RETRY_AFTER: Duration = Duration::from_secs(60);
/// The value of `pragma auto_vacuum` for incremental vacuum.
pub(crate) const INCREMENTAL: i64 = 2;

#[derive(Clone, Copy, Debug, Default)]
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
    pub(crate) fn run(&mut self, usage: &Usage<'_>, is_low: bool) -> Result<(), Error> {
        if self.not_before.is_some_and(|at| Instant::now() < at) {
            return Ok(());
        }
        let result = self.step(usage, is_low);
        let rest = if result.is_ok() { REST } else { RETRY_AFTER };
        self.not_before = Some(Instant::now() + rest);
        result
    }

    fn step(&mut self, usage: &Usage<'_>, is_low: bool) -> Result<(), Error> {
        let (connection, free) = (usage.connection, usage.bytes("freelist_count")?);
        let live = usage.bytes("page_count")?.saturating_sub(free);
        let is_busy = std::mem::take(&mut self.is_busy);
        if is_low && free >= START_WHEN_LOW_BYTES && get(connection, "auto_vacuum")? == INCREMENTAL {
            return release_urgently(usage);
        }
        if !self.is_shrinking && free < START_BYTES.max(live) {
            return Ok(());
        }
        if get(connection, "auto_vacuum")? == INCREMENTAL {
            release_pages(connection, if is_busy { BUSY_STEP } else { IDLE_STEP }, u32::MAX)?;
        } else if live <= REBUILD_BYTES_MAX {
            set(connection, "auto_vacuum", INCREMENTAL)?;
            crate::temporary::in_files(connection, || connection.execute_batch("vacuum"))?;
        } else {
            return Ok(());
        }
        // A checkpoint truncates the file. One that a reader blocks is repeated by the next step.
        let is_truncated = usage.recycle_log()?;
        self.is_shrinking = usage.bytes("freelist_count")? > 0 || !is_truncated;
        Ok(())
    }
}

/// Releases pages in small transactions, and empties the log after each.
fn release_urgently(usage: &Usage<'_>) -> Result<(), Error> {
    let until = Instant::now() + IDLE_STEP;
    while usage.bytes("freelist_count")? > 0 && Instant::now() < until {
        match release_pages(usage.connection, IDLE_STEP, TRANSACTION_WHEN_LOW_PAGES) {
            Err(error) if is_full(&error) && usage.space.give_up_reserve() => {}
            result => result?,
        }
        if !usage.recycle_log()? {
            break;
        }
    }
    Ok(())
}

fn release_pages(connection: &Connection, time: Duration, most: u32) -> Result<(), Error> {
    let (until, transaction) = (Instant::now() + time, connection.unchecked_transaction()?);
    for _ in 0..most / STATEMENT_PAGES {
        // The statement returns a row for each page.
        transaction.pragma(None, "incremental_vacuum", STATEMENT_PAGES, |_| Ok(()))?;
        if get(&transaction, "freelist_count")? == 0 || Instant::now() >= until {
            break;
        }
    }
    transaction.commit()
}

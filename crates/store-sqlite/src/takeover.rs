//! Makes a connection the owner of its environment, and loads the state that the owner starts from.

use millpond_rules::id::{CommitSequence, Incarnation, LeaseGeneration, QueueNumber, Sequence};
use millpond_rules::row::EnvironmentRow;
use millpond_rules::time::Timestamp;
use millpond_store::{Lineage, Opened, StoreError};
use rusqlite::{Connection, params};

use crate::error::before_commit;
use crate::lineage::{Mark, judge, missing_commits};
use crate::row::{QUEUE_COLUMNS, queue_with_counters};
use crate::{segment, trigger};

/// The result of a takeover.
pub(crate) struct Taken {
    pub(crate) epoch: i64,
    pub(crate) lineage: String,
    pub(crate) missing_commits: u64,
    pub(crate) opened: Opened,
}

/// Increments the epoch in its own transaction, which fences the previous owner, and determines the lineage.
pub(crate) fn take_over(
    connection: &Connection,
    mark: Option<&Mark>,
    assume_restart: bool,
) -> Result<Taken, StoreError> {
    let result = take_over_in_transaction(connection, mark, assume_restart);
    if result.is_err() && !connection.is_autocommit() {
        // The original error takes precedence over a failed rollback.
        let _: Result<(), rusqlite::Error> = connection.execute_batch("rollback");
    }
    result.map_err(before_commit("taking ownership of an environment"))
}

fn take_over_in_transaction(
    connection: &Connection,
    mark: Option<&Mark>,
    assume_restart: bool,
) -> Result<Taken, rusqlite::Error> {
    connection.execute_batch("begin immediate")?;
    let sql = "update environment set epoch = epoch + 1 returning epoch, lineage, commit_seq, incarnation, stamp, \
               next_sequence, next_queue, dedup_count, leases_void_below";
    let (epoch, stored_lineage, commit, environment) = connection.query_row(sql, [], |row| {
        let unsigned = |column| row.get::<_, i64>(column).map(i64::cast_unsigned);
        let environment = EnvironmentRow {
            incarnation: Incarnation(unsigned(3)?),
            stamp: Timestamp::from_millis(row.get(4)?),
            next_sequence: Sequence(unsigned(5)?),
            next_queue: QueueNumber(row.get(6)?),
            dedup_count: unsigned(7)?,
            leases_void_below: LeaseGeneration(unsigned(8)?),
        };
        Ok((row.get::<_, i64>(0)?, row.get::<_, String>(1)?, CommitSequence(unsigned(2)?), environment))
    })?;
    let lineage = match epoch {
        1 => Lineage::New,
        _ if assume_restart => Lineage::Restarted,
        _ => judge(mark, &stored_lineage, commit),
    };
    if lineage == Lineage::Restored {
        // Committed with the lineage, so leases stay void even if this owner crashes before its first commit.
        let void_below = LeaseGeneration::HIGHEST.0.cast_signed();
        let sql = "update environment set lineage = lower(hex(randomblob(16))), leases_void_below = ?1";
        connection.execute(sql, params![void_below])?;
    }
    let text = connection.query_row("select lineage from environment", [], |row| row.get(0))?;
    connection.execute_batch("commit")?;
    let sql = format!(
        "select {QUEUE_COLUMNS} from queue left join counters on counters.queue = number order by number"
    );
    let queues = connection.prepare(&sql)?.query_map([], queue_with_counters)?.collect::<Result<_, _>>()?;
    let (segments, runs) = segment::all(connection)?;
    let (triggers, secret) = trigger::all(connection)?;
    // Deleted rows do not slow scans in SQLite, so it keeps no low-water marks.
    let low_water = Vec::new();
    let opened = Opened { commit, environment, queues, segments, runs, triggers, secret, low_water, lineage };
    Ok(Taken {
        epoch,
        lineage: text,
        missing_commits: missing_commits(mark, &stored_lineage, commit),
        opened,
    })
}

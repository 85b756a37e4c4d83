//! Reads and writes log segments and cursor runs.
//!
//! Both use `WITHOUT ROWID` tables, so the rows of one log or cursor are adjacent and one statement deletes
//! them.

use millpond_rules::ChangeSet;
use millpond_rules::id::{LogNumber, QueueNumber};
use millpond_rules::topic::{RunRow, SegmentRow};
use millpond_store::persisted::{LIVE_BYTES, live_from_bytes, live_to_bytes};
use rusqlite::{Connection, Error, Row};

use crate::redo::{Parameter as _, Recorder, values};

/// Clears logs, then deletes segments and runs, then writes them.
pub(crate) fn write(recorder: &mut Recorder<'_>, changes: &ChangeSet) -> Result<(), Error> {
    for log in &changes.segments_cleared {
        remove_segments(recorder, *log)?;
    }
    for (log, place) in &changes.segments_removed {
        let sql = "delete from segment where log = ?1 and place = ?2";
        recorder.execute(sql, values![log.0, place.cast_signed()])?;
    }
    for row in &changes.segments_put {
        let sql = "insert or replace into segment values (?1, ?2, ?3)";
        recorder.execute(sql, values![row.log.0, row.index.cast_signed(), live_to_bytes(&row.live)])?;
    }
    for (cursor, first) in &changes.runs_removed {
        let sql = "delete from run where cursor = ?1 and first = ?2";
        recorder.execute(sql, values![cursor.0, first.0.cast_signed()])?;
    }
    for row in &changes.runs_put {
        let sql = "insert or replace into run values (?1, ?2, ?3)";
        recorder.execute(sql, values![row.cursor.0, row.first.0.cast_signed(), row.last.0.cast_signed()])?;
    }
    Ok(())
}

/// Deletes a queue's segments and runs, whatever its role.
pub(crate) fn remove_queue(recorder: &mut Recorder<'_>, number: QueueNumber) -> Result<(), Error> {
    remove_segments(recorder, number)?;
    recorder.execute("delete from run where cursor = ?1", values![number.0])?;
    Ok(())
}

fn remove_segments(recorder: &mut Recorder<'_>, log: QueueNumber) -> Result<(), Error> {
    recorder.execute("delete from segment where log = ?1", values![log.0])?;
    Ok(())
}

/// Returns all segments and all runs, ordered by key.
pub(crate) fn all(connection: &Connection) -> Result<(Vec<SegmentRow>, Vec<RunRow>), Error> {
    let sql = format!("select {SEGMENT_COLUMNS} from segment order by log, place");
    let segments = connection.prepare(&sql)?.query_map([], segment)?.collect::<Result<_, _>>()?;
    let sql = format!("select {RUN_COLUMNS} from run order by cursor, first");
    let runs = connection.prepare(&sql)?.query_map([], run)?.collect::<Result<_, _>>()?;
    Ok((segments, runs))
}

/// The columns that [`segment`] decodes, in order.
pub(crate) const SEGMENT_COLUMNS: &str = "log, place, live";

/// The columns that [`run`] decodes, in order.
pub(crate) const RUN_COLUMNS: &str = "cursor, first, last";

/// Decodes a segment from [`SEGMENT_COLUMNS`].
pub(crate) fn segment(row: &Row<'_>) -> Result<SegmentRow, Error> {
    let bytes: [u8; LIVE_BYTES] = row.get(2)?;
    let live = live_from_bytes(&bytes);
    Ok(SegmentRow { log: QueueNumber(row.get(0)?), index: row.get::<_, i64>(1)?.cast_unsigned(), live })
}

/// Decodes a run from [`RUN_COLUMNS`].
pub(crate) fn run(row: &Row<'_>) -> Result<RunRow, Error> {
    let number = |column| row.get::<_, i64>(column).map(|number| LogNumber(number.cast_unsigned()));
    Ok(RunRow { cursor: QueueNumber(row.get(0)?), first: number(1)?, last: number(2)? })
}

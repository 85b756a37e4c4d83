//! Writes a change set's chunks and uploads.
//!
//! Each chunk has its own statement. A 256 KiB row fills 64 pages by itself, so batching would save nothing.
//! Copies and deletions bypass the redo log, whose capacity would not limit the work of replaying them.

use millpond_rules::ChangeSet;
use millpond_rules::id::Sequence;
use millpond_store::checksum;
use rusqlite::Error;

use crate::redo::{Parameter as _, Recorder, values};

/// Inserts and deletes chunks and uploads. Returns `false` if an expected chunk is missing.
pub(crate) fn write(recorder: &mut Recorder<'_>, changes: &ChangeSet) -> Result<bool, Error> {
    for (sequence, number, data, checksum) in checksum::new_chunks(changes) {
        let sql = "insert into chunk values (?1, ?2, ?3, ?4)";
        recorder.execute(sql, values![sequence.0.cast_signed(), number, data, checksum])?;
    }
    let mut fits = true;
    for range in &changes.chunks_removed {
        recorder.bypass_log();
        let sql = "delete from chunk where sequence = ?1 and number >= ?2 and number < ?3";
        let removed =
            recorder.execute(sql, values![range.sequence.0.cast_signed(), range.from, range.until])?;
        fits &= u32::try_from(removed) == Ok(range.until.saturating_sub(range.from));
    }
    for upload in &changes.uploads_put {
        let sql = "insert or replace into upload values (?1, ?2)";
        recorder.execute(sql, values![upload.sequence.0.cast_signed(), upload.chunks])?;
    }
    for sequence in &changes.uploads_removed {
        let sql = "delete from upload where sequence = ?1";
        recorder.execute(sql, values![sequence.0.cast_signed()])?;
    }
    Ok(fits)
}

/// Copies a message's chunks. A missing chunk reads as null, which violates a constraint. Each has its own
/// statement, because one that reads the table it writes would first buffer all of them in a temporary table.
pub(crate) fn copy(
    recorder: &mut Recorder<'_>,
    from: Sequence,
    to: Sequence,
    chunks: u32,
) -> Result<(), Error> {
    let sql = "insert into chunk select ?2, ?3, data, checksum from (select 1) left join chunk on sequence = ?1 and number = ?3";
    if chunks > 0 {
        recorder.bypass_log();
    }
    for number in 0..chunks {
        recorder.execute(sql, values![from.0.cast_signed(), to.0.cast_signed(), number])?;
    }
    Ok(())
}

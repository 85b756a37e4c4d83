//! Writes a change set's chunks and uploads.
//!
//! Each chunk has its own statement. A 256 KiB row fills 64 pages by itself, so batching would save nothing.

use millpond_rules::ChangeSet;
use millpond_rules::id::Sequence;
use millpond_store::checksum;
use rusqlite::{Connection, Error, params};

/// Inserts and deletes chunks and uploads. Returns `false` if an expected chunk is missing.
pub(crate) fn write(connection: &Connection, changes: &ChangeSet) -> Result<bool, Error> {
    for (sequence, number, data, checksum) in checksum::new_chunks(changes) {
        let sql = "insert into chunk values (?1, ?2, ?3, ?4)";
        connection.prepare_cached(sql)?.execute(params![sequence.0.cast_signed(), number, data, checksum])?;
    }
    let mut fits = true;
    for range in &changes.chunks_removed {
        let sql = "delete from chunk where sequence = ?1 and number >= ?2 and number < ?3";
        let values = params![range.sequence.0.cast_signed(), range.from, range.until];
        let removed = connection.prepare_cached(sql)?.execute(values)?;
        fits &= u32::try_from(removed) == Ok(range.until.saturating_sub(range.from));
    }
    for upload in &changes.uploads_put {
        let sql = "insert or replace into upload values (?1, ?2)";
        let values = params![upload.sequence.0.cast_signed(), upload.chunks];
        connection.prepare_cached(sql)?.execute(values)?;
    }
    for sequence in &changes.uploads_removed {
        let sql = "delete from upload where sequence = ?1";
        connection.prepare_cached(sql)?.execute([sequence.0.cast_signed()])?;
    }
    Ok(fits)
}

/// Copies a message's chunks. A missing chunk reads as null, which violates a constraint. Each has its own
/// statement, because one that reads the table it writes would first buffer all of them in a temporary table.
pub(crate) fn copy(connection: &Connection, from: Sequence, to: Sequence, chunks: u32) -> Result<(), Error> {
    let sql = "insert into chunk select ?2, ?3, data, checksum from (select 1) left join chunk on sequence = ?1 and number = ?3";
    let mut statement = connection.prepare_cached(sql)?;
    for number in 0..chunks {
        statement.execute(params![from.0.cast_signed(), to.0.cast_signed(), number])?;
    }
    Ok(())
}

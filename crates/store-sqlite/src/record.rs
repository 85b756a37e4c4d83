//! Reads and writes records.

use millpond_rules::ChangeSet;
use millpond_rules::job::{JobEntry, JobRange};
use millpond_rules::record::Record;
use millpond_store::persisted::{
    job_entry_from_text, job_range_to_text, record_from_text, record_key_to_text, record_to_text,
};
use rusqlite::{Connection, Error, Row};

use crate::redo::{Parameter as _, Recorder, values};
use crate::row::known;

pub(crate) fn write(recorder: &mut Recorder<'_>, changes: &ChangeSet) -> Result<(), Error> {
    for key in &changes.records_removed {
        recorder.execute("delete from record where key = ?1", values![record_key_to_text(key)])?;
    }
    for record in &changes.records_put {
        let sql = "insert into record values (?1, ?2) on conflict do update set value = ?2";
        recorder.execute(sql, values![record_key_to_text(&record.key()), record_to_text(record)])?;
    }
    Ok(())
}

/// Reads the records that are not job entries.
pub(crate) fn loaded(connection: &Connection) -> Result<Vec<Record>, Error> {
    let sql = "select value, key from record where key < 'job/' \
        union all select value, key from record where key >= 'job0' order by key";
    connection.prepare(sql)?.query_map([], record)?.collect()
}

pub(crate) fn job_entries(
    connection: &Connection,
    range: &JobRange,
) -> Result<(JobRange, Vec<JobEntry>), Error> {
    // Binding a limit would make SQLite prepare the statement again each time.
    let mut statement =
        connection.prepare_cached("select value from record where key >= ?1 and key < ?2 order by key")?;
    let entry = |row: &Row<'_>| {
        let text = row.get_ref(0)?.as_str()?;
        Ok((known(0, job_entry_from_text(text))?, text.len()))
    };
    range.take(statement.query_map(job_range_to_text(range), entry)?)
}

#[cfg(feature = "power-cut")]
pub(crate) fn all(connection: &Connection) -> Result<Vec<Record>, Error> {
    connection.prepare("select value from record order by key")?.query_map([], record)?.collect()
}

/// Decodes the column `value`.
pub(crate) fn record(row: &Row<'_>) -> Result<Record, Error> {
    known(0, record_from_text(row.get_ref(0)?.as_str()?))
}

//! Reads and writes records.

use millpond_rules::ChangeSet;
use millpond_rules::job::{JobEntry, JobRange};
use millpond_rules::record::Record;
use millpond_store::checksum::{job_entry_or_damaged, record_or_damaged, with_checksum};
use millpond_store::persisted::{job_range_to_text, record_key_to_text};
use rusqlite::{Connection, Error, Row};

use crate::redo::{Parameter as _, Recorder, values};
use crate::row::known;

pub(crate) fn write(recorder: &mut Recorder<'_>, changes: &ChangeSet) -> Result<(), Error> {
    for key in &changes.records_removed {
        recorder.execute("delete from record where key = ?1", values![record_key_to_text(key)])?;
    }
    for record in &changes.records_put {
        let sql = "insert into record values (?1, ?2) on conflict do update set value = ?2";
        recorder.execute(sql, values![record_key_to_text(&record.key()), with_checksum(record)])?;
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
    let mut statement = connection
        .prepare_cached("select value, key from record where key >= ?1 and key < ?2 order by key")?;
    let entry = |row: &Row<'_>| {
        let (key, text) = key_and_text(row)?;
        Ok((known(0, job_entry_or_damaged(key, text))?, text.map_or(0, str::len)))
    };
    range.take(statement.query_map(job_range_to_text(range), entry)?)
}

#[cfg(feature = "power-cut")]
pub(crate) fn all(connection: &Connection) -> Result<Vec<Record>, Error> {
    connection.prepare("select value, key from record order by key")?.query_map([], record)?.collect()
}

/// Decodes the columns `value, key`.
pub(crate) fn record(row: &Row<'_>) -> Result<Record, Error> {
    let (key, text) = key_and_text(row)?;
    known(0, record_or_damaged(key, text))
}

/// Reads the columns `value, key`. A damaged value may not be text.
fn key_and_text<'a>(row: &'a Row<'_>) -> Result<(&'a str, Option<&'a str>), Error> {
    Ok((row.get_ref(1)?.as_str()?, row.get_ref(0)?.as_str().ok()))
}

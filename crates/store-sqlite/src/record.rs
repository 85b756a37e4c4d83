//! Reads and writes records.

use millpond_core::ChangeSet;
use millpond_core::record::Record;
use millpond_store::persisted::{record_from_text, record_key_to_text, record_to_text};
use rusqlite::{Connection, Error, Row};

use crate::row::known;

pub(crate) fn write(connection: &Connection, changes: &ChangeSet) -> Result<(), Error> {
    for key in &changes.records_removed {
        connection.prepare_cached("delete from record where key = ?1")?.execute([record_key_to_text(key)])?;
    }
    for record in &changes.records_put {
        let values = [record_key_to_text(&record.key()), record_to_text(record)];
        connection.prepare_cached("insert or replace into record values (?1, ?2)")?.execute(values)?;
    }
    Ok(())
}

pub(crate) fn all(connection: &Connection) -> Result<Vec<Record>, Error> {
    connection.prepare("select value from record order by key")?.query_map([], record)?.collect()
}

/// Decodes the column `value`.
pub(crate) fn record(row: &Row<'_>) -> Result<Record, Error> {
    known(0, record_from_text(row.get_ref(0)?.as_str()?))
}

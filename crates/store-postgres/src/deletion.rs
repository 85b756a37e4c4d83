//! Deletes environments. One short transaction removes the environment's name and fence, which makes its rows
//! unreachable. The upkeep thread then removes the rows in batches, continuing after a restart.
//!
//! Environment numbers are never reused. An application transaction that is open during the deletion can still
//! commit an intake row afterwards, which nothing reads.

use millpond_store::StoreError;

use crate::row::get;
use crate::session::Session;
use crate::text;

/// Every table with a column `environment`, except `head`.
const TABLES: [&str; 16] = [
    "intake",
    "intake_reach",
    "settlement",
    "delivery",
    "message",
    "chunk",
    "upload",
    "dedup",
    "segment",
    "run",
    "counters",
    "low_water",
    "queue",
    "trigger",
    "secret",
    "record",
];

/// Rows per statement. This many chunks hold 256 MiB.
const BATCH_ROWS: usize = 1_000;

/// Returns `false` if the environment does not exist.
pub(crate) fn delete(session: &Session, name: &str) -> Result<bool, StoreError> {
    let sql = "with gone as (delete from environment where name = $1 returning number), \
               fence as (delete from head where environment in (select number from gone)) \
               insert into deleted_environment select number from gone returning 1";
    Ok(!session.query(sql, &[&text::stored(name)], "deleting an environment")?.is_empty())
}

/// Removes the rows of deleted environments until none is left or `stop` returns `true`.
pub(crate) fn remove_rows(session: &Session, stop: impl Fn() -> bool) -> Result<(), StoreError> {
    let context = "removing the rows of a deleted environment";
    for row in session.query("select number from deleted_environment", &[], context)? {
        let number: i32 = get(&row, 0)?;
        for table in TABLES {
            let sql = format!(
                "delete from {table} where ctid = any(array(select ctid from {table} where environment = $1 \
                 limit {BATCH_ROWS})) returning 1"
            );
            while session.query(sql.as_str(), &[&number], context)?.len() == BATCH_ROWS {
                if stop() {
                    return Ok(());
                }
            }
        }
        // The commands that were set aside.
        session.query("delete from intake where environment = $1", &[&-number], context)?;
        // The types hold the environment's grants; see `grant_environment`.
        let sql = "select nullif(concat_ws(', ', environment_type($1), sender_type($1)), '')";
        let granted = session.query(sql, &[&number], context)?;
        if let Some(names) = granted.first().map_or(Ok(None), |row| get::<Option<String>>(row, 0))? {
            session.batch(&format!("drop type {names}"), context)?;
        }
        session.query("delete from deleted_environment where number = $1", &[&number], context)?;
    }
    Ok(())
}

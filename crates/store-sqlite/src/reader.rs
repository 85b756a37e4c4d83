//! Reads on the writer's connection while its transaction holds commits, and otherwise on a dedicated one. There each call
//! is one short transaction, so no long-lived snapshot prevents a WAL reset.
//!
//! The writer's connection also shows the commit that is being flushed. The engine holds back whatever it derives from rows
//! until that commit is durable, but passes payloads on at once, so a missing one is confirmed after the commit.

use std::cell::Cell;
use std::sync::Arc;

use millpond_rules::id::{CommitSequence, Sequence};
use millpond_rules::queue::MessageContent;
use millpond_rules::{Claim, Page, RowKey, Rows, Scan};
use millpond_store::checksum::{damaged_chunk, damaged_content};
use millpond_store::{StoreError, StoreReader};
use rusqlite::{Connection, Error, OptionalExtension, Statement, params};

use crate::error::{before_commit, is_damage};
use crate::row::{self, CONTENT_COLUMNS, DEDUP_COLUMNS, DELIVERY_COLUMNS};
use crate::scan;
use crate::writer::SharedWriter;

/// The read handle for one environment.
#[derive(Debug)]
pub(crate) struct SqliteReader {
    connection: Connection,
    writer: Arc<SharedWriter>,
    /// Whether the current read has met a malformed page and continued.
    has_met_damage: Cell<bool>,
}

impl SqliteReader {
    pub(crate) fn new(connection: Connection, writer: Arc<SharedWriter>) -> Self {
        Self { connection, writer, has_met_damage: Cell::new(false) }
    }

    fn in_snapshot<T>(
        &self,
        context: &'static str,
        read: impl Fn(&Connection, CommitSequence) -> Result<T, Error>,
    ) -> Result<T, StoreError> {
        let read = |connection: &Connection| {
            let sql = "select commit_seq from environment";
            let commit = connection.prepare_cached(sql)?.query_row([], |row| row.get::<_, i64>(0))?;
            read(connection, CommitSequence(commit.cast_unsigned()))
        };
        self.has_met_damage.set(false);
        let latest = self.writer.if_ahead(|writer| {
            let result = writer.read(|connection| read(connection).map_err(before_commit(context)));
            // SQLite refuses every further write in such a transaction.
            if self.has_met_damage.get() {
                writer.roll_back();
            }
            result
        });
        latest.unwrap_or_else(|| self.on_own_connection(read).map_err(before_commit(context)))
    }

    fn on_own_connection<T>(&self, read: impl Fn(&Connection) -> Result<T, Error>) -> Result<T, Error> {
        let connection = &self.connection;
        connection.prepare_cached("begin")?.execute([])?;
        let result = read(connection);
        if !connection.is_autocommit() {
            connection.prepare_cached("rollback")?.execute([])?;
        }
        result
    }

    /// Reads payloads. If any is missing, reads them again between two commits.
    fn payloads<T>(
        &self,
        context: &'static str,
        is_complete: impl FnOnce(&T) -> bool,
        read: impl Fn(&Connection, CommitSequence) -> Result<T, Error>,
    ) -> Result<T, StoreError> {
        let found = self.in_snapshot(context, &read)?;
        if is_complete(&found) {
            return Ok(found);
        }
        drop(found);
        let _excluded = self.writer.exclude_commits();
        self.in_snapshot(context, read)
    }
}

impl StoreReader for SqliteReader {
    fn read(&mut self, keys: &[RowKey]) -> Result<Rows, StoreError> {
        self.in_snapshot("reading rows", |connection, snapshot| {
            let delivery_sql = format!("select {DELIVERY_COLUMNS} from delivery where sequence = ?1");
            let dedup_sql = format!("select {DEDUP_COLUMNS} from dedup where queue = ?1 and key = ?2");
            let mut delivery = connection.prepare_cached(&delivery_sql)?;
            let mut dedup = connection.prepare_cached(&dedup_sql)?;
            let mut progress = connection.prepare_cached(&progress_sql())?;
            let mut rows = Rows { snapshot, ..Rows::default() };
            for key in keys {
                match key {
                    RowKey::Delivery(sequence) => {
                        let found =
                            delivery.query_row([sequence.0.cast_signed()], row::delivery).optional()?;
                        rows.deliveries.push((*sequence, found));
                    }
                    RowKey::Dedup(key) => {
                        let found =
                            dedup.query_row(params![row::queue_of(key), key.key], row::dedup).optional()?;
                        rows.dedup.push((key.clone(), found));
                    }
                    RowKey::Progress(key) => {
                        let values = params![key.cursor.0, key.message.0.cast_signed()];
                        let found = progress.query_row(values, row::delivery).optional()?;
                        rows.progress.push((*key, found));
                    }
                    RowKey::Jobs(range) => rows.jobs.push(crate::record::job_entries(connection, range)?),
                    RowKey::JobIndex(range) => {
                        rows.indexed.push((range.clone(), scan::jobs(connection, range)?))
                    }
                    RowKey::JobScan(scan) => {
                        rows.scanned.push((*scan.clone(), crate::job_scans::read(connection, scan)?))
                    }
                    // Only the owner writes to SQLite, so every claim is free.
                    RowKey::Claim(key) => rows.claims.push((*key, Claim::Free)),
                }
            }
            Ok(rows)
        })
    }

    fn contents(&mut self, messages: &[Sequence]) -> Result<Vec<Option<Arc<MessageContent>>>, StoreError> {
        let is_complete = |found: &Vec<Option<_>>| found.iter().all(Option::is_some);
        self.payloads("reading messages", is_complete, |connection, _| {
            let sql = format!("select {CONTENT_COLUMNS} from message where sequence = ?1");
            let mut statement = connection.prepare_cached(&sql)?;
            let mut content = |&message: &Sequence| match content(connection, &mut statement, message) {
                Err(error) if is_damage(&error) => {
                    self.has_met_damage.set(true);
                    Ok(Some(damaged_content()))
                }
                other => other,
            };
            messages.iter().map(&mut content).collect()
        })
    }

    fn chunk(&mut self, message: Sequence, number: u32) -> Result<Option<Vec<u8>>, StoreError> {
        let found = self.payloads("reading a chunk", Option::is_some, |connection, _| {
            chunk(connection, message, number)
        })?;
        found.map(|data| data.ok_or_else(|| damaged_chunk(message, number))).transpose()
    }

    fn scan(&mut self, scan: &Scan) -> Result<Page, StoreError> {
        self.in_snapshot("scanning", |connection, snapshot| {
            let page = scan::page(connection, scan)?;
            Ok(Page { snapshot, ..page })
        })
    }
}

/// Returns the query for a progress row by cursor and message.
pub(crate) fn progress_sql() -> String {
    format!(
        "select {DELIVERY_COLUMNS} from delivery indexed by delivery_message where queue = ?1 and message = ?2 limit 1"
    )
}

fn content(
    connection: &Connection,
    select: &mut Statement<'_>,
    message: Sequence,
) -> Result<Option<Arc<MessageContent>>, Error> {
    let found = select.query_row([message.0.cast_signed()], |row| Ok(row::content(row))).optional()?;
    let whole = match found {
        None => return Ok(None),
        Some(Some((content, 1))) => chunk(connection, message, 0)?
            .flatten()
            .map(|data| MessageContent { data: data.into(), ..content }),
        Some(other) => other.map(|(content, _)| content),
    };
    Ok(Some(whole.map_or_else(damaged_content, Arc::new)))
}

/// Returns `None` for a missing chunk, and `Some(None)` for a damaged one.
fn chunk(connection: &Connection, message: Sequence, number: u32) -> Result<Option<Option<Vec<u8>>>, Error> {
    let sql = "select data, checksum from chunk where sequence = ?1 and number = ?2";
    let mut statement = connection.prepare_cached(sql)?;
    let key = params![message.0.cast_signed(), number];
    statement.query_row(key, |row| Ok(row::chunk_data(row, number).map(Vec::from))).optional()
}

//! Dumps an environment for verification, using full scans that avoid the indexes under test.

use std::sync::Arc;

use millpond_rules::id::{CommitSequence, Incarnation, LeaseGeneration, QueueNumber, Sequence};
use millpond_rules::queue::{ChunkRow, Data, MessageRow};
use millpond_rules::row::EnvironmentRow;
use millpond_rules::time::Timestamp;
use millpond_store::{MemoryDump, StoreError, StoreErrorKind};
use rusqlite::{Connection, Error, Row};

use crate::connection::Database;
use crate::error::before_commit;
use crate::factory::SqliteFactory;
use crate::redo::{self, begin_reading};
use crate::row::{self, CONTENT_COLUMNS, DEDUP_COLUMNS, DELIVERY_COLUMNS, QUEUE_COLUMNS};
use crate::{segment, trigger};

/// The page cache size of a dump's connection.
const CACHE_KIB: u32 = 1_024;

impl SqliteFactory {
    /// Reads all rows of an environment.
    ///
    /// # Errors
    /// `Unavailable` if the environment does not exist, or any read error.
    pub fn dump(&self, environment: &str) -> Result<MemoryDump, StoreError> {
        let shared = self.shared();
        let Some(entry) = shared.catalogue.find(environment)? else {
            return Err(StoreError::new(StoreErrorKind::Unavailable, "environment is not known"));
        };
        let database = Database {
            path: shared.environments.join(format!("{}.sqlite", entry.file)),
            vfs: shared.vfs.clone(),
            synchronous: shared.settings.synchronous,
        };
        let writer = shared.writer_of(&entry.file);
        if let Some(dump) = writer.if_ahead(|writer| writer.read(checked_rows)) {
            return dump;
        }
        let connection = database.open_reader(CACHE_KIB)?;
        begin_reading(&connection, &redo::read(&*shared.files, &database.path)?)?;
        checked_rows(&connection)
    }
}

fn checked_rows(connection: &Connection) -> Result<MemoryDump, StoreError> {
    let context = "dumping an environment";
    // Counters are read through their queue, so orphaned ones would go unnoticed.
    let orphans = "select count(*) from counters where queue not in (select number from queue)";
    let orphans: i64 = connection.query_row(orphans, [], |row| row.get(0)).map_err(before_commit(context))?;
    if orphans > 0 {
        return Err(StoreError::new(StoreErrorKind::Corrupt, format!("{orphans} counters have no queue")));
    }
    all_rows(connection).map_err(before_commit(context))
}

fn all_rows(connection: &Connection) -> Result<MemoryDump, Error> {
    let sql = "select commit_seq, incarnation, stamp, next_sequence, next_queue, dedup_count, leases_void_below \
               from environment";
    let (commit, environment) = connection.query_row(sql, [], environment_row)?;
    let sql = format!(
        "select {QUEUE_COLUMNS} from queue left join counters on counters.queue = number order by number"
    );
    let with_counters = list(connection, &sql, |row| {
        let (queue, counters) = row::queue_with_counters(row)?;
        // The counter columns are null if the queue has no counters row.
        Ok((queue, row.get::<_, Option<i64>>(13)?.map(|_| counters)))
    })?;
    let (queues, counters): (Vec<_>, Vec<_>) = with_counters.into_iter().unzip();
    let sql = "select sequence, number, data from chunk not indexed order by sequence, number";
    let chunks = list(connection, sql, |row| {
        let data: Vec<u8> = row.get(2)?;
        Ok(ChunkRow { sequence: Sequence(unsigned(row, 0)?), number: row.get(1)?, data: data.into() })
    })?;
    let sql = "select sequence, chunks from upload not indexed order by sequence";
    let uploads = list(connection, sql, row::upload)?;
    let sql = format!("select {CONTENT_COLUMNS}, sequence from message not indexed order by sequence");
    let messages = list(connection, &sql, |row| {
        let sequence = Sequence(unsigned(row, 6)?);
        let (mut content, count) = row::known(0, row::content(row))?;
        let first = chunks.iter().find(|chunk: &&ChunkRow| chunk.sequence == sequence && chunk.number == 0);
        if let Some(first) = first.filter(|_| count == 1) {
            content.data = Data::from(&*first.data);
        }
        Ok(MessageRow { sequence, content: Arc::new(content), chunks: count })
    })?;
    let sql = format!("select {DELIVERY_COLUMNS} from delivery not indexed order by sequence");
    let deliveries = list(connection, &sql, row::delivery)?;
    let sql = format!("select {DEDUP_COLUMNS} from dedup not indexed order by queue, key");
    let dedup = list(connection, &sql, row::dedup)?;
    let (segments, runs) = segment::all(connection)?;
    let (triggers, secret) = trigger::all(connection)?;
    Ok(MemoryDump {
        commit,
        environment,
        queues,
        counters: counters.into_iter().flatten().collect(),
        messages,
        deliveries,
        dedup,
        chunks,
        uploads,
        segments,
        runs,
        triggers,
        secret,
        records: crate::record::all(connection)?,
        low_water: Vec::new(),
        external: Vec::new(),
        claims: Vec::new(),
    })
}

fn environment_row(row: &Row<'_>) -> Result<(CommitSequence, EnvironmentRow), Error> {
    let environment = EnvironmentRow {
        incarnation: Incarnation(unsigned(row, 1)?),
        stamp: Timestamp::from_millis(row.get(2)?),
        next_sequence: Sequence(unsigned(row, 3)?),
        next_queue: QueueNumber(row.get(4)?),
        dedup_count: unsigned(row, 5)?,
        leases_void_below: LeaseGeneration(unsigned(row, 6)?),
    };
    Ok((CommitSequence(unsigned(row, 0)?), environment))
}

fn unsigned(row: &Row<'_>, column: usize) -> Result<u64, Error> {
    row.get::<_, i64>(column).map(i64::cast_unsigned)
}

fn list<T>(
    connection: &Connection,
    sql: &str,
    read: impl FnMut(&Row<'_>) -> Result<T, Error>,
) -> Result<Vec<T>, Error> {
    connection.prepare(sql)?.query_map([], read)?.collect()
}

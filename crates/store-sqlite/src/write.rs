//! Writes a change set, starting with the fence, in a transaction that the caller commits or rolls back.
//!
//! Statements are prepared once per connection. B-tree work dominates the cost (eleven entries over a
//! message's lifetime), so updates avoid indexes on unchanged columns and adjacent rows are deleted by one
//! statement.

mod deliveries;

use std::collections::BTreeSet;
use std::sync::LazyLock;

use millpond_rules::id::{CommitSequence, Sequence};
use millpond_rules::queue::{CountersRow, MessageRow, QueueRow};
use millpond_rules::remembered::Remembered;
use millpond_rules::row::{DedupKey, DedupRow, EnvironmentRow};
use millpond_rules::{ChangeSet, MessageCopy};
use millpond_store::checksum::{self, MessageColumns};
use millpond_store::persisted::{answer_to_text, queue_spec_to_text, role_columns};
use millpond_store::{StoreError, StoreErrorKind};
use rusqlite::{Connection, Error, OptionalExtension, params};

use crate::error::before_commit;
use crate::row::{CONTENT_COLUMNS, queue_of};
use crate::{chunk, record, segment, trigger};

/// Advances the fence and writes all changes.
pub(crate) fn write(connection: &Connection, epoch: i64, changes: &ChangeSet) -> Result<(), StoreError> {
    let moved = fence(connection, epoch, changes.commit, &changes.environment);
    if !moved.map_err(before_commit("advancing the fence"))? {
        let context =
            format!("commit {} of epoch {epoch} does not follow the last stored commit", changes.commit);
        return Err(StoreError::new(StoreErrorKind::Fenced, context));
    }
    let fits = write_rows(connection, changes).map_err(before_commit("writing rows"))?;
    if fits {
        return Ok(());
    }
    Err(StoreError::new(StoreErrorKind::Corrupt, "a row to update, copy or delete is missing"))
}

fn fence(
    connection: &Connection,
    epoch: i64,
    commit: CommitSequence,
    row: &EnvironmentRow,
) -> Result<bool, Error> {
    let sql = "update environment set commit_seq = ?1, incarnation = ?2, stamp = ?3, next_sequence = ?4, \
               next_queue = ?5, dedup_count = ?6, leases_void_below = ?7 \
               where id = 1 and epoch = ?8 and commit_seq = ?1 - 1";
    let values = params![
        commit.0.cast_signed(),
        row.incarnation.0.cast_signed(),
        row.stamp.as_millis(),
        row.next_sequence.0.cast_signed(),
        row.next_queue.0,
        row.dedup_count.cast_signed(),
        row.leases_void_below.0.cast_signed(),
        epoch,
    ];
    Ok(connection.prepare_cached(sql)?.execute(values)? == 1)
}

/// Returns `false` if an expected row is missing.
fn write_rows(connection: &Connection, changes: &ChangeSet) -> Result<bool, Error> {
    put_queues(connection, &changes.queues_put)?;
    put_counters(connection, &changes.counters)?;
    segment::write(connection, changes)?;
    trigger::write(connection, changes)?;
    record::write(connection, changes)?;
    for number in &changes.queues_removed {
        connection.prepare_cached("delete from queue where number = ?1")?.execute([number.0])?;
        connection.prepare_cached("delete from counters where queue = ?1")?.execute([number.0])?;
        segment::remove_queue(connection, *number)?;
    }
    if !copy_messages(connection, &changes.copies)? {
        return Ok(false);
    }
    let fits = deliveries::write(connection, &changes.deliveries)?;
    insert_messages(connection, &changes.messages)?;
    put_dedup(connection, &changes.dedup_put)?;
    remove_dedup(connection, &changes.dedup_removed)?;
    Ok(chunk::write(connection, changes)? && fits)
}

fn put_queues(connection: &Connection, rows: &[QueueRow]) -> Result<(), Error> {
    for row in rows {
        let sql = "insert or replace into queue \
                   values (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10, ?11, ?12, ?13, ?14, ?15, ?16, ?17, ?18, \
                   ?19)";
        let (role, parent, log, start) = role_columns(row.role);
        connection.prepare_cached(sql)?.execute(params![
            row.number.0,
            row.name,
            row.uid.0.to_be_bytes(),
            row.generation.cast_signed(),
            row.revision.cast_signed(),
            row.created_at.as_millis(),
            row.updated_at.as_millis(),
            row.annotations,
            queue_spec_to_text(&row.spec),
            row.paused_at.map(|at| at.as_millis()),
            row.purged_through.0.cast_signed(),
            row.deleted,
            row.sweep_owed,
            row.dead_purged_through.0.cast_signed(),
            role,
            parent,
            log,
            start,
            row.settled_by_sql,
        ])?;
    }
    Ok(())
}

fn put_counters(connection: &Connection, rows: &[CountersRow]) -> Result<(), Error> {
    if rows.is_empty() {
        return Ok(());
    }
    let sql = "insert or replace into counters \
               values (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10, ?11, ?12, ?13, ?14, ?15, ?16, ?17, ?18, ?19)";
    let mut statement = connection.prepare_cached(sql)?;
    for row in rows {
        statement.execute(params![
            row.queue.0,
            row.ready.cast_signed(),
            row.delayed.cast_signed(),
            row.leased.cast_signed(),
            row.dead.cast_signed(),
            row.completed.cast_signed(),
            row.cancelled.cast_signed(),
            row.waiting_bytes.cast_signed(),
            row.leased_bytes.cast_signed(),
            row.dead_bytes.cast_signed(),
            row.finished_bytes.cast_signed(),
            row.total_sent.cast_signed(),
            row.total_delivered.cast_signed(),
            row.total_undone.cast_signed(),
            row.total_acked.cast_signed(),
            row.total_dead.cast_signed(),
            row.total_expired.cast_signed(),
            row.consumer_seen_at.as_millis(),
            row.position.0.cast_signed(),
        ])?;
    }
    Ok(())
}

fn insert_sql(table: &str, columns: &str) -> String {
    let values = vec!["?"; columns.split(',').count()].join(", ");
    // `or fail` needs no statement journal. After an error the whole transaction is rolled back.
    format!("insert or fail into {table} ({columns}) values ({values})")
}

static INSERT_MESSAGE: LazyLock<String> =
    LazyLock::new(|| insert_sql("message", &format!("sequence, {CONTENT_COLUMNS}")));

fn insert_messages(connection: &Connection, rows: &[MessageRow]) -> Result<(), Error> {
    if rows.is_empty() {
        return Ok(());
    }
    let mut statement = connection.prepare_cached(&INSERT_MESSAGE)?;
    for row in rows {
        let columns = MessageColumns::of(row);
        statement.execute(params![
            row.sequence.0.cast_signed(),
            &*row.content.attributes,
            columns.data_kind,
            columns.data_bytes,
            columns.chunks,
            columns.data,
            checksum::of_message(row),
        ])?;
    }
    Ok(())
}

/// Copies messages. It runs before any deletion, because a commit can both copy and delete a message.
fn copy_messages(connection: &Connection, copies: &[MessageCopy]) -> Result<bool, Error> {
    let new: BTreeSet<Sequence> = copies.iter().map(|copy| copy.to).collect();
    for MessageCopy { from, to } in copies {
        let sql = "insert into message select ?2, attributes, data_kind, data_bytes, chunks, data, checksum \
                   from message where sequence = ?1 returning chunks";
        let bounds = [from.0.cast_signed(), to.0.cast_signed()];
        let mut statement = connection.prepare_cached(sql)?;
        let copied = statement.query_row(bounds, |row| row.get(0)).optional()?;
        let Some(chunks) = copied.filter(|_| !new.contains(from)) else { return Ok(false) };
        chunk::copy(connection, *from, *to, chunks)?;
    }
    Ok(true)
}

fn put_dedup(connection: &Connection, rows: &[DedupRow]) -> Result<(), Error> {
    if rows.is_empty() {
        return Ok(());
    }
    let sql = "insert or replace into dedup values (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9)";
    let mut statement = connection.prepare_cached(sql)?;
    for row in rows {
        let sent = match &row.answer {
            Remembered::Sent(sent) => Some(sent),
            _ => None,
        };
        statement.execute(params![
            queue_of(&row.key),
            row.key.key,
            row.digest.to_be_bytes(),
            sent.map(|sent| sent.sent_at.as_millis()),
            sent.map(|sent| sent.first_sequence.0.cast_signed()),
            sent.map(|sent| sent.count),
            sent.map(|sent| sent.nonce_seed.cast_signed()),
            answer_to_text(&row.answer),
            row.expires_at.as_millis(),
        ])?;
    }
    Ok(())
}

fn remove_dedup(connection: &Connection, keys: &[DedupKey]) -> Result<(), Error> {
    if keys.is_empty() {
        return Ok(());
    }
    let mut statement = connection.prepare_cached("delete from dedup where queue = ?1 and key = ?2")?;
    for key in keys {
        statement.execute(params![queue_of(key), key.key])?;
    }
    Ok(())
}

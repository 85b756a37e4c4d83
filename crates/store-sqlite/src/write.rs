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
use rusqlite::{Error, OptionalExtension};

use crate::error::before_commit;
use crate::redo::{Parameter as _, Recorder, values};
use crate::row::{CONTENT_COLUMNS, queue_of};
use crate::{chunk, record, segment, trigger};

/// Advances the fence and writes all changes.
pub(crate) fn write(recorder: &mut Recorder<'_>, epoch: i64, changes: &ChangeSet) -> Result<(), StoreError> {
    let moved = fence(recorder, epoch, changes.commit, &changes.environment);
    if !moved.map_err(before_commit("advancing the fence"))? {
        let context =
            format!("commit {} of epoch {epoch} does not follow the last stored commit", changes.commit);
        return Err(StoreError::new(StoreErrorKind::Fenced, context));
    }
    let fits = write_rows(recorder, changes).map_err(before_commit("writing rows"))?;
    if fits {
        return Ok(());
    }
    Err(StoreError::new(StoreErrorKind::Corrupt, "a row to update, copy or delete is missing"))
}

fn fence(
    recorder: &mut Recorder<'_>,
    epoch: i64,
    commit: CommitSequence,
    row: &EnvironmentRow,
) -> Result<bool, Error> {
    let sql = "update environment set commit_seq = ?1, incarnation = ?2, stamp = ?3, next_sequence = ?4, \
               next_queue = ?5, dedup_count = ?6, leases_void_below = ?7 \
               where id = 1 and epoch = ?8 and commit_seq = ?1 - 1";
    let moved = recorder.execute(
        sql,
        values![
            commit.0.cast_signed(),
            row.incarnation.0.cast_signed(),
            row.stamp.as_millis(),
            row.next_sequence.0.cast_signed(),
            row.next_queue.0,
            row.dedup_count.cast_signed(),
            row.leases_void_below.0.cast_signed(),
            epoch,
        ],
    )?;
    Ok(moved == 1)
}

/// Returns `false` if an expected row is missing.
fn write_rows(recorder: &mut Recorder<'_>, changes: &ChangeSet) -> Result<bool, Error> {
    put_queues(recorder, &changes.queues_put)?;
    put_counters(recorder, &changes.counters)?;
    segment::write(recorder, changes)?;
    trigger::write(recorder, changes)?;
    record::write(recorder, changes)?;
    for number in &changes.queues_removed {
        recorder.execute("delete from queue where number = ?1", values![number.0])?;
        recorder.execute("delete from counters where queue = ?1", values![number.0])?;
        segment::remove_queue(recorder, *number)?;
    }
    if !copy_messages(recorder, &changes.copies)? {
        return Ok(false);
    }
    let fits = deliveries::write(recorder, &changes.deliveries)?;
    insert_messages(recorder, &changes.messages)?;
    put_dedup(recorder, &changes.dedup_put)?;
    remove_dedup(recorder, &changes.dedup_removed)?;
    Ok(chunk::write(recorder, changes)? && fits)
}

fn put_queues(recorder: &mut Recorder<'_>, rows: &[QueueRow]) -> Result<(), Error> {
    for row in rows {
        let sql = "insert or replace into queue \
                   values (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10, ?11, ?12, ?13, ?14, ?15, ?16, ?17, ?18, \
                   ?19)";
        let (role, parent, log, start) = role_columns(row.role);
        recorder.execute(
            sql,
            values![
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
            ],
        )?;
    }
    Ok(())
}

fn put_counters(recorder: &mut Recorder<'_>, rows: &[CountersRow]) -> Result<(), Error> {
    let sql = "insert or replace into counters \
               values (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10, ?11, ?12, ?13, ?14, ?15, ?16, ?17, ?18, ?19)";
    for row in rows {
        recorder.execute(
            sql,
            values![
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
            ],
        )?;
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

fn insert_messages(recorder: &mut Recorder<'_>, rows: &[MessageRow]) -> Result<(), Error> {
    let sql = INSERT_MESSAGE.as_str();
    for row in rows {
        let columns = MessageColumns::of(row);
        recorder.execute(
            sql,
            values![
                row.sequence.0.cast_signed(),
                &*row.content.attributes,
                columns.data_kind,
                columns.data_bytes,
                columns.chunks,
                columns.data,
                checksum::of_message(row),
            ],
        )?;
    }
    Ok(())
}

/// Copies messages. It runs before any deletion, because a commit can both copy and delete a message.
fn copy_messages(recorder: &mut Recorder<'_>, copies: &[MessageCopy]) -> Result<bool, Error> {
    let new: BTreeSet<Sequence> = copies.iter().map(|copy| copy.to).collect();
    for MessageCopy { from, to } in copies {
        let mut select =
            recorder.connection().prepare_cached("select chunks from message where sequence = ?1")?;
        let found = select.query_row([from.0.cast_signed()], |row| row.get(0)).optional()?;
        let Some(chunks) = found.filter(|_| !new.contains(from)) else { return Ok(false) };
        let sql = "insert into message select ?2, attributes, data_kind, data_bytes, chunks, data, checksum \
                   from message where sequence = ?1";
        recorder.execute(sql, values![from.0.cast_signed(), to.0.cast_signed()])?;
        chunk::copy(recorder, *from, *to, chunks)?;
    }
    Ok(true)
}

fn put_dedup(recorder: &mut Recorder<'_>, rows: &[DedupRow]) -> Result<(), Error> {
    let sql = "insert or replace into dedup values (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9)";
    for row in rows {
        let sent = match &row.answer {
            Remembered::Sent(sent) => Some(sent),
            _ => None,
        };
        recorder.execute(
            sql,
            values![
                queue_of(&row.key),
                row.key.key,
                row.digest.to_be_bytes(),
                sent.map(|sent| sent.sent_at.as_millis()),
                sent.map(|sent| sent.first_sequence.0.cast_signed()),
                sent.map(|sent| sent.count),
                sent.map(|sent| sent.nonce_seed.cast_signed()),
                answer_to_text(&row.answer).as_deref(),
                row.expires_at.as_millis(),
            ],
        )?;
    }
    Ok(())
}

fn remove_dedup(recorder: &mut Recorder<'_>, keys: &[DedupKey]) -> Result<(), Error> {
    let sql = "delete from dedup where queue = ?1 and key = ?2";
    for key in keys {
        recorder.execute(sql, values![queue_of(key), key.key])?;
    }
    Ok(())
}

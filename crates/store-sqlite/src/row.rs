//! Converts between typed rows and columns. The codes are part of the stored format (`schema.rs`). Unsigned
//! integers are stored as signed ones with the same bits.

use millpond_rules::id::{LeaseGeneration, LogNumber, QueueNumber, Sequence, Uid};
use millpond_rules::job::JobId;
use millpond_rules::queue::{CountersRow, DeadLetter, DeliveryRow, MessageContent, QueueRow, UploadRow};
use millpond_rules::remembered::{Remembered, SentIds};
use millpond_rules::row::{DedupKey, DedupRow};
use millpond_rules::time::Timestamp;
use millpond_store::checksum::{MessageColumns, intact_chunk};
use millpond_store::persisted::{
    JobColumns, answer_from_text, dead_reason_of, hold_of, queue_spec_from_text, role_of, state_of,
};
use rusqlite::types::Type;
use rusqlite::{Error, Row};

/// The columns that [`delivery`] decodes, in order.
pub(crate) const DELIVERY_COLUMNS: &str = "sequence, queue, state, priority_descending, retried, order_at, due_at, \
     leased_at, lease_generation, delivery_count, failure_count, lost_lease_count, expires_at, nonce, sent_at, \
     entered, dead_at, dead_reason, dead_queue, size_bytes, chunks, message, hold, job_id, listed, start_at, \
     keep_until, job, turn";

/// The columns that [`dedup`] decodes, in order.
pub(crate) const DEDUP_COLUMNS: &str =
    "queue, key, digest, sent_at, first_sequence, count, nonce_seed, answer, expires_at";

/// The queue number stored for the idempotency record of a request other than a send. Real numbers start at 0.
const NO_QUEUE: i64 = -1;

/// Returns the value of the `queue` column for an idempotency key.
pub(crate) fn queue_of(key: &DedupKey) -> i64 {
    key.queue.map_or(NO_QUEUE, |queue| i64::from(queue.0))
}

/// The columns that [`queue_with_counters`] decodes, in order.
pub(crate) const QUEUE_COLUMNS: &str = "queue.number, name, uid, generation, revision, created_at, updated_at, \
     annotations, spec, paused_at, purged_through, deleted, sweep_owed, counters.ready, delayed, leased, dead, \
     completed, cancelled, waiting_bytes, leased_bytes, dead_bytes, finished_bytes, total_sent, total_delivered, total_undone, total_acked, total_dead, total_expired, \
     consumer_seen_at, dead_purged_through, position, role, parent, log, start, \
     settled_by_sql";

/// The number of columns in [`QUEUE_COLUMNS`].
pub(crate) const QUEUE_COLUMN_COUNT: usize = 37;

/// Decodes a delivery from [`DELIVERY_COLUMNS`].
pub(crate) fn delivery(row: &Row<'_>) -> Result<DeliveryRow, Error> {
    let priority: i64 = row.get(3)?;
    let state = known(2, state_of(row.get(2)?))?;
    let dead_letter = match row.get(16)? {
        None => None,
        Some(at) => Some(Box::new(DeadLetter {
            at: Timestamp::from_millis(at),
            reason: known(17, dead_reason_of(row.get(17)?, state))?,
            queue: row.get(18)?,
        })),
    };
    let message = row.get::<_, Option<i64>>(21)?.map(|message| Sequence(message.cast_unsigned()));
    let own = sequence(row, 0)?;
    let plain = DeliveryRow {
        sequence: own,
        message: message.unwrap_or(own),
        queue: QueueNumber(row.get(1)?),
        chunks: row.get(20)?,
        nonce: unsigned(row, 13)?,
        sent_at: time(row, 14)?,
        size_bytes: unsigned(row, 19)?,
        entered: sequence(row, 15)?,
        state,
        priority: known(3, priority.checked_neg().and_then(|priority| i32::try_from(priority).ok()))?,
        retried: row.get(4)?,
        order_at: time(row, 5)?,
        due_at: time(row, 6)?,
        leased_at: time(row, 7)?,
        expires_at: time(row, 12)?,
        lease_generation: LeaseGeneration(unsigned(row, 8)?),
        hold: known(22, hold_of(row.get(22)?))?,
        delivery_count: row.get(9)?,
        failure_count: row.get(10)?,
        lost_lease_count: row.get(11)?,
        dead_letter,
        job: None,
        listed: false,
        turn: None,
    };
    let Some(id) = row.get(23)? else { return Ok(plain) };
    let job = JobColumns {
        id: JobId(u128::from_be_bytes(id)),
        listed: row.get::<_, Option<i64>>(24)?.is_some(),
        start_at_ms: row.get(25)?,
        keep_until_ms: row.get(26)?,
        details: row.get(27)?,
        turn: row.get(28)?,
    };
    known(27, job.added_to(plain))
}

/// Decodes an idempotency record from [`DEDUP_COLUMNS`].
pub(crate) fn dedup(row: &Row<'_>) -> Result<DedupRow, Error> {
    let queue = match row.get(0)? {
        NO_QUEUE => None,
        number => Some(QueueNumber(known(0, u32::try_from(number).ok())?)),
    };
    let answer = match row.get_ref(7)?.as_str_or_null()? {
        Some(text) => known(7, answer_from_text(text))?,
        None => Remembered::Sent(SentIds {
            sent_at: time(row, 3)?,
            first_sequence: sequence(row, 4)?,
            count: row.get(5)?,
            nonce_seed: unsigned(row, 6)?,
        }),
    };
    Ok(DedupRow {
        key: DedupKey { queue, key: row.get(1)? },
        digest: u128::from_be_bytes(row.get(2)?),
        answer,
        expires_at: time(row, 8)?,
    })
}

/// The columns that [`content`] decodes, in order.
pub(crate) const CONTENT_COLUMNS: &str = "attributes, data_kind, data_bytes, chunks, data, checksum";

/// Returns a message's content and the number of its chunks, from [`CONTENT_COLUMNS`], or `None` if it is damaged.
pub(crate) fn content(row: &Row<'_>) -> Option<(MessageContent, u32)> {
    let columns = MessageColumns {
        attributes: row.get_ref(0).ok()?.as_bytes().ok()?,
        data_kind: row.get(1).ok()?,
        data_bytes: row.get(2).ok()?,
        chunks: row.get(3).ok()?,
        data: row.get_ref(4).ok()?.as_bytes().ok()?,
    };
    columns.decode(row.get(5).ok()?)
}

/// Returns a chunk's data, from columns that start with `data, checksum`, or `None` if it is damaged.
pub(crate) fn chunk_data<'a>(row: &'a Row<'_>, number: u32) -> Option<&'a [u8]> {
    intact_chunk(number, row.get_ref(0).ok()?.as_bytes().ok()?, row.get(1).ok()?)
}

/// Decodes an upload from `sequence, chunks`.
pub(crate) fn upload(row: &Row<'_>) -> Result<UploadRow, Error> {
    Ok(UploadRow { sequence: sequence(row, 0)?, chunks: row.get(1)? })
}

/// Decodes a queue and its counters from [`QUEUE_COLUMNS`] of a left join.
pub(crate) fn queue_with_counters(row: &Row<'_>) -> Result<(QueueRow, CountersRow), Error> {
    let queue = QueueRow {
        number: QueueNumber(row.get(0)?),
        role: known(32, role_of((row.get(32)?, row.get(33)?, row.get(34)?, row.get(35)?)))?,
        name: row.get(1)?,
        uid: Uid(u128::from_be_bytes(row.get(2)?)),
        generation: unsigned(row, 3)?,
        revision: unsigned(row, 4)?,
        created_at: time(row, 5)?,
        updated_at: time(row, 6)?,
        annotations: row.get(7)?,
        spec: known(8, queue_spec_from_text(row.get_ref(8)?.as_str()?))?,
        paused_at: row.get::<_, Option<i64>>(9)?.map(Timestamp::from_millis),
        purged_through: sequence(row, 10)?,
        deleted: row.get(11)?,
        sweep_owed: row.get(12)?,
        settled_by_sql: row.get(36)?,
        dead_purged_through: sequence(row, 30)?,
    };
    let count = |column| row.get::<_, Option<i64>>(column).map(|count| count.unwrap_or(0).cast_unsigned());
    let counters = CountersRow {
        queue: queue.number,
        ready: count(13)?,
        delayed: count(14)?,
        leased: count(15)?,
        dead: count(16)?,
        completed: count(17)?,
        cancelled: count(18)?,
        waiting_bytes: count(19)?,
        leased_bytes: count(20)?,
        dead_bytes: count(21)?,
        finished_bytes: count(22)?,
        total_sent: count(23)?,
        total_delivered: count(24)?,
        total_undone: count(25)?,
        total_acked: count(26)?,
        total_dead: count(27)?,
        total_expired: count(28)?,
        consumer_seen_at: Timestamp::from_millis(count(29)?.cast_signed()),
        position: LogNumber(count(31)?),
    };
    Ok((queue, counters))
}

pub(crate) fn time(row: &Row<'_>, column: usize) -> Result<Timestamp, Error> {
    row.get(column).map(Timestamp::from_millis)
}

fn sequence(row: &Row<'_>, column: usize) -> Result<Sequence, Error> {
    unsigned(row, column).map(Sequence)
}

pub(crate) fn unsigned(row: &Row<'_>, column: usize) -> Result<u64, Error> {
    row.get::<_, i64>(column).map(i64::cast_unsigned)
}

/// Unwraps a decoded value. A code or text that this version does not know is treated as corruption.
pub(crate) fn known<T>(column: usize, value: Option<T>) -> Result<T, Error> {
    value.ok_or_else(|| Error::FromSqlConversionFailure(column, Type::Null, "not a known value".into()))
}

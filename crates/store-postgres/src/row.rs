//! Converts between typed rows and columns. The codes are part of the stored format (`migrations/`). Unsigned
//! integers are stored as signed ones with the same bits.

use millpond_rules::id::{Incarnation, LeaseGeneration, LogNumber, QueueNumber, Sequence, Uid};
use millpond_rules::job::JobId;
use millpond_rules::queue::{
    CountersRow, DeadLetter, DeliveryRow, DeliveryState, MessageContent, QueueRow, ReadyKey, UploadRow,
};
use millpond_rules::remembered::{Remembered, SentIds};
use millpond_rules::row::{DedupKey, DedupRow, EnvironmentRow};
use millpond_rules::time::Timestamp;
use millpond_rules::topic::{RunRow, SecretRow, SegmentRow, TriggerRow};
use millpond_rules::{LowWater, StoredOrder};
use millpond_store::checksum::{MessageColumns, intact_chunk, record_or_damaged};
use millpond_store::persisted::{
    JobColumns, LIVE_BYTES, answer_from_text, dead_reason_of, hold_of, live_from_bytes, queue_spec_from_text,
    role_of, state_code, state_of, trigger_spec_from_text,
};
use millpond_store::{StoreError, StoreErrorKind};
use tokio_postgres::Row;
use tokio_postgres::types::FromSql;
use uuid::Uuid;

use crate::text::given;

/// Qualifies columns with a table alias.
macro_rules! qualified {
    ($row:literal: $first:ident $($column:ident)*) => {
        concat!($row, ".", stringify!($first) $(, ", ", $row, ".", stringify!($column))*)
    };
}
pub(crate) use qualified;

/// The columns that [`delivery`] decodes, in order, qualified with the given table alias.
macro_rules! delivery_columns {
    ($row:literal) => {
        $crate::row::qualified!($row: sequence queue state priority_descending retried order_at due_at leased_at
            lease_generation delivery_count failure_count lost_lease_count expires_at nonce sent_at entered dead_at
            dead_reason dead_queue size_bytes chunks message hold listed job_id job start_at keep_until turn)
    };
}
pub(crate) use delivery_columns;

/// `JobId::attributes` in SQL.
macro_rules! job_attributes {
    ($id:literal) => {
        concat!(
            r#"'{"id":"' || "#,
            $id,
            r#" || '","source":"job","type":"job","datacontenttype":"application/json"}'"#
        )
    };
}
pub(crate) use job_attributes;

/// The columns that [`content`] decodes, of the message `t`. Empty attributes stand for those of the job's ID.
macro_rules! content_columns {
    () => {
        concat!(
            "coalesce(nullif(t.attributes, ''), ",
            $crate::row::job_attributes!("t.job_id"),
            ", ''), t.data_kind, t.data_bytes, t.chunks, t.data, t.checksum"
        )
    };
}
pub(crate) use content_columns;

/// The columns that [`dedup`] decodes, in order, qualified with the given table alias.
macro_rules! dedup_columns {
    ($row:literal) => {
        $crate::row::qualified!($row: queue key digest sent_at first_sequence count nonce_seed answer expires_at)
    };
}
pub(crate) use dedup_columns;

/// A subquery that joins the newest counters `c` to a queue `q`.
macro_rules! newest_counters {
    () => {
        "lateral (select n.* from counters n where n.environment = q.environment and n.queue = q.number \
         order by n.written desc limit 1) c on true"
    };
}
pub(crate) use newest_counters;

/// The columns of a left join that [`queue_with_counters`] decodes, in order.
pub(crate) const QUEUE_COLUMNS: &str = "q.number, q.name, q.uid, q.generation, q.revision, q.created_at, q.updated_at, \
     q.annotations, q.spec, q.paused_at, q.purged_through, q.deleted, q.sweep_owed, q.dead_purged_through, q.role, q.parent, \
     q.log, q.start, c.ready, c.delayed, c.leased, c.dead, c.completed, c.cancelled, c.waiting_bytes, c.leased_bytes, \
     c.dead_bytes, c.finished_bytes, c.total_sent, c.total_delivered, c.total_undone, c.total_acked, c.total_dead, \
     c.total_expired, c.consumer_seen_at, c.position, q.settled_by_sql";

/// The queue number stored for the idempotency record of a request other than a send. Real numbers start at 0.
const NO_QUEUE: i64 = -1;

/// Returns the value of the `queue` column for an idempotency key.
pub(crate) fn queue_of(key: &DedupKey) -> i64 {
    key.queue.map_or(NO_QUEUE, |queue| i64::from(queue.0))
}

type Read<T> = Result<T, StoreError>;

/// Reads a column. A type mismatch is treated as corruption.
pub(crate) fn get<'a, T: FromSql<'a>>(row: &'a Row, column: usize) -> Read<T> {
    row.try_get(column).map_err(|error| damaged(column).with_source(error))
}

/// Unwraps a decoded value. A code or text that this version does not know is treated as corruption.
pub(crate) fn known<T>(column: usize, value: Option<T>) -> Read<T> {
    value.ok_or_else(|| damaged(column))
}

fn damaged(column: usize) -> StoreError {
    StoreError::new(StoreErrorKind::Corrupt, format!("column {column} has an unknown value"))
}

pub(crate) fn time(row: &Row, column: usize) -> Read<Timestamp> {
    get(row, column).map(Timestamp::from_millis)
}

pub(crate) fn sequence(row: &Row, column: usize) -> Read<Sequence> {
    unsigned(row, column).map(Sequence)
}

pub(crate) fn unsigned(row: &Row, column: usize) -> Read<u64> {
    get::<i64>(row, column).map(i64::cast_unsigned)
}

/// Reads an integer column into a narrower type.
pub(crate) fn narrow<T: TryFrom<i64>>(row: &Row, column: usize) -> Read<T> {
    known(column, T::try_from(get::<i64>(row, column)?).ok())
}

fn optional_narrow(row: &Row, column: usize) -> Read<Option<u32>> {
    get::<Option<i64>>(row, column)?.map(|number| known(column, u32::try_from(number).ok())).transpose()
}

pub(crate) fn text(row: &Row, column: usize) -> Read<Box<str>> {
    known(column, given(get(row, column)?)).map(Into::into)
}

pub(crate) fn optional_text(row: &Row, column: usize) -> Read<Option<Box<str>>> {
    let Some(stored) = get::<Option<String>>(row, column)? else { return Ok(None) };
    known(column, given(stored)).map(|text| Some(text.into()))
}

fn sixteen_bytes(row: &Row, column: usize) -> Read<u128> {
    let bytes: &[u8] = get(row, column)?;
    known(column, bytes.try_into().ok()).map(u128::from_be_bytes)
}

/// Decodes a delivery from [`delivery_columns`].
pub(crate) fn delivery(row: &Row) -> Read<DeliveryRow> {
    let priority: i64 = get(row, 3)?;
    let state = known(2, state_of(get::<i16>(row, 2)?.into()))?;
    let dead_letter = match get::<Option<i64>>(row, 16)? {
        None => None,
        Some(at) => Some(Box::new(DeadLetter {
            at: Timestamp::from_millis(at),
            reason: known(17, dead_reason_of(get::<i16>(row, 17)?.into(), state))?,
            queue: text(row, 18)?,
        })),
    };
    let message = get::<Option<i64>>(row, 21)?.map(|message| Sequence(message.cast_unsigned()));
    let own = sequence(row, 0)?;
    let plain = DeliveryRow {
        sequence: own,
        message: message.unwrap_or(own),
        queue: QueueNumber(narrow(row, 1)?),
        chunks: narrow(row, 20)?,
        nonce: unsigned(row, 13)?,
        sent_at: time(row, 14)?,
        size_bytes: unsigned(row, 19)?,
        entered: sequence(row, 15)?,
        state,
        priority: known(3, priority.checked_neg().and_then(|priority| i32::try_from(priority).ok()))?,
        retried: get(row, 4)?,
        order_at: time(row, 5)?,
        due_at: time(row, 6)?,
        leased_at: time(row, 7)?,
        expires_at: time(row, 12)?,
        lease_generation: LeaseGeneration(unsigned(row, 8)?),
        hold: known(22, hold_of(get::<i16>(row, 22)?.into()))?,
        delivery_count: narrow(row, 9)?,
        failure_count: narrow(row, 10)?,
        lost_lease_count: narrow(row, 11)?,
        dead_letter,
        job: None,
        listed: false,
        turn: None,
    };
    let Some(id) = get::<Option<Uuid>>(row, 24)? else { return Ok(plain) };
    let job = JobColumns {
        listed: get(row, 23)?,
        id: JobId(id.as_u128()),
        details: optional_text(row, 25)?.map(String::from),
        start_at_ms: get(row, 26)?,
        keep_until_ms: get(row, 27)?,
        turn: get(row, 28)?,
    };
    known(25, job.added_to(plain))
}

/// Decodes an idempotency record from [`dedup_columns`].
pub(crate) fn dedup(row: &Row) -> Read<DedupRow> {
    let queue = match get::<i64>(row, 0)? {
        NO_QUEUE => None,
        number => Some(QueueNumber(known(0, u32::try_from(number).ok())?)),
    };
    let answer = match get::<Option<String>>(row, 7)? {
        Some(stored) => known(7, given(stored).and_then(|text| answer_from_text(&text)))?,
        None => Remembered::Sent(SentIds {
            sent_at: time(row, 3)?,
            first_sequence: sequence(row, 4)?,
            count: narrow(row, 5)?,
            nonce_seed: unsigned(row, 6)?,
        }),
    };
    Ok(DedupRow {
        key: DedupKey { queue, key: text(row, 1)? },
        digest: sixteen_bytes(row, 2)?,
        answer,
        expires_at: time(row, 8)?,
    })
}

/// Returns a message's content and the number of its chunks, or `None` if it is damaged. The columns from `first` on are
/// [`content_columns`].
pub(crate) fn content(row: &Row, first: usize) -> Option<(MessageContent, u32)> {
    let attributes = text(row, first).ok()?;
    let columns = MessageColumns {
        attributes: attributes.as_bytes(),
        data_kind: get::<i16>(row, first + 1).ok()?.into(),
        data_bytes: get(row, first + 2).ok()?,
        chunks: get(row, first + 3).ok()?,
        data: get(row, first + 4).ok()?,
    };
    columns.decode(get(row, first + 5).ok()?)
}

/// Returns a chunk's data, or `None` if it is damaged or null. The columns from `first` on are `data, checksum`.
pub(crate) fn chunk_data(row: &Row, first: usize, number: u32) -> Option<&[u8]> {
    intact_chunk(number, get(row, first).ok()?, get(row, first + 1).ok()?)
}

/// Decodes an upload from `sequence, chunks`.
pub(crate) fn upload(row: &Row) -> Read<UploadRow> {
    Ok(UploadRow { sequence: sequence(row, 0)?, chunks: narrow(row, 1)? })
}

/// Decodes a queue and its counters from [`QUEUE_COLUMNS`].
pub(crate) fn queue_with_counters(row: &Row) -> Read<(QueueRow, CountersRow)> {
    let role = (
        i64::from(get::<i16>(row, 14)?),
        optional_narrow(row, 15)?,
        optional_narrow(row, 16)?,
        get(row, 17)?,
    );
    let queue = QueueRow {
        number: QueueNumber(narrow(row, 0)?),
        role: known(14, role_of(role))?,
        name: text(row, 1)?,
        uid: Uid(sixteen_bytes(row, 2)?),
        generation: unsigned(row, 3)?,
        revision: unsigned(row, 4)?,
        created_at: time(row, 5)?,
        updated_at: time(row, 6)?,
        annotations: text(row, 7)?,
        spec: known(8, given(get(row, 8)?).and_then(|text| queue_spec_from_text(&text)))?,
        paused_at: get::<Option<i64>>(row, 9)?.map(Timestamp::from_millis),
        purged_through: sequence(row, 10)?,
        deleted: get(row, 11)?,
        sweep_owed: get(row, 12)?,
        dead_purged_through: sequence(row, 13)?,
        settled_by_sql: get(row, 36)?,
    };
    let count = |column| get::<Option<i64>>(row, column).map(|count| count.unwrap_or(0).cast_unsigned());
    let counters = CountersRow {
        queue: queue.number,
        ready: count(18)?,
        delayed: count(19)?,
        leased: count(20)?,
        dead: count(21)?,
        completed: count(22)?,
        cancelled: count(23)?,
        waiting_bytes: count(24)?,
        leased_bytes: count(25)?,
        dead_bytes: count(26)?,
        finished_bytes: count(27)?,
        total_sent: count(28)?,
        total_delivered: count(29)?,
        total_undone: count(30)?,
        total_acked: count(31)?,
        total_dead: count(32)?,
        total_expired: count(33)?,
        consumer_seen_at: Timestamp::from_millis(count(34)?.cast_signed()),
        position: LogNumber(count(35)?),
    };
    Ok((queue, counters))
}

/// Decodes a segment from `log, place, live`.
pub(crate) fn segment(row: &Row) -> Read<SegmentRow> {
    let bytes: &[u8; LIVE_BYTES] = known(2, get::<&[u8]>(row, 2)?.try_into().ok())?;
    Ok(SegmentRow {
        log: QueueNumber(narrow(row, 0)?),
        index: unsigned(row, 1)?,
        live: live_from_bytes(bytes),
    })
}

/// Decodes a run from `cursor, first, last`.
pub(crate) fn run(row: &Row) -> Read<RunRow> {
    let number = |column| unsigned(row, column).map(LogNumber);
    Ok(RunRow { cursor: QueueNumber(narrow(row, 0)?), first: number(1)?, last: number(2)? })
}

/// Decodes a trigger from `id, number, uid, created_at, deployment, topic, consumer, target, spec`.
pub(crate) fn trigger(row: &Row) -> Read<TriggerRow> {
    Ok(TriggerRow {
        id: text(row, 0)?,
        number: unsigned(row, 1)?,
        uid: Uid(sixteen_bytes(row, 2)?),
        created_at: time(row, 3)?,
        deployment: optional_text(row, 4)?,
        topic: text(row, 5)?,
        group: text(row, 6)?,
        target: text(row, 7)?,
        spec: known(8, given(get(row, 8)?).and_then(|text| trigger_spec_from_text(&text)))?,
    })
}

/// Decodes an environment's row from `head`. The columns from `first` on are `incarnation, stamp,
/// next_sequence, next_queue, dedup_count, leases_void_below`.
pub(crate) fn environment(row: &Row, first: usize) -> Read<EnvironmentRow> {
    Ok(EnvironmentRow {
        incarnation: Incarnation(unsigned(row, first)?),
        stamp: time(row, first + 1)?,
        next_sequence: sequence(row, first + 2)?,
        next_queue: QueueNumber(narrow(row, first + 3)?),
        dedup_count: unsigned(row, first + 4)?,
        leases_void_below: LeaseGeneration(unsigned(row, first + 5)?),
    })
}

/// Decodes the secret from `current, previous, previous_until, since`.
pub(crate) fn secret(row: &Row) -> Read<SecretRow> {
    let until = get::<Option<i64>>(row, 2)?.map(Timestamp::from_millis);
    let previous = match (optional_text(row, 1)?, until) {
        (None, None) => None,
        (Some(secret), Some(until)) => Some((secret, until)),
        _ => known(1, None)?,
    };
    Ok(SecretRow { current: text(row, 0)?, previous, since: time(row, 3)? })
}

/// Returns the `queue` and `kind` columns that identify an index in `low_water`.
pub(crate) fn order_columns(order: StoredOrder) -> (i64, i16) {
    let state = |state| i16::try_from(state_code(state)).unwrap_or(i16::MAX);
    match order {
        StoredOrder::Ready(queue) => (i64::from(queue.0), state(DeliveryState::Ready)),
        StoredOrder::Due(queue, of) => (i64::from(queue.0), state(of)),
        StoredOrder::Expiry => (NO_QUEUE, 0),
        StoredOrder::DedupExpiry => (NO_QUEUE, 1),
    }
}

/// Decodes a low-water mark from `queue, kind, priority_descending, retried, order_at, sequence`.
pub(crate) fn low_water(row: &Row) -> Read<LowWater> {
    let (number, kind): (i64, i16) = (get(row, 0)?, get(row, 1)?);
    let order = if number == NO_QUEUE {
        known(
            1,
            [StoredOrder::Expiry, StoredOrder::DedupExpiry].get(usize::from(kind.cast_unsigned())).copied(),
        )?
    } else {
        let queue = QueueNumber(known(0, u32::try_from(number).ok())?);
        match known(1, state_of(i64::from(kind)))? {
            DeliveryState::Ready => StoredOrder::Ready(queue),
            state => StoredOrder::Due(queue, state),
        }
    };
    let after = ReadyKey {
        priority_descending: get(row, 2)?,
        retried: get(row, 3)?,
        order_at: Timestamp::from_millis(get(row, 4)?),
        sequence: sequence(row, 5)?,
    };
    Ok(LowWater { order, after })
}

/// Decodes the columns `value, key` of a record.
pub(crate) fn record(row: &Row) -> Result<millpond_rules::record::Record, StoreError> {
    known(0, record_or_damaged(&text(row, 1)?, text(row, 0).ok().as_deref()))
}

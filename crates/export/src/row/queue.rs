//! The export encoding of a queue and its counters.

use millpond_rules::id::{LogNumber, QueueNumber, Sequence, Uid};
use millpond_rules::queue::{CountersRow, QueueRow};
use millpond_rules::time::Timestamp;
use millpond_store::persisted::{queue_spec_from_text, queue_spec_to_text, role_columns, role_of};
use serde::{Deserialize, Serialize};

use super::{hex, unhex};

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct QueueLine {
    number: u32,
    role: (i64, Option<u32>, Option<u32>, Option<i64>),
    name: Box<str>,
    uid: String,
    generation: u64,
    revision: u64,
    created_at_ms: i64,
    updated_at_ms: i64,
    annotations: Box<str>,
    spec: String,
    paused_at_ms: Option<i64>,
    purged_through: u64,
    dead_purged_through: u64,
    deleted: bool,
    sweep_owed: bool,
    #[serde(default)]
    settled_by_sql: bool,
    counters: Option<CountersLine>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct CountersLine {
    ready: u64,
    delayed: u64,
    leased: u64,
    dead: u64,
    completed: u64,
    cancelled: u64,
    waiting_bytes: u64,
    leased_bytes: u64,
    dead_bytes: u64,
    finished_bytes: u64,
    total_sent: u64,
    total_delivered: u64,
    total_undone: u64,
    total_acked: u64,
    total_dead: u64,
    total_expired: u64,
    consumer_seen_at_ms: i64,
    position: u64,
}

pub(super) fn queue_line(row: QueueRow, counters: Option<&CountersRow>) -> QueueLine {
    QueueLine {
        number: row.number.0,
        role: role_columns(row.role),
        name: row.name,
        uid: hex(row.uid.0),
        generation: row.generation,
        revision: row.revision,
        created_at_ms: row.created_at.as_millis(),
        updated_at_ms: row.updated_at.as_millis(),
        annotations: row.annotations,
        spec: queue_spec_to_text(&row.spec),
        paused_at_ms: row.paused_at.map(Timestamp::as_millis),
        purged_through: row.purged_through.0,
        dead_purged_through: row.dead_purged_through.0,
        deleted: row.deleted,
        sweep_owed: row.sweep_owed,
        settled_by_sql: row.settled_by_sql,
        counters: counters.map(counters_line),
    }
}

pub(super) fn queue(line: QueueLine) -> Result<(QueueRow, Option<CountersRow>), &'static str> {
    let number = QueueNumber(line.number);
    let row = QueueRow {
        number,
        role: role_of(line.role).ok_or("role")?,
        name: line.name,
        uid: Uid(unhex(&line.uid).ok_or("uid")?),
        generation: line.generation,
        revision: line.revision,
        created_at: Timestamp::from_millis(line.created_at_ms),
        updated_at: Timestamp::from_millis(line.updated_at_ms),
        annotations: line.annotations,
        spec: queue_spec_from_text(&line.spec).ok_or("spec")?,
        paused_at: line.paused_at_ms.map(Timestamp::from_millis),
        purged_through: Sequence(line.purged_through),
        dead_purged_through: Sequence(line.dead_purged_through),
        deleted: line.deleted,
        sweep_owed: line.sweep_owed,
        settled_by_sql: line.settled_by_sql,
    };
    Ok((row, line.counters.map(|line| counters(number, &line))))
}

fn counters_line(row: &CountersRow) -> CountersLine {
    CountersLine {
        ready: row.ready,
        delayed: row.delayed,
        leased: row.leased,
        dead: row.dead,
        completed: row.completed,
        cancelled: row.cancelled,
        waiting_bytes: row.waiting_bytes,
        leased_bytes: row.leased_bytes,
        dead_bytes: row.dead_bytes,
        finished_bytes: row.finished_bytes,
        total_sent: row.total_sent,
        total_delivered: row.total_delivered,
        total_undone: row.total_undone,
        total_acked: row.total_acked,
        total_dead: row.total_dead,
        total_expired: row.total_expired,
        consumer_seen_at_ms: row.consumer_seen_at.as_millis(),
        position: row.position.0,
    }
}

fn counters(queue: QueueNumber, line: &CountersLine) -> CountersRow {
    CountersRow {
        queue,
        ready: line.ready,
        delayed: line.delayed,
        leased: line.leased,
        dead: line.dead,
        completed: line.completed,
        cancelled: line.cancelled,
        waiting_bytes: line.waiting_bytes,
        leased_bytes: line.leased_bytes,
        dead_bytes: line.dead_bytes,
        finished_bytes: line.finished_bytes,
        total_sent: line.total_sent,
        total_delivered: line.total_delivered,
        total_undone: line.total_undone,
        total_acked: line.total_acked,
        total_dead: line.total_dead,
        total_expired: line.total_expired,
        consumer_seen_at: Timestamp::from_millis(line.consumer_seen_at_ms),
        position: LogNumber(line.position),
    }
}

//! Statements that write messages and deliveries.

use std::collections::{BTreeMap, BTreeSet};

use millpond_rules::id::Sequence;
use millpond_rules::queue::{DeliveryRow, MessageRow};
use millpond_rules::{ChangeSet, DeliveryChange};
use millpond_store::checksum::{self, MessageColumns};
use millpond_store::persisted::{JobColumns, data_kind_code, dead_reason_code, hold_code, state_code};
use millpond_store::{StoreError, StoreErrorKind};
use uuid::Uuid;

use super::{Step, Steps, Value, by_statement, column, count_of, small, step, text_of};
use crate::keyed::{delete_keyed, lookup};
use crate::row::{content_columns, job_attributes};

pub(crate) const COPY_CHUNKS: &str = concat!(
    "with wanted as (select n.target, t.sequence, t.chunks from ",
    lookup!("unnest($2::bigint[], $3::bigint[]) n(source, target)", "message", "t.sequence = n.source"),
    "), copied as (insert into chunk select $1, n.target, t.number, t.data, t.checksum from ",
    lookup!("wanted n", "chunk", "t.sequence = n.sequence and t.number < n.chunks"),
    " returning 1) \
     select demand((select count(*) from copied), (select coalesce(sum(chunks), 0)::bigint from wanted), 'MP002')"
);
pub(crate) const COPY_MESSAGES: &str = concat!(
    "with copied as (insert into message select $1, n.target, ",
    content_columns!(),
    ", n.id, n.queue, n.entered from ",
    lookup!(
        "unnest($2::bigint[], $3::bigint[], $5::uuid[], $6::bigint[], $7::bigint[]) n(source, target, id, queue, entered)",
        "message",
        "t.sequence = n.source"
    ),
    " returning 1) select demand(count(*), $4, 'MP002') from copied"
);

/// Copies messages. It runs before any deletion, because a commit can both copy and delete a message.
pub(super) fn copy_messages(
    steps: &mut Steps,
    environment: i32,
    changes: &ChangeSet,
) -> Result<(), StoreError> {
    let copies = &changes.copies;
    if copies.is_empty() {
        return Ok(());
    }
    let new: BTreeSet<Sequence> = copies.iter().map(|copy| copy.to).collect();
    if copies.iter().any(|copy| new.contains(&copy.from)) {
        return Err(StoreError::new(StoreErrorKind::Corrupt, "a message to copy does not exist yet"));
    }
    let from = column(copies, |copy| copy.from.0.cast_signed());
    let to = column(copies, |copy| copy.to.0.cast_signed());
    step!(steps, COPY_CHUNKS, environment, from.clone(), to.clone());
    step!(steps, COPY_MESSAGES, environment, from, to, count_of(copies));
    add_job_keys(steps, &new_jobs(changes), copies.iter().map(|copy| copy.to));
    Ok(())
}

pub(crate) const REMOVE_DELIVERIES: &str = concat!(
    "with gone as (",
    delete_keyed!("delivery", "unnest($2::bigint[]) n(sequence)", "t.sequence = n.sequence"),
    " returning 1), content as (",
    delete_keyed!("message", "unnest($2::bigint[]) n(sequence)", "t.sequence = n.sequence"),
    ") select demand(count(*), $3, 'MP002') from gone"
);

/// The columns of a delivery except `environment`, as arrays from `$2` on, followed by the given ones. In a select list,
/// unlike in `from`, `unnest` does not first copy each array into a temporary table.
macro_rules! delivery_arrays {
    ($($more:expr)?) => {
        concat!(
            "(select unnest($2::bigint[]) sequence, unnest($3::bigint[]) queue, unnest($4::smallint[]) state, \
             unnest($5::bigint[]) priority_descending, unnest($6::boolean[]) retried, unnest($7::bigint[]) order_at, \
             unnest($8::bigint[]) due_at, unnest($9::bigint[]) leased_at, unnest($10::bigint[]) lease_generation, \
             unnest($11::bigint[]) delivery_count, unnest($12::bigint[]) failure_count, \
             unnest($13::bigint[]) lost_lease_count, unnest($14::bigint[]) expires_at, unnest($15::bigint[]) nonce, \
             unnest($16::bigint[]) sent_at, unnest($17::bigint[]) entered, unnest($18::bigint[]) dead_at, \
             unnest($19::smallint[]) dead_reason, unnest($20::text[]) dead_queue, unnest($21::bigint[]) size_bytes, \
             unnest($22::bigint[]) chunks, unnest($23::bigint[]) message, unnest($24::smallint[]) \"hold\"",
            $($more,)?
            ") n"
        )
    };
}

/// The same, with the job columns. Jobs have statements of their own, so that plain messages do not pay for these.
macro_rules! job_arrays {
    () => {
        delivery_arrays!(
            ", unnest($25::boolean[]) listed, unnest($26::uuid[]) job_id, unnest($27::text[]) job, \
             unnest($28::bigint[]) start_at, unnest($29::bigint[]) keep_until, unnest($30::bigint[]) turn"
        )
    };
}

macro_rules! update_deliveries {
    () => {
        "with changed as (update delivery d set queue = n.queue, state = n.state, \
         priority_descending = n.priority_descending, retried = n.retried, order_at = n.order_at, due_at = n.due_at, \
         leased_at = n.leased_at, lease_generation = n.lease_generation, delivery_count = n.delivery_count, \
         failure_count = n.failure_count, lost_lease_count = n.lost_lease_count, expires_at = n.expires_at, nonce = n.nonce, \
         sent_at = n.sent_at, entered = n.entered, dead_at = n.dead_at, dead_reason = n.dead_reason, dead_queue = n.dead_queue, \
         size_bytes = n.size_bytes, chunks = n.chunks, message = n.message, hold = n.hold"
    };
}

pub(super) const INSERT_DELIVERIES: &str =
    concat!("insert into delivery select $1, n.* from ", delivery_arrays!());
pub(super) const INSERT_JOBS: &str = concat!("insert into delivery select $1, n.* from ", job_arrays!());
pub(crate) const UPDATE_DELIVERIES: &str = concat!(
    update_deliveries!(),
    " from (select n.*, (select t.ctid from delivery t where t.environment = $1 and t.sequence = n.sequence) as place from ",
    delivery_arrays!(),
    ") n where d.ctid = n.place returning 1) select demand(count(*), $25, 'MP002') from changed"
);
/// A plain message that becomes a job also gets the job's keys on its message row.
pub(crate) const UPDATE_JOBS: &str = concat!(
    update_deliveries!(),
    ", listed = n.listed, job_id = n.job_id, job = n.job, start_at = n.start_at, keep_until = n.keep_until, \
     turn = n.turn from ",
    job_arrays!(),
    " cross join lateral (select t.ctid as place, case when t.job_id is null then t.sequence end as adopted from delivery t \
     where t.environment = $1 and t.sequence = n.sequence offset 0) t \
     where d.ctid = t.place returning t.adopted, d.job_id, d.queue, d.entered), \
     adopted as (update message m set job_id = c.job_id, job_queue = c.queue, job_order = c.entered, \
     attributes = coalesce(nullif(m.attributes, ",
    job_attributes!("c.job_id"),
    "), '') from changed c cross join lateral (select t.ctid as place from message t \
     where t.environment = $1 and t.sequence = c.adopted offset 0) t where m.ctid = t.place) \
     select demand(count(*), $31, 'MP002') from changed"
);

macro_rules! insert_messages {
    () => {
        "insert into message select $1, unnest($2::bigint[]), unnest($3::text[]), unnest($4::smallint[]), \
         unnest($5::bigint[]), unnest($6::bigint[]), unnest($7::bytea[]), unnest($8::integer[])"
    };
}

pub(super) const INSERT_MESSAGES: &str = insert_messages!();
pub(super) const INSERT_JOB_MESSAGES: &str =
    concat!(insert_messages!(), ", unnest($9::uuid[]), unnest($10::bigint[]), unnest($11::bigint[])");

/// Advances `external_sequence` past an imported sequence. The wide margin keeps it from moving backwards
/// under concurrent senders, and makes this a no-op for most pages of an import.
pub(crate) const ADVANCE_SEQUENCE: &str = "select setval('external_sequence', least($1::bigint + 1000000, 281474976710655)) \
     from external_sequence where last_value <= $1::bigint";

pub(super) fn write_deliveries(steps: &mut Steps, environment: i32, changes: &ChangeSet) {
    let (mut removed, mut updated, mut inserted) = (Vec::new(), Vec::new(), Vec::new());
    for change in &changes.deliveries {
        match change {
            DeliveryChange::Insert(row) => inserted.push(row),
            DeliveryChange::Update(row) => updated.push(row),
            DeliveryChange::Remove(sequence) => removed.push(sequence.0.cast_signed()),
        }
    }
    if !removed.is_empty() {
        let count = count_of(&removed);
        step!(steps, REMOVE_DELIVERIES, environment, removed, count);
    }
    write_by_kind(steps, [UPDATE_DELIVERIES, UPDATE_JOBS], environment, &updated, true);
    insert_messages(steps, environment, changes);
    write_by_kind(steps, [INSERT_DELIVERIES, INSERT_JOBS], environment, &inserted, false);
    // If the commit ingests no commands, these sequences were allocated elsewhere and are being imported.
    let external = inserted.iter().map(|row| row.sequence).filter(|sequence| sequence.is_external());
    if let Some(highest) = external.max().filter(|_| changes.external_taken.is_empty()) {
        step!(steps, ADVANCE_SEQUENCE, highest.0.cast_signed());
    }
}

/// Returns the deliveries of a commit's new jobs.
fn new_jobs(changes: &ChangeSet) -> BTreeMap<Sequence, &DeliveryRow> {
    let jobs = changes.deliveries.iter().filter_map(|change| match change {
        DeliveryChange::Insert(row) if row.job.is_some() => Some((row.sequence, row)),
        _ => None,
    });
    jobs.collect()
}

/// Adds the ID, queue and order of each message's job, if it has one, to the last statement.
fn add_job_keys(
    steps: &mut Steps,
    jobs: &BTreeMap<Sequence, &DeliveryRow>,
    messages: impl Iterator<Item = Sequence>,
) {
    let rows: Vec<_> = messages.map(|sequence| jobs.get(&sequence)).collect();
    steps.add(column(&rows, |row| Some(Uuid::from_u128((*row)?.job.as_ref()?.id.0))));
    steps.add(column(&rows, |row| row.map(|row| i64::from(row.queue.0))));
    steps.add(column(&rows, |row| row.map(|row| row.entered.0.cast_signed())));
}

fn insert_messages(steps: &mut Steps, environment: i32, changes: &ChangeSet) {
    let messages: &[MessageRow] = &changes.messages;
    if messages.is_empty() {
        return;
    }
    let jobs = new_jobs(changes);
    // Attributes that only repeat the job's ID are left empty. `content_columns` and the view `messages` restore them.
    let attributes = |row: &MessageRow| {
        let (text, job) =
            (&*row.content.attributes, jobs.get(&row.sequence).and_then(|row| row.job.as_ref()));
        text_of(if job.is_some_and(|job| job.id.attributes() == text) { "" } else { text })
    };
    for messages in
        by_statement(messages, |row| MessageColumns::of(row).data.len() + row.content.attributes.len())
    {
        step!(
            steps,
            if jobs.is_empty() { INSERT_MESSAGES } else { INSERT_JOB_MESSAGES },
            environment,
            column(messages, |row| row.sequence.0.cast_signed()),
            column(messages, attributes),
            column(messages, |row| small(data_kind_code(row.content.data_kind))),
            column(messages, |row| row.content.data.size_bytes().cast_signed()),
            column(messages, |row| i64::from(row.chunks)),
            column(messages, |row| MessageColumns::of(row).data.to_vec()),
            column(messages, checksum::of_message),
        );
        if !jobs.is_empty() {
            add_job_keys(steps, &jobs, messages.iter().map(|row| row.sequence));
        }
    }
}

/// Adds the statement for the plain messages among `rows`, and the one for the jobs. `is_counted` appends the number of rows.
fn write_by_kind(
    steps: &mut Steps,
    statements: [&'static str; 2],
    environment: i32,
    rows: &[&DeliveryRow],
    is_counted: bool,
) {
    let (plain, jobs): (Vec<&DeliveryRow>, Vec<_>) = rows.iter().partition(|row| row.job.is_none());
    let bytes = |row: &&DeliveryRow| row.job.as_ref().map_or(0, |job| job.held_bytes() as usize);
    let kinds = statements.into_iter().zip([&plain, &jobs]);
    for (sql, rows) in kinds.flat_map(|(sql, rows)| by_statement(rows, bytes).map(move |rows| (sql, rows))) {
        step_of_deliveries(steps, sql, environment, rows);
        let jobs: Vec<_> = rows.iter().filter_map(|row| JobColumns::of(row)).collect();
        if !jobs.is_empty() {
            steps.add(column(&jobs, |job| job.listed));
            steps.add(column(&jobs, |job| Uuid::from_u128(job.id.0)));
            steps.add(column(&jobs, |job| job.details.as_deref().map(text_of)));
            steps.add(column(&jobs, |job| job.start_at_ms));
            steps.add(column(&jobs, |job| job.keep_until_ms));
            steps.add(column(&jobs, |job| job.turn));
        }
        if is_counted {
            steps.add(count_of(rows));
        }
    }
}

fn step_of_deliveries(steps: &mut Steps, sql: &'static str, environment: i32, rows: &[&DeliveryRow]) {
    let dead = |row: &&DeliveryRow| row.dead_letter.clone();
    step!(
        steps,
        sql,
        environment,
        column(rows, |row| row.sequence.0.cast_signed()),
        column(rows, |row| i64::from(row.queue.0)),
        column(rows, |row| small(state_code(row.state))),
        column(rows, |row| -i64::from(row.priority)),
        column(rows, |row| row.retried),
        column(rows, |row| row.order_at.as_millis()),
        column(rows, |row| row.due_at.as_millis()),
        column(rows, |row| row.leased_at.as_millis()),
        column(rows, |row| row.lease_generation.0.cast_signed()),
        column(rows, |row| i64::from(row.delivery_count)),
        column(rows, |row| i64::from(row.failure_count)),
        column(rows, |row| i64::from(row.lost_lease_count)),
        column(rows, |row| row.expires_at.as_millis()),
        column(rows, |row| row.nonce.cast_signed()),
        column(rows, |row| row.sent_at.as_millis()),
        column(rows, |row| row.entered.0.cast_signed()),
        column(rows, |row| dead(row).map(|dead| dead.at.as_millis())),
        column(rows, |row| dead(row).map(|dead| small(dead_reason_code(dead.reason)))),
        column(rows, |row| dead(row).map(|dead| text_of(&dead.queue))),
        column(rows, |row| row.size_bytes.cast_signed()),
        column(rows, |row| i64::from(row.chunks)),
        column(rows, |row| row.is_progress().then_some(row.message.0.cast_signed())),
        column(rows, |row| small(hold_code(row.hold))),
    );
}

//! Writes deliveries. Jobs have statements of their own, so that plain messages do not pay for their columns.
//!
//! SQLite rewrites an index entry whenever one of its columns is assigned, even to the same value. An update therefore
//! first tries a statement that assigns only what usually changes, and matches only if the rest is unchanged.

use std::sync::LazyLock;

use millpond_rules::DeliveryChange;
use millpond_rules::id::Sequence;
use millpond_rules::queue::{DeliveryRow, DeliveryState};
use millpond_store::persisted::{JobColumns, dead_reason_code, hold_code, state_code};
use rusqlite::Error;

use super::insert_sql;
use crate::redo::{Parameter as _, Recorder, Value, values};
use crate::row::DELIVERY_COLUMNS;

/// The number of columns that a plain message uses. The job columns follow them.
const PLAIN_COLUMNS: usize = 23;

static INSERT_PLAIN: LazyLock<String> = LazyLock::new(|| {
    let names: Vec<_> = DELIVERY_COLUMNS.split(',').take(PLAIN_COLUMNS).collect();
    insert_sql("delivery", &names.join(","))
});
static INSERT_JOB: LazyLock<String> = LazyLock::new(|| insert_sql("delivery", DELIVERY_COLUMNS));

macro_rules! update {
    ($set:literal, $condition:literal) => {
        concat!(
            "update delivery set state = ?3, retried = ?5, order_at = ?6, due_at = ?7, leased_at = ?8, \
             lease_generation = ?9, delivery_count = ?10, failure_count = ?11, lost_lease_count = ?12, nonce = ?14, \
             sent_at = ?15, dead_at = ?17, dead_reason = ?18, dead_queue = ?19, size_bytes = ?20, chunks = ?21, \
             hold = ?23",
            $set,
            " where sequence = ?1",
            $condition
        )
    };
}

/// For a lease, nack or promotion of a plain message.
const UPDATE_PLAIN: &str = update!(
    "",
    " and queue = ?2 and priority_descending = ?4 and expires_at = ?13 and entered = ?16 and message is ?22"
);
/// For a fetch, heartbeat or promotion of a job.
const UPDATE_JOB: &str = update!(
    ", priority_descending = ?4, listed = ?25, start_at = ?26, keep_until = ?27, job = ?28, turn = ?29",
    " and expires_at = ?13 and job_id = ?24"
);
/// For any other change of a job.
const MOVE_JOB: &str = update!(
    ", priority_descending = ?4, expires_at = ?13, listed = ?25, start_at = ?26, keep_until = ?27, job = ?28, turn = ?29",
    " and job_id = ?24"
);
/// For any change.
const REWRITE: &str = update!(
    ", queue = ?2, priority_descending = ?4, expires_at = ?13, entered = ?16, message = ?22, job_id = ?24, \
     listed = ?25, start_at = ?26, keep_until = ?27, job = ?28, turn = ?29",
    ""
);

/// Returns `false` if a row to update or delete is missing.
pub(super) fn write(recorder: &mut Recorder<'_>, changes: &[DeliveryChange]) -> Result<bool, Error> {
    let (mut removed, mut updated, mut plain, mut jobs) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for change in changes {
        match change {
            DeliveryChange::Insert(row) if row.job.is_some() => jobs.push(row),
            DeliveryChange::Insert(row) => plain.push(row),
            DeliveryChange::Update(row) => updated.push(row),
            DeliveryChange::Remove(sequence) => removed.push(*sequence),
        }
    }
    removed.sort_unstable();
    let fits = remove_runs(recorder, &removed)? && update_all(recorder, &updated)?;
    insert_all(recorder, &INSERT_PLAIN, &plain)?;
    insert_all(recorder, &INSERT_JOB, &jobs)?;
    Ok(fits)
}

fn insert_all(recorder: &mut Recorder<'_>, sql: &'static str, rows: &[&DeliveryRow]) -> Result<(), Error> {
    rows.iter().try_for_each(|row| execute_first(recorder, &[sql], row).map(drop))
}

fn update_all(recorder: &mut Recorder<'_>, rows: &[&DeliveryRow]) -> Result<bool, Error> {
    for row in rows {
        let statements: &[&str] = match row.job {
            None => &[UPDATE_PLAIN, REWRITE],
            Some(_) if row.state <= DeliveryState::Leased => &[UPDATE_JOB, MOVE_JOB, REWRITE],
            Some(_) => &[MOVE_JOB, REWRITE],
        };
        if !execute_first(recorder, statements, row)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Runs statements on a row's columns, in table order, until one writes it. Returns `false` if none does.
fn execute_first(
    recorder: &mut Recorder<'_>,
    statements: &[&'static str],
    row: &DeliveryRow,
) -> Result<bool, Error> {
    let mut execute = |values: &[Value<'_>]| {
        for sql in statements {
            if recorder.execute(sql, values)? == 1 {
                return Ok(true);
            }
        }
        Ok(false)
    };
    let dead_letter = row.dead_letter.as_deref();
    let columns = JobColumns::of(row);
    let job = columns.as_ref();
    let job_id = job.map(|job| job.id.0.to_be_bytes());
    execute(values![
        row.sequence.0.cast_signed(),
        row.queue.0,
        state_code(row.state),
        -i64::from(row.priority),
        row.retried,
        row.order_at.as_millis(),
        row.due_at.as_millis(),
        row.leased_at.as_millis(),
        row.lease_generation.0.cast_signed(),
        row.delivery_count,
        row.failure_count,
        row.lost_lease_count,
        row.expires_at.as_millis(),
        row.nonce.cast_signed(),
        row.sent_at.as_millis(),
        row.entered.0.cast_signed(),
        dead_letter.map(|dead| dead.at.as_millis()),
        dead_letter.map(|dead| dead_reason_code(dead.reason)),
        dead_letter.map(|dead| &*dead.queue),
        row.size_bytes.cast_signed(),
        row.chunks,
        row.is_progress().then_some(row.message.0.cast_signed()),
        hold_code(row.hold),
        job_id.as_ref().map(|id| id.as_slice()),
        job.filter(|job| job.listed).map(|_| state_code(row.state)),
        job.map(|job| job.start_at_ms),
        job.map(|job| job.keep_until_ms),
        job.and_then(|job| job.details.as_deref()),
        job.and_then(|job| job.turn),
    ])
}

/// The maximum number of rows that one statement deletes. SQLite holds a copy of each page that it changes in memory.
const STATEMENT_ROWS_MAX: usize = 256;

/// Deletes deliveries and messages, with one pair of statements for each range of consecutive sequences.
fn remove_runs(recorder: &mut Recorder<'_>, sorted: &[Sequence]) -> Result<bool, Error> {
    let runs = sorted.chunk_by(|before, after| before.next() == *after);
    for run in runs.flat_map(|run| run.chunks(STATEMENT_ROWS_MAX)) {
        let (Some(first), Some(last)) = (run.first(), run.last()) else { continue };
        let bounds = [first, last].map(|sequence| Value::Integer(sequence.0.cast_signed()));
        if recorder.execute("delete from delivery where sequence between ?1 and ?2", &bounds)? != run.len() {
            return Ok(false);
        }
        recorder.execute("delete from message where sequence between ?1 and ?2", &bounds)?;
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use rusqlite::Connection;

    use super::*;
    use crate::migrate::Schema;

    /// Returns the indexes that a statement may write.
    fn written(sql: &str) -> Vec<String> {
        let connection = Connection::open_in_memory().expect("memory opens");
        Schema::Environment.migrate(&connection, None).expect("the schema is valid");
        let mut statement = connection.prepare(&format!("explain {sql}")).expect("it is valid");
        let steps = statement.raw_query().mapped(|row| Ok((row.get::<_, String>(1)?, row.get::<_, i64>(3)?)));
        let pages = steps.map(Result::unwrap).filter(|(step, _)| step == "OpenWrite");
        let name = |(_, page)| {
            connection
                .query_row("select name from sqlite_schema where rootpage = ?1", [page], |row| row.get(0))
        };
        let mut names: Vec<String> =
            pages.map(name).map(Result::unwrap).filter(|name| name != "delivery").collect();
        names.sort();
        names
    }

    #[test]
    fn usual_updates_write_only_the_indexes_that_they_change() {
        assert_eq!(written(UPDATE_PLAIN), ["delivery_due", "delivery_ready"]);
        assert_eq!(written(UPDATE_JOB), ["delivery_due", "delivery_listed", "delivery_ready"]);
        assert_eq!(
            written(MOVE_JOB),
            ["delivery_due", "delivery_expiry", "delivery_listed", "delivery_ready"]
        );
    }
}

//! Writes deliveries. Jobs have statements of their own, so that plain messages do not pay for their columns.
//!
//! SQLite rewrites an index entry whenever one of its columns is assigned, even to the same value. An update therefore
//! first tries a statement that assigns only what usually changes, and matches only if the rest is unchanged.

use std::sync::LazyLock;

use millpond_rules::DeliveryChange;
use millpond_rules::id::Sequence;
use millpond_rules::queue::{DeliveryRow, DeliveryState};
use millpond_store::persisted::{JobColumns, dead_reason_code, hold_code, state_code};
use rusqlite::types::Null;
use rusqlite::{CachedStatement, Connection, Error};

use super::insert_sql;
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
pub(super) fn write(connection: &Connection, changes: &[DeliveryChange]) -> Result<bool, Error> {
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
    let fits = remove_runs(connection, &removed)? && update_all(connection, &updated)?;
    insert_all(connection, &INSERT_PLAIN, &plain)?;
    insert_all(connection, &INSERT_JOB, &jobs)?;
    Ok(fits)
}

fn insert_all(connection: &Connection, sql: &str, rows: &[&DeliveryRow]) -> Result<(), Error> {
    if rows.is_empty() {
        return Ok(());
    }
    let mut statement = connection.prepare_cached(sql)?;
    rows.iter().try_for_each(|row| execute(&mut statement, row).map(drop))
}

fn update_all(connection: &Connection, rows: &[&DeliveryRow]) -> Result<bool, Error> {
    let mut statements = [UPDATE_PLAIN, UPDATE_JOB, MOVE_JOB, REWRITE].map(|sql| (sql, None));
    let [plain, job, moved, rewrite] = &mut statements;
    for row in rows {
        // Looking a statement up hashes its text, so each is looked up once.
        let run = |(sql, prepared): &mut (&str, Option<_>)| -> Result<bool, Error> {
            let statement = match prepared {
                Some(statement) => statement,
                None => prepared.insert(connection.prepare_cached(sql)?),
            };
            Ok(execute(statement, row)? == 1)
        };
        let is_updated = match row.job {
            None => run(plain)?,
            Some(_) => row.state <= DeliveryState::Leased && run(job)? || run(moved)?,
        };
        if !is_updated && !run(rewrite)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Runs a statement on the columns that it takes, and returns the number of rows written.
fn execute(statement: &mut CachedStatement<'_>, row: &DeliveryRow) -> Result<usize, Error> {
    bind_delivery(statement, row)?;
    if statement.parameter_count() > PLAIN_COLUMNS {
        bind_job(statement, row)?;
    }
    statement.raw_execute()
}

/// Binds the columns of a plain message, in table order.
fn bind_delivery(statement: &mut CachedStatement<'_>, row: &DeliveryRow) -> Result<(), Error> {
    let dead_letter = row.dead_letter.as_deref();
    statement.raw_bind_parameter(1, row.sequence.0.cast_signed())?;
    statement.raw_bind_parameter(2, row.queue.0)?;
    statement.raw_bind_parameter(3, state_code(row.state))?;
    statement.raw_bind_parameter(4, -i64::from(row.priority))?;
    statement.raw_bind_parameter(5, row.retried)?;
    statement.raw_bind_parameter(6, row.order_at.as_millis())?;
    statement.raw_bind_parameter(7, row.due_at.as_millis())?;
    statement.raw_bind_parameter(8, row.leased_at.as_millis())?;
    statement.raw_bind_parameter(9, row.lease_generation.0.cast_signed())?;
    statement.raw_bind_parameter(10, row.delivery_count)?;
    statement.raw_bind_parameter(11, row.failure_count)?;
    statement.raw_bind_parameter(12, row.lost_lease_count)?;
    statement.raw_bind_parameter(13, row.expires_at.as_millis())?;
    statement.raw_bind_parameter(14, row.nonce.cast_signed())?;
    statement.raw_bind_parameter(15, row.sent_at.as_millis())?;
    statement.raw_bind_parameter(16, row.entered.0.cast_signed())?;
    statement.raw_bind_parameter(17, dead_letter.map(|dead| dead.at.as_millis()))?;
    statement.raw_bind_parameter(18, dead_letter.map(|dead| dead_reason_code(dead.reason)))?;
    statement.raw_bind_parameter(19, dead_letter.map(|dead| &*dead.queue))?;
    statement.raw_bind_parameter(20, row.size_bytes.cast_signed())?;
    statement.raw_bind_parameter(21, row.chunks)?;
    let message = row.is_progress().then_some(row.message.0.cast_signed());
    statement.raw_bind_parameter(22, message)?;
    statement.raw_bind_parameter(23, hold_code(row.hold))
}

/// Binds the job columns, in table order.
fn bind_job(statement: &mut CachedStatement<'_>, row: &DeliveryRow) -> Result<(), Error> {
    let first = PLAIN_COLUMNS + 1;
    let Some(job) = JobColumns::of(row) else {
        return (first..first + 6).try_for_each(|column| statement.raw_bind_parameter(column, Null));
    };
    statement.raw_bind_parameter(first, job.id.0.to_be_bytes())?;
    statement.raw_bind_parameter(first + 1, job.listed.then(|| state_code(row.state)))?;
    statement.raw_bind_parameter(first + 2, job.start_at_ms)?;
    statement.raw_bind_parameter(first + 3, job.keep_until_ms)?;
    statement.raw_bind_parameter(first + 4, job.details)?;
    statement.raw_bind_parameter(first + 5, job.turn)
}

/// Deletes deliveries and messages, with one pair of statements for each range of consecutive sequences.
fn remove_runs(connection: &Connection, sorted: &[Sequence]) -> Result<bool, Error> {
    if sorted.is_empty() {
        return Ok(true);
    }
    let mut delivery = connection.prepare_cached("delete from delivery where sequence between ?1 and ?2")?;
    let mut message = connection.prepare_cached("delete from message where sequence between ?1 and ?2")?;
    for run in sorted.chunk_by(|before, after| before.next() == *after) {
        let (Some(first), Some(last)) = (run.first(), run.last()) else { continue };
        let bounds = [first.0.cast_signed(), last.0.cast_signed()];
        if delivery.execute(bounds)? != run.len() {
            return Ok(false);
        }
        message.execute(bounds)?;
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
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

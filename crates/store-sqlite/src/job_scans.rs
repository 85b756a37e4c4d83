//! Reads the first jobs of several queues. It finds their keys in the indexes, and reads only the rows that it returns.

use std::collections::BTreeMap;
use std::ops::Range;

use millpond_rules::id::{QueueNumber, Sequence};
use millpond_rules::job::{JobOrder, JobScan, ScanSource};
use millpond_rules::queue::{DeliveryRow, DeliveryState, DueKey};
use millpond_rules::time::Timestamp;
use millpond_store::persisted::state_code;
use rusqlite::{Connection, Error, OptionalExtension, Row};

use crate::row::{self, DELIVERY_COLUMNS};

const BY_ID: &str =
    "select sequence from delivery indexed by delivery_job_id where queue = ?1 and job_id = ?2";
const OLDEST: &str = "select 0, entered, sequence from delivery indexed by delivery_job_order \
    where queue = ?1 and job_id is not null and entered >= ?2 and entered < ?3 order by entered";
const NEWEST: &str = "select 0, entered, sequence from delivery indexed by delivery_job_order \
    where queue = ?1 and job_id is not null and entered >= ?2 and entered < ?3 order by entered desc";
/// A row value cannot seek on the rowid, so the jobs that finished in the same millisecond have their own query.
const FINISHED_WITH: &str = "select due_at, sequence, sequence from delivery indexed by delivery_due \
    where queue = ?1 and state = :state and state <> 1 and due_at = ?2 and sequence < ?3 order by sequence desc";
const FINISHED_BEFORE: &str = "select due_at, sequence, sequence from delivery indexed by delivery_due \
    where queue = ?1 and state = :state and state <> 1 and due_at >= ?2 and due_at < ?3 order by due_at desc, sequence desc";
const READY: &str =
    "select 0, entered, sequence from delivery indexed by delivery_ready where queue = ?1 and state = 1";
const NOT_READY: &str = "select 0, entered, sequence from delivery indexed by delivery_due where queue = ?1 and state = :state and state <> 1";

/// A job's position and the rowid of its delivery.
type Found = (DueKey, i64);

fn found(row: &Row<'_>) -> Result<Found, Error> {
    Ok((DueKey { due_at: Timestamp::from_millis(row.get(0)?), sequence: Sequence(row.get(1)?) }, row.get(2)?))
}

pub(crate) fn read(connection: &Connection, scan: &JobScan) -> Result<Vec<DeliveryRow>, Error> {
    let sequences = match (scan.source, scan.order) {
        (ScanSource::Id(id), _) => {
            let mut select = connection.prepare_cached(BY_ID)?;
            let find = |queue: &QueueNumber| {
                select.query_row((queue.0, id.0.to_be_bytes()), |row| row.get(0)).optional().transpose()
            };
            scan.queues.iter().filter_map(find).collect::<Result<_, _>>()?
        }
        (ScanSource::All, order) => {
            let mut select =
                connection.prepare_cached(if order == JobOrder::Oldest { OLDEST } else { NEWEST })?;
            merge(scan, |queue, range| {
                select.query_row((queue.0, range.start.sequence.0, range.end.sequence.0), found).optional()
            })?
        }
        (ScanSource::State(state), JobOrder::LastFinished) => last_finished(connection, scan, state)?,
        (ScanSource::State(state), _) => sorted(connection, scan, state)?,
    };
    let mut select =
        connection.prepare_cached(&format!("select {DELIVERY_COLUMNS} from delivery where sequence = ?1"))?;
    let rows = sequences.into_iter().map(|sequence| select.query_row([sequence], row::delivery));
    Ok(scan.select(rows.collect::<Result<_, _>>()?))
}

/// Merges the queues, given a function that returns the first job of one in a range.
fn merge(
    scan: &JobScan,
    mut first: impl FnMut(QueueNumber, Range<DueKey>) -> Result<Option<Found>, Error>,
) -> Result<Vec<i64>, Error> {
    let mut head =
        |queue, range| Ok::<_, Error>(first(queue, range)?.map(|job| (scan.order.rank(job.0), (queue, job))));
    let (mut heads, mut sequences) = (BTreeMap::new(), Vec::new());
    for queue in scan.queues.iter() {
        heads.extend(head(*queue, scan.from..scan.until)?);
    }
    while sequences.len() < scan.limit
        && let Some((_, (queue, (position, sequence)))) = heads.pop_first()
    {
        sequences.push(sequence);
        heads.extend(head(queue, scan.order.after(scan.from..scan.until, position))?);
    }
    Ok(sequences)
}

fn last_finished(connection: &Connection, scan: &JobScan, state: DeliveryState) -> Result<Vec<i64>, Error> {
    let prepare = |sql| connection.prepare_cached(&in_state(sql, state));
    let (mut with, mut before) = (prepare(FINISHED_WITH)?, prepare(FINISHED_BEFORE)?);
    merge(scan, |queue, Range { start, end }| {
        let (from, until) = (start.due_at.as_millis(), end.due_at.as_millis());
        if end.sequence.0 > 0
            && let Some(tie) = with.query_row((queue.0, until, end.sequence.0), found).optional()?
        {
            return Ok(Some(tie));
        }
        before.query_row((queue.0, from, until), found).optional()
    })
}

fn sorted(connection: &Connection, scan: &JobScan, state: DeliveryState) -> Result<Vec<i64>, Error> {
    let mut select = connection
        .prepare_cached(&in_state(if state == DeliveryState::Ready { READY } else { NOT_READY }, state))?;
    let mut jobs = Vec::new();
    for queue in scan.queues.iter() {
        for job in select.query_map([queue.0], found)? {
            jobs.push(job?);
        }
    }
    jobs.retain(|(position, _)| (scan.from..scan.until).contains(position));
    jobs.sort_unstable_by_key(|(position, _)| scan.order.rank(*position));
    Ok(jobs.into_iter().map(|(_, sequence)| sequence).take(scan.limit).collect())
}

/// Writes the state into a query. SQLite compares a bound one with the conditions of partial indexes, and would prepare
/// the query again for each queue.
fn in_state(sql: &str, state: DeliveryState) -> String {
    sql.replace(":state", &state_code(state).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scan::tests::plan;

    #[test]
    fn the_head_of_a_queue_is_one_seek_in_an_index() {
        for (sql, search) in [
            (BY_ID, "job_id (queue=? AND job_id=?)"),
            (OLDEST, "job_order (queue=? AND entered>? AND entered<?)"),
            (NEWEST, "job_order (queue=? AND entered>? AND entered<?)"),
            (FINISHED_WITH, "due (queue=? AND state=? AND due_at=? AND rowid<?)"),
            (FINISHED_BEFORE, "due (queue=? AND state=? AND due_at>? AND due_at<?)"),
        ] {
            let plan = plan(&in_state(sql, DeliveryState::Completed));
            assert_eq!(plan, format!("SEARCH delivery USING COVERING INDEX delivery_{search}"));
        }
    }
}

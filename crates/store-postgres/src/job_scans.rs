//! Reads the first jobs of several queues, with one statement for each scan.
//!
//! A merge first reads the head of every queue, since only the `limit` best can contribute. Reading `limit` jobs from
//! each of those would be quadratic. It therefore samples `limit / rank` jobs from each, and then reads only up to the
//! edge, which is the job at the limit in that sample.

use millpond_rules::job::{JobOrder, JobScan, ScanSource};
use millpond_rules::queue::DeliveryState;
use millpond_store::persisted::state_code;
use tokio_postgres::types::ToSql;
use uuid::Uuid;

use crate::row::delivery_columns;
use crate::scan::Walk;

/// Reads the deliveries whose sequences a query returns.
macro_rules! deliveries {
    ($($query:expr),+) => {
        concat!(
            "select ", delivery_columns!("d"), " from (", $($query),+, ") s cross join lateral \
             (select t.* from delivery t where t.environment = $1 and t.sequence = s.sequence offset 0) d"
        )
    };
}

macro_rules! by_creation {
    ($direction:literal, $first:literal, $last:literal) => {
        deliveries!(
            "with heads as materialized (select n.queue, h.job_order from unnest($2::bigint[]) n(queue) \
             cross join lateral (select t.job_order from message t where t.environment = $1 and t.job_queue = n.queue \
             and t.job_order between $4 and $5 order by t.job_order ", $direction, " limit 1) h \
             order by h.job_order ", $direction, " limit $3), \
             ranked as (select queue, row_number() over (order by job_order ", $direction, ") rank from heads n), \
             edge as (select s.job_order from ranked n cross join lateral (select t.job_order from message t \
             where t.environment = $1 and t.job_queue = n.queue and t.job_order between $4 and $5 \
             order by t.job_order ", $direction, " limit $3 / n.rank) s \
             order by s.job_order ", $direction, " offset $3 - 1 limit 1) \
             select m.sequence from heads n cross join lateral (select t.sequence, t.job_order from message t \
             where t.environment = $1 and t.job_queue = n.queue and t.job_order between ", $first, " and ", $last,
            " order by t.job_order ", $direction, " limit $3) m order by m.job_order ", $direction, " limit $3"
        )
    };
}

macro_rules! by_state {
    ($condition:literal, $index_order:literal) => {
        deliveries!(
            "select m.sequence from unnest($2::bigint[]) n(queue) cross join lateral (select t.sequence, t.entered \
             from delivery t where t.environment = $1 and t.queue = n.queue and ", $condition,
            " order by ", $index_order, " offset 0) m where m.entered between $4 and $5 order by m.entered * $6 limit $3"
        )
    };
}

pub(crate) const BY_ID: &str = deliveries!(
    "select m.sequence from unnest($2::bigint[]) n(queue) cross join lateral (select t.sequence from message t \
     where t.environment = $1 and t.job_queue = n.queue and t.job_id between $3 and $3 order by t.job_id limit 1) m"
);
pub(crate) const OLDEST: &str = by_creation!("asc", "$4", "coalesce((table edge), $5)");
pub(crate) const NEWEST: &str = by_creation!("desc", "coalesce((table edge), $4)", "$5");
pub(crate) const READY: &str = by_state!("t.state = 1", "t.priority_descending, t.retried, t.order_at");
pub(crate) const NOT_READY: &str = by_state!("t.state = $7::bigint and t.state <> 1", "t.due_at");
pub(crate) const LAST_FINISHED: &str = deliveries!(
    "with heads as materialized (select n.queue, h.due_at from unnest($2::bigint[]) n(queue) cross join lateral \
     (select t.due_at, t.sequence from delivery t where t.environment = $1 and t.queue = n.queue \
     and t.state = $7::bigint and t.state <> 1 and t.due_at >= $4 and (t.due_at, t.sequence) < ($5, $6) \
     order by t.due_at desc, t.sequence desc limit 1) h order by h.due_at desc, h.sequence desc limit $3), \
     ranked as (select queue, row_number() over (order by due_at desc) rank from heads n), \
     edge as (select s.due_at from ranked n cross join lateral (select t.due_at from delivery t \
     where t.environment = $1 and t.queue = n.queue and t.state = $7 and t.state <> 1 \
     and t.due_at >= $4 and (t.due_at, t.sequence) < ($5, $6) \
     order by t.due_at desc, t.sequence desc limit $3 / n.rank) s order by s.due_at desc offset $3 - 1 limit 1) \
     select m.sequence from heads n cross join lateral (select t.due_at, t.sequence from delivery t \
     where t.environment = $1 and t.queue = n.queue and t.state = $7 and t.state <> 1 \
     and t.due_at >= coalesce((table edge), $4) and (t.due_at, t.sequence) < ($5, $6) \
     order by t.due_at desc, t.sequence desc limit $3) m order by m.due_at desc, m.sequence desc limit $3"
);

/// Returns the query of a scan. Its rows include the scan's result.
pub(crate) fn walk(environment: i32, scan: &JobScan) -> Walk {
    let queues: Vec<i64> = scan.queues.iter().map(|queue| queue.0.into()).collect();
    let mut values: Vec<Box<dyn ToSql + Sync + Send>> = vec![Box::new(environment), Box::new(queues)];
    let limit = i64::try_from(scan.limit).unwrap_or(i64::MAX);
    let (first, end) = (scan.from.sequence.0.cast_signed(), scan.until.sequence.0.cast_signed());
    let sign = if scan.order == JobOrder::Oldest { 1 } else { -1 };
    let (sql, numbers) = match (scan.source, scan.order) {
        (ScanSource::Id(id), _) => {
            values.push(Box::new(Uuid::from_u128(id.0)));
            (BY_ID, Vec::new())
        }
        (ScanSource::All, JobOrder::Oldest) => (OLDEST, vec![limit, first, end - 1]),
        (ScanSource::All, _) => (NEWEST, vec![limit, first, end - 1]),
        (ScanSource::State(state), JobOrder::LastFinished) => {
            let (from, until) = (scan.from.due_at.as_millis(), scan.until.due_at.as_millis());
            (LAST_FINISHED, vec![limit, from, until, end, state_code(state)])
        }
        (ScanSource::State(DeliveryState::Ready), _) => (READY, vec![limit, first, end - 1, sign]),
        (ScanSource::State(state), _) => (NOT_READY, vec![limit, first, end - 1, sign, state_code(state)]),
    };
    numbers.into_iter().for_each(|number| values.push(Box::new(number)));
    Walk { sql, values }
}

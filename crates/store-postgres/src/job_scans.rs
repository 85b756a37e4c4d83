//! Reads the first jobs of several queues, with one statement for each scan. The queries are in `sql/job_scans/`.
//!
//! A merge first reads the head of every queue, since only the `limit` best can contribute. Reading `limit` jobs from
//! each of those would be quadratic. It therefore samples `limit / rank` jobs from each, and then reads only up to the
//! edge, which is the job at the limit in that sample.

use std::sync::LazyLock;

use millpond_rules::job::{JobOrder, JobScan, ScanSource};
use millpond_rules::queue::DeliveryState;
use millpond_store::persisted::state_code;
use tokio_postgres::types::ToSql;
use uuid::Uuid;

use crate::row::delivery_columns;
use crate::scan::Walk;

pub(crate) static BY_ID: LazyLock<String> =
    LazyLock::new(|| statement(include_str!("../sql/job_scans/by_id.sql"), &["id"]));
pub(crate) static OLDEST: LazyLock<String> =
    LazyLock::new(|| statement(include_str!("../sql/job_scans/oldest.sql"), &["limit", "first", "last"]));
pub(crate) static NEWEST: LazyLock<String> =
    LazyLock::new(|| statement(include_str!("../sql/job_scans/newest.sql"), &["limit", "first", "last"]));
pub(crate) static READY: LazyLock<String> = LazyLock::new(|| {
    statement(include_str!("../sql/job_scans/ready.sql"), &["limit", "first", "last", "sign"])
});
pub(crate) static NOT_READY: LazyLock<String> = LazyLock::new(|| {
    statement(include_str!("../sql/job_scans/not_ready.sql"), &["limit", "first", "last", "sign", "state"])
});
pub(crate) static LAST_FINISHED: LazyLock<String> = LazyLock::new(|| {
    statement(
        include_str!("../sql/job_scans/last_finished.sql"),
        &["limit", "from_at", "until_at", "until_sequence", "state"],
    )
});

/// Returns a statement that reads the deliveries whose sequences `query` selects. Its parameters are `@environment`,
/// `@queues` and then `parameters`, in the order in which [`walk`] binds them. No name may be a prefix of another.
fn statement(query: &str, parameters: &[&str]) -> String {
    let lines: Vec<&str> = query.lines().map(str::trim).filter(|line| !line.starts_with("--")).collect();
    let (columns, query) = (delivery_columns!("d"), lines.join("\n"));
    let mut sql = format!(
        "select {columns} from (\n{query}\n) s cross join lateral \
         (select t.* from delivery t where t.environment = @environment and t.sequence = s.sequence offset 0) d"
    );
    for (index, name) in ["environment", "queues"].iter().chain(parameters).enumerate() {
        sql = sql.replace(&format!("@{name}"), &format!("${}", index + 1));
    }
    sql
}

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
            (&BY_ID, Vec::new())
        }
        (ScanSource::All, JobOrder::Oldest) => (&OLDEST, vec![limit, first, end - 1]),
        (ScanSource::All, _) => (&NEWEST, vec![limit, first, end - 1]),
        (ScanSource::State(state), JobOrder::LastFinished) => {
            let (from, until) = (scan.from.due_at.as_millis(), scan.until.due_at.as_millis());
            (&LAST_FINISHED, vec![limit, from, until, end, state_code(state)])
        }
        (ScanSource::State(DeliveryState::Ready), _) => (&READY, vec![limit, first, end - 1, sign]),
        (ScanSource::State(state), _) => (&NOT_READY, vec![limit, first, end - 1, sign, state_code(state)]),
    };
    numbers.into_iter().for_each(|number| values.push(Box::new(number)));
    Walk { sql: sql.as_str(), values }
}

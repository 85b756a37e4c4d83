//! Index scans with keyset pagination. The tests below check their query plans, and that of the only lookup
//! that does not use a primary key.
//!
//! SQLite matches a row value against an index's columns but not its trailing rowid. Each page is therefore
//! read as two ranges: the remaining rows that tie with the start key, then the rows after it. Otherwise a
//! million rows with one timestamp would be rescanned for every page.
//!
//! A scan reads one extra row to detect the end exactly.

use millpond_rules::id::Sequence;
use millpond_rules::job::{IndexBounds, IndexKey, JobId, JobRange};
use millpond_rules::queue::{DeliveryRow, DueKey};
use millpond_rules::{Page, Scan};
use millpond_store::persisted::state_code;
use rusqlite::types::Value;
use rusqlite::{Connection, Error, Params, Row, params_from_iter};

use crate::row::{self, DEDUP_COLUMNS, DELIVERY_COLUMNS};

/// Reads one page; the caller fills in the snapshot.
pub(crate) fn page(connection: &Connection, scan: &Scan) -> Result<Page, Error> {
    if let Scan::DedupExpiry { from, limit } = scan {
        let values = (from.as_millis(), one_more(*limit));
        let mut dedup = rows(connection, &dedup_expiry_sql(), values, row::dedup)?;
        let end = cut(&mut dedup, *limit);
        return Ok(Page { dedup, end, ..Page::default() });
    }
    if let Scan::Uploads { after, limit } = scan {
        // Sequences begin at 1.
        let values = (after.map_or(0, signed), one_more(*limit));
        let mut uploads = rows(connection, UPLOADS, values, row::upload)?;
        let end = cut(&mut uploads, *limit);
        return Ok(Page { uploads, end, ..Page::default() });
    }
    let Some((order, from, limit)) = walk(scan) else { return Ok(Page::default()) };
    let mut deliveries = Vec::new();
    let beyond = if let Some((key, sequence)) = &from.after {
        let ties = from.fixed.iter().chain(key).copied().chain([signed(*sequence), one_more(limit)]);
        deliveries = rows(connection, &order.ties_sql(), params_from_iter(ties), row::delivery)?;
        order.beyond_sql()
    } else {
        order.all_sql()
    };
    if deliveries.len() <= limit {
        let missing = one_more(limit - deliveries.len());
        let key = from.after.iter().flat_map(|(key, _)| key);
        let values = from.fixed.iter().chain(key).copied().chain([missing]);
        deliveries.extend(rows(connection, &beyond, params_from_iter(values), row::delivery)?);
    }
    let end = cut(&mut deliveries, limit);
    Ok(Page { deliveries, end, ..Page::default() })
}

/// Reads the first jobs in a range of an index.
pub(crate) fn jobs(connection: &Connection, range: &JobRange<IndexKey>) -> Result<Vec<DeliveryRow>, Error> {
    let id = |id: JobId| Value::Blob(id.0.to_be_bytes().into());
    let (from, bounds): (_, Vec<Value>) = match range.bounds() {
        IndexBounds::Ids(first, last) => (JOBS_BY_ID, vec![id(first), id(last)]),
        IndexBounds::Listed(state, (priority, order), last) => {
            (JOBS_LISTED, [state_code(state), priority, order, last].map(Value::from).into())
        }
        IndexBounds::Orders(first, last) => (JOBS_BY_ORDER, vec![first.into(), last.into()]),
    };
    let values = params_from_iter([range.from.queue.0.into()].into_iter().chain(bounds));
    // Binding a limit would make SQLite prepare the statement again each time.
    connection.prepare_cached(&jobs_sql(from))?.query_map(values, row::delivery)?.take(range.limit).collect()
}

const JOBS_BY_ID: &str = "delivery_job_id where queue = ?1 and job_id between ?2 and ?3 order by job_id";
const JOBS_BY_ORDER: &str = "delivery_job_order where queue = ?1 and job_id is not null and entered between ?2 and ?3 order by entered";
const JOBS_LISTED: &str = "delivery_listed where queue = ?1 and listed = ?2 \
     and (priority_descending, place) >= (?3, ?4) and priority_descending <= ?5 order by priority_descending, place";

fn jobs_sql(from: &str) -> String {
    format!("select {DELIVERY_COLUMNS} from delivery indexed by {from}")
}

/// An index over deliveries and how a scan uses it.
#[derive(Clone, Copy)]
struct Order {
    index: &'static str,
    /// The condition on the columns that are constant for the whole scan.
    fixed: &'static str,
    fixed_count: usize,
    /// The sort columns. The rowid breaks ties.
    key: &'static [&'static str],
}

const READY: Order = Order {
    index: "delivery_ready",
    fixed: "queue = ?1 and state = 1",
    fixed_count: 1,
    key: &["priority_descending", "retried", "order_at"],
};
const DUE: Order = Order {
    index: "delivery_due",
    fixed: "queue = ?1 and state = ?2 and state <> 1",
    fixed_count: 2,
    key: &["due_at"],
};
const EXPIRY: Order = Order { index: "delivery_expiry", fixed: "true", fixed_count: 0, key: &["expires_at"] };

/// The parameters of one scan: the values of the constant columns, and the key after which it starts.
struct From {
    fixed: Vec<i64>,
    after: Option<(Vec<i64>, Sequence)>,
}

fn walk(scan: &Scan) -> Option<(Order, From, usize)> {
    let due = |key: &DueKey| (vec![key.due_at.as_millis()], key.sequence);
    Some(match scan {
        Scan::Ready { queue, after, limit } => {
            let after = after.map(|key| {
                let columns = vec![key.priority_descending, i64::from(key.retried), key.order_at.as_millis()];
                (columns, key.sequence)
            });
            (READY, From { fixed: vec![i64::from(queue.0)], after }, *limit)
        }
        Scan::Due { queue, state, after, limit } => {
            let fixed = vec![i64::from(queue.0), state_code(*state)];
            (DUE, From { fixed, after: after.as_ref().map(due) }, *limit)
        }
        Scan::Expiry { after, limit } => {
            (EXPIRY, From { fixed: Vec::new(), after: after.as_ref().map(due) }, *limit)
        }
        Scan::DedupExpiry { .. } | Scan::Uploads { .. } => return None,
    })
}

impl Order {
    /// Returns the query for rows with the start key and a higher sequence.
    fn ties_sql(&self) -> String {
        let number = |offset: usize| self.fixed_count + offset + 1;
        let equal: Vec<String> =
            self.key.iter().zip(0..).map(|(name, at)| format!("{name} = ?{}", number(at))).collect();
        let sequence = number(self.key.len());
        let condition = format!("{} and sequence > ?{sequence}", equal.join(" and "));
        self.sql(&condition, sequence + 1)
    }

    /// Returns the query for rows with a key greater than the start key.
    fn beyond_sql(&self) -> String {
        let numbers: Vec<String> =
            (1..=self.key.len()).map(|at| format!("?{}", self.fixed_count + at)).collect();
        let condition = format!("({}) > ({})", self.key.join(", "), numbers.join(", "));
        self.sql(&condition, self.fixed_count + self.key.len() + 1)
    }

    fn all_sql(&self) -> String {
        self.sql("true", self.fixed_count + 1)
    }

    fn sql(&self, condition: &str, limit: usize) -> String {
        let Self { index, fixed, key, .. } = self;
        let key = key.join(", ");
        format!(
            "select {DELIVERY_COLUMNS} from delivery indexed by {index} where {fixed} and {condition} \
             order by {key}, sequence limit ?{limit}"
        )
    }
}

fn dedup_expiry_sql() -> String {
    format!(
        "select {DEDUP_COLUMNS} from dedup indexed by dedup_expiry where expires_at >= ?1 order by expires_at limit ?2"
    )
}

const UPLOADS: &str = "select sequence, chunks from upload where sequence > ?1 order by sequence limit ?2";

fn rows<T>(
    connection: &Connection,
    sql: &str,
    values: impl Params,
    read: impl FnMut(&Row<'_>) -> Result<T, Error>,
) -> Result<Vec<T>, Error> {
    connection.prepare_cached(sql)?.query_map(values, read)?.collect()
}

/// Truncates a list that was read with [`one_more`] to its limit. Returns `true` if nothing was removed.
fn cut<T>(rows: &mut Vec<T>, limit: usize) -> bool {
    let end = rows.len() <= limit;
    rows.truncate(limit);
    end
}

fn one_more(limit: usize) -> i64 {
    i64::try_from(limit).unwrap_or(i64::MAX).saturating_add(1)
}

fn signed(sequence: Sequence) -> i64 {
    i64::try_from(sequence.0).unwrap_or(i64::MAX)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::migrate::Schema;
    use crate::reader::progress_sql;

    pub(crate) fn plan(sql: &str) -> String {
        plan_in(Schema::Environment, sql)
    }

    pub(crate) fn plan_in(schema: Schema, sql: &str) -> String {
        let connection = Connection::open_in_memory().expect("memory opens");
        schema.migrate(&connection, None).expect("the schema is valid");
        let mut statement = connection.prepare(&format!("explain query plan {sql}")).expect("it is valid");
        let steps = statement.raw_query().mapped(|row| row.get::<_, String>(3));
        steps.collect::<Result<Vec<_>, _>>().expect("steps are text").join("\n")
    }

    #[test]
    fn each_scan_seeks_its_index_and_does_not_sort() {
        let ready = "SEARCH delivery USING INDEX delivery_ready (queue=?";
        let key = "priority_descending=? AND retried=? AND order_at=? AND rowid>?";
        assert_eq!(plan(&READY.ties_sql()), format!("{ready} AND {key})"));
        let key = "(priority_descending,retried,order_at)>(?,?,?)";
        assert_eq!(plan(&READY.beyond_sql()), format!("{ready} AND {key})"));
        assert_eq!(plan(&READY.all_sql()), format!("{ready})"));

        let due = "SEARCH delivery USING INDEX delivery_due (queue=? AND state=?";
        assert_eq!(plan(&DUE.ties_sql()), format!("{due} AND due_at=? AND rowid>?)"));
        assert_eq!(plan(&DUE.beyond_sql()), format!("{due} AND due_at>?)"));
        assert_eq!(plan(&DUE.all_sql()), format!("{due})"));

        let expiry = "SEARCH delivery USING INDEX delivery_expiry";
        assert_eq!(plan(&EXPIRY.ties_sql()), format!("{expiry} (expires_at=? AND rowid>?)"));
        assert_eq!(plan(&EXPIRY.beyond_sql()), format!("{expiry} (expires_at>?)"));
        assert_eq!(plan(&EXPIRY.all_sql()), "SCAN delivery USING INDEX delivery_expiry");

        assert_eq!(plan(&dedup_expiry_sql()), "SEARCH dedup USING INDEX dedup_expiry (expires_at>?)");
        let progress = "SEARCH delivery USING INDEX delivery_message (queue=? AND message=?)";
        assert_eq!(plan(&progress_sql()), progress);
        for (from, search) in [
            (JOBS_BY_ID, "delivery_job_id (queue=? AND job_id>? AND job_id<?)"),
            (JOBS_BY_ORDER, "delivery_job_order (queue=? AND entered>? AND entered<?)"),
            (
                JOBS_LISTED,
                "delivery_listed (queue=? AND listed=? AND (priority_descending,place)>(?,?) AND priority_descending<?)",
            ),
        ] {
            assert_eq!(plan(&jobs_sql(from)), format!("SEARCH delivery USING INDEX {search}"));
        }
        assert_eq!(plan(UPLOADS), "SEARCH upload USING INTEGER PRIMARY KEY (rowid>?)");
    }
}

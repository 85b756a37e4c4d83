//! Reads ranges of job entries and of the job indexes. One statement serves all ranges of a kind, and each row ends
//! with the position of its range among the keys of the read.

use millpond_rules::job::{IndexBounds, JobRange};
use millpond_rules::{RowKey, Rows};
use millpond_store::StoreError;
use millpond_store::checksum::job_entry_or_damaged;
use millpond_store::persisted::{job_range_to_text, state_code};
use tokio_postgres::Row;
use tokio_postgres::types::ToSql;
use uuid::Uuid;

use crate::reader::Query;
use crate::row::{self, delivery_columns, get, known, text};
use crate::text::stored;

/// Omits the values after those that reach [`JobRange::BYTES_MAX`].
pub(crate) const JOB_ENTRIES: &str = "select case when t.bytes - octet_length(t.value) < 4194304 then t.value end, \
     t.bytes, t.key, n.place from unnest($2::integer[], $3::bigint[], $4::text[], \
     $5::text[]) n(place, most, first, until) cross join lateral (select t.key, t.value, sum(octet_length(t.value)) \
     over (order by t.key rows unbounded preceding) as bytes from record t \
     where t.environment = $1 and t.key >= n.first collate \"C\" and t.key < n.until collate \"C\" \
     order by t.key limit n.most) t";
const _: () = assert!(JobRange::BYTES_MAX == 4_194_304);

/// Reads an index on a column of the messages.
macro_rules! by_message {
    ($column:literal, $type:literal) => {
        concat!(
            "select ",
            delivery_columns!("d"),
            ", n.place from unnest($2::integer[], $3::bigint[], $4::bigint[], $5::",
            $type,
            "[], $6::",
            $type,
            "[]) n(place, most, queue, first, last) cross join lateral (select t.sequence from message t \
             where t.environment = $1 and t.job_queue = n.queue and ",
            $column,
            " between n.first and n.last order by ",
            $column,
            " limit n.most) m cross join lateral (select t.* from delivery t \
             where t.environment = $1 and t.sequence = m.sequence offset 0) d"
        )
    };
}

pub(crate) const BY_ID: &str = by_message!("t.job_id", "uuid");
pub(crate) const BY_ORDER: &str = by_message!("t.job_order", "bigint");
pub(crate) const LISTED: &str = concat!(
    "select ",
    delivery_columns!("d"),
    ", n.place from unnest($2::integer[], $3::bigint[], $4::bigint[], $5::bigint[], $6::bigint[], $7::bigint[], \
     $8::bigint[]) n(place, most, queue, state, priority, entered, last) cross join lateral (select t.* from delivery t \
     where t.environment = $1 and t.queue = n.queue and t.state = n.state and t.listed \
     and (t.priority_descending, coalesce(t.turn, t.entered)) >= (n.priority, n.entered) and t.priority_descending <= n.last \
     order by t.priority_descending, coalesce(t.turn, t.entered) limit n.most) d"
);

/// The parameters of one statement: for each range its position, its limit, `NUMBERS` integers and `BOUNDS` other values.
#[derive(Debug)]
struct Ranges<T, const NUMBERS: usize, const BOUNDS: usize> {
    places: Vec<i32>,
    limits: Vec<i64>,
    numbers: [Vec<i64>; NUMBERS],
    bounds: [Vec<T>; BOUNDS],
}

impl<T, const NUMBERS: usize, const BOUNDS: usize> Default for Ranges<T, NUMBERS, BOUNDS> {
    fn default() -> Self {
        let (numbers, bounds) = ([const { Vec::new() }; NUMBERS], [const { Vec::new() }; BOUNDS]);
        Self { places: Vec::new(), limits: Vec::new(), numbers, bounds }
    }
}

impl<T: ToSql + Sync, const NUMBERS: usize, const BOUNDS: usize> Ranges<T, NUMBERS, BOUNDS> {
    fn push(&mut self, place: i32, limit: usize, numbers: [i64; NUMBERS], bounds: [T; BOUNDS]) {
        self.places.push(place);
        self.limits.push(i64::try_from(limit).unwrap_or(i64::MAX));
        self.numbers.iter_mut().zip(numbers).for_each(|(column, value)| column.push(value));
        self.bounds.iter_mut().zip(bounds).for_each(|(column, value)| column.push(value));
    }

    fn query<'a>(&'a self, sql: &'static str, environment: &'a i32) -> Option<Query<'a>> {
        let mut query: Query<'a> = (sql, vec![environment, &self.places, &self.limits]);
        self.numbers.iter().for_each(|column| query.1.push(column));
        self.bounds.iter().for_each(|column| query.1.push(column));
        (!self.places.is_empty()).then_some(query)
    }
}

/// The ranges among a read's keys.
#[derive(Debug, Default)]
pub(crate) struct JobRanges {
    entries: Ranges<String, 0, 2>,
    by_id: Ranges<Uuid, 1, 2>,
    by_order: Ranges<i64, 1, 2>,
    listed: Ranges<i64, 5, 0>,
}

impl JobRanges {
    /// Returns the ranges, and adds an empty result for each to `rows`.
    pub(crate) fn among(keys: &[RowKey], rows: &mut Rows) -> Self {
        let mut all = Self::default();
        let place = |length: usize| i32::try_from(length).unwrap_or(i32::MAX);
        for key in keys {
            if let RowKey::Jobs(range) = key {
                let bounds = job_range_to_text(range).map(|bound| stored(&bound).into_owned());
                all.entries.push(place(rows.jobs.len()), range.limit, [], bounds);
                rows.jobs.push((range.clone(), Vec::new()));
            } else if let RowKey::JobIndex(range) = key {
                let (place, limit, queue) =
                    (place(rows.indexed.len()), range.limit, range.from.queue.0.into());
                match range.bounds() {
                    IndexBounds::Ids(first, last) => {
                        all.by_id.push(place, limit, [queue], [first.0, last.0].map(Uuid::from_u128));
                    }
                    IndexBounds::Listed(state, (priority, order), last) => {
                        all.listed.push(place, limit, [queue, state_code(state), priority, order, last], []);
                    }
                    IndexBounds::Orders(first, last) => {
                        all.by_order.push(place, limit, [queue], [first, last])
                    }
                }
                rows.indexed.push((range.clone(), Vec::new()));
            }
        }
        all
    }

    pub(crate) fn queries<'a>(&'a self, environment: &'a i32) -> impl Iterator<Item = Query<'a>> {
        let queries = [
            self.entries.query(JOB_ENTRIES, environment),
            self.by_id.query(BY_ID, environment),
            self.by_order.query(BY_ORDER, environment),
            self.listed.query(LISTED, environment),
        ];
        queries.into_iter().flatten()
    }
}

/// Adds the rows that each statement has `found` to the results of their ranges.
pub(crate) fn add_results<'a>(
    found: impl Fn(&'static str) -> &'a [Row],
    rows: &mut Rows,
) -> Result<(), StoreError> {
    fn result_for<'r, R, T>(
        row: &Row,
        results: &'r mut [(R, Vec<T>)],
    ) -> Result<&'r mut (R, Vec<T>), StoreError> {
        let column = row.len() - 1;
        let place = usize::try_from(get::<i32>(row, column)?).ok();
        known(column, place.and_then(|place| results.get_mut(place)))
    }
    for row in found(JOB_ENTRIES) {
        let (range, entries) = result_for(row, &mut rows.jobs)?;
        if entries.len() == range.limit {
            continue;
        }
        entries.push(known(0, job_entry_or_damaged(&text(row, 2)?, text(row, 0).ok().as_deref()))?);
        if get::<i64>(row, 1)? >= JobRange::BYTES_MAX as i64 {
            range.limit = entries.len();
        }
    }
    for row in [BY_ID, BY_ORDER, LISTED].into_iter().flat_map(found) {
        result_for(row, &mut rows.indexed)?.1.push(row::delivery(row)?);
    }
    Ok(())
}

//! Reads a whole environment in one transaction on a dedicated connection.
//!
//! A snapshot needs no ownership lease, neither blocks nor waits for a running server, and works on a
//! standby. It counts the rows first, which reads every index once.

use std::time::{Duration, Instant};

use millpond_rules::id::{CommitSequence, Sequence};
use millpond_store::persisted::record_key_to_text;
use millpond_store::{
    PAGE_BYTES, PAGE_ROWS, RowKind, Snapshot, SnapshotHead, Snapshots, StoreCause, StoreError,
    StoreErrorKind, StoredRow, checksum,
};
use tokio_postgres::Row;
use tokio_postgres::types::ToSql;

use crate::connection::Target;
use crate::row::{
    self, QUEUE_COLUMNS, dedup_columns, delivery_columns, get, known, narrow, newest_counters, sequence,
    text, unsigned,
};
use crate::session::{Session, preparation};
use crate::settings::PostgresSettings;
use crate::{schema, text as texts};

type Value = Box<dyn ToSql + Sync + Send>;

/// The statement timeout. Counting a backlog of many millions of rows can take minutes.
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(600);

/// How long to wait for an empty intake. A server ingests SQL commands within milliseconds, so at a few
/// hundred messages a second the intake is sometimes empty.
const EMPTY_INTAKE_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_EVERY: Duration = Duration::from_millis(10);

/// Lets the snapshot stay open as long as its reader needs, and allows the joins that suit reading whole
/// tables once.
const PREPARATION: &str =
    "set idle_in_transaction_session_timeout = 0; set enable_mergejoin = on; set enable_hashjoin = on";

/// Snapshots of the environments in one schema. A server may be running at the same time.
#[derive(Debug)]
pub struct PostgresSnapshots {
    target: Target,
    settings: PostgresSettings,
}

impl PostgresSnapshots {
    /// Connects and checks the schema's version.
    ///
    /// # Errors
    /// `Unavailable` if the database is unreachable, or the schema is missing or not yet migrated; `Corrupt`
    /// if the schema is from a newer version of Millpond.
    pub fn open(url: &str, settings: PostgresSettings) -> Result<Self, StoreError> {
        let settings = PostgresSettings { answer_timeout: STATEMENT_TIMEOUT, ..settings };
        let snapshots = Self { target: Target::parse(url)?, settings };
        schema::check_current(&snapshots.connect()?, &snapshots.settings.schema)?;
        Ok(snapshots)
    }

    /// Returns a new connection in a read transaction.
    fn connect(&self) -> Result<Session, StoreError> {
        let session = Session::connect(&self.target, &self.settings)?;
        self.begin(&session)?;
        Ok(session)
    }

    /// Begins a read transaction. It is never committed, so its settings do not reach a pooler's other clients.
    fn begin(&self, session: &Session) -> Result<(), StoreError> {
        let settings = preparation(&self.settings.schema);
        let sql = format!("begin isolation level repeatable read read only; {settings}; {PREPARATION}");
        session.batch(&sql, "starting a read transaction")
    }
}

impl Snapshots for PostgresSnapshots {
    fn environments(&self) -> Result<Vec<String>, StoreError> {
        let rows = self.connect()?.query("select name from environment", &[], "listing environments")?;
        let mut names =
            rows.iter().map(|row| text(row, 0).map(String::from)).collect::<Result<Vec<_>, _>>()?;
        // Escaped text can sort differently from the original.
        names.sort_unstable();
        Ok(names)
    }

    fn snapshot(&self, environment: &str) -> Result<Box<dyn Snapshot>, StoreError> {
        let session = self.connect()?;
        wait_for_empty_intake(self, &session, environment)?;
        let (number, head) = head(&session, environment)?;
        Ok(Box::new(PostgresSnapshot { session, number, head, at: Some((RowKind::Queue, None)) }))
    }
}

struct PostgresSnapshot {
    /// Holds the read transaction, which ends when it is dropped.
    session: Session,
    number: i32,
    head: SnapshotHead,
    /// The kind to read next and the last stored key read of that kind. `None` once all rows are read.
    at: Option<(RowKind, Option<Key>)>,
}

impl Snapshot for PostgresSnapshot {
    fn head(&self) -> &SnapshotHead {
        &self.head
    }

    fn next_page(&mut self) -> Result<Vec<StoredRow>, StoreError> {
        while let Some((kind, after)) = self.at.take() {
            let rows = self.page(kind, after.as_ref())?;
            self.at = match rows.last() {
                Some(last) => Some((kind, Some(Key::of(last)))),
                None => kind.next().map(|kind| (kind, None)),
            };
            if !rows.is_empty() {
                return Ok(rows);
            }
        }
        Ok(Vec::new())
    }
}

impl PostgresSnapshot {
    fn page(&self, kind: RowKind, after: Option<&Key>) -> Result<Vec<StoredRow>, StoreError> {
        let rows = match lengths(kind) {
            None => PAGE_ROWS,
            // Contents are read only after their lengths have determined how many rows fit in a page.
            Some(lengths) => fitting(&self.ask(kind, lengths, after, PAGE_ROWS)?)?,
        };
        self.ask(kind, &columns(kind), after, rows)?.iter().map(|row| stored(kind, row)).collect()
    }

    fn ask(
        &self,
        kind: RowKind,
        columns: &str,
        after: Option<&Key>,
        rows: usize,
    ) -> Result<Vec<Row>, StoreError> {
        let limit = i64::try_from(rows).unwrap_or(i64::MAX);
        let key = after.map(Key::values).unwrap_or_default();
        let mut values: Vec<&(dyn ToSql + Sync)> = vec![&self.number, &limit];
        values.extend(key.iter().map(|value| &**value as &(dyn ToSql + Sync)));
        self.session.query(page_sql(kind, columns, after.is_some()).as_str(), &values, "reading rows")
    }
}

/// Restarts the read transaction until it sees no pending SQL command, which a snapshot would leave behind.
fn wait_for_empty_intake(
    snapshots: &PostgresSnapshots,
    session: &Session,
    name: &str,
) -> Result<(), StoreError> {
    let sql =
        "select count(*) from intake i join environment e on e.number = i.environment where e.name = $1";
    let begun = Instant::now();
    loop {
        let rows = session.query(sql, &[&texts::stored(name)], "counting pending SQL commands")?;
        let waiting = rows.first().map_or(Ok(0), |row| unsigned(row, 0))?;
        if waiting == 0 {
            return Ok(());
        }
        if begun.elapsed() > EMPTY_INTAKE_TIMEOUT {
            let what = format!(
                "{waiting} pending SQL command(s) in {name}: run a server on the schema until they are applied, \
                 and pause continuous senders"
            );
            return Err(
                StoreError::new(StoreErrorKind::Unavailable, what).with_cause(StoreCause::PendingCommands)
            );
        }
        session.batch("rollback", "starting a read transaction")?;
        std::thread::sleep(POLL_EVERY);
        snapshots.begin(session)?;
    }
}

/// Reads the environment's number and row, and counts the rows of each kind.
fn head(session: &Session, name: &str) -> Result<(i32, SnapshotHead), StoreError> {
    let context = "counting rows";
    let sql = "select number, commit_seq, incarnation, stamp, next_sequence, next_queue, dedup_count, leases_void_below \
               from environment join head on environment = number where name = $1 order by commit_seq desc limit 1";
    let rows = session.query(sql, &[&texts::stored(name)], context)?;
    let Some(row) = rows.first() else {
        return Err(StoreError::new(StoreErrorKind::Unavailable, format!("there is no environment {name}")));
    };
    let number: i32 = get(row, 0)?;
    let environment = row::environment(row, 2)?;
    let commit = CommitSequence(unsigned(row, 1)?);
    let count = |table: &str| {
        let sql = format!("select count(*) from {table} where environment = $1");
        let rows = session.query(sql.as_str(), &[&number], context)?;
        rows.first().map_or(Ok(0), |row| unsigned(row, 0))
    };
    let mut head = SnapshotHead { commit, environment, ..SnapshotHead::default() };
    for kind in RowKind::ALL {
        // Tables are named after the kind of row that they hold.
        head.counts.add(kind, count(kind.word())?);
    }
    let sql = "select m.sequence from message m where m.environment = $1 and not exists \
               (select from delivery d where d.environment = $1 and d.sequence = m.sequence) limit 1";
    match session.query(sql, &[&number], context)?.first() {
        None => Ok((number, head)),
        Some(row) => {
            let context = format!("message {} has no delivery", sequence(row, 0)?);
            Err(StoreError::new(StoreErrorKind::Corrupt, context))
        }
    }
}

/// A row's key in its stored form.
enum Key {
    One(i64),
    Two(i64, i64),
    Named(String),
    Keyed(i64, String),
}

impl Key {
    fn of(row: &StoredRow) -> Self {
        let one = |sequence: Sequence| Self::One(sequence.0.cast_signed());
        match row {
            StoredRow::Queue(queue, _) => Self::One(queue.number.0.into()),
            StoredRow::Segment(row) => Self::Two(row.log.0.into(), row.index.cast_signed()),
            StoredRow::Run(row) => Self::Two(row.cursor.0.into(), row.first.0.cast_signed()),
            StoredRow::Trigger(row) => Self::Named(texts::stored(&row.id).into_owned()),
            StoredRow::Secret(_) => Self::One(0),
            StoredRow::Dedup(row) => {
                Self::Keyed(row::queue_of(&row.key), texts::stored(&row.key.key).into_owned())
            }
            StoredRow::Chunk(row) => Self::Two(row.sequence.0.cast_signed(), row.number.into()),
            StoredRow::Upload(row) => one(row.sequence),
            StoredRow::Delivery(row, _) => one(row.sequence),
            StoredRow::Record(record) => Self::Named(record_key_to_text(&record.key())),
        }
    }

    fn values(&self) -> Vec<Value> {
        match self {
            Self::One(one) => vec![Box::new(*one)],
            Self::Two(one, two) => vec![Box::new(*one), Box::new(*two)],
            Self::Named(name) => vec![Box::new(name.clone())],
            Self::Keyed(queue, key) => vec![Box::new(*queue), Box::new(key.clone())],
        }
    }
}

/// Returns the columns of a kind's primary key that follow `environment`.
fn key_columns(kind: RowKind) -> &'static [&'static str] {
    match kind {
        RowKind::Queue => &["q.number"],
        RowKind::Segment => &["log", "place"],
        RowKind::Run => &["cursor", "first"],
        RowKind::Trigger => &["id"],
        // There is one row; its key is the environment.
        RowKind::Secret => &["0::bigint"],
        RowKind::Dedup => &["c.queue", "c.key"],
        RowKind::Chunk => &["sequence", "number"],
        RowKind::Upload => &["sequence"],
        RowKind::Delivery => &["d.sequence"],
        RowKind::Record => &["key"],
    }
}

fn columns(kind: RowKind) -> String {
    match kind {
        RowKind::Queue => format!("{QUEUE_COLUMNS}, c.queue"),
        RowKind::Segment => "log, place, live".to_owned(),
        RowKind::Run => "cursor, first, last".to_owned(),
        RowKind::Trigger => {
            "id, number, uid, created_at, deployment, topic, consumer, target, spec".to_owned()
        }
        RowKind::Secret => "current, previous, previous_until, since".to_owned(),
        RowKind::Dedup => dedup_columns!("c").to_owned(),
        RowKind::Chunk => "sequence, number, data, checksum".to_owned(),
        RowKind::Upload => "sequence, chunks".to_owned(),
        RowKind::Record => "value, key".to_owned(),
        RowKind::Delivery => {
            concat!(delivery_columns!("d"), ", t.sequence, ", row::content_columns!()).to_owned()
        }
    }
}

/// The index of the first message column in a delivery's row.
const MESSAGE: usize = 29;

/// Returns the SQL for the size of a row's contents, for kinds that have any. It does not read the contents.
fn lengths(kind: RowKind) -> Option<&'static str> {
    match kind {
        RowKind::Chunk => Some("octet_length(data)::bigint"),
        RowKind::Delivery => Some("coalesce(octet_length(t.attributes) + octet_length(t.data), 0)::bigint"),
        _ => None,
    }
}

fn page_sql(kind: RowKind, columns: &str, is_behind: bool) -> String {
    let (table, environment) = match kind {
        RowKind::Queue => (concat!("queue q left join ", newest_counters!()), "q.environment"),
        RowKind::Dedup => ("dedup c", "c.environment"),
        RowKind::Delivery => (
            "delivery d left join message t on t.environment = d.environment and t.sequence = d.sequence",
            "d.environment",
        ),
        other => (other.word(), "environment"),
    };
    let key = key_columns(kind).join(", ");
    let behind = match (is_behind, key_columns(kind).len()) {
        (false, _) => "",
        (true, 1) => &format!(" and {key} > $3"),
        (true, _) => &format!(" and ({key}) > ($3, $4)"),
    };
    format!(
        "select {columns} from {table} where {environment} = $1{behind} order by {environment}, {key} limit $2"
    )
}

/// Returns how many of the rows with these lengths fit in a page.
fn fitting(lengths: &[Row]) -> Result<usize, StoreError> {
    let mut bytes = 0;
    for (row, number) in lengths.iter().zip(1..) {
        bytes += unsigned(row, 0)?;
        if bytes >= PAGE_BYTES as u64 {
            return Ok(number);
        }
    }
    Ok(lengths.len())
}

fn stored(kind: RowKind, found: &Row) -> Result<StoredRow, StoreError> {
    Ok(match kind {
        RowKind::Queue => {
            let (queue, counters) = row::queue_with_counters(found)?;
            let has_counters = get::<Option<i64>>(found, found.len() - 1)?.is_some();
            StoredRow::Queue(Box::new(queue), has_counters.then(|| Box::new(counters)))
        }
        RowKind::Segment => StoredRow::Segment(Box::new(row::segment(found)?)),
        RowKind::Run => StoredRow::Run(row::run(found)?),
        RowKind::Trigger => StoredRow::Trigger(Box::new(row::trigger(found)?)),
        RowKind::Secret => StoredRow::Secret(row::secret(found)?),
        RowKind::Dedup => StoredRow::Dedup(Box::new(row::dedup(found)?)),
        RowKind::Chunk => {
            let (sequence, number) = (sequence(found, 0)?, narrow(found, 1)?);
            StoredRow::Chunk(checksum::chunk_or_damaged(sequence, number, row::chunk_data(found, 2, number)))
        }
        RowKind::Upload => StoredRow::Upload(row::upload(found)?),
        RowKind::Record => StoredRow::Record(row::record(found)?),
        RowKind::Delivery => {
            let delivery = row::delivery(found)?;
            let message = match get::<Option<i64>>(found, MESSAGE)? {
                None => None,
                Some(own) => {
                    known(MESSAGE, (own.cast_unsigned() == delivery.sequence.0).then_some(()))?;
                    Some(checksum::row_or_damaged(delivery.sequence, row::content(found, MESSAGE + 1)))
                }
            };
            StoredRow::Delivery(Box::new(delivery), message)
        }
    })
}

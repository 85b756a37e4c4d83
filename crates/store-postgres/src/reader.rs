//! Reads on pooled connections. Each call is one pipelined transaction that reads its rows and the commit
//! number from the same snapshot. No snapshot outlives a call.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::future::{join, join_all, join3};
use millpond_rules::id::{CommitSequence, Sequence};
use millpond_rules::queue::MessageContent;
use millpond_rules::{Claim, LeaseKey, Page, RowKey, Rows, Scan};
use millpond_store::checksum::{damaged_chunk, damaged_content};
use millpond_store::{ExternalPage, StoreError, StoreErrorKind, StoreReader};
use tokio_postgres::Row;
use tokio_postgres::types::ToSql;

use crate::error::{before_commit, is_damage};
use crate::external::{
    self, Claims, EARLIER, Head, Horizon, PAGE, REACHED, REORDER_EARLY_CANCELS, REST, REST_MAX, Reach,
    Reached, SIZE,
};
use crate::factory::FactoryState;
use crate::job_ranges::{self, JobRanges};
use crate::keyed::lookup;
use crate::lineage::Seen;
use crate::row::{self, content_columns, dedup_columns, delivery_columns, get};
use crate::scan::{Walk, page};
use crate::session::Session;

/// The read handle for one environment.
#[derive(Debug)]
pub(crate) struct PostgresReader {
    shared: Arc<FactoryState>,
    environment: i32,
    epoch: i64,
    /// The owner's last commit. A database that lacks it has been rolled back.
    durable: Arc<AtomicU64>,
    reached: Arc<Reached>,
    claims: Arc<Claims>,
}

pub(crate) type Query<'a> = (&'static str, Vec<&'a (dyn ToSql + Sync)>);

const BEGIN: &str = "begin isolation level repeatable read read only";
pub(crate) const COMMIT_NUMBER: &str =
    "select commit_seq, epoch from head where environment = $1 order by commit_seq desc limit 1";

impl PostgresReader {
    pub(crate) fn new(
        shared: Arc<FactoryState>,
        (environment, epoch): (i32, i64),
        durable: Arc<AtomicU64>,
        reached: Arc<Reached>,
        claims: Arc<Claims>,
    ) -> Self {
        Self { shared, environment, epoch, durable, reached, claims }
    }

    /// Runs all queries in one snapshot.
    fn ask(
        &self,
        queries: &[Query<'_>],
        context: &'static str,
    ) -> Result<(CommitSequence, Vec<Vec<Row>>), StoreError> {
        self.fenced(context, |session| in_snapshot(session, self.environment, queries, context))
    }

    /// Runs a read, and checks that it has seen this owner's commits.
    fn fenced<T>(
        &self,
        context: &'static str,
        read: impl Fn(&mut Session) -> Result<(Seen, T), StoreError>,
    ) -> Result<(CommitSequence, T), StoreError> {
        self.shared.check_held()?;
        let durable = self.durable.load(Ordering::Acquire);
        let (Seen { epoch, commit }, results) = self.shared.pool.with(read)?;
        if epoch != self.epoch || commit.0 < durable {
            self.shared.pool.discard_idle();
            let what = format!("{context}: commit {commit} of epoch {epoch} is not the latest stored commit");
            return Err(StoreError::new(StoreErrorKind::Fenced, what));
        }
        Ok((commit, results))
    }

    /// Appends the rest of a page's last transaction. It is read in later snapshots, which lack only commands
    /// that were consumed in the meantime. The owner that consumed them can tell that the page is from an
    /// earlier snapshot.
    fn add_rest(&self, rows: &mut Vec<Row>) -> Result<(), StoreError> {
        let Some(last) = rows.last() else { return Ok(()) };
        let (id, transaction): (i64, i64) = (get(last, 0)?, get(last, 1)?);
        let (context, environment) = (READING_INTAKE, self.environment);
        let behind = || vec![&environment as &(dyn ToSql + Sync), &transaction, &id, &REST_MAX];
        let (_, size) = self.ask(&[(SIZE, behind())], context)?;
        if size.iter().flatten().next().map_or(Ok(false), external::fits)? {
            rows.extend(self.ask(&[(REST, behind())], context)?.1.into_iter().flatten());
        }
        Ok(())
    }

    /// Reads the stored [`Reach`] of the intake.
    fn stored_reach(&self) -> Result<Reach, StoreError> {
        let environment = self.environment;
        let (_, results) = self.ask(&[(REACHED, vec![&environment])], "reading the intake position")?;
        let Some(row) = results.iter().flatten().next() else { return Ok(Reach::default()) };
        Ok(Reach { since: get(row, 0)?, earlier: get(row, 1)? })
    }
}

fn gone() -> StoreError {
    StoreError::new(StoreErrorKind::Unavailable, "the environment no longer exists")
}

const READING_INTAKE: &str = "reading the SQL intake";

/// Reads a page of the intake. Most requests wait for this, and it is usually one statement, which needs no transaction.
fn read_intake(
    session: &mut Session,
    environment: i32,
    reach: &Reach,
    limit: i64,
) -> Result<(Seen, (Horizon, Vec<Row>)), StoreError> {
    let latest: Query<'_> = (PAGE, vec![&environment, &reach.since, &limit]);
    let mut parts = if reach.earlier.is_empty() {
        session.prepare(&[PAGE])?;
        vec![session.query(session.statement(PAGE)?, &latest.1, READING_INTAKE)?]
    } else {
        let earlier: Query<'_> = (EARLIER, vec![&environment, &reach.earlier, &limit]);
        in_snapshot(session, environment, &[earlier, latest], READING_INTAKE)?.1
    };
    let Head { seen, horizon } = parts.last_mut().map_or(Ok(None), Head::take)?.ok_or_else(gone)?;
    Ok((seen, (horizon, parts.into_iter().flatten().collect())))
}

fn in_snapshot(
    session: &mut Session,
    environment: i32,
    queries: &[Query<'_>],
    context: &'static str,
) -> Result<(Seen, Vec<Vec<Row>>), StoreError> {
    let mut texts = vec![COMMIT_NUMBER];
    texts.extend(queries.iter().map(|(sql, _)| *sql));
    session.prepare(&texts)?;
    let client = session.client();
    let mut asked = Vec::new();
    for (sql, values) in queries {
        asked.push(client.query(session.statement(sql)?, values));
    }
    let number = session.statement(COMMIT_NUMBER)?;
    let numbered: [&(dyn ToSql + Sync); 1] = [&environment];
    let work = join(
        join3(client.batch_execute(BEGIN), client.query(number, &numbered), join_all(asked)),
        client.batch_execute("commit"),
    );
    let no_answer = || StoreError::new(StoreErrorKind::Unavailable, format!("{context}: no response"));
    let ((begun, number, results), ended) = session.run(work).ok_or_else(no_answer)?;
    begun.map_err(before_commit(context))?;
    let number = number.map_err(before_commit(context))?;
    let results: Vec<Vec<Row>> =
        results.into_iter().collect::<Result<_, _>>().map_err(before_commit(context))?;
    ended.map_err(before_commit(context))?;
    let number = number.first().ok_or_else(gone)?;
    let seen = Seen { commit: CommitSequence(row::unsigned(number, 0)?), epoch: get(number, 1)? };
    Ok((seen, results))
}

pub(crate) const DELIVERIES: &str = concat!(
    "select ",
    delivery_columns!("t"),
    " from ",
    lookup!("unnest($2::bigint[]) n(sequence)", "delivery", "t.sequence = n.sequence")
);
pub(crate) const PROGRESS: &str = concat!(
    "select ",
    delivery_columns!("t"),
    " from ",
    lookup!(
        "unnest($2::bigint[], $3::bigint[]) n(queue, message)",
        "delivery",
        "t.queue = n.queue and t.message = n.message"
    )
);
pub(crate) const DEDUP: &str = concat!(
    "select ",
    dedup_columns!("t"),
    " from ",
    lookup!(
        "unnest($2::bigint[], $3::text[]) n(queue, key)",
        "dedup",
        "t.queue = n.queue and t.key = n.key collate \"C\""
    )
);
pub(crate) const CONTENTS: &str = concat!(
    "select t.sequence, ",
    content_columns!(),
    ", case when t.chunks = 1 then (select c.data from chunk c \
     where c.environment = $1 and c.sequence = t.sequence and c.number = 0) end, \
     case when t.chunks = 1 then (select c.checksum from chunk c \
     where c.environment = $1 and c.sequence = t.sequence and c.number = 0) end from ",
    lookup!("unnest($2::bigint[]) n(sequence)", "message", "t.sequence = n.sequence")
);
pub(crate) const CHUNK: &str =
    "select data, checksum from chunk where environment = $1 and sequence = $2 and number = $3";

/// Matches the rows that were found by key with the keys that were requested.
fn in_request_order(
    keys: &[RowKey],
    [deliveries, progress, dedup]: [&[Row]; 3],
    claims: &HashMap<LeaseKey, Claim>,
    rows: &mut Rows,
) -> Result<(), StoreError> {
    let deliveries = deliveries.iter().map(|found| row::delivery(found).map(|row| (row.sequence, row)));
    let deliveries: HashMap<_, _> = deliveries.collect::<Result<_, _>>()?;
    let progress = progress.iter().map(|found| row::delivery(found).map(|row| (row.progress_key(), row)));
    let progress: HashMap<_, _> = progress.collect::<Result<_, _>>()?;
    let dedup = dedup.iter().map(|found| row::dedup(found).map(|row| (row.key.clone(), row)));
    let dedup: HashMap<_, _> = dedup.collect::<Result<_, _>>()?;
    for key in keys {
        match key {
            RowKey::Delivery(sequence) => {
                rows.deliveries.push((*sequence, deliveries.get(sequence).cloned()))
            }
            RowKey::Dedup(key) => rows.dedup.push((key.clone(), dedup.get(key).cloned())),
            RowKey::Progress(key) => rows.progress.push((*key, progress.get(&Some(*key)).cloned())),
            RowKey::Claim(lease) => rows.claims.extend(claims.get(lease).map(|claim| (*lease, *claim))),
            RowKey::Jobs(_) | RowKey::JobIndex(_) | RowKey::JobScan(_) => {}
        }
    }
    Ok(())
}

impl StoreReader for PostgresReader {
    fn read(&mut self, keys: &[RowKey]) -> Result<Rows, StoreError> {
        let (mut sequences, mut cursors, mut messages) = (Vec::new(), Vec::new(), Vec::new());
        let (mut queues, mut texts, mut leases) = (Vec::new(), Vec::new(), Vec::new());
        for key in keys {
            match key {
                RowKey::Delivery(sequence) => sequences.push(sequence.0.cast_signed()),
                RowKey::Dedup(key) => {
                    queues.push(row::queue_of(key));
                    texts.push(crate::text::stored(&key.key));
                }
                RowKey::Progress(key) => {
                    cursors.push(i64::from(key.cursor.0));
                    messages.push(key.message.0.cast_signed());
                }
                RowKey::Claim(lease) => leases.push(*lease),
                RowKey::Jobs(_) | RowKey::JobIndex(_) | RowKey::JobScan(_) => {}
            }
        }
        let mut rows = Rows::default();
        let (environment, ranges) = (self.environment, JobRanges::among(keys, &mut rows));
        let scans =
            || keys.iter().filter_map(|key| if let RowKey::JobScan(scan) = key { Some(scan) } else { None });
        let walks: Vec<_> = scans().map(|scan| crate::job_scans::walk(environment, scan)).collect();
        let mut queries: Vec<Query<'_>> = walks.iter().map(Walk::query).collect();
        if !sequences.is_empty() {
            queries.push((DELIVERIES, vec![&environment, &sequences]));
        }
        if !cursors.is_empty() {
            queries.push((PROGRESS, vec![&environment, &cursors, &messages]));
        }
        if !queues.is_empty() {
            queries.push((DEDUP, vec![&environment, &queues, &texts]));
        }
        queries.extend(ranges.queries(&environment));
        let (snapshot, results) = self.ask(&queries, "reading rows")?;
        let found = |wanted| {
            queries
                .iter()
                .zip(&results)
                .find(|((sql, _), _)| *sql == wanted)
                .map_or(&[][..], |(_, rows)| rows)
        };
        rows.snapshot = snapshot;
        for (scan, found) in scans().zip(&results) {
            rows.scanned.push((
                *scan.clone(),
                scan.select(found.iter().map(row::delivery).collect::<Result<_, _>>()?),
            ));
        }
        job_ranges::add_results(found, &mut rows)?;
        let mut claims = HashMap::new();
        if !leases.is_empty() {
            let owner = (environment, self.epoch);
            claims = self.shared.pool.with(|session| self.claims.claim(session, owner, &leases))?;
        }
        in_request_order(keys, [found(DELIVERIES), found(PROGRESS), found(DEDUP)], &claims, &mut rows)?;
        Ok(rows)
    }

    fn contents(&mut self, messages: &[Sequence]) -> Result<Vec<Option<Arc<MessageContent>>>, StoreError> {
        let sequences: Vec<i64> = messages.iter().map(|message| message.0.cast_signed()).collect();
        let environment = self.environment;
        let queries: [Query<'_>; 1] = [(CONTENTS, vec![&environment, &sequences])];
        let results = match (self.ask(&queries, "reading messages"), messages) {
            // One value that cannot be decompressed fails the whole statement.
            (Err(error), [_]) if is_damage(&error) => return Ok(vec![Some(damaged_content())]),
            (Err(error), _) if is_damage(&error) => {
                let each = messages.iter().map(|message| self.contents(&[*message]));
                return Ok(each.collect::<Result<Vec<_>, _>>()?.concat());
            }
            (result, _) => result?.1,
        };
        let mut found = HashMap::new();
        for answer in results.iter().flatten() {
            let whole = row::content(answer, 1).and_then(|(content, chunks)| match chunks {
                1 => Some(MessageContent { data: row::chunk_data(answer, 7, 0)?.into(), ..content }),
                _ => Some(content),
            });
            found.insert(row::sequence(answer, 0)?, whole.map_or_else(damaged_content, Arc::new));
        }
        Ok(messages.iter().map(|message| found.get(message).cloned()).collect())
    }

    fn chunk(&mut self, message: Sequence, number: u32) -> Result<Option<Vec<u8>>, StoreError> {
        let (environment, sequence, place) = (self.environment, message.0.cast_signed(), i64::from(number));
        let queries: [Query<'_>; 1] = [(CHUNK, vec![&environment, &sequence, &place])];
        let (_, results) = self.ask(&queries, "reading a chunk")?;
        let data = |answer| {
            row::chunk_data(answer, 0, number).map(Vec::from).ok_or_else(|| damaged_chunk(message, number))
        };
        results.iter().flatten().next().map(data).transpose()
    }

    fn scan(&mut self, scan: &Scan) -> Result<Page, StoreError> {
        let walk = Walk::of(self.environment, scan);
        let (snapshot, results) = self.ask(&[walk.query()], "scanning")?;
        let rows: Vec<Row> = results.into_iter().flatten().collect();
        Ok(Page { snapshot, ..page(scan, &rows)? })
    }

    fn external(&mut self, limit: usize) -> Result<ExternalPage, StoreError> {
        let reach = self.reached.get().map_or_else(|| self.stored_reach(), Ok)?;
        let one_more = i64::try_from(limit).unwrap_or(i64::MAX).saturating_add(1);
        let (snapshot, (horizon, mut rows)) =
            self.fenced(READING_INTAKE, |session| read_intake(session, self.environment, &reach, one_more))?;
        let limit = limit.min(external::fitting(&rows)?);
        let more = rows.len() > limit;
        rows.truncate(limit);
        let transactions: Vec<i64> = rows.iter().map(|row| get(row, 1)).collect::<Result<_, _>>()?;
        self.reached.note(reach.after(&horizon, &transactions, more));
        if more {
            self.add_rest(&mut rows)?;
        }
        let early = external::early_cancels(&rows)?;
        if !early.is_empty() {
            let context = "ordering cancellations after their sends";
            self.shared.pool.with(|session| session.query(REORDER_EARLY_CANCELS, &[&early], context))?;
            // The next read returns the send and its cancellation on one page, so the message cannot be
            // delivered in between.
            return Ok(ExternalPage { snapshot, commands: Vec::new(), more: true, is_shared: true });
        }
        let mut commands = Vec::with_capacity(rows.len());
        for row in &rows {
            match external::command(row) {
                Ok(command) => commands.push(command),
                Err(error) => external::set_aside(&self.shared, self.environment, row, &error)?,
            }
        }
        Ok(ExternalPage { snapshot, commands, more, is_shared: true })
    }
}

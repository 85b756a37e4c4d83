//! Writes a change set as one pipelined transaction: `begin`, the fence, the statements for each kind of row,
//! `commit`. Results arrive in order. The first error is the cause, and turns the commit into a rollback.
//!
//! Each statement takes one array per column and checks its own preconditions (`demand` in `migrations/`), so
//! no round trip is needed between statements. A small commit of jobs is a single statement (`one_statement.rs`).

pub(crate) mod chunks;
pub(crate) mod dedup;
pub(crate) mod messages;
pub(crate) mod one_row;
pub(crate) mod one_statement;
pub(crate) mod queues;

use std::future::Future as _;
use std::task::Poll;

use futures_util::future::{BoxFuture, maybe_done, poll_fn};
use millpond_rules::ChangeSet;
use millpond_store::{StoreError, StoreErrorKind};
use tokio_postgres::Error;

use self::one_row::Parameter;
use crate::error::{before_commit, is_refusal};
use crate::external::{Reach, STORE_REACH};
use crate::session::Session;
use crate::text::stored;

/// The size at which rows continue in another statement. A connection's buffers keep the size of its largest one.
const STATEMENT_BYTES: usize = 1 << 20;
/// The most statements that are encoded and await their results. A usual commit has fewer.
const IN_FLIGHT_MAX: usize = 24;

type Value = Box<dyn Parameter>;

/// One statement with its values.
struct Step {
    sql: &'static str,
    values: Vec<Value>,
}

/// The statements of one transaction, in order.
#[derive(Default)]
struct Steps {
    steps: Vec<Step>,
}

impl Steps {
    /// Adds a parameter to the last statement.
    fn add(&mut self, value: impl Parameter + 'static) {
        if let Some(step) = self.steps.last_mut() {
            step.values.push(Box::new(value));
        }
    }
}

macro_rules! step {
    ($steps:expr, $sql:expr, $($value:expr),+ $(,)?) => {
        $steps.steps.push(Step { sql: $sql, values: vec![$(Box::new($value) as Value),+] })
    };
}

use step;

/// Collects one column's values for an array parameter.
fn column<R, T>(rows: &[R], value: impl FnMut(&R) -> T) -> Vec<T> {
    rows.iter().map(value).collect()
}

/// Divides rows among statements, given the size of each. No rows need no statement.
fn by_statement<R>(mut rows: &[R], bytes: impl Fn(&R) -> usize) -> impl Iterator<Item = &[R]> {
    std::iter::from_fn(move || {
        let mut total = 0;
        let fitting = rows.iter().take_while(|row| {
            total += bytes(row);
            total <= STATEMENT_BYTES
        });
        let (first, rest) = rows.split_at_checked(fitting.count().max(1))?;
        rows = rest;
        Some(first)
    })
}

fn text_of(text: &str) -> String {
    stored(text).into_owned()
}

/// Converts a code to `smallint`, which every code fits.
fn small(code: i64) -> i16 {
    i16::try_from(code).unwrap_or(i16::MAX)
}

fn count_of<T>(rows: &[T]) -> i64 {
    i64::try_from(rows.len()).unwrap_or(i64::MAX)
}

/// Optional state that is written in the same transaction as a change set.
#[derive(Clone, Debug, Default)]
pub(crate) struct ExtraWrites {
    /// The transactions that the next intake read must cover.
    pub(crate) reach: Option<Reach>,
    /// Whether the environment is being imported, in which case the SQL functions reject calls for it.
    pub(crate) importing: Option<bool>,
}

const IMPORTING: &str = "update environment set importing = $2 where number = $1 and importing <> $2";

/// Writes all changes and commits.
pub(crate) fn commit(
    session: &mut Session,
    environment: i32,
    epoch: i64,
    changes: &ChangeSet,
    extra_writes: ExtraWrites,
) -> Result<(), StoreError> {
    let mut steps = steps_of(environment, epoch, changes)?;
    if let Some(reach) = extra_writes.reach {
        step!(steps, STORE_REACH, environment, reach.since, reach.earlier);
    }
    if let Some(importing) = extra_writes.importing {
        step!(steps, IMPORTING, environment, importing);
    }
    let (mut texts, mut values): (Vec<_>, Vec<_>) =
        steps.steps.iter().map(|step| one_row::choose(step.sql, &step.values)).unzip();
    let joined = one_statement::choose(changes, &steps.steps, &texts);
    if let Some(joined) = joined {
        texts = vec![joined];
        values = vec![values.concat()];
    }
    session.prepare(&texts)?;
    session.take_warning();
    let results = {
        let mut sent: Vec<BoxFuture<'_, Result<(), Error>>> = Vec::new();
        let client = session.client();
        if joined.is_none() {
            sent.push(Box::pin(client.batch_execute("begin")));
        }
        for (text, values) in texts.into_iter().zip(values) {
            let statement = session.statement(text)?;
            sent.push(Box::pin(async move { client.execute(statement, &values).await.map(drop) }));
        }
        if joined.is_none() {
            sent.push(Box::pin(client.batch_execute("commit")));
        }
        session.run(run_pipeline(sent))
    };
    let unknown = |why: &str| StoreError::new(StoreErrorKind::Unknown, format!("committing: {why}"));
    let results = match results {
        None => return Err(unknown("no response")),
        // The connection is discarded, which rolls the transaction back.
        Some(Err(unsent)) => {
            let what = "a statement could not be sent";
            return Err(StoreError::new(StoreErrorKind::Unavailable, what).with_source(unsent));
        }
        Some(Ok(results)) => results,
    };
    match results.into_iter().find_map(Result::err) {
        // A cancelled wait for synchronous replication succeeds with a warning. The commit may exist only on
        // the primary, and a failover would lose it.
        None if session.take_warning() => Err(unknown("the database warned")),
        None => Ok(()),
        Some(error) if is_refusal(&error) => Err(before_commit("committing")(error)),
        Some(error) => Err(unknown("the connection was lost").with_source(error)),
    }
}

/// Pipelines the statements in order and waits for their results.
///
/// # Errors
/// A statement could not be sent, so no later one was, in particular not `commit`.
async fn run_pipeline(
    statements: Vec<BoxFuture<'_, Result<(), Error>>>,
) -> Result<Vec<Result<(), Error>>, Error> {
    let mut sent = Vec::new();
    for statement in statements {
        let mut statement = Box::pin(maybe_done(statement));
        // The driver queues a statement when its future is first polled.
        poll_fn(|context| {
            let _: Poll<()> = statement.as_mut().poll(context);
            Poll::Ready(())
        })
        .await;
        match statement.as_mut().take_output() {
            None => sent.push(statement),
            Some(Err(unsent)) => {
                // An earlier statement may have received the reason why the connection closed.
                let earlier = sent.iter_mut().find_map(|statement| statement.as_mut().take_output()?.err());
                return Err(earlier.unwrap_or(unsent));
            }
            Some(Ok(())) => {}
        }
        if let Some(oldest) = sent.iter_mut().nth_back(IN_FLIGHT_MAX) {
            oldest.as_mut().await;
        }
    }
    let mut results = Vec::new();
    for mut statement in sent {
        statement.as_mut().await;
        results.extend(statement.as_mut().take_output());
    }
    Ok(results)
}

fn steps_of(environment: i32, epoch: i64, changes: &ChangeSet) -> Result<Steps, StoreError> {
    let mut steps = Steps::default();
    fence(&mut steps, environment, epoch, changes);
    queues::put_queues(&mut steps, environment, changes);
    queues::put_counters(&mut steps, environment, changes);
    queues::put_low_water(&mut steps, environment, changes);
    queues::put_logs(&mut steps, environment, changes);
    queues::put_triggers(&mut steps, environment, changes);
    queues::put_records(&mut steps, environment, changes);
    queues::remove_queues(&mut steps, environment, changes);
    messages::copy_messages(&mut steps, environment, changes)?;
    messages::write_deliveries(&mut steps, environment, changes);
    dedup::put_dedup(&mut steps, environment, changes);
    chunks::write_chunks(&mut steps, environment, changes);
    take_external(&mut steps, environment, changes);
    Ok(steps)
}

pub(crate) const FENCE: &str = "with moved as ( \
     update head set commit_seq = $3, incarnation = $4, stamp = $5, next_sequence = $6, next_queue = $7, \
     dedup_count = $8, leases_void_below = $9, transaction = pg_current_xact_id() where environment = $1 and epoch = $2 and commit_seq = $3::bigint - 1 returning 1) \
     select demand(count(*), 1, 'MP001') from moved";

fn fence(steps: &mut Steps, environment: i32, epoch: i64, changes: &ChangeSet) {
    let row = &changes.environment;
    step!(
        steps,
        FENCE,
        environment,
        epoch,
        changes.commit.0.cast_signed(),
        row.incarnation.0.cast_signed(),
        row.stamp.as_millis(),
        row.next_sequence.0.cast_signed(),
        i64::from(row.next_queue.0),
        row.dedup_count.cast_signed(),
        row.leases_void_below.0.cast_signed(),
    );
}

/// Deletes ingested commands. Each ID is matched as a range, so that only the index by ID can provide the order.
pub(crate) const TAKE_EXTERNAL: &str = "with taken as (delete from intake where ctid = any(array(select t.place from unnest($2::bigint[]) n(id) \
     cross join lateral (select t.ctid as place, t.environment from intake t where t.id >= n.id and t.id <= n.id \
     order by t.id offset 0) t \
     where t.environment = $1)) returning 1) select demand(count(*), $3, 'MP002') from taken";
/// Marks claims as ended. They are kept until no transaction can see the lease as held; see the SQL function
/// `complete`.
pub(crate) const END_CLAIMS: &str = "update settlement s set ended_by = pg_current_xact_id() \
     from (select (select t.ctid from settlement t where t.environment = $1 and t.delivery = n.delivery \
     and t.generation = n.generation) as place from unnest($2::bigint[], $3::bigint[]) n(delivery, generation)) n \
     where s.ctid = n.place";
/// Deletes the owner's claims on leases that continue.
pub(crate) const RELEASE_CLAIMS: &str = "delete from settlement s \
     using (select (select case when t.owner then t.ctid end from settlement t where t.environment = $1 \
     and t.delivery = n.delivery and t.generation = n.generation) as place \
     from unnest($2::bigint[], $3::bigint[]) n(delivery, generation)) n where s.ctid = n.place";

fn take_external(steps: &mut Steps, environment: i32, changes: &ChangeSet) {
    let taken = &changes.external_taken;
    if !taken.is_empty() {
        let ids = column(taken, |id| id.0.cast_signed());
        step!(steps, TAKE_EXTERNAL, environment, ids, count_of(taken));
    }
    for (sql, leases) in [(END_CLAIMS, &changes.claims_removed), (RELEASE_CLAIMS, &changes.claims_released)] {
        if !leases.is_empty() {
            let generations = column(leases, |lease| lease.generation.0.cast_signed());
            let deliveries = column(leases, |lease| lease.delivery.0.cast_signed());
            step!(steps, sql, environment, deliveries, generations);
        }
    }
}

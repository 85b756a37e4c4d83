//! Fences an environment's previous owner and reads the state that the new one starts from.

use millpond_rules::id::{CommitSequence, LeaseGeneration};
use millpond_rules::row::EnvironmentRow;
use millpond_rules::topic::SecretRow;
use millpond_store::{Lineage, Opened, StoreError, StoreErrorKind};
use tokio_postgres::Row;

use super::{FactoryState, not_held};
use crate::lineage::{Identity, Stored, judge};
use crate::row::{self, QUEUE_COLUMNS, get, newest_counters, unsigned};
use crate::session::Session;
use crate::{sequences, text};

/// The result of a takeover.
pub(super) struct Taken {
    pub(super) number: i32,
    pub(super) epoch: i64,
    pub(super) commit: CommitSequence,
    environment: EnvironmentRow,
    lineage: Lineage,
}

/// Increments the epoch in its own transaction, which fences the previous owner, and determines the lineage.
pub(super) fn take_over(
    session: &Session,
    name: &str,
    identity: &Identity,
    shared: &FactoryState,
) -> Result<Taken, StoreError> {
    let result = take_over_in_transaction(session, name, identity, shared);
    if result.is_err() {
        // The original error takes precedence over a failed rollback.
        let _: Result<(), StoreError> = session.batch("rollback", "taking ownership of an environment");
    }
    result
}

fn take_over_in_transaction(
    session: &Session,
    name: &str,
    identity: &Identity,
    shared: &FactoryState,
) -> Result<Taken, StoreError> {
    let context = "taking ownership of an environment";
    session.batch("begin", context)?;
    let sql = "select number, system, timeline, database, pg_current_xact_id()::text::bigint, \
               exists (select from server where id = $2::text::uuid and (extract(epoch from seen_at) * 1000000)::bigint >= $3) \
               from environment where name = $1 for no key update";
    let rows = session.query(
        sql,
        &[&text::stored(name), &shared.presence.id(), &shared.presence.renewed_at()],
        context,
    )?;
    let gone = || StoreError::new(StoreErrorKind::Corrupt, "the environment is missing");
    let known = rows.first().ok_or_else(gone)?;
    // Since the last renewal, the schema may have been created again or the database restored. The next renewal would
    // then close the environment, and fail its requests a second time.
    if !get::<bool>(known, 5)? {
        return Err(not_held());
    }
    let number: i32 = get(known, 0)?;
    // The row lock waits for any commit in flight.
    let sql = "select epoch, commit_seq, incarnation, stamp, next_sequence, next_queue, dedup_count, leases_void_below \
               from head where environment = $1 order by commit_seq desc limit 1 for update";
    let rows = session.query(sql, &[&number], context)?;
    let head = rows.first().ok_or_else(gone)?;
    let (stored, mut environment) = stored(known, head)?;
    let seen = shared.presence.memory.of(name);
    let judged = judge(&stored, identity, seen, shared.presence.had_recent_server());
    // A server that kept running treats a copy with all commits as a restart, but it is still a different database.
    if judged == Lineage::Restored || !stored.identity.is_same_database(identity) {
        // Stored transaction IDs may be from the source cluster, so ended claims are marked as having ended now.
        let sql = "update settlement set ended_by = pg_current_xact_id() where environment = $1 and ended_by is not null";
        session.query(sql, &[&number], context)?;
        session.query("delete from intake_reach where environment = $1", &[&number], context)?;
    }
    sequences::renumber_colliding_sends(session, number)?;
    let lineage = match judged {
        Lineage::Restored if shared.pool.settings().assume_restart => Lineage::Restarted,
        judged => judged,
    };
    if lineage == Lineage::Restored {
        // Committed with the lineage, so leases stay void even if this owner crashes before its first commit.
        environment.leases_void_below = LeaseGeneration::HIGHEST;
    }
    // A schema that is created again reuses environment and commit numbers. Each opening uses up a transaction ID, so
    // starting from one gives its environments epochs that no owner in the dropped schema has.
    let epoch = if stored.epoch == 0 { get(known, 4)? } else { stored.epoch + 1 };
    let sql = "update head set epoch = $2, leases_void_below = $3, transaction = pg_current_xact_id() \
               where environment = $1 and commit_seq = $4";
    let void_below = environment.leases_void_below.0.cast_signed();
    session.query(sql, &[&number, &epoch, &void_below, &stored.commit.0.cast_signed()], context)?;
    let sql =
        "update environment set system = $2, timeline = $3, database = $4, next_due = $5 where number = $1";
    let Identity { system, timeline, database } = identity;
    session.query(sql, &[&number, system, timeline, database, &i64::MIN], context)?;
    session.take_warning();
    session.batch("commit", context)?;
    if session.take_warning() {
        let what = "the database warned that a failover may lose the data being read";
        return Err(StoreError::new(StoreErrorKind::Unavailable, what));
    }
    Ok(Taken { number, epoch, commit: stored.commit, environment, lineage })
}

fn stored(known: &Row, head: &Row) -> Result<(Stored, EnvironmentRow), StoreError> {
    let identity = Identity { system: get(known, 1)?, timeline: get(known, 2)?, database: get(known, 3)? };
    let stored = Stored { identity, epoch: get(head, 0)?, commit: CommitSequence(unsigned(head, 1)?) };
    Ok((stored, row::environment(head, 2)?))
}

/// Loads an owner's initial state. Only the owner writes these rows, so they need not be read in one snapshot.
pub(super) fn read_all(session: &Session, taken: &Taken) -> Result<Opened, StoreError> {
    let context = "reading an environment";
    let read = |sql: &str| session.query(sql, &[&taken.number], context);
    let counters = newest_counters!();
    let sql = format!(
        "select {QUEUE_COLUMNS} from queue q left join {counters} where q.environment = $1 order by q.number"
    );
    let queues = read(&sql)?.iter().map(row::queue_with_counters).collect::<Result<_, _>>()?;
    let sql = "select log, place, live from segment where environment = $1 order by log, place";
    let segments = read(sql)?.iter().map(row::segment).collect::<Result<_, _>>()?;
    let sql = "select cursor, first, last from run where environment = $1 order by cursor, first";
    let runs = read(sql)?.iter().map(row::run).collect::<Result<_, _>>()?;
    let sql = "select id, number, uid, created_at, deployment, topic, consumer, target, spec from trigger \
               where environment = $1";
    let mut triggers = read(sql)?.iter().map(row::trigger).collect::<Result<Vec<_>, _>>()?;
    // Escaped text can sort differently from the original.
    triggers.sort_unstable_by(|one, other| one.id.cmp(&other.id));
    let sql = "select queue, kind, priority_descending, retried, order_at, sequence from low_water \
               where environment = $1";
    let mut low_water = read(sql)?.iter().map(row::low_water).collect::<Result<Vec<_>, _>>()?;
    low_water.sort_unstable_by_key(|mark| mark.order);
    let sql = "select current, previous, previous_until, since from secret where environment = $1";
    let secret = read(sql)?.first().map_or_else(|| Ok(SecretRow::default()), row::secret)?;
    Ok(Opened {
        commit: taken.commit,
        environment: taken.environment.clone(),
        queues,
        segments,
        runs,
        triggers,
        secret,
        low_water,
        lineage: taken.lineage,
    })
}

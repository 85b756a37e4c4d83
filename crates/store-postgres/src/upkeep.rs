//! Vacuums Millpond's tables from the server, removes the rows of deleted environments, and replaces the views
//! that a migration found in use.
//!
//! Each message leaves three dead tuples: two deliveries and the message. A job can also leave entries in
//! `record`. Autovacuum runs once a minute and is throttled, so under full load the tables grow to gigabytes and
//! commits pay for cache misses. The server counts the rows it removes, checks at half of `vacuum_after`, and
//! vacuums tables that are one-fifth dead. While tables stay small this takes a fraction of a second.
//!
//! An open transaction keeps vacuum from reclaiming newer dead tuples, so a vacuum is not repeated until the
//! oldest transaction has changed. `blockers` reports one that lasts.
//!
//! Among several servers, each vacuums after its own writes and skips a table that another is vacuuming.
//!
//! Truncating a table locks it, so those vacuums leave files at their size. After many removals, the first second without
//! a commit is used for one that returns the empty end of each large table to the file system.

pub(crate) mod blockers;

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use millpond_rules::{ChangeSet, DeliveryChange};
use millpond_store::{StoreError, StoreErrorKind, VacuumBlocker};

use crate::ownership::Ownership;
use crate::pool::Pool;
use crate::relay::RelayUpkeep;
use crate::row::{get, text};
use crate::schema::views::Replacement;
use crate::session::{Session, quoted};
use blockers::Blockers;

/// How often the count of removed rows is checked.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The delay after an error.
const RETRY_AFTER: Duration = Duration::from_secs(60);
/// The statement timeout, long enough to vacuum a large table and its indexes.
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(3_600);
/// The maximum pause between vacuums of a table. Up to it, pauses limit vacuuming to a tenth of the time.
const REST_MAX: Duration = Duration::from_secs(60);

/// Lists the tables with many dead tuples, and the oldest transaction that may still need any. Autovacuum
/// workers are ignored, because they do not keep dead tuples from being removed.
pub(crate) const BLOATED_TABLES: &str = "select s.relname::text, least(pg_snapshot_xmin(pg_current_snapshot())::text::bigint, \
     pg_snapshot_xmax(pg_current_snapshot())::text::bigint - coalesce((select max(age(a.backend_xmin)) \
     from pg_stat_activity a where a.backend_type <> 'autovacuum worker'), 0)) \
     from pg_stat_user_tables s where s.schemaname = current_schema() and s.n_dead_tup > $1 + s.n_live_tup / 5 \
     order by s.relname";

/// The message tables that are large enough to be worth truncating.
const LARGE: &str = "select name from unnest(array['chunk', 'delivery', 'message']) name \
     where pg_table_size(name::regclass) >= 8 << 20";
/// What a removed chunk counts for, in removed rows.
const CHUNK_ROWS: u64 = 256;

/// The state that the upkeep thread shares with writers.
#[derive(Debug, Default)]
pub(crate) struct Upkeep {
    /// Rows updated or deleted since the table statistics were last read.
    replaced: AtomicU64,
    /// Messages removed since the tables were last truncated.
    removed: AtomicU64,
    /// Whether anything was committed since the last check.
    is_busy: AtomicBool,
    /// Whether no deleted environment has rows left. Unknown, and so `false`, at startup.
    deletions_done: AtomicBool,
    /// The process ID of the backend that is vacuuming, or 0 if there is none.
    vacuuming: AtomicI32,
    blocker: Mutex<Option<VacuumBlocker>>,
    ended: Mutex<bool>,
    end: Condvar,
}

/// The last vacuum of a table.
struct Last {
    /// The oldest transaction when it began.
    oldest: i64,
    ended: Instant,
    took: Duration,
}

impl Upkeep {
    /// Counts the dead tuples that a commit leaves.
    pub(crate) fn note(&self, changes: &ChangeSet) {
        let is_replaced = |change: &&DeliveryChange| !matches!(change, DeliveryChange::Insert(_));
        let rows = changes.deliveries.iter().filter(is_replaced).count()
            + changes.external_taken.len()
            + changes.counters.len()
            + changes.records_removed.len()
            + changes.runs_put.len();
        self.replaced.fetch_add(rows as u64, Ordering::Relaxed);
        let removed = changes.deliveries.iter().filter(|change| matches!(change, DeliveryChange::Remove(_)));
        let chunks =
            changes.chunks_removed.iter().map(|range| u64::from(range.until.saturating_sub(range.from)));
        self.removed.fetch_add(removed.count() as u64 + chunks.sum::<u64>() * CHUNK_ROWS, Ordering::Relaxed);
        self.is_busy.store(true, Ordering::Relaxed);
    }

    /// Starts the upkeep thread, which runs until [`Upkeep::stop`].
    pub(crate) fn start(
        self: &Arc<Self>,
        pool: Arc<Pool>,
        ownership: Ownership,
        relay: RelayUpkeep,
    ) -> Result<JoinHandle<()>, StoreError> {
        let upkeep = Arc::clone(self);
        let thread = std::thread::Builder::new().name("millpond-upkeep".to_owned());
        let failed =
            |error| StoreError::new(StoreErrorKind::Unavailable, "starting a thread").with_source(error);
        thread.spawn(move || upkeep.run(&pool, &ownership, &relay)).map_err(failed)
    }

    /// Stops the thread and cancels any vacuum in progress.
    pub(crate) fn stop(&self, pool: &Pool) {
        *self.lock_ended() = true;
        self.end.notify_all();
        let process = self.vacuuming.load(Ordering::Acquire);
        if process != 0 {
            let cancel = |session: &mut Session| {
                session.query("select pg_cancel_backend($1)", &[&process], "cancelling a vacuum").map(drop)
            };
            if let Err(error) = pool.with(cancel) {
                tracing::warn!(error = error.detail(), "cannot cancel the vacuum; it will run to completion");
            }
        }
    }

    /// Schedules the removal of a deleted environment's rows, and a truncation after it.
    pub(crate) fn note_deletion(&self) {
        self.deletions_done.store(false, Ordering::Release);
        self.removed.fetch_add(u64::from(u32::MAX), Ordering::Relaxed);
    }

    /// Returns what blocked vacuum at the last check.
    pub(crate) fn blocker(&self) -> MutexGuard<'_, Option<VacuumBlocker>> {
        self.blocker.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn run(&self, pool: &Pool, ownership: &Ownership, relay: &RelayUpkeep) {
        let (begun, mut blockers) = (Instant::now(), Blockers::default());
        let mut last = HashMap::new();
        let mut retry_at = begun;
        let mut views = Replacement::default();
        while !self.wait(CHECK_EVERY) {
            if ownership.presence.hold().is_none() {
                continue;
            }
            views.advance(pool);
            if relay.take_room_request() {
                pool.make_room();
            }
            if relay.take_vacuum_request()
                && let Err(error) = self.cancellably(pool, RelayUpkeep::vacuum)
                && !*self.lock_ended()
            {
                tracing::warn!(error = error.detail(), "cannot vacuum the relay's table");
            }
            if Instant::now() < retry_at {
                continue;
            }
            if blockers.take_turn(begun.elapsed()) {
                self.find_blocker(pool, &mut blockers, begun.elapsed());
            }
            // Another server does not report its deletions, so with peers the leader checks every time.
            let (leads, is_alone) = (ownership.leads(), !ownership.has_peers());
            if !self.deletions_done.swap(leads && is_alone, Ordering::AcqRel)
                && leads
                && let Err(error) =
                    pool.with(|session| crate::deletion::remove_rows(session, || *self.lock_ended()))
            {
                tracing::warn!(
                    error = error.detail(),
                    "cannot remove the rows of a deleted environment; retrying in a minute"
                );
                self.note_deletion();
                retry_at = Instant::now() + RETRY_AFTER;
            }
            let is_due = |count: &AtomicU64| {
                let is_due = count.load(Ordering::Relaxed) >= pool.settings().vacuum_after / 2;
                is_due && count.swap(0, Ordering::Relaxed) > 0
            };
            let result = if !self.is_busy.swap(false, Ordering::Relaxed) && is_due(&self.removed) {
                self.truncate(pool)
            } else if is_due(&self.replaced) {
                self.tidy(pool, &mut last)
            } else {
                continue;
            };
            if let Err(error) = result
                && !*self.lock_ended()
            {
                tracing::warn!(
                    error = error.detail(),
                    "vacuum failed; relying on autovacuum for the next minute"
                );
                retry_at = Instant::now() + RETRY_AFTER;
            }
        }
    }

    /// A blocker is reported well before the tables are due for a vacuum.
    fn find_blocker(&self, pool: &Pool, blockers: &mut Blockers, now: Duration) {
        let dead_rows = (pool.settings().vacuum_after / 10).cast_signed();
        match pool.with(|session| blockers.check(session, dead_rows, now)) {
            Ok(found) => *self.blocker() = found,
            Err(error) => tracing::debug!(error = error.detail(), "cannot look for what blocks vacuum"),
        }
    }

    fn tidy(&self, pool: &Pool, last: &mut HashMap<Box<str>, Last>) -> Result<(), StoreError> {
        let dead = pool.settings().vacuum_after.cast_signed();
        let untidy =
            pool.with(|session| session.query(BLOATED_TABLES, &[&dead], "reading table statistics"))?;
        let mut tables = Vec::new();
        for row in &untidy {
            let (table, oldest): (Box<str>, i64) = (text(row, 0)?, get(row, 1)?);
            if last.get(&table).is_none_or(|last| last.is_over(oldest)) {
                tables.push((table, oldest));
            }
        }
        if tables.is_empty() {
            return Ok(());
        }
        self.cancellably(pool, |session| {
            tables.into_iter().try_for_each(|(table, oldest)| self.vacuum(session, table, oldest, last))
        })
    }

    /// PostgreSQL gives up the lock for a truncation as soon as another session waits for it.
    fn truncate(&self, pool: &Pool) -> Result<(), StoreError> {
        self.cancellably(pool, |session| {
            for row in session.query(LARGE, &[], "reading table sizes")? {
                if !*self.lock_ended() {
                    let sql = format!(
                        "vacuum (skip_locked, truncate true, parallel 0) {}",
                        quoted(&text(&row, 0)?)
                    );
                    session.batch(&sql, "vacuuming")?;
                }
            }
            Ok(())
        })
    }

    /// Runs `work` with a long timeout, so that [`Upkeep::stop`] can cancel it.
    fn cancellably(
        &self,
        pool: &Pool,
        work: impl FnOnce(&Session) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        pool.with_timeout(STATEMENT_TIMEOUT, |session| {
            // Suppresses the warning that a table was skipped because another session is vacuuming it.
            session.batch("set client_min_messages = error", "preparing a vacuum")?;
            let rows = session.query("select pg_backend_pid()", &[], "preparing a vacuum")?;
            let process = rows.first().map_or(Ok(0), |row| get(row, 0))?;
            self.vacuuming.store(process, Ordering::Release);
            let result = work(session);
            self.vacuuming.store(0, Ordering::Release);
            // Commits on this connection have to see warnings.
            result.and_then(|()| session.batch("set client_min_messages = warning", "vacuuming"))
        })
    }

    fn vacuum(
        &self,
        session: &Session,
        table: Box<str>,
        oldest: i64,
        last: &mut HashMap<Box<str>, Last>,
    ) -> Result<(), StoreError> {
        if *self.lock_ended() {
            return Ok(());
        }
        let begun = Instant::now();
        // This vacuum neither blocks nor waits for other sessions. Truncating a file would lock the table.
        let sql = format!("vacuum (skip_locked, truncate false, parallel 0) {}", quoted(&table));
        session.batch(&sql, "vacuuming")?;
        let (ended, took) = (Instant::now(), begun.elapsed());
        tracing::debug!(%table, ?took, "vacuumed");
        last.insert(table, Last { oldest, ended, took });
        Ok(())
    }

    /// Sleeps for `time`. Returns `true` if the thread has been stopped.
    fn wait(&self, time: Duration) -> bool {
        let waited = self.end.wait_timeout_while(self.lock_ended(), time, |ended| !*ended);
        *waited.unwrap_or_else(PoisonError::into_inner).0
    }

    fn lock_ended(&self) -> MutexGuard<'_, bool> {
        self.ended.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Last {
    /// Returns whether another vacuum could reclaim more, and enough time has passed.
    fn is_over(&self, oldest: i64) -> bool {
        oldest != self.oldest && self.ended.elapsed() >= REST_MAX.min(self.took * 9)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_vacuum_that_would_reclaim_nothing_is_skipped() {
        let last = Last { oldest: 700, ended: Instant::now(), took: Duration::ZERO };
        assert!(!last.is_over(700), "the same transaction is open still");
        assert!(last.is_over(701));
    }

    #[test]
    fn a_slow_vacuum_delays_the_next_one() {
        let ended = Instant::now();
        let after = |took: u64| Last { oldest: 1, ended, took: Duration::from_secs(took) }.is_over(2);
        assert!(after(0));
        assert!(!after(2));
    }
}

//! Deletes the claims of ended leases once no open transaction could still see those leases as held.
//!
//! The sweep runs one page at a time between the watcher's polls, so that it does not delay them, until
//! nothing is left.

use std::time::{Duration, Instant};

use millpond_store::StoreError;
use tokio_postgres::Row;

use crate::row::get;
use crate::session::{Session, Values};

/// The interval between the starts of sweeps.
const EVERY: Duration = Duration::from_secs(10);
/// Every Nth sweep also looks for claims whose lease ended without a commit marking them.
const MARK_EVERY: u32 = 6;
/// The number of rows in a page.
const PAGE: i64 = 1_000;

/// Marks the claims in one page, in key order, whose lease has ended but which are not marked yet. Returns
/// the page's last key if more may follow.
pub(crate) const MARK: &str = "with page as materialized (select t.environment, t.delivery, t.generation, t.ended_by, t.ctid as place \
     from settlement t where (t.environment, t.delivery, t.generation) > ($1, $2, $3) \
     order by t.environment, t.delivery, t.generation limit $4), \
     marked as (update settlement s set ended_by = pg_current_xact_id() where s.ctid = any(array(select p.place from page p \
     where p.ended_by is null and not exists (select from (select d.state, d.lease_generation from delivery d \
     where d.environment = p.environment and d.sequence = p.delivery offset 0) d \
     where d.state = 2 and d.lease_generation = p.generation)))) \
     select environment, delivery, generation from page limit 1 offset $4 - 1";
/// Deletes a page of ended claims, and returns whether the page was full. A snapshot from before a lease
/// ended still sees it as held, so its claim is kept until the oldest snapshot and the oldest transaction are
/// both newer.
pub(crate) const REMOVE: &str = "with gone as (delete from settlement s where s.ctid = any(array( \
     select t.ctid from settlement t where t.ended_by < (select least(pg_snapshot_xmin(pg_current_snapshot()), \
     greatest(0, pg_snapshot_xmax(pg_current_snapshot())::text::bigint \
     - coalesce((select max(age(a.backend_xmin)) from pg_stat_activity a), 0))::text::xid8)) \
     order by t.ended_by limit $1)) returning 1) select count(*) >= $1 from gone";

/// The state of the watcher's sweeps.
#[derive(Debug, Default)]
pub(crate) struct Sweep {
    /// When the last sweep began.
    begun: Option<Instant>,
    count: u32,
    /// The key after which marking continues, if it has not finished.
    marks: Option<Key>,
    removes: bool,
}

/// A claim's key: environment, delivery and lease generation.
type Key = (i32, i64, i64);
const BEFORE_ALL: Key = (i32::MIN, i64::MIN, i64::MIN);

impl Sweep {
    /// Returns whether a sweep is in progress.
    pub(crate) fn is_in_progress(&self) -> bool {
        self.marks.is_some() || self.removes
    }

    /// Processes one page, if a sweep is in progress or due.
    pub(crate) fn step(&mut self, session: &Session) -> Result<(), StoreError> {
        if !self.is_in_progress() && self.begun.is_none_or(|begun| begun.elapsed() >= EVERY) {
            self.begun = Some(Instant::now());
            self.marks = self.count.is_multiple_of(MARK_EVERY).then_some(BEFORE_ALL);
            self.removes = true;
            self.count += 1;
        }
        if let Some((environment, delivery, generation)) = self.marks {
            let values: Values<'_> = &[&environment, &delivery, &generation, &PAGE];
            let last = ask(session, MARK, values)?;
            let key = |row: &Row| Ok::<Key, StoreError>((get(row, 0)?, get(row, 1)?, get(row, 2)?));
            self.marks = last.first().map(key).transpose()?;
        } else if self.removes {
            let full = ask(session, REMOVE, &[&PAGE])?;
            self.removes = full.first().map_or(Ok(false), |row| get(row, 0))?;
        }
        Ok(())
    }
}

fn ask(session: &Session, sql: &str, values: Values<'_>) -> Result<Vec<Row>, StoreError> {
    session.query(sql, values, "sweeping claims")
}

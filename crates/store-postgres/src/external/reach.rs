//! Tracks which transaction IDs the next intake read must cover.
//!
//! Any row that a complete read misses belongs to a transaction that was open in its snapshot or began later.
//! The next read can therefore skip all other consumed rows, however many transactions stay open and for
//! however long.

use std::sync::{Mutex, MutexGuard, PoisonError};

use millpond_rules::external::ExternalId;
use millpond_store::{StoreError, StoreErrorKind};
use tokio_postgres::Row;

use crate::row::get;

/// The snapshot that all reads of one transaction share.
pub(crate) const HORIZON: &str = "select pg_current_snapshot()::text";

/// The transactions that are invisible to a snapshot.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Horizon {
    /// The snapshot's `xmax`. This transaction and all later ones are invisible.
    pub(crate) next: i64,
    /// The earlier transactions that are still open, sorted.
    pub(crate) open: Vec<i64>,
}

impl Horizon {
    /// Decodes the result of [`HORIZON`].
    pub(crate) fn of(answer: &[Row]) -> Result<Self, StoreError> {
        Self::read(answer.first().map_or(Ok(""), |row| get(row, 0))?)
    }

    /// Decodes the text of a snapshot.
    pub(crate) fn read(text: &str) -> Result<Self, StoreError> {
        let parsed = Self::parse(text);
        parsed.ok_or_else(|| StoreError::new(StoreErrorKind::Corrupt, format!("invalid snapshot {text:?}")))
    }

    /// Limits the horizon to what stays valid after a crash. `durable` is a durably committed transaction.
    /// After a crash, PostgreSQL can reuse transaction IDs above the last durable one.
    pub(crate) fn up_to(self, durable: i64) -> Self {
        Self { next: self.next.min(durable + 1), ..self }
    }

    /// Parses `xmin:xmax:xip_list`.
    fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split(':');
        let (_oldest, next, open) = (parts.next()?, parts.next()?, parts.next()?);
        let open = open.split(',').filter(|number| !number.is_empty()).map(str::parse);
        let mut open: Vec<i64> = open.collect::<Result<_, _>>().ok()?;
        open.sort_unstable();
        Some(Self { next: next.parse().ok()?, open })
    }
}

/// The transactions that may have intake rows which are not ingested yet. `Default` covers all transactions.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Reach {
    /// This transaction and all later ones are covered.
    pub(crate) since: i64,
    /// The earlier transactions that are also covered, sorted.
    pub(crate) earlier: Vec<i64>,
}

impl Reach {
    /// Returns the reach of the next read. `page` lists, in order, the transactions of the rows that a read
    /// with this reach found; they stay covered until they are ingested. `more` is whether rows follow the
    /// page.
    pub(crate) fn after(&self, horizon: &Horizon, page: &[i64], more: bool) -> Self {
        let behind = if more { self.since } else { horizon.next };
        let first = page.iter().copied().find(|transaction| *transaction >= self.since);
        // Data from another cluster can contain transaction IDs that this cluster has not reached yet.
        let since = first.unwrap_or(behind).min(horizon.next);
        let last = page.last().copied().unwrap_or_default();
        let unread = self.earlier.iter().filter(|transaction| more && **transaction >= last);
        let mut earlier: Vec<i64> = page.iter().chain(unread).chain(&horizon.open).copied().collect();
        earlier.retain(|transaction| *transaction < since);
        earlier.sort_unstable();
        earlier.dedup();
        Self { since, earlier }
    }
}

/// Commands ingested between two writes of the reach. The stored reach lags by up to this many plus the page that was being
/// ingested (about 512), which keeps the total under 1,000. A starting server scans that stretch twice: in the watcher and in its
/// first read.
const STORE_EVERY: usize = 250;

/// The reach of one environment, cached and shared by its readers.
#[derive(Debug, Default)]
pub(crate) struct Reached {
    known: Mutex<Known>,
}

#[derive(Debug, Default)]
struct Known {
    /// `None` if the stored reach applies.
    reach: Option<Reach>,
    /// The number of commands ingested since the reach was last stored.
    taken: usize,
}

impl Reached {
    /// Returns the cached reach, or `None` if it must be read from the database.
    pub(crate) fn get(&self) -> Option<Reach> {
        self.lock().reach.clone()
    }

    /// Records the reach for the next read.
    pub(crate) fn note(&self, reach: Reach) {
        self.lock().reach = Some(reach);
    }

    /// Returns the reach to store in the commit that ingests these commands, if a write is due.
    pub(crate) fn to_store(&self, taken: &[ExternalId]) -> Option<Reach> {
        let mut known = self.lock();
        known.taken += taken.len();
        if known.taken < STORE_EVERY {
            return None;
        }
        known.taken = 0;
        known.reach.clone()
    }

    fn lock(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reach(since: i64, earlier: &[i64]) -> Reach {
        Reach { since, earlier: earlier.to_vec() }
    }

    #[test]
    fn snapshots_are_parsed_from_postgresqls_text_format() {
        assert_eq!(Horizon::parse("10:20:17,10,14"), Some(Horizon { next: 20, open: vec![10, 14, 17] }));
        assert_eq!(Horizon::parse("20:20:"), Some(Horizon { next: 20, open: Vec::new() }));
        assert_eq!(Horizon::parse("20"), None);
    }

    #[test]
    fn open_transactions_are_read_again_and_consumed_ones_are_not() {
        let horizon = Horizon { next: 100, open: vec![7, 60] };
        let first = Reach::default().after(&horizon, &[], false);
        assert_eq!(first, reach(100, &[7, 60]));
        // Transaction 60 wrote rows and has ended; 7 is still open.
        let horizon = Horizon { next: 150, open: vec![7, 140] };
        let second = first.after(&horizon, &[60, 60, 110, 120], false);
        assert_eq!(second, reach(110, &[7, 60]));
        assert_eq!(second.after(&horizon, &[], false), reach(150, &[7, 140]));
    }

    #[test]
    fn rows_after_a_full_page_stay_covered() {
        let horizon = Horizon { next: 200, open: vec![8, 150] };
        assert_eq!(reach(100, &[7, 8, 9]).after(&horizon, &[7, 9], true), reach(100, &[7, 8, 9]));
        assert_eq!(reach(100, &[5, 7, 9]).after(&horizon, &[7], true), reach(100, &[7, 8, 9]));
        assert_eq!(reach(100, &[7]).after(&horizon, &[7, 120, 160], true), reach(120, &[7, 8]));
    }

    #[test]
    fn transaction_ids_that_a_crash_may_reuse_stay_covered() {
        let horizon = Horizon { next: 200, open: vec![7, 160] }.up_to(150);
        assert_eq!(Reach::default().after(&horizon, &[], false), reach(151, &[7]));
    }

    #[test]
    fn transaction_ids_from_another_cluster_do_not_hide_future_ones() {
        let horizon = Horizon { next: 200, open: Vec::new() };
        assert_eq!(Reach::default().after(&horizon, &[9_000], false), reach(200, &[]));
    }
}

//! The owner's claims on leases that SQL can settle. The first to insert a lease's key gets to end the lease,
//! so a message is never both completed from SQL and redelivered.
//!
//! An uncommitted insert can only be detected by waiting on it. Claims therefore use a short lock timeout,
//! first for all keys together and then key by key, within a time budget per call. Keys not reached in time
//! are reported as held, which is safe: they are retried a second later. Keys already found held go last so
//! that they cannot starve the others.
//!
//! One call covers a few hundred held keys. A transaction that settles many more can delay the expiry of
//! other leases by seconds, and after a rollback its messages return over several seconds.

use std::collections::{HashMap, HashSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use millpond_rules::id::{LeaseGeneration, Sequence};
use millpond_rules::{Claim, LeaseKey};
use millpond_store::{StoreError, StoreErrorKind};
use tokio_postgres::error::SqlState;

use crate::keyed::lookup;
use crate::row::{get, unsigned};
use crate::session::Session;

/// Inserts claims only for leases that are still held. A claim on any other lease would never be removed.
pub(crate) const CLAIM: &str = concat!(
    "insert into settlement (environment, delivery, generation, owner) select $1, n.delivery, n.generation, true from ",
    lookup!(
        "unnest($2::bigint[], $3::bigint[]) n(delivery, generation)",
        "delivery",
        "t.sequence = n.delivery"
    ),
    " where t.state = 2 and t.lease_generation = n.generation and (select h.epoch from head h where h.environment = $1 order by h.commit_seq desc limit 1) = $4 \
     on conflict do nothing"
);
/// Inserts claims one by one, and returns the positions of those that open transactions hold. The subquery locks the
/// function's tables before its short timeout applies, so that a vacuum's lock on a table does not pass for a held key.
const CLAIM_EACH: &str =
    "select claim_each($1, $2, $3, $4) where not exists (select from settlement, delivery, head limit 0)";
pub(crate) const CLAIMED: &str = "select n.delivery, n.generation, \
     coalesce((select s.owner from settlement s where s.environment = $1 and s.delivery = n.delivery \
     and s.generation = n.generation), true), (select h.epoch from head h where h.environment = $1 \
     order by h.commit_seq desc limit 1) from unnest($2::bigint[], $3::bigint[]) n(delivery, generation)";

/// The time budget of one call for claiming key by key.
const TIME: Duration = Duration::from_millis(200);
/// The maximum number of keys claimed one by one in a transaction. Each uses a subtransaction, and PostgreSQL
/// caches only 64 of those per transaction.
const EACH_MAX: usize = 64;
/// The size above which the set of held keys is cleared. Leases that end in other ways leave their keys in it.
const KNOWN_MAX: usize = 100_000;

/// The claims in one environment that open transactions are known to hold.
#[derive(Debug, Default)]
pub(crate) struct Claims {
    held: Mutex<HashSet<LeaseKey>>,
}

/// The state of one call of [`Claims::claim`].
struct Call<'a> {
    session: &'a Session,
    environment: i32,
    epoch: i64,
    results: HashMap<LeaseKey, Claim>,
}

impl Claims {
    /// Acquires whichever of these claims are free. It takes bounded time, however many of them are held.
    pub(crate) fn claim(
        &self,
        session: &Session,
        (environment, epoch): (i32, i64),
        keys: &[LeaseKey],
    ) -> Result<HashMap<LeaseKey, Claim>, StoreError> {
        let mut call = Call { session, environment, epoch, results: HashMap::new() };
        let (mut last, mut first) = self.known(keys);
        fastrand::shuffle(&mut first);
        fastrand::shuffle(&mut last);
        if call.together(&first)? {
            first.clear();
        }
        let begun = Instant::now();
        for some in first.chunks(EACH_MAX).chain(last.chunks(EACH_MAX)) {
            if begun.elapsed() < TIME {
                self.note(some, &call.each(some)?);
            } else {
                call.results.extend(some.iter().map(|key| (*key, Claim::Held)));
            }
        }
        Ok(call.results)
    }

    /// Splits keys into those last found held and the rest.
    fn known(&self, keys: &[LeaseKey]) -> (Vec<LeaseKey>, Vec<LeaseKey>) {
        let held = self.lock();
        keys.iter().partition(|key| held.contains(key))
    }

    fn note(&self, keys: &[LeaseKey], found: &HashSet<LeaseKey>) {
        let mut held = self.lock();
        if held.len() > KNOWN_MAX {
            held.clear();
        }
        for key in keys {
            if found.contains(key) {
                held.insert(*key);
            } else {
                held.remove(key);
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashSet<LeaseKey>> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Call<'_> {
    /// Claims all keys or none. Returns `false` if one of them is held.
    fn together(&mut self, keys: &[LeaseKey]) -> Result<bool, StoreError> {
        if keys.is_empty() {
            return Ok(true);
        }
        let context = "claiming leases";
        let (deliveries, generations) = columns(keys);
        self.session.batch("begin; set local lock_timeout = '20ms'", context)?;
        let inserting = self.session.client();
        let values: [&(dyn tokio_postgres::types::ToSql + Sync); 4] =
            [&self.environment, &deliveries, &generations, &self.epoch];
        let inserted = self.session.run(inserting.execute(CLAIM, &values));
        match inserted {
            Some(Ok(_)) => self.session.batch("commit", context)?,
            Some(Err(error)) if error.code() == Some(&SqlState::LOCK_NOT_AVAILABLE) => {
                self.session.batch("rollback", context)?;
                return Ok(false);
            }
            Some(Err(error)) => {
                // The original error takes precedence over a failed rollback.
                let _: Result<(), StoreError> = self.session.batch("rollback", context);
                return Err(crate::error::before_commit(context)(error));
            }
            None => {
                return Err(StoreError::new(StoreErrorKind::Unavailable, "claiming leases: no response"));
            }
        }
        self.ask(keys)?;
        Ok(true)
    }

    /// Claims the free keys and returns the held ones.
    fn each(&mut self, keys: &[LeaseKey]) -> Result<HashSet<LeaseKey>, StoreError> {
        let (deliveries, generations) = columns(keys);
        let values: [&(dyn tokio_postgres::types::ToSql + Sync); 4] =
            [&self.environment, &deliveries, &generations, &self.epoch];
        let rows = self.session.query(CLAIM_EACH, &values, "claiming leases one by one")?;
        let mut held = HashSet::new();
        for row in &rows {
            let place = usize::try_from(get::<i32>(row, 0)?).ok().and_then(|place| place.checked_sub(1));
            held.extend(place.and_then(|place| keys.get(place)));
        }
        self.results.extend(held.iter().map(|key| (*key, Claim::Held)));
        let others: Vec<_> = keys.iter().filter(|key| !held.contains(key)).copied().collect();
        self.ask(&others)?;
        Ok(held)
    }

    /// Reads who won each of these claims. No open transaction holds them.
    fn ask(&mut self, keys: &[LeaseKey]) -> Result<(), StoreError> {
        let (deliveries, generations) = columns(keys);
        let values: [&(dyn tokio_postgres::types::ToSql + Sync); 3] =
            [&self.environment, &deliveries, &generations];
        for row in self.session.query(CLAIMED, &values, "claiming leases")? {
            if get::<i64>(&row, 3)? != self.epoch {
                return Err(StoreError::new(StoreErrorKind::Fenced, "only the owner can claim leases"));
            }
            let key = LeaseKey {
                delivery: Sequence(unsigned(&row, 0)?),
                generation: LeaseGeneration(unsigned(&row, 1)?),
            };
            self.results.insert(key, if get(&row, 2)? { Claim::Free } else { Claim::Settled });
        }
        Ok(())
    }
}

fn columns(keys: &[LeaseKey]) -> (Vec<i64>, Vec<i64>) {
    keys.iter().map(|key| (key.delivery.0.cast_signed(), key.generation.0.cast_signed())).unzip()
}

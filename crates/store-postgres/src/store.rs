//! The write handle for one environment: commits each change set as one transaction and handles failed
//! commits.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use millpond_rules::ChangeSet;
use millpond_rules::id::{CommitSequence, Incarnation};
use millpond_rules::limits::{RETRY_KEY_PREFIX, RETRY_KEYS_END};
use millpond_store::{Resolution, Store, StoreCause, StoreError, StoreErrorKind, StoreReader, StoreStats};

use crate::external::{Claims, Reached};
use crate::factory::{FactoryState, OpenStore};
use crate::lineage::Seen;
use crate::reader::PostgresReader;
use crate::session::{Session, Values};
use crate::write::{self, ExtraWrites};

/// The write handle for one environment.
#[derive(Debug)]
pub(crate) struct PostgresStore {
    shared: Arc<FactoryState>,
    environment: i32,
    epoch: i64,
    /// The acquisition of the ownership lease under which this store was opened.
    hold: u64,
    /// The last commit that is known to be durable.
    durable: Arc<AtomicU64>,
    reached: Arc<Reached>,
    claims: Arc<Claims>,
    /// A commit whose outcome is unknown; nothing is written before it is resolved.
    unresolved: Option<CommitSequence>,
    /// Whether an earlier attempt to claim that commit's number also had an unknown outcome.
    claim_sent: bool,
    /// Whether the database marks the environment as being imported. `None` if unknown.
    importing: Option<bool>,
    /// Declared last, so the environment counts as open until the other fields are dropped.
    open: OpenStore,
}

impl PostgresStore {
    pub(crate) fn new(open: OpenStore, environment: i32, seen: Seen, hold: u64) -> Self {
        Self {
            shared: Arc::clone(&open.shared),
            environment,
            epoch: seen.epoch,
            hold,
            durable: Arc::new(AtomicU64::new(seen.commit.0)),
            reached: Arc::default(),
            claims: Arc::default(),
            unresolved: None,
            claim_sent: false,
            importing: None,
            open,
        }
    }

    fn note_durable(&self, commit: CommitSequence) {
        self.durable.store(commit.0, Ordering::Release);
        self.open.note(Seen { epoch: self.epoch, commit });
    }

    fn check_hold(&self) -> Result<(), StoreError> {
        match self.shared.presence.hold() {
            Some(hold) if hold == self.hold => Ok(()),
            Some(_) => {
                Err(StoreError::new(StoreErrorKind::Fenced, "another server has held the ownership lease")
                    .with_cause(StoreCause::InUse))
            }
            None => Err(StoreError::new(StoreErrorKind::Unavailable, "ownership lease not held")),
        }
    }
}

impl Store for PostgresStore {
    fn commit(&mut self, changes: &ChangeSet) -> Result<(), StoreError> {
        if let Some(commit) = self.unresolved {
            let context = format!("commit {commit} has to be resolved first");
            return Err(StoreError::new(StoreErrorKind::Unavailable, context));
        }
        self.check_hold()?;
        let importing = Some(changes.environment.incarnation == Incarnation::IMPORTING);
        let extra_writes = ExtraWrites {
            reach: self.reached.to_store(&changes.external_taken),
            importing: importing.filter(|_| self.importing != importing),
        };
        let mut session = self.shared.pool.take()?;
        let result = write::commit(&mut session, self.environment, self.epoch, changes, extra_writes);
        match &result {
            Ok(()) => {
                self.importing = importing;
                self.shared.pool.give(session);
                self.shared.upkeep.note(changes);
                self.note_durable(changes.commit);
            }
            Err(error) => match error.kind {
                StoreErrorKind::Unknown => self.unresolved = Some(changes.commit),
                // A fenced owner may be connected to a database that is no longer in service.
                StoreErrorKind::Fenced | StoreErrorKind::Unavailable => self.shared.pool.discard_idle(),
                StoreErrorKind::Full => self.shared.note_full(),
                _ => self.shared.pool.give(session),
            },
        }
        result
    }

    fn resolve(&mut self, commit: CommitSequence) -> Result<Resolution, StoreError> {
        self.check_hold()?;
        // The idle connections may lead to a server that is gone.
        self.shared.pool.discard_idle();
        let session = self.shared.pool.take()?;
        let was_sent = std::mem::replace(&mut self.claim_sent, true);
        let resolution = claim_number(&session, self.environment, self.epoch, commit)?;
        self.shared.pool.give(session);
        if was_sent && resolution == Resolution::Happened {
            // The earlier claim, whose response was lost, may have taken the number.
            let context = format!("commit {commit} was submitted twice");
            return Err(StoreError::new(StoreErrorKind::Unknown, context));
        }
        self.unresolved = None;
        self.claim_sent = false;
        self.note_durable(commit);
        Ok(resolution)
    }

    fn reader(&mut self) -> Result<Box<dyn StoreReader>, StoreError> {
        Ok(Box::new(PostgresReader::new(
            Arc::clone(&self.shared),
            (self.environment, self.epoch),
            Arc::clone(&self.durable),
            Arc::clone(&self.reached),
            Arc::clone(&self.claims),
        )))
    }

    fn records(&mut self) -> Result<Option<Vec<millpond_rules::record::Record>>, StoreError> {
        let sql = "select value, key from record where environment = $1 and key < 'job/' \
            union all select value, key from record where environment = $1 and key >= 'job0' order by key";
        let rows =
            self.shared.pool.with(|session| session.query(sql, &[&self.environment], "reading records"))?;
        rows.iter().map(crate::row::record).collect::<Result<_, _>>().map(Some)
    }

    fn last_retry_key(&mut self) -> Result<Option<String>, StoreError> {
        let sql = "select coalesce(max((select key from dedup where environment = $1 and queue = q.number \
            and key >= $2 and key < $3 order by key desc limit 1)), '') from queue q where environment = $1";
        let values: Values<'_> = &[&self.environment, &RETRY_KEY_PREFIX, &RETRY_KEYS_END];
        let rows = self.shared.pool.with(|session| session.query(sql, values, "reading retry keys"))?;
        // It stays escaped: an escape only raises a key, so this is still an upper bound.
        rows.first().map(|row| crate::row::get(row, 0)).transpose()
    }

    fn stats(&mut self) -> Result<StoreStats, StoreError> {
        self.shared.stats()
    }

    fn close(self: Box<Self>) -> Result<(), StoreError> {
        Ok(())
    }
}

/// Returns `Lost` if the commit number was unused and is now claimed, or `Happened` if this owner's commit
/// has it. The first statement waits for any transaction in flight that uses the number.
fn claim_number(
    session: &Session,
    environment: i32,
    epoch: i64,
    commit: CommitSequence,
) -> Result<Resolution, StoreError> {
    let context = "resolving a commit";
    let number = commit.0.cast_signed();
    let sql = "update head set commit_seq = $3 where environment = $1 and epoch = $2 and commit_seq = $3::bigint - 1 returning 1";
    if !session.query(sql, &[&environment, &epoch, &number], context)?.is_empty() {
        return Ok(Resolution::Lost);
    }
    // This is a write so that it waits for the synchronous standbys. A commit that is only visible here could
    // still be lost in a failover.
    let sql =
        "update head set epoch = $2 where environment = $1 and epoch = $2 and commit_seq = $3 returning 1";
    session.take_warning();
    let found = session.query(sql, &[&environment, &epoch, &number], context)?;
    if !found.is_empty() && session.take_warning() {
        let context = format!("commit {commit} exists, but the database warned that a failover may lose it");
        return Err(StoreError::new(StoreErrorKind::Unknown, context));
    }
    if !found.is_empty() {
        return Ok(Resolution::Happened);
    }
    let context = format!("commit {commit} of epoch {epoch} does not match the stored state");
    Err(StoreError::new(StoreErrorKind::Fenced, context))
}

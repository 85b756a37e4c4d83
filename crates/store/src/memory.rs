//! The in-memory store: the reference implementation of the contract, and the simulator's disk.
//!
//! [`MemoryDisk`] holds the durable state. To simulate a crash, drop every [`MemoryStore`] and reopen. The
//! store is deterministic: it uses no clock or randomness and iterates only over ordered collections.
//!
//! Invariant: each index holds exactly the keys of the rows that belong in it (`memory/environment.rs`).

mod app_transaction;
mod environment;
mod intake;
mod snapshot;
mod store;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use millpond_rules::external::External;
use millpond_rules::id::CommitSequence;
use millpond_rules::queue::{ChunkRow, CountersRow, DeliveryRow, MessageRow, QueueRow, UploadRow};
use millpond_rules::record::Record;
use millpond_rules::row::{DedupRow, EnvironmentRow};
use millpond_rules::topic::{RunRow, SecretRow, SegmentRow, TriggerRow};

use millpond_rules::{Claim, LeaseKey, LowWater};

use crate::{AccessKey, Lineage, Opened, Store, StoreError, StoreErrorKind, StoreFactory, Wake};

pub use app_transaction::{AppTransactionError, MemoryAppTransaction};
use environment::Environment;
pub use store::MemoryStore;

/// An in-memory [`StoreFactory`] whose data outlives the stores it opens. Clones share the same data.
#[derive(Clone, Debug, Default)]
pub struct MemoryDisk {
    shared: Arc<Mutex<Contents>>,
}

/// Every row of one environment, for checks by full scan. Each list is ordered by key.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MemoryDump {
    /// The last commit.
    pub commit: CommitSequence,
    /// The environment's row.
    pub environment: EnvironmentRow,
    /// All queues.
    pub queues: Vec<QueueRow>,
    /// All counters.
    pub counters: Vec<CountersRow>,
    /// All messages, with contents as a reader would return them.
    pub messages: Vec<MessageRow>,
    /// All deliveries.
    pub deliveries: Vec<DeliveryRow>,
    /// All idempotency records.
    pub dedup: Vec<DedupRow>,
    /// All chunks.
    pub chunks: Vec<ChunkRow>,
    /// All uploads.
    pub uploads: Vec<UploadRow>,
    /// All segments.
    pub segments: Vec<SegmentRow>,
    /// All runs.
    pub runs: Vec<RunRow>,
    /// All triggers.
    pub triggers: Vec<TriggerRow>,
    /// The push signing secret.
    pub secret: SecretRow,
    /// All records.
    pub records: Vec<Record>,
    /// All low-water marks.
    pub low_water: Vec<LowWater>,
    /// All pending external commands, in order.
    pub external: Vec<External>,
    /// All committed lease claims.
    pub claims: Vec<(LeaseKey, Claim)>,
}

/// The state that the clones of a [`MemoryDisk`] share.
#[derive(Debug, Default)]
struct Contents {
    environments: BTreeMap<String, Known>,
    access_keys: BTreeMap<String, AccessKey>,
    /// Each environment's lineage and last commit. Excluded from copies, so that a restore can be detected.
    lineage_markers: BTreeMap<String, LineageMarker>,
    next_lineage: u64,
    /// The number of restores so far.
    restores: u64,
    space_low: bool,
    space_exhausted: bool,
    watcher: Watcher,
}

/// The callback for pending external commands.
#[derive(Clone, Default)]
struct Watcher(Option<Wake>);

impl std::fmt::Debug for Watcher {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Watcher").field(&self.0.is_some()).finish()
    }
}

/// One environment and its entry in the catalogue.
#[derive(Clone, Debug, Default)]
struct Known {
    data: Environment,
    next_due: Option<i64>,
    open_stores: usize,
}

#[derive(Clone, Copy, Debug)]
struct LineageMarker {
    lineage: u64,
    commit: CommitSequence,
}

impl MemoryDisk {
    /// Creates an empty disk.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Copies all data, as a backup would. Lineage markers are excluded, so the copy opens as
    /// [`Lineage::Restored`].
    #[must_use]
    pub fn copy(&self) -> Self {
        let contents = self.lock();
        let mut environments = contents.environments.clone();
        for known in environments.values_mut() {
            known.open_stores = 0;
            known.data.intake.end_all();
        }
        let copy = Contents {
            environments,
            access_keys: contents.access_keys.clone(),
            lineage_markers: BTreeMap::new(),
            next_lineage: contents.next_lineage,
            restores: 0,
            space_low: false,
            space_exhausted: false,
            watcher: Watcher::default(),
        };
        Self { shared: Arc::new(Mutex::new(copy)) }
    }

    /// Replaces this disk's data with `copy`, even while stores are open. Lineage markers are kept, so an
    /// older copy opens as [`Lineage::Restored`] and an up-to-date one as [`Lineage::Restarted`].
    pub fn restore(&self, copy: &Self) {
        let mut environments = copy.lock().environments.clone();
        environments.values_mut().for_each(|known| known.data.intake.end_all());
        let mut contents = self.lock();
        contents.restores += 1;
        let before = std::mem::replace(&mut contents.environments, environments);
        for (name, known) in &mut contents.environments {
            known.open_stores = before.get(name).map_or(0, |old| old.open_stores);
        }
    }

    /// Returns all rows of an environment, or an empty dump if it does not exist.
    #[must_use]
    pub fn dump(&self, environment: &str) -> MemoryDump {
        self.lock().environments.get(environment).map(|known| known.data.dump()).unwrap_or_default()
    }

    /// Returns an environment's last commit, without the cost of a dump.
    #[must_use]
    pub fn last_commit(&self, environment: &str) -> CommitSequence {
        self.lock().environments.get(environment).map(|known| known.data.commit).unwrap_or_default()
    }

    /// Sets the `space_low` flag that [`Store::stats`] reports.
    pub fn set_space_low(&self, space_low: bool) {
        self.lock().space_low = space_low;
    }

    /// Sets what [`Store::is_space_exhausted`] returns.
    pub fn set_space_exhausted(&self, exhausted: bool) {
        self.lock().space_exhausted = exhausted;
    }

    /// Notifies the watcher of pending external commands.
    fn wake(&self, environment: &str) {
        let wake = self.lock().watcher.0.clone();
        if let Some(wake) = wake {
            wake(environment);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Contents> {
        self.shared.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Contents {
    /// Increments the epoch, determines the lineage and returns the stored state.
    fn open(&mut self, name: &str) -> (u64, Opened) {
        let known = self.environments.entry(name.to_owned()).or_default();
        let witness = self.lineage_markers.get(name);
        let lineage = match witness {
            _ if known.data.lineage == 0 => Lineage::New,
            Some(witness) if witness.lineage == known.data.lineage && witness.commit <= known.data.commit => {
                Lineage::Restarted
            }
            _ => Lineage::Restored,
        };
        if lineage != Lineage::Restarted {
            self.next_lineage += 1;
            known.data.lineage = self.next_lineage;
        }
        if lineage == Lineage::Restored {
            known.data.void_leases();
        }
        known.data.epoch += 1;
        known.open_stores += 1;
        known.next_due = Some(i64::MIN);
        let witness = LineageMarker { lineage: known.data.lineage, commit: known.data.commit };
        self.lineage_markers.insert(name.to_owned(), witness);
        (known.data.epoch, known.data.opened(lineage))
    }
}

impl StoreFactory for MemoryDisk {
    fn open(&self, environment: &str) -> Result<(Box<dyn Store>, Opened), StoreError> {
        let (epoch, opened) = self.lock().open(environment);
        Ok((Box::new(MemoryStore::new(self.clone(), environment, epoch)), opened))
    }

    fn create_environment(&self, environment: &str) -> Result<bool, StoreError> {
        let mut contents = self.lock();
        let is_new = !contents.environments.contains_key(environment);
        contents.environments.entry(environment.to_owned()).or_default();
        Ok(is_new)
    }

    fn has_environment(&self, environment: &str) -> Result<bool, StoreError> {
        Ok(self.lock().environments.contains_key(environment))
    }

    fn environment_names(&self) -> Result<Vec<String>, StoreError> {
        Ok(self.lock().environments.keys().cloned().collect())
    }

    fn delete_environment(&self, environment: &str) -> Result<bool, StoreError> {
        let mut contents = self.lock();
        contents.lineage_markers.remove(environment);
        Ok(contents.environments.remove(environment).is_some())
    }

    fn access_keys(&self) -> Result<Vec<AccessKey>, StoreError> {
        Ok(self.lock().access_keys.values().cloned().collect())
    }

    fn put_access_key(&self, key: &AccessKey) -> Result<(), StoreError> {
        self.lock().access_keys.insert(key.id.clone(), key.clone());
        Ok(())
    }

    fn set_next_due(&self, environment: &str, next_due: Option<i64>) -> Result<(), StoreError> {
        match self.lock().environments.get_mut(environment) {
            Some(known) => known.next_due = next_due,
            None => return Err(StoreError::new(StoreErrorKind::Unavailable, "environment is not known")),
        }
        Ok(())
    }

    fn watch(&self, wake: Wake) {
        let mut contents = self.lock();
        contents.watcher = Watcher(Some(Arc::clone(&wake)));
        let waiting = contents.environments.iter().filter(|(_, known)| !known.data.intake.is_empty());
        let waiting: Vec<_> = waiting.map(|(name, _)| name.clone()).collect();
        drop(contents);
        waiting.iter().for_each(|name| wake(name));
    }

    fn due_environments(&self, now: i64, limit: usize) -> Result<Vec<String>, StoreError> {
        let contents = self.lock();
        let closed = contents.environments.iter().filter(|(_, known)| known.open_stores == 0);
        let mut due: Vec<(i64, &String)> = closed
            .filter_map(|(name, known)| known.next_due.filter(|&due| due <= now).map(|due| (due, name)))
            .collect();
        due.sort_unstable();
        Ok(due.into_iter().take(limit).map(|(_, name)| name.clone()).collect())
    }
}

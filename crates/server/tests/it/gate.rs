//! A store whose commits and opens a test can block or fail.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex};

use millpond_rules::ChangeSet;
use millpond_rules::id::CommitSequence;
use millpond_rules::record::Record;
use millpond_store::{
    Opened, Resolution, Store, StoreError, StoreErrorKind, StoreFactory, StoreReader, StoreStats,
};
use millpond_test_stores::TestStore;
use millpond_test_wait::eventually_async;

/// The test store behind a gate. Clones share the state.
#[derive(Clone, Default)]
pub(crate) struct GatedDisk {
    store: TestStore,
    gates: Arc<Mutex<HashMap<String, Arc<Gate>>>>,
    hold: Arc<AtomicU64>,
    is_migrating: Arc<AtomicBool>,
}

#[derive(Default)]
struct Gate {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    held: bool,
    holds_opens: bool,
    /// Whether a commit or an open is blocked.
    begun: bool,
    outage: Option<Outage>,
    commit_error: Option<fn() -> StoreError>,
    open_error: Option<fn() -> StoreError>,
}

/// An outage that starts during a commit, whose outcome is then unknown.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Outage {
    /// It starts after this many other commits.
    After {
        commits: u32,
        is_stored: bool,
    },
    Started,
    /// It affects only the next commit, which is stored.
    Brief,
    /// That commit has yet to be resolved.
    Ending,
}

impl Gate {
    fn admit_open(&self) -> Result<(), StoreError> {
        let mut state = self.state.lock().expect("no panic");
        state.begun |= state.holds_opens;
        let state =
            self.changed.wait_while(state, |state| state.held && state.holds_opens).expect("no panic");
        state.open_error.map_or(Ok(()), |error| Err(error()))
    }

    fn check(&self) -> Result<(), StoreError> {
        let outage = &mut self.state.lock().expect("no panic").outage;
        match outage {
            Some(Outage::Started) => {}
            Some(Outage::Ending) => *outage = None,
            _ => return Ok(()),
        }
        Err(StoreError::new(StoreErrorKind::Unavailable, "an outage"))
    }
}

/// A guard that unblocks commits when it is dropped.
pub(crate) struct Held(Arc<Gate>);

impl Drop for Held {
    fn drop(&mut self) {
        self.0.state.lock().expect("no panic").held = false;
        self.0.changed.notify_all();
    }
}

impl GatedDisk {
    /// Blocks this environment's commits.
    pub(crate) fn hold(&self, environment: &str) -> Held {
        let gate = self.gate(environment);
        *gate.state.lock().expect("no panic") = State { held: true, ..State::default() };
        Held(gate)
    }

    /// Blocks this environment's opens too.
    pub(crate) fn hold_opens(&self, environment: &str) -> Held {
        let held = self.hold(environment);
        held.0.state.lock().expect("no panic").holds_opens = true;
        held
    }

    /// Makes every commit of this environment fail with this error, or no longer.
    pub(crate) fn fail_commits(&self, environment: &str, error: Option<fn() -> StoreError>) {
        self.gate(environment).state.lock().expect("no panic").commit_error = error;
    }

    /// As [`Self::fail_commits`], for opens.
    pub(crate) fn fail_opens(&self, environment: &str, error: Option<fn() -> StoreError>) {
        self.gate(environment).state.lock().expect("no panic").open_error = error;
    }

    pub(crate) fn set_migrating(&self, is_migrating: bool) {
        self.is_migrating.store(is_migrating, Ordering::SeqCst);
    }

    /// Acts as if the ownership lease had been lost and acquired again.
    pub(crate) fn renew_hold(&self) {
        self.hold.fetch_add(1, Ordering::SeqCst);
    }

    /// Waits until a commit or an open is blocked.
    pub(crate) async fn begun(&self, environment: &str) {
        let gate = self.gate(environment);
        eventually_async("a commit starts", async || gate.state.lock().expect("no panic").begun).await;
    }

    /// Plans or ends an outage of this environment.
    pub(crate) fn set_outage(&self, environment: &str, outage: Option<Outage>) {
        self.gate(environment).state.lock().expect("no panic").outage = outage;
    }

    pub(crate) fn is_down(&self, environment: &str) -> bool {
        matches!(self.gate(environment).state.lock().expect("no panic").outage, Some(Outage::Started))
    }

    fn gate(&self, environment: &str) -> Arc<Gate> {
        let mut gates = self.gates.lock().expect("no panic");
        Arc::clone(gates.entry(environment.to_owned()).or_default())
    }
}

struct GatedStore {
    store: Box<dyn Store>,
    gate: Arc<Gate>,
}

impl Store for GatedStore {
    fn commit(&mut self, changes: &ChangeSet) -> Result<(), StoreError> {
        let mut state = self.gate.state.lock().expect("no panic");
        state.begun = true;
        let mut state = self.gate.changed.wait_while(state, |state| state.held).expect("no panic");
        if let Some(error) = state.commit_error {
            return Err(error());
        }
        match &mut state.outage {
            Some(Outage::After { commits: 0, is_stored }) => {
                if *is_stored {
                    self.store.commit(changes)?;
                }
                state.outage = Some(Outage::Started);
                return Err(StoreError::new(StoreErrorKind::Unknown, "an outage"));
            }
            Some(Outage::After { commits, .. }) => *commits -= 1,
            Some(Outage::Brief) => {
                self.store.commit(changes)?;
                state.outage = Some(Outage::Ending);
                return Err(StoreError::new(StoreErrorKind::Unknown, "an outage"));
            }
            _ => {}
        }
        drop(state);
        self.store.commit(changes)
    }

    fn resolve(&mut self, commit: CommitSequence) -> Result<Resolution, StoreError> {
        self.gate.check()?;
        self.store.resolve(commit)
    }

    fn reader(&mut self) -> Result<Box<dyn StoreReader>, StoreError> {
        self.store.reader()
    }

    fn last_retry_key(&mut self) -> Result<Option<String>, StoreError> {
        self.store.last_retry_key()
    }

    fn records(&mut self) -> Result<Option<Vec<Record>>, StoreError> {
        self.store.records()
    }

    fn stats(&mut self) -> Result<StoreStats, StoreError> {
        self.store.stats()
    }

    fn close(self: Box<Self>) -> Result<(), StoreError> {
        self.store.close()
    }
}

impl StoreFactory for GatedDisk {
    fn open(&self, environment: &str) -> Result<(Box<dyn Store>, Opened), StoreError> {
        self.gate(environment).admit_open()?;
        self.gate(environment).check()?;
        let (store, opened) = self.store.open(environment)?;
        Ok((Box::new(GatedStore { store, gate: self.gate(environment) }), opened))
    }

    fn create_environment(&self, environment: &str) -> Result<bool, StoreError> {
        self.store.create_environment(environment)
    }

    fn has_environment(&self, environment: &str) -> Result<bool, StoreError> {
        self.store.has_environment(environment)
    }

    fn environment_names(&self) -> Result<Vec<String>, StoreError> {
        self.store.environment_names()
    }

    fn hold(&self) -> Option<u64> {
        Some(self.hold.load(Ordering::SeqCst))
    }

    fn is_migrating(&self, _: &str) -> bool {
        self.is_migrating.load(Ordering::SeqCst)
    }

    fn access_keys(&self) -> Result<Vec<millpond_store::AccessKey>, StoreError> {
        self.store.access_keys()
    }

    fn put_access_key(&self, key: &millpond_store::AccessKey) -> Result<(), StoreError> {
        self.store.put_access_key(key)
    }

    fn set_next_due(&self, environment: &str, next_due: Option<i64>) -> Result<(), StoreError> {
        self.store.set_next_due(environment, next_due)
    }

    fn due_environments(&self, now: i64, limit: usize) -> Result<Vec<String>, StoreError> {
        self.store.due_environments(now, limit)
    }
}

//! Opens a simulation's environment as the engine's driver does.

use millpond_rules::MemoryLimits;
use millpond_rules::time::Timestamp;
use millpond_rules::topic::{SecretRow, TriggerRow};
use millpond_runtime::clock::StampClock;
use millpond_runtime::environment::{Environment, EnvironmentSettings};
use millpond_store::{Lineage, Opened, Store, StoreError};

use crate::auditor::Breach;
use crate::clock::SimClock;
use crate::faults::{FaultyStore, NextFault};
use crate::io::Io;

pub(crate) const ENVIRONMENT: &str = "orgs/o/projects/p/envs/e";

pub(crate) struct Opening {
    pub(crate) io: Io,
    pub(crate) environment: Environment,
    pub(crate) stamps: StampClock,
    pub(crate) lineage: Lineage,
    pub(crate) triggers: StoredTriggers,
}

/// The stored triggers and signing secret.
pub(crate) type StoredTriggers = (Vec<TriggerRow>, SecretRow);

/// What an environment keeps besides queues and topics. Each level includes the one before it.
#[derive(Clone, Copy, PartialEq, PartialOrd, Debug)]
pub(crate) enum Features {
    Plain,
    Records,
    Statistics,
}

/// Returns limits under which only one transaction at a time can use any memory.
pub(crate) fn scarce_memory() -> MemoryLimits {
    MemoryLimits { exempt_bytes: 0, ordinary_bytes: 0, pool_bytes: 1, ..MemoryLimits::default() }
}

/// Starts an environment from the result of opening any store.
pub(crate) fn start(
    store: Result<(Box<dyn Store>, Opened), StoreError>,
    next_fault: &NextFault,
    clock: &SimClock,
    settings: EnvironmentSettings,
    features: Features,
) -> Result<Opening, Breach> {
    let refused = |error| Breach(format!("it does not open: {error:?}"));
    let (mut store, opened) = store.map_err(refused)?;
    let records = (features >= Features::Records).then(|| store.records()).transpose().map_err(refused)?;
    let last_retry_key = store.last_retry_key().map_err(refused)?;
    let io = Io::new(Box::new(FaultyStore::new(store, next_fault.clone()))).map_err(refused)?;
    let reading = clock.read();
    let stamps = StampClock::new(opened.environment.stamp, reading);
    let (lineage, triggers) = (opened.lineage, (opened.triggers.clone(), opened.secret.clone()));
    let mut environment = Environment::new(settings, opened, Timestamp::from_millis(reading.wall_millis));
    if settings.core.cached_rows % 2 == 1 {
        environment.limit_memory(scarce_memory());
    }
    if let Some(key) = last_retry_key {
        environment.load_last_retry_key(&key);
    }
    if let Some(records) = records {
        environment.load_records(records.unwrap_or_default());
    }
    if features == Features::Statistics {
        environment.keep_statistics();
    }
    Ok(Opening { io, environment, stamps, lineage, triggers })
}

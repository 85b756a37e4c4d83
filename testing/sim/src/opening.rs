//! Opens an environment for the simulations that have a model of their own.

use millpond_rules::time::Timestamp;
use millpond_runtime::clock::StampClock;
use millpond_runtime::environment::{Environment, EnvironmentSettings};
use millpond_store::{Lineage, MemoryDisk, Opened, Store, StoreError, StoreFactory};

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
}

pub(crate) fn open(
    disk: &MemoryDisk,
    next_fault: &NextFault,
    clock: &SimClock,
    settings: EnvironmentSettings,
) -> Result<Opening, Breach> {
    start(disk.open(ENVIRONMENT), next_fault, clock, settings)
}

/// Starts an environment from the result of opening any store.
pub(crate) fn start(
    store: Result<(Box<dyn Store>, Opened), StoreError>,
    next_fault: &NextFault,
    clock: &SimClock,
    settings: EnvironmentSettings,
) -> Result<Opening, Breach> {
    let refused = |error| Breach(format!("it does not open: {error:?}"));
    let (mut store, opened) = store.map_err(refused)?;
    let records = store.records().map_err(refused)?.unwrap_or_default();
    let io = Io::new(Box::new(FaultyStore::new(store, next_fault.clone()))).map_err(refused)?;
    let reading = clock.read();
    let stamps = StampClock::new(opened.environment.stamp, reading);
    let lineage = opened.lineage;
    let mut environment = Environment::new(settings, opened, Timestamp::from_millis(reading.wall_millis));
    environment.load_records(records);
    Ok(Opening { io, environment, stamps, lineage })
}

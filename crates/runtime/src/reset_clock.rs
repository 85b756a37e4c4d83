//! Sets an environment's time back, after a wall clock that was ahead has been corrected.
//!
//! Stored deadlines keep their values, so a reset can make something happen later, but never earlier.

use std::time::Duration;

use millpond_rules::time::Timestamp;
use millpond_store::{StoreError, StoreFactory};

use crate::driver::finished;
use crate::environment::{Environment, EnvironmentSettings};

/// Sets the time of an existing environment back to `now`, and returns how far ahead it was. No engine may be running
/// on the store.
///
/// # Errors
/// Those of [`StoreFactory::open`] and of a commit.
pub fn reset_clock(factory: &dyn StoreFactory, name: &str, now: Timestamp) -> Result<Duration, StoreError> {
    let (mut store, opened) = factory.open(name).and_then(finished)?;
    let ahead = opened.environment.stamp.since(now);
    if !ahead.is_zero() {
        let mut environment = Environment::new(EnvironmentSettings::default(), opened, now);
        environment.load_records(store.records()?.unwrap_or_default());
        if let Some(changes) = environment.rewind(now) {
            crate::commit(store.as_mut(), &changes).map_err(|failure| failure.error)?;
        }
    }
    store.close().map(|()| ahead)
}

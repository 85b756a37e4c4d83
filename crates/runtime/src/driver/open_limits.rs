//! Keeps the number of open environments within [`OpenLimits`]. The timer's pass, once a second, comes
//! too late for a burst of requests or a backup. Openings that run at the same time can each exceed a limit by one.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use millpond_store::Outage;

use crate::driver::slot::Phase;
use crate::driver::{Shared, Slot, lock};
use crate::{EngineError, LOG_TARGET, OpenLimits};

/// The limits, and the rate limit on logging refusals.
pub(super) struct OpenLimiter {
    limits: OpenLimits,
    refusals: Mutex<Outage>,
}

impl OpenLimiter {
    pub(super) fn new(limits: OpenLimits) -> Self {
        Self { limits, refusals: Mutex::default() }
    }
}

impl Shared {
    /// Closes the longest idle environments until another fits under the soft limit. They usually close on this thread,
    /// so it must hold no slot's state.
    pub(super) fn make_room_to_open(&self) {
        let Some(OpenLimiter { limits, .. }) = &self.open_limiter else { return };
        let open = self.open_slots();
        let surplus = (open.len() + 1).saturating_sub(limits.soft);
        if surplus == 0 {
            return;
        }
        let mut idle: Vec<_> = open.iter().filter_map(|slot| Some((idle_since(slot)?, slot))).collect();
        idle.sort_by_key(|(since, _)| *since);
        for ((_, opening), slot) in idle.into_iter().take(surplus) {
            slot.close_if_idle(opening);
        }
    }

    /// Refuses an opening that would take the descriptors which connections and the open environments need. The store is in
    /// order, so the environment does not fail. A backup is exempt, since it opens one environment at a time.
    pub(super) fn check_room_to_open(&self, slot: &Slot) -> Result<(), EngineError> {
        let Some(OpenLimiter { limits, refusals }) = &self.open_limiter else { return Ok(()) };
        if self.open_slots().len() < limits.hard || slot.copies.load(Ordering::Acquire) > 0 {
            return Ok(());
        }
        if lock(refusals).failed(self.clock.read().monotonic).is_some() {
            tracing::warn!(target: LOG_TARGET, environment = %slot.name, limit = limits.hard, "too many environments are in use to open another; raise the limit on open files (ulimit -n)");
        }
        Err(EngineError::Overloaded { what: OpenLimits::RESOURCE, limit: limits.hard })
    }

    fn open_slots(&self) -> Vec<Arc<Slot>> {
        self.slots().into_iter().filter(|slot| slot.is_open()).collect()
    }
}

/// Returns the time of an idle environment's last work, and the number of its opening.
fn idle_since(slot: &Slot) -> Option<(Duration, u64)> {
    let state = slot.state.try_lock().ok()?;
    let is_idle = matches!(&state.phase, Phase::Open(open) if open.environment.is_idle());
    is_idle.then_some((state.last_work, state.opening))
}

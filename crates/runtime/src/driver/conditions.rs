//! What limits an open environment from outside: free space, and the wall clock. Each problem is logged when it starts
//! and ends.

use std::time::Duration;

use millpond_rules::Command;
use millpond_store::{Outage, Store};

use crate::LOG_TARGET;
use crate::clock::Reading;
use crate::driver::lock;
use crate::driver::slot::{Phase, Slot, State};
use crate::health::Cause;

/// How long space counts as exhausted after a commit that did not fit. Background work would otherwise repeat that
/// commit as soon as the environment reopens, and keep failing the requests that could free space.
const EXHAUSTED_AFTER_FULL: Duration = Duration::from_secs(5);
/// How far an environment's time can be ahead of the wall clock without a warning.
const AHEAD_WARNING: Duration = Duration::from_secs(5);

/// The state of a store's free space.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Space {
    pub(crate) is_low: bool,
    pub(crate) is_exhausted: bool,
    measured_at: Duration,
}

impl Slot {
    /// Measures free space, or logs why it cannot.
    pub(super) fn measure_space(&self, store: &mut dyn Store, now: Duration) -> Option<Space> {
        let stats = store.stats();
        let mut outage = lock(&self.unmeasurable);
        let is_low = match stats {
            Ok(stats) => stats.space_low,
            Err(error) => {
                // Commits can succeed despite any other error here, and report it themselves if they do not.
                if Cause::of(&error) == Cause::Damaged {
                    self.health.note_failure(Cause::Damaged, now);
                }
                if let Some(lasted) = outage.failed(now) {
                    tracing::warn!(target: LOG_TARGET, environment = %self.name, error = error.detail(), ?lasted, "the store's maintenance failed; cannot check free space");
                }
                return None;
            }
        };
        if let Some(lasted) = outage.over(now) {
            tracing::warn!(target: LOG_TARGET, environment = %self.name, ?lasted, "free space check recovered");
        }
        let is_exhausted = store.is_space_exhausted() || now < *lock(&self.full_until);
        Some(Space { is_low, is_exhausted, measured_at: now })
    }

    pub(super) fn note_full(&self, now: Duration) {
        *lock(&self.full_until) = now + EXHAUSTED_AFTER_FULL;
    }

    /// Passes a measurement to the open environment.
    pub(super) fn set_space(&self, state: &mut State, space: Space) {
        let Phase::Open(open) = &mut state.phase else { return };
        if std::mem::replace(&mut state.space_low, space.is_low) != space.is_low {
            open.environment.notify(Command::SetSpace { low: space.is_low });
        }
        match (open.environment.core().is_space_exhausted(), space.is_exhausted) {
            (_, true) if state.space_exhausted.failed(space.measured_at).is_some() => tracing::warn!(
                target: LOG_TARGET,
                environment = %self.name,
                "storage is exhausted; jobs are paused until you purge finished jobs or add space"
            ),
            (true, false) => {
                tracing::info!(target: LOG_TARGET, environment = %self.name, "storage is no longer exhausted")
            }
            _ => {}
        }
        open.environment.set_space_exhausted(space.is_exhausted);
        self.health.note_space(space.is_low || space.is_exhausted, space.measured_at);
    }

    /// Logs a reminder every minute while the environment's time is ahead of the wall clock.
    pub(super) fn check_clock(&self, state: &mut State, reading: Reading) {
        let Phase::Open(open) = &mut state.phase else { return };
        let ahead = open.clock.ahead_of(reading);
        let outage: &mut Outage = &mut state.clock_ahead;
        if ahead <= AHEAD_WARNING {
            if let Some(lasted) = outage.over(reading.monotonic) {
                tracing::info!(target: LOG_TARGET, environment = %self.name, ?lasted, "the wall clock has caught up");
            }
        } else if outage.failed(reading.monotonic).is_some() {
            tracing::warn!(
                target: LOG_TARGET,
                environment = %self.name,
                ahead_seconds = ahead.as_secs(),
                "the environment's time is ahead of the wall clock, so start times and schedules are early; \
                 if the wall clock is right, stop the server and run `millpond environment reset-clock`"
            );
        }
    }
}

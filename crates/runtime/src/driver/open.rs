//! Opens and closes a slot's environment, and reopens it after a failure.
//!
//! Only apply threads open a store, or wait for the commit in flight of a failed one. Readers of a newly opened
//! environment can block for one commit.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use millpond_rules::Command;
use millpond_rules::id::Incarnation;
use millpond_rules::time::Timestamp;
use millpond_store::{Lineage, Opened, Outage, Store, StoreError, StoreErrorKind};

use crate::clock::Reading;
use crate::commit::CommitFailure;
use crate::driver::slot::{Failed, Failure, OpenEnvironment, Phase, Slot, State};
use crate::driver::{Shared, lock, unavailable};
use crate::environment::{Doubt, Environment, Leftovers, PushNotice};
use crate::health::Cause;
use crate::{CLOCKS_DISAGREE, EngineError, LOG_TARGET};

/// The initial backoff before reopening a store. It doubles up to `REOPEN_WAIT_MAX`.
const REOPEN_WAIT_MIN: Duration = Duration::from_millis(50);
const REOPEN_WAIT_MAX: Duration = Duration::from_secs(5);
/// The extra backoff after a panic, which is likely to recur.
const PANIC_WAIT: Duration = Duration::from_secs(1);

impl Slot {
    /// Opens the environment, or notes when to try again. Returns `false` if another server has deleted it.
    pub(super) fn open_environment(self: &Arc<Self>, shared: &Shared, state: &mut State) -> bool {
        let failed = match std::mem::replace(&mut state.phase, Phase::Closed) {
            Phase::Failed(failed) => Some(*failed),
            _ => None,
        };
        state.opening += 1;
        let _running = self.watch(Cause::OpenHangs);
        let hold = shared.factory.hold();
        let with_records = |(mut store, opened): (Box<dyn Store>, Opened)| {
            Ok((store.records()?, store.last_retry_key()?, store, opened))
        };
        match self.open_store(shared).and_then(with_records) {
            Ok((records, last_retry_key, mut store, opened)) => {
                let restored = opened.lineage == Lineage::Restored;
                if restored {
                    tracing::warn!(target: LOG_TARGET, environment = %self.name, "opened a restored copy; its leases are void, and it may lack recent revocations of access keys");
                }
                let left = failed.as_ref().map(|failed| failed.left.incarnation()).unwrap_or_default();
                let reading = await_incarnation(shared, opened.environment.incarnation.max(left), restored);
                let (trusted, clock) = lock(&shared.trusted_clock).open(opened.environment.stamp, reading);
                // The generations of a restored copy must exceed all that were granted before.
                let now = if restored { Timestamp::from_millis(reading.wall_millis) } else { trusted };
                let mut environment = self.new_environment(shared, opened, now);
                if let Some(key) = last_retry_key {
                    environment.load_last_retry_key(&key);
                }
                if let Some(records) = records {
                    environment.load_records(records);
                    environment.keep_statistics();
                }
                // Check space first, so that early sends cannot use the space reserved for acks.
                let space = self.measure_space(store.as_mut(), reading.monotonic).unwrap_or_default();
                environment.notify(Command::SetSpace { low: space.is_low });
                let again = failed.is_some();
                if let Some(mut failed) = failed {
                    environment.resume(failed.left);
                    let lasted = failed.outage.over(reading.monotonic).unwrap_or_default();
                    tracing::info!(target: LOG_TARGET, environment = %self.name, ?lasted, "environment reopened");
                }
                *lock(&self.store) = Some((state.opening, store));
                state.space_low = space.is_low;
                state.armed = None;
                // Opening counts as activity, so an environment opened for due work is not closed as idle.
                state.last_work = reading.monotonic;
                state.phase = Phase::Open(Box::new(OpenEnvironment::new(environment, clock, hold)));
                self.set_space(state, space);
                self.check_clock(state, reading);
                self.set_failed(false);
                self.set_open(true);
                if again {
                    // A commit with an unknown outcome may have changed the triggers.
                    shared.notify_pushers(&self.name, PushNotice::Triggers);
                    // Incremented last, so that a thread that sees the count also sees the environment open.
                    shared.counters.reopened.fetch_add(1, Ordering::Release);
                }
                shared.closed.forget(&self.name);
            }
            Err(error)
                if error.kind == StoreErrorKind::Corrupt
                    && shared.factory.has_environment(&self.name).is_ok_and(|exists| !exists) =>
            {
                return false;
            }
            Err(error) => {
                self.note_failure(shared, state, failed, &error);
                shared.counters.not_opened();
            }
        }
        true
    }

    fn new_environment(&self, shared: &Shared, opened: Opened, now: Timestamp) -> Environment {
        let mut environment = Environment::new(shared.settings_of(&self.name), opened, now);
        environment.postpone_large_contents();
        if let Some(since) = shared.paused_at {
            environment.pause(since);
        }
        environment
    }

    fn open_store(&self, shared: &Shared) -> Result<(Box<dyn Store>, Opened), StoreError> {
        let (store, opened) = shared.factory.open(&self.name).and_then(finished)?;
        lock(&shared.clock_check).admit(&*shared.clock, &self.name, opened.environment.stamp)?;
        Ok((store, opened))
    }

    fn note_failure(&self, shared: &Shared, state: &mut State, before: Option<Failed>, error: &StoreError) {
        let now = shared.clock.read().monotonic;
        let mut failed = before.unwrap_or_else(|| Failed {
            left: Leftovers::default(),
            attempts: 0,
            since: now,
            retry_at: now,
            outage: Outage::default(),
            error: EngineError::ShuttingDown,
        });
        failed.attempts += 1;
        self.health.note_unopenable(error, failed.attempts, failed.since);
        failed.retry_at = now + reopen_wait(failed.attempts, now);
        failed.error = unavailable(error);
        if let Some(lasted) = failed.outage.failed(now) {
            let attempts = failed.attempts;
            tracing::error!(target: LOG_TARGET, environment = %self.name, error = error.detail(), kind = %error.kind, attempts, ?lasted, "cannot open the store");
        }
        state.phase = Phase::Failed(Box::new(failed));
        self.set_failed(true);
    }

    /// Leaves a failure to the next turn on an apply thread, because closing the store waits for its writes.
    pub(super) fn fail_soon(self: &Arc<Self>, state: &mut State, failure: Failure) {
        self.set_failed(true);
        self.set_open(false);
        state.postponed = Some(failure);
        self.queue();
    }

    /// Handles a failure: discards the in-memory state, fails the affected requests and schedules a reopen.
    pub(super) fn fail(self: &Arc<Self>, shared: &Shared, state: &mut State, failure: Failure) {
        let Phase::Open(open) = std::mem::replace(&mut state.phase, Phase::Closed) else { return };
        self.set_open(false);
        self.set_failed(true);
        shared.counters.failed(&failure);
        // Read before responding, so that `unavailable_wait` is measured from the failure.
        let now = shared.clock.read().monotonic;
        self.enough.store(0, Ordering::SeqCst);
        let closing = self.watch(Cause::WriteHangs);
        *lock(&self.store) = None;
        lock(&self.readers).clear();
        drop(closing);
        let is_panic = matches!(failure, Failure::Panic);
        let (doubt, unknown, error) = match failure {
            Failure::Commit(CommitFailure { unknown, error }) => (Doubt::First, unknown, error),
            Failure::Read(error) => (Doubt::All, true, error),
            Failure::Panic => (
                Doubt::All,
                true,
                StoreError::new(StoreErrorKind::Unavailable, "an engine invariant was violated"),
            ),
        };
        let cause = if is_panic { Cause::Panic } else { Cause::of(&error) };
        match cause {
            Cause::Full => self.note_full(now),
            _ => self.health.note_failure(cause, now),
        }
        if self.must_log_failure(state, cause, now) {
            tracing::error!(target: LOG_TARGET, environment = %self.name, error = error.detail(), kind = %error.kind, unknown, "store failed; reopening the environment");
        }
        // The failure was logged above. Failed reopens count as part of the same outage.
        let mut outage = Outage::default();
        let _: Option<Duration> = outage.failed(now);
        let mut left = open.environment.fail(doubt);
        let doubtful = unknown.then(|| EngineError::Unknown(error.to_string()));
        let later = unavailable(&error);
        for ticket in std::mem::take(&mut left.doubtful) {
            self.reply(shared, state, ticket, Err(doubtful.clone().unwrap_or_else(|| later.clone())));
        }
        for ticket in std::mem::take(&mut left.later) {
            self.reply(shared, state, ticket, Err(later.clone()));
        }
        // The store opens despite a damaged page, so the request that reads it would be repeated for ever.
        if error.kind == StoreErrorKind::Corrupt {
            left.forget_callers();
            self.reply_to_all(shared, state, &later);
        }
        let failed = Failed { left, attempts: 0, since: now, retry_at: now, outage, error: later };
        state.phase = Phase::Failed(Box::new(failed));
    }

    /// Limits the logging of the failures that recur several times a second, for as long as they last.
    fn must_log_failure(&self, state: &mut State, cause: Cause, now: Duration) -> bool {
        let is_reported = || self.health.judge(now).is_some_and(|sign| sign.cause == cause);
        match cause {
            Cause::Full => state.commit_full.failed(now).is_some(),
            Cause::Damaged if is_reported() => state.damage.failed(now).is_some(),
            _ => true,
        }
    }

    /// Recovers from a panic in a turn. The environment is discarded as after a store failure, and every
    /// pending request fails, because any of them could cause the panic again. Other environments are
    /// unaffected.
    pub(super) fn survive_panic(self: &Arc<Self>, shared: &Shared) {
        let mut state = lock(&self.state);
        let state = &mut *state;
        self.fail(shared, state, Failure::Panic);
        if !matches!(state.phase, Phase::Failed(_)) {
            shared.counters.failed(&Failure::Panic);
            self.health.note_failure(Cause::Panic, shared.clock.read().monotonic);
            let error = StoreError::new(StoreErrorKind::Unavailable, "an engine invariant was violated");
            self.note_failure(shared, state, None, &error);
        }
        let Phase::Failed(failed) = &mut state.phase else { return };
        failed.retry_at += PANIC_WAIT;
        failed.left.forget_all();
        self.reply_to_all(
            shared,
            state,
            &EngineError::Unknown("an engine invariant was violated".to_owned()),
        );
        self.queue();
    }

    /// Fails the pending requests if an operator has to act, or the store has been unavailable for `unavailable_wait`.
    pub(super) fn give_up_waiting(self: &Arc<Self>, shared: &Shared, state: &mut State) {
        let Phase::Failed(failed) = &mut state.phase else { return };
        let waited = shared.clock.read().monotonic.saturating_sub(failed.since);
        let may_heal = match &failed.error {
            EngineError::Corrupt(_) => false,
            EngineError::Unavailable(cause) => !cause.starts_with(CLOCKS_DISAGREE),
            _ => true,
        };
        if failed.attempts == 0 || (may_heal && waited < shared.settings.unavailable_wait) {
            return;
        }
        failed.left.forget_callers();
        let error = failed.error.clone();
        self.reply_to_all(shared, state, &error);
    }

    /// Closes the environment, and records in the catalogue when to reopen it.
    pub(super) fn close_environment(&self, shared: &Shared, state: &mut State) {
        let Phase::Open(open) = std::mem::replace(&mut state.phase, Phase::Closed) else { return };
        self.set_open(false);
        self.health.note_closed();
        let _running = self.watch(Cause::WriteHangs);
        let most = shared.settings.closed_entries;
        shared.closed.remember(&self.name, &open.environment, most);
        lock(&self.readers).clear();
        let next_due = open.environment.next_due_when_closed().map(Timestamp::as_millis);
        // Saved before closing: a closed environment without a saved time counts as due immediately.
        if let Err(error) = shared.factory.set_next_due(&self.name, next_due) {
            tracing::warn!(target: LOG_TARGET, environment = %self.name, error = error.detail(), "cannot save the due time of a closed environment");
        }
        if let Some((_, store)) = lock(&self.store).take()
            && let Err(error) = store.close()
        {
            tracing::warn!(target: LOG_TARGET, environment = %self.name, error = error.detail(), "cannot close the store cleanly");
        }
    }
}

/// Rejects an environment whose import is unfinished, since it would otherwise look complete.
pub(crate) fn finished(
    (store, opened): (Box<dyn Store>, Opened),
) -> Result<(Box<dyn Store>, Opened), StoreError> {
    if opened.environment.incarnation != Incarnation::IMPORTING {
        return Ok((store, opened));
    }
    store.close()?;
    let context = "an import was interrupted; run `millpond import` with the same file to resume it";
    Err(StoreError::new(StoreErrorKind::Corrupt, context))
}

/// Limits opens to one per incarnation period, because incarnations derive from the clock. Sleeps for the
/// rest of the period if the last open was in it, but not if the clock is further behind. A restored copy
/// always sleeps: its original may have been opened in this same period.
fn await_incarnation(shared: &Shared, last: Incarnation, restored: bool) -> Reading {
    let reading = shared.clock.read();
    let by_clock = Incarnation::by_clock(Timestamp::from_millis(reading.wall_millis));
    if last != by_clock && !restored {
        return reading;
    }
    let rest = Incarnation::PERIOD_MILLIS - reading.wall_millis.rem_euclid(Incarnation::PERIOD_MILLIS);
    std::thread::sleep(Duration::from_millis(rest.unsigned_abs()));
    shared.clock.read()
}

/// Returns an exponential backoff with 50% jitter, so that servers do not all reconnect at once.
fn reopen_wait(attempts: u32, now: Duration) -> Duration {
    let doublings = attempts.saturating_sub(1).min(10);
    let wait = REOPEN_WAIT_MIN.saturating_mul(1 << doublings).min(REOPEN_WAIT_MAX);
    let draw = millpond_rules::mix(u64::from(now.subsec_nanos()) ^ u64::from(attempts)) % 512;
    wait / 2 + wait.mul_f64(f64::from(u32::try_from(draw).unwrap_or(0)) / 1024.0)
}

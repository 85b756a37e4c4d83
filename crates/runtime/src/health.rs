//! Judges whether an environment is fine, stalled or failed, from what its store has done lately.
//!
//! Invariant: a judgement waits for no I/O and for no turn, so it is available while the store hangs.

use std::sync::Mutex;
use std::time::Duration;

use millpond_store::{StoreCause, StoreError, StoreErrorKind};

use crate::driver::lock;

/// How long one operation can take, or operations can keep failing, before that is a [`Problem`].
pub const STALL_AFTER: Duration = Duration::from_secs(15);
/// The fewest failures that are a problem. Fewer are normal in a restart or failover of the database.
const FAILURES_MIN: u32 = 3;
/// How long after a failure a commit must start to prove a recovery. A locked table lets the commits that do not use
/// it succeed between two failures.
const PROOF_AFTER: Duration = Duration::from_secs(5);
/// How long failures count without a new one. A server that is not ready may get no request that could prove a recovery.
const FAILURES_EXPIRE_AFTER: Duration = Duration::from_secs(30);
/// The interval at which a lasting or recurring problem is logged.
const LOG_EVERY: Duration = Duration::from_secs(60);

/// The reason why an environment is stalled or has failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cause {
    /// A commit, or other work that commits wait for, has not returned.
    WriteHangs,
    /// A read has not returned.
    ReadHangs,
    /// Opening the store has not returned, and it is not migrating.
    OpenHangs,
    /// Every writer thread hangs in another environment.
    WritersBlocked,
    /// Operations keep timing out on a lock.
    Locked,
    /// Operations keep failing for another reason that can pass.
    Unavailable,
    /// Sends are rejected for lack of space.
    Full,
    /// The store cannot be opened, because its data is unusable.
    Corrupt,
    /// The store opens, but operations keep meeting damage.
    Damaged,
    /// An invariant keeps being violated.
    Panic,
    /// It is kept closed, because the clocks of the database and the server disagree.
    Clock,
}

impl Cause {
    /// Every cause.
    pub const ALL: [Self; 11] = [
        Self::WriteHangs,
        Self::ReadHangs,
        Self::OpenHangs,
        Self::WritersBlocked,
        Self::Locked,
        Self::Unavailable,
        Self::Full,
        Self::Corrupt,
        Self::Damaged,
        Self::Panic,
        Self::Clock,
    ];

    /// Returns its name in the API, the log and the metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::WriteHangs => "write_hangs",
            Self::ReadHangs => "read_hangs",
            Self::OpenHangs => "open_hangs",
            Self::WritersBlocked => "writers_blocked",
            Self::Locked => "locked",
            Self::Unavailable => "unavailable",
            Self::Full => "full",
            Self::Corrupt => "corrupt",
            Self::Damaged => "damaged",
            Self::Panic => "panic",
            Self::Clock => "clock",
        }
    }

    /// Returns whether the store makes no progress. The other causes last until an operator acts.
    #[must_use]
    pub fn is_stall(self) -> bool {
        !matches!(self, Self::Full | Self::Corrupt | Self::Damaged | Self::Panic | Self::Clock)
    }

    /// Returns `stalled` or `failed`.
    #[must_use]
    pub fn state(self) -> &'static str {
        if self.is_stall() { "stalled" } else { "failed" }
    }

    /// Classifies an error of an open store.
    pub(crate) fn of(error: &StoreError) -> Self {
        match (error.kind, error.known_cause()) {
            (StoreErrorKind::Corrupt, _) => Self::Damaged,
            (StoreErrorKind::Full, _) => Self::Full,
            (_, Some(StoreCause::ClocksDisagree)) => Self::Clock,
            (_, Some(StoreCause::LockTimeout)) => Self::Locked,
            _ => Self::Unavailable,
        }
    }
}

/// An environment that is stalled or has failed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Problem {
    /// The environment's name.
    pub environment: Box<str>,
    /// The reason.
    pub cause: Cause,
    /// The time since the first sign of it.
    pub lasted: Duration,
}

/// A cause, and the monotonic time of its first sign.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Sign {
    pub(crate) cause: Cause,
    pub(crate) since: Duration,
}

/// What one environment's store has done lately. All times are monotonic.
#[derive(Default)]
pub(crate) struct Health {
    /// The operations in flight, each with the cause that it would be if it hung. There is at most one for each thread.
    running: Mutex<Vec<Sign>>,
    history: Mutex<History>,
}

#[derive(Default)]
struct History {
    /// When the store was last seen to migrate.
    migrating_at: Duration,
    unopenable: Option<Sign>,
    failures: Option<Failures>,
    full_since: Option<Duration>,
    /// The last problem that was logged, and when.
    logged: Option<(Cause, Duration)>,
    must_log_recovery: bool,
}

/// A series of failed operations. It outlasts the reopening that follows each of them.
struct Failures {
    /// The cause of the last one.
    cause: Cause,
    count: u32,
    first_at: Duration,
    last_at: Duration,
    /// Whether a commit has succeeded since. The series goes on with the next failure, because a lock on one table, or a
    /// damaged page, fails only some operations.
    has_recovered: bool,
}

impl Failures {
    fn has_expired(&self, now: Duration) -> bool {
        now >= self.last_at + FAILURES_EXPIRE_AFTER
    }

    fn sign(&self, now: Duration) -> Option<Sign> {
        let is_lasting = self.count >= FAILURES_MIN && self.last_at >= self.first_at + STALL_AFTER;
        (is_lasting && !self.has_recovered && !self.has_expired(now))
            .then_some(Sign { cause: self.cause, since: self.first_at })
    }
}

/// An operation in flight, until it is dropped.
pub(crate) struct Running<'a> {
    health: &'a Health,
    sign: Sign,
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        let mut running = lock(&self.health.running);
        if let Some(position) = running.iter().position(|sign| *sign == self.sign) {
            running.swap_remove(position);
        }
    }
}

impl Health {
    /// Records the start of an operation, which becomes a problem with this cause if it does not end.
    pub(crate) fn begin(&self, cause: Cause, now: Duration) -> Running<'_> {
        let sign = Sign { cause, since: now };
        lock(&self.running).push(sign);
        Running { health: self, sign }
    }

    pub(crate) fn note_migrating(&self, now: Duration) {
        lock(&self.history).migrating_at = now;
    }

    /// Records a successful commit that started at `begun`.
    pub(crate) fn note_commit(&self, begun: Duration) {
        if let Some(failures) = &mut lock(&self.history).failures {
            failures.has_recovered |= begun >= failures.last_at + PROOF_AFTER;
        }
    }

    /// Records a failed operation.
    pub(crate) fn note_failure(&self, cause: Cause, now: Duration) {
        let mut history = lock(&self.history);
        let earlier = history.failures.take().filter(|failures| !failures.has_expired(now));
        let (count, first_at) = earlier.map_or((0, now), |earlier| (earlier.count, earlier.first_at));
        let count = count.saturating_add(1);
        history.failures = Some(Failures { cause, count, first_at, last_at: now, has_recovered: false });
    }

    /// Records a failed attempt to open the store, which has been closed `since` then.
    pub(crate) fn note_unopenable(&self, error: &StoreError, attempts: u32, since: Duration) {
        let cause = if error.kind == StoreErrorKind::Corrupt { Cause::Corrupt } else { Cause::of(error) };
        let is_lasting = attempts > 1 || !cause.is_stall();
        lock(&self.history).unopenable = is_lasting.then_some(Sign { cause, since });
    }

    pub(crate) fn note_open(&self) {
        lock(&self.history).unopenable = None;
    }

    pub(crate) fn note_space(&self, is_full: bool, now: Duration) {
        let mut history = lock(&self.history);
        history.full_since = is_full.then(|| history.full_since.unwrap_or(now));
    }

    /// Forgets the history of an environment that is no longer in use.
    pub(crate) fn note_closed(&self) {
        *lock(&self.history) = History::default();
    }

    /// Returns the environment's problem, or `None` if it is fine.
    pub(crate) fn judge(&self, now: Duration) -> Option<Sign> {
        let oldest = lock(&self.running).iter().copied().min_by_key(|sign| sign.since);
        let history = lock(&self.history);
        oldest
            .filter(|sign| now >= sign.since.max(history.migrating_at) + STALL_AFTER)
            .or(history.unopenable)
            .or_else(|| history.failures.as_ref()?.sign(now))
            .or(history.full_since.map(|since| Sign { cause: Cause::Full, since }))
    }

    /// Returns whether to log a problem now. A full disk keeps recovering and failing again, so a recovery does not
    /// lift the rate limit.
    pub(crate) fn must_log(&self, cause: Cause, now: Duration) -> bool {
        let mut history = lock(&self.history);
        if history.logged.is_some_and(|(logged, at)| logged == cause && now < at + LOG_EVERY) {
            return false;
        }
        history.logged = Some((cause, now));
        history.must_log_recovery = true;
        true
    }

    /// Returns whether to log that the environment is fine again.
    pub(crate) fn must_log_recovery(&self) -> bool {
        std::mem::take(&mut lock(&self.history).must_log_recovery)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: u64) -> Duration {
        Duration::from_secs(second)
    }

    fn cause(health: &Health, second: u64) -> Option<Cause> {
        health.judge(at(second)).map(|sign| sign.cause)
    }

    fn failing_at(seconds: &[u64]) -> Health {
        let health = Health::default();
        seconds.iter().for_each(|second| health.note_failure(Cause::Locked, at(*second)));
        health
    }

    #[test]
    fn slow_operations_that_overlap_but_end_are_no_stall() {
        let health = Health::default();
        let mut earlier = health.begin(Cause::ReadHangs, at(0));
        for second in (7..100).step_by(7) {
            let later = health.begin(Cause::ReadHangs, at(second));
            assert_eq!(cause(&health, second + 7), None);
            drop(std::mem::replace(&mut earlier, later));
        }
        assert_eq!(cause(&health, 98 + 15), Some(Cause::ReadHangs));
        drop(earlier);
        assert_eq!(cause(&health, 10_000), None);
    }

    #[test]
    fn a_burst_of_failures_and_rare_ones_are_no_stall() {
        assert_eq!(cause(&failing_at(&[0, 1, 2, 3, 4]), 20), None);
        assert_eq!(cause(&failing_at(&[0, 20]), 20), None);
        assert_eq!(cause(&failing_at(&[0, 40, 80, 120]), 120), None);
    }

    #[test]
    fn lasting_failures_end_with_a_later_commit_or_with_time() {
        let health = failing_at(&[10, 20, 30]);
        health.note_commit(at(30));
        assert_eq!(health.judge(at(59)), Some(Sign { cause: Cause::Locked, since: at(10) }));
        assert_eq!(cause(&health, 60), None);
        health.note_commit(at(35));
        assert_eq!(cause(&health, 35), None);
    }

    #[test]
    fn failures_that_recur_between_successful_commits_are_a_stall() {
        let health = Health::default();
        for second in [0, 16, 32] {
            health.note_failure(Cause::Locked, at(second));
            assert_eq!(cause(&health, second), (second == 32).then_some(Cause::Locked));
            health.note_commit(at(second + 6));
            assert_eq!(cause(&health, second + 6), None);
        }
    }

    #[test]
    fn a_problem_that_comes_and_goes_is_logged_once_a_minute() {
        let health = Health::default();
        let is_logged = |second: &u64| {
            let is_logged = health.must_log(Cause::Full, at(*second));
            assert_eq!(health.must_log_recovery(), is_logged);
            is_logged
        };
        assert_eq!((0..150).filter(is_logged).collect::<Vec<_>>(), [0, 60, 120]);
        assert!(health.must_log(Cause::WriteHangs, at(150)));
    }
}

//! The state of a queue's breakers, and its transitions. Its JSON is part of the storage format.
//!
//! A scope is a group, or `None` for the whole queue. A round ends with the first success after a failure. A job remembers
//! the round of its first failure, which later shows whether another job has succeeded since.

use serde::{Deserialize, Serialize};

use super::{BreakerState, BreakerView, CircuitBreaker, Failure, Streak};
use crate::id::MessageId;
use crate::job::Span;
use crate::job::model::row::is_default;
use crate::planted;
use crate::time::Timestamp;

pub(super) const PROBE_INTERVAL_MIN: Span = Span(250);
pub(super) const PROBE_INTERVAL_MAX: Span = Span::seconds(30);
/// The time in which a recovering breaker doubles its allowance, even if no job ends.
const RECOVERY_STEP: Span = Span::seconds(2);
/// The allowance of active jobs at which a recovering breaker closes.
const RECOVERED: u64 = 256;
/// The time without a failure after which an expired breaker closes, so that it can open for the next outage.
const EXPIRED_QUIET: Span = Span::seconds(3600);
/// The most groups of a queue that have a breaker, and the most that have a streak.
const GROUPS_MAX: usize = 100;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Phase {
    Open { probe_at: Timestamp, interval: Span },
    Recovering { successes: u64 },
}

/// A step that has failed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct FailedStep {
    /// The digest of its name and occurrence.
    pub(super) digest: u32,
    /// Its name, which is empty once its job is deleted, or another has failed outside a step.
    pub(super) name: Box<str>,
    pub(super) occurrence: u32,
    pub(super) message: MessageId,
}

/// A breaker that has opened.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Breaker {
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) scope: Option<Box<str>>,
    phase: Phase,
    /// The start of that phase.
    since: Timestamp,
    pub(super) opened_at: Timestamp,
    expires_at: Timestamp,
    /// The step whose failure opened it.
    #[serde(default, skip_serializing_if = "is_default")]
    step: Option<FailedStep>,
    /// The number of probes since it last opened.
    pub(super) probes: u64,
    /// The time, the kind, the summary and the job of its latest failure.
    failed_at: Timestamp,
    kind: u32,
    error: Box<str>,
    message: MessageId,
}

impl Breaker {
    /// Returns `None` if it has closed with time.
    pub(super) fn state(&self, now: Timestamp) -> Option<BreakerState> {
        match self.phase {
            // The clock was reset.
            _ if now < self.since => None,
            Phase::Open { .. } if now < self.expires_at || planted!(BreakerNeverExpires) => {
                Some(BreakerState::Open)
            }
            Phase::Open { .. } => (now < self.quiet_at()).then_some(BreakerState::Expired),
            Phase::Recovering { successes } => {
                (self.allowance(successes, now) < RECOVERED).then_some(BreakerState::Recovering)
            }
        }
    }

    fn quiet_at(&self) -> Timestamp {
        self.expires_at.max(self.failed_at).plus(EXPIRED_QUIET.duration())
    }

    pub(super) fn is_open(&self, now: Timestamp) -> bool {
        self.state(now) == Some(BreakerState::Open)
    }

    /// Returns whether its probes have long said nothing about its step, because their jobs were past it.
    pub(super) fn needs_retest(&self, now: Timestamp) -> bool {
        self.step.is_some() && now.since(self.failed_at) >= PROBE_INTERVAL_MAX.duration() * 2
    }

    fn is_recovering(&self) -> bool {
        matches!(self.phase, Phase::Recovering { .. })
    }

    pub(super) fn covers(&self, group: Option<&str>) -> bool {
        self.scope.is_none() || self.scope.as_deref() == group
    }

    fn recovery_steps(&self, now: Timestamp) -> u64 {
        (Span::from(now.since(self.since)).0 / RECOVERY_STEP.0).min(RECOVERED.ilog2().into())
    }

    fn allowance(&self, successes: u64, now: Timestamp) -> u64 {
        (2 + successes) << self.recovery_steps(now)
    }

    /// Returns the number of jobs that it lets start while `active` jobs of its scope run.
    pub(super) fn room(&self, active: u64, now: Timestamp) -> u64 {
        match (self.phase, self.state(now)) {
            (_, None | Some(BreakerState::Expired)) => u64::MAX,
            (Phase::Open { .. }, _) if planted!(OpenBreakerStartsJobs) => u64::MAX,
            (Phase::Open { .. }, _) if planted!(BreakerNeverProbes) => 0,
            // A probe is further away than its interval only after the clock was reset.
            (Phase::Open { probe_at, interval }, _) => {
                (probe_at <= now || probe_at > now.plus(interval.duration())).into()
            }
            (Phase::Recovering { successes }, _) => self.allowance(successes, now).saturating_sub(active),
        }
    }

    fn next_change(&self, now: Timestamp) -> Option<Timestamp> {
        match self.phase {
            Phase::Open { probe_at, .. } => {
                [probe_at, self.expires_at, self.quiet_at()].into_iter().filter(|at| *at > now).min()
            }
            Phase::Recovering { .. } => {
                let step_end = Span((self.recovery_steps(now) + 1) * RECOVERY_STEP.0);
                self.state(now).map(|_| self.since.plus(step_end.duration()))
            }
        }
    }

    pub(super) fn view(&self, now: Timestamp) -> Option<BreakerView> {
        let next_probe_at = match self.phase {
            Phase::Open { probe_at, .. } if self.is_open(now) => Some(probe_at),
            _ => None,
        };
        Some(BreakerView {
            group: self.scope.clone(),
            state: self.state(now)?,
            error: self.error.clone(),
            opened_at: self.opened_at,
            next_probe_at,
        })
    }
}

/// The state of a queue's circuit breakers.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Breakers {
    /// Sorted by scope.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) tripped: Vec<Breaker>,
    /// In the order of their latest failures.
    #[serde(skip_serializing_if = "is_default")]
    streaks: Vec<Streak>,
    pub(super) round: u64,
    /// Whether a job has failed in this round.
    #[serde(skip_serializing_if = "is_default")]
    has_failed: bool,
    /// The step that failed last in this round.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) failed_step: Option<FailedStep>,
}

impl Breakers {
    /// Returns the breakers that are not closed: the queue's, and then those of groups by ID.
    #[must_use]
    pub fn views(&self, now: Timestamp) -> Vec<BreakerView> {
        self.tripped.iter().filter_map(|breaker| breaker.view(now)).collect()
    }

    pub(crate) fn are_closed(&self) -> bool {
        self.tripped.is_empty()
    }

    fn position(&self, scope: Option<&str>) -> Result<usize, usize> {
        self.tripped.binary_search_by(|breaker| breaker.scope.as_deref().cmp(&scope))
    }

    pub(super) fn of(&self, scope: Option<&str>) -> Option<&Breaker> {
        self.tripped.get(self.position(scope).ok()?)
    }

    /// Returns the widest open breaker that covers the jobs of a group, or those without one.
    pub(super) fn open_for(&self, group: Option<&str>, now: Timestamp) -> Option<&Breaker> {
        self.of(None).into_iter().chain(self.of(group)).find(|breaker| breaker.is_open(now))
    }

    /// Returns the position of a scope's streak, which is higher if it has failed more recently.
    pub(super) fn streak_of(&self, scope: Option<&str>) -> Option<usize> {
        self.streaks.iter().position(|streak| streak.scope.as_deref() == scope)
    }

    pub(super) fn next_change(&self, now: Timestamp) -> Option<Timestamp> {
        self.tripped.iter().filter_map(|breaker| breaker.next_change(now)).min()
    }

    pub(super) fn has_lapsed(&self, now: Timestamp) -> bool {
        self.tripped.iter().any(|breaker| breaker.state(now).is_none())
    }

    pub(super) fn remove_lapsed(&mut self, now: Timestamp) {
        for breaker in self.tripped.extract_if(.., |breaker| breaker.state(now).is_none()) {
            // As after a success, the jobs that have failed so far cannot open it again.
            if !breaker.is_recovering() {
                self.round += 1;
                self.streaks.retain(|streak| !breaker.covers(streak.scope.as_deref()));
            }
        }
    }

    /// Closes a group's breaker, or all of them.
    pub(super) fn close(&mut self, group: Option<&str>) {
        let stays = |scope: Option<&str>| group.is_some() && scope != group;
        self.tripped.retain(|breaker| stays(breaker.scope.as_deref()));
        self.streaks.retain(|streak| streak.scope.is_some() && stays(streak.scope.as_deref()));
    }

    /// Applies a queue's new settings.
    pub(in crate::job) fn configure(&mut self, settings: Option<CircuitBreaker>) {
        let Some(settings) = settings else { return self.close(None) };
        for breaker in &mut self.tripped {
            breaker.expires_at = breaker.opened_at.plus(settings.max_open.duration());
        }
    }

    pub(super) fn quotes(&self, message: MessageId) -> bool {
        let mut steps = self.tripped.iter().flat_map(|breaker| &breaker.step).chain(&self.failed_step);
        self.tripped.iter().any(|breaker| breaker.message == message)
            || steps.any(|step| step.message == message)
    }

    pub(super) fn forget_error(&mut self, message: MessageId) {
        for breaker in self.tripped.iter_mut().filter(|breaker| breaker.message == message) {
            breaker.error = Box::default();
        }
        let steps =
            self.tripped.iter_mut().flat_map(|breaker| &mut breaker.step).chain(&mut self.failed_step);
        steps.filter(|step| step.message == message).for_each(|step| step.name = Box::default());
    }

    pub(super) fn count_probe(&mut self, group: Option<&str>, now: Timestamp) {
        for breaker in self.tripped.iter_mut().filter(|breaker| breaker.covers(group)) {
            if let Phase::Open { probe_at, interval } = &mut breaker.phase {
                *interval = Span(interval.0 * 2).min(PROBE_INTERVAL_MAX);
                *probe_at = now.plus(interval.duration());
                breaker.probes += 1;
            }
        }
    }

    /// Lets the next probe start at once, because a job that says nothing about the outage has taken the last.
    pub(super) fn return_probe(&mut self, group: Option<&str>, started_at: Timestamp, now: Timestamp) {
        let was_probed = |breaker: &&mut Breaker| breaker.covers(group) && started_at > breaker.since;
        for breaker in self.tripped.iter_mut().filter(was_probed) {
            if let Phase::Open { probe_at, .. } = &mut breaker.phase {
                *probe_at = now;
            }
        }
    }

    /// Returns the step whose success in any job counts, because that job may not end for days.
    pub(super) fn awaited_step(&self, group: Option<&str>, now: Timestamp) -> Option<&FailedStep> {
        self.open_for(group, now).map_or(&self.failed_step, |breaker| &breaker.step).as_ref()
    }

    /// Returns whether a success can change anything.
    pub(super) fn awaits_success(&self, group: Option<&str>) -> bool {
        self.has_failed || self.of(None).or(self.of(group)).is_some() || self.streak_of(group).is_some()
    }

    pub(super) fn count_success(&mut self, group: Option<&str>, started_at: Timestamp, now: Timestamp) {
        // Such a run may have made its call before the outage.
        let predates = |breaker: &Breaker| breaker.is_open(now) && started_at <= breaker.since;
        if self.of(None).is_some_and(predates) {
            return;
        }
        self.round += u64::from(std::mem::take(&mut self.has_failed));
        self.failed_step = None;
        self.streaks.retain(|streak| streak.scope.is_some() && streak.scope.as_deref() != group);
        self.tripped
            .retain(|breaker| !breaker.covers(group) || breaker.state(now) != Some(BreakerState::Expired));
        for breaker in self.tripped.iter_mut().filter(|breaker| breaker.covers(group) && !predates(breaker)) {
            if let Phase::Recovering { successes } = &mut breaker.phase {
                *successes += 1;
            } else {
                breaker.phase = Phase::Recovering { successes: 0 };
                breaker.since = now;
            }
        }
    }

    pub(super) fn count_failure(
        &mut self,
        failure: &Failure,
        error: &str,
        settings: CircuitBreaker,
        now: Timestamp,
    ) {
        let group = failure.group.as_deref();
        let is_down = |scope| self.of(scope).is_some_and(|breaker| !breaker.is_recovering());
        let is_queue_down = is_down(None);
        let is_group_down = is_down(group);
        self.has_failed = true;
        // A job that is past that step can still meet this error, so its completion counts again.
        if self.failed_step.as_ref().is_none_or(|step| step.message != failure.message) {
            let covering = self.tripped.iter_mut().filter(|breaker| breaker.covers(group));
            let steps = covering.flat_map(|breaker| &mut breaker.step).chain(&mut self.failed_step);
            steps.for_each(|step| step.name = Box::default());
        }
        // The probes of a group that is known to be down say nothing about the others.
        if !is_group_down {
            let opens_group = group.is_some() && self.extend_streak(group, failure, settings);
            if !is_queue_down {
                let opens_queue = self.extend_streak(None, failure, settings);
                if opens_group && self.make_room_for(group, now) {
                    self.open(group, failure, settings, now);
                } else if opens_queue {
                    self.open(None, failure, settings, now);
                }
            }
        }
        for breaker in
            self.tripped.iter_mut().filter(|breaker| breaker.covers(group) && !breaker.is_recovering())
        {
            breaker.failed_at = now;
            breaker.kind = failure.kind;
            breaker.error = error.into();
            breaker.message = failure.message;
        }
    }

    /// Returns whether the failure opens the scope's breaker, or reopens it.
    fn extend_streak(&mut self, scope: Option<&str>, failure: &Failure, settings: CircuitBreaker) -> bool {
        let position = self.streak_of(scope);
        let began = position.and_then(|at| self.streaks.get(at)).map_or(self.round, |streak| streak.round);
        // Another job has succeeded since this one first failed, so the fault is its own.
        if failure.first_round.is_some_and(|first| first < began) {
            return false;
        }
        let mut streak = position.map_or_else(|| Streak::new(scope, began), |at| self.streaks.remove(at));
        streak.add(failure, settings.failures);
        let opens = streak.opens(settings.failures);
        if self.streaks.len() > GROUPS_MAX {
            self.streaks.remove(0);
        }
        self.streaks.push(streak);
        opens || self.of(scope).is_some_and(|recovering| recovering.kind == failure.kind)
    }

    /// Returns whether a group can have a breaker, if necessary in the place of one that is no longer open.
    fn make_room_for(&mut self, group: Option<&str>, now: Timestamp) -> bool {
        let groups = self.tripped.iter().filter(|breaker| breaker.scope.is_some()).count();
        if groups < GROUPS_MAX || self.of(group).is_some() {
            return true;
        }
        let spare = self.tripped.iter().position(|breaker| breaker.scope.is_some() && !breaker.is_open(now));
        spare.map(|at| self.tripped.remove(at)).is_some()
    }

    fn open(&mut self, scope: Option<&str>, failure: &Failure, settings: CircuitBreaker, now: Timestamp) {
        let (at, opened_at) = match self.position(scope) {
            Ok(at) => (at, self.tripped.remove(at).opened_at),
            Err(at) => (at, now),
        };
        let breaker = Breaker {
            scope: scope.map(Into::into),
            phase: Phase::Open {
                probe_at: now.plus(PROBE_INTERVAL_MIN.duration()),
                interval: PROBE_INTERVAL_MIN,
            },
            since: now,
            opened_at,
            expires_at: opened_at.plus(settings.max_open.duration()),
            step: self.failed_step.clone(),
            probes: 0,
            failed_at: now,
            kind: failure.kind,
            error: Box::default(),
            message: failure.message,
        };
        self.tripped.insert(at, breaker);
    }
}

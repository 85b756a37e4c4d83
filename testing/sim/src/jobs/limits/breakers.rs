//! Checks that a failure is refunded exactly while a queue's status shows an open breaker, and checks that status against
//! the history: when a breaker must open, how long it stays open, and how often it probes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use millpond_rules::JobCommand;
use millpond_rules::id::Sequence;
use millpond_rules::job::{BreakerState, BreakerView, JobAction, JobState, StepAction, StepState, StepView};
use millpond_rules::time::Timestamp;

use super::handlers::Handler;
use super::{Commit, GROUPS, QUEUES};
use crate::auditor::{Verdict, demand};
use crate::driver::Driver;
use crate::jobs::steps::journals;
use crate::jobs::stored::{Job, Stored};

const PROBE_INTERVAL_MIN: Duration = Duration::from_millis(250);
const PROBE_INTERVAL_MAX: Duration = Duration::from_secs(30);

#[derive(Debug)]
struct Open {
    opened_at: Timestamp,
    probe_at: Timestamp,
    interval: Duration,
    /// The job whose step opened it, until one fails outside a step.
    by_step: Option<Sequence>,
}

#[derive(Default)]
pub(super) struct Breakers {
    /// By queue, and by group unless it covers the queue.
    open: BTreeMap<(&'static str, Option<&'static str>), Open>,
    /// The jobs of each queue whose first failures were in a row, and all from the outage.
    streaks: BTreeMap<&'static str, u32>,
    failed: BTreeSet<Sequence>,
}

impl Stored {
    pub(super) fn open_breakers(&self, job: &Job, now: Timestamp) -> Vec<BreakerView> {
        let mut views = self.queues[&job.queue].breakers.views(now);
        views.retain(|view| {
            view.state == BreakerState::Open && (view.group.is_none() || view.group.as_deref() == job.group())
        });
        views
    }
}

fn attempts_used(job: &Job) -> u32 {
    job.delivery.delivery_count - u32::from(job.lease().is_some())
}

/// A failed attempt, or a failed try of a step.
struct Failure<'a> {
    job: &'a Job,
    is_step: bool,
    is_timeout: bool,
    is_refunded: bool,
}

impl<'a> Commit<'a> {
    /// Returns the failure of a job that was active.
    fn failure_of(&self, was: &'a Job) -> Option<Failure<'a>> {
        let job = self.after.jobs.get(&was.order())?;
        if job.lease() != was.lease() {
            // The server revokes a lease whose response was lost, and cancels the child of a caller that has ended.
            let [old, new] =
                [self.before, self.after].map(|own| own.counters(was.delivery.queue).total_undone);
            let is_withdrawn = new > old || job.state() == JobState::Cancelled;
            if is_withdrawn && job.delivery.failure_count == was.delivery.failure_count {
                return None;
            }
            let action = self.action_on(was);
            let is_timeout = was.delivery.due_at <= self.after.now() || action.is_none();
            // The end of its caller can cancel it in the commit that requeues it.
            let was_requeued = job.state() <= JobState::Active || job.state() == JobState::Cancelled;
            let is_refunded = was_requeued && attempts_used(job) == attempts_used(was);
            return (is_timeout || action == Some(JobAction::Fail)).then_some(Failure {
                job,
                is_step: false,
                is_timeout,
                is_refunded,
            });
        }
        let step = journals::steps(self.after, job).pop()?.row;
        let old = journals::steps(self.before, was).pop().map(|step| step.row).unwrap_or_default();
        let is_refunded = step.tries_refunded == old.tries_refunded + 1 && step.state == StepState::Pending;
        let has_failed = step.tries > old.tries && step.state != StepState::Completed;
        has_failed.then_some(Failure { job, is_step: true, is_timeout: false, is_refunded })
    }

    /// Returns the job that its request completes, if that had passed its step before this run.
    fn completed_replay(&self, queue: &str) -> Option<&'a Job> {
        self.before.jobs.values().find(|job| {
            let is_replayed = |step: StepView| {
                step.row.state == StepState::Completed && step.row.ended_at <= Some(job.delivery.leased_at)
            };
            *job.queue == *queue
                && job.lease().is_some()
                && self.action_on(job) == Some(JobAction::Complete)
                && Handler::of(job) == Handler::Stepper
                && journals::steps(self.before, job).pop().is_some_and(is_replayed)
        })
    }

    /// Returns whether its request is a success in a queue, or an operator's change of its breakers.
    fn may_close(&self, queue: &str) -> bool {
        match self.request {
            Some(JobCommand::CloseBreaker { queue: own, .. } | JobCommand::UpdateQueue(own, _)) => {
                **own == *queue
            }
            Some(JobCommand::Settle(own, settle)) => **own == *queue && settle.action == JobAction::Complete,
            Some(JobCommand::StoreSteps(own, steps)) => {
                **own == *queue && steps[0].action == StepAction::Store
            }
            _ => false,
        }
    }
}

impl Failure<'_> {
    fn check(&self, commit: &Commit<'_>, is_alone: bool, driver: &mut Driver) -> Verdict {
        let Self { job, is_step, is_timeout, is_refunded } = *self;
        let [was_open, is_open] = [commit.before, commit.after]
            .map(|stored| !stored.open_breakers(job, commit.after.now()).is_empty());
        // The order of the events in one commit is unknown.
        let is_contested = commit.may_close(&job.queue)
            || commit.action_on(job).is_some_and(|action| action != JobAction::Fail);
        if is_contested || was_open != is_open && !is_alone {
            return Ok(());
        }
        let (is_owed, event) = match (is_open, is_step) {
            (false, _) => (false, "counted failures"),
            (true, true) => (true, "refunded tries"),
            _ if job.row.settings.retry_limit == 0 => (false, "single attempts"),
            _ if is_timeout => (true, "refunded timeouts"),
            _ => (true, "refunded attempts"),
        };
        demand!(is_refunded == is_owed, "a failure should be among the {event}: {job:?}");
        driver.note(event);
        Ok(())
    }
}

impl Breakers {
    pub(super) fn check_commit(&mut self, commit: &Commit<'_>, driver: &mut Driver) -> Verdict {
        for queue in QUEUES.into_iter().filter(|queue| commit.after.queues.contains_key(*queue)) {
            let active =
                commit.before.jobs.values().filter(|job| *job.queue == *queue && job.lease().is_some());
            let failures: Vec<_> = active.filter_map(|was| commit.failure_of(was)).collect();
            failures.iter().try_for_each(|failure| failure.check(commit, failures.len() == 1, driver))?;
            self.check_streak(commit, queue, &failures)?;
            for group in GROUPS {
                self.check_scope(commit, (queue, group), &failures, driver)?;
            }
        }
        Ok(())
    }

    fn check_streak(
        &mut self,
        commit: &Commit<'_>,
        queue: &'static str,
        failures: &[Failure<'_>],
    ) -> Verdict {
        let row = &commit.after.queues[queue];
        let streak = self.streaks.entry(queue).or_default();
        for failure in failures {
            *streak += u32::from(self.failed.insert(failure.job.order()));
        }
        let has_other_error =
            failures.iter().any(|failure| failure.is_timeout || Handler::of(failure.job) == Handler::Broken);
        if has_other_error || commit.may_close(queue) || !row.breakers.views(commit.after.now()).is_empty() {
            *streak = 0;
        }
        demand!(
            row.circuit_breaker.is_none_or(|settings| *streak < settings.failures),
            "{streak} jobs of {queue} have failed alike, and no breaker has opened: {row:?}"
        );
        Ok(())
    }

    fn check_scope(
        &mut self,
        commit: &Commit<'_>,
        scope @ (queue, group): (&'static str, Option<&'static str>),
        failures: &[Failure<'_>],
        driver: &mut Driver,
    ) -> Verdict {
        let (row, now) = (&commit.after.queues[queue], commit.after.now());
        let has_failure = !failures.is_empty();
        let replay = commit.completed_replay(queue);
        let max_open = row.circuit_breaker.map_or(Duration::ZERO, |settings| settings.max_open.duration());
        let is_it = |view: &BreakerView| view.state == BreakerState::Open && view.group.as_deref() == group;
        let Some(view) = row.breakers.views(now).into_iter().find(is_it) else {
            let Some(open) = self.open.remove(&scope) else { return Ok(()) };
            let has_expired = now.since(open.opened_at) >= max_open;
            demand!(
                has_expired || commit.may_close(queue),
                "the breaker of {scope:?} closes without a cause"
            );
            let is_step_known = open.by_step.is_some_and(|order| commit.after.jobs.contains_key(&order));
            let is_alone = commit.before.queues[queue].breakers.views(now).len() == 1;
            demand!(
                has_expired || replay.is_none() || !(is_step_known && is_alone),
                "a job that is past the failing step closes the breaker of {scope:?}: {replay:?}"
            );
            driver.note(if has_expired { "expired breakers" } else { "closed breakers" });
            return Ok(());
        };
        demand!(now.since(view.opened_at) < max_open, "a breaker is open beyond {max_open:?}: {view:?}");
        let opened = Open {
            opened_at: view.opened_at,
            probe_at: now.plus(PROBE_INTERVAL_MIN),
            interval: PROBE_INTERVAL_MIN,
            by_step: match failures {
                [only] if only.is_step => Some(only.job.order()),
                _ => None,
            },
        };
        let has_reopened =
            has_failure && commit.may_close(queue) && view.next_probe_at == Some(opened.probe_at);
        let Some(open) = self.open.get_mut(&scope).filter(|_| !has_reopened) else {
            demand!(has_failure, "the breaker of {scope:?} opens without a failure");
            driver.note(if group.is_some() { "breakers of groups" } else { "breakers of queues" });
            self.open.insert(scope, opened);
            return Ok(());
        };
        if failures.iter().any(|failure| !failure.is_step) {
            open.by_step = None;
        }
        let may_return_probe = replay.is_some_and(|job| group.is_none() || group == job.group());
        let has_started = commit.started().any(|job| *job.queue == *queue);
        if may_return_probe
            && (view.next_probe_at != Some(open.probe_at) || has_started && now < open.probe_at)
        {
            // A waiting fetch can take the returned probe in the same commit.
            open.probe_at = view.next_probe_at.filter(|at| !has_started && *at <= now).unwrap_or(now);
            driver.note("returned probes");
        }
        for job in
            commit.started().filter(|job| *job.queue == *queue && (group.is_none() || group == job.group()))
        {
            demand!(now >= open.probe_at, "a job starts before the next probe of {open:?}: {job:?}");
            open.interval = PROBE_INTERVAL_MAX.min(open.interval * 2);
            open.probe_at = now.plus(open.interval);
            driver.note("probes");
        }
        demand!(view.next_probe_at == Some(open.probe_at), "{view:?} should probe as {open:?}");
        Ok(())
    }
}

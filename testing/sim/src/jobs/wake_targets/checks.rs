//! When a call must be made, and when it must not.

use std::collections::BTreeMap;
use std::time::Duration;

use millpond_rules::id::{Sequence, Uid};
use millpond_rules::job::JobState;
use millpond_rules::job::limits::CLAIM_AFTER_POLL;
use millpond_rules::job::worker::WAKE_TIMEOUT;
use millpond_rules::job::worker::wake_target::{
    BACKOFF_MAX, CallKind, RESPONSE_TIMEOUT, REVIEW_INTERVAL, START_TIMEOUT, WakeCall,
};
use millpond_rules::time::Timestamp;

use super::{PLACES, QUEUES, RIVAL, SHARED, World};
use crate::auditor::{Verdict, demand};
use crate::jobs::stored::{Job, Stored};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Purpose {
    Declare,
    Wake,
    /// A call for jobs from before the target was last set.
    Outdated,
}

#[derive(Default)]
pub(super) struct Model {
    /// The calls that the current owner has in flight.
    pub(super) calls: BTreeMap<u128, Purpose>,
    pub(super) call_count: u64,
    /// When a call last began or ended, or the owner changed.
    changed_at: Timestamp,
    /// The clock's first reading once [`START_TIMEOUT`] had passed since then. The server cannot begin its next wait sooner.
    start_timed_out_at: Timestamp,
    /// Since when each job could start.
    startable: BTreeMap<Sequence, Timestamp>,
    /// The last commit before or in which a job could start.
    startable_until: Timestamp,
}

fn can_start(stored: &Stored, job: &Job) -> bool {
    let is_paused = stored.dump.queues.iter().any(|row| *row.name == *job.queue && row.paused_at.is_some());
    let under_limit = stored.jobs.values().filter(|other| [SHARED, RIVAL].contains(&&*other.queue));
    let lacks_place = *job.queue == *SHARED
        && under_limit.filter(|other| other.lease().is_some()).count() >= PLACES as usize;
    QUEUES.contains(&&*job.queue)
        && job.is_ready()
        && job.delivery.priority >= 0
        && !is_paused
        && !lacks_place
        && !stored.is_limited(job, stored.now())
        && !stored.sharing_key(job).any(Job::holds_key)
}

impl Model {
    pub(super) fn committed(&mut self, before: &Stored, after: &Stored) -> Verdict {
        let failed = after.jobs.values().find(|job| job.state() == JobState::Failed);
        demand!(failed.is_none(), "a job has used an attempt: {failed:?}");
        let has_started = |job: &Job| {
            job.lease().is_some()
                && before.jobs.get(&job.order()).is_none_or(|old| old.lease() != job.lease())
        };
        if !self.startable.is_empty() || after.jobs.values().any(has_started) {
            self.startable_until = after.now();
        }
        let ready = after.jobs.values().filter(|job| job.is_ready() && can_start(after, job));
        let since = |job: &Job| self.startable.get(&job.order()).copied().unwrap_or(after.now());
        self.startable = ready.map(|job| (job.order(), since(job))).collect();
        Ok(())
    }

    pub(super) fn clock_moved(&mut self, now: Timestamp) {
        if self.start_timed_out_at < self.changed_at.plus(START_TIMEOUT) {
            self.start_timed_out_at = now;
        }
    }

    pub(super) fn wake_calls(&self) -> usize {
        self.calls.values().filter(|kind| **kind == Purpose::Wake).count()
    }

    pub(super) fn is_outdated(&self, call: Uid) -> bool {
        self.calls.get(&call.0) == Some(&Purpose::Outdated)
    }

    pub(super) fn begin(&mut self, call: &WakeCall, max_calls: u32) -> Verdict {
        // The ID begins with the time of the call's batch. Later commits may have been written since.
        let at = Timestamp::from_millis(i64::try_from(call.id.0 >> 80).expect("48 bits"));
        let has_demand = !self.startable.is_empty() || self.startable_until >= at;
        demand!(call.kind == CallKind::Declare || has_demand, "no job could start at {at:?}, but {call:?}");
        let purpose = if call.kind == CallKind::Wake { Purpose::Wake } else { Purpose::Declare };
        if purpose == Purpose::Declare {
            self.calls
                .values_mut()
                .filter(|own| **own == Purpose::Wake)
                .for_each(|own| *own = Purpose::Outdated);
        }
        demand!(self.calls.insert(call.id.0, purpose).is_none(), "an ID is reused: {call:?}");
        demand!(self.wake_calls() <= max_calls as usize, "{:?} are in flight, limit {max_calls}", self.calls);
        self.call_count += 1;
        self.changed_at = at;
        Ok(())
    }

    pub(super) fn end(&mut self, call: Uid, now: Timestamp) {
        if self.calls.remove(&call.0).is_some() {
            self.changed_at = now;
        }
    }

    pub(super) fn reopened(&mut self, now: Timestamp) {
        self.calls.clear();
        self.changed_at = now;
    }
}

impl World {
    /// Checks that an idle server owes the target no call.
    pub(super) fn check_calls(&mut self) -> Verdict {
        let now = self.driver.now();
        let Some(view) = self.driver.open.environment.core().wake_targets().pop() else { return Ok(()) };
        let calls = &self.model.calls;
        // The sender reports a call again until that succeeds, so both sides agree.
        demand!(view.active_calls == calls.len(), "{view:?} has the calls {calls:?}");
        let is_waiting = self.stored.jobs.values().any(Job::is_ready);
        if is_waiting && calls.is_empty() && self.model.startable.is_empty() {
            self.driver.note("waiting jobs without a call");
        }
        if self.model.wake_calls() == self.max_calls as usize {
            return Ok(());
        }
        let is_doubtful = self.instances.values().any(super::Instance::hangs) || !view.is_declared;
        for (order, since) in &self.model.startable {
            let job = &self.stored.jobs[order];
            let waits_from = self.model.changed_at.max(*since);
            let start_timeout = START_TIMEOUT.max(self.model.start_timed_out_at.since(waits_from));
            let usual = match (is_doubtful, calls.is_empty(), view.failure.is_some()) {
                (true, false, _) => RESPONSE_TIMEOUT + REVIEW_INTERVAL,
                (_, _, true) => BACKOFF_MAX,
                (_, false, false) => start_timeout + WAKE_TIMEOUT,
                (_, true, false) => Duration::ZERO,
            };
            // The place may be kept for the polling worker.
            let wait_max = if *job.queue == *SHARED { usual + CLAIM_AFTER_POLL } else { usual };
            let waited = now.since(waits_from);
            demand!(waited < wait_max, "{view:?} is not called after {waited:?} for {job:?}");
        }
        Ok(())
    }
}

//! Decides whether the hold of a job's group, its limit and the claims of others let a fetch start it.

use super::turns::{Change, Claim};
use super::{LimitRow, NO_GROUP};
use crate::apply::RuleResult;
use crate::job::transaction::{Job, Tally, Transaction};
use crate::job::{Aside, JobQueueRow, JobWhy};
use crate::planted;

impl JobQueueRow {
    /// Returns whether a named limit or the hold of a group can keep its jobs from starting.
    pub(in crate::job) fn is_gated(&self) -> bool {
        self.limit.is_some() || self.held_groups > 0
    }
}

impl Transaction<'_> {
    /// Returns why a job cannot start, however much room its window has.
    pub(super) fn barrier(&mut self, queue: &JobQueueRow, job: &Job) -> RuleResult<Option<(JobWhy, Aside)>> {
        if let Some(limit) = self.limit_of(queue)
            && let cost = limit.cost_of(job)
            && cost > limit.settings.max
        {
            let why = JobWhy::CostTooHigh {
                job: job.row.id,
                cost,
                limit: limit.name.clone(),
                max: limit.settings.max,
            };
            return Ok(Some((why, Aside::Cost(cost))));
        }
        let Some(group) = &job.row.group else { return Ok(None) };
        Ok(self
            .group_hold(queue, &group.id)?
            .map(|until| (JobWhy::GroupHeld(group.id.clone(), until), Aside::Hold)))
    }

    /// Requests the entries that [`Self::stops_at_gate`] would read.
    pub(in crate::job) fn prefetch_gate(&mut self, job: &Job) {
        if job.queue.is_gated() {
            _ = self.barrier(&job.queue, job);
        }
        let Some(limit) = self.limit_of(&job.queue) else { return };
        _ = self.count(&limit.window().totals.with(job.group_or_none()));
        if self.limit_room(&limit, limit.group_of(job)).is_ok_and(|room| room < limit.cost_of(job))
            && limit.settings.per_group
        {
            _ = self.can_park_for_room(job);
        }
    }

    /// Returns whether a job that nothing else holds back has to wait. It then claims room, or is set aside.
    pub(in crate::job) fn stops_at_gate(&mut self, job: &Job, leased: &Job) -> RuleResult<bool> {
        // A breaker looks for probes behind the heads of lanes. Setting one aside again would repeat the fetch forever.
        if job.aside().is_some_and(Aside::is_unlisted) {
            return Ok(true);
        }
        if let Some((_, aside)) = self.barrier(&job.queue, job)? {
            return self.set_aside(job, aside).map(|_| true);
        }
        let Some(limit) = self.limit_of(&job.queue) else { return Ok(false) };
        let group = limit.group_of(job);
        let cost = limit.cost_of(job);
        let room = self.limit_room(&limit, group)?;
        let earlier = self.own_claim(&limit, group);
        let is_second = is_for_another(&earlier, &limit, job) && earlier.priority >= job.delivery.priority;
        let claim =
            Claim { job: Some(job.delivery.entered), priority: job.delivery.priority, cost, ..earlier };
        let reserved_before =
            |claim: Claim| self.core.jobs.turns.reserved(limit.number, group, self.turn.claimant, &claim);
        let reserved = match is_second {
            _ if planted!(LimitClaimIgnored) => 0,
            true => {
                reserved_before(Claim { ticket: Claim::LAST.ticket, ..claim }).saturating_add(earlier.cost)
            }
            false => reserved_before(claim),
        };
        // A job whose key is busy claims nothing, and is refused when it is saved.
        if cost <= room.saturating_sub(reserved) || self.would_conflict(job, leased)? {
            return Ok(false);
        }
        let is_parked = self.wait_for_room(&limit, job, cost > room)?;
        if !is_second {
            let has_started = self.turn.changes.get(group).is_some_and(|change| change.has_started);
            let claim = Some(Claim { is_parked, ..claim });
            self.turn.changes.insert(group.into(), Change { claim, has_started, has_seen_job: true });
        }
        Ok(true)
    }

    /// Keeps fetches from stepping over all the jobs of a window. Returns whether the job has left the ready index.
    fn wait_for_room(&mut self, limit: &LimitRow, job: &Job, needs_expiry: bool) -> RuleResult<bool> {
        if !limit.settings.per_group {
            self.turn.is_blocked = true;
            return Ok(false);
        }
        if job.row.group.is_none() {
            return self.set_aside(job, Aside::Ungrouped).map(|_| false);
        }
        Ok(needs_expiry && self.set_aside(job, Aside::Room)?)
    }

    /// Returns whether the running fetch has to end, although it may have more candidates.
    pub(in crate::job) fn has_turn_ended(&self, queue: &JobQueueRow) -> bool {
        self.core.is_interrupted(&self.turn)
            || self.turn.is_blocked
                && self.core.limit_of(queue).is_some_and(|limit| limit.settings.count_resumes)
    }

    fn own_claim(&self, limit: &LimitRow, group: &str) -> Claim {
        let stored = || self.core.jobs.turns.claim(limit.number, group, self.turn.claimant?);
        self.turn.changes.get(group).map_or_else(stored, |change| change.claim).unwrap_or(Claim::LAST)
    }

    /// Puts the running fetch's queue behind the others in a window, because it has started a job.
    pub(super) fn use_turn(&mut self, limit: &LimitRow, job: &Job, cost: u64) -> RuleResult<()> {
        let group = limit.group_of(job);
        let earlier = self.own_claim(limit, group);
        let taken = earlier.taken.saturating_add(cost);
        let change = if is_for_another(&earlier, limit, job) {
            let has_seen_job = self.turn.changes.get(group).is_some_and(|change| change.has_seen_job);
            Change { claim: Some(Claim { taken, ..earlier }), has_started: true, has_seen_job }
        } else {
            let has_more = group == NO_GROUP || self.group_counts(job.queue.queue, group)?.ready > 0;
            let claim = has_more.then_some(Claim { priority: job.delivery.priority, taken, ..Claim::LAST });
            Change { claim, has_started: true, has_seen_job: false }
        };
        self.turn.changes.insert(group.into(), change);
        Ok(())
    }

    /// Makes the claims for a job follow a change to it.
    pub(in crate::job) fn follow_claims(&mut self, old: &Job, new: Option<&Job>) {
        let Some(limit) = self.core.limit_of(&old.queue) else { return };
        let group = limit.group_of(old);
        let order = old.delivery.entered;
        if self.core.jobs.turns.claims_for(limit.number, group, order).next().is_none() {
            return;
        }
        let is_same = |new: &&Job| {
            new.is_due()
                && matches!(new.aside(), None | Some(Aside::Room | Aside::Ungrouped))
                && limit.group_of(new) == group
                && limit.cost_of(new) == limit.cost_of(old)
        };
        let is_parked = new.filter(is_same).map(|new| new.aside() == Some(Aside::Room));
        self.tally(old.queue.queue, Tally::ClaimedJob(limit.number, group.into(), order, is_parked));
    }
}

/// With a single window, a fetch stops at its first job that does not fit, so that job takes over the queue's claim.
fn is_for_another(claim: &Claim, limit: &LimitRow, job: &Job) -> bool {
    limit.settings.per_group && claim.job.is_some_and(|order| order != job.delivery.entered)
}

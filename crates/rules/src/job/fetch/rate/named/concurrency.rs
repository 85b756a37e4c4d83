//! The concurrency of a named limit: the places of the jobs that are active in all its queues, and in each group.
//!
//! Nothing is stored for a place. The active jobs are added up from the counts of each queue, which follow from the jobs'
//! states, so no way of ending an attempt can leak one. An aborted handler that is still stopping counts too.
//!
//! Invariant: a job is parked for a place only while the store has an active job of its group, whose end brings it back or
//! notes the group for that in the same commit. Whatever else frees places makes the limit's queues unpark everything.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::Included;
use std::sync::Arc;

use super::gate::place_window;
use super::{LimitNumber, LimitRow, NO_GROUP};
use crate::apply::RuleResult;
use crate::id::QueueNumber;
use crate::job::transaction::{Job, Tally, Transaction};
use crate::job::worker::stopping::Place;
use crate::job::{JobGroup, JobQueueRow, JobState, JobValue};
use crate::planted;
use crate::state::Core;

/// The groups whose jobs have stopped being active in a transaction, by the name of their limit.
pub(crate) type FreedGroups = BTreeMap<Box<str>, BTreeSet<Box<str>>>;

impl Core {
    fn leased_in(&self, queue: QueueNumber) -> u64 {
        self.queues.get(&queue).map_or(0, |state| state.counters.leased)
    }

    fn stopping_under(&self, limit: &LimitRow) -> impl Iterator<Item = &Place> {
        self.jobs.users_of(&limit.name).flat_map(|queue| self.jobs.places.in_queue(queue))
    }

    /// Returns the number of a limit's places that are taken.
    pub(super) fn active_under(&self, limit: &LimitRow) -> u64 {
        let leased: u64 = self.jobs.users_of(&limit.name).map(|queue| self.leased_in(queue)).sum();
        leased + self.stopping_under(limit).count() as u64
    }

    pub(super) fn stopping_in_group(&self, limit: &LimitRow, group: &JobGroup) -> u64 {
        self.stopping_under(limit).filter(|place| place.is_in(group)).count() as u64
    }

    /// Lets the queues that wait for a place of a limit, or of one of its groups, take their turns.
    pub(in crate::job) fn offer_place(&mut self, limit: LimitNumber, group: &str) {
        if !self.jobs.turns.has_claims(limit) {
            return;
        }
        self.begin_round(limit, &place_window(NO_GROUP));
        if group != NO_GROUP {
            self.begin_round(limit, &place_window(group));
        }
    }

    /// Offers the place of an aborted handler that has stopped.
    pub(in crate::job) fn offer_kept_place(&mut self, queue: QueueNumber, group: Option<&JobGroup>) {
        let limit = self.jobs.queues.get(&queue).and_then(|row| self.limit_of(row));
        if let Some(number) = limit.map(|limit| limit.number) {
            self.offer_place(number, group.map_or(NO_GROUP, |group| &group.id));
        }
    }

    /// Offers the places of a queue that has left its limit, or was deleted.
    pub(in crate::job) fn offer_places_of(&mut self, old: &JobQueueRow) {
        let limit = self.limit_of(old).filter(|limit| limit.settings.has_concurrency());
        let others: Vec<_> = limit.into_iter().flat_map(|limit| self.jobs.users_of(&limit.name)).collect();
        for queue in others {
            self.reconsider_waits(queue);
            self.recheck_fetches(queue);
        }
    }
}

impl Transaction<'_> {
    /// Returns the number of a group's stored jobs that are active under a limit. The transaction leases only in `own`.
    pub(super) fn active_in_group(
        &mut self,
        limit: &LimitRow,
        own: QueueNumber,
        group: &JobGroup,
    ) -> RuleResult<u64> {
        let core = self.core;
        let may_have_active = |queue: &QueueNumber| {
            *queue == own || core.leased_in(*queue) > 0 && !planted!(GroupConcurrencyPerQueue)
        };
        let queues = core.jobs.users_of(&limit.name).filter(may_have_active);
        let counts = self.each(queues, |transaction, queue| transaction.group_counts(queue, &group.id))?;
        Ok(counts.iter().map(|counts| counts.active).sum())
    }

    pub(in crate::job) fn note_if_place_is_freed(&mut self, old: &Job, new: Option<&Job>) {
        let is_active = |job: &Job| job.state() == JobState::Active;
        if !is_active(old) || new.is_some_and(is_active) {
            return;
        }
        let Some(limit) = self.core.limit_of(&old.queue).filter(|limit| limit.settings.has_concurrency())
        else {
            return;
        };
        let group = old.group_or_none();
        self.tally(old.queue.queue, Tally::PlaceFreed(limit.number, group.into()));
        if group != NO_GROUP && limit.settings.group_concurrency.is_some() && !planted!(FreedPlaceKeepsParked)
        {
            self.writes.freed_groups.entry(limit.name.clone()).or_default().insert(group.into());
        }
    }

    /// Brings back the jobs that wait for the freed places. It runs last, because another rule may have loaded them.
    pub(in crate::job) fn unpark_freed_groups(&mut self) -> RuleResult<()> {
        let freed = std::mem::take(&mut self.writes.freed_groups);
        self.each(freed, |transaction, (name, groups)| {
            transaction.unpark_groups(&name, Vec::from_iter(groups))
        })
        .map(drop)
    }

    /// Leaves the groups to the limit's task if they could have too many jobs for one commit.
    fn unpark_groups(&mut self, name: &str, groups: Vec<Box<str>>) -> RuleResult<()> {
        let Some(limit) = self.core.limit(name) else { return Ok(()) };
        let queues = self.each(self.core.queues_of(name), |transaction, queue| {
            Ok((!transaction.aside_for_room(&queue, 1)?.is_empty()).then_some(queue))
        })?;
        let queues: Vec<_> = queues.into_iter().flatten().collect();
        let Some(first) = queues.first() else { return Ok(()) };
        if groups.len() * queues.len() <= self.core.step_jobs() {
            return self
                .each(&queues, |transaction, queue| transaction.bring_back_limited(queue, &groups))
                .map(drop);
        }
        for group in groups {
            self.put(limit.key("freed/").with(&group), Some(JobValue::Count(1)));
        }
        self.tally(first.queue, Tally::LimitHasWork(limit.number));
        Ok(())
    }

    /// Brings back the jobs of up to `most` of the groups that were left to the task. Returns the number of groups.
    pub(super) fn unpark_noted_groups(
        &mut self,
        limit: &LimitRow,
        queues: &[Arc<JobQueueRow>],
        most: usize,
    ) -> RuleResult<usize> {
        let prefix = limit.key("freed/");
        let noted = self.scan(Included(&prefix), &prefix.end(), most)?;
        let groups: Vec<Box<str>> = noted.iter().map(|(key, _)| key.after(&prefix).into()).collect();
        noted.into_iter().for_each(|(key, _)| self.put(key, None));
        self.each(queues, |transaction, queue| transaction.bring_back_limited(queue, &groups))?;
        Ok(groups.len())
    }
}

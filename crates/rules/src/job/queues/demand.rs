//! Demand: the number of a queue's jobs or messages that would be running now if there were enough workers.
//!
//! It is the active ones plus those that one large fetch would lease. Counting those reads at most [`JOBS_MAX`] lanes or
//! groups, and no other jobs.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::Included;
use std::sync::Arc;

use crate::apply::RuleResult;
use crate::id::QueueNumber;
use crate::job::fetch::rate::named::Rooms;
use crate::job::limits::JOBS_MAX;
use crate::job::request::check::check_count;
use crate::job::transaction::Transaction;
use crate::job::{GroupCounts, IndexKey, JobIndex, JobKey, JobQueueRow, Policy, WorkflowVersions};
use crate::queue::CountersRow;
use crate::queue::state::QueueState;
use crate::stamp::Stamp;
use crate::state::Core;

impl JobQueueRow {
    pub(in crate::job) fn runs_one_per_key(&self) -> bool {
        matches!(self.policy, Policy::KeyStrictFifo | Policy::Singleton | Policy::Stately)
    }
}

impl Core {
    /// Returns the demand of each named queue or group, or `None` for one that does not exist. Queues that share a limit
    /// take its room in that order. With `workflows`, it omits the ready jobs that workers with those cannot take.
    pub(crate) fn demand_of(
        &self,
        names: &[Box<str>],
        workflows: Option<&WorkflowVersions>,
        stamp: &Stamp,
    ) -> RuleResult<Vec<Option<u64>>> {
        check_count("queues", names.len())?;
        workflows.map_or(Ok(()), WorkflowVersions::check)?;
        let queues = names.iter().map(|name| self.queues.get(&self.existing_reader(name).ok()?));
        self.rehearse(stamp, |transaction| {
            let mut rooms = Rooms::default();
            transaction.each(queues, |transaction, queue| {
                queue.map(|queue| transaction.demand(queue, workflows, &mut rooms)).transpose()
            })
        })
    }

    /// Returns the demand of a queue or group, unless it takes a read of the store.
    pub(crate) fn known_demand(&self, queue: &QueueState, counters: &CountersRow) -> Option<u64> {
        let unblocked = self.within_concurrency(queue, counters);
        let has_limits = self.jobs.queues.get(&queue.number()).is_some_and(|row| {
            row.runs_one_per_key()
                || row.has_rate_work()
                || row.is_gated()
                || !row.breakers.are_closed()
                || self.jobs.group_limits.contains_key(&row.queue)
        });
        (unblocked == 0 || !has_limits).then_some(counters.leased + unblocked)
    }

    /// Returns the number of ready messages that neither a pause nor the queue's concurrency holds back.
    fn within_concurrency(&self, queue: &QueueState, counters: &CountersRow) -> u64 {
        let is_cancelling =
            self.jobs.queues.get(&queue.number()).is_some_and(|row| row.cancel_before.is_some());
        if self.is_paused(queue) || is_cancelling {
            return 0;
        }
        let room = self.group_limit(queue).saturating_sub(counters.leased);
        counters.ready.min(room).min(self.batch_room(queue).unwrap_or(u64::MAX))
    }
}

impl Transaction<'_> {
    fn demand(
        &mut self,
        queue: &QueueState,
        workflows: Option<&WorkflowVersions>,
        rooms: &mut Rooms,
    ) -> RuleResult<u64> {
        let core = self.core;
        let counters = self.core.counters_of(queue);
        let most = core.within_concurrency(queue, &counters);
        let Some(row) = core.jobs.queues.get(&queue.number()).filter(|_| most > 0) else {
            return Ok(counters.leased + most);
        };
        let for_others =
            workflows.map_or(Ok(0), |workflows| self.ready_for_other_workers(row.queue, workflows))?;
        let most = most.min(counters.ready.saturating_sub(for_others));
        let startable = if row.runs_one_per_key() {
            self.free_keys(row)?
        } else if row.group_rate_limit.is_some()
            || !row.breakers.are_closed()
            || core.jobs.group_limits.contains_key(&row.queue)
        {
            let resumed = if row.group_rate_skips_resumes { self.count(&row.resumed_count())? } else { 0 };
            counters.ready.saturating_sub(self.beyond_group_limits(row)?).max(resumed)
        } else {
            most
        };
        let startable = startable.min(self.breaker_demand(row, None)?);
        let resumed = if row.resumes_despite_rate(self.now) { self.count(&row.resumed_count())? } else { 0 };
        let most = most.min(startable).min(self.starts_allowed(row)?.saturating_add(resumed));
        Ok(counters.leased + self.gate_demand(row, counters.ready, most, rooms)?)
    }

    /// Returns the number of keys that can start a job.
    fn free_keys(&mut self, queue: &Arc<JobQueueRow>) -> RuleResult<u64> {
        let ready = IndexKey::start(queue.queue, JobIndex::Ready);
        let heads = self.scan(Included(&ready), &ready.end(), JOBS_MAX)?;
        let heads = self.each(heads.iter().filter_map(|(_, head)| head.job()), |transaction, head| {
            let Some(job) = transaction.load(queue, head)? else { return Ok(None) };
            // The lane of a FIFO key is not in the ready index while its job is active.
            let is_busy =
                !job.is_fifo() && !job.keeps_key() && transaction.get(&job.unique("active"))?.is_some();
            let room = job
                .row
                .group
                .as_ref()
                .filter(|_| !(queue.group_rate_skips_resumes && job.resumes_apart()))
                .map(|group| transaction.group_room(queue, &group.id, group.tier.as_deref()));
            let room = room.unwrap_or(Ok(u64::MAX))?;
            Ok((!is_busy).then_some((job, room)))
        })?;
        let mut keys = BTreeSet::new();
        let mut by_group = BTreeMap::new();
        for (job, room) in heads.iter().flatten() {
            let started = by_group.entry(job.row.group.as_ref().map(|group| &group.id)).or_insert(0);
            if *started < *room && keys.insert(job.key()) {
                *started += 1;
            }
        }
        Ok(keys.len() as u64)
    }

    /// Returns the number of ready jobs for which their groups have no room.
    fn beyond_group_limits(&mut self, queue: &JobQueueRow) -> RuleResult<u64> {
        let prefix = JobKey::group(queue.queue, "");
        let groups = self.scan(Included(&prefix), &prefix.end(), JOBS_MAX)?;
        let groups =
            groups.iter().map(|(key, value)| (key.after(&prefix), GroupCounts::of(Some(value)).ready));
        let beyond = self.each(groups.filter(|(_, ready)| *ready > 0), |transaction, (group, ready)| {
            let tier = transaction.limiting_tier(queue.queue, group)?;
            Ok(ready.saturating_sub(transaction.group_room(queue, group, tier.as_deref())?))
        })?;
        Ok(beyond.into_iter().sum())
    }

    /// Returns the tier of a group's first lane, if workers set limits by tier.
    fn limiting_tier(&mut self, queue: QueueNumber, group: &str) -> RuleResult<Option<Box<str>>> {
        if self.core.jobs.group_limits.get(&queue).is_none_or(|limit| limit.tiers.is_empty()) {
            return Ok(None);
        }
        let lanes = JobKey::lanes_of(queue, group);
        let first = self.first(Included(&lanes), &lanes.end(), 1)?;
        Ok(first.and_then(|(key, _)| key.after(&lanes).split(JobKey::SEPARATOR).next().map(Into::into)))
    }

    /// Returns the number of jobs that a group's rate limit, its breaker and the limit that workers last asked for let it start.
    fn group_room(&mut self, queue: &JobQueueRow, group: &str, tier: Option<&str>) -> RuleResult<u64> {
        let by_rate = queue.group_rate_limit.map_or(Ok(u64::MAX), |limit| self.room(queue, limit, group));
        let room = self.breaker_demand(queue, Some(group))?.min(by_rate?);
        let Some(limit) = self.core.jobs.group_limits.get(&queue.queue) else { return Ok(room) };
        let active = self.group_counts(queue.queue, group)?.active;
        Ok(room.min(limit.of_tier(tier).saturating_sub(active)))
    }
}

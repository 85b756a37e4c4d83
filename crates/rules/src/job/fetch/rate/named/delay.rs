//! The time until a rate limit admits one of a queue's ready jobs, which a draining worker compares with its time limit.
//!
//! It examines a bounded number of jobs and starts. Beyond those it returns an earlier time, and the worker asks again.

use std::collections::{BTreeMap, BTreeSet};

use crate::apply::RuleResult;
use crate::job::fetch::rate::window::Window;
use crate::job::fetch::rate::{NO_GROUP, Scope};
use crate::job::limits::JOBS_MAX;
use crate::job::transaction::Transaction;
use crate::job::{JobQueueRow, JobWhy, Span};
use crate::stamp::Stamp;
use crate::state::Core;
use crate::time::Timestamp;

/// The delay while a limit has room, but keeps it for another queue.
const TURN_DELAY: Span = Span(250);

/// The cost that has to leave a window, by group. Without a group, that of any start counts.
type Excess = BTreeMap<Option<Box<str>>, u64>;

impl Core {
    /// Returns `None` unless a ready job waits for a rate limit, and not for a hold.
    pub(in crate::job) fn limit_delay(&self, queue: &JobQueueRow, stamp: &Stamp) -> RuleResult<Option<Span>> {
        let has_ready_jobs = self
            .queues
            .get(&queue.queue)
            .is_some_and(|state| state.counters.ready > 0 && !self.is_paused(state));
        if !has_ready_jobs || queue.hold_after(stamp.now).or(self.limit_hold(queue, stamp.now)).is_some() {
            return Ok(None);
        }
        let at = self.rehearse(stamp, |transaction| {
            let own = transaction.queue_rate_frees_at(queue);
            let of_group = transaction.group_rate_frees_at(queue);
            let named = transaction.named_limit_frees_at(queue)?;
            // The queue's own limit applies to every job. The others can each apply to different ones.
            Ok(own?.or(of_group?.into_iter().chain(named).min()))
        })?;
        Ok(at.map(|at| at.since(stamp.now).into()))
    }
}

impl Transaction<'_> {
    fn queue_rate_frees_at(&mut self, queue: &JobQueueRow) -> RuleResult<Option<Timestamp>> {
        let Some(limit) = queue.rate_limit else { return Ok(None) };
        let excess = self.count(&queue.total(NO_GROUP))?.checked_sub(limit.max.into());
        self.frees_at(
            &queue.window(Scope::Queue),
            excess.map(|excess| (None, excess + 1)).into_iter().collect(),
        )
    }

    fn group_rate_frees_at(&mut self, queue: &JobQueueRow) -> RuleResult<Option<Timestamp>> {
        let Some(limit) = queue.group_rate_limit else { return Ok(None) };
        let window = queue.window(Scope::Group);
        let starts = self.due_entries(&window.starts, JOBS_MAX, |_| true)?;
        let mut groups: BTreeSet<_> = starts.into_iter().map(|start| start.group).collect();
        groups.extend(self.group_if_all_parked(queue)?);
        let excess = self.each(groups, |transaction, group| {
            let total = transaction.count(&queue.total(&group));
            let is_waiting = transaction.group_counts(queue.queue, &group)?.ready > 0
                && transaction.group_hold(queue, &group)?.is_none();
            let excess = total?.checked_sub(limit.max.into()).filter(|_| is_waiting);
            Ok(excess.map(|excess| (Some(group), excess + 1)))
        })?;
        self.frees_at(&window, excess.into_iter().flatten().collect())
    }

    fn named_limit_frees_at(&mut self, queue: &JobQueueRow) -> RuleResult<Option<Timestamp>> {
        let Some(limit) = self.limit_of(queue) else { return Ok(None) };
        let aside = self.aside_for_room(queue, JOBS_MAX).and_then(|jobs| self.load_all(jobs));
        let jobs = self.first_ready_jobs(queue, JOBS_MAX)?.into_iter().chain(aside?);
        let mut excess = Excess::new();
        let needs = self.each(jobs, |transaction, job| {
            Ok(match transaction.job_gate_why(queue, &job)? {
                Some(JobWhy::LimitReached { used, cost, .. }) => {
                    let group = limit.settings.per_group.then(|| job.group_or_none().into());
                    Some((group, (used + cost).saturating_sub(limit.settings.max)))
                }
                // No time is known at which a place frees, but a free one is kept for another queue only briefly.
                Some(JobWhy::LimitFull { group, active, concurrency, .. }) if active < concurrency => {
                    Some((group, 0))
                }
                _ => None,
            })
        })?;
        // No job passes the first of its window that does not fit.
        needs.into_iter().flatten().for_each(|(group, cost)| _ = excess.entry(group).or_insert(cost));
        if excess.values().any(|cost| *cost == 0) {
            return Ok(Some(self.now.plus(TURN_DELAY.duration())));
        }
        self.frees_at(&limit.window(), excess)
    }

    /// Returns when the first of these amounts has left a window.
    fn frees_at(&mut self, window: &Window, mut excess: Excess) -> RuleResult<Option<Timestamp>> {
        let Some(per) = window.per.filter(|_| !excess.is_empty()) else { return Ok(None) };
        let is_by_group = !excess.contains_key(&None);
        let mut last = None;
        for start in self.due_entries(&window.starts, JOBS_MAX, |_| true)? {
            last = Some(start.at.plus(per.duration()));
            if let Some(left) = excess.get_mut(&is_by_group.then_some(start.group)) {
                *left = left.saturating_sub(start.count);
                if *left == 0 {
                    break;
                }
            }
        }
        Ok(last)
    }
}

//! Decides which jobs a breaker lets start, and explains why the others wait.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::Bound::Included;
use std::sync::Arc;

use super::BreakerView;
use super::row::Breaker;
use crate::apply::RuleResult;
use crate::id::Sequence;
use crate::job::transaction::{Job, Transaction};
use crate::job::{Fetch, GroupCounts, IndexKey, JobIndex, JobQueueRow, JobRef, JobWhy};

/// The most jobs of the ready index among which a probe is chosen, and the most from their lanes.
const CHOICES_MAX: usize = 256;

/// The scopes for which a fetch has already looked for the best probe.
pub(in crate::job) type ProbedScopes = BTreeSet<Option<Box<str>>>;

impl Transaction<'_> {
    fn counts_in(&mut self, queue: &JobQueueRow, scope: Option<&str>) -> RuleResult<GroupCounts> {
        if let Some(group) = scope {
            return self.group_counts(queue.queue, group);
        }
        let counters = self.core.queues.get(&queue.queue).map(|state| state.counters).unwrap_or_default();
        Ok(GroupCounts {
            queued: counters.ready + counters.delayed,
            ready: counters.ready,
            active: counters.leased,
        })
    }

    /// Returns the number of jobs that the breaker of a group, or with `None` that of the queue, lets start now.
    pub(in crate::job) fn breaker_room(
        &mut self,
        queue: &JobQueueRow,
        scope: Option<&str>,
    ) -> RuleResult<u64> {
        if queue.breakers.of(scope).is_none() {
            return Ok(u64::MAX);
        }
        let active = self.counts_in(queue, scope)?.active;
        Ok(self.breakers(queue).of(scope).map_or(u64::MAX, |breaker| breaker.room(active, self.now)))
    }

    /// As [`Self::breaker_room`], but keeps a worker for the next probe.
    pub(in crate::job) fn breaker_demand(
        &mut self,
        queue: &JobQueueRow,
        scope: Option<&str>,
    ) -> RuleResult<u64> {
        match self.breaker_room(queue, scope)? {
            0 => Ok((self.counts_in(queue, scope)?.active == 0).into()),
            room => Ok(room),
        }
    }

    /// As [`Self::try_lease`], subject to the breakers. If the candidate would be a probe, a better one can take its place.
    pub(in crate::job) fn lease_or_probe(
        &mut self,
        queue: &Arc<JobQueueRow>,
        candidate: JobRef,
        fetch: &Fetch,
        why: &mut Option<JobWhy>,
        searched: &mut ProbedScopes,
    ) -> RuleResult<Option<Job>> {
        if queue.breakers.are_closed() {
            return self.try_lease(queue, candidate, fetch, why);
        }
        let Some(job) = self.load(queue, candidate)? else { return Ok(None) };
        if self.breaker_room(queue, job.breaker_group())? == 0 {
            return Ok(None);
        }
        let now = self.now;
        let Some(breaker) = queue.breakers.open_for(job.breaker_group(), now) else {
            return self.try_lease(queue, candidate, fetch, why);
        };
        let is_first = searched.insert(breaker.scope.clone());
        for probe in if is_first { self.ranked_probes(job, breaker, fetch)? } else { vec![job] } {
            if self.breaker_room(queue, probe.breaker_group())? > 0
                && let Some(leased) = self.try_lease(queue, probe.reference(), fetch, why)?
            {
                self.edit_breakers(queue).count_probe(probe.breaker_group(), now);
                return Ok(Some(leased));
            }
            if self.has_turn_ended(queue) {
                break;
            }
        }
        Ok(None)
    }

    /// Returns `first` and the other possible probes, the best first. A job that always fails or snoozes would otherwise
    /// take every probe, and so would the backlog of one broken group.
    fn ranked_probes(&mut self, first: Job, breaker: &Breaker, fetch: &Fetch) -> RuleResult<Vec<Job>> {
        let queue = Arc::clone(&first.queue);
        let rank = |priority| IndexKey::ranked(queue.queue, JobIndex::Ready, priority, Sequence(0));
        let end = rank(fetch.min_priority).end_of_priority();
        let heads = self.scan(Included(&rank(fetch.max_priority)), &end, CHOICES_MAX)?;
        let others =
            heads.iter().filter_map(|(_, head)| head.job()).filter(|head| *head != first.reference());
        let others = self.each(others, |transaction, head| transaction.load(&queue, head))?;
        let only_resumes = self.turn.is_blocked || self.starts_allowed(&queue)? == 0;
        let is_eligible =
            |job: &Job| breaker.covers(job.breaker_group()) && (!only_resumes || job.resumes_apart());
        let mut jobs = vec![first];
        jobs.extend(others.into_iter().flatten().filter(is_eligible));
        let per_lane = CHOICES_MAX / jobs.len();
        let followers = self.each(&jobs, |transaction, head| {
            let Some(lane) = head.lane().filter(|_| head.is_due() && !head.is_fifo()) else {
                return Ok(Vec::new());
            };
            let followers = transaction.refs(&lane, Some(head.place()), per_lane)?;
            transaction.each(followers, |transaction, follower| transaction.load(&queue, follower))
        })?;
        jobs.extend(followers.into_iter().flatten().flatten());
        // Jobs that always fail tend to be sent together, so every other probe skips them from the far end.
        let prefers_newest = breaker.probes % 2 == 1;
        let prefers_failed = breaker.needs_retest(self.now) && !prefers_newest;
        jobs.sort_by_cached_key(|job| {
            let is_tried = job.row.failed_round.is_some() || job.delivery.leased_at > breaker.opened_at;
            (
                job.runs_once(),
                prefers_failed && job.row.failed_round.is_none(),
                is_tried.then_some(job.delivery.leased_at),
                queue.breakers.streak_of(job.breaker_group()),
                (prefers_newest && !is_tried).then_some(Reverse(job.delivery.entered)),
            )
        });
        Ok(jobs)
    }

    /// Returns the breaker of a scope if it is open, or has no room for the ready jobs.
    fn holding_breaker(
        &mut self,
        queue: &JobQueueRow,
        scope: Option<&str>,
    ) -> RuleResult<Option<Box<BreakerView>>> {
        let Some(breaker) = queue.breakers.of(scope) else { return Ok(None) };
        let counts = self.counts_in(queue, scope)?;
        let holds = counts.queued > 0 && breaker.is_open(self.now)
            || counts.ready > 0 && breaker.room(counts.active, self.now) == 0;
        Ok(breaker.view(self.now).filter(|_| holds).map(Box::new))
    }

    pub(crate) fn breaker_holding(&mut self, job: &Job) -> RuleResult<Option<Box<BreakerView>>> {
        let own = self.holding_breaker(&job.queue, job.breaker_group())?;
        Ok(self.holding_breaker(&job.queue, None)?.or(own))
    }

    /// Returns the first of a queue's breakers, if together they hold all its ready jobs.
    pub(in crate::job) fn breaker_why(&mut self, queue: &JobQueueRow) -> RuleResult<Option<JobWhy>> {
        let holding = self.each(&queue.breakers.tripped, |transaction, breaker| {
            let scope = breaker.scope.as_deref();
            let ready = transaction.counts_in(queue, scope)?.ready;
            Ok(transaction.holding_breaker(queue, scope)?.map(|view| (view, ready)))
        })?;
        let held: u64 = holding.iter().flatten().map(|(_, ready)| ready).sum();
        let holds_all = held >= self.counts_in(queue, None)?.ready;
        Ok(holding.into_iter().flatten().next().filter(|_| holds_all).map(|(view, _)| JobWhy::Breaker(view)))
    }
}

//! Yields the jobs that a fetch considers, by descending priority and then in order, and reads ahead for them.

use std::ops::Bound::Included;
use std::sync::Arc;

use crate::apply::RuleResult;
use crate::id::Sequence;
use crate::job::transaction::Transaction;
use crate::job::{Fetch, IndexKey, JobIndex, JobKey, JobQueueRow, JobRef};
use crate::queue::DeliveryState;
use crate::time::Timestamp;

/// A walk through the ready or deferred index between two priorities.
struct Walk {
    from: IndexKey,
    until: IndexKey,
}

impl Walk {
    fn new(queue: &JobQueueRow, index: JobIndex, fetch: &Fetch) -> Self {
        let rank = |priority| IndexKey::ranked(queue.queue, index, priority, Sequence(0));
        Self { from: rank(fetch.max_priority), until: rank(fetch.min_priority).end_of_priority() }
    }

    fn peek(
        &self,
        transaction: &mut Transaction<'_>,
        ahead: usize,
    ) -> RuleResult<Option<(IndexKey, JobRef)>> {
        let found = transaction.first(Included(&self.from), &self.until, ahead)?;
        Ok(found.and_then(|(key, value)| Some((key, value.job()?))))
    }
}

/// A fetch's position among its queue's jobs.
pub(super) struct Candidates<'a> {
    queue: &'a Arc<JobQueueRow>,
    fetch: &'a Fetch,
    walks: Vec<Walk>,
    /// Whether suspended jobs may resume when the queue's rate limit lets no job start.
    resumes_despite_rate: bool,
    last_resumed: Option<JobKey>,
}

impl<'a> Candidates<'a> {
    pub(super) fn new(queue: &'a Arc<JobQueueRow>, fetch: &'a Fetch, now: Timestamp) -> Self {
        let mut walks = vec![Walk::new(queue, JobIndex::Ready, fetch)];
        if fetch.ignore_start {
            walks.push(Walk::new(queue, JobIndex::Deferred, fetch));
        }
        Self {
            queue,
            fetch,
            walks,
            resumes_despite_rate: queue.resumes_despite_rate(now),
            last_resumed: None,
        }
    }

    /// Returns the next job. Once a limit lets no more jobs start, it returns only those that resume.
    pub(super) fn next(
        &mut self,
        transaction: &mut Transaction<'_>,
        ahead: usize,
    ) -> RuleResult<Option<JobRef>> {
        let is_limited = transaction.turn.is_blocked
            || self.resumes_despite_rate && transaction.starts_allowed(self.queue)? == 0;
        if is_limited {
            transaction.next_resumed(self.queue, self.fetch, &mut self.last_resumed, ahead)
        } else {
            self.next_listed(transaction, ahead)
        }
    }

    /// Advances the walk whose next job comes first. It rereads the index each time, because leasing the head
    /// of a lane makes the next job ready.
    fn next_listed(&mut self, transaction: &mut Transaction<'_>, ahead: usize) -> RuleResult<Option<JobRef>> {
        let heads = transaction.each(&mut self.walks, |transaction, walk| {
            Ok(walk.peek(transaction, ahead)?.map(|head| (walk, head)))
        })?;
        let first =
            heads.into_iter().flatten().min_by_key(|(_, (_, job))| (-i64::from(job.priority), job.order));
        Ok(first.map(|(walk, (key, job))| {
            walk.from = key.after();
            job
        }))
    }

    /// Requests the rows of `missed` and of up to `ahead` jobs in all, so that the fetch needs one read for them.
    pub(super) fn prefetch(&mut self, transaction: &mut Transaction<'_>, missed: JobRef, ahead: usize) {
        let mut jobs = vec![missed];
        while jobs.len() < ahead
            && let Ok(Some(next)) = self.next(transaction, ahead)
        {
            jobs.push(next);
        }
        let per_lane = ahead / jobs.len();
        for job in jobs {
            transaction.prefetch_lease(self.queue, job, per_lane);
        }
    }
}

impl Transaction<'_> {
    /// Requests what leasing a job will read, and the next `per_lane` jobs of its lane. The transaction records each row
    /// that is not cached, so the results can be ignored.
    fn prefetch_lease(&mut self, queue: &Arc<JobQueueRow>, candidate: JobRef, per_lane: usize) {
        let Ok(Some(job)) = self.load(queue, candidate) else { return };
        // Among this many fair lanes, a usual read-ahead would be evicted before its lane's next turn.
        let is_crowded = queue.fair && per_lane == 1;
        if is_crowded && job.lane().is_some_and(|lane| self.refs(&lane, None, 2).is_err()) {
            return;
        }
        let mut active = job.clone();
        active.delivery.state = DeliveryState::Leased;
        self.prefetch_save(&job, &active);
        self.prefetch_group_rate(&job);
        self.prefetch_gate(&job);
        _ = self.awaits_remnant(&job);
        let Some(lane) = job.lane().filter(|_| !job.is_fifo()) else { return };
        for follower in self.refs(&lane, Some(job.place()), per_lane).unwrap_or_default() {
            _ = self.load(queue, follower);
        }
    }
}

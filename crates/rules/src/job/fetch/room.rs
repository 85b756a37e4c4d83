//! The number of jobs that a queue may start now, given its pause, holds, limits and circuit breaker.

use crate::apply::RuleResult;
use crate::job::transaction::Transaction;
use crate::job::worker::stopping::Place;
use crate::job::{JobQueueRow, JobWhy};
use crate::queue::state::QueueState;

impl Transaction<'_> {
    /// Returns the most jobs that a fetch may lease. Sets `why` if only handlers that are still stopping leave no room.
    pub(super) fn room_in(&mut self, queue: &JobQueueRow, why: &mut Option<JobWhy>) -> RuleResult<u64> {
        let free = self.free_slots(queue);
        let stopping = || self.core.jobs.places.in_queue(queue.queue);
        let mut room = free.saturating_sub(stopping().count() as u64);
        if room == 0 && free > 0 {
            *why = stopping().next().map(Place::why);
        }
        // If jobs that resume are exempt from the rate limit, `Candidates` applies it to the others.
        if !queue.resumes_despite_rate(self.now) {
            room = room.min(self.starts_allowed(queue)?);
        }
        Ok(room.min(self.breaker_room(queue, None)?))
    }

    /// Returns what the queue's concurrency limit leaves, or 0 if the queue is paused or its named limit is held.
    fn free_slots(&self, queue: &JobQueueRow) -> u64 {
        if self.core.limit_hold(queue, self.now).is_some() {
            return 0;
        }
        let state = self.core.queues.get(&queue.queue);
        state.filter(|state| !self.core.is_paused(state)).map_or(0, QueueState::room)
    }
}

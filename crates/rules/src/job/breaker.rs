//! Circuit breakers, which hold a queue or one of its groups while its jobs keep failing with the same error.
//!
//! Invariant: while a breaker is open, no job that it covers uses a retry, unless its worker says that its failure is no outage.
//!
//! The state is in the queue's row, and changes in the commit that settles or leases a job. Probes, expiry and the end of
//! a recovery follow from the time, so [`Task::Breakers`] only has to wake the waiting workers.

mod outcomes;
mod probes;
mod row;
mod streak;

use serde::{Deserialize, Serialize};

pub(in crate::job) use probes::ProbedScopes;
pub use row::Breakers;
pub(crate) use streak::{Failure, Streak};

use crate::apply::RuleResult;
use crate::id::{MessageId, QueueNumber};
use crate::job::limits::NAME_BYTES_MAX;
use crate::job::request::check::{check_span, check_text};
use crate::job::transaction::Transaction;
use crate::job::{JobOutcome, JobQueueRow, Span};
use crate::outcome::Rejection;
use crate::queue::create::check_range;
use crate::queue::state::QueueState;
use crate::stamp::Stamp;
use crate::state::{Core, Task};
use crate::time::Timestamp;

const FAILURES_DEFAULT: u32 = 5;
const FAILURES_MAX: u32 = 100;
const OPEN_MAX: Span = Span::seconds(14 * 24 * 3600);

/// The settings of a queue's circuit breakers.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CircuitBreaker {
    /// The number of different jobs that open a breaker by failing alike. Range: 2 to 100. Default: 5.
    pub failures: u32,
    /// The time after which attempts count again. Range: 1 s to 14 days. Default: 1 hour.
    pub max_open: Span,
}

impl Default for CircuitBreaker {
    fn default() -> Self {
        Self { failures: FAILURES_DEFAULT, max_open: Span::seconds(3600) }
    }
}

impl CircuitBreaker {
    pub(in crate::job) fn check(self) -> Result<(), Rejection> {
        check_range("circuit_breaker.failures", self.failures, 2, FAILURES_MAX)?;
        check_span("circuit_breaker.max_open", Some(self.max_open), Span::seconds(1), OPEN_MAX)
    }
}

/// The state of a breaker that is not closed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BreakerState {
    /// Only probes start, and failures use no retry.
    Open,
    /// A probe has succeeded, and a growing number of jobs may be active.
    Recovering,
    /// It has reached `max_open`. Jobs run and use their retries, until one succeeds or none has failed for an hour.
    Expired,
}

impl BreakerState {
    /// Returns the state's name.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Open => "open",
            Self::Recovering => "recovering",
            Self::Expired => "expired",
        }
    }
}

/// A breaker that is not closed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BreakerView {
    /// Its group, or `None` if it covers the whole queue.
    pub group: Option<Box<str>>,
    /// Its state.
    pub state: BreakerState,
    /// The summary of its latest error, which is empty once that job is deleted.
    pub error: Box<str>,
    /// When it opened. A failure during its recovery does not change this.
    pub opened_at: Timestamp,
    /// The time from which the next probe can start, while it is open.
    pub next_probe_at: Option<Timestamp>,
}

impl Core {
    /// Closes a group's breaker, or all those of a queue.
    pub(in crate::job) fn close_breaker(
        &mut self,
        name: &str,
        group: Option<&str>,
        stamp: &Stamp,
    ) -> RuleResult<JobOutcome> {
        let mut row = JobQueueRow::clone(self.job_queue(name)?);
        check_text("group_id", group, NAME_BYTES_MAX)?;
        row.breakers.close(group);
        self.replace_job_queue(row, stamp)
    }

    pub(in crate::job) fn store_breakers(&mut self, queue: QueueNumber, breakers: Breakers) {
        if self.jobs.queues.get(&queue).is_some_and(|row| row.breakers != breakers) {
            self.edit_job_queue(queue, |row| row.breakers = breakers);
            self.tasks.add(Task::Breakers(queue));
        }
    }

    /// Runs [`Task::Breakers`].
    pub(crate) fn advance_breakers(&mut self, queue: QueueNumber, now: Timestamp) {
        let Some(row) = self.jobs.queues.get(&queue) else { return };
        if let Some(at) = row.breakers.next_change(now) {
            self.tasks.add_at(Task::Breakers(queue), at);
        }
        if row.breakers.has_lapsed(now) {
            self.edit_job_queue(queue, |row| row.breakers.remove_lapsed(now));
        }
        self.recheck_fetches(queue);
    }

    /// Removes a deleted job's error and step name from its queue's breakers, because they can quote the job's data.
    pub(crate) fn forget_breaker_error(&mut self, queue: QueueNumber, message: MessageId) {
        if self.jobs.queues.get(&queue).is_some_and(|row| row.breakers.quotes(message)) {
            self.edit_job_queue(queue, |row| row.breakers.forget_error(message));
        }
    }

    /// Counts a failure in a queue that has no breaker.
    pub(in crate::job) fn note_unguarded(&mut self, queue: QueueNumber, failure: &Failure) {
        let completed = self.queues.get(&queue).map_or(0, |state| state.counters.total_acked);
        let streak = self.jobs.unguarded.entry(queue).or_default();
        if streak.round != completed {
            *streak = Streak::new(None, completed);
        }
        streak.add(failure, FAILURES_DEFAULT);
    }

    /// Returns whether a queue has no breaker, and its latest failures would have opened one.
    pub(crate) fn suggests_breaker(&self, queue: &QueueState) -> bool {
        let is_outage =
            |streak: &Streak| streak.round == queue.counters.total_acked && streak.reaches(FAILURES_DEFAULT);
        self.jobs.unguarded.get(&queue.number()).is_some_and(is_outage)
            && self.jobs.queues.get(&queue.number()).is_some_and(|row| row.circuit_breaker.is_none())
    }

    pub(crate) fn has_open_breaker(&self, queue: QueueNumber, now: Timestamp) -> bool {
        let mut tripped = self.jobs.queues.get(&queue).into_iter().flat_map(|row| &row.breakers.tripped);
        tripped.any(|breaker| breaker.is_open(now))
    }
}

impl Transaction<'_> {
    fn breakers<'q>(&'q self, queue: &'q JobQueueRow) -> &'q Breakers {
        self.writes.breakers.get(&queue.queue).unwrap_or(&queue.breakers)
    }

    fn edit_breakers(&mut self, queue: &JobQueueRow) -> &mut Breakers {
        let breakers = self.writes.breakers.entry(queue.queue).or_insert_with(|| queue.breakers.clone());
        breakers.remove_lapsed(self.now);
        breakers
    }
}

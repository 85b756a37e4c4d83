//! Forms batches for the hosts that wait on a queue.
//!
//! A batch is due when enough messages are ready, or when the first has been visible for the consumer's batch
//! timeout. That time is stored with the message, so the wait spans lease calls and restarts.

use crate::app::state::Fate;
use crate::app::{AppOutcome, BatchMessage, BatchOutcome, BatchRow, Consumer, LeaseBatch, LeasedBatch};
use crate::apply::{RuleResult, Stop};
use crate::command::WaiterId;
use crate::id::{LeaseGeneration, QueueNumber};
use crate::job::Span;
use crate::job::request::check::check_span;
use crate::limits::WAIT_MAX;
use crate::outcome::{Outcome, Rejection};
use crate::planted;
use crate::queue::state::QueueState;
use crate::queue::waiters::Waiter;
use crate::stamp::{Stamp, mix};
use crate::state::Core;
use crate::time::Timestamp;
use crate::topic::Reading;

const PAUSED: &str = "the queue is paused";

impl Core {
    pub(super) fn begin_batch_lease(
        &mut self,
        id: WaiterId,
        lease: &LeaseBatch,
        stamp: &Stamp,
    ) -> RuleResult<Option<AppOutcome>> {
        check_span("wait", Some(lease.wait), Span::ZERO, WAIT_MAX.into())?;
        let current = self.app.current_for(lease.version);
        if lease.version != current {
            return Ok(Some(AppOutcome::Leased(current, None)));
        }
        let queue = self.existing(&lease.queue)?;
        self.refuse_job_queue(&lease.queue)?;
        if self.app.consumer_in(&lease.queue, current).is_none() {
            let wanted = "a queue that the app consumes";
            return Err(Rejection::Unsuited { name: lease.queue.clone(), wanted }.into());
        }
        self.join_fetches(id, queue, lease.wait, stamp)?;
        self.polled(queue, stamp.now);
        Ok(None)
    }

    pub(crate) fn serve_batches(&mut self, queue: QueueNumber, stamp: &Stamp) -> Result<(), Stop> {
        let waiting: Vec<_> = self.jobs.fetches_on(queue).collect();
        let mut is_deferred = false;
        for (id, deadline) in waiting {
            let lease = self.tasks.calls.get(&id).and_then(|(command, _)| command.batch_lease().cloned());
            let Some(lease) = lease else {
                self.jobs.end_fetch(queue, id);
                continue;
            };
            if self.number_of(&lease.queue) != Some(queue) {
                let rejection = Rejection::QueueNotFound { name: lease.queue };
                self.answer_fetch(queue, id, Outcome::Rejected(rejection));
                continue;
            }
            let current = self.app.current_for(lease.version);
            let consumer = self.app.consumer_in(&lease.queue, lease.version).cloned();
            let due = consumer.as_ref().filter(|consumer| self.is_batch_due(queue, consumer, stamp));
            let batch = due.and_then(|consumer| self.open_batch(queue, consumer, stamp));
            if consumer.is_some() && batch.is_none() {
                if deadline > stamp.now {
                    continue;
                }
                // Rows that are being read, or that were due in time, may still make a batch.
                if self.is_reading_ready(queue) || self.has_due_jobs(queue, deadline) {
                    is_deferred = true;
                    continue;
                }
            }
            self.polled(queue, stamp.now);
            self.end_reservation(queue, None);
            self.answer_fetch(queue, id, Outcome::App(AppOutcome::Leased(current, batch.map(Box::new))));
        }
        if is_deferred { Err(Stop::Watch) } else { Ok(()) }
    }

    fn is_reading_ready(&self, queue: QueueNumber) -> bool {
        self.queues.get(&queue).is_some_and(|queue| !queue.ready.is_complete() && !queue.ready.wants_scan())
    }

    /// Returns when the first ready message became visible, if it is cached.
    pub(super) fn first_visible_at(&self, queue: &QueueState) -> Option<Timestamp> {
        Some(self.rows.live(queue.ready.first()?.sequence)?.due_at)
    }

    /// Returns when the next batch is due, if any message is ready.
    pub(super) fn batch_due_at(&self, queue: &QueueState, consumer: &Consumer) -> Option<Timestamp> {
        let since = self.first_visible_at(queue)?;
        let is_full = queue.counters.ready >= consumer.max_batch_size.into();
        Some(if is_full { since } else { since.plus(consumer.max_batch_timeout.duration()) })
    }

    /// Returns the number of messages in the batches that may still start, if an app consumes the queue.
    pub(crate) fn batch_room(&self, queue: &QueueState) -> Option<u64> {
        let consumer = self.app.consumer(&queue.row.name)?;
        // The batches of a host that crashed are closed only when another asks for one.
        let open =
            if queue.counters.leased > 0 { self.app.open_batches(queue.number()).count() as u64 } else { 0 };
        Some(u64::from(consumer.max_concurrency).saturating_sub(open) * u64::from(consumer.max_batch_size))
    }

    pub(super) fn is_at_concurrency(&self, queue: QueueNumber, consumer: &Consumer) -> bool {
        self.app.open_batches(queue).count() >= consumer.max_concurrency as usize
    }

    /// Returns whether a host can lease a batch now. If only the batch timeout is pending, schedules a
    /// wake-up for it.
    pub(crate) fn is_batch_due(&mut self, number: QueueNumber, consumer: &Consumer, stamp: &Stamp) -> bool {
        if self.is_server_paused() {
            return false;
        }
        self.run_due(number, stamp);
        self.close_orphaned_batches(number);
        self.refill_ready(number);
        let Some(queue) = self.queues.get(&number) else { return false };
        let Some(due_at) = self.batch_due_at(queue, consumer) else { return false };
        if due_at > stamp.now && !planted!(BatchLeavesEarly) {
            self.jobs.deadlines.insert((due_at, number, WaiterId(0)));
            return false;
        }
        if queue.row.paused_at.is_some() {
            self.record_pause(number, consumer, stamp.now);
            return false;
        }
        let is_short = (queue.ready.len() as u64) < queue.counters.ready.min(consumer.max_batch_size.into());
        let is_busy = self.is_at_concurrency(number, consumer) && !planted!(BatchConcurrencyIgnored);
        !(is_busy || queue.room() == 0 || is_short && self.is_reading_ready(number))
    }

    fn open_batch(&mut self, queue: QueueNumber, consumer: &Consumer, stamp: &Stamp) -> Option<LeasedBatch> {
        let wanted = Waiter {
            max_messages: consumer.max_batch_size,
            min_messages: 1,
            visibility_timeout: Some(consumer.lease()),
            fills_for: std::time::Duration::ZERO,
            asked_at: stamp.now,
            deadline: stamp.now,
            reading: Reading::default(),
        };
        let grants = self.try_grant(queue, &wanted, stamp);
        self.refill_ready(queue);
        let first = grants.first()?;
        let key = self.add_batch(BatchRow {
            queue,
            version: self.version_of(consumer),
            generation: LeaseGeneration(mix(first.generation.0 ^ mix(first.delivery.0)) >> 1),
            started_at: stamp.now,
            delivered: u32::try_from(grants.len()).unwrap_or(u32::MAX),
            messages: grants.iter().map(|grant| grant.delivery).collect(),
            ..BatchRow::default()
        });
        let rows = grants.iter().filter_map(|grant| self.rows.live(grant.delivery));
        Some(LeasedBatch {
            view: self.batch_view(self.app.batches.get(&key)?),
            timeout: consumer.handler_timeout(),
            messages: rows.map(|row| BatchMessage { delivery: row.clone(), content: None }).collect(),
        })
    }

    fn version_of(&self, consumer: &Consumer) -> u64 {
        self.app.consumed_by.get(&consumer.queue).map_or(0, |row| row.number)
    }

    /// Records, once, that a batch was due while the queue was paused.
    fn record_pause(&mut self, queue: QueueNumber, consumer: &Consumer, now: Timestamp) {
        if self.app.batches_of(queue).next().is_none_or(|last| last.delivered > 0) {
            self.add_batch(BatchRow {
                queue,
                version: self.version_of(consumer),
                started_at: now,
                ended_at: Some(now),
                outcome: Some(BatchOutcome::Skipped),
                reason: Some(PAUSED.into()),
                ..BatchRow::default()
            });
        }
    }

    /// Closes batches whose leases are gone, as after an import, so that they cannot hold the concurrency forever.
    fn close_orphaned_batches(&mut self, queue: QueueNumber) {
        if self.queues.get(&queue).is_some_and(|queue| queue.counters.leased == 0) {
            let held: Vec<_> = self.app.open_batches(queue).flat_map(BatchRow::held).collect();
            held.into_iter().for_each(|sequence| self.release_from_batch(sequence, Fate::Retried));
        }
    }
}

//! The active jobs that were cancelled recently, which watches report to their workers.
//!
//! A watch names the last one that its worker has seen, so a lost response loses none. They are kept in memory only.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included};

use crate::id::{LeaseGeneration, QueueNumber};
use crate::job::JobId;
use crate::job::limits::JOBS_MAX;
use crate::job::transaction::{Job, Tally, Transaction};
use crate::job::worker::{MISSING_KEPT_FOR, WorkerId};
use crate::state::Core;

/// The most cancellations that are kept. The oldest are forgotten first.
const KEPT_MAX: usize = 100_000;

/// A job that was cancelled while a worker held it.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Cancellation {
    /// Its position among the environment's cancellations. It counts from the time in microseconds, so that it also
    /// increases across restarts.
    pub number: u64,
    /// The job's queue.
    pub queue: Box<str>,
    /// The job.
    pub id: JobId,
    /// The lease that ended.
    pub generation: LeaseGeneration,
}

#[derive(Debug, Default)]
pub(crate) struct Cancellations {
    by_worker: BTreeMap<(WorkerId, u64), Cancellation>,
    by_number: BTreeMap<u64, WorkerId>,
}

impl Transaction<'_> {
    /// Reports the cancellation of a job to the worker that holds it, if one does.
    pub(crate) fn notify_holder(&mut self, job: &Job) {
        if let Some(worker) = self.core.jobs.holders.worker_of(job.delivery.sequence) {
            self.tally(
                job.queue.queue,
                Tally::Cancelled(worker.id, job.row.id, job.delivery.lease_generation),
            );
        }
    }
}

impl Core {
    pub(crate) fn note_cancelled(
        &mut self,
        worker: WorkerId,
        queue: QueueNumber,
        id: JobId,
        generation: LeaseGeneration,
    ) {
        let (queue, now) = (self.name_of(queue), self.environment.stamp.as_millis().unsigned_abs() * 1_000);
        let Cancellations { by_worker, by_number } = &mut self.jobs.cancellations;
        let number = by_number.last_key_value().map_or(now, |(last, _)| now.max(last + 1));
        by_number.insert(number, worker);
        by_worker.insert((worker, number), Cancellation { number, queue, id, generation });
        while let Some((&oldest, &holder)) = by_number.first_key_value()
            && (by_number.len() > KEPT_MAX || u128::from(number - oldest) > MISSING_KEPT_FOR.as_micros())
        {
            by_number.remove(&oldest);
            by_worker.remove(&(holder, oldest));
        }
        self.interrupt_for_cancellations(worker);
    }

    /// Ends a worker's watch with this batch if it has a cancellation to report.
    pub(super) fn interrupt_for_cancellations(&mut self, worker: WorkerId) {
        if self.unseen_cancellations(worker).next().is_some() {
            self.jobs.roster.interrupt(worker);
        }
    }

    /// Iterates over the cancellations that a worker's open watch has to report.
    pub(super) fn unseen_cancellations(&self, worker: WorkerId) -> impl Iterator<Item = &Cancellation> {
        let call = self.jobs.roster.call_of(worker).and_then(|call| self.tasks.calls.get(&call));
        let after = call.and_then(|(command, _)| command.watch()?.cancellations_after).unwrap_or(u64::MAX);
        let range = (Excluded((worker, after)), Included((worker, u64::MAX)));
        self.jobs.cancellations.by_worker.range(range).map(|(_, own)| own).take(JOBS_MAX)
    }
}

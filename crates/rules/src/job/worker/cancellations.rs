//! The active jobs that other clients have recently taken from their workers, which watches report as cancellations.
//!
//! A watch names the last one that its worker has seen, so a lost response loses none. They are kept in memory only.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included};
use std::sync::Arc;

use serde::Serialize;

use crate::id::{LeaseGeneration, QueueNumber};
use crate::job::limits::JOBS_MAX;
use crate::job::transaction::{Job, Tally, Transaction};
use crate::job::worker::{MISSING_KEPT_FOR, WorkerId};
use crate::job::{JobAction, JobId};
use crate::state::Core;

/// The most cancellations that are kept. The oldest are forgotten first.
const KEPT_MAX: usize = 100_000;

/// What another client did to a running job.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum AbortReason {
    /// It cancelled the job.
    Cancelled,
    /// It deleted or purged the job, or deleted its queue.
    Deleted,
    /// It failed the attempt.
    Failed,
    /// It returned the job to its queue.
    Released,
}

impl AbortReason {
    /// Returns `None` for an action that lets the handler run on. A handler may complete its own job by ID, and continue.
    pub(crate) fn of(action: JobAction) -> Option<Self> {
        match action {
            JobAction::Cancel => Some(Self::Cancelled),
            JobAction::Delete => Some(Self::Deleted),
            JobAction::Fail | JobAction::FailTerminal => Some(Self::Failed),
            JobAction::Release => Some(Self::Released),
            _ => None,
        }
    }
}

/// A lease that another client ended while a worker held it.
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
    /// How it ended.
    pub reason: AbortReason,
}

#[derive(Debug, Default)]
pub(crate) struct Cancellations {
    by_worker: BTreeMap<(WorkerId, u64), Cancellation>,
    by_number: BTreeMap<u64, WorkerId>,
}

impl Transaction<'_> {
    /// Reports the end of an active job's lease to its worker, if that identified itself.
    pub(crate) fn abort_handler(&mut self, job: &Job, reason: AbortReason) {
        if let Some(worker) = self.core.jobs.holders.worker_of(job.delivery.sequence) {
            let row = Arc::clone(&job.row);
            let generation = job.delivery.lease_generation;
            self.tally(job.queue.queue, Tally::Aborted(worker.clone(), row, generation, reason));
        }
    }
}

impl Core {
    /// Returns the number of the cancellation.
    pub(crate) fn note_cancelled(
        &mut self,
        worker: WorkerId,
        queue: QueueNumber,
        id: JobId,
        generation: LeaseGeneration,
        reason: AbortReason,
    ) -> u64 {
        let queue = self.name_of(queue);
        let now = self.environment.stamp.as_millis().unsigned_abs() * 1_000;
        let Cancellations { by_worker, by_number } = &mut self.jobs.cancellations;
        let number = by_number.last_key_value().map_or(now, |(last, _)| now.max(last + 1));
        by_number.insert(number, worker);
        by_worker.insert((worker, number), Cancellation { number, queue, id, generation, reason });
        while let Some((&oldest, &holder)) = by_number.first_key_value()
            && (by_number.len() > KEPT_MAX || u128::from(number - oldest) > MISSING_KEPT_FOR.as_micros())
        {
            by_number.remove(&oldest);
            by_worker.remove(&(holder, oldest));
        }
        self.interrupt_for_cancellations(worker);
        number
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

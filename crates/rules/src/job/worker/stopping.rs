//! The places of aborted jobs whose handlers may still be running.
//!
//! Such a job has given up its key and its slots in the store, so that sends are accepted. Fetches treat them as taken
//! until its worker reports that the handler has ended. This is kept in memory only.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::id::QueueNumber;
use crate::job::transaction::Job;
use crate::job::worker::{STOPPING_MAX, Watch, Worker, WorkerId};
use crate::job::{JobGroup, JobRow, JobWhy, Policy};
use crate::state::{Core, Task};
use crate::time::Timestamp;

/// How often places are checked for a timeout or a missing worker.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Place {
    worker: Arc<Worker>,
    job: Arc<JobRow>,
    since: Timestamp,
}

impl Place {
    /// Returns whether a job must wait for it, as the same job or by its key.
    pub(crate) fn excludes(&self, job: &Job) -> bool {
        let runs_one_per_key = !matches!(job.queue.policy, Policy::Standard | Policy::Short);
        self.job.id == job.row.id || runs_one_per_key && self.job.key == job.row.key
    }

    pub(crate) fn is_in(&self, group: &JobGroup) -> bool {
        self.job.group.as_ref().is_some_and(|own| own.id == group.id)
    }

    pub(crate) fn why(&self) -> JobWhy {
        JobWhy::Stopping(self.worker.name(), self.job.id)
    }
}

/// By queue and by the number of the cancellation.
#[derive(Debug, Default)]
pub(crate) struct Places(BTreeMap<(QueueNumber, u64), Place>);

impl Places {
    pub(crate) fn in_queue(&self, queue: QueueNumber) -> impl Iterator<Item = &Place> {
        self.0.range((queue, 0)..=(queue, u64::MAX)).map(|(_, place)| place)
    }
}

impl Core {
    /// Keeps the place of an aborted job, if its worker will hear of that.
    pub(crate) fn keep_place(&mut self, worker: WorkerId, queue: QueueNumber, number: u64, job: Arc<JobRow>) {
        let (roster, now) = (&self.jobs.roster, self.environment.stamp);
        let member = roster.get(worker).filter(|own| own.hears_cancellations && now < own.missing_at);
        let Some(member) = member.filter(|_| roster.watches(worker, queue)) else { return };
        self.jobs
            .places
            .0
            .insert((queue, number), Place { worker: Arc::clone(&member.worker), job, since: now });
        self.tasks.add_at(Task::Stopping, now.plus(CHECK_INTERVAL));
    }

    /// Frees the places of the cancellations that a worker has seen, unless it lists their handlers as still running.
    pub(super) fn free_stopped_places(&mut self, watch: &Watch) {
        self.free_places(|core, (queue, number), place| {
            let is_unseen = watch.cancellations_after.is_some_and(|seen| seen < number);
            let mut watched = watch.queues.iter().filter(|own| core.number_of(&own.queue) == Some(queue));
            place.worker.id == watch.worker.id
                && !watched.any(|own| is_unseen || own.stopping.contains(&place.job.id))
        });
    }

    /// Frees the places whose workers are missing or have taken too long.
    pub(crate) fn free_overdue_places(&mut self, now: Timestamp) {
        self.free_places(|core, _, place| {
            now.since(place.since) >= STOPPING_MAX
                || core.jobs.roster.get(place.worker.id).is_none_or(|member| member.missing_at <= now)
        });
        if !self.jobs.places.0.is_empty() {
            self.tasks.add_at(Task::Stopping, now.plus(CHECK_INTERVAL));
        }
    }

    fn free_places(&mut self, is_free: impl Fn(&Self, (QueueNumber, u64), &Place) -> bool) {
        let freed = self.jobs.places.0.iter().filter(|(key, place)| is_free(self, **key, place));
        for key @ (queue, _) in freed.map(|(key, _)| *key).collect::<Vec<_>>() {
            self.jobs.places.0.remove(&key);
            self.recheck_fetches(queue);
        }
    }
}

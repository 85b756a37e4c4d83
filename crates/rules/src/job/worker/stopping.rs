//! The places of aborted jobs whose handlers may still be running.
//!
//! Such a job has given up its key and its slots in the store, so that sends are accepted. Fetches treat them as taken
//! until its worker reports that the handler has ended. This is kept in memory only.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::id::QueueNumber;
use crate::job::transaction::Job;
use crate::job::worker::remnants::Cause;
use crate::job::worker::{RENEWAL_TIMEOUT, STOPPING_MAX, Watch, Worker, WorkerId};
use crate::job::{JobGroup, JobRow, JobWhy, Policy};
use crate::state::{Core, Task};
use crate::time::Timestamp;

/// How often places are checked for a timeout or a missing worker.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Place {
    worker: Worker,
    job: Arc<JobRow>,
    since: Timestamp,
}

impl Place {
    /// Returns whether a job must wait for it, as the same job or by its key.
    pub(crate) fn excludes(&self, job: &Job) -> bool {
        let runs_one_per_key = !matches!(job.queue.policy, Policy::Standard | Policy::Short)
            || self.job.debounced && job.row.debounced;
        self.job.id == job.row.id || runs_one_per_key && self.job.key == job.row.key
    }

    pub(crate) fn is_in(&self, group: &JobGroup) -> bool {
        self.job.group.as_ref().is_some_and(|kept| kept.id == group.id)
    }

    pub(crate) fn why(&self) -> JobWhy {
        JobWhy::Stopping(self.worker.name(), self.job.id)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Places {
    /// By queue and by the number of the cancellation.
    kept: BTreeMap<(QueueNumber, u64), Place>,
    /// The workers that have fetched from a queue without watching it, and when they first and last did.
    newcomers: BTreeMap<(QueueNumber, WorkerId), (Timestamp, Timestamp)>,
}

impl Places {
    pub(crate) fn in_queue(&self, queue: QueueNumber) -> impl Iterator<Item = &Place> {
        self.kept.range((queue, 0)..=(queue, u64::MAX)).map(|(_, place)| place)
    }

    /// Notes that a worker is about to watch a queue, so that a job which is aborted meanwhile keeps its place too.
    pub(crate) fn expect_watch(&mut self, queue: QueueNumber, worker: WorkerId, now: Timestamp) {
        self.newcomers.retain(|_, (_, last)| now.since(*last) < STOPPING_MAX);
        self.newcomers.entry((queue, worker)).or_insert((now, now)).1 = now;
    }
}

impl Core {
    /// Keeps the place of an aborted job, if its worker will hear of that.
    pub(crate) fn keep_place(&mut self, worker: Worker, queue: QueueNumber, number: u64, job: Arc<JobRow>) {
        let now = self.environment.stamp;
        if self.hears_cancellations(worker.id, queue, now) {
            let place = Place { worker, job, since: now };
            self.begin_remnant(Cause::Aborted(queue, number), (queue, place.job.id), Some(place.why()));
            self.jobs.places.kept.insert((queue, number), place);
            self.tasks.add_at(Task::Stopping, now.plus(CHECK_INTERVAL));
        }
    }

    pub(super) fn hears_cancellations(&self, worker: WorkerId, queue: QueueNumber, now: Timestamp) -> bool {
        let roster = &self.jobs.roster;
        if roster.watches(worker, queue) {
            roster.get(worker).is_some_and(|entry| entry.hears_cancellations && now < entry.missing_at)
        } else {
            let fetched = self.jobs.places.newcomers.get(&(queue, worker));
            fetched.is_some_and(|(first, _)| now.since(*first) < RENEWAL_TIMEOUT)
        }
    }

    /// Frees the places of the cancellations that a worker has seen, unless it lists their handlers as still running. Call
    /// it once the watch is in the roster.
    pub(super) fn free_stopped_places(&mut self, watch: &Watch, now: Timestamp) {
        let worker = watch.worker.id;
        let roster = &self.jobs.roster;
        let has_left = watch.queues.is_empty();
        self.jobs
            .places
            .newcomers
            .retain(|(queue, id), _| *id != worker || !(has_left || roster.watches(worker, *queue)));
        self.free_places(|core, (queue, number), place| {
            let is_seen = watch.cancellations_after.is_some_and(|seen| seen >= number);
            let mut watched = watch.queues.iter().filter(|entry| core.number_of(&entry.queue) == Some(queue));
            place.worker.id == worker
                && (!core.hears_cancellations(worker, queue, now)
                    || is_seen && !watched.any(|entry| entry.stopping.contains(&place.job.id)))
        });
        self.note_listed_handlers(watch, now);
    }

    /// Frees the places, and ends the remnants, whose workers are missing or have taken too long.
    pub(crate) fn free_overdue_places(&mut self, now: Timestamp) {
        self.free_places(|core, (queue, _), place| {
            now.since(place.since) >= STOPPING_MAX || !core.hears_cancellations(place.worker.id, queue, now)
        });
        self.end_overdue_remnants(now);
        if !self.jobs.places.kept.is_empty() || !self.jobs.remnants.is_empty() {
            self.tasks.add_at(Task::Stopping, now.plus(CHECK_INTERVAL));
        }
    }

    fn free_places(&mut self, is_free: impl Fn(&Self, (QueueNumber, u64), &Place) -> bool) {
        let freed = self.jobs.places.kept.iter().filter(|(key, place)| is_free(self, **key, place));
        for key @ (queue, number) in freed.map(|(key, _)| *key).collect::<Vec<_>>() {
            if let Some(place) = self.jobs.places.kept.remove(&key) {
                self.offer_kept_place(queue, place.job.group.as_ref());
            }
            self.end_remnant(Cause::Aborted(queue, number));
            self.recheck_fetches(queue);
        }
    }
}

//! The writer threads. Each slot queues its own jobs, and any free thread takes the next slot that has some.
//!
//! Invariant: a slot is in the channel or with one thread, never both, so its commits reach the store in order.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, Sender, unbounded};

use super::lock;
use super::pools::{WriteJob, start};
use super::slot::Slot;

/// The jobs of one slot.
#[derive(Default)]
pub(crate) struct WriteQueue {
    jobs: VecDeque<WriteJob>,
    /// Whether the slot is in the channel or with a thread.
    is_scheduled: bool,
}

/// The threads exit when this is dropped.
pub(crate) struct Writers {
    slots: Sender<Arc<Slot>>,
    busy: Vec<Arc<Mutex<Busy>>>,
}

/// The time that one thread has spent on jobs.
#[derive(Default)]
struct Busy {
    finished: Duration,
    since: Option<Instant>,
}

impl Busy {
    fn total(&self) -> Duration {
        self.finished + self.since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    fn begin(&mut self) {
        self.since = Some(Instant::now());
    }

    fn end(&mut self) {
        self.finished = self.total();
        self.since = None;
    }
}

impl Writers {
    pub(super) fn spawn(threads: usize) -> Self {
        let (slots, waiting) = unbounded();
        let busy: Vec<Arc<Mutex<Busy>>> = (0..threads.max(1)).map(|_| Arc::default()).collect();
        for own in busy.iter().map(Arc::clone) {
            let waiting = waiting.clone();
            start("writer", move || {
                for slot in &waiting {
                    lock(&own).begin();
                    write_jobs(&slot, &waiting);
                    lock(&own).end();
                }
            });
        }
        Self { slots, busy }
    }

    pub(super) fn queue(&self, job: WriteJob) {
        let slot = Arc::clone(&job.slot);
        let mut queue = lock(&slot.writes);
        queue.jobs.push_back(job);
        let was_scheduled = std::mem::replace(&mut queue.is_scheduled, true);
        drop(queue);
        if !was_scheduled {
            self.schedule(slot);
        }
    }

    fn schedule(&self, slot: Arc<Slot>) {
        // The threads live as long as the sender: the channel cannot be closed.
        let _ = self.slots.send(slot);
    }

    pub(crate) fn busy_times(&self) -> Vec<Duration> {
        self.busy.iter().map(|busy| lock(busy).total()).collect()
    }

    /// Returns each thread's share of the queued jobs.
    pub(super) fn backlogs(&self, slots: &[Arc<Slot>]) -> Vec<u64> {
        let jobs: usize = slots.iter().map(|slot| lock(&slot.writes).jobs.len()).sum();
        let threads = self.busy.len();
        (0..threads).map(|thread| jobs.saturating_sub(thread).div_ceil(threads) as u64).collect()
    }
}

impl WriteQueue {
    pub(super) fn is_scheduled(&self) -> bool {
        self.is_scheduled
    }

    /// Ends the slot's time with the writers, unless it has more jobs.
    fn stays_scheduled(&mut self) -> bool {
        self.is_scheduled = !self.jobs.is_empty();
        self.is_scheduled
    }

    fn next(&mut self) -> Option<WriteJob> {
        if self.stays_scheduled() { self.jobs.pop_front() } else { None }
    }
}

/// Runs a slot's jobs until it has no more, or another slot waits for a thread.
fn write_jobs(slot: &Arc<Slot>, waiting: &Receiver<Arc<Slot>>) {
    loop {
        let Some(job) = lock(&slot.writes).next() else { return };
        slot.write_kept();
        job.run();
        let is_needed = !waiting.is_empty();
        // If another commit is waiting, leave the turn to an apply thread.
        if is_needed && let Some(shared) = slot.shared.upgrade() {
            if lock(&slot.writes).stays_scheduled() {
                shared.writers.schedule(Arc::clone(slot));
            }
            return slot.queue();
        }
        let has_more = !lock(&slot.writes).jobs.is_empty();
        if has_more { slot.queue() } else { slot.run_here() }
    }
}

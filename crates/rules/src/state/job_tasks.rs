//! The queue of job work. A task that needs rows waits here for its read and then runs again from the start.

use std::collections::{BTreeMap, VecDeque};

use crate::change::RowKey;
use crate::command::WaiterId;
use crate::id::QueueNumber;

/// A unit of job work. Each is queued at most once.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Task {
    /// A client's command.
    Call(WaiterId),
    /// A queue's stored request to cancel its queued jobs.
    Cancel(QueueNumber),
    /// A queue's expired leases and due jobs.
    Due(QueueNumber),
    /// Jobs whose retention has ended.
    Expire,
    /// Changes to histories that wait for a read.
    History,
    /// A page of the SQL intake. The engine runs it; it is here only for its pin.
    Intake,
    /// Leases of messages whose stored content is damaged.
    Quarantine,
    /// Periodic statistics.
    Sample,
    /// Due schedules.
    Schedules,
    /// A queue's waiting fetches.
    Serve(QueueNumber),
    /// The entries of deleted queues.
    Sweep,
    /// Leases that never reached their client.
    Undo,
    /// The workers that watch a queue.
    Wake(QueueNumber),
}

/// The positions in the caches of entries and deliveries from which nothing may be evicted.
pub(crate) type Pin = (u64, u64);

#[derive(Debug, Default)]
pub(crate) struct Tasks {
    /// Every unfinished task, with its pin once it has waited for a read.
    pending: BTreeMap<Task, Option<Pin>>,
    runnable: VecDeque<Task>,
    /// Tasks that continue in the next batch.
    yielded: Vec<Task>,
    /// Tasks that wait for other work, and are checked again after each batch's tasks.
    watching: Vec<Task>,
    /// The rows that this batch's tasks need.
    wanted: Vec<RowKey>,
    /// The tasks that wait for each read. The entry for `next_read` is this batch's.
    reading: BTreeMap<u64, Vec<Task>>,
    next_read: u64,
}

impl Tasks {
    pub(crate) fn add(&mut self, task: Task) {
        if !self.has(task) {
            self.pending.insert(task, None);
            self.runnable.push_back(task);
        }
    }

    pub(crate) fn has(&self, task: Task) -> bool {
        self.pending.contains_key(&task)
    }

    pub(crate) fn any(&self, wanted: impl Fn(Task) -> bool) -> bool {
        self.pending.keys().copied().any(wanted)
    }

    pub(crate) fn has_runnable(&self) -> bool {
        !self.runnable.is_empty() || !self.yielded.is_empty()
    }

    pub(crate) fn next(&mut self) -> Option<Task> {
        self.runnable.pop_front()
    }

    pub(crate) fn finish(&mut self, task: Task) {
        self.pending.remove(&task);
    }

    pub(crate) fn yield_to_next_batch(&mut self, task: Task) {
        self.unpin(task);
        self.yielded.push(task);
    }

    pub(crate) fn watch(&mut self, task: Task) {
        self.unpin(task);
        self.watching.push(task);
    }

    pub(crate) fn resume_yielded(&mut self) {
        self.runnable.extend(self.yielded.drain(..));
    }

    pub(crate) fn resume_watching(&mut self) {
        self.runnable.extend(self.watching.drain(..));
    }

    /// Keeps a task's first pin until it makes progress.
    pub(crate) fn pin(&mut self, task: Task, pin: Pin) {
        self.pending.entry(task).or_default().get_or_insert(pin);
    }

    pub(crate) fn unpin(&mut self, task: Task) {
        self.pending.entry(task).and_modify(|pin| *pin = None);
    }

    pub(crate) fn oldest_pin(&self) -> Pin {
        self.pending
            .values()
            .flatten()
            .fold((u64::MAX, u64::MAX), |all, own| (all.0.min(own.0), all.1.min(own.1)))
    }

    pub(crate) fn wait_for(&mut self, task: Task, rows: Vec<RowKey>) {
        self.wanted.extend(rows);
        self.reading.entry(self.next_read).or_default().push(task);
    }

    pub(crate) fn take_read(&mut self) -> Option<(u64, Vec<RowKey>)> {
        let mut rows = std::mem::take(&mut self.wanted);
        if rows.is_empty() {
            return None;
        }
        rows.sort_unstable();
        rows.dedup();
        self.next_read += 1;
        Some((self.next_read - 1, rows))
    }

    pub(crate) fn read_finished(&mut self, read: u64) {
        self.runnable.extend(self.reading.remove(&read).unwrap_or_default());
    }
}

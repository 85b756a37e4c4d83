//! The scope from which workers derive the idempotency keys of a job's steps. Only discarding all steps or correcting the
//! payload changes it.
//!
//! It names the job's first queue, because an ID is unique only there. That of a job from version 0.4 does not. A position
//! in the queue's row tells the two apart, so a job stores nothing for its scope until it is copied.

use crate::id::QueueNumber;
use crate::job::transaction::{Job, Tally, Transaction};
use crate::job::{JobState, JobView};
use crate::state::Core;

impl Job {
    pub(in crate::job) fn is_scoped_by_queue(&self) -> bool {
        self.queue.scoped_from.is_some_and(|first| first <= self.delivery.entered)
    }

    /// Gives every step that has yet to run a new key.
    pub(super) fn renew_scope(&mut self) {
        let journal = self.journal_mut();
        journal.resets = journal.resets.saturating_add(1);
    }
}

impl JobView {
    /// Returns its scope, given the name of its queue. Returns `None` if that is its ID, or if nothing can use it yet.
    #[must_use]
    pub fn step_scope(&self, queue: &str) -> Option<String> {
        let row = &self.row;
        let resets = row.journal.as_ref().map_or(0, |journal| journal.resets);
        let (queue, id) = match row.root.filter(|_| row.source.is_none()) {
            Some(root) => (row.root_queue.as_deref(), root),
            None if row.journal.is_none() && self.state() != JobState::Active => return None,
            None if self.is_scoped_by_queue => (Some(queue), row.id),
            None if resets == 0 => return None,
            None => (None, row.id),
        };
        let first = queue.map_or_else(|| id.to_string(), |queue| format!("{queue}:{id}"));
        Some(if resets == 0 { first } else { format!("{first}.{resets}") })
    }
}

impl Transaction<'_> {
    /// Makes `job` the first in the chain of its copy.
    pub(in crate::job) fn set_root(&self, job: &Job, copy: &mut Job) {
        let row = copy.edit();
        row.root = Some(job.row.id);
        row.root_queue = job.is_scoped_by_queue().then(|| self.core.name_of(job.queue.queue));
    }
}

impl Core {
    /// Marks the end of the jobs from version 0.4 in each queue that gets its first newer one. Call it before the
    /// environment's sequence advances.
    pub(in crate::job) fn begin_scopes(&mut self, tallies: &[(QueueNumber, Tally)]) {
        let first = self.environment.next_sequence;
        for (queue, _) in tallies.iter().filter(|(_, tally)| matches!(tally, Tally::Sent)) {
            if self.jobs.queues.get(queue).is_some_and(|row| row.scoped_from.is_none()) {
                self.edit_job_queue(*queue, |row| row.scoped_from = Some(first));
            }
        }
    }
}

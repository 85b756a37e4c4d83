//! Replaces a queue's policies and annotations.
//!
//! Updates are not retroactive (docs/decisions/0006), so they never disrupt work in progress. Leases keep
//! their deadlines even if a limit is lowered, and messages keep their position and expiry. No delivery row
//! or window changes, though a raised limit may unblock waiting requests.
//!
//! Validation order: name, annotations, spec, existence, etag, dead-letter queue if changed. If the queue has
//! to be created, the checks in `create_queue.rs` apply.

use crate::apply::Stop;
use crate::id::QueueNumber;
use crate::limits;
use crate::outcome::{Outcome, Rejection};
use crate::queue::create::{check_queue, check_range, check_spec};
use crate::queue::spec::QueueSpec;
use crate::queue::{CreateQueue, QueueRow, QueueView, UpdateQueue, etag};
use crate::stamp::Stamp;
use crate::state::Core;
use crate::topic::Start;

impl Core {
    pub(crate) fn update_queue(&mut self, update: &UpdateQueue, stamp: &Stamp) -> Result<Outcome, Stop> {
        match self.queue_named(&update.name).filter(|queue| self.jobs.is_job_queue(queue.number())) {
            Some(queue) => check_job_queue_update(&queue.row, update)?,
            None => check_queue(&update.name, &update.annotations, &update.spec)?,
        }
        let Some(number) = self.number_of(&update.name) else { return self.update_missing(update, stamp) };
        let Some(current) = self.view_of(number, stamp) else { return self.update_missing(update, stamp) };
        let etag = etag(&current.queue);
        if update.etag.as_ref().is_some_and(|given| **given != *etag) {
            return Err(Rejection::EtagMismatch { current: etag }.into());
        }
        // The spec may keep naming a deleted dead-letter queue, so that other policies can still be changed.
        if current.queue.spec.at_limit != update.spec.at_limit {
            self.check_dead_letter_queue(&update.name, &update.spec)?;
        }
        let spec = self.policies_of(current.queue.role, &update.spec);
        let Some(row) = updated(&current.queue, spec, &update.annotations, stamp) else {
            return Ok(Outcome::Queue(Box::new(current)));
        };
        if update.validate_only {
            return Ok(Outcome::Queue(Box::new(QueueView { queue: row, ..current })));
        }
        self.put_queue(number, row);
        self.view(number, stamp)
    }

    fn update_missing(&mut self, update: &UpdateQueue, stamp: &Stamp) -> Result<Outcome, Stop> {
        // An etag refers to an existing queue, so it cannot match a newly created one.
        if !update.allow_missing || update.etag.is_some() {
            return Err(Rejection::QueueNotFound { name: update.name.clone() }.into());
        }
        let create = CreateQueue {
            name: update.name.clone(),
            start: Start::default(),
            spec: update.spec.clone(),
            annotations: update.annotations.clone(),
            validate_only: update.validate_only,
        };
        self.create_queue(&create, stamp)
    }

    pub(crate) fn put_queue(&mut self, number: QueueNumber, row: QueueRow) {
        if let Some(queue) = self.queue_mut(number) {
            queue.row = row;
        }
        for part in self.followers(number) {
            self.follow(part);
        }
        self.touch_queue(number);
        self.batch.queues_to_serve.push(number);
    }
}

/// Checks that only the concurrency limits of a job queue change. Jobs have their own settings for the rest.
fn check_job_queue_update(row: &QueueRow, update: &UpdateQueue) -> Result<(), Rejection> {
    let QueueSpec { concurrency_max, leased_max, .. } = update.spec;
    if update.spec != (QueueSpec { concurrency_max, leased_max, ..row.spec.clone() }) {
        let wanted = "a plain queue (of this spec, a job queue has only concurrency_max and leased_max)";
        return Err(Rejection::Unsuited { name: update.name.clone(), wanted });
    }
    check_range("annotations", update.annotations.len(), 0, limits::ANNOTATIONS_BYTES_MAX)?;
    check_spec(&update.spec, limits::RETENTION_MAX)
}

/// Returns the updated row, or `None` if nothing changes.
pub(crate) fn updated(row: &QueueRow, spec: QueueSpec, annotations: &str, stamp: &Stamp) -> Option<QueueRow> {
    let same_spec = row.spec == spec;
    if same_spec && *row.annotations == *annotations {
        return None;
    }
    Some(QueueRow {
        generation: row.generation + u64::from(!same_spec),
        revision: row.revision + 1,
        updated_at: stamp.now,
        annotations: annotations.into(),
        spec,
        ..row.clone()
    })
}

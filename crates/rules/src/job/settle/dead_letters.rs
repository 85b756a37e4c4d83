//! Ties a failed job to its dead letter.
//!
//! Invariant: one failure leads to at most one more run. Retrying the job withdraws its dead letter, and redriving
//! the dead letter bars the job's retry.

use std::collections::BTreeMap;
use std::ops::Bound::Included;

use crate::apply::RuleResult;
use crate::id::QueueNumber;
use crate::job::settle::end::End;
use crate::job::transaction::{Job, MISSED, Transaction};
use crate::job::{IndexKey, JobId, JobState, Source};
use crate::time::Timestamp;

/// The IDs of the dead letters that a queue received in one millisecond, by the queue and ID of their source.
pub(in crate::job) type Arrivals = BTreeMap<(Box<str>, JobId), JobId>;

/// The current state of the job that a dead letter was copied from.
pub(crate) enum Origin {
    /// It has been deleted, or the other job is not a dead letter.
    Absent,
    /// It is still failed, from the failure that created the dead letter.
    Failed(Box<Job>),
    /// It has been retried since.
    Retried,
}

impl Job {
    pub(in crate::job) fn dead_letter_source(&self) -> Option<&Source> {
        self.row.source.as_deref().filter(|source| source.state.is_none())
    }

    /// Returns whether it waits in a dead-letter queue as the copy of a failed job.
    pub(crate) fn is_waiting_dead_letter(&self) -> bool {
        self.state().is_queued() && self.dead_letter_source().is_some()
    }

    /// Returns whether its current failure created `copy`.
    fn has_dead_letter(&self, copy: &Job) -> bool {
        let failed_then = self.delivery.due_at == copy.delivery.sent_at;
        self.state() == JobState::Failed
            && self.row.successor.as_ref().map_or(failed_then, |successor| successor.id == copy.row.id)
    }
}

impl Transaction<'_> {
    pub(crate) fn origin(&mut self, copy: &Job) -> RuleResult<Origin> {
        let Some(source) = copy.dead_letter_source() else { return Ok(Origin::Absent) };
        if source.retried {
            return Ok(Origin::Retried);
        }
        let job = self.load_named(&source.queue, source.id)?;
        // The ID of a deleted job can be used again.
        Ok(match job.filter(|job| job.delivery.sent_at == source.created_at) {
            Some(job) if job.has_dead_letter(copy) => Origin::Failed(Box::new(job)),
            Some(_) => Origin::Retried,
            None => Origin::Absent,
        })
    }

    /// Returns the dead letter of a failed job, unless that has completed.
    pub(in crate::job) fn dead_letter_of(&mut self, job: &Job) -> RuleResult<Option<Job>> {
        let copy = match (&job.row.successor, &job.row.settings.dead_letter) {
            _ if job.state() != JobState::Failed || job.row.redriven_as().is_some() => None,
            (Some(successor), _) => self.load_named(&successor.queue, successor.id)?,
            (None, Some(queue)) => self.search_dead_letter(job, queue)?,
            (None, None) => None,
        };
        Ok(copy.filter(|copy| copy.dead_letter_source().is_some() && copy.state() != JobState::Completed))
    }

    /// Deletes the dead letter of a job that is being retried. One that is not waiting is marked instead, because it
    /// can be queued again.
    pub(in crate::job) fn withdraw_dead_letter(&mut self, job: &Job) -> RuleResult<()> {
        let Some(copy) = self.dead_letter_of(job)? else { return Ok(()) };
        if copy.state().is_queued() {
            return self.end(&copy, End::Deleted).map(drop);
        }
        let mut marked = copy.clone();
        if let Some(source) = &mut marked.edit().source {
            source.retried = true;
        }
        self.replace(&copy, &marked)
    }

    pub(in crate::job) fn load_named(&mut self, queue: &str, id: JobId) -> RuleResult<Option<Job>> {
        self.core.job_queue(queue).map_or(Ok(None), |queue| self.load_stored(queue, id))
    }

    /// Finds the dead letter of a job that does not name it, as those stored by version 0.2 do not. Its ID begins with
    /// the time of the failure. Jobs that failed together share one search.
    fn search_dead_letter(&mut self, job: &Job, name: &str) -> RuleResult<Option<Job>> {
        let Ok(queue) = self.core.job_queue(name) else { return Ok(None) };
        let moment = (queue.queue, job.delivery.due_at);
        if !self.arrivals.contains_key(&moment) {
            let found = self.read_arrivals(moment).ok();
            self.arrivals.insert(moment, found);
        }
        let arrivals = self.arrivals.get(&moment).and_then(Option::as_ref).ok_or(MISSED)?;
        let id = arrivals.get(&(self.core.name_of(job.queue.queue), job.row.id)).copied();
        id.map_or(Ok(None), |id| self.load_stored(queue, id))
    }

    fn read_arrivals(&mut self, (queue, at): (QueueNumber, Timestamp)) -> RuleResult<Arrivals> {
        let ids = JobId::all_at(at);
        let from = IndexKey::id(queue, *ids.start());
        let until = IndexKey::id(queue, *ids.end()).after();
        let found = self.scan(Included(&from), &until, usize::MAX)?;
        let jobs = found.iter().filter_map(|(_, value)| value.job());
        let rows = self.each(jobs, Self::row)?;
        let arrivals = rows.iter().flatten().filter_map(|row| {
            let source = row.source.as_ref().filter(|source| source.state.is_none())?;
            Some(((source.queue.clone(), source.id), row.id))
        });
        Ok(arrivals.collect())
    }
}

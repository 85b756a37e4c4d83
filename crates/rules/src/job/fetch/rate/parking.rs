//! Keeps the lanes of a rate-limited group out of the ready index, so that a fetch does not step over each such group.
//!
//! A parked lane has no head. A fetch checks the limit anyway, so it is always safe to unpark a lane, and a group's lanes
//! are unparked whenever one of its starts leaves the window.

pub(in crate::job) mod aside;

use std::ops::Bound::Included;

use crate::apply::RuleResult;
use crate::job::transaction::{Job, Transaction};
use crate::job::{IndexKey, JobIndex, JobKey, JobQueueRow, JobValue};

/// The most parked lanes of a group, each of which costs writes whenever the group reaches its limit.
const LANES_MAX: usize = 8;

impl JobQueueRow {
    pub(super) fn may_have_parked_lanes(&self) -> bool {
        self.group_rate_limit.is_some() || self.is_unparking
    }

    fn parked(&self) -> JobKey {
        JobKey::new(self.queue, "parked", "")
    }

    /// Returns the group and the lane of a mark.
    fn parse_mark<'a>(&self, mark: &'a JobKey) -> (&'a str, JobKey) {
        let (group, lane) = mark.after(&self.parked()).split_once(JobKey::SEPARATOR).unwrap_or_default();
        (group, JobKey::named(self.queue, "lane", lane))
    }
}

impl Job {
    /// Returns the entry that marks its lane as parked. A FIFO lane mixes groups, and is never parked.
    fn parking_mark(&self) -> Option<JobKey> {
        let group =
            self.row.group.as_ref().filter(|_| self.queue.may_have_parked_lanes() && !self.is_fifo())?;
        let queue = self.queue.queue;
        let lane = self.lane()?;
        let lane = lane.after(&JobKey::new(queue, "lane", "")).strip_suffix(JobKey::SEPARATOR)?;
        Some(JobKey::named(queue, "parked", &group.id).with(lane))
    }
}

impl Transaction<'_> {
    fn marks(&mut self, queue: &JobQueueRow, group: &str) -> RuleResult<Vec<(JobKey, JobValue)>> {
        let prefix = JobKey::named(queue.queue, "parked", group);
        self.scan(Included(&prefix), &prefix.end(), LANES_MAX)
    }

    /// Reads all the marks of the job's group, so that parking its lane needs no second read.
    pub(crate) fn is_parked(&mut self, job: &Job) -> RuleResult<bool> {
        let Some((mark, group)) = job.parking_mark().zip(job.row.group.as_ref()) else { return Ok(false) };
        Ok(self.marks(&job.queue, &group.id)?.iter().any(|(key, _)| *key == mark))
    }

    /// Returns whether it has parked a lane that was not parked before.
    pub(super) fn park(&mut self, job: &Job, group: &str) -> RuleResult<bool> {
        let Some(mark) = job.parking_mark().filter(|_| !job.queue.is_unparking) else { return Ok(false) };
        let marks = self.marks(&job.queue, group)?;
        if marks.len() >= LANES_MAX {
            return Ok(false);
        }
        self.head_of_lane(job)?.map_or(Ok(()), |head| self.unlist(head))?;
        let is_new = marks.iter().all(|(key, _)| *key != mark);
        self.put(mark, Some(JobValue::Count(1)));
        Ok(is_new)
    }

    fn unpark(&mut self, queue: &JobQueueRow, marks: Vec<(JobKey, JobValue)>) -> RuleResult<usize> {
        let unpark = |transaction: &mut Self, (mark, _)| {
            let turn = queue.fair.then(|| transaction.last_turn());
            transaction
                .first_ref(&queue.parse_mark(&mark).1)?
                .map_or(Ok(()), |head| transaction.list(head, turn))?;
            transaction.put(mark, None);
            Ok(())
        };
        Ok(self.each(marks, unpark)?.len())
    }

    pub(super) fn unpark_group(&mut self, queue: &JobQueueRow, group: &str) -> RuleResult<usize> {
        let marks = self.marks(queue, group)?;
        self.unpark(queue, marks)
    }

    /// Unparks up to `most` lanes of any groups, and returns their number.
    pub(crate) fn unpark_any(&mut self, queue: &JobQueueRow, most: usize) -> RuleResult<usize> {
        let most = if queue.may_have_parked_lanes() { most } else { 0 };
        let marks = self.scan(Included(&queue.parked()), &queue.parked().end(), most)?;
        self.unpark(queue, marks)
    }

    /// Returns a parked group if the ready index is empty.
    pub(super) fn group_if_all_parked(&mut self, queue: &JobQueueRow) -> RuleResult<Option<Box<str>>> {
        let ready = IndexKey::start(queue.queue, JobIndex::Ready);
        let mark = self.first(Included(&queue.parked()), &queue.parked().end(), 1);
        let is_empty = self.first(Included(&ready), &ready.end(), 1)?.is_none();
        Ok(mark?.filter(|_| is_empty).map(|(mark, _)| queue.parse_mark(&mark).0.into()))
    }
}

//! Parks single jobs, for the obstacles that depend on a lane's head: its cost, or under FIFO its group.
//!
//! The mark is in the job's row, and any change to the job removes it. A fetch checks every obstacle anyway, so it is
//! always safe to bring a job back.

use std::ops::Bound::Included;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::LANES_MAX;
use crate::apply::RuleResult;
use crate::job::transaction::{Job, Transaction};
use crate::job::{JobKey, JobQueueRow, JobRef};

/// Why a due job is out of the way of fetches. Its JSON is part of the storage format.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Aside {
    /// This cost is above its limit's maximum. It leaves its lane, except under FIFO.
    Cost(u64),
    /// Its group is held. Its lane waits behind it.
    Hold,
    /// Its group has reached its limit's concurrency. Its lane waits behind it.
    Place,
    /// Its group's window has no room for it. Its lane waits behind it.
    Room,
    /// The window of the jobs without a group was full, so it shares a lane with them.
    Ungrouped,
}

impl Aside {
    pub(in crate::job) fn is_unlisted(self) -> bool {
        self != Self::Ungrouped
    }

    pub(in crate::job) fn waits_for_room(self) -> bool {
        matches!(self, Self::Place | Self::Room)
    }
}

fn prefix(queue: &JobQueueRow, rest: &str) -> JobKey {
    JobKey::new(queue.queue, "aside", rest)
}

fn jobs_of_cost(queue: &JobQueueRow, cost: u64) -> JobKey {
    JobKey::new(queue.queue, "aside", format_args!("cost/{cost:016x}/"))
}

pub(in crate::job) fn held_jobs(queue: &JobQueueRow, group: &str) -> JobKey {
    JobKey::named(queue.queue, "aside", format_args!("group/hold/{group}"))
}

fn limited_jobs(queue: &JobQueueRow, group: &str) -> JobKey {
    JobKey::named(queue.queue, "aside", format_args!("group/room/{group}"))
}

impl Job {
    pub(in crate::job) fn aside(&self) -> Option<Aside> {
        self.row.aside.filter(|_| self.is_due())
    }

    pub(in crate::job) fn end_aside(&mut self) {
        if self.row.aside.is_some() {
            self.edit().aside = None;
        }
    }

    pub(in crate::job) fn aside_entry(&self) -> Option<JobKey> {
        let prefix = match self.aside()? {
            Aside::Cost(cost) => jobs_of_cost(&self.queue, cost),
            Aside::Hold => held_jobs(&self.queue, self.group_or_none()),
            Aside::Place | Aside::Room => limited_jobs(&self.queue, self.group_or_none()),
            Aside::Ungrouped => return None,
        };
        Some(prefix.at(self.delivery.entered))
    }
}

impl Transaction<'_> {
    pub(in crate::job) fn can_park_for_room(&mut self, job: &Job) -> RuleResult<bool> {
        Ok(self.refs(&limited_jobs(&job.queue, job.group_or_none()), None, LANES_MAX)?.len() < LANES_MAX)
    }

    /// Returns whether it has set the job aside. If not, fetches step over it.
    pub(in crate::job) fn set_aside(&mut self, job: &Job, aside: Aside) -> RuleResult<bool> {
        let is_useful = match aside {
            _ if !job.is_due() => false,
            Aside::Hold | Aside::Place | Aside::Room if job.queue.is_unparking => false,
            Aside::Cost(_) | Aside::Hold => true,
            Aside::Place | Aside::Room => self.can_park_for_room(job)?,
            Aside::Ungrouped => job.lane().is_none() && !job.row.detached,
        };
        if is_useful {
            let mut next = job.clone();
            next.edit().aside = Some(aside);
            self.replace(job, &next)?;
            self.turn.set_aside += 1;
        }
        Ok(is_useful)
    }

    fn bring_back_each(&mut self, queue: &Arc<JobQueueRow>, jobs: Vec<JobRef>) -> RuleResult<usize> {
        let returned = self.each(jobs, |transaction, job| {
            let Some(job) = transaction.load(queue, job)? else { return Ok(0) };
            let mut next = job.clone();
            next.end_aside();
            transaction.replace(&job, &next).map(|()| 1)
        })?;
        Ok(returned.into_iter().sum())
    }

    /// Brings back up to `most` jobs with a prefix, and returns their number, as do the next two.
    pub(in crate::job) fn bring_back(
        &mut self,
        queue: &Arc<JobQueueRow>,
        prefix: &JobKey,
        most: usize,
    ) -> RuleResult<usize> {
        let jobs = self.refs(prefix, None, most)?;
        self.bring_back_each(queue, jobs)
    }

    pub(in crate::job) fn bring_back_any(
        &mut self,
        queue: &Arc<JobQueueRow>,
        most: usize,
    ) -> RuleResult<usize> {
        if queue.is_gated() || queue.is_unparking {
            self.bring_back(queue, &prefix(queue, ""), most)
        } else {
            Ok(0)
        }
    }

    /// Leaves only the jobs that still cost too much after a change of the queue's limit.
    pub(in crate::job) fn bring_back_affordable(
        &mut self,
        queue: &Arc<JobQueueRow>,
        most: usize,
    ) -> RuleResult<usize> {
        let max = self.limit_of(queue).map_or(u64::MAX, |limit| limit.settings.max);
        let of_groups = self.bring_back(queue, &prefix(queue, "group/"), most);
        let found = self.scan(Included(&prefix(queue, "cost/")), &jobs_of_cost(queue, max).end(), most)?;
        let jobs = found.iter().filter_map(|(_, value)| value.job()).collect();
        Ok(self.bring_back_each(queue, jobs)? + of_groups?)
    }

    /// Brings back the jobs that wait for a place, or for room in a window, in these groups.
    pub(in crate::job) fn bring_back_limited(
        &mut self,
        queue: &Arc<JobQueueRow>,
        groups: &[Box<str>],
    ) -> RuleResult<()> {
        if !groups.is_empty() && self.first_ref(&prefix(queue, "group/room/"))?.is_some() {
            self.each(groups, |transaction, group| {
                transaction.bring_back(queue, &limited_jobs(queue, group), LANES_MAX)
            })?;
        }
        Ok(())
    }

    /// Returns up to `most` of the jobs that wait for room in their group's window.
    pub(in crate::job) fn aside_for_room(
        &mut self,
        queue: &JobQueueRow,
        most: usize,
    ) -> RuleResult<Vec<JobRef>> {
        self.refs(&prefix(queue, "group/room/"), None, most)
    }

    pub(in crate::job) fn first_aside(&mut self, queue: &JobQueueRow) -> RuleResult<Option<JobRef>> {
        self.first_ref(&prefix(queue, ""))
    }
}

//! The counts of each group's jobs, which are one entry per group that has a queued or active job.
//!
//! Version 0.3 counted only active jobs. The queued jobs of its queues are added in the background, in creation order.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::apply::{RuleResult, Stop};
use crate::command::WaiterId;
use crate::id::{QueueNumber, Sequence};
use crate::job::request::check::check_count;
use crate::job::transaction::{Job, Transaction};
use crate::job::{JobKey, JobOutcome, JobQueueRow, JobState, JobValue};
use crate::stamp::Stamp;
use crate::state::Core;
use crate::time::Timestamp;

/// The most lanes of a group that are read to find its longest wait.
const LANES_READ: usize = 8;

/// The jobs of one group in a queue. Its JSON is part of the storage format.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct GroupCounts {
    /// The jobs that are created or in retry.
    pub queued: u64,
    /// The queued jobs that are due.
    pub ready: u64,
    /// The active jobs.
    pub active: u64,
}

impl GroupCounts {
    pub(in crate::job) fn of(value: Option<&JobValue>) -> Self {
        match value {
            Some(JobValue::Group(counts)) => *counts,
            other => Self { active: other.map_or(0, JobValue::count), ..Self::default() },
        }
    }

    fn moved(self, from: Self, to: Self) -> Self {
        Self {
            queued: self.queued.saturating_sub(from.queued) + to.queued,
            ready: self.ready.saturating_sub(from.ready) + to.ready,
            active: self.active.saturating_sub(from.active) + to.active,
        }
    }
}

impl JobKey {
    /// Returns the prefix of a group's lanes without a singleton key.
    pub(in crate::job) fn lanes_of(queue: QueueNumber, group: &str) -> Self {
        Self::named(queue, "lane", format_args!("{}{group}", Self::SEPARATOR))
    }

    pub(in crate::job) fn group(queue: QueueNumber, group: &str) -> Self {
        Self::new(queue, "active", group)
    }
}

impl Job {
    /// Returns its group and what it adds to that group's counts, if anything.
    fn share(&self, counted_to: Sequence) -> Option<(&str, GroupCounts)> {
        let group = self.row.group.as_ref()?;
        let is_counted = self.delivery.entered < counted_to;
        let share = GroupCounts {
            queued: (is_counted && self.state().is_queued()).into(),
            ready: (is_counted && self.is_due()).into(),
            active: (self.state() == JobState::Active).into(),
        };
        (share != GroupCounts::default()).then_some((&group.id, share))
    }
}

impl JobQueueRow {
    pub(crate) fn has_uncounted_jobs(&self) -> bool {
        self.groups_counted_to < Sequence::LAST
    }
}

impl Core {
    pub(in crate::job) fn list_groups(
        &self,
        call: WaiterId,
        name: &str,
        after: Option<&str>,
        limit: usize,
        stamp: &Stamp,
    ) -> RuleResult<JobOutcome> {
        let queue = self.job_queue(name)?;
        check_count("page_size", limit)?;
        if queue.has_uncounted_jobs() {
            self.wait_for_background(call, stamp)?;
        }
        let prefix = JobKey::group(queue.queue, "");
        let after = after.map(|id| JobKey::group(queue.queue, id));
        let from = after.as_ref().map_or(Included(&prefix), Excluded);
        let found = self.rehearse(stamp, |transaction| transaction.scan(from, &prefix.end(), limit))?;
        let groups =
            found.iter().map(|(key, value)| (key.after(&prefix).into(), GroupCounts::of(Some(value))));
        Ok(JobOutcome::Groups(groups.collect()))
    }

    pub(in crate::job) fn group_waits(
        &mut self,
        name: &str,
        groups: &[Box<str>],
        stamp: &Stamp,
    ) -> RuleResult<JobOutcome> {
        let queue = self.job_queue(name)?.queue;
        self.await_ready_heads(&[queue])?;
        self.rehearse(stamp, |transaction| transaction.longest_waits(queue, groups))
    }

    /// Adds a page of the jobs that version 0.3 queued to the counts of their groups.
    pub(crate) fn count_groups(&mut self, number: QueueNumber, stamp: &Stamp) -> RuleResult<()> {
        let Some(queue) = self.jobs.queues.get(&number).cloned() else { return Ok(()) };
        let counted_to = self.maintain(stamp, |transaction| transaction.count_page(&queue))?;
        self.edit_job_queue(number, |row| row.groups_counted_to = counted_to);
        if counted_to < Sequence::LAST { Err(Stop::Yield) } else { Ok(()) }
    }
}

impl Transaction<'_> {
    pub(in crate::job) fn group_counts(
        &mut self,
        queue: QueueNumber,
        group: &str,
    ) -> RuleResult<GroupCounts> {
        Ok(GroupCounts::of(self.get(&JobKey::group(queue, group))?.as_ref()))
    }

    /// Returns the entries to write when `old` becomes `new`.
    pub(in crate::job) fn recount_groups(
        &mut self,
        queue: &JobQueueRow,
        old: Option<&Job>,
        new: Option<&Job>,
    ) -> RuleResult<Vec<(JobKey, Option<JobValue>)>> {
        let none = GroupCounts::default();
        let changes = match [old, new].map(|job| job?.share(queue.groups_counted_to)) {
            [old, new] if old == new => return Ok(Vec::new()),
            [Some((group, from)), Some((other, to))] if group == other => [Some((group, from, to)), None],
            [old, new] => {
                [old.map(|(group, from)| (group, from, none)), new.map(|(group, to)| (group, none, to))]
            }
        };
        self.each(changes.into_iter().flatten(), |transaction, (group, from, to)| {
            let key = JobKey::group(queue.queue, group);
            let counts = GroupCounts::of(transaction.get(&key)?.as_ref()).moved(from, to);
            Ok((key, (counts != none).then_some(JobValue::Group(counts))))
        })
    }

    /// Returns the order at which the next page starts.
    fn count_page(&mut self, queue: &Arc<JobQueueRow>) -> RuleResult<Sequence> {
        let counters = self.core.queues.get(&queue.queue).map(|state| state.counters).unwrap_or_default();
        // A ready job with a group is in a lane.
        if counters.delayed == 0 && self.first_ref(&JobKey::new(queue.queue, "lane", ""))?.is_none() {
            return Ok(Sequence::LAST);
        }
        let (page, next) = self.step_through(queue.queue, &(queue.groups_counted_to..Sequence::LAST))?;
        self.each(page, |transaction, job| {
            let job = transaction.load(queue, job)?.filter(|job| job.state().is_queued());
            let Some((group, share)) = job.as_ref().and_then(|job| job.share(Sequence::LAST)) else {
                return Ok(());
            };
            let counts = transaction.group_counts(queue.queue, group)?.moved(GroupCounts::default(), share);
            transaction.put(JobKey::group(queue.queue, group), Some(JobValue::Group(counts)));
            Ok(())
        })?;
        Ok(next)
    }

    /// Returns each group's longest wait among the heads of its lanes and of the queue.
    fn longest_waits(&mut self, queue: QueueNumber, groups: &[Box<str>]) -> RuleResult<JobOutcome> {
        let core = self.core;
        let mut at_head = BTreeMap::<&str, Timestamp>::new();
        let head = core.queues.get(&queue).into_iter().flat_map(|queue| queue.ready.iter());
        for row in head.filter_map(|key| core.rows.live(key.sequence)) {
            if let Some(group) = row.job.as_ref().and_then(|job| job.group.as_ref()) {
                at_head
                    .entry(&group.id)
                    .and_modify(|since| *since = row.due_at.min(*since))
                    .or_insert(row.due_at);
            }
        }
        let wait = |transaction: &mut Self, group: &str| -> RuleResult<Option<Duration>> {
            let since = transaction
                .lanes_ready_since(queue, group)?
                .into_iter()
                .chain(at_head.get(group).copied())
                .min();
            Ok(since.map(|since| transaction.now.since(since)))
        };
        self.each(groups.iter().map(AsRef::as_ref), wait).map(JobOutcome::Waits)
    }

    /// Finds only the lanes without a singleton key, because the key comes first in a lane's name.
    fn lanes_ready_since(&mut self, queue: QueueNumber, group: &str) -> RuleResult<Option<Timestamp>> {
        let mut from = JobKey::lanes_of(queue, group);
        let end = from.end();
        let mut heads = Vec::new();
        while heads.len() < LANES_READ
            && let Some((key, value)) = self.first(Included(&from), &end, 1)?
        {
            heads.extend(value.job());
            from = JobKey(key.0.trim_end_matches(|letter| letter != JobKey::SEPARATOR).into()).end();
        }
        let rows = self.each(heads, |transaction, head| transaction.delivery(head.delivery))?;
        Ok(rows.into_iter().flatten().map(|row| row.due_at).min())
    }
}

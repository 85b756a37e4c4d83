//! Named limits, which several queues share: a sliding window, to which each start adds its job's cost, and a concurrency.
//!
//! Invariant: a job starts only if its cost fits in its window, which the commit of its lease updates.

mod concurrency;
mod costs;
mod delay;
mod explain;
mod gate;
mod manage;
mod settings;
pub(crate) mod turns;

use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub(crate) use self::concurrency::FreedGroups;
pub(in crate::job) use self::costs::{check_cost, unknown_limit};
pub(in crate::job) use self::explain::Rooms;
use self::gate::Gate;
pub use self::settings::{LimitChange, LimitSettings};
use super::NO_GROUP;
use super::window::Window;
use crate::apply::{RuleResult, Stop};
use crate::id::QueueNumber;
use crate::job::model::row::is_default;
use crate::job::transaction::{Job, Tally, Transaction};
use crate::job::{JobKey, JobQueueRow};
use crate::planted;
use crate::record::RecordKey;
use crate::stamp::Stamp;
use crate::state::{Core, Task};
use crate::time::Timestamp;

/// Identifies a stored limit in tasks and claims.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) struct LimitNumber(u64);

/// A named limit. Its JSON is part of the storage format, and SQL reads it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LimitRow {
    /// The name.
    pub name: Box<str>,
    /// The settings in effect.
    pub settings: LimitSettings,
    pub(crate) number: LimitNumber,
    /// The settings that were last declared. If they are not in effect, an operator has overridden them.
    #[serde(default, skip_serializing_if = "is_default")]
    pub declared: Option<LimitSettings>,
    /// The end of its last hold, before which none of its queues starts a job.
    #[serde(default, skip_serializing_if = "is_default")]
    pub held_until: Option<Timestamp>,
    /// The number of groups that it holds.
    #[serde(default, skip_serializing_if = "is_default")]
    pub held_groups: u64,
    /// Whether it was deleted, and its entries have yet to follow.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_deleted: bool,
}

/// A named limit and its status.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct LimitView {
    /// The limit.
    pub row: Arc<LimitRow>,
    /// The queues that use it, sorted by name.
    pub queues: Vec<Box<str>>,
    /// The number of its queues' active jobs, and of their aborted handlers that are still stopping.
    pub active: u64,
    /// The cost in its window, or in the fullest that was read.
    pub used: u64,
    /// The 10 fullest windows among those of up to 1,000 groups.
    pub groups: Vec<(Box<str>, u64)>,
    /// The end of its hold, while it is held.
    pub held_until: Option<Timestamp>,
    /// The first 100 groups that it holds, each with the end of its hold.
    pub held_groups: Vec<(Box<str>, Timestamp)>,
}

impl LimitRow {
    pub(super) fn key(&self, rest: &str) -> JobKey {
        JobKey::new(QueueNumber::NONE, "limit", format_args!("{}/{rest}", self.name))
    }

    pub(super) fn window(&self) -> Window {
        let per = (!self.is_deleted && self.settings.has_rate()).then_some(self.settings.per);
        Window { starts: self.key("starts/"), totals: self.key("rate/"), per }
    }

    /// Returns the key of the sum of its groups' totals. A start is always counted under its job's group, so that the
    /// windows stay right when `per_group` changes.
    fn grouped(&self) -> JobKey {
        self.key("grouped")
    }

    /// Returns the group in whose window a job counts.
    fn group_of<'j>(&self, job: &'j Job) -> &'j str {
        if self.settings.per_group { job.group_or_none() } else { NO_GROUP }
    }

    /// Returns the cost of a queued job's next start.
    pub(super) fn cost_of(&self, job: &Job) -> u64 {
        if !self.settings.has_rate() || job.only_resumes() && !self.settings.count_resumes {
            return 0;
        }
        let mut current = job.clone();
        current.catch_up();
        current.row.settings.cost.unwrap_or(1)
    }

    fn hold_after(&self, now: Timestamp) -> Option<Timestamp> {
        self.held_until.filter(|until| *until > now && !planted!(LimitHoldIgnored))
    }
}

impl Core {
    pub(in crate::job) fn limit(&self, name: &str) -> Option<&Arc<LimitRow>> {
        self.jobs.limits.get(name).filter(|limit| !limit.is_deleted)
    }

    pub(crate) fn limit_of(&self, queue: &JobQueueRow) -> Option<&Arc<LimitRow>> {
        self.limit(queue.limit.as_ref()?)
    }

    /// Returns the end of the hold of a queue's limit, while it is held.
    pub(crate) fn limit_hold(&self, queue: &JobQueueRow, now: Timestamp) -> Option<Timestamp> {
        self.limit_of(queue)?.hold_after(now)
    }

    /// Returns whether work that is already due on a queue's limit may still let its jobs start.
    pub(in crate::job) fn has_limit_work(&self, queue: QueueNumber) -> bool {
        let limit = self.jobs.queues.get(&queue).and_then(|row| self.limit_of(row));
        limit.is_some_and(|limit| {
            self.tasks.has(Task::Limit(limit.number)) || self.jobs.turns.will_recheck(queue)
        })
    }

    fn queues_of(&self, limit: &str) -> Vec<Arc<JobQueueRow>> {
        self.jobs.users_of(limit).filter_map(|queue| self.jobs.queues.get(&queue)).cloned().collect()
    }

    /// Runs one step of [`Task::Limit`], and sets its timer once nothing more is due.
    pub(crate) fn slide_limit(&mut self, number: LimitNumber, stamp: &Stamp) -> RuleResult<()> {
        let Some(limit) = self.jobs.limits.values().find(|limit| limit.number == number).cloned() else {
            return Ok(());
        };
        let queues = self.queues_of(&limit.name);
        let most = self.step_jobs().div_ceil(if limit.settings.per_group { queues.len().max(1) } else { 1 });
        let due_by = if limit.is_deleted { Timestamp::NEVER } else { stamp.now };
        let groups_max = self.step_jobs().div_ceil(queues.len().max(1));
        let (unparked, freed, ended, next_expiry) = self.maintain(stamp, |transaction| {
            let unparked = transaction.unpark_noted_groups(&limit, &queues, groups_max)?;
            let freed = transaction.free_room(&limit, &queues, most)?;
            let ended = transaction.end_holds(limit.holds(), &queues, due_by)?;
            Ok((unparked, freed, ended, transaction.next_expiry(&limit.window())?))
        })?;
        freed.iter().for_each(|group| self.begin_round(number, group));
        let held_until = limit.held_until.filter(|until| *until > due_by);
        if ended.holds > 0 || held_until != limit.held_until {
            let held_groups = limit.held_groups.saturating_sub(ended.holds);
            self.store_limit(Arc::new(LimitRow { held_until, held_groups, ..LimitRow::clone(&limit) }));
        }
        if unparked >= groups_max || freed.len() >= most || ended.next_at.is_some_and(|at| at <= due_by) {
            return Err(Stop::Yield);
        }
        if limit.is_deleted {
            self.jobs.limits.remove(&limit.name);
            self.batch.records.insert(RecordKey::Limit(limit.name.clone()));
        }
        for queue in queues {
            // Its response has waited for this task.
            if self.jobs.fetches_on(queue.queue).any(|(_, deadline)| deadline <= stamp.now) {
                self.recheck_fetches(queue.queue);
            }
        }
        for at in [next_expiry, ended.next_at, held_until].into_iter().flatten() {
            self.tasks.add_at(Task::Limit(number), at);
        }
        Ok(())
    }
}

impl Transaction<'_> {
    pub(super) fn limit_of(&self, queue: &JobQueueRow) -> Option<Arc<LimitRow>> {
        let stored = self.core.limit_of(queue)?;
        Some(Arc::clone(
            self.writes.limit.as_ref().filter(|limit| limit.number == stored.number).unwrap_or(stored),
        ))
    }

    fn used(&mut self, limit: &LimitRow, group: &str) -> RuleResult<u64> {
        let grouped = if limit.settings.per_group { Ok(0) } else { self.count(&limit.grouped()) };
        Ok(self.count(&limit.key("rate/").with(group))?.saturating_add(grouped?))
    }

    /// Counts the start of a job, given as it was before its lease, at each gate of its limit.
    pub(super) fn count_in_limit(&mut self, job: &Job) -> RuleResult<()> {
        let Some(limit) = self.limit_of(&job.queue) else { return Ok(()) };
        self.turn.started += 1;
        self.turn.last_priority = Some(job.delivery.priority);
        for gate in limit.gates(job) {
            match gate {
                Gate::Rate => self.count_cost(&limit, job)?,
                Gate::Concurrency | Gate::GroupConcurrency => self.use_turn(&limit, gate, job, 1)?,
            }
        }
        Ok(())
    }

    fn count_cost(&mut self, limit: &LimitRow, job: &Job) -> RuleResult<()> {
        let group = job.group_or_none();
        let cost = limit.cost_of(job);
        if cost == 0 {
            return Ok(());
        }
        let cost = if planted!(CostCountedAsOne) { 1 } else { cost };
        if group != NO_GROUP {
            self.add_count(limit.grouped(), cost)?;
        }
        let until = self.add_start(&limit.window(), group, cost)?;
        self.tally(job.queue.queue, Tally::LimitUsedUntil(limit.number, until));
        self.use_turn(limit, Gate::Rate, job, cost)
    }

    /// Subtracts up to `most` entries of starts. Returns for each the group whose window has gained room.
    fn free_room(
        &mut self,
        limit: &LimitRow,
        queues: &[Arc<JobQueueRow>],
        most: usize,
    ) -> RuleResult<Vec<Box<str>>> {
        let expired = self.expire_starts(&limit.window(), most, planted!(LimitWindowForgotten))?;
        let grouped =
            expired.iter().filter(|starts| &*starts.group != NO_GROUP).map(|starts| starts.count).sum();
        if grouped > 0 {
            self.subtract_count(limit.grouped(), grouped)?;
        }
        if !limit.settings.per_group {
            return Ok(vec![NO_GROUP.into(); expired.len()]);
        }
        let groups: Vec<_> = expired.into_iter().map(|starts| starts.group).collect();
        self.each(queues, |transaction, queue| transaction.bring_back_limited(queue, &groups))?;
        Ok(groups)
    }
}

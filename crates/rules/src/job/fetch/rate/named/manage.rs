//! Sets, reads, holds and deletes named limits.

use std::cmp::Reverse;
use std::ops::Bound::Included;
use std::sync::Arc;

use super::{LimitChange, LimitNumber, LimitRow, LimitSettings, LimitView, NO_GROUP};
use crate::apply::RuleResult;
use crate::id::QueueNumber;
use crate::job::limits::{JOBS_MAX, LIMITS_MAX};
use crate::job::transaction::Transaction;
use crate::job::{JobOutcome, StartTime};
use crate::outcome::Rejection;
use crate::record::RecordKey;
use crate::stamp::Stamp;
use crate::state::{Core, Task};

/// The most windows of groups that a view shows.
const GROUPS_SHOWN: usize = 10;
/// The most that a list reads, over all its limits.
const GROUPS_LISTED: usize = 20_000;

impl Core {
    fn existing_limit(&self, name: &str) -> Result<Arc<LimitRow>, Rejection> {
        self.limit(name).cloned().ok_or_else(|| Rejection::LimitNotFound(name.into()))
    }

    pub(crate) fn live_limits(&self) -> impl Iterator<Item = &Arc<LimitRow>> {
        self.jobs.limits.values().filter(|limit| !limit.is_deleted)
    }

    /// Checks that those of these limits that are missing can be created.
    pub(in crate::job) fn check_limit_count<'n>(
        &self,
        names: impl IntoIterator<Item = &'n str>,
    ) -> Result<(), Rejection> {
        let new = names.into_iter().filter(|name| self.limit(name).is_none()).count();
        if new > 0 && self.live_limits().count() + new > LIMITS_MAX {
            return Err(Rejection::QueueLimit { what: "limits", limit: LIMITS_MAX });
        }
        Ok(())
    }

    /// Returns the row of a new or stored limit with these settings.
    pub(in crate::job) fn limit_with(&self, name: &str, settings: LimitSettings) -> LimitRow {
        if let Some(stored) = self.jobs.limits.get(name) {
            return LimitRow { settings, is_deleted: false, ..LimitRow::clone(stored) };
        }
        let last = self.jobs.limits.values().map(|limit| limit.number.0).max();
        LimitRow {
            name: name.into(),
            settings,
            number: LimitNumber(last.unwrap_or_default() + 1),
            declared: None,
            held_until: None,
            held_groups: 0,
            is_deleted: false,
        }
    }

    pub(in crate::job) fn store_limit(&mut self, row: Arc<LimitRow>) {
        let has_new_settings = self.limit(&row.name).is_some_and(|old| old.settings != row.settings);
        for queue in self.queues_of(&row.name) {
            if has_new_settings {
                self.reconsider_waits(queue.queue);
            }
            self.recheck_fetches(queue.queue);
        }
        self.tasks.add(Task::Limit(row.number));
        self.batch.records.insert(RecordKey::Limit(row.name.clone()));
        self.jobs.limits.insert(row.name.clone(), row);
    }

    /// Brings back all the jobs that a queue has parked, and ends its claims.
    pub(super) fn reconsider_waits(&mut self, queue: QueueNumber) {
        self.edit_job_queue(queue, |row| row.is_unparking = true);
        self.tasks.add(Task::Rates(queue));
        self.drop_claims(queue);
    }

    pub(in crate::job) fn put_limit(
        &mut self,
        name: &str,
        change: LimitChange,
        stamp: &Stamp,
    ) -> RuleResult<JobOutcome> {
        change.check(name)?;
        self.check_limit_count([name])?;
        let settings = change.over(self.limit(name).map(|stored| stored.settings));
        let row = Arc::new(self.limit_with(name, settings));
        let outcome = self.rehearse(stamp, |transaction| transaction.limit_views(&[&row]))?;
        self.store_limit(row);
        Ok(outcome)
    }

    pub(in crate::job) fn get_limit(&self, name: &str, stamp: &Stamp) -> RuleResult<JobOutcome> {
        let row = self.existing_limit(name)?;
        self.rehearse(stamp, |transaction| transaction.limit_views(&[&row]))
    }

    pub(in crate::job) fn list_limits(&self, stamp: &Stamp) -> RuleResult<JobOutcome> {
        let rows: Vec<_> =
            self.live_limits().filter(|limit| self.reach.contains_limit(&limit.name)).collect();
        self.rehearse(stamp, |transaction| transaction.limit_views(&rows))
    }

    pub(in crate::job) fn hold_limit(
        &mut self,
        name: &str,
        group: Option<&str>,
        until: Option<StartTime>,
        stamp: &Stamp,
    ) -> RuleResult<JobOutcome> {
        let row = self.existing_limit(name)?;
        self.transact(stamp, |transaction| {
            let row = transaction.hold_limit(&row, group, until)?;
            transaction.limit_views(&[&row])
        })
    }

    pub(in crate::job) fn delete_limit(&mut self, name: &str) -> RuleResult<JobOutcome> {
        let row = Arc::unwrap_or_clone(self.existing_limit(name)?);
        if let Some(queue) = self.queues_of(name).first() {
            return Err(Rejection::LimitInUse(name.into(), self.name_of(queue.queue)).into());
        }
        self.jobs.limit_declarers.remove(name);
        self.store_limit(Arc::new(LimitRow { declared: None, held_until: None, is_deleted: true, ..row }));
        Ok(JobOutcome::Done)
    }
}

impl Transaction<'_> {
    fn limit_views(&mut self, rows: &[&Arc<LimitRow>]) -> RuleResult<JobOutcome> {
        let groups_read = JOBS_MAX.min(GROUPS_LISTED / rows.len().max(1));
        self.each(rows, |transaction, row| transaction.limit_view(row, groups_read)).map(JobOutcome::Limits)
    }

    fn limit_view(&mut self, row: &Arc<LimitRow>, groups_read: usize) -> RuleResult<LimitView> {
        let ungrouped = self.used(row, NO_GROUP);
        let held_groups = self.held_groups(row.holds());
        let prefix = row.window().totals;
        let groups_read = if row.settings.per_group { groups_read } else { 0 };
        let totals = self.scan(Included(&prefix), &prefix.end(), groups_read)?;
        let totals = totals.iter().filter(|(key, _)| *key != prefix);
        let mut groups: Vec<_> =
            totals.map(|(key, used)| (key.after(&prefix).into(), used.count())).collect();
        groups.sort_by_key(|(_, used)| Reverse(*used));
        groups.truncate(GROUPS_SHOWN);
        let names = self.core.queues_of(&row.name).into_iter().map(|queue| self.core.name_of(queue.queue));
        let mut queues: Vec<_> = names.filter(|name| self.core.reach.contains(name)).collect();
        queues.sort();
        Ok(LimitView {
            row: Arc::clone(row),
            queues,
            active: self.core.active_under(row),
            used: groups.first().map_or(0, |(_, used)| *used).max(ungrouped?),
            groups,
            held_until: row.hold_after(self.now),
            held_groups: held_groups?,
        })
    }
}

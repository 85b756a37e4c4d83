//! Checks that no job starts under a hold. A hold counts from its response until a request to clear it is sent.

use std::collections::BTreeMap;
use std::time::Duration;

use millpond_rules::JobCommand;
use millpond_rules::job::StartTime;
use millpond_rules::time::Timestamp;

use super::{Commit, GROUPS, LIMITS, World};
use crate::auditor::{Verdict, demand};
use crate::jobs::stored::Job;

pub(super) const HOLD_MAX: Duration = Duration::from_secs(20);

/// A queue or a limit, and one of its groups or all its jobs.
type Scope = (Box<str>, Option<&'static str>);

#[derive(Default, Debug)]
pub(super) struct Holds(BTreeMap<Scope, Timestamp>);

impl Holds {
    pub(super) fn cover(&self, job: &Job, limit: Option<&str>, now: Timestamp) -> bool {
        self.0.iter().any(|((owner, group), until)| {
            now < *until
                && (**owner == *job.queue || Some(&**owner) == limit)
                && (group.is_none() || *group == job.group())
        })
    }

    pub(super) fn check_commit(&self, commit: &Commit<'_>) -> Verdict {
        let held = commit.started().find(|job| self.cover(job, commit.limit_of(job), commit.after.now()));
        demand!(held.is_none(), "a job starts under one of {self:?}: {held:?}");
        Ok(())
    }
}

impl World {
    /// Sets or clears a hold.
    pub(super) fn hold(&mut self, queue: &str) -> Verdict {
        let until =
            self.random.chance(700).then(|| self.driver.now().plus(HOLD_MAX / self.random.count(1, 10)));
        let time = until.map(StartTime::At);
        let group = self.random.one_of(&GROUPS);
        let (command, owner) = match (group, self.stored.limit_of(queue)) {
            _ if self.random.chance(250) => (
                JobCommand::HoldLimit { limit: LIMITS[0].into(), group: group.map(Box::from), until: time },
                LIMITS[0],
            ),
            (Some(group), limit) => {
                let owner = limit.filter(|(_, settings)| settings.per_group).map_or(queue, |(name, _)| name);
                (JobCommand::HoldGroup { queue: queue.into(), group: group.into(), until: time }, owner)
            }
            (None, Some((name, _))) if self.random.chance(500) => {
                (JobCommand::HoldLimitOf { queue: queue.into(), until: time }, name)
            }
            (None, _) => (JobCommand::Hold { queue: queue.into(), until: time }, queue),
        };
        let scope = (owner.into(), group);
        let Some(until) = until else {
            if matches!(command, JobCommand::HoldGroup { .. }) {
                for owner in self.stored.limit_of(queue).map(|(name, _)| name).into_iter().chain([queue]) {
                    self.holds.0.remove(&(owner.into(), group));
                }
            }
            self.holds.0.remove(&scope);
            return self.perform(command);
        };
        self.perform(command)?;
        let end = self.holds.0.entry(scope).or_default();
        *end = until.max(*end);
        Ok(())
    }
}

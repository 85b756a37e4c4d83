//! Declares named limits, by the rules for the options of a queue: an operator's settings stay until a deploy changes the
//! declared ones, and a renewal changes only what no living worker has declared.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::renewal::Declarer;
use super::standing::RELEASES_MAX;
use super::{Declare, DeclareMode, QueueDeclaration, QueueOptions};
use crate::job::fetch::rate::named::{check_cost, unknown_limit};
use crate::job::limits::LIMITS_MAX;
use crate::job::{JobQueueRow, LimitChange, LimitRow, LimitSettings};
use crate::outcome::Rejection;
use crate::queue::create::check_range;
use crate::state::Core;

/// The distinct settings that workers declare for a limit, each with its last declarer, the most recent first. They are
/// kept in memory only.
#[derive(Debug, Default)]
pub(crate) struct LimitDeclarers(Vec<(LimitSettings, Declarer)>);

pub(super) struct LimitPlan {
    change: LimitChange,
    /// The declared settings, with any concurrency that they keep from the last declaration.
    wanted: LimitSettings,
    settings: LimitSettings,
    declared: Option<LimitSettings>,
}

pub(super) type LimitPlans<'a> = BTreeMap<&'a str, LimitPlan>;

/// Returns the warning for a queue whose declared limit is not in effect.
pub(super) fn override_warning(queue: &JobQueueRow, plans: &LimitPlans<'_>) -> Option<String> {
    let name = queue.limit.as_deref()?;
    plans.get(name).filter(|plan| plan.change.over(Some(plan.settings)) != plan.settings).map(|_| {
        format!("an operator has overridden the limit {name}, so its declared settings are not in effect until they change or are set again")
    })
}

impl Core {
    pub(super) fn plan_limits<'a>(
        &self,
        declare: &'a Declare,
        caller: Declarer,
    ) -> Result<LimitPlans<'a>, Rejection> {
        check_range("limits", declare.limits.len(), 0, LIMITS_MAX)?;
        let mut names = BTreeSet::new();
        let mut plans = LimitPlans::new();
        for (name, change) in &declare.limits {
            change.check(name)?;
            if !names.insert(name) {
                return Err(Rejection::out_of_range("limits", format!("{name} twice"), "each limit once"));
            }
            plans.extend(self.plan_limit(name, *change, declare.mode, caller).map(|plan| (&**name, plan)));
        }
        self.check_limit_count(plans.keys().copied())?;
        Ok(plans)
    }

    fn plan_limit(
        &self,
        name: &str,
        change: LimitChange,
        mode: DeclareMode,
        caller: Declarer,
    ) -> Option<LimitPlan> {
        let stored = self.limit(name);
        let wanted = change.over(stored.and_then(|stored| stored.declared));
        let settings = change.over(stored.map(|stored| stored.settings));
        let applied = LimitPlan { change, wanted, settings, declared: Some(wanted) };
        let Some(stored) = stored else { return (mode != DeclareMode::Renew).then_some(applied) };
        let declarer_of = |settings: LimitSettings| {
            let all = &self.jobs.limit_declarers.get(name)?.0;
            all.iter().find(|(declared, _)| *declared == settings).map(|(_, last)| *last)
        };
        let is_upheld =
            self.upholds(stored.declared.and_then(declarer_of), stored.declared.is_some(), caller);
        if mode == DeclareMode::Ensure
            || stored.declared == Some(wanted)
            || mode == DeclareMode::Renew && is_upheld
        {
            return Some(LimitPlan { settings: stored.settings, declared: stored.declared, ..applied });
        }
        let is_running = mode == DeclareMode::Renew
            || declarer_of(wanted).is_some_and(|last| self.still_stands(last, caller.at));
        let is_overridden = stored.declared != Some(stored.settings);
        Some(if is_running && is_overridden {
            LimitPlan { settings: stored.settings, ..applied }
        } else {
            applied
        })
    }

    pub(super) fn store_limits(&mut self, plans: LimitPlans<'_>, mode: DeclareMode, caller: Declarer) {
        for (name, LimitPlan { wanted, settings, declared, .. }) in plans {
            if mode != DeclareMode::Ensure || self.limit(name).is_none() {
                let all = &mut self.jobs.limit_declarers.entry(name.into()).or_default().0;
                all.retain(|(declared, last)| *declared != wanted && last.worker != caller.worker);
                all.insert(0, (wanted, caller));
                all.truncate(RELEASES_MAX);
            }
            let row = Arc::new(LimitRow { declared, ..self.limit_with(name, settings) });
            if self.limit(name) != Some(&row) {
                self.store_limit(row);
            }
        }
    }

    /// Checks that a queue's limit exists and that its declared costs fit. An operator who has lowered the maximum does not
    /// keep an unchanged worker from starting.
    pub(super) fn check_declared_limit(
        &self,
        wanted: &QueueDeclaration,
        row: &JobQueueRow,
        plans: &LimitPlans<'_>,
    ) -> Result<(), Rejection> {
        let Some(name) = row.limit.as_deref() else { return Ok(()) };
        let plan = plans.get(name);
        let max = match plan {
            Some(plan) => plan.settings.max.max(plan.wanted.max),
            None => self.limit(name).ok_or_else(|| unknown_limit(name))?.settings.max,
        };
        let stored =
            self.job_queue(&wanted.queue).ok().filter(|old| plan.is_none() && old.limit == row.limit);
        let stored = stored.and_then(|old| old.declaration.as_deref());
        let check = |new: &QueueOptions, old: Option<&QueueOptions>| {
            let is_new = old.is_none_or(|old| old.job.cost != new.job.cost);
            check_cost(new.job.cost.flatten().filter(|_| is_new), name, max)
        };
        wanted.options.iter().try_for_each(|new| check(new, stored.and_then(|old| old.options.as_ref())))?;
        wanted.tasks.iter().try_for_each(|(task, new)| {
            check(new, stored.and_then(|old| Some(&old.tasks.get(task)?.options)))
        })
    }
}

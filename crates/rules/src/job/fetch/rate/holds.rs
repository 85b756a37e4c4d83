//! The holds of groups, in one queue or in all that use a named limit.
//!
//! Each hold is two entries, by group and by its end. The row of the queue or limit counts them, so that a fetch reads
//! none while there are none. A hold has no effect after its end, and is deleted once all its jobs are back in the index.

use std::collections::BTreeMap;
use std::ops::Bound::Included;
use std::sync::Arc;

use super::named::LimitRow;
use super::parking::aside::held_jobs;
use crate::apply::RuleResult;
use crate::job::limits::{HELD_GROUPS_SHOWN, HOLD_MAX, NAME_BYTES_MAX};
use crate::job::request::check::{check_span, check_text};
use crate::job::transaction::Transaction;
use crate::job::{JobKey, JobQueueRow, JobValue, Span, StartTime};
use crate::outcome::Rejection;
use crate::planted;
use crate::time::Timestamp;

/// Groups, sorted by ID, each with the end of its hold.
pub(in crate::job) type HeldGroups = Vec<(Box<str>, Timestamp)>;

/// What a hold through a queue applies to.
#[derive(Clone, Copy)]
pub(in crate::job) enum HoldScope<'a> {
    Group(&'a str),
    Limit,
    Queue,
}

/// The holds of a queue or a limit, by the prefix of all its entries.
pub(super) struct Holds(JobKey);

impl Holds {
    fn groups(&self) -> JobKey {
        self.0.with("held/")
    }

    fn ends(&self) -> JobKey {
        self.0.with("hold_ends/")
    }
}

impl JobQueueRow {
    pub(super) fn holds(&self) -> Option<Holds> {
        (self.held_groups > 0).then(|| Holds(JobKey::queue(self.queue)))
    }
}

impl LimitRow {
    pub(super) fn holds(&self) -> Option<Holds> {
        (self.held_groups > 0).then(|| Holds(self.key("")))
    }
}

/// The result of one step of ending holds.
#[derive(Default)]
pub(super) struct Ended {
    pub(super) holds: u64,
    /// When the next step is due.
    pub(super) next_at: Option<Timestamp>,
}

fn end_in(value: &JobValue) -> Timestamp {
    Timestamp::from_millis(value.count().cast_signed())
}

impl Transaction<'_> {
    /// Returns the end of a hold after a request, which never shortens it unless it clears it.
    fn hold_end(&self, old: Option<Timestamp>, until: Option<StartTime>) -> RuleResult<Option<Timestamp>> {
        let Some(until) = until else { return Ok(None) };
        let (field, length) = match until {
            StartTime::After(delay) => ("delay", delay),
            StartTime::At(at) => ("until", at.since(self.now).into()),
        };
        check_span(field, Some(length), Span::ZERO, HOLD_MAX)?;
        Ok(Some(self.start_time(until)).max(old))
    }

    /// Sets or clears a hold through a queue. The caller stores its row.
    pub(in crate::job) fn hold(
        &mut self,
        queue: &mut JobQueueRow,
        scope: HoldScope<'_>,
        until: Option<StartTime>,
    ) -> RuleResult<()> {
        let limit = self.limit_of(queue);
        let reach = &self.core.reach;
        match scope {
            HoldScope::Group(group) => {
                // Clearing ends every hold that the queue shows.
                let shared = limit.filter(|own| {
                    (own.settings.per_group || until.is_none()) && reach.contains_limit(&own.name)
                });
                if let Some(limit) = &shared {
                    self.hold_limit(limit, Some(group), until)?;
                }
                if shared.is_none() || until.is_none() {
                    queue.held_groups += self.hold_group(&Holds(JobKey::queue(queue.queue)), group, until)?;
                }
            }
            HoldScope::Limit => {
                let Some(limit) = limit else {
                    let valid =
                        format!("false, because the queue {} has no limit", self.core.name_of(queue.queue));
                    return Err(Rejection::out_of_range("limit", true, valid).into());
                };
                reach.check_limit(&limit.name)?;
                self.hold_limit(&limit, None, until)?;
            }
            HoldScope::Queue => queue.held_until = self.hold_end(queue.held_until, until)?,
        }
        Ok(())
    }

    pub(super) fn hold_limit(
        &mut self,
        limit: &LimitRow,
        group: Option<&str>,
        until: Option<StartTime>,
    ) -> RuleResult<Arc<LimitRow>> {
        let mut row = limit.clone();
        match group {
            Some(group) => row.held_groups += self.hold_group(&Holds(limit.key("")), group, until)?,
            None => row.held_until = self.hold_end(row.held_until, until)?,
        }
        Ok(Arc::clone(self.writes.limit.insert(Arc::new(row))))
    }

    /// Returns the number of holds that it has added. A cleared hold ends now.
    fn hold_group(&mut self, holds: &Holds, group: &str, until: Option<StartTime>) -> RuleResult<u64> {
        check_text("group_id", Some(group), NAME_BYTES_MAX)?;
        let key = holds.groups().with(group);
        let old = self.get(&key)?.as_ref().map(end_in);
        let end = self.hold_end(old, until)?.unwrap_or_default().max(self.now);
        match old {
            Some(old) => self.put(holds.ends().timed(old).with(group), None),
            None if end == self.now => return Ok(0),
            None => {}
        }
        self.put(holds.ends().timed(end).with(group), Some(JobValue::Count(1)));
        self.put(key, Some(JobValue::Count(end.as_millis().cast_unsigned())));
        Ok(old.is_none().into())
    }

    fn holds_on(&self, queue: &JobQueueRow) -> impl Iterator<Item = Holds> + use<> {
        queue.holds().into_iter().chain(self.limit_of(queue).and_then(|limit| limit.holds()))
    }

    /// Returns the end of a group's hold in a queue, while it is held.
    pub(super) fn group_hold(&mut self, queue: &JobQueueRow, group: &str) -> RuleResult<Option<Timestamp>> {
        let ends = self
            .each(self.holds_on(queue), |transaction, holds| transaction.get(&holds.groups().with(group)))?;
        Ok(ends
            .iter()
            .flatten()
            .map(end_in)
            .max()
            .filter(|end| *end > self.now && !planted!(GroupHoldIgnored)))
    }

    pub(in crate::job) fn held_groups_of(&mut self, queue: &JobQueueRow) -> RuleResult<HeldGroups> {
        self.held_groups(self.holds_on(queue))
    }

    pub(super) fn held_groups(&mut self, all: impl IntoIterator<Item = Holds>) -> RuleResult<HeldGroups> {
        let mut ends = BTreeMap::<Box<str>, Timestamp>::new();
        for prefix in all.into_iter().map(|holds| holds.groups()) {
            for (key, value) in self.scan(Included(&prefix), &prefix.end(), HELD_GROUPS_SHOWN)? {
                let end = ends.entry(key.after(&prefix).into()).or_default();
                *end = end_in(&value).max(*end);
            }
        }
        Ok(ends.into_iter().filter(|(_, end)| *end > self.now).take(HELD_GROUPS_SHOWN).collect())
    }

    /// Does one step's work on the holds that end by a time, and on their jobs in these queues.
    pub(super) fn end_holds(
        &mut self,
        holds: Option<Holds>,
        queues: &[Arc<JobQueueRow>],
        by: Timestamp,
    ) -> RuleResult<Ended> {
        let Some(holds) = holds else { return Ok(Ended::default()) };
        let most = self.core.step_jobs().div_ceil(queues.len().max(1));
        let due = self.due_entries(&holds.ends(), most, |end| end <= by)?;
        // A hold stays until a step finds fewer jobs than it could take.
        let share = most / due.len().max(1) + 1;
        let ended = self.each(due, |transaction, hold| {
            let returned = transaction.each(queues, |transaction, queue| {
                // Under another hold, fetches would set the jobs aside again, and this step would never find fewer.
                if transaction.group_hold(queue, &hold.group)?.is_some() {
                    return Ok(0);
                }
                transaction.bring_back(queue, &held_jobs(queue, &hold.group), share)
            })?;
            if returned.contains(&share) {
                return Ok(0);
            }
            transaction.put(holds.groups().with(&hold.group), None);
            transaction.put(hold.key, None);
            Ok(1)
        })?;
        Ok(Ended { holds: ended.into_iter().sum(), next_at: self.first_time(&holds.ends())? })
    }
}

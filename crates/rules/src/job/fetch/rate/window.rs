//! The stored entries of a sliding window: its starts by time and group, and the total of each group.

use std::ops::Bound::Included;
use std::time::Duration;

use crate::apply::RuleResult;
use crate::job::transaction::Transaction;
use crate::job::transaction::range_cache::RangeKey as _;
use crate::job::{JobKey, JobValue, Span};
use crate::time::Timestamp;

/// The most by which the time of a start is rounded up.
const ROUNDING_MAX: Duration = Duration::from_secs(1);

pub(super) struct Window {
    /// The prefix of the starts.
    pub(super) starts: JobKey,
    /// The prefix of the totals.
    pub(super) totals: JobKey,
    /// Its length, or `None` if its limit was removed and so every start has left it.
    pub(super) per: Option<Span>,
}

impl Window {
    /// Returns the time under which a start is counted. It is rounded up by at most 1% of the window, so that starts share
    /// their entries and timers.
    pub(super) fn time_of_start(&self, now: Timestamp) -> Timestamp {
        let step = Span(self.per.unwrap_or_default().0 / 100).duration().min(ROUNDING_MAX);
        now.floor(step).plus(step)
    }
}

/// An entry whose key ends with a time and a group.
pub(super) struct Timed {
    pub(super) key: JobKey,
    pub(super) at: Timestamp,
    pub(super) group: Box<str>,
    pub(super) count: u64,
}

impl Timed {
    fn parse(prefix: &JobKey, (key, value): (JobKey, JobValue)) -> Self {
        let (time, group) = key.after(prefix).split_once('/').unwrap_or_default();
        let at = Timestamp::from_millis(i64::from_str_radix(time, 16).unwrap_or_default());
        Self { at, group: group.into(), count: value.count(), key }
    }
}

impl Transaction<'_> {
    pub(super) fn add_count(&mut self, key: JobKey, amount: u64) -> RuleResult<()> {
        let count = self.count(&key)?.saturating_add(amount);
        self.put(key, Some(JobValue::Count(count)));
        Ok(())
    }

    pub(super) fn subtract_count(&mut self, key: JobKey, amount: u64) -> RuleResult<()> {
        let left = self.count(&key)?.saturating_sub(amount);
        self.put(key, (left > 0).then_some(JobValue::Count(left)));
        Ok(())
    }

    /// Counts a start whose cost is above zero. Returns when it leaves the window.
    pub(super) fn add_start(&mut self, window: &Window, group: &str, cost: u64) -> RuleResult<Timestamp> {
        let per = window.per.unwrap_or_default();
        let at = window.time_of_start(self.now);
        // Reading past the last start caches the absence of later ones. A lookup alone could miss on every attempt,
        // because its key moves with the time.
        let now = window.starts.timed(at);
        let end = window.starts.end();
        self.each([&now, &now.end()], |transaction, from| transaction.first(Included(from), &end, 1))?;
        self.add_count(now.with(group), cost)?;
        self.add_count(window.totals.with(group), cost)?;
        Ok(at.plus(per.duration()))
    }

    /// Returns up to `most` of the earliest entries with a prefix, for as long as they are due.
    pub(super) fn due_entries(
        &mut self,
        prefix: &JobKey,
        most: usize,
        is_due: impl Fn(Timestamp) -> bool,
    ) -> RuleResult<Vec<Timed>> {
        let mut from = prefix.clone();
        let mut due = Vec::new();
        while due.len() < most
            && let Some(entry) = self.first(Included(&from), &prefix.end(), most + 1)?
            && let entry = Timed::parse(prefix, entry)
            && is_due(entry.at)
        {
            from = entry.key.successor();
            due.push(entry);
        }
        Ok(due)
    }

    pub(super) fn first_time(&mut self, prefix: &JobKey) -> RuleResult<Option<Timestamp>> {
        Ok(self.first(Included(prefix), &prefix.end(), 1)?.map(|entry| Timed::parse(prefix, entry).at))
    }

    /// Subtracts up to `most` entries of starts that have left the window, and returns them. Only a planted fault
    /// `forgets` those before a restart.
    pub(super) fn expire_starts(
        &mut self,
        window: &Window,
        most: usize,
        forgets: bool,
    ) -> RuleResult<Vec<Timed>> {
        let now = self.now;
        let resumed_at = self.core.jobs.resumed_at;
        // A start lies in the future only after the clock was reset.
        let expired = self.due_entries(&window.starts, most, |at| {
            window.per.is_none_or(|per| at.plus(per.duration()) <= now)
                || at > now.plus(ROUNDING_MAX)
                || forgets && at <= resumed_at
        })?;
        self.each(&expired, |transaction, starts| {
            transaction.put(starts.key.clone(), None);
            transaction.subtract_count(window.totals.with(&starts.group), starts.count)
        })?;
        Ok(expired)
    }

    /// Returns when the oldest start leaves the window.
    pub(super) fn next_expiry(&mut self, window: &Window) -> RuleResult<Option<Timestamp>> {
        let Some(per) = window.per else { return Ok(None) };
        Ok(self.first_time(&window.starts)?.map(|at| at.plus(per.duration())))
    }
}

//! Rate limits and holds.
//!
//! A limit is a sliding window. The commit that leases a job counts its start twice: in the window's total, and under
//! its time. A task subtracts the starts that have left the window, oldest first. If the task is late, fewer jobs start
//! than the limit allows, and never more. A group without recent starts has no entry.

pub(in crate::job) mod holds;
pub(crate) mod named;
pub(in crate::job) mod parking;
mod refund;
mod window;

use serde::{Deserialize, Serialize};

pub use self::refund::CountedStart;
use self::window::Window;
use crate::apply::{RuleResult, Stop};
use crate::id::QueueNumber;
use crate::job::limits::{RATE_MAX, RATE_WINDOW_MAX};
use crate::job::request::check::check_span;
use crate::job::transaction::{Job, Tally, Transaction};
use crate::job::{JobKey, JobQueueChange, JobQueueRow, JobWhy, Span};
use crate::outcome::Rejection;
use crate::planted;
use crate::queue::create::check_range;
use crate::stamp::Stamp;
use crate::state::{Core, Task};
use crate::time::Timestamp;

/// The name under which starts are counted if they are not counted by group. No group has it.
const NO_GROUP: &str = "";

/// The most jobs that start in any window of a given length.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RateLimit {
    /// The number of starts. Range: 1 to 1,000,000.
    pub max: u32,
    /// The length of the window. Range: 1 s to 31 days.
    pub per: Span,
}

impl RateLimit {
    fn check(self, [max, per]: [&'static str; 2]) -> Result<(), Rejection> {
        check_range(max, self.max, 1, RATE_MAX)?;
        check_span(per, Some(self.per), Span::seconds(1), RATE_WINDOW_MAX)
    }
}

/// Which of a queue's two limits.
#[derive(Clone, Copy)]
enum Scope {
    Group,
    Queue,
}

impl Job {
    fn group_or_none(&self) -> &str {
        self.row.group.as_ref().map_or(NO_GROUP, |group| &group.id)
    }

    /// Returns the group under which its queue's limit counts its next start, if it does.
    fn counted_group(&self, scope: Scope) -> Option<&str> {
        self.rate_limit(scope)?;
        match scope {
            Scope::Group => self.row.group.as_ref().map(|group| &*group.id),
            Scope::Queue => Some(NO_GROUP),
        }
    }

    /// Returns the limit that applies to its next start.
    fn rate_limit(&self, scope: Scope) -> Option<RateLimit> {
        self.queue.limit(scope).filter(|_| !(self.queue.skips_resumes(scope) && self.only_resumes()))
    }
}

impl JobQueueRow {
    /// Returns whether it needs [`Task::Rates`].
    pub(crate) fn has_rate_work(&self) -> bool {
        self.rate_limit.is_some()
            || self.may_have_parked_lanes()
            || self.held_until.is_some()
            || self.held_groups > 0
    }

    pub(crate) fn hold_after(&self, now: Timestamp) -> Option<Timestamp> {
        self.held_until.filter(|until| *until > now)
    }

    /// Returns whether jobs can continue their attempts even if no start is allowed.
    pub(in crate::job) fn resumes_despite_rate(&self, now: Timestamp) -> bool {
        self.rate_skips_resumes && self.hold_after(now).is_none() && !planted!(ResumeWaitsForRate)
    }

    pub(in crate::job) fn with_rate_limits(&self, change: &JobQueueChange) -> Result<Self, Rejection> {
        let rate_limit = change.rate_limit.unwrap_or(self.rate_limit);
        let group_rate_limit = change.group_rate_limit.unwrap_or(self.group_rate_limit);
        rate_limit.map_or(Ok(()), |limit| limit.check(["rate_limit.max", "rate_limit.per"]))?;
        group_rate_limit
            .map_or(Ok(()), |limit| limit.check(["group_rate_limit.max", "group_rate_limit.per"]))?;
        let most = |limit: Option<RateLimit>| limit.map_or(u32::MAX, |limit| limit.max);
        let rate_skips_resumes = change
            .rate_limit
            .map_or(self.rate_skips_resumes, |new| new.is_some() && change.rate_skips_resumes);
        let group_rate_skips_resumes = change
            .group_rate_limit
            .map_or(self.group_rate_skips_resumes, |new| new.is_some() && change.group_rate_skips_resumes);
        let limit = change.limit.as_ref().unwrap_or(&self.limit).clone();
        let is_unparking = self.is_unparking
            || self.limit.is_some() && limit != self.limit
            || group_rate_skips_resumes && !self.group_rate_skips_resumes
            || most(group_rate_limit) > most(self.group_rate_limit)
            || self.rate_limit.is_some() && rate_limit.is_none();
        Ok(Self {
            limit,
            rate_limit,
            group_rate_limit,
            rate_skips_resumes,
            group_rate_skips_resumes,
            is_unparking,
            ..self.clone()
        })
    }

    fn limit(&self, scope: Scope) -> Option<RateLimit> {
        match scope {
            Scope::Group => self.group_rate_limit,
            Scope::Queue => self.rate_limit,
        }
    }

    fn skips_resumes(&self, scope: Scope) -> bool {
        match scope {
            Scope::Group => self.group_rate_skips_resumes,
            Scope::Queue => self.rate_skips_resumes,
        }
    }

    fn window(&self, scope: Scope) -> Window {
        let kind = if matches!(scope, Scope::Group) { "group_starts" } else { "starts" };
        let per = self.limit(scope).map(|limit| limit.per);
        Window { starts: JobKey::new(self.queue, kind, ""), totals: self.total(NO_GROUP), per }
    }

    fn total(&self, group: &str) -> JobKey {
        JobKey::new(self.queue, "rate", group)
    }
}

impl Core {
    /// Runs one step of [`Task::Rates`], and sets its timer once nothing more is due.
    pub(crate) fn slide_rate_windows(&mut self, number: QueueNumber, stamp: &Stamp) -> RuleResult<()> {
        let Some(queue) = self.jobs.queues.get(&number).cloned() else { return Ok(()) };
        let most = self.step_jobs();
        let (done, next, ended) = self.maintain(stamp, |transaction| {
            let scopes = [Scope::Queue, Scope::Group];
            let expired = transaction
                .each(scopes, |transaction, scope| transaction.slide_window(&queue, scope, most))?;
            let unparked = if queue.is_unparking {
                transaction.unpark_any(&queue, most)? + transaction.bring_back_affordable(&queue, most)?
            } else {
                0
            };
            let next = transaction
                .each(scopes, |transaction, scope| transaction.next_expiry(&queue.window(scope)))?;
            let ended = transaction.end_holds(queue.holds(), std::slice::from_ref(&queue), stamp.now)?;
            Ok((expired.into_iter().fold(unparked, usize::max), next, ended))
        })?;
        if matches!(self.jobs.held_back.get(&number), Some(JobWhy::GroupRateLimited(..))) {
            self.jobs.held_back.remove(&number);
        }
        self.recheck_fetches(number);
        if ended.holds > 0 {
            self.edit_job_queue(number, |row| row.held_groups = row.held_groups.saturating_sub(ended.holds));
        }
        if done >= most || ended.next_at.is_some_and(|at| at <= stamp.now) {
            return Err(Stop::Yield);
        }
        let held_until = queue.hold_after(stamp.now);
        if queue.is_unparking || held_until != queue.held_until {
            self.edit_job_queue(number, |row| {
                row.is_unparking = false;
                row.held_until = held_until;
            });
        }
        next.into_iter()
            .flatten()
            .chain(held_until)
            .chain(ended.next_at)
            .for_each(|at| self.tasks.add_at(Task::Rates(number), at));
        Ok(())
    }
}

impl Transaction<'_> {
    pub(in crate::job) fn room(
        &mut self,
        queue: &JobQueueRow,
        limit: RateLimit,
        group: &str,
    ) -> RuleResult<u64> {
        Ok(u64::from(limit.max).saturating_sub(self.count(&queue.total(group))?))
    }

    /// Returns the number of jobs that a queue's hold and its own limit allow to start now.
    pub(in crate::job) fn starts_allowed(&mut self, queue: &JobQueueRow) -> RuleResult<u64> {
        if queue.hold_after(self.now).is_some() {
            return Ok(0);
        }
        queue.rate_limit.map_or(Ok(u64::MAX), |limit| self.room(queue, limit, NO_GROUP))
    }

    /// Returns the job's group and its limit, if it has reached that.
    pub(crate) fn limited_group(&mut self, job: &Job) -> RuleResult<Option<(Box<str>, RateLimit)>> {
        let Some((limit, group)) = job.rate_limit(Scope::Group).zip(job.row.group.as_ref()) else {
            return Ok(None);
        };
        Ok((self.room(&job.queue, limit, &group.id)? == 0).then(|| (group.id.clone(), limit)))
    }

    /// If the job's group has reached its limit, parks the job's lane and returns the reason.
    pub(in crate::job) fn enforce_group_rate(&mut self, job: &Job) -> RuleResult<Option<JobWhy>> {
        let Some((group, limit)) = self.limited_group(job)? else { return Ok(None) };
        self.turn.set_aside += usize::from(self.park(job, &group)?);
        Ok(Some(JobWhy::GroupRateLimited(group, limit)))
    }

    /// Requests the entries that the limit on a job's group would read.
    pub(in crate::job) fn prefetch_group_rate(&mut self, job: &Job) {
        if let Some(group) = job.row.group.as_ref().filter(|_| job.queue.group_rate_limit.is_some()) {
            _ = self.get(&job.queue.total(&group.id));
        }
    }

    /// Counts the start of a job, given as it was before its lease.
    pub(in crate::job) fn count_start(&mut self, job: &Job) -> RuleResult<()> {
        for scope in [Scope::Queue, Scope::Group] {
            if let Some(group) = job.counted_group(scope) {
                let until = self.add_start(&job.queue.window(scope), group, 1)?;
                self.tally(job.queue.queue, Tally::CountedUntil(until));
            }
        }
        self.count_in_limit(job)?;
        self.limited_group(job)?.map_or(Ok(()), |(group, _)| self.park(job, &group).map(drop))
    }

    /// Subtracts up to `most` entries of starts that have left the window. Returns their number.
    fn slide_window(&mut self, queue: &JobQueueRow, scope: Scope, most: usize) -> RuleResult<usize> {
        let expired = self.expire_starts(&queue.window(scope), most, planted!(RateWindowForgotten))?;
        let groups = expired.iter().map(|starts| &*starts.group).filter(|group| *group != NO_GROUP);
        self.each(groups, |transaction, group| transaction.unpark_group(queue, group))?;
        Ok(expired.len())
    }

    /// Returns why a queue's ready jobs cannot start, if a hold or a rate limit explains it.
    pub(in crate::job) fn rate_why(&mut self, queue: &JobQueueRow) -> RuleResult<Option<JobWhy>> {
        if let Some(until) = queue.hold_after(self.now) {
            return Ok(Some(JobWhy::Held(until)));
        }
        if let Some(why) = self.gate_why(queue)? {
            return Ok(Some(why));
        }
        if self.starts_allowed(queue)? == 0 {
            let until = self.next_expiry(&queue.window(Scope::Queue))?;
            return Ok(queue.rate_limit.zip(until).map(|(limit, until)| JobWhy::RateLimited(limit, until)));
        }
        let Some(limit) = queue.group_rate_limit else { return Ok(None) };
        Ok(self.group_if_all_parked(queue)?.map(|group| JobWhy::GroupRateLimited(group, limit)))
    }
}

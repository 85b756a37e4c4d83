//! The effect of named limits and the holds of groups on `why` and on demand.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::Included;

use super::{LimitNumber, NO_GROUP};
use crate::apply::RuleResult;
use crate::job::limits::JOBS_MAX;
use crate::job::transaction::{Job, Transaction};
use crate::job::{Aside, IndexKey, JobIndex, JobQueueRow, JobRef, JobWhy};

/// The most jobs of the ready index that a queue's `why` examines.
const HEADS_EXPLAINED: usize = 32;

/// The room that is left in each window after the demand of the queues that have been counted.
#[derive(Default)]
pub(in crate::job) struct Rooms(BTreeMap<(LimitNumber, Box<str>), u64>);

impl Transaction<'_> {
    pub(super) fn load_all(&mut self, jobs: impl IntoIterator<Item = JobRef>) -> RuleResult<Vec<Job>> {
        let rows = self.each(jobs, |transaction, job| transaction.delivery(job.delivery))?;
        let jobs: Vec<_> = rows.into_iter().filter_map(|row| self.job_of(row?)).collect();
        jobs.iter().for_each(|job| self.prefetch_gate(job));
        Ok(jobs)
    }

    pub(super) fn first_ready_jobs(&mut self, queue: &JobQueueRow, most: usize) -> RuleResult<Vec<Job>> {
        let ready = IndexKey::start(queue.queue, JobIndex::Ready);
        let heads = self.scan(Included(&ready), &ready.end(), most)?;
        self.load_all(heads.iter().filter_map(|(_, head)| head.job()))
    }

    fn limit_hold_why(&self, queue: &JobQueueRow) -> Option<JobWhy> {
        let limit = self.limit_of(queue)?;
        Some(JobWhy::LimitHeld(limit.name.clone(), limit.hold_after(self.now)?))
    }

    /// Returns why a due job cannot start, if its limit or the hold of its group explains it.
    pub(crate) fn job_gate_why(&mut self, queue: &JobQueueRow, job: &Job) -> RuleResult<Option<JobWhy>> {
        if let Some(why) =
            self.barrier(queue, job)?.map(|(why, _)| why).or_else(|| self.limit_hold_why(queue))
        {
            return Ok(Some(why));
        }
        let Some(limit) = self.limit_of(queue) else { return Ok(None) };
        let group = limit.group_of(job);
        let turns = &self.core.jobs.turns;
        let claims = turns.claims_for(limit.number, group, job.delivery.entered);
        let reserved =
            claims.map(|(claimant, claim)| turns.reserved(limit.number, group, Some(claimant), &claim)).min();
        let room = self.limit_room(&limit, group)?.saturating_sub(reserved.unwrap_or_default());
        let used = self.used(&limit, group)?;
        let cost = limit.cost_of(job);
        Ok((cost > room).then(|| JobWhy::LimitReached {
            limit: limit.name.clone(),
            settings: limit.settings,
            group: (group != NO_GROUP).then(|| group.into()),
            used,
            cost,
        }))
    }

    /// Returns the same for a queue, unless it has a job that they allow.
    pub(in crate::job) fn gate_why(&mut self, queue: &JobQueueRow) -> RuleResult<Option<JobWhy>> {
        let mut first = self.limit_hold_why(queue);
        if first.is_some() || !queue.is_gated() {
            return Ok(first);
        }
        let aside = self.first_aside(queue).and_then(|job| self.load_all(job));
        for job in self.first_ready_jobs(queue, HEADS_EXPLAINED)?.into_iter().chain(aside?) {
            match self.job_gate_why(queue, &job)? {
                Some(why @ JobWhy::LimitReached { settings, .. }) if !settings.per_group => {
                    return Ok(Some(why));
                }
                Some(why) => _ = first.get_or_insert(why),
                None => return Ok(None),
            }
        }
        Ok(first)
    }

    /// Returns how many of a queue's `ready` jobs they allow to start, up to `most`, and takes their costs from `rooms`.
    /// Jobs that are not read are taken to cost as much as the one before them.
    pub(in crate::job) fn gate_demand(
        &mut self,
        queue: &JobQueueRow,
        ready: u64,
        most: u64,
        rooms: &mut Rooms,
    ) -> RuleResult<u64> {
        if !queue.is_gated() {
            return Ok(most);
        }
        if self.limit_hold_why(queue).is_some() {
            return Ok(0);
        }
        let limit = self.limit_of(queue);
        let heads = self.first_ready_jobs(queue, JOBS_MAX)?;
        let mut lengths = self.each(&heads, |transaction, head| transaction.jobs_led_by(head))?;
        let unread = ready.saturating_sub(lengths.iter().sum());
        if let Some(last) = lengths.get_mut(JOBS_MAX - 1) {
            *last += unread;
        }
        // It takes a worker to set jobs aside, and so to reach the ones behind them.
        let mut may_hide_jobs = false;
        let mut blocked = BTreeSet::new();
        let mut demand = 0;
        for (head, length) in heads.iter().zip(lengths) {
            if let Some((_, aside)) = self.barrier(queue, head)? {
                may_hide_jobs |=
                    heads.len() == JOBS_MAX || aside != Aside::Hold && self.has_follower(head)?;
                continue;
            }
            let length = length.min(most - demand);
            let Some(limit) = limit.as_ref().filter(|limit| limit.cost_of(head) > 0) else {
                demand += length;
                continue;
            };
            let group = limit.group_of(head);
            let cost = limit.cost_of(head);
            let room = rooms.0.entry((limit.number, group.into())).or_insert(self.limit_room(limit, group)?);
            let started = if blocked.contains(group) { 0 } else { length.min(*room / cost) };
            // A job that does not fit keeps the later ones of its queue waiting.
            blocked.extend((started < length).then_some(group));
            *room -= started * cost;
            demand += started;
        }
        let skips_resumes = limit.is_some_and(|limit| !limit.settings.count_resumes);
        let resumed =
            if skips_resumes && heads.len() == JOBS_MAX { self.count(&queue.resumed_count())? } else { 0 };
        Ok(demand.max(resumed).max(may_hide_jobs.into()).min(most))
    }

    fn has_follower(&mut self, head: &Job) -> RuleResult<bool> {
        let Some(lane) = head.lane().filter(|_| !head.is_fifo()) else { return Ok(false) };
        Ok(self.refs(&lane, None, 2)?.len() > 1)
    }

    /// Estimates the number of jobs in a lane that could run at once.
    fn jobs_led_by(&mut self, head: &Job) -> RuleResult<u64> {
        let Some(lane) = head.lane().filter(|_| !head.queue.runs_one_per_key()) else { return Ok(1) };
        match head.row.group.as_ref().filter(|_| !head.resumes_apart()) {
            Some(group) => Ok(self.group_counts(head.queue.queue, &group.id)?.ready.max(1)),
            None => Ok(self.refs(&lane, None, JOBS_MAX)?.len() as u64),
        }
    }
}

//! The effect of named limits and the holds of groups on `why` and on demand.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::Included;

use super::gate::{Gate, place_window};
use super::{LimitNumber, LimitRow, NO_GROUP};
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
        let whys = self.each(limit.gates(job), |transaction, gate| transaction.why_at(&limit, gate, job))?;
        // A gate that has no room explains more than one that keeps it for another job.
        let has_room = |why: &JobWhy| match why {
            JobWhy::LimitFull { active, concurrency, .. } => active < concurrency,
            JobWhy::LimitReached { settings, used, cost, .. } => used + cost <= settings.max,
            _ => false,
        };
        Ok(whys.into_iter().flatten().min_by_key(has_room))
    }

    fn why_at(&mut self, limit: &LimitRow, gate: Gate, job: &Job) -> RuleResult<Option<JobWhy>> {
        let window = gate.window(limit, job);
        let turns = &self.core.jobs.turns;
        let claims = turns.claims_for(limit.number, &window, job.delivery.entered);
        let reserved =
            claims.map(|(claimant, claim)| turns.reserved(limit.number, &window, Some(claimant), &claim));
        let reserved = reserved.min().unwrap_or_default();
        let used = self.used_at(limit, gate, job)?;
        let cost = gate.cost(limit, job);
        if cost <= gate.max(limit).saturating_sub(used).saturating_sub(reserved) {
            return Ok(None);
        }
        let name = limit.name.clone();
        let group = job.row.group.as_ref().filter(|_| gate.is_per_group(limit)).map(|group| group.id.clone());
        Ok(Some(match gate {
            Gate::Rate => JobWhy::LimitReached { limit: name, settings: limit.settings, group, used, cost },
            Gate::Concurrency | Gate::GroupConcurrency => {
                JobWhy::LimitFull { limit: name, group, active: used, concurrency: gate.max(limit) }
            }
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
                Some(why @ JobWhy::LimitFull { group: None, .. }) => return Ok(Some(why)),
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
        let places = limit.as_ref().map_or(u64::MAX, |limit| self.places_left(limit, rooms));
        let most = most.min(places);
        if most == 0 {
            return Ok(0);
        }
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
            demand += match &limit {
                Some(limit) => self.take_room(limit, head, length, rooms, &mut blocked)?,
                None => length,
            };
        }
        let skips_resumes = limit.is_some_and(|limit| !limit.settings.count_resumes);
        let resumed =
            if skips_resumes && heads.len() == JOBS_MAX { self.count(&queue.resumed_count())? } else { 0 };
        Ok(demand.max(resumed).max(may_hide_jobs.into()).min(most))
    }

    fn places_left(&self, limit: &LimitRow, rooms: &Rooms) -> u64 {
        let free = || Gate::Concurrency.max(limit).saturating_sub(self.core.active_under(limit));
        rooms.0.get(&(limit.number, place_window(NO_GROUP).into())).copied().unwrap_or_else(free)
    }

    /// Returns how many of `wanted` jobs like `head` fit at every gate, and takes their costs from `rooms`.
    fn take_room(
        &mut self,
        limit: &LimitRow,
        head: &Job,
        wanted: u64,
        rooms: &mut Rooms,
        blocked: &mut BTreeSet<Box<str>>,
    ) -> RuleResult<u64> {
        let mut started = wanted;
        let mut needs = Vec::new();
        for gate in limit.gates(head) {
            let cost = gate.cost(limit, head);
            let key = (limit.number, Box::from(gate.window(limit, head)));
            let room = rooms.0.get(&key).map_or_else(|| self.room_at(limit, gate, head), |room| Ok(*room))?;
            let Some(fitting) = room.checked_div(cost) else { continue };
            let fitting = if blocked.contains(&key.1) { 0 } else { fitting };
            // A job that does not fit keeps the later ones of its queue waiting.
            blocked.extend((fitting < started).then(|| key.1.clone()));
            started = started.min(fitting);
            needs.push((key, room, cost));
        }
        rooms.0.extend(needs.into_iter().map(|(key, room, cost)| (key, room - started * cost)));
        Ok(started)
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

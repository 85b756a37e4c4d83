//! Decides whether the hold of a job's group, its limit and the claims of others let a fetch start it.

use std::borrow::Cow;
use std::sync::Arc;

use super::turns::{Change, Claim};
use super::{LimitRow, NO_GROUP};
use crate::apply::RuleResult;
use crate::job::transaction::{Job, Tally, Transaction};
use crate::job::{Aside, JobKey, JobQueueRow, JobRef, JobWhy};
use crate::planted;

/// A part of a limit in which a job needs room.
///
/// A job passes them in this order. While it waits at one, it keeps its claims on the earlier ones and has none on the later
/// ones, so two queues cannot wait for each other. Its claims share their age, so it loses nothing by moving between gates.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Gate {
    GroupConcurrency,
    Rate,
    Concurrency,
}

/// Returns the name under which claims wait for the places of a group, or of the whole limit. No group has such a name.
pub(super) fn place_window(group: &str) -> String {
    format!("{}{group}", JobKey::SEPARATOR)
}

pub(super) fn is_group_place(window: &str) -> bool {
    window.strip_prefix(JobKey::SEPARATOR).is_some_and(|group| group != NO_GROUP)
}

impl LimitRow {
    /// Iterates over the gates at which a job needs room.
    pub(super) fn gates(&self, job: &Job) -> impl Iterator<Item = Gate> + use<> {
        let has_group_place = self.settings.group_concurrency.is_some() && job.row.group.is_some();
        let gates = [
            has_group_place.then_some(Gate::GroupConcurrency),
            self.settings.has_rate().then_some(Gate::Rate),
            self.settings.concurrency.map(|_| Gate::Concurrency),
        ];
        gates.into_iter().flatten()
    }
}

impl Gate {
    /// Returns the name under which a job's claims wait.
    pub(super) fn window<'j>(self, limit: &LimitRow, job: &'j Job) -> Cow<'j, str> {
        match self {
            Self::GroupConcurrency => place_window(job.group_or_none()).into(),
            Self::Rate => limit.group_of(job).into(),
            Self::Concurrency => place_window(NO_GROUP).into(),
        }
    }

    pub(super) fn cost(self, limit: &LimitRow, job: &Job) -> u64 {
        if self == Self::Rate { limit.cost_of(job) } else { 1 }
    }

    pub(super) fn max(self, limit: &LimitRow) -> u64 {
        match self {
            Self::GroupConcurrency => limit.settings.group_concurrency.map_or(u64::MAX, u64::from),
            Self::Rate => limit.settings.max,
            Self::Concurrency => limit.settings.concurrency.map_or(u64::MAX, u64::from),
        }
    }

    pub(super) fn is_per_group(self, limit: &LimitRow) -> bool {
        self == Self::GroupConcurrency || self == Self::Rate && limit.settings.per_group
    }

    /// Returns the mark of the jobs that are parked at it.
    fn aside(self) -> Option<Aside> {
        match self {
            Self::GroupConcurrency => Some(Aside::Place),
            Self::Rate => Some(Aside::Room),
            Self::Concurrency => None,
        }
    }

    /// Returns whether a queue's claim is kept for another of its jobs, which may cost more. With a single window, a fetch
    /// stops at its first job that does not fit, so that job takes over the claim. Any job can use a place.
    fn is_for_another(self, claim: &Claim, limit: &LimitRow, job: &Job) -> bool {
        self == Self::Rate
            && limit.settings.per_group
            && claim.job.is_some_and(|order| order != job.delivery.entered)
    }
}

/// A job's request for room at a gate.
struct Bid<'j> {
    window: Cow<'j, str>,
    /// Its claim, unless its queue has one for a job that is ahead of it.
    claim: Option<Claim>,
    /// Whether the window has room for it, if the claims are ignored.
    has_room: bool,
    is_granted: bool,
}

impl JobQueueRow {
    /// Returns whether a named limit or the hold of a group can keep its jobs from starting.
    pub(in crate::job) fn is_gated(&self) -> bool {
        self.limit.is_some() || self.held_groups > 0
    }
}

impl Transaction<'_> {
    /// Returns why a job cannot start, however much room its window has.
    pub(super) fn barrier(&mut self, queue: &JobQueueRow, job: &Job) -> RuleResult<Option<(JobWhy, Aside)>> {
        if let Some(limit) = self.limit_of(queue)
            && let cost = limit.cost_of(job)
            && cost > limit.settings.max
        {
            let why = JobWhy::CostTooHigh {
                job: job.row.id,
                cost,
                limit: limit.name.clone(),
                max: limit.settings.max,
            };
            return Ok(Some((why, Aside::Cost(cost))));
        }
        let Some(group) = &job.row.group else { return Ok(None) };
        Ok(self
            .group_hold(queue, &group.id)?
            .map(|until| (JobWhy::GroupHeld(group.id.clone(), until), Aside::Hold)))
    }

    /// Returns how much of a gate's maximum is taken in a job's window.
    pub(super) fn used_at(&mut self, limit: &LimitRow, gate: Gate, job: &Job) -> RuleResult<u64> {
        match (gate, &job.row.group) {
            (Gate::GroupConcurrency, Some(group)) => {
                let active = self.active_in_group(limit, job.queue.queue, group)?;
                Ok(active + self.core.stopping_in_group(limit, group))
            }
            (Gate::GroupConcurrency, None) => Ok(0),
            (Gate::Rate, _) => self.used(limit, limit.group_of(job)),
            (Gate::Concurrency, _) if planted!(FetchForgetsItsPlaces) => Ok(self.core.active_under(limit)),
            (Gate::Concurrency, _) => Ok(self.core.active_under(limit) + self.turn.started),
        }
    }

    pub(super) fn room_at(&mut self, limit: &LimitRow, gate: Gate, job: &Job) -> RuleResult<u64> {
        Ok(gate.max(limit).saturating_sub(self.used_at(limit, gate, job)?))
    }

    /// Requests the entries that [`Self::stops_at_gate`] would read.
    pub(in crate::job) fn prefetch_gate(&mut self, job: &Job) {
        if job.queue.is_gated() {
            _ = self.barrier(&job.queue, job);
        }
        let Some(limit) = self.limit_of(&job.queue) else { return };
        if limit.settings.has_rate() {
            _ = self.count(&limit.window().totals.with(job.group_or_none()));
        }
        for gate in limit.gates(job).filter(|gate| *gate != Gate::Concurrency) {
            let is_full = self.room_at(&limit, gate, job).is_ok_and(|room| room < gate.cost(&limit, job));
            if is_full && gate.is_per_group(&limit) {
                _ = self.can_park_for_room(job);
            }
        }
    }

    /// Returns whether a job that nothing else holds back has to wait. It then claims room, or is set aside.
    pub(in crate::job) fn stops_at_gate(&mut self, job: &Job, leased: &Job) -> RuleResult<bool> {
        // A breaker looks for probes behind the heads of lanes. Setting one aside again would repeat the fetch forever.
        if job.aside().is_some_and(Aside::is_unlisted) {
            return Ok(true);
        }
        if let Some((_, aside)) = self.barrier(&job.queue, job)? {
            return self.set_aside(job, aside).map(|_| true);
        }
        let Some(limit) = self.limit_of(&job.queue) else { return Ok(false) };
        let ticket = self.oldest_ticket(&limit, job);
        let mut granted = Vec::new();
        for gate in limit.gates(job) {
            let bid = self.bid(&limit, gate, job, ticket)?;
            if bid.is_granted {
                granted.push(bid);
                continue;
            }
            // A job whose key is busy claims nothing, and is refused when it is saved.
            if self.would_conflict(job, leased)? {
                return Ok(false);
            }
            let is_parked = self.wait_for_room(&limit, gate, job, bid.has_room)?;
            for earlier in granted.iter().filter(|_| !is_parked) {
                let old = self.own_claim(&limit, &earlier.window);
                let has_waited = old.waits_for_rate && old.job == Some(job.delivery.entered);
                let waits_for_rate = gate == Gate::Rate || has_waited;
                self.note_claim(earlier, |claim| Claim { waits_for_rate, ..claim });
            }
            self.note_claim(&bid, |claim| Claim { is_parked, ..claim });
            return Ok(true);
        }
        Ok(false)
    }

    /// Returns the oldest ticket among the claims for a job. With a later one, a worker with other filters would wait for a
    /// queue that waits for the job.
    fn oldest_ticket(&self, limit: &LimitRow, job: &Job) -> u64 {
        if !self.core.jobs.turns.has_claims(limit.number) {
            return Claim::LAST.ticket;
        }
        let order = job.delivery.entered;
        let oldest_at = |gate: Gate| {
            let window = gate.window(limit, job);
            let own = Some(self.own_claim(limit, &window)).filter(|claim| claim.job == Some(order));
            let stored = self.core.jobs.turns.claims_for(limit.number, &window, order);
            let others = stored.filter(|(claimant, _)| Some(*claimant) != self.turn.claimant);
            others.map(|(_, claim)| claim).chain(own).map(|claim| claim.ticket).min()
        };
        limit.gates(job).filter_map(oldest_at).min().unwrap_or(Claim::LAST.ticket)
    }

    /// Ends the claim on a group's place for a job that a fetch has passed over for another reason.
    pub(in crate::job) fn give_up_place(&mut self, queue: &Arc<JobQueueRow>, job: JobRef) -> RuleResult<()> {
        let limit = self.limit_of(queue).filter(|limit| limit.settings.group_concurrency.is_some());
        let Some(limit) = limit else { return Ok(()) };
        let Some(job) = self.load(queue, job)?.filter(|job| job.row.group.is_some()) else { return Ok(()) };
        let window = Gate::GroupConcurrency.window(&limit, &job);
        if self.own_claim(&limit, &window).job == Some(job.delivery.entered) {
            let unneeded = Change { claim: None, has_started: false, has_seen_job: false };
            self.turn.changes.entry(window.into()).or_insert(unneeded);
        }
        Ok(())
    }

    fn bid<'j>(&mut self, limit: &LimitRow, gate: Gate, job: &'j Job, ticket: u64) -> RuleResult<Bid<'j>> {
        let window = gate.window(limit, job);
        let cost = gate.cost(limit, job);
        let room = self.room_at(limit, gate, job)?;
        let earlier = self.own_claim(limit, &window);
        let is_second =
            gate.is_for_another(&earlier, limit, job) && earlier.priority >= job.delivery.priority;
        let turn = self.delivery(job.delivery.sequence)?.and_then(|row| row.turn);
        let claim = Claim {
            job: Some(job.delivery.entered),
            priority: job.delivery.priority,
            position: turn.unwrap_or(job.delivery.entered),
            cost,
            ticket: ticket.min(earlier.ticket),
            is_parked: false,
            waits_for_rate: false,
            is_kept: false,
            skips_rate: gate == Gate::GroupConcurrency && limit.cost_of(job) == 0,
            ..earlier
        };
        let reserved_before =
            |claim: Claim| self.core.jobs.turns.reserved(limit.number, &window, self.turn.claimant, &claim);
        let reserved = match is_second {
            _ if planted!(LimitClaimIgnored) => 0,
            true => {
                reserved_before(Claim { ticket: Claim::LAST.ticket, ..claim }).saturating_add(earlier.cost)
            }
            false => reserved_before(claim),
        };
        let is_outranked = gate == Gate::GroupConcurrency
            && earlier.job.is_some_and(|order| order != job.delivery.entered)
            && earlier.priority > claim.priority;
        Ok(Bid {
            window,
            claim: (!is_second && !is_outranked && cost > 0).then_some(claim),
            has_room: cost <= room,
            is_granted: cost <= room.saturating_sub(reserved),
        })
    }

    fn note_claim(&mut self, bid: &Bid<'_>, edit: impl FnOnce(Claim) -> Claim) {
        let Some(claim) = bid.claim else { return };
        let has_started = self.turn.changes.get(&*bid.window).is_some_and(|change| change.has_started);
        let claim = Some(edit(claim));
        self.turn.changes.insert((*bid.window).into(), Change { claim, has_started, has_seen_job: true });
    }

    /// Keeps fetches from stepping over all the jobs of a window. Returns whether the job has left the ready index.
    fn wait_for_room(&mut self, limit: &LimitRow, gate: Gate, job: &Job, has_room: bool) -> RuleResult<bool> {
        match (gate, &job.row.group) {
            (Gate::Concurrency, _) => self.turn.is_full = true,
            (Gate::Rate, _) if !limit.settings.per_group => self.turn.is_blocked = true,
            (_, None) => _ = self.set_aside(job, Aside::Ungrouped)?,
            (Gate::Rate, Some(_)) => return Ok(!has_room && self.set_aside(job, Aside::Room)?),
            (Gate::GroupConcurrency, Some(group)) => {
                // A handler that is still stopping does not count here, since a restart would forget it.
                let is_full = self.active_in_group(limit, job.queue.queue, group)? >= gate.max(limit);
                return Ok(is_full && self.set_aside(job, Aside::Place)?);
            }
        }
        Ok(false)
    }

    /// Returns whether the running fetch has to end, although it may have more candidates.
    pub(in crate::job) fn has_turn_ended(&self, queue: &JobQueueRow) -> bool {
        self.core.is_interrupted(&self.turn)
            || self.turn.is_full
            || self.turn.is_blocked
                && self.core.limit_of(queue).is_some_and(|limit| limit.settings.count_resumes)
    }

    fn own_claim(&self, limit: &LimitRow, window: &str) -> Claim {
        let stored = || self.core.jobs.turns.claim(limit.number, window, self.turn.claimant?);
        self.turn.changes.get(window).map_or_else(stored, |change| change.claim).unwrap_or(Claim::LAST)
    }

    /// Puts the running fetch's queue behind the others at a gate, because it has started a job.
    pub(super) fn use_turn(&mut self, limit: &LimitRow, gate: Gate, job: &Job, cost: u64) -> RuleResult<()> {
        let window = gate.window(limit, job);
        let earlier = self.own_claim(limit, &window);
        let taken = earlier.taken.saturating_add(cost);
        let change = if gate.is_for_another(&earlier, limit, job) {
            let has_seen_job = self.turn.changes.get(&*window).is_some_and(|change| change.has_seen_job);
            Change { claim: Some(Claim { taken, ..earlier }), has_started: true, has_seen_job }
        } else {
            let has_more = match job.row.group.as_ref().filter(|_| gate.is_per_group(limit)) {
                Some(group) => self.group_counts(job.queue.queue, &group.id)?.ready > 0,
                None => true,
            };
            let claim = has_more.then_some(Claim { priority: job.delivery.priority, taken, ..Claim::LAST });
            Change { claim, has_started: true, has_seen_job: false }
        };
        self.turn.changes.insert(window.into(), change);
        Ok(())
    }

    /// Makes the claims for a job follow a change to it.
    pub(in crate::job) fn follow_claims(&mut self, old: &Job, new: Option<&Job>) {
        let core = self.core;
        let turns = &core.jobs.turns;
        let Some(limit) = core.limit_of(&old.queue).filter(|limit| turns.has_claims(limit.number)) else {
            return;
        };
        let order = old.delivery.entered;
        for gate in limit.gates(old) {
            let window = gate.window(limit, old);
            if turns.claims_for(limit.number, &window, order).next().is_none() {
                continue;
            }
            let is_same = |new: &&Job| {
                new.is_due()
                    && gate.window(limit, new) == window
                    && gate.cost(limit, new) == gate.cost(limit, old)
            };
            let is_parked = new.filter(is_same).and_then(|new| match new.aside() {
                None | Some(Aside::Ungrouped) => Some(false),
                aside => (aside == gate.aside()).then_some(true),
            });
            self.tally(old.queue.queue, Tally::ClaimedJob(limit.number, window.into(), order, is_parked));
        }
    }
}

//! The order in which queues use a named limit that they have reached.
//!
//! A fetch whose next job does not fit leaves a claim on the window, and others start only what leaves room for the
//! claims ahead of theirs. Claims sort by priority, then by the cost started in this round, then by age. A round begins
//! whenever room frees, so the oldest claim cannot starve, and a large fetch takes only its share of a burst.
//!
//! The places of a limit's concurrency, and those of each group, are windows too, in which every job costs 1.
//!
//! Claims are kept in memory, and last while workers ask for jobs ([`lapse`]). Losing them changes nothing but the order.

mod lapse;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;

use super::LimitNumber;
use super::gate::is_group_place;
use crate::apply::{RuleResult, Stop};
use crate::id::{QueueNumber, Sequence};
use crate::job::fetch::Fetched;
use crate::job::limits::{CLAIM_AFTER_POLL, CLAIM_AFTER_WAIT, PARKED_CLAIMS_MAX};
use crate::job::transaction::Transaction;
use crate::job::{Fetch, JobQueueRow, Span};
use crate::stamp::Stamp;
use crate::state::{Core, Task};
use crate::time::Timestamp;

/// The workers of a queue whose fetches have the same filters, and so could start the same jobs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Claimant {
    queue: QueueNumber,
    filters: u64,
}

impl Claimant {
    pub(in crate::job) fn of(queue: QueueNumber, fetch: &Fetch) -> Self {
        let mut hasher = DefaultHasher::new();
        (fetch.min_priority, fetch.max_priority, fetch.ignore_start, fetch.replays_failures)
            .hash(&mut hasher);
        (&fetch.ignore_groups, fetch.group_limit.as_ref().map(|limit| (limit.default, &limit.tiers)))
            .hash(&mut hasher);
        (&fetch.workflows, fetch.replays_repairs).hash(&mut hasher);
        Self { queue, filters: hasher.finish() }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Claim {
    /// The creation order of the job that waits. Without one, it only keeps a share for the next fetch.
    pub(super) job: Option<Sequence>,
    pub(super) priority: i32,
    /// The position of that job among the ready jobs of its priority.
    pub(super) position: Sequence,
    pub(super) cost: u64,
    /// The cost that its claimant has started in this round.
    pub(super) taken: u64,
    pub(super) ticket: u64,
    /// Whether its job is out of the ready index, where no fetch sees it.
    pub(super) is_parked: bool,
    /// Whether it keeps a group's place while its job waits for the rate. That stays set while the job waits for the whole
    /// limit's concurrency. Otherwise two queues could change each other's claims forever.
    pub(super) waits_for_rate: bool,
    /// Whether it is for a group's place, and its job needs nothing of the rate.
    pub(super) skips_rate: bool,
    /// Whether it has outlasted its worker's requests. It then has no share beyond its own job.
    pub(super) is_kept: bool,
}

impl Claim {
    /// The position of a claimant without a claim. It gets a ticket when it is stored.
    pub(super) const LAST: Self = Self {
        job: None,
        priority: 0,
        position: Sequence(0),
        cost: 0,
        taken: 0,
        ticket: u64::MAX,
        is_parked: false,
        waits_for_rate: false,
        skips_rate: false,
        is_kept: false,
    };

    /// Returns whether it could stay unused for long, if a fetch has started a job of this priority without reaching it.
    fn is_far_behind(&self, priority: i32) -> bool {
        self.priority < priority || self.job.is_some()
    }

    fn rank(&self) -> (Reverse<i32>, u64, u64) {
        (Reverse(self.priority), self.taken, self.ticket)
    }
}

/// What a fetch has done in one window.
#[derive(Debug)]
pub(super) struct Change {
    pub(super) claim: Option<Claim>,
    pub(super) has_started: bool,
    /// Whether it found that the claim's job is waiting.
    pub(super) has_seen_job: bool,
}

/// The state of a running fetch.
#[derive(Debug, Default)]
pub(crate) struct Turn {
    pub(super) claimant: Option<Claimant>,
    /// By window.
    pub(super) changes: BTreeMap<Box<str>, Change>,
    /// Whether its queue could start no job, whatever its limit's room.
    pub(in crate::job) is_closed: bool,
    /// Whether a job waits for the window that all the others need too.
    pub(in crate::job) is_blocked: bool,
    /// Whether a job waits for a place of the whole limit, which even those that resume need.
    pub(super) is_full: bool,
    /// The number of jobs that it has started, which their queue's counters do not include yet.
    pub(super) started: u64,
    /// The priority of the last of them, which is the lowest.
    pub(super) last_priority: Option<i32>,
    /// The number of jobs that it has set aside, and of lanes that it has parked instead of starting their job.
    pub(in crate::job) set_aside: usize,
}

/// The groups in whose windows a claimant has claims.
#[derive(Debug)]
struct Claimed {
    limit: LimitNumber,
    listed: BTreeSet<Box<str>>,
    parked: BTreeSet<Box<str>>,
    /// When they lapse, unless a worker is then waiting.
    until: Timestamp,
}

type Claims = BTreeMap<Claimant, Claim>;

#[derive(Debug, Default)]
pub(crate) struct Turns {
    windows: BTreeMap<LimitNumber, BTreeMap<Box<str>, Claims>>,
    claimants: BTreeMap<Claimant, Claimed>,
    last_ticket: u64,
    /// The jobs whose claims have lapsed while their workers were busy.
    missed: BTreeSet<Sequence>,
    /// The queues that [`Task::Turns`] rechecks. A task that is serving a queue cannot add itself again.
    rechecks: BTreeSet<QueueNumber>,
    /// The runs of that task since it last yielded.
    reviews: u32,
}

impl Turns {
    fn claims(&self, limit: LimitNumber, group: &str) -> impl Iterator<Item = (Claimant, Claim)> {
        let claims = self.windows.get(&limit).and_then(|windows| windows.get(group));
        claims.into_iter().flatten().map(|(claimant, claim)| (*claimant, *claim))
    }

    pub(super) fn has_claims(&self, limit: LimitNumber) -> bool {
        self.windows.contains_key(&limit)
    }

    pub(super) fn claims_for(
        &self,
        limit: LimitNumber,
        group: &str,
        job: Sequence,
    ) -> impl Iterator<Item = (Claimant, Claim)> {
        self.claims(limit, group).filter(move |(_, claim)| claim.job == Some(job))
    }

    pub(super) fn claim(&self, limit: LimitNumber, group: &str, claimant: Claimant) -> Option<Claim> {
        self.windows.get(&limit)?.get(group)?.get(&claimant).copied()
    }

    /// Returns the room that belongs to the claims ahead of this one.
    pub(super) fn reserved(
        &self,
        limit: LimitNumber,
        group: &str,
        claimant: Option<Claimant>,
        own: &Claim,
    ) -> u64 {
        // A job that needs no rate passes a claim that waits for it, and those that wait behind that one.
        let at_rate = self.claims(limit, group).filter(|(_, claim)| own.skips_rate && claim.waits_for_rate);
        let passes_from = at_rate.map(|(_, claim)| claim.rank()).min();
        let is_passed =
            |claim: &Claim| !claim.skips_rate && passes_from.is_some_and(|rank| rank <= claim.rank());
        self.claims(limit, group)
            .filter(|(other, claim)| {
                Some(*other) != claimant
                    && claim.job != own.job
                    && claim.rank() < own.rank()
                    && !is_passed(claim)
            })
            .map(|(_, claim)| {
                let share = if claim.is_kept { 0 } else { own.taken.saturating_sub(claim.taken) };
                claim.cost.max(share)
            })
            .fold(0, u64::saturating_add)
    }

    pub(super) fn will_recheck(&self, queue: QueueNumber) -> bool {
        self.rechecks.contains(&queue)
    }

    /// Returns all claims for parked jobs once there are too many. Those in windows that are in demand soon return,
    /// whereas refusing new claims would leave the room to windows that may be idle for days.
    fn claims_to_drop(&self) -> Vec<(LimitNumber, Box<str>, Claimant)> {
        if self.claimants.values().map(|claimed| claimed.parked.len()).sum::<usize>() < PARKED_CLAIMS_MAX {
            return Vec::new();
        }
        let parked = self.claimants.iter().flat_map(|(claimant, claimed)| {
            claimed.parked.iter().map(|group| (claimed.limit, group.clone(), *claimant))
        });
        parked.collect()
    }

    fn claimants_in(&self, queue: QueueNumber) -> Vec<Claimant> {
        let all = Claimant { queue, filters: 0 }..=Claimant { queue, filters: u64::MAX };
        self.claimants.range(all).map(|(claimant, _)| *claimant).collect()
    }

    fn insert(&mut self, limit: LimitNumber, group: &str, claimant: Claimant, mut claim: Claim) {
        if claim.ticket == Claim::LAST.ticket {
            self.last_ticket += 1;
            claim.ticket = self.last_ticket;
        }
        self.windows.entry(limit).or_default().entry(group.into()).or_default().insert(claimant, claim);
        let new = Claimed { limit, listed: BTreeSet::new(), parked: BTreeSet::new(), until: Timestamp::ZERO };
        let Claimed { listed, parked, .. } = self.claimants.entry(claimant).or_insert(new);
        let (from, to) = if claim.is_parked { (listed, parked) } else { (parked, listed) };
        from.remove(group);
        to.insert(group.into());
    }

    fn remove(&mut self, limit: LimitNumber, group: &str, claimant: Claimant) -> Option<()> {
        let windows = self.windows.get_mut(&limit)?;
        let claims = windows.get_mut(group)?;
        claims.remove(&claimant);
        if claims.is_empty() {
            windows.remove(group);
        }
        if windows.is_empty() {
            self.windows.remove(&limit);
        }
        let claimed = self.claimants.get_mut(&claimant)?;
        claimed.listed.remove(group);
        claimed.parked.remove(group);
        if claimed.listed.is_empty() && claimed.parked.is_empty() {
            self.claimants.remove(&claimant);
        }
        Some(())
    }
}

impl Transaction<'_> {
    fn fetch_in_turn(&mut self, queue: &Arc<JobQueueRow>, fetch: &Fetch) -> RuleResult<(Fetched, Turn)> {
        self.turn.claimant = queue.limit.is_some().then(|| Claimant::of(queue.queue, fetch));
        Ok((self.fetch(queue, fetch)?, std::mem::take(&mut self.turn)))
    }
}

impl Core {
    /// Returns whether a fetch has set aside as many jobs as one commit should change.
    pub(super) fn is_interrupted(&self, turn: &Turn) -> bool {
        turn.set_aside >= self.step_jobs()
    }

    /// Runs a fetch and updates its claims. If it was interrupted before it found a job, its task yields.
    pub(in crate::job) fn run_fetch(
        &mut self,
        queue: &Arc<JobQueueRow>,
        fetch: &Fetch,
        stamp: &Stamp,
    ) -> RuleResult<Fetched> {
        let ((jobs, why), turn) =
            self.maintain(stamp, |transaction| transaction.fetch_in_turn(queue, fetch))?;
        let is_interrupted = self.is_interrupted(&turn);
        if let Some(claimant) = turn.claimant {
            let is_drained = self.queues.get(&queue.queue).is_some_and(|state| state.counters.ready == 0);
            self.end_turn(queue, turn, !is_interrupted && (jobs.len() < fetch.max_jobs || is_drained));
            let is_poll = fetch.wait == Span::ZERO && !self.jobs.roster.has_connected(queue.queue, stamp.now);
            self.extend_claims(claimant, if is_poll { CLAIM_AFTER_POLL } else { CLAIM_AFTER_WAIT });
        }
        if is_interrupted && jobs.is_empty() { Err(Stop::Yield) } else { Ok((jobs, why)) }
    }

    /// Returns what a fetch would lease for a worker that watches, and claims room for a job that would not fit.
    pub(in crate::job) fn rehearse_fetch(
        &mut self,
        queue: &Arc<JobQueueRow>,
        fetch: &Fetch,
        stamp: &Stamp,
    ) -> RuleResult<Fetched> {
        let ((jobs, why), mut turn) =
            self.rehearse(stamp, |transaction| transaction.fetch_in_turn(queue, fetch))?;
        // No worker will fetch, so every later rehearsal would step over the same jobs.
        if jobs.is_empty() && turn.set_aside > 0 {
            return self.run_fetch(queue, fetch, stamp);
        }
        // It has started nothing, so ending a claim for that would only cause the next rehearsal.
        turn.last_priority = None;
        turn.changes.retain(|_, change| !change.has_started);
        for claim in turn.changes.values_mut().filter_map(|change| change.claim.as_mut()) {
            claim.is_parked = false;
        }
        self.end_turn(queue, turn, jobs.is_empty());
        Ok((jobs, why))
    }

    /// Stores the claims of a fetch. If it `has_seen_all` that it could start, it gives up those that it did not need.
    fn end_turn(&mut self, queue: &JobQueueRow, turn: Turn, has_seen_all: bool) {
        let Some((claimant, limit)) = turn.claimant.zip(self.limit_of(queue).map(|limit| limit.number))
        else {
            return;
        };
        if turn.is_closed {
            return self.drop_claims(queue.queue);
        }
        if turn.set_aside > 0 {
            for (limit, group, claimant) in self.jobs.turns.claims_to_drop() {
                self.set_claim(limit, &group, claimant, None);
            }
        }
        for (group, change) in &turn.changes {
            let has_rival = self.jobs.turns.claims(limit, group).any(|(other, _)| other != claimant);
            self.set_claim(
                limit,
                group,
                claimant,
                change.claim.filter(|claim| claim.job.is_some() || has_rival),
            );
        }
        self.drop_unreached_places(claimant, &turn);
        self.forget_unreached_misses(claimant, &turn);
        let Some(claimed) = self.jobs.turns.claimants.get(&claimant).filter(|_| has_seen_all) else { return };
        let is_needed = |group: &str| turn.changes.get(group).is_some_and(|change| change.has_seen_job);
        let unneeded: Vec<_> = claimed.listed.iter().filter(|group| !is_needed(group)).cloned().collect();
        for window in unneeded {
            // A fetch that has stopped at a later gate may not have reached the job that waits for this place.
            let is_kept = (turn.is_blocked || turn.is_full) && is_group_place(&window);
            let kept = self
                .jobs
                .turns
                .claim(limit, &window, claimant)
                .filter(|claim| is_kept && claim.job.is_some());
            let kept =
                kept.map(|claim| Claim { waits_for_rate: claim.waits_for_rate || turn.is_blocked, ..claim });
            self.set_claim(limit, &window, claimant, kept);
        }
    }

    /// Ends the claims on groups' places for jobs that are far behind those that a fetch has started.
    fn drop_unreached_places(&mut self, claimant: Claimant, turn: &Turn) {
        let turns = &self.jobs.turns;
        let Some((claimed, priority)) = turns.claimants.get(&claimant).zip(turn.last_priority) else {
            return;
        };
        let limit = claimed.limit;
        let is_behind = |claim: Claim| claim.is_far_behind(priority);
        let is_unreached = |window: &str| {
            !turn.changes.contains_key(window) && turns.claim(limit, window, claimant).is_some_and(is_behind)
        };
        let unreached = claimed.listed.iter().filter(|window| is_group_place(window) && is_unreached(window));
        for window in unreached.cloned().collect::<Vec<_>>() {
            self.set_claim(limit, &window, claimant, None);
        }
    }

    fn set_claim(&mut self, limit: LimitNumber, group: &str, claimant: Claimant, claim: Option<Claim>) {
        let old = self.jobs.turns.claim(limit, group, claimant);
        if old == claim {
            return;
        }
        if old.is_some() || claim.is_some_and(|claim| claim.waits_for_rate) {
            self.recheck_claims(limit, group);
        }
        match claim {
            Some(claim) => self.jobs.turns.insert(limit, group, claimant, claim),
            None => _ = self.jobs.turns.remove(limit, group, claimant),
        }
    }

    /// Rechecks the queues whose jobs wait for a window.
    fn recheck_claims(&mut self, limit: LimitNumber, group: &str) {
        let waiting = self.jobs.turns.claims(limit, group).filter(|(_, claim)| claim.job.is_some());
        for queue in waiting.map(|(claimant, _)| claimant.queue).collect::<Vec<_>>() {
            self.jobs.turns.rechecks.insert(queue);
            self.tasks.add(Task::Turns);
        }
    }

    /// Begins a round in a window that has gained room. Shares end if they went unused, or if no job waits.
    pub(super) fn begin_round(&mut self, limit: LimitNumber, group: &str) {
        let claims: Vec<_> = self.jobs.turns.claims(limit, group).collect();
        let is_contested = claims.iter().any(|(_, claim)| claim.job.is_some());
        for (claimant, claim) in claims {
            if claim.job.is_some() || is_contested && claim.taken > 0 {
                self.jobs.turns.insert(limit, group, claimant, Claim { taken: 0, ..claim });
            } else {
                self.jobs.turns.remove(limit, group, claimant);
            }
        }
        self.recheck_claims(limit, group);
    }

    /// Records whether a claimed job is parked, or with `None` ends the claims for it.
    pub(in crate::job) fn update_claims(
        &mut self,
        limit: LimitNumber,
        group: &str,
        job: Sequence,
        is_parked: Option<bool>,
    ) {
        if is_parked.is_none() {
            self.jobs.turns.missed.remove(&job);
        }
        for (claimant, claim) in self.jobs.turns.claims_for(limit, group, job).collect::<Vec<_>>() {
            self.set_claim(limit, group, claimant, is_parked.map(|is_parked| Claim { is_parked, ..claim }));
        }
    }

    pub(crate) fn drop_claims(&mut self, queue: QueueNumber) {
        self.jobs.turns.claimants_in(queue).into_iter().for_each(|claimant| self.drop_claimant(claimant));
    }

    fn drop_claimant(&mut self, claimant: Claimant) {
        let Some(claimed) = self.jobs.turns.claimants.remove(&claimant) else { return };
        for group in claimed.listed.iter().chain(&claimed.parked) {
            self.set_claim(claimed.limit, group, claimant, None);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_claims_of_parked_jobs_are_dropped_and_only_at_their_limit() {
        let mut turns = Turns::default();
        let limit = LimitNumber(1);
        let claimant = |number: usize| Claimant { queue: QueueNumber(1), filters: number as u64 % 2 };
        turns.insert(limit, "listed", claimant(0), Claim::LAST);
        for group in 0..PARKED_CLAIMS_MAX {
            assert!(turns.claims_to_drop().is_empty());
            turns.insert(
                limit,
                &group.to_string(),
                claimant(group),
                Claim { is_parked: true, ..Claim::LAST },
            );
        }
        assert_eq!(turns.claims_to_drop().len(), PARKED_CLAIMS_MAX);
    }
}

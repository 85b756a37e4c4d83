//! How long claims outlast their workers' requests.
//!
//! A worker stops asking when other jobs fill its slots, and its claims soon lapse, so that they waste little room. But its job
//! may then never find a slot and room at the same moment. So a job that has lost one claim keeps the next until its
//! worker asks again. A worker may come back with a single slot, so it keeps the claims of only one job.

use std::cmp::Reverse;
use std::time::Duration;

use super::{Claim, Claimant, Claimed, Turn, Turns};
use crate::apply::{RuleResult, Stop};
use crate::command::Command;
use crate::id::QueueNumber;
use crate::job::JobCommand;
use crate::job::limits::{CLAIM_AFTER_MISS, CLAIM_AFTER_WAIT, PARKED_CLAIMS_MAX};
use crate::planted;
use crate::state::{Core, Task};
use crate::time::Timestamp;

const REVIEWS_PER_YIELD: u32 = 1_000;

impl Turns {
    fn has_missed(&self, claim: &Claim) -> bool {
        claim.job.is_some_and(|job| self.missed.contains(&job))
    }
}

impl Core {
    pub(in crate::job) fn extend_claims(&mut self, claimant: Claimant, by: Duration) {
        if let Some(claimed) = self.jobs.turns.claimants.get_mut(&claimant) {
            claimed.until = claimed.until.max(self.environment.stamp.plus(by));
            self.tasks.add_at(Task::Turns, claimed.until);
        }
    }

    /// Gives a queue's waiting workers time to ask again. Call it before one of them stops waiting.
    pub(in crate::job) fn renew_claims(&mut self, queue: QueueNumber) {
        for claimant in self.jobs.turns.claimants_in(queue) {
            if self.is_waiting(claimant) {
                self.extend_claims(claimant, CLAIM_AFTER_WAIT);
            }
        }
    }

    fn is_waiting(&self, claimant: Claimant) -> bool {
        let command = |call| self.tasks.calls.get(&call).map(|(command, _)| command);
        let fetches =
            self.jobs.fetches_on(claimant.queue).filter_map(|(call, _)| match command(call)?.unconfined() {
                Command::Job(JobCommand::Fetch(_, fetch)) => Some(fetch),
                _ => None,
            });
        let watches = self.jobs.roster.waiting_on(claimant.queue);
        let watches = watches
            .filter(|(_, worker)| !self.is_retired(*worker, claimant.queue))
            .filter_map(|((_, call, index), _)| Some(&command(call)?.watch()?.queues.get(index)?.fetch));
        fetches
            .chain(watches)
            .any(|fetch| fetch.max_jobs > 0 && Claimant::of(claimant.queue, fetch) == claimant)
    }

    fn is_connected(&self, claimant: Claimant, now: Timestamp) -> bool {
        let connected = self.current_workers(claimant.queue, now);
        connected.flat_map(|member| &member.entries).any(|entry| entry.claimant == claimant)
    }

    /// Ends the claims of workers that stopped asking at `until`, except those for the first job that has lost one before.
    fn lapse_claims(&mut self, claimant: Claimant, until: Timestamp, now: Timestamp) {
        if !self.is_connected(claimant, now) || now.since(until) >= CLAIM_AFTER_MISS {
            return self.drop_claimant(claimant);
        }
        let turns = &mut self.jobs.turns;
        let Some(Claimed { limit, listed, parked, .. }) = turns.claimants.get(&claimant) else { return };
        let limit = *limit;
        let windows = listed.iter().chain(parked);
        let claims: Vec<_> = windows
            .filter_map(|window| Some((window.clone(), turns.claim(limit, window, claimant)?)))
            .collect();
        let missed = claims.iter().map(|(_, claim)| claim).filter(|claim| turns.has_missed(claim));
        let kept =
            missed.min_by_key(|claim| (Reverse(claim.priority), claim.position)).and_then(|claim| claim.job);
        if turns.missed.len() >= PARKED_CLAIMS_MAX {
            turns.missed.retain(|job| Some(*job) == kept);
        }
        for (window, claim) in claims {
            let is_kept = kept.is_some() && claim.job == kept;
            self.jobs.turns.missed.extend(claim.job.filter(|_| !planted!(MissedTurnForgotten)));
            self.set_claim(limit, &window, claimant, is_kept.then_some(Claim { is_kept, ..claim }));
        }
        // Nothing else reports that the last worker has gone.
        if self.jobs.turns.claimants.contains_key(&claimant) {
            self.tasks.add_at(Task::Turns, now.plus(CLAIM_AFTER_WAIT));
        }
    }

    /// Lets claims lapse as usual if their jobs are far behind those that a fetch has started.
    pub(super) fn forget_unreached_misses(&mut self, claimant: Claimant, turn: &Turn) {
        let turns = &mut self.jobs.turns;
        let claimed = turns.claimants.get(&claimant).filter(|_| !turns.missed.is_empty());
        let Some((Claimed { limit, listed, .. }, priority)) = claimed.zip(turn.last_priority) else { return };
        let unreached = listed.iter().filter(|window| !turn.changes.contains_key(*window));
        let claims = unreached.filter_map(|window| turns.claim(*limit, window, claimant));
        let behind: Vec<_> = claims.filter(|claim| claim.is_far_behind(priority)).collect();
        for job in behind.into_iter().filter_map(|claim| claim.job) {
            turns.missed.remove(&job);
        }
    }

    /// Runs [`Task::Turns`]. The fetches that it rechecks can add it again, so it yields at times to let the batch end.
    pub(crate) fn review_claims(&mut self, now: Timestamp) -> RuleResult<()> {
        self.jobs.turns.reviews = (self.jobs.turns.reviews + 1) % REVIEWS_PER_YIELD;
        if self.jobs.turns.reviews == 0 {
            return Err(Stop::Yield);
        }
        let all: Vec<_> =
            self.jobs.turns.claimants.iter().map(|(claimant, own)| (*claimant, own.until)).collect();
        for (claimant, until) in all {
            if until > now {
                self.tasks.add_at(Task::Turns, until);
            } else if self.wake_target_awaits(claimant.queue, claimant, now) {
                // Nothing reports the end of a target's wait, so it is checked again.
                self.extend_claims(claimant, CLAIM_AFTER_WAIT);
            } else if !self.is_waiting(claimant) && !planted!(LimitClaimOutlivesWorker) {
                self.lapse_claims(claimant, until, now);
            }
        }
        std::mem::take(&mut self.jobs.turns.rechecks)
            .into_iter()
            .for_each(|queue| self.recheck_fetches(queue));
        Ok(())
    }
}

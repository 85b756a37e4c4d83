//! Checks that a fair queue passes over no group for more than one round, and that a snoozed job goes to the back.
//!
//! Fairness is judged by the starts that the commits show, and not by the stored turns.

use std::collections::{BTreeMap, BTreeSet};

use millpond_rules::JobCommand;
use millpond_rules::id::QueueNumber;
use millpond_rules::job::{JobAction, JobQueueRow};

use super::entries::{is_parked, lane};
use super::history::Commit;
use super::stored::Job;
use crate::auditor::{Verdict, demand};
use crate::driver::EventCounts;

/// The number of starts in each lane.
type StartsByLane = BTreeMap<String, u32>;

/// For each lane that waits although it could start a job, the starts of the other lanes meanwhile.
#[derive(Clone, Default)]
pub(super) struct Rounds(BTreeMap<(QueueNumber, String), StartsByLane>);

impl Rounds {
    pub(super) fn committed(&mut self, commit: &Commit<'_>, coverage: &mut EventCounts) -> Verdict {
        let mut earlier = std::mem::take(&mut self.0);
        for (name, queue) in commit.after.queues.iter().filter(|(_, queue)| queue.fair) {
            let Some(started) = commit.starts_in(name, queue) else { continue };
            let takes_deferred = commit.causes.fetches(name).any(|fetch| fetch.ignore_start);
            let mut seen: BTreeSet<_> = started.iter().filter_map(|job| lane(job)).collect();
            for waiting in
                commit.after.jobs.values().filter(|job| job.queue == *name && commit.stays_ready(job))
            {
                let own = lane(waiting).unwrap_or_default();
                if !seen.insert(own.clone()) || !commit.could_start(waiting, &started) {
                    continue;
                }
                let key = (queue.queue, own);
                let mut starts = earlier.remove(&key).unwrap_or_default();
                // A deferred job is in no lane, and starts without a turn.
                let is_rival =
                    |job: &&&Job| !takes_deferred && job.delivery.priority == waiting.delivery.priority;
                for job in started.iter().filter(is_rival) {
                    let count = starts.entry(lane(job).unwrap_or_default()).or_default();
                    *count += 1;
                    demand!(
                        *count <= weight(queue, job),
                        "one group started {count} jobs, up to {job:?}, before {waiting:?}"
                    );
                    *coverage.entry(if *count > 1 { "weighted turns" } else { "fair turns" }).or_default() +=
                        1;
                }
                let lower = started.iter().find(|job| job.delivery.priority < waiting.delivery.priority);
                demand!(lower.is_none(), "a lower priority started: {lower:?} overtook {waiting:?}");
                self.0.insert(key, starts);
            }
        }
        Ok(())
    }
}

fn weight(queue: &JobQueueRow, job: &Job) -> u32 {
    let tier = job.row.group.as_ref().and_then(|group| group.tier.as_ref());
    tier.and_then(|tier| queue.tier_weights.get(tier).copied()).unwrap_or(1)
}

impl Commit<'_> {
    /// Returns the jobs that a queue started, unless one has already ended or the queue's settings may have changed.
    fn starts_in(&self, name: &str, queue: &JobQueueRow) -> Option<Vec<&Job>> {
        let has_started = |job: &&Job| {
            job.lease().is_some() && self.before.jobs.get(&job.order()).and_then(Job::lease) != job.lease()
        };
        let started: Vec<_> =
            self.after.jobs.values().filter(|job| *job.queue == *name).filter(has_started).collect();
        let [old, new] = [self.before, self.after].map(|own| own.counters(queue.queue).total_delivered);
        let is_updated = self
            .causes
            .commands()
            .any(|own| matches!(own, JobCommand::UpdateQueue(own, _) if **own == *name));
        (old + started.len() as u64 == new && !is_updated).then_some(started)
    }

    fn stays_ready(&self, job: &Job) -> bool {
        job.is_ready()
            && !job.row.behind
            && self.before.jobs.get(&job.order()) == Some(job)
            && !self.requeues(job)
    }

    /// Returns whether every fetch in this commit could have started a job of this one's lane.
    fn could_start(&self, job: &Job, started: &[&Job]) -> bool {
        let is_of_group = |other: &&Job| other.queue == job.queue && other.group() == job.group();
        let peers = || self.before.jobs.values().chain(self.after.jobs.values()).filter(is_of_group);
        // A head that is about to be deleted or cancelled holds up its lane until then.
        let is_leaving = |other: &Job| {
            other.state().is_queued() && other.delivery.expires_at <= self.after.now()
                || self.cancels_batch_of(other)
        };
        let fetches = || self.causes.fetches(&job.queue);
        if peers().any(is_leaving) || fetches().any(|fetch| fetch.max_priority < job.delivery.priority) {
            return false;
        }
        let Some(group) = &job.row.group else { return true };
        let active = peers().filter_map(Job::lease).collect::<BTreeSet<_>>().len();
        let queue = &self.after.queues[&job.queue];
        let is_rate_limited = is_parked(job, self.before)
            || self.before.is_at_rate(queue, &group.id)
            || queue.group_rate_limit.is_some() && started.iter().any(is_of_group);
        !is_rate_limited
            && fetches().all(|fetch| {
                let limit = fetch.group_limit.as_ref().map(|limit| {
                    *group.tier.as_ref().and_then(|tier| limit.tiers.get(tier)).unwrap_or(&limit.default)
                });
                !fetch.ignore_groups.contains(&group.id) && limit.is_none_or(|limit| active < limit as usize)
            })
    }

    /// Checks that a snooze, and nothing else, moves a job behind those that were ready. Leases are then checked against
    /// that place.
    pub(super) fn check_snooze(&self, old: &Job, new: &Job, coverage: &mut EventCounts) -> Verdict {
        let (snoozes, others): (Vec<_>, Vec<_>) = self
            .causes
            .settlements(old)
            .partition(|(action, target)| *action == JobAction::Release && target.delay.is_some());
        let keeps_place = old.place() == new.place() && !new.row.snoozed;
        demand!(keeps_place || old.row.snoozed || !snoozes.is_empty(), "{old:?} lost its place: {new:?}");
        let is_contested = !others.is_empty()
            || self.causes.has_update()
            || self.causes.edit_updates(old)
            || self.cancels_backlog(old)
            || old.delivery.lease_generation != new.delivery.lease_generation;
        let is_snoozed_now =
            new.delivery.delivery_count < old.delivery.delivery_count && new.row.start_at != old.row.start_at;
        if is_contested || !new.state().is_queued() || !(is_snoozed_now || old.row.snoozed && !old.is_ready())
        {
            return Ok(());
        }
        demand!(new.row.snoozed != new.is_ready(), "a snooze must last until its job is due: {new:?}");
        if new.is_ready() {
            let mut ready = self.before.jobs.values().filter(|job| job.queue == new.queue && job.is_ready());
            let overtaken = ready.find(|job| job.place() > new.place());
            demand!(overtaken.is_none(), "a snoozed job returned ahead of another: {new:?}, {overtaken:?}");
            *coverage.entry("ended snoozes").or_default() += 1;
        }
        Ok(())
    }
}

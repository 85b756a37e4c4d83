//! Checks rate limits and holds against the starts that the commits show, and the entries that count those starts.

use std::collections::BTreeMap;

use millpond_rules::JobCommand;
use millpond_rules::id::{LeaseGeneration, QueueNumber, Sequence};
use millpond_rules::job::{JobQueueRow, JobState, JobValue, RateLimit};
use millpond_rules::time::Timestamp;

use super::history::Commit;
use super::stored::{Job, Stored};
use crate::auditor::{Verdict, demand};
use crate::driver::EventCounts;

/// The kinds of entries that this module checks.
pub(super) const KINDS: [&str; 4] = ["group_starts", "parked", "rate", "starts"];

/// The time of a start, and its lease unless that ended in the same commit.
type Start = (Timestamp, Option<(Sequence, LeaseGeneration)>);

/// The starts since the limits last changed, by queue and group. The empty group is the whole queue.
#[derive(Clone, Default)]
pub(super) struct Starts(BTreeMap<(QueueNumber, Box<str>), Vec<Start>>);

fn limit_of(queue: &JobQueueRow, group: &str) -> Option<RateLimit> {
    if group.is_empty() { queue.rate_limit } else { queue.group_rate_limit }
}

impl Starts {
    pub(super) fn committed(&mut self, commit: &Commit<'_>, coverage: &mut EventCounts) -> Verdict {
        let Commit { before, after, causes } = commit;
        for (name, queue) in &after.queues {
            let [old, new] = [before, after].map(|own| own.counters(queue.queue).total_delivered);
            let was_held = before
                .queues
                .get(name)
                .is_some_and(|own| own.queue == queue.queue && own.held_until > Some(after.now()));
            let is_cleared = causes.commands().any(|own| matches!(own, JobCommand::Hold { until: None, .. }));
            demand!(!was_held || is_cleared || old == new, "{name} started a job while it was held");
            let changes_limits = |command: &JobCommand| {
                matches!(command, JobCommand::UpdateQueue(own, change)
                    if **own == **name && change.rate_limit.or(change.group_rate_limit).is_some())
            };
            if causes.commands().any(changes_limits) {
                self.0.retain(|(own, _), _| *own != queue.queue);
                continue;
            }
            let has_started = |job: &&Job| {
                job.lease().is_some() && before.jobs.get(&job.order()).and_then(Job::lease) != job.lease()
            };
            let started: Vec<_> =
                after.jobs.values().filter(|job| job.queue == *name).filter(has_started).collect();
            let unseen_refunds = self.refund(commit, queue);
            let ended = (new - old).saturating_sub(started.len() as u64 + unseen_refunds);
            let of_queue = started.iter().map(|job| ("", Some(job.lease_id())));
            let of_groups = started.iter().filter_map(|job| Some((job.group()?, Some(job.lease_id()))));
            for (group, lease) in (0..ended).map(|_| ("", None)).chain(of_queue).chain(of_groups) {
                let Some(limit) = limit_of(queue, group) else { continue };
                let times = self.0.entry((queue.queue, group.into())).or_default();
                times.retain(|(at, _)| after.now().since(*at) <= limit.per.duration());
                times.push((after.now(), lease));
                demand!(
                    times.len() <= limit.max as usize,
                    "{name} {group} started at {times:?}, over {limit:?}"
                );
                let event = if group.is_empty() { "queues at their rate" } else { "groups at their rate" };
                *coverage.entry(event).or_default() += u64::from(times.len() == limit.max as usize);
            }
        }
        Ok(())
    }

    /// Forgets the starts whose leases a commit has revoked. Returns the number of those that it had also granted.
    fn refund(&mut self, commit: &Commit<'_>, queue: &JobQueueRow) -> u64 {
        let Commit { before, after, causes } = commit;
        let [old, new] = [before, after].map(|own| own.counters(queue.queue).total_undone);
        // The commit that revokes a lease can then settle or delete its job without a fence.
        let is_revoked_and_settled = |was: &Job| {
            let has_returned_attempt = |job: &Job| job.delivery.delivery_count < was.delivery.delivery_count;
            new > old
                && after.jobs.get(&was.order()).is_none_or(has_returned_attempt)
                && causes.settlements(was).any(|(_, target)| target.generation.is_none())
        };
        let is_revoked = |was: &&Job| after.has_revoked(before, was) || is_revoked_and_settled(was);
        let active =
            before.jobs.values().filter(|job| job.delivery.queue == queue.queue && job.lease().is_some());
        let revoked: Vec<_> = active.filter(is_revoked).map(|was| Some(was.lease_id())).collect();
        self.0.values_mut().for_each(|starts| starts.retain(|(_, lease)| !revoked.contains(lease)));
        new.saturating_sub(old + revoked.len() as u64)
    }
}

impl Job {
    pub(super) fn lease_id(&self) -> (Sequence, LeaseGeneration) {
        (self.order(), self.delivery.lease_generation)
    }
}

impl Stored {
    /// Returns whether the commit after `before` has revoked the lease of an active job, which then never started.
    pub(super) fn has_revoked(&self, before: &Self, was: &Job) -> bool {
        let [old, new] = [before, self].map(|own| own.counters(was.delivery.queue).total_undone);
        let is_released = |job: &Job| {
            job.lease() != was.lease() && job.delivery.failure_count == was.delivery.failure_count
        };
        let job = self.jobs.get(&was.order());
        new > old && job.is_some_and(|job| job.state() != JobState::Completed && is_released(job))
    }

    /// Iterates over a queue's counts of one kind, with the rest of their keys.
    fn counts(&self, queue: &JobQueueRow, kind: &str) -> impl Iterator<Item = (&str, u64)> + use<'_> {
        let prefix = format!("{:08x}/{kind}/", queue.queue.0);
        self.entries.iter().filter_map(move |(key, value)| match value {
            JobValue::Count(count) => Some((key.strip_prefix(&prefix)?, *count)),
            _ => None,
        })
    }

    /// Iterates over the time, group and number of a queue's counted starts.
    fn starts(&self, queue: &JobQueueRow) -> impl Iterator<Item = (Timestamp, &str, u64)> + use<'_> {
        self.counts(queue, "starts").chain(self.counts(queue, "group_starts")).filter_map(|(rest, count)| {
            let (time, group) = rest.split_once('/')?;
            Some((Timestamp::from_millis(i64::from_str_radix(time, 16).ok()?), group, count))
        })
    }

    pub(super) fn is_at_rate(&self, queue: &JobQueueRow, group: &str) -> bool {
        limit_of(queue, group).is_some_and(|limit| {
            self.counts(queue, "rate").any(|(own, count)| own == group && count >= limit.max.into())
        })
    }

    /// Returns whether a hold or a rate limit keeps a job from starting.
    pub(super) fn is_limited(&self, job: &Job, now: Timestamp) -> bool {
        let queue = &self.queues[&job.queue];
        queue.held_until > Some(now)
            || self.is_at_rate(queue, "")
            || job.row.group.as_ref().is_some_and(|group| self.is_at_rate(queue, &group.id))
    }
}

/// Checks that each total is the sum of its starts, and that only a group at its limit is parked.
pub(super) fn check_entries(stored: &Stored) -> Verdict {
    for (name, queue) in &stored.queues {
        let mut sums = BTreeMap::new();
        stored.starts(queue).for_each(|(_, group, count)| *sums.entry(group).or_insert(0) += count);
        let totals: BTreeMap<_, _> = stored.counts(queue, "rate").collect();
        demand!(sums == totals, "{name} has the starts {sums:?}, but the totals {totals:?}");
        for (mark, _) in stored.counts(queue, "parked") {
            let group = mark.split('\u{1}').next().unwrap_or_default();
            demand!(queue.is_unparking || stored.is_at_rate(queue, group), "{name} has parked {mark:?}");
        }
    }
    Ok(())
}

/// Checks that an idle server counts no start that has left its window.
pub(super) fn check_idle(stored: &Stored, now: Timestamp) -> Verdict {
    for (name, queue) in &stored.queues {
        let has_left = |(at, group, _): &(Timestamp, &str, u64)| {
            limit_of(queue, group).is_none_or(|limit| at.plus(limit.per.duration()) <= now)
        };
        let left = stored.starts(queue).find(has_left);
        demand!(left.is_none() && !queue.is_unparking, "at {now:?}, {name} still counts {left:?}: {queue:?}");
    }
    Ok(())
}

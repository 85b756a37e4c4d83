//! Checks that no window sees more than a limit's maximum. It adds up the leases, and reads none of the server's counts.

use std::collections::BTreeMap;

use millpond_rules::JobCommand;
use millpond_rules::id::{LeaseGeneration, Sequence};
use millpond_rules::job::{JobState, LimitSettings};
use millpond_rules::time::Timestamp;

use super::{Commit, LIMITS};
use crate::auditor::{Verdict, demand};
use crate::driver::Driver;
use crate::jobs::stored::Job;

#[derive(Debug)]
struct Start {
    lease: (Sequence, LeaseGeneration),
    at: Timestamp,
    window: Option<Box<str>>,
    cost: u64,
}

/// The starts within each limit's period.
#[derive(Default)]
pub(super) struct Windows(BTreeMap<&'static str, Vec<Start>>);

pub(super) fn window_of(job: &Job, limit: LimitSettings) -> Option<Box<str>> {
    job.group().filter(|_| limit.per_group).map(Box::from)
}

fn lease_of(job: &Job) -> (Sequence, LeaseGeneration) {
    (job.order(), job.delivery.lease_generation)
}

/// Returns whether a commit has revoked the lease of an active job, which then never started.
fn is_revoked(commit: &Commit<'_>, was: &Job) -> bool {
    let [old, new] = [commit.before, commit.after].map(|own| own.counters(was.delivery.queue).total_undone);
    let is_released =
        |job: &Job| job.lease() != was.lease() && job.delivery.failure_count == was.delivery.failure_count;
    let job = commit.after.jobs.get(&was.order());
    new > old && job.is_some_and(|job| job.state() != JobState::Completed && is_released(job))
}

fn is_resumed(commit: &Commit<'_>, job: &Job) -> bool {
    let is_just_suspended = matches!(commit.request, Some(JobCommand::Settle(_, settle))
        if settle.jobs.iter().any(|target| target.id == job.row.id && !target.wait_for.is_empty()));
    is_just_suspended || commit.before.jobs.get(&job.order()).is_some_and(|was| was.row.resumption.is_some())
}

impl Windows {
    /// Returns the cost of the starts in a job's window.
    pub(super) fn used(&self, name: &str, limit: LimitSettings, job: &Job, now: Timestamp) -> u64 {
        let starts = self.0[name].iter().filter(|start| now.since(start.at) <= limit.per.duration());
        starts
            .filter(|start| !limit.per_group || start.window.as_deref() == job.group())
            .map(|start| start.cost)
            .sum()
    }

    /// A start in the commit that changes a limit may have followed its old or its new settings.
    pub(super) fn check_commit(&mut self, commit: &Commit<'_>, driver: &mut Driver) -> Verdict {
        let now = commit.after.now();
        let active = commit.before.jobs.values().filter(|job| job.lease().is_some());
        let revoked: Vec<_> = active.filter(|was| is_revoked(commit, was)).map(lease_of).collect();
        for name in LIMITS {
            let Some((old, new)) = commit.before.limit(name).zip(commit.after.limit(name)) else { continue };
            let starts = self.0.entry(name).or_default();
            starts.retain(|start| now.since(start.at) <= old.per.min(new.per).duration());
            for _ in starts.extract_if(.., |start| revoked.contains(&start.lease)) {
                driver.note("refunded costs");
            }
            if old.max != new.max && !starts.is_empty() {
                driver.note("changed maximums");
            }
            if old.per_group != new.per_group {
                continue;
            }
            for job in commit.started().filter(|job| commit.limit_of(job) == Some(name) && job.cost() > 0) {
                if is_resumed(commit, job) && !(old.count_resumes && new.count_resumes) {
                    driver.note("free resumes");
                    continue;
                }
                let start =
                    Start { lease: lease_of(job), at: now, window: window_of(job, new), cost: job.cost() };
                self.0.entry(name).or_default().push(start);
                let used = self.used(name, new, job, now);
                demand!(
                    used <= old.max.max(new.max),
                    "a window of {name} sees {used}, over {new:?}: {:?}",
                    self.0[name]
                );
                if used == new.max {
                    driver.note(if new.per_group { "full windows of groups" } else { "full windows" });
                }
            }
        }
        Ok(())
    }
}

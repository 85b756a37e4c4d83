//! Checks that no window sees more than a limit's maximum. It adds up the leases, and reads none of the server's counts.

use std::collections::BTreeMap;

use millpond_rules::JobCommand;
use millpond_rules::id::{LeaseGeneration, Sequence};
use millpond_rules::job::LimitSettings;
use millpond_rules::time::Timestamp;

use super::{Commit, LIMITS};
use crate::auditor::{Verdict, demand};
use crate::driver::Driver;
use crate::jobs::stored::Job;

#[derive(Debug)]
struct Start {
    lease: (Sequence, LeaseGeneration),
    at: Timestamp,
    group: Option<Box<str>>,
    cost: u64,
}

/// The starts within each limit's period.
#[derive(Default)]
pub(super) struct Windows(BTreeMap<&'static str, Vec<Start>>);

pub(super) fn window_of(job: &Job, limit: LimitSettings) -> Option<Box<str>> {
    job.group().filter(|_| limit.per_group).map(Box::from)
}

/// Returns whether an active job would go on as a resume if it lost its lease.
fn would_resume(job: &Job) -> bool {
    job.row.journal.as_ref().is_some_and(|journal| job.row.step_count() > journal.lapsed_failures)
}

/// Returns the revoked leases whose starts no longer count.
fn refunded_leases(commit: &Commit<'_>, limit: LimitSettings) -> Vec<(Sequence, LeaseGeneration)> {
    let active = commit.before.jobs.values().filter(|job| job.lease().is_some());
    let revoked = active.filter(|was| commit.after.has_revoked(commit.before, was));
    revoked.filter(|was| limit.count_resumes || !would_resume(was)).map(Job::lease_id).collect()
}

fn is_resumed(commit: &Commit<'_>, job: &Job) -> bool {
    let is_just_suspended = matches!(commit.request, Some(JobCommand::Settle(_, settle))
        if settle.jobs.iter().any(|target| target.id == job.row.id && !target.wait_for.is_empty()));
    let is_continued = |was: &Job| {
        was.row.resumption.is_some() || commit.after.has_revoked(commit.before, was) && would_resume(was)
    };
    is_just_suspended || commit.before.jobs.get(&job.order()).is_some_and(is_continued)
}

impl Windows {
    /// Returns the cost of the starts in a job's window.
    pub(super) fn used(&self, name: &str, limit: LimitSettings, job: &Job, now: Timestamp) -> u64 {
        let starts = self.0[name].iter().filter(|start| now.since(start.at) <= limit.per.duration());
        starts
            .filter(|start| !limit.per_group || start.group.as_deref() == job.group())
            .map(|start| start.cost)
            .sum()
    }

    /// A start in the commit that changes a limit may have followed its old or its new settings.
    pub(super) fn check_commit(&mut self, commit: &Commit<'_>, driver: &mut Driver) -> Verdict {
        let now = commit.after.now();
        for name in LIMITS {
            let Some((old, new)) = commit.before.limit(name).zip(commit.after.limit(name)) else { continue };
            let starts = self.0.entry(name).or_default();
            if !old.has_rate() || !new.has_rate() {
                starts.clear();
                continue;
            }
            starts.retain(|start| now.since(start.at) <= old.per.min(new.per).duration());
            let refunded = refunded_leases(
                commit,
                LimitSettings { count_resumes: old.count_resumes || new.count_resumes, ..new },
            );
            for _ in starts.extract_if(.., |start| refunded.contains(&start.lease)) {
                driver.note("refunded costs");
            }
            if old.max != new.max && !starts.is_empty() {
                driver.note("changed maximums");
            }
            for job in commit.started().filter(|job| commit.limit_of(job) == Some(name) && job.cost() > 0) {
                if is_resumed(commit, job) && !(old.count_resumes && new.count_resumes) {
                    driver.note("free resumes");
                    continue;
                }
                let start = Start {
                    lease: job.lease_id(),
                    at: now,
                    group: job.group().map(Box::from),
                    cost: job.cost(),
                };
                self.0.entry(name).or_default().push(start);
                let per_group = old.per_group || new.per_group;
                let used = self.used(name, LimitSettings { per_group, ..new }, job, now);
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

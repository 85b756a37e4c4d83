//! Checks that no job starts while its limit or its group is at its concurrency. It counts the stored leases, and reads none
//! of the server's counts.

use millpond_rules::job::LimitSettings;

use super::{Commit, World};
use crate::auditor::{Verdict, demand};
use crate::driver::Driver;
use crate::jobs::stored::{Job, Stored};

/// Returns how many of these jobs are active, and how many of those are in a job's group.
fn count_active<'a>(jobs: impl Iterator<Item = &'a Job>, job: &Job) -> (u32, u32) {
    let active: Vec<_> = jobs.filter(|other| other.lease().is_some()).collect();
    let in_group = active.iter().filter(|other| job.group().is_some() && other.group() == job.group());
    (active.len() as u32, in_group.count() as u32)
}

/// A start in the commit that changes a limit may have followed its old or its new settings.
pub(super) fn check_commit(commit: &Commit<'_>, driver: &mut Driver) -> Verdict {
    for job in commit.started() {
        let Some(name) = commit.limit_of(job) else { continue };
        let Some((old, new)) = commit.before.limit(name).zip(commit.after.limit(name)) else { continue };
        let sharing = commit.after.jobs.values().filter(|other| commit.limit_of(other) == Some(name));
        let (total, in_group) = count_active(sharing, job);
        let checks = [
            (total, old.concurrency.zip(new.concurrency), "full limits"),
            (in_group, old.group_concurrency.zip(new.group_concurrency), "full groups"),
        ];
        for (active, allowed, event) in checks {
            let Some(allowed) = allowed.map(|(old, new)| old.max(new)) else { continue };
            demand!(active <= allowed, "{active} jobs are active under {new:?} after the start of {job:?}");
            if active == allowed {
                driver.note(event);
            }
        }
    }
    Ok(())
}

impl Stored {
    /// Returns whether a job's limit, or its group, is at its concurrency.
    pub(super) fn lacks_place(&self, job: &Job) -> bool {
        let Some((name, limit)) = self.limit_of(&job.queue) else { return false };
        let is_sharing = |other: &&Job| self.limit_of(&other.queue).is_some_and(|(own, _)| own == name);
        let (total, in_group) = count_active(self.jobs.values().filter(is_sharing), job);
        limit.concurrency.is_some_and(|most| total >= most)
            || limit.group_concurrency.is_some_and(|most| in_group >= most)
    }
}

impl World {
    /// Gives a limit a concurrency in some runs, and sometimes takes its rate.
    pub(super) fn draw_concurrency(&mut self, name: &str, rate: LimitSettings) -> LimitSettings {
        if !self.has_concurrency {
            return rate;
        }
        let concurrency = self.random.one_of(&[None, Some(1), Some(2), Some(3)]);
        let group_concurrency = self.random.one_of(&[None, Some(1), Some(1), Some(2)]);
        let is_rate_kept = concurrency.or(group_concurrency).is_none() || self.random.chance(600);
        let rate = if is_rate_kept { rate } else { LimitSettings::UNLIMITED };
        let sharing = self.stored.jobs.values().filter(|job| {
            job.lease().is_some() && self.stored.limit_of(&job.queue).is_some_and(|(own, _)| own == name)
        });
        if concurrency.is_some_and(|most| sharing.count() > most as usize) {
            self.driver.note("concurrencies below the active jobs");
        }
        LimitSettings { concurrency, group_concurrency, ..rate }
    }
}

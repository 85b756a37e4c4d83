//! Checks that a job keeps the workflow of its first step, and goes to exactly the workers that can continue it.

use millpond_rules::JobCommand;

use super::{Change, QUEUE, World};
use crate::auditor::{Verdict, demand};
use crate::driver::{Driver, Simulation};
use crate::jobs::stored::Job;

/// Returns the lowest version that can run a job.
fn needed_version(job: &Job) -> u32 {
    job.row.workflow().map_or(0, |workflow| workflow.version)
}

pub(super) fn check(change: &Change<'_>, fetching_version: u32, driver: &mut Driver) -> Verdict {
    let Change { was, job, .. } = change;
    let expected = match change.request {
        _ if change.is_discard() => None,
        Some(JobCommand::StoreSteps(_, steps)) if was.row.step_count() == 0 && change.has_progress() => {
            steps[0].workflow.as_ref()
        }
        _ => was.row.workflow(),
    };
    demand!(job.row.workflow() == expected, "{job:?} should have the workflow {expected:?}");
    if job.lease().is_some() && job.lease() != was.lease() && needed_version(was) > 0 {
        demand!(
            fetching_version >= needed_version(was),
            "a worker of version {fetching_version} got {job:?}"
        );
        driver.note("continued jobs");
    }
    Ok(())
}

impl World {
    /// Checks that a large fetch leaves no job that its worker can run, whatever jobs it has to pass over.
    pub(super) fn check_served(&mut self, version: u32) -> Verdict {
        self.run_until_idle()?;
        let ready = self.stored.jobs.values().filter(|job| *job.queue == *QUEUE && job.is_ready());
        let ready: Vec<_> = ready.cloned().collect();
        self.fetch(version, 100)?;
        let stored = &self.stored;
        let left = ready.iter().filter(|job| stored.jobs.get(&job.order()) == Some(job)).find(|job| {
            needed_version(job) <= version
                && stored.queues[QUEUE].rate_limit.is_none()
                && job.delivery.expires_at > stored.now()
                && !stored.sharing_key(job).any(Job::holds_key)
        });
        demand!(left.is_none(), "a fetch of version {version} has left {left:?}");
        Ok(())
    }
}

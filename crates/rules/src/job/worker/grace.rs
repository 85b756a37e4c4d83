//! The grace period of leases after an outage.
//!
//! No worker can report while the server or its database is down. When the environment opens, or resumes after a stall,
//! a job that was leased before therefore keeps its lease for one more heartbeat interval. The lease is extended when it
//! would end or is touched, so that resuming reads nothing.

use crate::job::limits::{OUTAGE_GRACE, OUTAGE_GRACES_MAX};
use crate::job::transaction::{Job, Transaction};
use crate::planted;
use crate::state::Core;
use crate::time::Timestamp;

impl Core {
    /// Records that workers may have been unable to report until `now`.
    pub fn resume_after_stall(&mut self, now: Timestamp) {
        self.jobs.resumed_at = self.jobs.resumed_at.max(now);
    }

    /// Returns whether any job is leased.
    #[must_use]
    pub fn has_active_jobs(&self) -> bool {
        self.jobs
            .queues
            .keys()
            .filter_map(|number| self.queues.get(number))
            .any(|queue| queue.counters.leased > 0)
    }

    /// Returns the earliest time at which a job's lease can end.
    #[must_use]
    pub fn next_lease_check(&self) -> Option<Timestamp> {
        self.wakes.first().map(|(at, _)| *at).filter(|_| !self.jobs.queues.is_empty())
    }
}

impl Transaction<'_> {
    /// Returns when an active job's grace period ends, if it is in one.
    pub(crate) fn grace_end(&self, job: &Job) -> Option<Timestamp> {
        let settings = &job.row.settings;
        let delivery = &job.delivery;
        let resumed_at = self.core.jobs.resumed_at;
        let expiry = delivery.leased_at.plus(settings.expire_in.duration());
        let latest = resumed_at.max(expiry).plus(OUTAGE_GRACE.duration());
        let end = resumed_at.plus(settings.heartbeat.unwrap_or(OUTAGE_GRACE).duration()).min(latest);
        let is_void = delivery.lease_generation < self.core.environment.leases_void_below;
        (delivery.leased_at < resumed_at && self.now < end && !is_void && !planted!(GraceForgotten))
            .then_some(end)
    }

    /// Returns a job whose lease has run out with that lease extended, if an outage explains it. The number of
    /// extensions is limited, so that a server in a crash loop does not keep a dead worker's job forever.
    pub(crate) fn with_grace(&self, job: &Job) -> Option<Job> {
        // While the store has not caught up with the last extension, the outage that caused it continues.
        let rows = &self.core.rows;
        let is_same_outage = job.row.outage_graces > 0
            && rows.get(job.delivery.sequence).is_some_and(|row| row.changed_in > rows.settled);
        let graces = job.row.outage_graces + u8::from(!is_same_outage);
        let mut next = job.clone();
        next.delivery.due_at = self.grace_end(job).filter(|_| graces <= OUTAGE_GRACES_MAX)?;
        next.edit().outage_graces = graces;
        Some(next)
    }
}

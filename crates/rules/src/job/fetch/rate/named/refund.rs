//! Returns the cost of a lease that never reached its worker to its limit.

use serde::{Deserialize, Serialize};

use super::{LimitNumber, NO_GROUP};
use crate::apply::Step;
use crate::job::transaction::{Job, Tally, Transaction};
use crate::time::Timestamp;

/// The entry to which a job's last lease added its cost. The limit and the cost may have changed since. Its JSON is part of
/// the storage format.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CountedStart {
    limit: LimitNumber,
    at: Timestamp,
    cost: u64,
    per_group: bool,
}

impl Transaction<'_> {
    /// Records in `leased` what its start will add to its limit.
    pub(in crate::job) fn note_cost(&self, job: &Job, leased: &mut Job) {
        let counted = self.limit_of(&job.queue).map(|limit| CountedStart {
            limit: limit.number,
            at: limit.window().time_of_start(self.now),
            cost: limit.cost_of(job),
            per_group: limit.settings.per_group,
        });
        if counted.is_some() || leased.row.counted.is_some() {
            leased.edit().counted = counted.map(Box::new);
        }
    }

    /// Backdates the start of an active job, so that the limit's task frees its room and wakes the fetches.
    pub(in crate::job) fn refund_cost(&mut self, job: &Job) -> Step<()> {
        let Some(counted) = job.row.counted.as_deref() else { return Ok(()) };
        let Some(limit) = self.core.jobs.limits.values().find(|own| own.number == counted.limit) else {
            return Ok(());
        };
        let group = if counted.per_group { job.group_or_none() } else { NO_GROUP };
        let starts = limit.window().starts;
        let entry = starts.timed(counted.at).with(group);
        // The start may have left the window.
        let cost = self.count(&entry)?.min(counted.cost);
        if cost > 0 {
            self.subtract_count(entry, cost)?;
            self.add_count(starts.timed(Timestamp::default()).with(group), cost)?;
            self.tally(job.queue.queue, Tally::LimitUsedUntil(counted.limit, self.now));
        }
        Ok(())
    }
}

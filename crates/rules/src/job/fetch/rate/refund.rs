//! Takes the start of a lease that never reached its worker out of its limits.

use serde::{Deserialize, Serialize};

use super::named::LimitNumber;
use super::window::Window;
use super::{NO_GROUP, Scope};
use crate::apply::RuleResult;
use crate::job::model::row::is_default;
use crate::job::transaction::{Job, Tally, Transaction};
use crate::time::Timestamp;

/// The times under which a job's last lease was counted. The limits may have changed since. Its JSON is part of the storage
/// format.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct CountedStart {
    #[serde(skip_serializing_if = "is_default")]
    queue: Option<Timestamp>,
    #[serde(skip_serializing_if = "is_default")]
    group: Option<Timestamp>,
    #[serde(skip_serializing_if = "is_default")]
    named: Option<CountedCost>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct CountedCost {
    limit: LimitNumber,
    at: Timestamp,
    cost: u64,
}

impl Transaction<'_> {
    /// Records in `leased` what its start will add to its limits.
    pub(in crate::job) fn note_start(&self, job: &Job, leased: &mut Job) {
        let time_in =
            |scope| job.counted_group(scope).map(|_| job.queue.window(scope).time_of_start(self.now));
        let named =
            self.limit_of(&job.queue).filter(|limit| limit.settings.has_rate()).map(|limit| CountedCost {
                limit: limit.number,
                at: limit.window().time_of_start(self.now),
                cost: limit.cost_of(job),
            });
        let counted = CountedStart { queue: time_in(Scope::Queue), group: time_in(Scope::Group), named };
        let counted = (!is_default(&counted)).then(|| Box::new(counted));
        if counted != leased.row.counted {
            leased.edit().counted = counted;
        }
    }

    /// Backdates the start of an active job, so that the task of each limit frees its room and wakes the fetches.
    pub(in crate::job) fn refund_start(&mut self, job: &Job) -> RuleResult<()> {
        let Some(counted) = job.row.counted.as_deref() else { return Ok(()) };
        // A job with steps goes on as a resume. A limit that skips those keeps this start in its place.
        let will_resume = job.row.has_progress() && !job.row.has_step_to_retry();
        let own =
            [(Scope::Queue, counted.queue, NO_GROUP), (Scope::Group, counted.group, job.group_or_none())];
        for (scope, at, group) in own {
            if let Some(at) = at.filter(|_| !(will_resume && job.queue.skips_resumes(scope))) {
                self.backdate(&job.queue.window(scope), at, group, 1)?;
                self.tally(job.queue.queue, Tally::CountedUntil(self.now));
            }
        }
        if let Some(named) = counted.named
            && let Some(limit) = self.core.jobs.limits.values().find(|limit| limit.number == named.limit)
            && (limit.settings.count_resumes || !will_resume)
        {
            self.backdate(&limit.window(), named.at, job.group_or_none(), named.cost)?;
            self.tally(job.queue.queue, Tally::LimitUsedUntil(named.limit, self.now));
        }
        Ok(())
    }

    fn backdate(&mut self, window: &Window, at: Timestamp, group: &str, cost: u64) -> RuleResult<()> {
        let entry = window.starts.timed(at).with(group);
        // The start may have left the window.
        let cost = self.count(&entry)?.min(cost);
        if cost > 0 {
            self.subtract_count(entry, cost)?;
            self.add_count(window.starts.timed(Timestamp::default()).with(group), cost)?;
        }
        Ok(())
    }
}

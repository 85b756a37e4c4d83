//! The IDs of debounced sends that replaced a payload. They name no job, so a late repeat would otherwise replace a newer
//! payload with its own. They are kept by the hour, for the current one and the last.

use std::ops::Bound::Included;

use crate::apply::Step;
use crate::id::QueueNumber;
use crate::job::limits::JOBS_MAX;
use crate::job::transaction::Transaction;
use crate::job::{JobId, JobKey, JobValue};

const HOUR_MILLIS: i64 = 3_600_000;
/// The outdated IDs that each new one deletes.
const PRUNED_MAX: usize = 2;
/// One read serves the pruning of a whole request.
const READ_AHEAD: usize = PRUNED_MAX * JOBS_MAX;

impl Transaction<'_> {
    /// Returns the job that took the payload of the send with this ID.
    pub(in crate::job) fn merged_into(&mut self, queue: QueueNumber, id: JobId) -> Step<Option<JobId>> {
        let found = self.each([0, 1], |transaction, hours_ago| {
            let hour = transaction.merged_in(queue, hours_ago);
            let key = hour.with(&id.to_string());
            // Reading up to the next ID spares ascending IDs any further read.
            Ok(match transaction.first(Included(&key), &hour.end(), 1)? {
                Some((found, JobValue::Edge(_, job))) if found == key => Some(job),
                _ => None,
            })
        })?;
        Ok(found.into_iter().flatten().next())
    }

    pub(super) fn remember_merge(&mut self, queue: QueueNumber, id: JobId, job: JobId) -> Step<()> {
        let oldest = JobKey::new(queue, "merged", "");
        let recent = self.merged_in(queue, 1);
        for _ in 0..PRUNED_MAX {
            let Some((outdated, _)) = self.first(Included(&oldest), &recent, READ_AHEAD)? else { break };
            self.put(outdated, None);
        }
        self.put(self.merged_in(queue, 0).with(&id.to_string()), Some(JobValue::Edge(queue, job)));
        Ok(())
    }

    fn merged_in(&self, queue: QueueNumber, hours_ago: i64) -> JobKey {
        let hour = (self.now.as_millis() / HOUR_MILLIS - hours_ago).max(0);
        JobKey::new(queue, "merged", format_args!("{hour:012x}/"))
    }
}

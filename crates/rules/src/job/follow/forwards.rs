//! Forwards: pointers from an ID that names no stored job to the job that does its work. Each is stored under the hour in
//! which it was written, and only those of the current and the previous hour are read.

use std::ops::Bound::Included;

use crate::apply::RuleResult;
use crate::id::QueueNumber;
use crate::job::limits::JOBS_MAX;
use crate::job::transaction::Transaction;
use crate::job::{JobId, JobIdentity, JobKey, JobValue};

const HOUR_MILLIS: i64 = 3_600_000;
/// The outdated forwards that each new one deletes.
const PRUNED_MAX: usize = 2;
/// One read serves the pruning of a whole request.
const READ_AHEAD: usize = PRUNED_MAX * JOBS_MAX;

/// The start of a forward.
#[derive(Clone, Copy)]
pub(in crate::job) enum Forward {
    /// A debounced send that replaced a payload. A late repeat would otherwise replace a newer payload with its own.
    Merged(JobId),
    /// The last job with this ID that was replaced and then deleted.
    ReplacedId(JobId),
    /// Such a job by its identity, which is how the earlier jobs of its chain point to it.
    ReplacedJob(JobIdentity),
}

impl Forward {
    fn prefix(self, queue: QueueNumber) -> JobKey {
        JobKey::new(queue, if matches!(self, Self::Merged(_)) { "merged" } else { "replaced" }, "")
    }

    fn key_in(self, hour: &JobKey) -> JobKey {
        match self {
            Self::Merged(id) | Self::ReplacedId(id) => hour.with(&id.to_string()),
            Self::ReplacedJob(job) => hour.with(&format!("{}/", job.id)).at(job.order),
        }
    }
}

impl Transaction<'_> {
    pub(in crate::job) fn forwarded(
        &mut self,
        queue: QueueNumber,
        from: Forward,
    ) -> RuleResult<Option<JobIdentity>> {
        let found = self.each([0, 1], |transaction, hours_ago| {
            let hour = transaction.hour_of(&from.prefix(queue), hours_ago);
            let key = from.key_in(&hour);
            // The read also caches the gap up to the next key, so that lookups of ascending IDs need no further read.
            Ok(match transaction.first(Included(&key), &hour.end(), 1)? {
                Some((found, JobValue::Forward(job))) if found == key => Some(job),
                _ => None,
            })
        })?;
        Ok(found.into_iter().flatten().next())
    }

    pub(in crate::job) fn forward(
        &mut self,
        queue: QueueNumber,
        from: Forward,
        to: JobIdentity,
    ) -> RuleResult<()> {
        let prefix = from.prefix(queue);
        let recent = self.hour_of(&prefix, 1);
        for _ in 0..PRUNED_MAX {
            let Some((outdated, _)) = self.first(Included(&prefix), &recent, READ_AHEAD)? else { break };
            self.put(outdated, None);
        }
        self.put(from.key_in(&self.hour_of(&prefix, 0)), Some(JobValue::Forward(to)));
        Ok(())
    }

    fn hour_of(&self, prefix: &JobKey, hours_ago: i64) -> JobKey {
        let hour = (self.now.as_millis() / HOUR_MILLIS - hours_ago).max(0);
        prefix.with(&format!("{hour:012x}/"))
    }
}

//! Finds failed jobs that keep their flows from continuing. No index has them, so it examines the latest failures.

use std::collections::BTreeMap;
use std::ops::Bound::Included;
use std::sync::Arc;

use super::Searching;
use crate::apply::{RuleResult, Stop};
use crate::change::RowKey;
use crate::command::WaiterId;
use crate::id::QueueNumber;
use crate::job::transaction::Transaction;
use crate::job::{JobId, JobKey, JobOrder, JobScan, JobState, ScanSource};
use crate::queue::{DeliveryState, DueKey};
use crate::stamp::Stamp;
use crate::state::Core;
use crate::time::Timestamp;

/// The most queues with failed jobs that are checked for flows.
const QUEUES_MAX: usize = 1_000;
/// The most failed jobs that are examined, in all queues with flows together.
const FAILURES_MAX: usize = 200;

impl Core {
    /// Returns, by queue, the latest failed job for which a child still waits.
    pub(crate) fn blocking_jobs(
        &self,
        call: WaiterId,
        searching: &mut Searching,
        stamp: &Stamp,
    ) -> RuleResult<BTreeMap<QueueNumber, JobId>> {
        if !searching.is_planned {
            let queues = self.rehearse(stamp, |transaction| transaction.failing_queues_with_flows())?;
            searching.is_planned = true;
            if !queues.is_empty() {
                return Err(Stop::Needs(vec![RowKey::JobScan(Box::new(JobScan {
                    call,
                    source: ScanSource::State(DeliveryState::Dead),
                    queues,
                    order: JobOrder::LastFinished,
                    from: DueKey::default(),
                    until: DueKey { due_at: Timestamp::NEVER, ..DueKey::default() },
                    limit: FAILURES_MAX,
                }))]));
            }
        }
        let found = self.rehearse(stamp, |transaction| {
            transaction.each(
                searching.candidates.values().take(FAILURES_MAX),
                |transaction, (_, queue, job)| {
                    let Some(job) = transaction.current(*queue, *job)? else { return Ok(None) };
                    let has_failed = job.state() == JobState::Failed && !transaction.has_expired(&job);
                    Ok((has_failed && transaction.blocks_a_child(&job)?).then_some((*queue, job.row.id)))
                },
            )
        })?;
        let mut latest = BTreeMap::new();
        latest.extend(found.into_iter().flatten().rev());
        Ok(latest)
    }
}

impl Transaction<'_> {
    fn failing_queues_with_flows(&mut self) -> RuleResult<Arc<[QueueNumber]>> {
        let core = self.core;
        let has_failed = |number: &&_| core.queues.get(*number).is_some_and(|queue| queue.counters.dead > 0);
        let found =
            self.each(core.jobs.queues.keys().filter(has_failed).take(QUEUES_MAX), |transaction, queue| {
                let children = JobKey::new(*queue, "child", "");
                Ok(transaction.first(Included(&children), &children.end(), 1)?.map(|_| *queue))
            })?;
        Ok(found.into_iter().flatten().collect())
    }
}

//! Finds a child that could never end, because it is, or waits for the key of, a job that waits for it.

use std::collections::BTreeSet;

use super::CallPhase;
use crate::apply::RuleResult;
use crate::id::Sequence;
use crate::job::Policy;
use crate::job::transaction::{Job, Transaction};

/// The most waiting calls that are searched for a cycle. It exceeds the greatest depth.
const CALLS_CHECKED: usize = 250;

impl Job {
    /// Returns whether it keeps other jobs with its key from starting while it is suspended.
    fn takes_turns_by_key(&self) -> bool {
        self.is_fifo() || self.queue.policy == Policy::Singleton && self.row.key.is_some()
    }

    /// Returns whether another job with its key can keep it from starting.
    pub(super) fn may_wait_for_key(&self) -> bool {
        self.takes_turns_by_key() || self.row.debounced || self.row.waits_for_key
    }

    fn holds_back(&self, child: &Job) -> bool {
        let takes_turns =
            self.takes_turns_by_key() || self.row.debounced && child.row.debounced || child.row.waits_for_key;
        self.queue.queue == child.queue.queue
            && (self.row.id == child.row.id || takes_turns && self.row.key == child.row.key)
    }
}

impl Transaction<'_> {
    /// Returns why `parent` cannot await one of `children`. It checks the nearest waiting jobs first.
    pub(super) fn deadlock(&mut self, parent: &Job, children: &[Job]) -> RuleResult<Option<String>> {
        let mut seen = BTreeSet::new();
        let mut level = vec![parent.clone()];
        for _ in 0..=CALLS_CHECKED {
            if level.is_empty() || children.is_empty() {
                break;
            }
            if let Some(holder) = level.iter().find(|job| children.iter().any(|child| job.holds_back(child)))
            {
                return Ok(Some(self.deadlock_reason(holder)));
            }
            let calls = self.new_calls_awaiting(&level, &mut seen)?;
            level = self.each(calls, Self::waiting_parent)?.into_iter().flatten().collect();
        }
        Ok(None)
    }

    fn deadlock_reason(&self, holder: &Job) -> String {
        let row = &holder.row;
        let key = row.key.as_ref().or(row.dedup.as_ref().map(|dedup| &dedup.key));
        let held = key.map_or_else(|| "ID or key".to_owned(), |key| format!("key {key:?}"));
        let queue = self.core.name_of(holder.queue.queue);
        format!("job {} in queue {queue} would wait for a child whose {held} it holds", row.id)
    }

    /// The creator of the first job always comes first, so that the bound never cuts off a job's own ancestors.
    fn new_calls_awaiting(
        &mut self,
        jobs: &[Job],
        seen: &mut BTreeSet<Sequence>,
    ) -> RuleResult<Vec<Sequence>> {
        let mut calls = Vec::new();
        self.each(jobs.iter().enumerate(), |transaction, (index, job)| {
            let room = CALLS_CHECKED.saturating_sub(seen.len());
            let creator = job.row.waiting_caller().map(|caller| caller.call);
            calls.extend(creator.filter(|id| seen.insert(*id) && room > 0 || index == 0));
            calls.extend(transaction.sharers(job, room)?.into_iter().filter(|id| seen.insert(*id)));
            Ok(())
        })?;
        Ok(calls)
    }

    fn waiting_parent(&mut self, call: Sequence) -> RuleResult<Option<Job>> {
        let call = self.stored_call(call)?;
        call.filter(|call| call.phase == CallPhase::Open).map_or(Ok(None), |call| self.parent_of(&call))
    }
}

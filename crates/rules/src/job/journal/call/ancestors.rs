//! Finds a child that could never end, because it is, or waits for the key of, a job that waits for it.

use super::CallPhase;
use crate::apply::Step;
use crate::job::limits::CALL_DEPTH_MAX;
use crate::job::transaction::{Job, Transaction};
use crate::job::{JobState, Policy};

impl Job {
    /// Returns whether it keeps other jobs with its key from starting while it is suspended.
    fn takes_turns_by_key(&self) -> bool {
        self.is_fifo() || self.queue.policy == Policy::Singleton && self.row.key.is_some()
    }

    fn holds_back(&self, child: &Job) -> bool {
        let takes_turns = self.takes_turns_by_key() || self.row.debounced && child.row.debounced;
        self.queue.queue == child.queue.queue
            && (self.row.id == child.row.id || takes_turns && self.row.key == child.row.key)
    }
}

impl Transaction<'_> {
    /// Returns why `parent` cannot await `child`. Its own child without such a key costs no read.
    pub(super) fn deadlock(&mut self, parent: &Job, child: &Job, is_own: bool) -> Step<Option<String>> {
        let may_wait = if is_own {
            child.takes_turns_by_key() || child.row.debounced
        } else {
            child.state() <= JobState::Active
        };
        if !may_wait {
            return Ok(None);
        }
        let mut ancestor = parent.clone();
        for _ in 0..=CALL_DEPTH_MAX {
            if ancestor.holds_back(child) {
                let row = &ancestor.row;
                let key = row.key.as_ref().or(row.dedup.as_ref().map(|dedup| &dedup.key));
                let held = key.map_or_else(|| "ID or key".to_owned(), |key| format!("key {key:?}"));
                let queue = self.core.name_of(ancestor.queue.queue);
                return Ok(Some(format!(
                    "job {} in queue {queue} would wait for a child whose {held} it holds",
                    row.id
                )));
            }
            let Some(next) = self.waiting_parent(&ancestor)? else { break };
            ancestor = next;
        }
        Ok(None)
    }

    fn waiting_parent(&mut self, job: &Job) -> Step<Option<Job>> {
        let call = job.row.waiting_caller().map_or(Ok(None), |caller| self.stored_call(caller.call))?;
        call.filter(|call| call.phase == CallPhase::Open).map_or(Ok(None), |call| self.parent_of(&call))
    }
}

//! The effect on its children of a parent that fails for good, is cancelled or is deleted before it completes.
//!
//! Invariant: a child counts each parent down once, even if that parent is retried and ends again.

use serde::{Deserialize, Serialize};

use crate::apply::Step;
use crate::job::Relation;
use crate::job::transaction::{Job, Transaction};
use crate::planted;

/// The depth of cancellations at which the whole flow is read. Each level would otherwise restart the transaction.
const PREFETCH_DEPTH: usize = 3;

/// What becomes of a job when one of its parents does not complete.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum OnParentFailure {
    /// It waits until the parent runs again and completes.
    #[default]
    Block,
    /// It is cancelled.
    Cancel,
    /// It no longer waits for that parent.
    Run,
}

impl OnParentFailure {
    /// Every choice.
    pub const ALL: [Self; 3] = [Self::Block, Self::Cancel, Self::Run];

    /// Returns the choice's name.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Block => "block",
            Self::Cancel => "cancel",
            Self::Run => "run",
        }
    }
}

impl Job {
    fn on_parent_failure(&self) -> OnParentFailure {
        self.row.flow.as_ref().map(|flow| flow.on_parent_failure).unwrap_or_default()
    }

    /// Returns whether a parent that has not completed is among this job's `pending_parents`.
    pub(super) fn counts(&self, parent: &Job) -> bool {
        !parent.row.ended_before
            || self.on_parent_failure() != OnParentFailure::Run
            || planted!(ParentCountedTwice)
    }
}

impl Transaction<'_> {
    /// Applies each child's choice, and that of the descendants which this cancels. `parent` is the job before it ended.
    pub(in crate::job) fn end_as_parent(&mut self, parent: &Job) -> Step<()> {
        let Some(flow) = parent.row.flow.as_ref().filter(|_| parent.row.blocking) else { return Ok(()) };
        let (mut ended, mut depth) = (vec![parent.clone()], 0);
        while !ended.is_empty() {
            if depth == PREFETCH_DEPTH {
                let jobs = self.jobs_of_flow(flow.id)?;
                self.each(&jobs, |own, job| own.relatives(job, Relation::Children).map(drop))?;
            }
            ended = self.each(&ended, Self::apply_choices)?.into_iter().flatten().collect();
            depth += 1;
        }
        Ok(())
    }

    /// Returns the children that it cancelled and that have children themselves, as they were before.
    fn apply_choices(&mut self, parent: &Job) -> Step<Vec<Job>> {
        let children = self.relatives(parent, Relation::Children)?;
        let cancelled = self.each(children, |own, child| match child.on_parent_failure() {
            OnParentFailure::Cancel if child.is_blocked() => {
                // A full disk must not prevent the deletion of a parent.
                let output = (!own.core.space_exhausted).then(|| own.cancellation_by(parent));
                own.cancel_alone(&child, output.as_deref())?;
                Ok(child.row.blocking.then_some(child))
            }
            OnParentFailure::Run if child.counts(parent) => own.count_down(&child).map(|()| None),
            _ => Ok(None),
        })?;
        Ok(cancelled.into_iter().flatten().collect())
    }

    fn cancellation_by(&self, parent: &Job) -> String {
        let (queue, id) = (self.core.name_of(parent.queue.queue), parent.row.id);
        let message = format!("cancelled because its parent {id} in queue {queue} did not complete");
        serde_json::json!({ "message": message, "reason": "parent_failed", "parent": { "queue": queue, "id": id } })
            .to_string()
    }
}

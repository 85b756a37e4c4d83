//! The effect on its children of a parent that fails for good, is cancelled or is deleted before it completes.
//!
//! Invariant: a child counts each parent down once, even if that parent is retried and ends again.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::apply::RuleResult;
use crate::id::QueueNumber;
use crate::job::settle::end::End;
use crate::job::transaction::{Job, Transaction};
use crate::job::{JobId, JobKey, JobState, JobValue, Relation};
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
    pub(in crate::job) fn end_as_parent(&mut self, parent: &Job) -> RuleResult<()> {
        let Some(flow) = parent.row.flow.as_ref().filter(|_| parent.row.blocking) else { return Ok(()) };
        let mut ended = vec![parent.clone()];
        let mut depth = 0;
        while !ended.is_empty() {
            if depth == PREFETCH_DEPTH {
                let jobs = self.jobs_of_flow(flow.id)?;
                self.each(&jobs, |transaction, job| {
                    transaction.relatives(job, Relation::Children).map(drop)
                })?;
            }
            ended = self.each(&ended, Self::apply_choices)?.into_iter().flatten().collect();
            depth += 1;
        }
        Ok(())
    }

    /// Returns the children that it cancelled and that have children themselves, as they were before.
    fn apply_choices(&mut self, parent: &Job) -> RuleResult<Vec<Job>> {
        let children = self.relatives(parent, Relation::Children)?;
        let cancelled = self.each(children, |transaction, child| {
            let choice = child.on_parent_failure();
            if choice != OnParentFailure::Block {
                transaction.follow_end(parent.name(), child.name());
            }
            if choice == OnParentFailure::Run {
                return transaction
                    .count_down(&child, child.clone(), child.counts(parent).into())
                    .map(|()| None);
            }
            // A parent that had already finished was counted then.
            let failed = child.row.failed_parents + u32::from(parent.state() <= JobState::Active);
            let child = transaction.with_failed_parents(&child, failed)?;
            if choice == OnParentFailure::Block || !child.is_blocked() {
                return Ok(None);
            }
            transaction
                .end_alone(&child, End::Cancelled(transaction.cancellation_by(parent.name()).as_deref()))?;
            Ok(child.row.blocking.then_some(child))
        })?;
        Ok(cancelled.into_iter().flatten().collect())
    }

    /// Notes in its children that a parent which had failed or was cancelled is queued again.
    pub(in crate::job) fn reopen_as_parent(&mut self, parent: &Job) -> RuleResult<()> {
        let children = self.relatives(parent, Relation::Children)?;
        let reopen = |transaction: &mut Self, child: Job| {
            transaction.with_failed_parents(&child, child.row.failed_parents.saturating_sub(1))
        };
        self.each(children, reopen).map(drop)
    }

    fn with_failed_parents(&mut self, child: &Job, count: u32) -> RuleResult<Job> {
        let mut next = child.clone();
        if count != child.row.failed_parents {
            next.edit().failed_parents = count;
            self.replace(child, &next)?;
        }
        Ok(next)
    }

    /// Applies the choices of the children that a page of a deleted queue's entries names.
    pub(in crate::job) fn orphan_children_of_queue(
        &mut self,
        queue: QueueNumber,
        page: &[(JobKey, JobValue)],
    ) -> RuleResult<()> {
        let prefix = JobKey::new(queue, "child", "");
        let child_of = |(key, value): &(JobKey, JobValue)| match value {
            JobValue::Edge(queue, id) if key.0.starts_with(&*prefix.0) => Some((*queue, *id)),
            _ => None,
        };
        let children: BTreeSet<_> = page.iter().filter_map(child_of).collect();
        // Each is loaded in its turn, because an earlier one may cancel it.
        let orphan = |transaction: &mut Self, child| {
            transaction
                .stored(vec![child])?
                .iter()
                .try_for_each(|child| transaction.forget_deleted_queues(child))
        };
        self.each(children, orphan).map(drop)
    }

    /// Returns a job as it will be once deleted queues are swept. Their sweep would not find a job that replaces it.
    pub(in crate::job) fn swept(&mut self, job: &Job) -> RuleResult<Job> {
        if !self.core.jobs.deleted_queues.is_empty() {
            self.forget_deleted_queues(job)?;
        }
        Ok(self.load(&job.queue, job.reference())?.unwrap_or_else(|| job.clone()))
    }

    /// Applies a child's choice to its parents in deleted queues. Their rows may be gone, so those that had not completed
    /// are the ones that it counts beyond its remaining parents.
    fn forget_deleted_queues(&mut self, child: &Job) -> RuleResult<()> {
        if child.row.pending_parents == 0 {
            return Ok(());
        }
        let edges = self.edges(child.name(), Relation::Parents)?;
        let Some(parent) = edges.into_iter().find(|(queue, _)| !self.core.jobs.is_job_queue(*queue)) else {
            return Ok(());
        };
        let open = self.open_parents(child)?;
        let lost = child.row.pending_parents.saturating_sub(open.len() as u32);
        if lost == 0 {
            return Ok(());
        }
        let choice = child.on_parent_failure();
        if choice == OnParentFailure::Run {
            return self.count_down(child, child.clone(), lost);
        }
        let has_failed = |member: &&Job| member.state() > JobState::Active || member.row.source.is_some();
        let child = self.with_failed_parents(child, lost + open.iter().filter(has_failed).count() as u32)?;
        match choice {
            _ if !child.is_blocked() => Ok(()),
            OnParentFailure::Cancel => {
                self.end(&child, End::Cancelled(self.cancellation_by(parent).as_deref())).map(drop)
            }
            _ => self.orphan(&child, self.now),
        }
    }

    /// Returns the output of a child that a parent cancels. A full disk must not prevent the deletion of a parent, so there
    /// is none then.
    fn cancellation_by(&self, (queue, id): (QueueNumber, JobId)) -> Option<String> {
        let name = Some(self.core.name_of(queue)).filter(|name| !name.is_empty());
        let place =
            name.as_ref().map_or_else(|| "a deleted queue".to_owned(), |name| format!("queue {name}"));
        let message = format!("cancelled because its parent {id} in {place} did not complete");
        let parent = serde_json::json!({ "queue": name, "id": id });
        let output = serde_json::json!({ "message": message, "reason": "parent_failed", "parent": parent });
        (!self.core.space_exhausted).then(|| output.to_string())
    }
}

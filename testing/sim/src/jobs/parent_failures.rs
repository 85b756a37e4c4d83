//! Checks what becomes of a child when its parent fails for good, is cancelled or is deleted before it completes.

use millpond_rules::job::{JobAction, JobState, OnParentFailure};
use millpond_rules::record::Record;

use super::history::Commit;
use super::stored::Job;
use crate::auditor::{Verdict, demand};
use crate::driver::EventCounts;

impl Job {
    pub(super) fn on_parent_failure(&self) -> OnParentFailure {
        self.row.flow.as_ref().map(|flow| flow.on_parent_failure).unwrap_or_default()
    }

    pub(super) fn is_unsuccessful(&self) -> bool {
        matches!(self.state(), JobState::Cancelled | JobState::Failed)
    }
}

impl Commit<'_> {
    /// Returns whether a request queues a finished job again.
    pub(super) fn requeues(&self, job: &Job) -> bool {
        self.causes.settlements(job).any(|(action, _)| matches!(action, JobAction::Resume | JobAction::Retry))
    }

    /// Returns whether a job may have ended without completing in this commit, or had before.
    pub(super) fn may_have_failed(&self, old: &Job) -> bool {
        self.requeues(old) || self.after.jobs.get(&old.order()).is_none_or(Job::is_unsuccessful)
    }

    /// Returns whether a parent may have cancelled a job.
    pub(super) fn parent_cancels(&self, child: &Job) -> bool {
        child.on_parent_failure() == OnParentFailure::Cancel
            && child.row.pending_parents > 0
            && (self.causes.has_redrive()
                || self.has_parent_in_deleted_queue(child)
                || self.before.related(child, "parent").any(|own| self.may_have_failed(own)))
    }

    pub(super) fn has_parent_in_deleted_queue(&self, child: &Job) -> bool {
        self.before.edges(child, "parent").any(|(queue, _)| self.after.name_of(queue).is_none())
    }

    /// Checks that each blocked job knows which of its parents can still complete, once deleted queues have been swept.
    pub(super) fn check_waiting_children(&self, coverage: &mut EventCounts) -> Verdict {
        let is_sweeping = self.after.dump.records.iter().any(|own| matches!(own, Record::DeletedQueue(_)));
        let is_blocked =
            |job: &&Job| job.state().is_queued() && job.row.pending_parents > 0 && job.final_of().is_none();
        for child in self.after.jobs.values().filter(is_blocked).filter(|_| !is_sweeping) {
            let runs_anyway = child.on_parent_failure() == OnParentFailure::Run;
            let can_complete = |parent: &&Job| {
                parent.state() <= JobState::Active
                    && parent.row.source.is_none()
                    && !(runs_anyway && parent.row.ended_before)
            };
            let open = self.after.related(child, "parent").filter(can_complete).count() as u32;
            let (pending, failed) = (child.row.pending_parents, child.row.failed_parents);
            demand!(
                pending == open + failed && !(runs_anyway && failed > 0),
                "{open} parents of {child:?} can complete"
            );
            *coverage.entry("stuck children").or_default() += u64::from(failed > 0);
        }
        Ok(())
    }

    pub(super) fn check_parent_failures(&self, coverage: &mut EventCounts) -> Verdict {
        let mut note = |event, happened| *coverage.entry(event).or_default() += u64::from(happened);
        for child in self.after.jobs.values().filter(|job| job.row.in_flow && job.row.source.is_none()) {
            let old = self.before.jobs.get(&child.order());
            let was_blocked = old.is_some_and(|old| old.state().is_queued() && old.row.pending_parents > 0);
            let parents: Vec<&Job> = self.after.related(child, "parent").collect();
            let has_failed_now = |parent: &&Job| {
                parent.is_unsuccessful()
                    && parent.row.source.is_none()
                    && self
                        .before
                        .jobs
                        .get(&parent.order())
                        .is_some_and(|old| old.state() <= JobState::Active)
            };
            if !was_blocked || !parents.iter().any(has_failed_now) {
                continue;
            }
            match child.on_parent_failure() {
                OnParentFailure::Cancel => {
                    demand!(
                        !child.state().is_queued() || self.requeues(child),
                        "a parent did not cancel {child:?}"
                    );
                    note("cancelled children", true);
                }
                OnParentFailure::Run => {
                    let (waited, now) =
                        (old.map_or(0, |old| old.row.pending_parents), child.row.pending_parents);
                    let is_first = |parent: &&Job| {
                        has_failed_now(parent) && !self.before.jobs[&parent.order()].row.ended_before
                    };
                    demand!(
                        now < waited || !parents.iter().any(is_first),
                        "{child:?} still waits for a failed parent"
                    );
                    note("children of failed parents", now < waited);
                }
                _ => {}
            }
        }
        Ok(())
    }
}

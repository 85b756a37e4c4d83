//! Checks the rules that tie one job's fate to another's: retention in flows, redrives, and the retry of a job that
//! has a dead letter.

use millpond_rules::job::{JobAction, JobState, OnParentFailure};

use super::history::Commit;
use super::stored::{Job, Stored};
use crate::auditor::{Breach, Verdict, demand};
use crate::driver::EventCounts;

impl Commit<'_> {
    pub(super) fn check_succession(&self, coverage: &mut EventCounts) -> Verdict {
        let mut note = |event, happened| *coverage.entry(event).or_default() += u64::from(happened);
        for old in self.before.jobs.values() {
            let new = self.after.jobs.get(&old.order());
            if old.row.source.is_some() && new.is_none() {
                note("withdrawn dead letters", self.withdraws(old));
                self.check_redrive(old)?;
            }
            let Some(new) = new.filter(|new| *new != old) else { continue };
            let is_barred = old.row.redriven_as().is_some();
            demand!(!is_barred, "a job changed after its dead letter was redriven: {new:?}");
            let is_requeued = old.lease().is_some() && new.state().is_queued();
            demand!(
                !is_requeued || new.delivery.expires_at > self.after.now(),
                "{new:?} can never be fetched"
            );
            let is_restarted = new.row.start_at > old.row.start_at && !self.causes.updates(old);
            demand!(
                !is_restarted
                    || new.row.keep_until >= new.row.start_at.plus(new.row.settings.retention.duration()),
                "a retry did not restart the retention of {new:?}"
            );
            note("kept children", new.row.pending_parents > 0 && old.delivery.expires_at <= self.after.now());
            note("inherited children", self.check_heir(old, new)?);
        }
        self.after.jobs.values().try_for_each(|job| check_dead_letter(job, self.after))
    }

    /// Returns whether a retry of its source may have deleted a dead letter.
    pub(super) fn withdraws(&self, copy: &Job) -> bool {
        let mut retries =
            self.before.source_of(copy).into_iter().flat_map(|job| self.causes.settlements(job));
        retries.any(|(action, _)| action == JobAction::Retry)
    }

    /// Returns whether retention may have deleted a job.
    pub(super) fn expires(&self, job: &Job) -> bool {
        let now = self.after.now();
        if job.row.pending_parents == 0 {
            return job.lease().is_none() && job.delivery.expires_at <= now;
        }
        let can_complete = |parent: &Job| {
            let is_kept = parent.lease().is_some() || parent.row.pending_parents > 0;
            let is_awaited = job.on_parent_failure() != OnParentFailure::Run || !parent.row.ended_before;
            self.after.jobs.get(&parent.order()) == Some(parent)
                && is_awaited
                && parent.state() <= JobState::Active
                && (is_kept || parent.delivery.expires_at > now)
        };
        let is_held = job.state().is_queued() && self.before.related(job, "parent").any(can_complete);
        // A parent that expires takes back the time for which its children were kept.
        let has_ended =
            job.delivery.expires_at.min(job.row.start_at.plus(job.row.settings.retention.duration())) <= now;
        !is_held && (has_ended || self.causes.has_update() || self.causes.edit_updates(job))
    }

    /// Checks that a dead letter that was redriven was the only way for its source to run again.
    fn check_redrive(&self, copy: &Job) -> Verdict {
        let is_heir = |job: &Job| {
            job.row.source.is_none()
                && (job.row.root, &job.content) == (copy.row.root, &copy.content)
                && !self.before.jobs.contains_key(&job.order())
        };
        let redriven = self.before.jobs.values().filter(|job| self.causes.redrives(job));
        let is_only = redriven.filter(|job| job.row.root == copy.row.root).eq([copy]);
        if !is_only || !self.after.jobs.values().any(is_heir) {
            return Ok(());
        }
        let was_retried = copy.row.source.as_ref().is_some_and(|source| source.retried);
        let failed = self.after.source_of(copy).filter(|job| job.row.redriven_as().is_none());
        demand!(!was_retried && failed.is_none(), "{copy:?} was redriven, and so can run twice: {failed:?}");
        Ok(())
    }

    /// Checks that the job that a redrive created has the children of the one that failed. Returns whether it has any.
    fn check_heir(&self, old: &Job, new: &Job) -> Result<bool, Breach> {
        let heir = new.row.redriven_as().and_then(|heir| self.after.find(&heir.queue, heir.id));
        let Some(heir) = heir else { return Ok(false) };
        // A child that the same commit redrives leaves its place to its own heir.
        let current = |child: &Job| {
            let child = self.after.jobs.get(&child.order())?;
            child.row.redriven_as().map_or(Some(child), |own| self.after.find(&own.queue, own.id))
        };
        let kept: Vec<_> = self.before.related(old, "child").filter_map(current).map(Job::order).collect();
        let inherited: Vec<_> = self.after.related(heir, "child").map(Job::order).collect();
        let has_all = kept.iter().all(|child| heir.row.blocking && inherited.contains(child));
        demand!(has_all, "{heir:?} will not release the children {kept:?} of {old:?}");
        Ok(!kept.is_empty())
    }
}

/// Checks that a dead letter can be redriven only while its source has not run again.
fn check_dead_letter(copy: &Job, stored: &Stored) -> Verdict {
    let is_spent =
        copy.state() == JobState::Completed || copy.row.source.as_ref().is_none_or(|own| own.retried);
    let Some(source) = stored.source_of(copy).filter(|_| !is_spent) else { return Ok(()) };
    let names_it = source.row.successor.as_ref().is_some_and(|own| own.id == copy.row.id && !own.redriven);
    demand!(source.state() == JobState::Failed && names_it, "{source:?} can run again as {copy:?}");
    Ok(())
}

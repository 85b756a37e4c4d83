//! Checks what one commit changed in batches: a final job is released once and never early, and each member is counted
//! once, also after it is deleted or redriven.

mod stored;
mod workload;

use millpond_rules::JobCommand;
use millpond_rules::job::{AddMembers, JobAction, JobBatchRow, JobId, JobState, OnParentFailure};

pub(super) use self::stored::{check_entries, check_read, is_failing};
use super::history::Commit;
use super::requests::Causes;
use super::stored::{Job, Stored};
use crate::auditor::{Verdict, demand};
use crate::driver::EventCounts;

/// The start of the payloads that a member adds, possibly several times.
pub(super) const REPEATED: &str = "\"repeated";

/// Numbers of members: the pending, completed, failed and cancelled ones.
type Counts = [i64; 4];

fn count<'a>(members: impl Iterator<Item = &'a Job>) -> Counts {
    let (finished, mut counts) = ([JobState::Completed, JobState::Failed, JobState::Cancelled], [0; 4]);
    for job in members {
        counts[finished.iter().position(|state| *state == job.state()).map_or(0, |index| index + 1)] += 1;
    }
    counts
}

fn minus(one: Counts, other: Counts) -> Counts {
    std::array::from_fn(|index| one[index] - other[index])
}

/// Returns the members that a batch counts but that are no longer stored, by the state in which they were deleted.
fn deleted_members(stored: &Stored, batch: &JobBatchRow) -> Counts {
    let own = batch.counts();
    let counted = [own.pending + own.deleted, own.completed, own.failed, own.cancelled];
    minus(counted.map(|number| number as i64), count(stored.members(batch.id)))
}

impl<'a> Causes<'a> {
    pub(super) fn cancels_batch(&self, batch: JobId) -> bool {
        self.commands().any(|own| matches!(own, JobCommand::CancelBatch(id) if *id == batch))
    }

    /// Iterates over the requests that may have added to a batch. `old` has a default ID if the batch is new.
    fn additions(&self, old: &JobBatchRow) -> impl Iterator<Item = &'a AddMembers> {
        self.commands().filter_map(|command| match command {
            JobCommand::AddToBatch(id, add) if *id == old.id => Some(&**add),
            JobCommand::CreateBatch(new, add)
                if old.id == JobId::default() || new.job.id == Some(old.final_job.1) =>
            {
                Some(&**add)
            }
            _ => None,
        })
    }
}

impl Commit<'_> {
    pub(super) fn check_batches(&self, coverage: &mut EventCounts) -> Verdict {
        let absent = JobBatchRow::default();
        for new in self.after.batches.values() {
            let old = self.before.batches.get(&new.id).map_or(&absent, |old| old);
            let seals = || self.causes.additions(old).any(|add| add.seal);
            demand!(
                old.sealed == new.sealed || new.sealed && seals(),
                "no request turns {old:?} into {new:?}"
            );
            self.check_counts(old, new, coverage)?;
            self.check_release(old, new, coverage)?;
        }
        let mut gone = self.before.jobs.values().filter(|job| !self.after.jobs.contains_key(&job.order()));
        gone.try_for_each(|job| self.check_clean_up(job))
    }

    /// Returns whether a request may have queued a job again, or created it in the place of another.
    pub(super) fn revives(&self, job: &Job) -> bool {
        self.requeues(job) || self.causes.has_redrive() && !self.before.jobs.contains_key(&job.order())
    }

    /// Returns whether a member may have cancelled a final job.
    pub(super) fn member_cancels(&self, old: &Job) -> bool {
        let Some(batch) = old.final_of().and_then(|id| self.after.batches.get(&id)) else { return false };
        batch.on_parent_failure == OnParentFailure::Cancel
            && old.row.pending_parents > 0
            && (is_failing(batch) || self.after.members(batch.id).any(|job| self.revives(job)))
    }

    fn check_counts(&self, old: &JobBatchRow, new: &JobBatchRow, coverage: &mut EventCounts) -> Verdict {
        let Self { before, after, causes } = self;
        let deleted = deleted_members(after, new);
        demand!(deleted.iter().all(|count| *count >= 0), "members are not counted: {deleted:?} in {new:?}");
        let growth = new.counts().total() as i64 - old.counts().total() as i64;
        let allowed =
            causes.additions(old).filter(|add| !old.cancelled && (!old.sealed || add.member.is_some()));
        let most = allowed.map(|add| add.jobs.len() as i64).sum();
        demand!((0..=most).contains(&growth), "at most {most} jobs were added, but {old:?} became {new:?}");
        let added =
            after.members(new.id).filter(|job| !before.jobs.contains_key(&job.order())).count() as i64;
        *coverage.entry("additions to sealed batches").or_default() += u64::from(old.sealed && growth > 0);
        *coverage.entry("redriven members").or_default() += u64::from(added > growth);
        if causes.has_redrive() || most > 0 && causes.has_deletion() {
            return Ok(());
        }
        demand!(growth == added, "{added} jobs were added, but {old:?} became {new:?}");
        let gone = || before.members(new.id).filter(|job| !after.jobs.contains_key(&job.order()));
        let may_have_changed = |job: &Job| {
            job.lease().is_some()
                || self.cancels_in_bulk(job)
                || causes.settles(job, &[JobAction::Cancel])
                || causes.settlements(job).any(|(action, _)| action != JobAction::Delete)
        };
        let (found, counted) = (count(gone()), minus(deleted, deleted_members(before, old)));
        demand!(
            found == counted || gone().any(may_have_changed),
            "{found:?} were deleted, but {old:?} became {new:?}"
        );
        *coverage.entry("deleted members").or_default() += gone().count() as u64;
        Ok(())
    }

    fn check_release(&self, old: &JobBatchRow, new: &JobBatchRow, coverage: &mut EventCounts) -> Verdict {
        let mut note = |event, happened| *coverage.entry(event).or_default() += u64::from(happened);
        // A client can complete a final job that is still blocked.
        let Some(job) = self.after.final_job(new).filter(|job| job.state() != JobState::Completed) else {
            return Ok(());
        };
        // The final job of a deleted queue can return in a redrive.
        let was_released =
            self.before.final_job(new).map_or(old.verdict == millpond_rules::job::Verdict::Released, |own| {
                own.row.pending_parents == 0
            });
        if was_released {
            demand!(job.row.pending_parents == 0, "a final job is blocked again after its release: {job:?}");
            note("members retried after the release", new.counts().pending > old.counts().pending);
        } else if job.row.pending_parents == 0 {
            let pending = self.after.pending_members(new.id).find(|member| !self.revives(member));
            demand!(
                new.sealed && pending.is_none() && !is_failing(new),
                "a final job is released early: {new:?}"
            );
            let has_stopped =
                self.before.final_job(new).is_some_and(|own| own.is_unsuccessful() && !self.revives(job));
            demand!(!has_stopped, "a final job is released although it is not queued: {job:?}");
            note("released final jobs", true);
        } else if new.on_parent_failure == OnParentFailure::Cancel && is_failing(new) && !is_failing(old) {
            demand!(!job.state().is_queued() || self.revives(job), "a member did not cancel {job:?}");
            note("cancelled final jobs", true);
        }
        let has_started = job.delivery.delivery_count > 0;
        demand!(
            !has_started || job.row.pending_parents == 0,
            "a final job started before its release: {job:?}"
        );
        Ok(())
    }

    /// Checks that clean-up took no job that its batch needs, unless that job was blocking a FIFO key.
    fn check_clean_up(&self, job: &Job) -> Verdict {
        if self.causes.deletes(job) || self.after.name_of(job.delivery.queue).is_none() || job.holds_key() {
            return Ok(());
        }
        demand!(
            !(self.before.keeps_member(job) && self.after.keeps_member(job)),
            "a member was cleaned up before its final job: {job:?}"
        );
        let batch = job.final_of().filter(|_| job.row.pending_parents > 0 || job.state() > JobState::Active);
        let mut pending = batch.into_iter().flat_map(|batch| self.after.pending_members(batch));
        let left = pending.find(|member| self.before.jobs.get(&member.order()) == Some(member));
        demand!(left.is_none(), "a batch expired before its member {left:?}: {job:?}");
        Ok(())
    }
}
